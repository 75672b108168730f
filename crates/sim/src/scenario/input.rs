//! A user's manifest as it is simulated, and what of it is not.

use std::sync::Arc;
use std::time::Duration;

use mesh_core::kinds::ResourceSpec;
use mesh_core::manifest::{AutomaticMode, Check, Fence, Manifest, Predicate, Probe, RegionRole, Vantage};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::planner::validation;

use super::assumptions::{Assumptions, Range};
use crate::config::SimConfig;
use crate::{Micros, SECOND};

/// Coordinators are a Raft group of three or five.
const REGIONS_MIN: usize = 3;
const REGIONS_MAX: usize = 5;
/// The same interval as in `agent/src/prober/spec.rs`.
const LAG_INTERVAL: Micros = 5 * SECOND;
const REPLAY_LAG_INTERVAL: Micros = SECOND;
/// Before a fault begins: sessions, leases, first answers.
const WARM_UP: Micros = 20 * SECOND;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SimulationInput {
    /// The manifest without its unsupported parts.
    pub manifest: Manifest,
    /// The primary first, then the standbys, then a witness.
    pub regions: Vec<RegionId>,
    pub workloads: usize,
    /// The simulated check.
    pub check: String,
    pub timeout: Micros,
    /// The resource whose lag is measured.
    pub database: String,
    pub is_rds: bool,
    pub lag_interval: Micros,
    pub assumptions: Assumptions,
    pub not_simulated: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsupportedManifest(pub String);

impl SimulationInput {
    /// # Errors
    /// Why it cannot be simulated at all.
    pub fn new(
        manifest: Manifest,
        mode: Option<AutomaticMode>,
        assumptions: Assumptions,
    ) -> Result<Self, UnsupportedManifest> {
        let mut manifest = manifest;
        manifest.policy.automatic = mode.unwrap_or(manifest.policy.automatic);
        let (regions, workloads) = regions(&manifest, &assumptions)?;
        let mut not_simulated = Vec::new();
        let deciding_check = keep_one_check(&mut manifest, &mut not_simulated);
        let (database, is_rds) = keep_one_database(&manifest, &mut not_simulated);
        remove_unsupported(&mut manifest, &mut not_simulated);
        if let Some(problem) = validation::check(&manifest).first() {
            return Err(UnsupportedManifest(format!("{}: {}", problem.path, problem.message)));
        }
        let timeout = deciding_check.as_ref().map_or(SECOND, |check| micros(check.timeout));
        Ok(Self {
            check: deciding_check.map_or_else(|| "none".to_owned(), |check| check.name),
            timeout,
            database,
            is_rds,
            lag_interval: if is_rds { LAG_INTERVAL } else { REPLAY_LAG_INTERVAL },
            manifest,
            regions,
            workloads,
            assumptions,
            not_simulated,
        })
    }

    /// `lag` and `week_offset` are drawn for each run.
    pub fn config(self: &Arc<Self>, lag: Micros, week_offset: Micros) -> SimConfig {
        let policy = &self.manifest.policy;
        let check = self.manifest.checks.first();
        let fence = &self.manifest.fence;
        SimConfig {
            regions: self.regions.len(),
            workloads: self.workloads,
            latency: self.assumptions.range("round-trip").from / 2,
            interval: check.map_or(SECOND, |check| micros(check.interval)),
            timeout: self.timeout,
            failure_threshold: check.map_or(1, |check| check.failure_threshold),
            success_threshold: check.map_or(1, |check| check.success_threshold),
            sustained: micros(policy.sustained),
            cooldown_s: policy.cooldown.as_secs(),
            lease_s: whole_seconds(fence.length),
            reaction_s: fence.dead_man_reaction().map_or(1, whole_seconds),
            rpo_s: None,
            fsync: self.assumptions.range("disk-sync").from,
            input: Some(Arc::clone(self)),
            lag,
            week_offset,
            ..SimConfig::default()
        }
    }

    pub fn service(&self) -> &ServiceId {
        &self.manifest.service
    }

    /// How long the mesh has run when the fault begins.
    pub fn warm_up(&self) -> Micros {
        let check = self.manifest.checks.first();
        let probe_time = check.map_or(0, |check| micros(check.interval) * u64::from(check.success_threshold + 2));
        WARM_UP.max(probe_time + 5 * SECOND)
    }

    /// The time by which the mesh has decided, if it ever does.
    pub fn decision_timeout(&self) -> Micros {
        let check = self.manifest.checks.first();
        let detection_time =
            check.map_or(0, |check| micros(check.interval + check.timeout) * u64::from(check.failure_threshold + 2));
        2 * micros(self.manifest.policy.sustained) + detection_time + 30 * SECOND
    }

    /// Replication lag is at least the one-way latency.
    pub fn lag(&self) -> Range {
        self.assumptions.range("replication-lag")
    }
}

pub fn micros(duration: Duration) -> Micros {
    Micros::try_from(duration.as_micros()).unwrap_or(Micros::MAX)
}

fn whole_seconds(duration: Duration) -> u64 {
    duration.as_millis().div_ceil(1_000).try_into().unwrap_or(u64::MAX).max(1)
}

fn regions(manifest: &Manifest, assumptions: &Assumptions) -> Result<(Vec<RegionId>, usize), UnsupportedManifest> {
    let with_role =
        |role| manifest.regions.iter().filter(move |(_, actual)| **actual == role).map(|(region, _)| region.clone());
    let mut regions: Vec<RegionId> = with_role(RegionRole::Primary).chain(with_role(RegionRole::Standby)).collect();
    let workloads = regions.len();
    if workloads < 2 {
        return Err(UnsupportedManifest("the manifest has one region: there is no failover target".to_owned()));
    }
    if regions.len() > REGIONS_MAX {
        return Err(UnsupportedManifest(format!("{workloads} regions: at most {REGIONS_MAX} can be simulated")));
    }
    if regions.len() < REGIONS_MIN || regions.len().is_multiple_of(2) {
        let witness = RegionId::new(&*assumptions.witness)
            .map_err(|error| UnsupportedManifest(format!("the witness: {error}")))?;
        if regions.contains(&witness) {
            return Err(UnsupportedManifest(format!("{witness} has a workload and cannot be the witness")));
        }
        regions.push(witness);
    }
    Ok((regions, workloads))
}

/// The one that decides when everything in a region fails: the quickest critical one, or, where none is critical and it
/// takes all, the slowest.
fn keep_one_check(manifest: &mut Manifest, not_simulated: &mut Vec<String>) -> Option<Check> {
    let checks = std::mem::take(&mut manifest.checks);
    let counts = |check: &&Check| {
        !check.observe_only && !check.probe.is_requester_side() && check.from != Vantage::Own && probes_workload(check)
    };
    let detection_time = |check: &&Check| check.interval * check.failure_threshold + check.timeout;
    let critical = checks.iter().filter(counts).filter(|check| check.critical).min_by_key(detection_time);
    let deciding = critical.or_else(|| checks.iter().filter(counts).max_by_key(detection_time)).cloned();
    for check in checks.iter().filter(|check| deciding.as_ref().is_none_or(|chosen| chosen.name != check.name)) {
        let reason = match &deciding {
            Some(_) if check.probe.is_requester_side() => "it measures requests, and none are simulated".to_owned(),
            Some(_) if check.observe_only => "it is ignored".to_owned(),
            Some(deciding) => format!("{} decides when the region's workload fails as a whole", deciding.name),
            None => "it cannot mark a region as down".to_owned(),
        };
        not_simulated.push(format!("check {}: {reason}", check.name));
    }
    let mut deciding = deciding?;
    deciding.critical = true;
    manifest.checks = vec![deciding.clone()];
    Some(deciding)
}

/// Whether the check probes the workload directly.
const fn probes_workload(check: &Check) -> bool {
    match check.probe {
        Probe::Http { .. } | Probe::Tcp { .. } | Probe::Grpc { .. } | Probe::Postgresql { .. } => true,
        Probe::Dns { .. }
        | Probe::AwsStatus { .. }
        | Probe::Cloudwatch { .. }
        | Probe::Alarm { .. }
        | Probe::Prometheus { .. } => false,
    }
}

/// Each region has one database in the model.
fn keep_one_database(manifest: &Manifest, not_simulated: &mut Vec<String>) -> (String, bool) {
    let is_rds = |kind: &ResourceSpec| kind.is_promoted().then_some(!matches!(kind, ResourceSpec::Postgresql(_)));
    let databases =
        manifest.resources.iter().filter_map(|resource| Some((resource.name.clone(), is_rds(&resource.kind)?)));
    let mut databases: Vec<(String, bool)> = databases.collect();
    if databases.len() > 1 {
        let names: Vec<&str> = databases.iter().map(|(name, _)| name.as_str()).collect();
        not_simulated
            .push(format!("{} as separate databases: they fail, lag and are promoted as one", names.join(", ")));
    }
    databases.pop().unwrap_or_else(|| ("none".to_owned(), false))
}

/// What would block for ever because the simulation cannot evaluate it.
fn remove_unsupported(manifest: &mut Manifest, not_simulated: &mut Vec<String>) {
    if !manifest.depends_on.is_empty() {
        let names: Vec<String> = std::mem::take(&mut manifest.depends_on).iter().map(ToString::to_string).collect();
        not_simulated.push(format!("depends-on {}: other services are not simulated", names.join(", ")));
    }
    manifest.safety.retain(|rule| match &rule.rule {
        Predicate::ItemsEqual { .. } => {
            not_simulated.push(format!("safety rule {}: {} is assumed to pass", rule.name, rule.rule));
            false
        }
        Predicate::RegionsOn { .. } | Predicate::After { .. } | Predicate::Lag { .. } => true,
    });
    for resource in &mut manifest.resources {
        let ResourceSpec::Postgresql(database) = &mut resource.kind else { continue };
        if !std::mem::take(&mut database.pgbouncers).is_empty() {
            not_simulated.push(format!("{}: its PgBouncers are assumed to follow the writer at once", resource.name));
        }
        if database.instances.values().any(|instance| instance.patroni.is_some()) {
            not_simulated.push(format!("{}: each Patroni cluster is assumed to act as one server", resource.name));
        }
    }
    for resource in &manifest.resources {
        match &resource.kind {
            declared if declared.is_multi_writer() => {
                not_simulated.push(format!("{}: the table's own replication is assumed to be current", resource.name));
            }
            declared if declared.is_check_only() => {
                not_simulated.push(format!("{}: it is assumed to be active", resource.name));
            }
            // Their steps have durations of their own among the assumptions.
            ResourceSpec::Eks(_) | ResourceSpec::Ecs(_) | ResourceSpec::Rds(_) | ResourceSpec::Postgresql(_) => {}
            declared => {
                not_simulated.push(format!(
                    "{}: each step of {} takes as long as one that was measured",
                    resource.name,
                    declared.key()
                ));
            }
        }
    }
    if manifest.fence.fences.iter().any(|fence| matches!(fence, Fence::Watchdog { .. })) {
        not_simulated.push("fence watchdog: it is simulated as a proxy that polls the lease endpoint".to_owned());
    }
}
