//! Whether and how one sight counts as a vote.

use std::time::Duration;

use super::checks::{fresh_for, next_within};
use super::{Doubt, Evidence, Observer, SILENCE_MAX, Sees, Sight, View};
use crate::health::signal::Reading;
use crate::manifest::Check;
use crate::model::ids::{AgentId, RegionId};
use crate::model::time::Timestamp;
use crate::state::Service;

/// A flapping signal must fail for at most this many times the usual period, so that a real outage is still detected.
const WIDEN_MAX: u32 = 4;

pub struct Vote<'a> {
    pub sight: &'a Sight,
    pub region: &'a RegionId,
    /// The observer is outside the region that is judged.
    pub outside: bool,
    pub standing: Standing<'a>,
    /// The observer is heard and its answer is not overdue, so a pass reflects the current state.
    pub current: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing<'a> {
    /// It has a vote.
    Votes,
    ObserveOnly,
    NotAsked,
    Unregistered,
    Silent(Option<Duration>),
    Doubts(&'a Doubt),
    Stale(Duration),
    /// The sight predates a change of the check.
    Superseded,
    /// The observer could not determine a result.
    NoOpinion,
}

impl<'a> Vote<'a> {
    /// Returns `None` if the sight is not the result of a health check.
    pub fn from_sight(
        sight: &'a Sight,
        observer: Option<&'a Observer>,
        check: &Check,
        about: &RegionId,
        service: &Service,
        evidence: &'a Evidence,
    ) -> Option<Self> {
        if matches!(
            sight.signal.reading,
            Reading::ReplicaLag { .. } | Reading::Items { .. } | Reading::Fence { .. } | Reading::Drift { .. }
        ) {
            return None;
        }
        let region = observer.map_or(&sight.signal.observer_region, |observer| &observer.region);
        let age = evidence.now.since(sight.observed_at);
        let silence = observer.map(|observer| observer.heard_at.map(|heard| evidence.now.since(heard)));
        let doubt = observer.and_then(|observer| observer.doubt.as_ref());
        let standing = match silence {
            _ if !check.is_asked_from(region, about) => Standing::NotAsked,
            None => Standing::Unregistered,
            Some(silence) if silence.is_none_or(|silence| silence > SILENCE_MAX) => Standing::Silent(silence),
            Some(_) if age > fresh_for(check) => Standing::Stale(age),
            Some(_) if sight.observed_at < service.checks_since => Standing::Superseded,
            Some(_) if matches!(sight.signal.reading, Reading::Unknown { .. }) => Standing::NoOpinion,
            Some(_) if check.observe_only => Standing::ObserveOnly,
            Some(_) => doubt.map_or(Standing::Votes, Standing::Doubts),
        };
        Some(Self { sight, region, outside: region != about, standing, current: age <= next_within(check) })
    }

    pub fn votes(&self) -> bool {
        self.standing == Standing::Votes
    }

    pub fn observer(&self) -> &'a AgentId {
        &self.sight.signal.observer
    }

    pub fn fails(&self) -> bool {
        self.votes() && matches!(self.sight.signal.reading, Reading::Failing { .. })
    }

    pub fn passes(&self) -> bool {
        self.votes() && matches!(self.sight.signal.reading, Reading::Passing { .. })
    }

    /// When the current series of failures began.
    pub fn since(&self) -> Timestamp {
        self.sight.failing_since.unwrap_or(self.sight.observed_at)
    }

    /// The time between the first and the last of the consecutive failures. Time since the last one does not count.
    pub fn seen_failing_for(&self) -> Duration {
        self.sight.failing_since.map_or(Duration::ZERO, |since| self.sight.observed_at.since(since))
    }

    pub fn wanted(&self, sustained: Duration) -> Duration {
        wanted_for(sustained, self.sight.alternations)
    }

    /// Whether the observer has seen failures for the whole required period.
    pub fn is_sustained(&self, sustained: Duration) -> bool {
        let broken = self.sight.failing_since.is_none();
        self.fails() && !broken && self.seen_failing_for() >= self.wanted(sustained)
    }

    pub fn view(&self) -> View {
        let sees = match &self.sight.signal.reading {
            Reading::Failing { reason, .. } => Sees::Failing { since: self.since(), reason: reason.clone() },
            Reading::Unknown { reason } => Sees::Unknown { reason: reason.clone() },
            Reading::Passing { .. }
            | Reading::ReplicaLag { .. }
            | Reading::Items { .. }
            | Reading::Fence { .. }
            | Reading::Drift { .. } => Sees::Passing,
        };
        View {
            observer: self.observer().clone(),
            region: self.region.clone(),
            subject: self.sight.signal.subject.clone(),
            sees,
            counts: self.outside && self.votes(),
            because: self.because(),
        }
    }

    fn because(&self) -> String {
        match self.standing {
            Standing::Votes if !self.outside => "the region's own view is compared, not counted".to_owned(),
            Standing::Votes if self.fails() && self.sight.failing_since.is_none() => {
                format!("{}, but recovery needs more passes", View::RECOVERING)
            }
            Standing::Votes if self.fails() => format!("fresh; failures seen over {}", words(self.seen_failing_for())),
            Standing::Votes => "fresh".to_owned(),
            Standing::ObserveOnly => "the check is observed only".to_owned(),
            Standing::NotAsked => "the check no longer runs from that region".to_owned(),
            Standing::Unregistered => "the observer is not registered".to_owned(),
            Standing::Silent(Some(silence)) => format!("the observer has been silent for {}", words(silence)),
            Standing::Silent(None) => "this leader has not heard from the observer".to_owned(),
            Standing::Doubts(doubt) => format!("{}: {doubt}", View::DOUBTS),
            Standing::Stale(age) => format!("seen {} ago, too old", words(age)),
            Standing::Superseded => "seen before the checks were changed".to_owned(),
            Standing::NoOpinion => "the observer could not determine a result".to_owned(),
        }
    }
}

/// How long an observer must see a check fail, given how often it has flapped.
pub fn wanted_for(sustained: Duration, alternations: u32) -> Duration {
    sustained.saturating_mul(alternations.clamp(1, WIDEN_MAX))
}

/// `11 s`, `2.5 s`.
pub fn words(duration: Duration) -> String {
    let millis = duration.as_millis();
    match millis % 1000 {
        part if part < 100 || millis >= 10_000 => format!("{} s", millis / 1000),
        part => format!("{}.{} s", millis / 1000, part / 100),
    }
}
