//! Whether clients fail in a region. The result alerts people and moves nothing, so it needs no quorum, and degraded
//! observers count: if every region is down, every observer is degraded.

use super::checks::{decisive_checks, next_result_within};
use super::region::votes;
use super::{Eligibility, Evidence, Vote};
use crate::health::signal::Reading;
use crate::manifest::Check;
use crate::model::ids::RegionId;
use crate::model::text::excerpt;
use crate::model::time::Timestamp;
use crate::state::Service;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Impact {
    /// The checks pass for most observers, or no check covers the region.
    None,
    /// The checks are recovering, or are too new to have a result.
    Pending,
    Failing {
        since: Timestamp,
        reason: String,
    },
    /// No observer has a result.
    Unobserved {
        since: Timestamp,
        reason: String,
    },
}

pub fn impact(service: &Service, region: &RegionId, evidence: &Evidence) -> Impact {
    let checks = decisive_checks(&service.manifest, region);
    let by_check = votes(service, region, evidence);
    let votes_on = |check: &Check| by_check.get(check.name.as_str()).map(Vec::as_slice).unwrap_or_default();
    let mut results: Vec<Impact> = checks.iter().filter_map(|check| check_impact(check, votes_on(check))).collect();
    if results.is_empty() && !checks.is_empty() {
        results.push(unobserved(service, region, &checks, by_check.values().flatten(), evidence));
    }
    // As for a health status, one critical check is enough; where none is critical it takes all.
    if !checks.iter().any(|check| check.critical) && results.contains(&Impact::None) {
        results.clear();
    }
    // These measure the requests of real clients, so they count even if they are not critical.
    let requests = service.manifest.checks.iter().filter(|check| check.probe.is_requester_side());
    results.extend(requests.filter_map(|check| check_impact(check, votes_on(check))));
    let severity = |result: &Impact| match result {
        Impact::Failing { since, .. } => (0, Some(*since)),
        Impact::Pending | Impact::Unobserved { .. } => (1, None),
        Impact::None => (2, None),
    };
    results.into_iter().min_by_key(severity).unwrap_or(Impact::None)
}

/// `None` if no observer has a result.
fn check_impact(check: &Check, votes: &[Vote<'_>]) -> Option<Impact> {
    let votes: Vec<&Vote<'_>> = votes
        .iter()
        .filter(|vote| matches!(vote.eligibility, Eligibility::Eligible | Eligibility::Degraded(_)))
        .collect();
    if votes.is_empty() {
        return None;
    }
    // A region that passes only for its own observers serves no client.
    let outside = votes.iter().filter(|vote| vote.outside).count();
    let is_majority = |subset: &[&Vote<'_>]| {
        subset.len() * 2 > votes.len() || outside > 0 && subset.iter().filter(|vote| vote.outside).count() == outside
    };
    let mut failing: Vec<&Vote<'_>> = votes.iter().copied().filter(|vote| failure(vote).is_some()).collect();
    if !is_majority(&failing) {
        return Some(Impact::None);
    }
    // Only a degraded observer reports a failure without its duration; for any other, the last result was a pass.
    failing.retain(|vote| vote.observation.failing_since.is_some() || !vote.is_eligible());
    if !is_majority(&failing) {
        return Some(Impact::Pending);
    }
    let mut failures: Vec<(Timestamp, &str)> = failing.iter().filter_map(|vote| failure(vote)).collect();
    failures.sort_unstable();
    let (since, reason) = failures.get(failures.len() / 2)?;
    let reason =
        format!("check {} fails for {} of {} agents: {}", check.name, failing.len(), votes.len(), excerpt(reason));
    Some(Impact::Failing { since: *since, reason })
}

/// When the check began to fail, in the leader's clock, and why. [`Vote::since`] leaves out the time in which most
/// regions appeared down to the observer, so the duration is also taken from the observer's own clock.
fn failure<'a>(vote: &Vote<'a>) -> Option<(Timestamp, &'a str)> {
    let observation = vote.observation;
    let Reading::Failing { reason, since } = &observation.signal.reading else { return None };
    Some((observation.observed_at.minus(observation.signal.at.since(*since)).min(vote.since()), reason))
}

fn unobserved<'v, 'a: 'v>(
    service: &Service,
    region: &RegionId,
    checks: &[&Check],
    mut votes: impl Iterator<Item = &'v Vote<'a>>,
    evidence: &Evidence,
) -> Impact {
    let first_result =
        |check: &&Check| next_result_within(check).saturating_mul(check.success_threshold.max(check.failure_threshold));
    let expected = service.checks_since.plus(checks.iter().map(first_result).min().unwrap_or_default());
    if evidence.now < expected {
        return Impact::Pending;
    }
    let observers = evidence.observers.values();
    let observers = observers.filter(|observer| checks.iter().any(|check| check.runs_from(&observer.region, region)));
    let last_seen = observers.filter_map(|observer| observer.last_seen_at).max().unwrap_or_default();
    let is_decisive = |vote: &Vote<'_>| checks.iter().any(|check| check.name == vote.observation.signal.subject);
    let error = votes.find_map(|vote| match &vote.observation.signal.reading {
        Reading::Unknown { reason } if vote.eligibility == Eligibility::NoResult && is_decisive(vote) => {
            Some(format!("check {} has no result: {}", vote.observation.signal.subject, excerpt(reason)))
        }
        Reading::Unknown { .. }
        | Reading::Passing { .. }
        | Reading::Failing { .. }
        | Reading::ReplicaLag { .. }
        | Reading::Items { .. }
        | Reading::Fence { .. }
        | Reading::Drift { .. } => None,
    });
    let reason = error.unwrap_or_else(|| "no agent reports a result of its checks".to_owned());
    Impact::Unobserved { since: last_seen.max(evidence.leader_since).max(expected), reason }
}
