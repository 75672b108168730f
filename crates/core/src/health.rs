//! Turns the agents' observations into a verdict on each region of a service. Pure: evidence and time in, verdicts out.
//!
//! A region is *down* when a quorum of observers outside it, in at least two regions, has seen one critical check fail
//! continuously, with at least `policy.sustained` between the first and the last failure. All times are the leader's:
//! an observer reports the age of an observation, never its time. So only the leader's clock has to be right, and a
//! network delay makes an outage look more recent. Evidence that is unknown, too old, or from an observer that doubts
//! itself has no vote. Any other unhealthy region is *suspect*, with a pattern that names the symptoms.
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
use crate::state::readiness::Looks;

use tally::Words;

mod checks;
pub mod doubt;
pub mod held;
pub mod hysteresis;
mod impact;
pub mod loss;
mod missing;
mod region;
pub mod roll;
pub mod signal;
mod tally;
#[cfg(test)]
mod tests;
mod votes;

pub use crate::state::health::{Pattern, Quorum, RegionVerdict, Sees, Verdict, View};
pub use checks::{decisive, failure_reported_within, fresh_for};
pub use doubt::{Doubt, Isolation, SelfReport};
pub use impact::{Impact, impact};
pub use votes::wanted_for;
pub(crate) use votes::{Standing, Vote};

/// Regions that must agree, whatever the number of observers: one region's uplink is no evidence.
pub const REGIONS_NEEDED: usize = 2;
/// An observer reports every second. After this much silence, it has no vote.
pub const SILENCE_MAX: Duration = Duration::from_secs(6);
/// For this long, a new leader assumes that every registered observer may still report the region as healthy. An agent
/// notices the loss of its leader after 3 s and needs up to 2 s to find the next.
pub const SETTLE: Duration = Duration::from_secs(6);
/// The most views of one region that are kept for display. The vote counts all views.
pub const VIEWS_MAX: usize = 64;

/// All that one leader knows at `now`, in its own clock.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    pub now: Timestamp,
    pub led_since: Timestamp,
    pub observers: Observers,
    pub sights: Sights,
    /// The results of the latest standby checks, by service.
    pub looks: BTreeMap<ServiceId, Looks>,
}

/// Every registered agent. Copies share it: it is the same for all services.
#[derive(Clone, Debug, Default)]
pub struct Observers(Arc<Registered>);

#[derive(Debug, Default)]
struct Registered {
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
        Self(Arc::new(Registered { observers, by_region }))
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
    /// `None` if this leader has never heard from the observer.
    pub heard_at: Option<Timestamp>,
    pub doubt: Option<Doubt>,
}

/// One observer's view of one subject, dated by the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sight {
    pub signal: Arc<Signal>,
    /// The time of the last answer that counts: its arrival minus the age that the observer reported.
    pub observed_at: Timestamp,
    /// The first of the current consecutive failures. `None` if the check is not failing, or its last answer was a
    /// pass.
    pub failing_since: Option<Timestamp>,
    pub heard_at: Timestamp,
    /// How often the check recently went from passing to failing, as counted by the observer.
    pub alternations: u32,
}

/// Sights in the order of service, region, subject and observer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sights(Vec<Sight>);

impl From<Vec<Sight>> for Sights {
    fn from(mut sights: Vec<Sight>) -> Self {
        sights.sort_by(|a, b| place(a).cmp(&place(b)));
        Self(sights)
    }
}

impl Deref for Sights {
    type Target = [Sight];

    fn deref(&self) -> &[Sight] {
        &self.0
    }
}

fn place(sight: &Sight) -> (&ServiceId, &RegionId, &str, &AgentId) {
    (&sight.signal.service, &sight.signal.region, &sight.signal.subject, &sight.signal.observer)
}

impl Evidence {
    pub fn new(
        now: Timestamp,
        led_since: Timestamp,
        observers: impl Into<Observers>,
        sights: impl Into<Sights>,
    ) -> Self {
        Self { now, led_since, observers: observers.into(), sights: sights.into(), looks: BTreeMap::new() }
    }

    pub fn of_service(&self, service: &ServiceId) -> &[Sight] {
        let start = self.sights.partition_point(|sight| sight.signal.service < *service);
        let end = self.sights.partition_point(|sight| sight.signal.service <= *service);
        self.sights.get(start..end).unwrap_or_default()
    }
}

/// A verdict on every region of the service's manifest.
pub fn assess(service: &Service, evidence: &Evidence) -> BTreeMap<RegionId, RegionVerdict> {
    let mut verdicts: BTreeMap<RegionId, RegionVerdict> = service
        .manifest
        .regions
        .keys()
        .map(|region| (region.clone(), region::assess_region(service, region, evidence, Words::All)))
        .collect();
    region::doubt_ourselves(&mut verdicts, service, evidence);
    verdicts
}

/// Whether the service's checks changed so recently that observers may not have reported on them yet.
pub fn is_new(service: &Service, now: Timestamp) -> bool {
    let mut checks = service.manifest.checks.iter();
    checks.any(|check| now.since(service.checks_since) < checks::next_within(check))
}

/// The verdict and pattern of one region, as in [`assess`] but without text. Needs only evidence about that region.
/// Returns `None` if the region looks dead: the verdict then depends on the other regions, since most regions do not
/// fail at once.
pub fn glance(service: &Service, region: &RegionId, evidence: &Evidence) -> Option<(Verdict, Pattern)> {
    let verdict = region::assess_region(service, region, evidence, Words::None);
    (!region::looks_dead(&verdict)).then_some((verdict.verdict, verdict.pattern))
}
