//! Whether and how one observation counts as a vote.

use std::time::Duration;

use super::checks::{fresh_for, next_result_within};
use super::{Degradation, Evidence, OBSERVER_TIMEOUT, Observation, ObservedResult, Observer, ObserverReport};
use crate::health::signal::Reading;
use crate::manifest::Check;
use crate::model::ids::{AgentId, RegionId};
use crate::model::time::Timestamp;
use crate::state::Service;

/// A flapping signal must fail for at most this many times the usual period, so that a real outage is still detected.
const FLAP_FACTOR_MAX: u32 = 4;

pub struct Vote<'a> {
    pub observation: &'a Observation,
    pub region: &'a RegionId,
    /// The observer is outside the region that is evaluated.
    pub outside: bool,
    pub eligibility: Eligibility<'a>,
    /// The observer is connected and its result is not overdue, so a pass reflects the current state.
    pub current: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eligibility<'a> {
    /// It has a vote.
    Eligible,
    ObserveOnly,
    NotAssigned,
    Unregistered,
    Silent(Option<Duration>),
    Degraded(&'a Degradation),
    Stale(Duration),
    /// The observation predates a change of the check.
    Superseded,
    /// The observer could not determine a result.
    NoResult,
}

impl<'a> Vote<'a> {
    /// Returns `None` if the observation is not the result of a health check.
    pub fn from_observation(
        observation: &'a Observation,
        observer: Option<&'a Observer>,
        check: &Check,
        target: &RegionId,
        service: &Service,
        evidence: &'a Evidence,
    ) -> Option<Self> {
        if matches!(
            observation.signal.reading,
            Reading::ReplicaLag { .. } | Reading::Items { .. } | Reading::Fence { .. } | Reading::Drift { .. }
        ) {
            return None;
        }
        let region = observer.map_or(&observation.signal.observer_region, |observer| &observer.region);
        let age = evidence.now.since(observation.observed_at);
        let silence = observer.map(|observer| observer.last_seen_at.map(|last_seen| evidence.now.since(last_seen)));
        let degradation = observer.and_then(|observer| observer.degradation.as_ref());
        let eligibility = match silence {
            _ if !check.runs_from(region, target) => Eligibility::NotAssigned,
            None => Eligibility::Unregistered,
            Some(silence) if silence.is_none_or(|silence| silence > OBSERVER_TIMEOUT) => Eligibility::Silent(silence),
            Some(_) if age > fresh_for(check) => Eligibility::Stale(age),
            Some(_) if observation.observed_at < service.checks_since => Eligibility::Superseded,
            Some(_) if matches!(observation.signal.reading, Reading::Unknown { .. }) => Eligibility::NoResult,
            Some(_) if check.observe_only => Eligibility::ObserveOnly,
            Some(_) => degradation.map_or(Eligibility::Eligible, Eligibility::Degraded),
        };
        Some(Self {
            observation,
            region,
            outside: region != target,
            eligibility,
            current: age <= next_result_within(check),
        })
    }

    pub fn is_eligible(&self) -> bool {
        self.eligibility == Eligibility::Eligible
    }

    pub fn observer(&self) -> &'a AgentId {
        &self.observation.signal.observer
    }

    pub fn fails(&self) -> bool {
        self.is_eligible() && matches!(self.observation.signal.reading, Reading::Failing { .. })
    }

    pub fn passes(&self) -> bool {
        self.is_eligible() && matches!(self.observation.signal.reading, Reading::Passing { .. })
    }

    /// When the current series of failures began.
    pub fn since(&self) -> Timestamp {
        self.observation.failing_since.unwrap_or(self.observation.observed_at)
    }

    /// The time between the first and the last of the consecutive failures. Time since the last one does not count.
    pub fn failing_for(&self) -> Duration {
        self.observation.failing_since.map_or(Duration::ZERO, |since| self.observation.observed_at.since(since))
    }

    pub fn required_duration(&self, sustained: Duration) -> Duration {
        required_failure_duration(sustained, self.observation.flaps)
    }

    /// Whether the observer has seen failures for the whole required period.
    pub fn is_sustained(&self, sustained: Duration) -> bool {
        let broken = self.observation.failing_since.is_none();
        self.fails() && !broken && self.failing_for() >= self.required_duration(sustained)
    }

    pub fn report(&self) -> ObserverReport {
        let result = match &self.observation.signal.reading {
            Reading::Failing { reason, .. } => ObservedResult::Failing { since: self.since(), reason: reason.clone() },
            Reading::Unknown { reason } => ObservedResult::Unknown { reason: reason.clone() },
            Reading::Passing { .. }
            | Reading::ReplicaLag { .. }
            | Reading::Items { .. }
            | Reading::Fence { .. }
            | Reading::Drift { .. } => ObservedResult::Passing,
        };
        ObserverReport {
            observer: self.observer().clone(),
            region: self.region.clone(),
            subject: self.observation.signal.subject.clone(),
            result,
            has_vote: self.outside && self.is_eligible(),
            reason: self.explain(),
        }
    }

    fn explain(&self) -> String {
        match self.eligibility {
            Eligibility::Eligible if !self.outside => "the region's own view is compared, not counted".to_owned(),
            Eligibility::Eligible if self.fails() && self.observation.failing_since.is_none() => {
                format!("{}, but recovery needs more passes", ObserverReport::RECOVERING)
            }
            Eligibility::Eligible if self.fails() => {
                format!("fresh; failures seen over {}", format_seconds(self.failing_for()))
            }
            Eligibility::Eligible => "fresh".to_owned(),
            Eligibility::ObserveOnly => "the check is observed only".to_owned(),
            Eligibility::NotAssigned => "the check no longer runs from that region".to_owned(),
            Eligibility::Unregistered => "the observer is not registered".to_owned(),
            Eligibility::Silent(Some(silence)) => {
                format!("the observer has been silent for {}", format_seconds(silence))
            }
            Eligibility::Silent(None) => "the observer has not reported to this leader".to_owned(),
            Eligibility::Degraded(degradation) => format!("{}: {degradation}", ObserverReport::DEGRADED),
            Eligibility::Stale(age) => format!("seen {} ago, too old", format_seconds(age)),
            Eligibility::Superseded => "seen before the checks were changed".to_owned(),
            Eligibility::NoResult => "the observer could not determine a result".to_owned(),
        }
    }
}

/// How long an observer must see a check fail, given how often it has flapped.
pub fn required_failure_duration(sustained: Duration, flaps: u32) -> Duration {
    sustained.saturating_mul(flaps.clamp(1, FLAP_FACTOR_MAX))
}

/// `11 s`, `2.5 s`.
pub fn format_seconds(duration: Duration) -> String {
    let millis = duration.as_millis();
    match millis % 1000 {
        part if part < 100 || millis >= 10_000 => format!("{} s", millis / 1000),
        part => format!("{}.{} s", millis / 1000, part / 100),
    }
}
