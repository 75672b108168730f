//! Derives the health of each region of a service from the agents' observations. Pure: evidence and time in, health
//! out.
//!
//! A region is *down* when a quorum of observers outside it, in at least two regions, has seen one critical check fail
//! continuously, with at least `policy.sustained` between the first and the last failure. All times are the leader's:
//! an observer reports the age of an observation, never its time. So only the leader's clock has to be right, and a
//! network delay makes an outage look more recent. Evidence that is unknown, too old, or from an observer that is
//! degraded has no vote. Any other unhealthy region is *suspect*, with a pattern that names the symptoms.
//!
//! Requester-side checks (error rates, alarms) are a second kind of observer. They complete the quorum if at least one
//! probe fails as well. Alone they only make a region suspect, since all observers read them from the same source.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use crate::health::signal::Signal;
use crate::model::ids::{AgentId, RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::Service;
use crate::state::readiness::ReadinessChecks;

use tally::Detail;

mod checks;
pub mod degradation;
pub mod hysteresis;
mod impact;
pub mod latest_signal;
pub mod loss;
mod missing;
pub mod planned_restarts;
mod region;
pub mod signal;
pub mod sorted_cursor;
mod tally;
#[cfg(test)]
mod tests;
mod votes;

pub use crate::state::health::{FailurePattern, HealthStatus, ObservedResult, ObserverReport, Quorum, RegionHealth};
pub use checks::{decisive_checks, failure_reported_within, fresh_for};
pub use degradation::{Degradation, Isolation, SelfReport};
pub use impact::{Impact, impact};
pub use votes::required_failure_duration;
pub(crate) use votes::{Eligibility, Vote};

/// Regions that must agree, whatever the number of observers: one region's uplink is no evidence.
pub const REGIONS_NEEDED: usize = 2;
/// An observer reports every second. After this much silence, it has no vote.
pub const OBSERVER_TIMEOUT: Duration = Duration::from_secs(6);
/// For this long, a new leader assumes that every registered observer may still report the region as healthy. An agent
/// detects the loss of its leader after 3 s and needs up to 2 s to find the next.
pub const LEADER_WARMUP: Duration = Duration::from_secs(6);
/// The most views of one region that are kept for display. The vote counts all views.
pub const OBSERVER_REPORTS_MAX: usize = 64;

/// All that one leader knows at `now`, in its own clock.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    pub now: Timestamp,
    pub leader_since: Timestamp,
    pub observers: Observers,
    pub observations: Observations,
    /// The results of the latest standby checks, by service.
    pub readiness_checks: BTreeMap<ServiceId, ReadinessChecks>,
}

/// Every registered agent. Copies share it: it is the same for all services.
#[derive(Clone, Debug, Default)]
pub struct Observers(Arc<ObserverRegistry>);

#[derive(Debug, Default)]
struct ObserverRegistry {
    observers: BTreeMap<AgentId, Observer>,
    /// The number of observers in each region.
    by_region: BTreeMap<RegionId, usize>,
}

impl From<BTreeMap<AgentId, Observer>> for Observers {
    fn from(observers: BTreeMap<AgentId, Observer>) -> Self {
        let mut by_region = BTreeMap::new();
        for observer in observers.values() {
            *by_region.entry(observer.region.clone()).or_default() += 1;
        }
        Self(Arc::new(ObserverRegistry { observers, by_region }))
    }
}

impl Deref for Observers {
    type Target = BTreeMap<AgentId, Observer>;

    fn deref(&self) -> &Self::Target {
        &self.0.observers
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observer {
    pub region: RegionId,
    /// `None` if this leader has had no report from the observer.
    pub last_seen_at: Option<Timestamp>,
    pub degradation: Option<Degradation>,
}

/// One observer's view of one subject, dated by the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub signal: Arc<Signal>,
    /// The time of the last result that counts: its arrival minus the age that the observer reported.
    pub observed_at: Timestamp,
    /// The first of the current consecutive failures. `None` if the check is not failing, or its last result was a
    /// pass.
    pub failing_since: Option<Timestamp>,
    pub received_at: Timestamp,
    /// How often the check recently went from passing to failing, as counted by the observer.
    pub flaps: u32,
}

/// Observations in the order of service, region, subject and observer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observations(Vec<Observation>);

impl From<Vec<Observation>> for Observations {
    fn from(mut observations: Vec<Observation>) -> Self {
        observations.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
        Self(observations)
    }
}

impl Deref for Observations {
    type Target = [Observation];

    fn deref(&self) -> &[Observation] {
        &self.0
    }
}

fn sort_key(observation: &Observation) -> (&ServiceId, &RegionId, &str, &AgentId) {
    (&observation.signal.service, &observation.signal.region, &observation.signal.subject, &observation.signal.observer)
}

impl Evidence {
    pub fn new(
        now: Timestamp,
        leader_since: Timestamp,
        observers: impl Into<Observers>,
        observations: impl Into<Observations>,
    ) -> Self {
        Self {
            now,
            leader_since,
            observers: observers.into(),
            observations: observations.into(),
            readiness_checks: BTreeMap::new(),
        }
    }

    pub fn for_service(&self, service: &ServiceId) -> &[Observation] {
        let start = self.observations.partition_point(|observation| observation.signal.service < *service);
        let end = self.observations.partition_point(|observation| observation.signal.service <= *service);
        self.observations.get(start..end).unwrap_or_default()
    }
}

/// The health of every region in the service's manifest.
pub fn assess(service: &Service, evidence: &Evidence) -> BTreeMap<RegionId, RegionHealth> {
    let mut region_health: BTreeMap<RegionId, RegionHealth> = service
        .manifest
        .regions
        .keys()
        .map(|region| (region.clone(), region::assess_region(service, region, evidence, Detail::Full)))
        .collect();
    region::suppress_majority_outage(&mut region_health, service, evidence);
    region_health
}

/// Whether the service's checks changed so recently that observers may not have reported on them yet.
pub fn has_new_checks(service: &Service, now: Timestamp) -> bool {
    let mut checks = service.manifest.checks.iter();
    checks.any(|check| now.since(service.checks_since) < checks::next_result_within(check))
}

/// The health status and pattern of one region, as in [`assess`] but without text. Needs only evidence about that
/// region. Returns `None` if the region appears down: the health status then depends on the other regions, since most
/// regions do not fail at once.
pub fn assess_status(
    service: &Service,
    region: &RegionId,
    evidence: &Evidence,
) -> Option<(HealthStatus, FailurePattern)> {
    let health = region::assess_region(service, region, evidence, Detail::None);
    (!region::has_failing_quorum(&health)).then_some((health.health, health.pattern))
}
