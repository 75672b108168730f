//! One check about one region: who sees it fail, and is that a quorum?

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::checks::next_result_within;
use super::missing;
use super::votes::Vote;
use super::{
    Evidence, FailurePattern, HealthStatus, LEADER_WARMUP, OBSERVER_TIMEOUT, Observer, Quorum, REGIONS_NEEDED,
};
use crate::manifest::{Check, Policy, Vantage};
use crate::model::ids::{AgentId, RegionId};
use crate::model::time::Timestamp;
use crate::state::Service;

/// A check is flapping once it has changed to failing this many times.
const FLAP_THRESHOLD: u32 = 2;

/// Whether to produce text for people. The health status itself does not need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    Full,
    None,
}

/// What changed so recently that some observers, which may see the region as healthy, are not counted yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WarmupCause {
    Leader,
    /// The checks changed, so earlier observations do not count. The first observers to answer are not a majority.
    Checks,
}

/// The result of all votes on one check.
pub struct CheckResult<'a> {
    pub check: &'a Check,
    pub votes: Vec<Vote<'a>>,
    pub health: HealthStatus,
    pub pattern: FailurePattern,
    pub since: Option<Timestamp>,
    pub quorum: Quorum,
    pub observers_missing: Option<usize>,
    pub missing: Vec<String>,
}

impl CheckResult<'_> {
    pub fn is_unhealthy(&self) -> bool {
        matches!(self.health, HealthStatus::Down | HealthStatus::Suspect)
    }
}

/// The outside observers whose requester-side evidence fails, each with its region and the start of the failure.
pub type RequesterVotes<'a> = BTreeMap<&'a AgentId, (&'a RegionId, Timestamp)>;

/// The votes of a check, counted.
pub struct Tally<'v, 'a> {
    pub check: &'a Check,
    pub target: &'a RegionId,
    pub policy: &'a Policy,
    pub failing: Vec<&'v Vote<'a>>,
    pub passing: Vec<&'v Vote<'a>>,
    pub local_failing: Vec<&'v Vote<'a>>,
    pub local_passing: Vec<&'v Vote<'a>>,
    /// Outside observers with failing requester-side evidence and no failing probe vote.
    pub requester_failing: RequesterVotes<'a>,
    /// The observers that are assumed to have a vote.
    pub electorate: usize,
    /// Why some observers may not have reported yet, and for how much longer that is so.
    pub warmup: Option<(WarmupCause, Duration)>,
    pub needed: usize,
}

pub fn evaluate_check<'a>(
    check: &'a Check,
    target: &'a RegionId,
    votes: Vec<Vote<'a>>,
    requester_votes: &RequesterVotes<'a>,
    service: &'a Service,
    evidence: &'a Evidence,
    detail: Detail,
) -> CheckResult<'a> {
    let tally = Tally::count(check, target, &votes, requester_votes, service, evidence);
    let (health, pattern) = tally.health();
    let quorum = tally.quorum();
    let since = tally.since();
    let observers_missing = tally.observers_missing();
    let missing = match detail {
        Detail::Full => missing::describe(&tally, health, pattern),
        Detail::None => Vec::new(),
    };
    CheckResult { check, health, pattern, since, quorum, observers_missing, missing, votes }
}

