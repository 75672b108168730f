//! The questions that an agent asks for a watched service.

use std::time::Duration;

use mesh_core::controller::drift;
use mesh_core::health::signal::RECORDS;
use mesh_core::kinds::ResourceSpec;
use mesh_core::manifest::safety::Predicate;
use mesh_core::manifest::{Check, Manifest, Resource, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::Step;
use mesh_proto::v1;
use mesh_provider_api::{Replica, probe};

use super::board::Subject;

const LAG_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest interval between counts. A slow count is followed by a longer pause.
const COUNT_EVERY: Duration = Duration::from_secs(10);
/// The largest table that is counted takes two sides of 16 s, at two pages a second.
const COUNT_TIMEOUT: Duration = Duration::from_secs(50);
/// How often a DNS name is checked, in case somebody else has changed it back.
const RECORDS_EVERY: Duration = Duration::from_secs(30);
/// Record checks queue behind each other, since Route 53 allows few requests a second.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest interval between questions, regardless of the manifest.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    pub manifest: Manifest,
    pub active: RegionId,
}

/// A question that is asked repeatedly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub ask: Ask,
    pub interval: Duration,
    pub timeout: Duration,
    pub fail_after: u32,
    pub pass_after: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ask {
    Health(Box<probe::Question>),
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
    /// For a safety rule that wants as many items here as in the active region.
    Items {
        replica: Box<Replica>,
        table: Option<String>,
    },
}

impl TryFrom<v1::WatchedService> for Watched {
    type Error = String;

    fn try_from(service: v1::WatchedService) -> Result<Self, String> {
        let manifest = service.manifest.ok_or("it has no manifest")?;
        let manifest = Manifest::try_from(manifest).map_err(|error| error.to_string())?;
        Ok(Self { manifest, active: RegionId::new(service.active).map_err(|error| error.to_string())? })
    }
}

impl Watched {
    /// Every check of every region, the lag of `here`'s own replicas, and, where `here` is active, how far the other
    /// replicas of its tables are behind: only the sending side publishes that.
    pub fn questions(&self, here: &RegionId) -> Vec<(Subject, Question)> {
        let checks = self.manifest.checks.iter().flat_map(|check| self.about_each_region(check, here));
        checks
            .chain(self.lags(here))
            .chain(self.counts(here))
            .chain(self.records(here))
            .chain(self.fences(here))
            .collect()
    }

    /// The active region reads its fences too: the mesh fences another region only while this one is seen open.
    fn fences(&self, here: &RegionId) -> impl Iterator<Item = (Subject, Question)> {
        drift::watched(&self.manifest, here).into_iter().map(move |step| {
            let (subject, interval) = (self.subject(here, &drift::subject(&step)), drift::read_every(&step));
            let ask = Ask::Fence { step: Box::new(step) };
            (subject, Question { ask, interval, timeout: drift::READ_TIMEOUT, fail_after: 1, pass_after: 1 })
        })
    }

    /// The checks of the DNS records, which only agents of the active region make.
    fn records(&self, here: &RegionId) -> impl Iterator<Item = (Subject, Question)> {
        let traffic = self.manifest.traffic.iter().filter(|_| self.active == *here);
        traffic.map(|traffic| {
            let ask = Ask::Records { traffic: Box::new(traffic.clone()) };
            let question =
                Question { ask, interval: RECORDS_EVERY, timeout: RECORDS_TIMEOUT, fail_after: 1, pass_after: 1 };
            (self.subject(here, &format!("{RECORDS}{}", traffic.name)), question)
        })
    }

    /// The item counts that safety rules need, if this region is a standby of the service.
    fn counts(&self, here: &RegionId) -> Vec<(Subject, Question)> {
        let rules =
            self.manifest.safety.iter().filter(|_| self.active != *here && self.manifest.regions.contains_key(here));
        rules
            .filter_map(|rule| Some((self.subject(here, &rule.rule.counted()?), self.count(&rule.rule, here)?)))
            .collect()
    }

    fn count(&self, rule: &Predicate, here: &RegionId) -> Option<Question> {
        let Predicate::ItemsEqual { resource, table } = rule else { return None };
        let kind = &self.manifest.resources.iter().find(|known| known.name == *resource)?.kind;
        if !kind.regions().contains(&here) {
            return None;
        }
        let ask = Ask::Items { replica: self.replica(kind, here), table: table.clone() };
        Some(Question { ask, interval: COUNT_EVERY, timeout: COUNT_TIMEOUT, fail_after: 1, pass_after: 1 })
    }

    /// A standby measures the lag of its own copy. Where every copy accepts writes, the active region measures the others'.
    fn lags(&self, here: &RegionId) -> Vec<(Subject, Question)> {
        let mut lags = Vec::new();
        for Resource { name, kind } in self.manifest.resources.iter().filter(|resource| resource.kind.lag().is_some()) {
            let measures = |region: &&RegionId| here == if kind.is_multi_writer() { &self.active } else { *region };
            for region in kind.regions().into_iter().filter(|region| **region != self.active).filter(measures) {
                let ask = Ask::Lag { replica: self.replica(kind, region) };
                lags.push((self.subject(region, name), lag_question(ask, kind.lag_interval())));
            }
        }
        lags
    }

    fn replica(&self, resource: &ResourceSpec, region: &RegionId) -> Box<Replica> {
        Box::new(Replica { resource: resource.clone(), region: region.clone(), active: self.active.clone() })
    }

    fn about_each_region(&self, check: &Check, here: &RegionId) -> Vec<(Subject, Question)> {
        let asked = check.regions(&self.manifest).into_iter().filter(|region| check.is_asked_from(here, region));
        let asks = asked.filter_map(|region| {
            let question = probe::Question::from_check(check, &self.manifest, region, &self.active)?;
            Some((region, Ask::Health(Box::new(question))))
        });
        let question = |ask| Question {
            ask,
            interval: check.interval.max(INTERVAL_MIN),
            timeout: check.timeout,
            fail_after: check.fail_after,
            pass_after: check.pass_after,
        };
        asks.map(|(region, ask)| (self.subject(region, &check.name), question(ask))).collect()
    }

    fn subject(&self, region: &RegionId, name: &str) -> Subject {
        Subject { service: self.manifest.service.clone(), region: region.clone(), name: name.to_owned() }
    }
}

fn lag_question(ask: Ask, interval: Duration) -> Question {
    Question { ask, interval, timeout: LAG_TIMEOUT, fail_after: 1, pass_after: 1 }
}
