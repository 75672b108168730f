//! The probes that an agent runs for a watched service.

use std::time::Duration;

use mesh_core::controller::drift;
use mesh_core::health::signal::RECORDS_PREFIX;
use mesh_core::kinds::ResourceSpec;
use mesh_core::manifest::safety::Predicate;
use mesh_core::manifest::{Check, Manifest, Resource, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::Step;
use mesh_proto::v1;
use mesh_provider_api::{Replica, probe};

use super::signal_cache::SignalKey;

const LAG_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest interval between counts. A slow count is followed by a longer pause.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);
/// The largest table that is counted takes two sides of 16 s, at two pages a second.
const COUNT_TIMEOUT: Duration = Duration::from_secs(50);
/// How often a DNS name is checked, in case somebody else has changed it back.
const RECORDS_INTERVAL: Duration = Duration::from_secs(30);
/// Record checks queue behind each other, since Route 53 allows few requests a second.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest interval between probes, regardless of the manifest.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedService {
    pub manifest: Manifest,
    pub active: RegionId,
}

/// A probe that is run repeatedly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeSpec {
    pub target: ProbeTarget,
    pub interval: Duration,
    pub timeout: Duration,
    pub failure_threshold: u32,
    pub success_threshold: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeTarget {
    Health(Box<probe::ProbeRequest>),
    /// The lag of the copy in the subject's region.
    Lag {
        replica: Box<Replica>,
    },
    /// The DNS records of the agent's own region, which is the active one.
    Records {
        traffic: Box<TrafficRecord>,
    },
    /// A fence of the agent's own region.
    Fence {
        step: Box<Step>,
    },
    /// For a safety rule that requires as many items here as in the active region.
    Items {
        replica: Box<Replica>,
        table: Option<String>,
    },
}

impl TryFrom<v1::WatchedService> for WatchedService {
    type Error = String;

    fn try_from(service: v1::WatchedService) -> Result<Self, String> {
        let manifest = service.manifest.ok_or("it has no manifest")?;
        let manifest = Manifest::try_from(manifest).map_err(|error| error.to_string())?;
        Ok(Self { manifest, active: RegionId::new(service.active).map_err(|error| error.to_string())? })
    }
}

impl WatchedService {
    /// Every check of every region, the lag of the local replicas, and, if the local region is active, the lag of the
    /// other replicas of its tables: only the sending side publishes that.
    pub fn probe_specs(&self, local_region: &RegionId) -> Vec<(SignalKey, ProbeSpec)> {
        let checks = self.manifest.checks.iter().flat_map(|check| self.health_probes(check, local_region));
        checks
            .chain(self.lags(local_region))
            .chain(self.counts(local_region))
            .chain(self.records(local_region))
            .chain(self.fences(local_region))
            .collect()
    }

    /// The active region reads its fences too: the mesh fences another region only while this one is observed unfenced.
    fn fences(&self, local_region: &RegionId) -> impl Iterator<Item = (SignalKey, ProbeSpec)> {
        let mut steps = drift::watched_fences(&self.manifest, local_region);
        if self.active == *local_region {
            steps.extend(drift::watched_replication(&self.manifest, local_region));
        }
        steps.into_iter().map(move |step| {
            let (subject, interval) = (self.subject(local_region, &drift::subject(&step)), drift::read_interval(&step));
            let target = ProbeTarget::Fence { step: Box::new(step) };
            (
                subject,
                ProbeSpec {
                    target,
                    interval,
                    timeout: drift::READ_TIMEOUT,
                    failure_threshold: 1,
                    success_threshold: 1,
                },
            )
        })
    }

    /// The checks of the DNS records, which only agents of the active region make.
    fn records(&self, local_region: &RegionId) -> impl Iterator<Item = (SignalKey, ProbeSpec)> {
        let traffic = self.manifest.traffic.iter().filter(|_| self.active == *local_region);
        traffic.map(|traffic| {
            let target = ProbeTarget::Records { traffic: Box::new(traffic.clone()) };
            let spec = ProbeSpec {
                target,
                interval: RECORDS_INTERVAL,
                timeout: RECORDS_TIMEOUT,
                failure_threshold: 1,
                success_threshold: 1,
            };
            (self.subject(local_region, &format!("{RECORDS_PREFIX}{}", traffic.name)), spec)
        })
    }

    /// The item counts that safety rules need, if this region is a standby of the service.
    fn counts(&self, local_region: &RegionId) -> Vec<(SignalKey, ProbeSpec)> {
        let rules = self
            .manifest
            .safety
            .iter()
            .filter(|_| self.active != *local_region && self.manifest.regions.contains_key(local_region));
        rules
            .filter_map(|rule| {
                Some((self.subject(local_region, &rule.rule.count_subject()?), self.count(&rule.rule, local_region)?))
            })
            .collect()
    }

    fn count(&self, rule: &Predicate, local_region: &RegionId) -> Option<ProbeSpec> {
        let Predicate::ItemsEqual { resource, table } = rule else { return None };
        let kind = &self.manifest.resources.iter().find(|candidate| candidate.name == *resource)?.kind;
        if !kind.regions().contains(&local_region) {
            return None;
        }
        let target = ProbeTarget::Items { replica: self.replica(kind, local_region), table: table.clone() };
        Some(ProbeSpec {
            target,
            interval: COUNT_INTERVAL,
            timeout: COUNT_TIMEOUT,
            failure_threshold: 1,
            success_threshold: 1,
        })
    }

    /// A standby measures the lag of its own copy. Where every copy accepts writes, the active region measures the others'.
    fn lags(&self, local_region: &RegionId) -> Vec<(SignalKey, ProbeSpec)> {
        let mut lags = Vec::new();
        for Resource { name, kind } in
            self.manifest.resources.iter().filter(|resource| resource.kind.lag_source().is_some())
        {
            let measures =
                |region: &&RegionId| local_region == if kind.is_multi_writer() { &self.active } else { *region };
            for region in kind.regions().into_iter().filter(|region| **region != self.active).filter(measures) {
                let target = ProbeTarget::Lag { replica: self.replica(kind, region) };
                lags.push((self.subject(region, name), lag_spec(target, kind.lag_interval())));
            }
        }
        lags
    }

    fn replica(&self, resource: &ResourceSpec, region: &RegionId) -> Box<Replica> {
        Box::new(Replica { resource: resource.clone(), region: region.clone(), active: self.active.clone() })
    }

    fn health_probes(&self, check: &Check, local_region: &RegionId) -> Vec<(SignalKey, ProbeSpec)> {
        let regions = check.regions(&self.manifest).into_iter().filter(|region| check.runs_from(local_region, region));
        let targets = regions.filter_map(|region| {
            let request = probe::ProbeRequest::from_check(check, &self.manifest, region, &self.active)?;
            Some((region, ProbeTarget::Health(Box::new(request))))
        });
        let spec = |target| ProbeSpec {
            target,
            interval: check.interval.max(INTERVAL_MIN),
            timeout: check.timeout,
            failure_threshold: check.failure_threshold,
            success_threshold: check.success_threshold,
        };
        targets.map(|(region, target)| (self.subject(region, &check.name), spec(target))).collect()
    }

    fn subject(&self, region: &RegionId, name: &str) -> SignalKey {
        SignalKey { service: self.manifest.service.clone(), region: region.clone(), name: name.to_owned() }
    }
}

fn lag_spec(target: ProbeTarget, interval: Duration) -> ProbeSpec {
    ProbeSpec { target, interval, timeout: LAG_TIMEOUT, failure_threshold: 1, success_threshold: 1 }
}