impl<'v, 'a> Tally<'v, 'a> {
    fn count(
        check: &'a Check,
        target: &'a RegionId,
        votes: &'v [Vote<'a>],
        requester_votes: &RequesterVotes<'a>,
        service: &'a Service,
        evidence: &Evidence,
    ) -> Self {
        let policy = &service.manifest.policy;
        let pick = |outside: bool, predicate: fn(&Vote<'a>) -> bool| -> Vec<&'v Vote<'a>> {
            votes.iter().filter(|vote| vote.outside == outside && predicate(vote)).collect()
        };
        let (failing, mut passing) = (pick(true, Vote::fails), pick(true, Vote::passes));
        let (local_failing, local_passing) = (pick(false, Vote::fails), pick(false, Vote::passes));
        // Requester-side evidence counts only if at least one probe has also failed for the `sustained` period.
        let probe_agrees = failing.iter().chain(&local_failing).any(|vote| vote.is_sustained(policy.sustained));
        let mut requester_failing = if probe_agrees { requester_votes.clone() } else { RequesterVotes::new() };
        for vote in &failing {
            requester_failing.remove(vote.observer());
        }
        passing.retain(|vote| !requester_failing.contains_key(vote.observer()));
        let reporting = failing.len() + passing.len() + requester_failing.len();
        let warmup = warmup(check, service, evidence);
        let electorate = match warmup {
            Some((WarmupCause::Leader, _)) => reporting.max(registered_voters(check, target, evidence)),
            Some((WarmupCause::Checks, _)) => reporting.max(connected_voters(check, target, evidence)),
            None => reporting,
        };
        let majority = electorate / 2 + 1;
        let configured = policy.quorum.map(|quorum| usize::try_from(quorum).unwrap_or(usize::MAX));
        let needed = match configured {
            Some(configured) if warmup.is_some() => configured.max(majority),
            Some(configured) => configured,
            None => majority,
        };
        let needed = needed.max(REGIONS_NEEDED);
        Self {
            check,
            target,
            policy,
            failing,
            passing,
            local_failing,
            local_passing,
            requester_failing,
            electorate,
            warmup,
            needed,
        }
    }

    fn health(&self) -> (HealthStatus, FailurePattern) {
        if self.failing.is_empty() && self.requester_failing.is_empty() {
            return self.health_without_remote_failures();
        }
        if self.is_down() {
            let by_probes = self.sustained().count() >= self.needed;
            return (HealthStatus::Down, if by_probes { FailurePattern::Outage } else { FailurePattern::GrayFailure });
        }
        let flapping = self.failing.iter().filter(|vote| vote.observation.flaps >= FLAP_THRESHOLD).count();
        let pattern = if flapping * 2 > self.failing.len() {
            FailurePattern::Flapping
        } else if self.local_observers_disagree() && self.has_failing_majority() {
            FailurePattern::OutsideOnly
        } else if !self.requester_failing.is_empty() {
            FailurePattern::GrayFailure
        } else if !self.passing.is_empty() {
            FailurePattern::Asymmetric
        } else {
            FailurePattern::Outage
        };
        (HealthStatus::Suspect, pattern)
    }

    fn health_without_remote_failures(&self) -> (HealthStatus, FailurePattern) {
        let has_no_data = self.passing.is_empty() && self.check.from != Vantage::Own;
        match (self.local_failing.is_empty(), has_no_data) {
            (false, true) => (HealthStatus::Suspect, FailurePattern::NoData),
            (false, false) => (HealthStatus::Suspect, FailurePattern::LocalOnly),
            (true, true) => (HealthStatus::Unknown, FailurePattern::NoData),
            (true, false) if self.passing.is_empty() && self.local_passing.is_empty() => {
                (HealthStatus::Unknown, FailurePattern::NoData)
            }
            (true, false) if self.is_flapping() => (HealthStatus::Suspect, FailurePattern::Flapping),
            (true, false) => (HealthStatus::Healthy, FailurePattern::Healthy),
        }
    }

    /// Whether most observers that see the check pass now have seen it flap.
    fn is_flapping(&self) -> bool {
        let all = self.passing.iter().chain(&self.local_passing);
        let flapping = all.filter(|vote| vote.observation.flaps > FLAP_THRESHOLD).count();
        flapping * 2 > self.passing.len() + self.local_passing.len()
    }

    pub fn is_down(&self) -> bool {
        let sustained_count = self.sustained().count() + self.requester_failing.len();
        let regions = self.regions(self.sustained());
        sustained_count >= self.needed
            && regions.len() >= REGIONS_NEEDED
            && sustained_count > self.passing.len()
            && !self.local_observers_disagree()
    }

    /// How many more observers must see the check fail for the whole period. At least one, since anything else that is
    /// missing, such as another region, also needs another observer.
    fn observers_missing(&self) -> Option<usize> {
        let fails = !self.failing.is_empty() || !self.requester_failing.is_empty();
        let sustained_count = self.sustained().count() + self.requester_failing.len();
        let required = self.needed.max(self.passing.len() + 1);
        (fails && !self.is_down()).then(|| required.saturating_sub(sustained_count).max(1))
    }

    fn sustained(&self) -> impl Iterator<Item = &'v Vote<'a>> {
        self.failing.iter().copied().filter(|vote| vote.is_sustained(self.policy.sustained))
    }

    /// Regions of the votes and of those that join them.
    fn regions(&self, votes: impl Iterator<Item = &'v Vote<'a>>) -> BTreeSet<&'a RegionId> {
        votes.map(|vote| vote.region).chain(self.requester_failing.values().map(|(region, _)| *region)).collect()
    }

    fn has_failing_majority(&self) -> bool {
        self.failing.len() + self.requester_failing.len() > self.passing.len()
    }

    /// Whether the region's own observers see it as healthy, by passes that are current or later than the start of the
    /// failure.
    pub fn local_observers_disagree(&self) -> bool {
        let onset = self.since();
        let is_current =
            |vote: &&&Vote<'a>| vote.current || onset.is_some_and(|onset| vote.observation.observed_at > onset);
        let passing = self.local_passing.iter().filter(is_current).count();
        passing > self.local_failing.len()
    }

    /// When the needed number of observers (or all of them, if fewer) had begun to see the check fail.
    fn since(&self) -> Option<Timestamp> {
        let outside = self
            .failing
            .iter()
            .map(|vote| vote.since())
            .chain(self.requester_failing.values().map(|(_, since)| *since));
        let mut since: Vec<Timestamp> = outside.collect();
        if since.is_empty() {
            since = self.local_failing.iter().map(|vote| vote.since()).collect();
        }
        since.sort_unstable();
        let last = since.len().checked_sub(1)?;
        since.get(last.min(self.needed.saturating_sub(1))).copied()
    }

    pub fn quorum(&self) -> Quorum {
        Quorum {
            needed: self.needed,
            fresh: self.failing.len() + self.passing.len() + self.requester_failing.len(),
            failing: self.failing.len() + self.requester_failing.len(),
            regions_failing: self.regions(self.failing.iter().copied()).len(),
            regions_needed: REGIONS_NEEDED,
        }
    }
}

