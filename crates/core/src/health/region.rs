//! Derives a region's health from its checks, and distrusts the result if most regions appear down.

use std::collections::{BTreeMap, BTreeSet};

use super::sorted_cursor::SortedCursor;
use super::tally::{CheckResult, Detail, RequesterVotes, evaluate_check};
use super::votes::Vote;
use super::{
    Evidence, FailurePattern, HealthStatus, OBSERVER_REPORTS_MAX, Observation, ObserverReport, Quorum, REGIONS_NEEDED,
    RegionHealth,
};
use crate::manifest::Check;
use crate::model::ids::{AgentId, RegionId};
use crate::state::Service;

pub fn assess_region<'a>(
    service: &'a Service,
    target: &'a RegionId,
    evidence: &'a Evidence,
    detail: Detail,
) -> RegionHealth {
    let mut by_check = votes(service, target, evidence);
    let checks = service.manifest.checks.iter().filter(|check| check.regions(&service.manifest).contains(&target));
    let (requests, probes): (Vec<&Check>, Vec<&Check>) = checks.partition(|check| check.probe.is_requester_side());
    let mut take = |check: &Check| by_check.remove(check.name.as_str()).unwrap_or_default();
    let requests: Vec<CheckResult<'_>> = requests
        .into_iter()
        .map(|check| evaluate_check(check, target, take(check), &RequesterVotes::new(), service, evidence, detail))
        .collect();
    let requester_votes = failing_requester_votes(&requests, service);
    let probes: Vec<CheckResult<'_>> = probes
        .into_iter()
        .map(|check| evaluate_check(check, target, take(check), &requester_votes, service, evidence, detail))
        .collect();
    let mut health = combine(&probes, &requests, target);
    if detail == Detail::Full {
        health.reports = observer_reports(&probes, &requests);
    }
    health
}

/// If most regions of a service appear down at once, the observers are more likely wrong, and no region counts as down.
/// A region that answers does not appear down, however unhealthy it is: a standby may fail its checks because it is
/// idle.
pub fn suppress_majority_outage(
    region_health: &mut BTreeMap<RegionId, RegionHealth>,
    service: &Service,
    evidence: &Evidence,
) {
    let is_unreachable = |region: &RegionId, health: &RegionHealth| {
        has_failing_quorum(health) && !is_responding(service, region, evidence)
    };
    let dead = region_health.iter().filter(|(region, health)| is_unreachable(region, health)).count();
    let total = region_health.len();
    if dead < 2 || dead <= total / 2 {
        return;
    }
    for (_, health) in region_health.iter_mut().filter(|(region, health)| is_unreachable(region, health)) {
        health.health = HealthStatus::Suspect;
        health.pattern = FailurePattern::MostRegionsDown;
        health.missing.push(format!(
            "most regions to be reachable: {dead} of {total} appear down, so the observers may be partitioned"
        ));
    }
}

/// Whether a quorum sees the region fail, regardless of for how long.
pub fn has_failing_quorum(health: &RegionHealth) -> bool {
    let Quorum { needed, failing, regions_failing, fresh, .. } = health.quorum;
    let is_majority = failing >= needed && regions_failing >= REGIONS_NEEDED && failing * 2 > fresh;
    is_majority
        && matches!(health.health, HealthStatus::Down | HealthStatus::Suspect)
        && health.pattern != FailurePattern::OutsideOnly
}

/// Whether most outside observers that see a check of the region fail still got an answer from it.
fn is_responding(service: &Service, target: &RegionId, evidence: &Evidence) -> bool {
    let votes = votes(service, target, evidence);
    let failing = || votes.values().flatten().filter(|vote| vote.outside && vote.fails());
    let observers = |answered: bool| -> BTreeSet<&AgentId> {
        failing().filter(|vote| vote.observation.signal.answered || !answered).map(Vote::observer).collect()
    };
    observers(true).len() * 2 > observers(false).len()
}

/// The votes on the region, by check. Observations of a removed check have no vote and are not shown.
pub(super) fn votes<'a>(
    service: &'a Service,
    target: &RegionId,
    evidence: &'a Evidence,
) -> BTreeMap<&'a str, Vec<Vote<'a>>> {
    let observations = evidence.for_service(&service.manifest.service);
    let start = observations.partition_point(|observation| observation.signal.region < *target);
    let end = observations.partition_point(|observation| observation.signal.region <= *target);
    let mut votes: BTreeMap<&str, Vec<Vote<'a>>> = BTreeMap::new();
    for check_observations in
        observations.get(start..end).unwrap_or_default().chunk_by(|a, b| a.signal.subject == b.signal.subject)
    {
        let Some(subject) = check_observations.first().map(|observation| observation.signal.subject.as_str()) else {
            continue;
        };
        let Some(check) = service.manifest.checks.iter().find(|check| check.name == subject) else { continue };
        let mut observers = SortedCursor::new(&evidence.observers);
        let to_vote = |observation: &'a Observation| {
            let observer = observers.find(&observation.signal.observer);
            Vote::from_observation(observation, observer, check, target, service, evidence)
        };
        votes.insert(subject, newest(check_observations).filter_map(to_vote).collect());
    }
    votes
}

/// One observation of each observer: a second one gives it no second vote. They come in the order of their observers.
fn newest(observations: &[Observation]) -> impl Iterator<Item = &Observation> {
    let newer = |latest: &'_ Observation, observation: &Observation| {
        (latest.observed_at, latest.received_at) < (observation.observed_at, observation.received_at)
    };
    let by_observer = observations.chunk_by(|a, b| a.signal.observer == b.signal.observer);
    by_observer.filter_map(move |group| {
        group.iter().reduce(|latest, observation| if newer(latest, observation) { observation } else { latest })
    })
}

