//! Describes what is still missing before a region counts as down.

use std::collections::BTreeSet;
use std::time::Duration;

use super::tally::{New, Tally};
use super::votes::{Vote, words};
use super::{Pattern, REGIONS_NEEDED, Verdict};
use crate::manifest::Vantage;
use crate::model::ids::RegionId;

pub fn describe(tally: &Tally<'_, '_>, verdict: Verdict, pattern: Pattern) -> Vec<String> {
    match verdict {
        Verdict::Healthy | Verdict::Down => Vec::new(),
        Verdict::Unknown => vec![view_from_outside(tally)],
        Verdict::Suspect => suspect(tally, pattern),
    }
}

fn suspect(tally: &Tally<'_, '_>, pattern: Pattern) -> Vec<String> {
    let (check, about) = (&tally.check.name, tally.about);
    let mut missing = Vec::new();
    if tally.failing.is_empty() && tally.joining.is_empty() {
        missing.push(match pattern {
            Pattern::Flapping => format!("a steady {check}: it passes now, but has flapped recently"),
            Pattern::Blind => view_from_outside(tally),
            _ if tally.check.from == Vantage::Own => {
                format!("{check} to be run from outside {about}: the region's own view does not count")
            }
            Pattern::Well
            | Pattern::Outage
            | Pattern::LocalOnly
            | Pattern::OutsideOnly
            | Pattern::Asymmetric
            | Pattern::Grey
            | Pattern::MostRegionsDown => format!(
                "{} outside {about} to see {check} fail: only its own region does, {} see it pass",
                observers(tally.needed),
                observers(tally.passing.len())
            ),
        });
        return missing;
    }
    let quorum = tally.quorum();
    if quorum.failing < quorum.needed {
        missing.push(format!("{} outside {about}", more_observers(quorum.needed - quorum.failing)));
    } else if quorum.failing <= tally.passing.len() {
        let short = tally.passing.len() + 1 - quorum.failing;
        missing.push(format!("{} outside {about}: as many see {check} pass", more_observers(short)));
    }
    if quorum.regions_failing < REGIONS_NEEDED {
        let short = REGIONS_NEEDED - quorum.regions_failing;
        missing.push(format!("a failing view from {short} more region{} outside {about}", plural(short)));
    }
    missing.extend(time(tally));
    if tally.own_contradicts() {
        missing.push(format!("{about} itself sees {check} pass: the network path to it may be failing"));
    }
    if pattern == Pattern::Asymmetric {
        missing.push(links(tally));
    }
    if let Some((new, left)) = tally.settling.filter(|_| tally.electorate > quorum.fresh) {
        let unheard = observers(tally.electorate - quorum.fresh);
        let new = match new {
            New::Leader => "this leader",
            New::Checks => "the check",
        };
        missing.push(format!("a first report from {unheard}, or {} more: {new} is new", words(left)));
    }
    missing
}

/// The progress, such as `11 s of 30 s`, of the needed observer that has seen the failure for the shortest time.
fn time(tally: &Tally<'_, '_>) -> Option<String> {
    let sustained = tally.policy.sustained;
    let left = |vote: &&Vote<'_>| vote.wanted(sustained).saturating_sub(vote.seen_failing_for());
    let mut votes = tally.failing.clone();
    votes.sort_by_key(left);
    let wanted = tally.needed.saturating_sub(tally.joining.len()).clamp(1, votes.len().max(1));
    let vote = votes.get(wanted - 1)?;
    if vote.is_sustained(sustained) {
        return None;
    }
    let (seen, whole) = (vote.seen_failing_for(), vote.wanted(sustained));
    let why = if whole > sustained { ": it is flapping, and must fail for longer" } else { "" };
    Some(format!("{} of {}{why}", words(seen.min(whole.saturating_sub(Duration::from_millis(1)))), words(whole)))
}

/// Describes from which regions the check fails, and from which it passes.
fn links(tally: &Tally<'_, '_>) -> String {
    let about = tally.about;
    let named = |votes: &[&Vote<'_>]| {
        let regions: BTreeSet<&RegionId> = votes.iter().map(|vote| vote.region).collect();
        regions.into_iter().map(|region| format!("{region} → {about}")).collect::<Vec<_>>().join(", ")
    };
    format!("agreement: {} fails, {} passes", named(&tally.failing), named(&tally.passing))
}

fn view_from_outside(tally: &Tally<'_, '_>) -> String {
    match tally.check.from {
        Vantage::Own => format!("a fresh answer to {} from {} itself", tally.check.name, tally.about),
        Vantage::Others | Vantage::Both => {
            format!("a fresh answer to {} from outside {}", tally.check.name, tally.about)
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