fn warmup(check: &Check, service: &Service, evidence: &Evidence) -> Option<(WarmupCause, Duration)> {
    let leader = LEADER_WARMUP.saturating_sub(evidence.now.since(evidence.leader_since));
    let checks = next_result_within(check).saturating_sub(evidence.now.since(service.checks_since));
    [(WarmupCause::Leader, leader), (WarmupCause::Checks, checks)]
        .into_iter()
        .find(|(_, remaining)| !remaining.is_zero())
}

/// Agents that are registered in the regions from which the check is run, other than the one that it is about.
fn registered_voters(check: &Check, target: &RegionId, evidence: &Evidence) -> usize {
    let regions = evidence.observers.0.by_region.iter();
    let outside = regions.filter(|(region, _)| *region != target && check.runs_from(region, target));
    outside.map(|(_, agents)| agents).sum()
}

/// Like [`registered_voters`], but only agents that are connected to this leader and that are not degraded.
fn connected_voters(check: &Check, target: &RegionId, evidence: &Evidence) -> usize {
    let has_vote = |observer: &&Observer| {
        let is_connected =
            observer.last_seen_at.is_some_and(|last_seen| evidence.now.since(last_seen) <= OBSERVER_TIMEOUT);
        let runs_check = observer.region != *target && check.runs_from(&observer.region, target);
        runs_check && is_connected && observer.degradation.is_none()
    };
    evidence.observers.values().filter(has_vote).count()
}
