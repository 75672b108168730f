//! Describes what is still missing before a region counts as down.

use std::collections::BTreeSet;
use std::time::Duration;

use super::tally::{Tally, WarmupCause};
use super::votes::{Vote, format_seconds};
use super::{FailurePattern, HealthStatus, REGIONS_NEEDED};
use crate::manifest::Vantage;
use crate::model::ids::RegionId;

pub fn describe(tally: &Tally<'_, '_>, health: HealthStatus, pattern: FailurePattern) -> Vec<String> {
    match health {
        HealthStatus::Healthy | HealthStatus::Down => Vec::new(),
        HealthStatus::Unknown => vec![missing_fresh_result(tally)],
        HealthStatus::Suspect => suspect(tally, pattern),
    }
}

fn suspect(tally: &Tally<'_, '_>, pattern: FailurePattern) -> Vec<String> {
    let (check, target) = (&tally.check.name, tally.target);
    let mut missing = Vec::new();
    if tally.failing.is_empty() && tally.requester_failing.is_empty() {
        missing.push(match pattern {
            FailurePattern::Flapping => format!("a steady {check}: it passes now, but has flapped recently"),
            FailurePattern::NoData => missing_fresh_result(tally),
            _ if tally.check.from == Vantage::Own => {
                format!("{check} to be run from outside {target}: the region's own view does not count")
            }
            FailurePattern::Healthy
            | FailurePattern::Outage
            | FailurePattern::LocalOnly
            | FailurePattern::OutsideOnly
            | FailurePattern::Asymmetric
            | FailurePattern::GrayFailure
            | FailurePattern::MostRegionsDown => format!(
                "{} outside {target} to see {check} fail: only its own region does, {} see it pass",
                observers(tally.needed),
                observers(tally.passing.len())
            ),
        });
        return missing;
    }
    let quorum = tally.quorum();
    if quorum.failing < quorum.needed {
        missing.push(format!("{} outside {target}", more_observers(quorum.needed - quorum.failing)));
    } else if quorum.failing <= tally.passing.len() {
        let shortfall = tally.passing.len() + 1 - quorum.failing;
        missing.push(format!("{} outside {target}: as many see {check} pass", more_observers(shortfall)));
    }
    if quorum.regions_failing < REGIONS_NEEDED {
        let shortfall = REGIONS_NEEDED - quorum.regions_failing;
        missing.push(format!("a failing view from {shortfall} more region{} outside {target}", plural(shortfall)));
    }
    missing.extend(sustained_progress(tally));
    if tally.local_observers_disagree() {
        missing.push(format!("{target} itself sees {check} pass: the network path to it may be failing"));
    }
    if pattern == FailurePattern::Asymmetric {
        missing.push(describe_links(tally));
    }
    if let Some((cause, remaining)) = tally.warmup.filter(|_| tally.electorate > quorum.fresh) {
        let unreported = observers(tally.electorate - quorum.fresh);
        let cause = match cause {
            WarmupCause::Leader => "this leader",
            WarmupCause::Checks => "the check",
        };
        missing
            .push(format!("a first report from {unreported}, or {} more: {cause} is new", format_seconds(remaining)));
    }
    missing
}

/// The progress, such as `11 s of 30 s`, of the needed observer that has seen the failure for the shortest time.
fn sustained_progress(tally: &Tally<'_, '_>) -> Option<String> {
    let sustained = tally.policy.sustained;
    let remaining = |vote: &&Vote<'_>| vote.required_duration(sustained).saturating_sub(vote.failing_for());
    let mut votes = tally.failing.clone();
    votes.sort_by_key(remaining);
    let needed = tally.needed.saturating_sub(tally.requester_failing.len()).clamp(1, votes.len().max(1));
    let vote = votes.get(needed - 1)?;
    if vote.is_sustained(sustained) {
        return None;
    }
    let (elapsed, required) = (vote.failing_for(), vote.required_duration(sustained));
    let reason = if required > sustained { ": it is flapping, and must fail for longer" } else { "" };
    Some(format!(
        "{} of {}{reason}",
        format_seconds(elapsed.min(required.saturating_sub(Duration::from_millis(1)))),
        format_seconds(required)
    ))
}

/// Describes from which regions the check fails, and from which it passes.
fn describe_links(tally: &Tally<'_, '_>) -> String {
    let target = tally.target;
    let format_links = |votes: &[&Vote<'_>]| {
        let regions: BTreeSet<&RegionId> = votes.iter().map(|vote| vote.region).collect();
        regions.into_iter().map(|region| format!("{region} → {target}")).collect::<Vec<_>>().join(", ")
    };
    format!("agreement: {} fails, {} passes", format_links(&tally.failing), format_links(&tally.passing))
}

fn missing_fresh_result(tally: &Tally<'_, '_>) -> String {
    match tally.check.from {
        Vantage::Own => format!("a fresh result of {} from {} itself", tally.check.name, tally.target),
        Vantage::Others | Vantage::Both => {
            format!("a fresh result of {} from outside {}", tally.check.name, tally.target)
        }
    }
}

fn more_observers(count: usize) -> String {
    format!("{count} more observer{}", plural(count))
}

fn observers(count: usize) -> String {
    format!("{count} observer{}", plural(count))
}

const fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