/// The outside observers for which a requester-side check has failed for the whole `sustained` period.
fn failing_requester_votes<'a>(requests: &[CheckResult<'a>], service: &Service) -> RequesterVotes<'a> {
    let mut requester_votes = RequesterVotes::new();
    for vote in requests.iter().flat_map(|result| &result.votes) {
        if vote.outside && vote.is_sustained(service.manifest.policy.sustained) {
            let since = requester_votes.entry(vote.observer()).or_insert((vote.region, vote.since()));
            since.1 = since.1.min(vote.since());
        }
    }
    requester_votes
}

fn combine(probes: &[CheckResult<'_>], requests: &[CheckResult<'_>], target: &RegionId) -> RegionHealth {
    let counted = probes.iter().filter(|result| !result.check.observe_only);
    let (critical, other): (Vec<&CheckResult<'_>>, Vec<&CheckResult<'_>>) = counted.partition(|it| it.check.critical);
    let requests: Vec<&CheckResult<'_>> = requests.iter().filter(|result| !result.check.observe_only).collect();
    // One critical check is enough; where none is critical it takes all.
    let one_is_enough = !critical.is_empty();
    let decisive = if one_is_enough { &critical } else { &other };
    let enough = |health: HealthStatus| {
        let all = decisive.iter().all(|result| result.health == health);
        first(decisive, health).filter(|_| one_is_enough || all)
    };
    if let Some(down) = enough(HealthStatus::Down) {
        return health_from_check(down, HealthStatus::Down, down.pattern);
    }
    if let Some(suspect) = first(&critical, HealthStatus::Suspect) {
        return health_from_check(suspect, HealthStatus::Suspect, suspect.pattern);
    }
    if let Some(failing) = requests.iter().find(|result| result.is_unhealthy()) {
        return requester_failure(failing, target);
    }
    if let Some(failing) = other.iter().find(|result| result.is_unhealthy()) {
        let all_fail = !one_is_enough && other.iter().all(|result| result.is_unhealthy());
        return partial_failure(failing, all_fail, target);
    }
    if let Some(unknown) = enough(HealthStatus::Unknown) {
        return health_from_check(unknown, HealthStatus::Unknown, FailurePattern::NoData);
    }
    let healthy = first(decisive, HealthStatus::Healthy).or_else(|| first(&requests, HealthStatus::Healthy));
    healthy.map_or_else(
        || unmonitored(target),
        |healthy| health_from_check(healthy, HealthStatus::Healthy, FailurePattern::Healthy),
    )
}

fn first<'f, 'a>(results: &[&'f CheckResult<'a>], health: HealthStatus) -> Option<&'f CheckResult<'a>> {
    results.iter().copied().find(|result| result.health == health)
}

fn requester_failure(failing: &CheckResult<'_>, target: &RegionId) -> RegionHealth {
    let check = &failing.check.name;
    let missing = format!(
        "a probe of {target} that also fails for the whole period: {check} alone is one source for all observers"
    );
    RegionHealth {
        missing: vec![missing],
        ..health_from_check(failing, HealthStatus::Suspect, FailurePattern::GrayFailure)
    }
}

/// The health status when a non-critical check fails. `all_fail`: no other check passes.
fn partial_failure(failing: &CheckResult<'_>, all_fail: bool, target: &RegionId) -> RegionHealth {
    let mut health = health_from_check(
        failing,
        HealthStatus::Suspect,
        if all_fail { failing.pattern } else { FailurePattern::GrayFailure },
    );
    if failing.health == HealthStatus::Down || !all_fail {
        health.missing.push(format!("a critical check of {target} to fail, or all of its checks"));
    }
    health
}

fn health_from_check(result: &CheckResult<'_>, health: HealthStatus, pattern: FailurePattern) -> RegionHealth {
    let (since, quorum, observers_missing, missing) =
        (result.since, result.quorum, result.observers_missing, result.missing.clone());
    RegionHealth { health, pattern, since, quorum, observers_missing, reports: Vec::new(), missing }
}

fn unmonitored(target: &RegionId) -> RegionHealth {
    RegionHealth {
        health: HealthStatus::Unknown,
        pattern: FailurePattern::NoData,
        since: None,
        quorum: Quorum { regions_needed: REGIONS_NEEDED, ..Quorum::default() },
        observers_missing: None,
        reports: Vec::new(),
        missing: vec![format!("a check that covers {target}")],
    }
}

/// The views to display. Failing votes that count come first, so that truncation drops the least important ones.
fn observer_reports(probes: &[CheckResult<'_>], requests: &[CheckResult<'_>]) -> Vec<ObserverReport> {
    let mut votes: Vec<&Vote<'_>> = probes.iter().chain(requests).flat_map(|result| &result.votes).collect();
    let rank = |vote: &Vote<'_>| (!(vote.fails() && vote.outside), !vote.fails(), !vote.is_eligible());
    let order = |a: &&Vote<'_>, b: &&Vote<'_>| {
        rank(a)
            .cmp(&rank(b))
            .then_with(|| a.observation.signal.subject.cmp(&b.observation.signal.subject))
            .then_with(|| a.observer().cmp(b.observer()))
    };
    // There may be ten thousand votes, so only those that are kept are sorted.
    if votes.len() > OBSERVER_REPORTS_MAX {
        votes.select_nth_unstable_by(OBSERVER_REPORTS_MAX, order);
        votes.truncate(OBSERVER_REPORTS_MAX);
    }
    votes.sort_by(order);
    votes.into_iter().map(Vote::report).collect()
}
