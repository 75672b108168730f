//! The checks that decide about a region, and the time limits for their results.

use std::time::Duration;

use crate::manifest::{Check, Manifest};
use crate::model::ids::RegionId;

/// The number of probes that may be missed before the last result is stale.
const MISSED_MAX: u32 = 3;
/// An answer is fresh for at least this long, whatever the interval: a reconnect or a signal in transit can take that
/// time.
const FRESH_MIN: Duration = Duration::from_secs(3);
/// How often an agent reports its observations.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// How long an answer counts. Older results are ignored.
pub fn fresh_for(check: &Check) -> Duration {
    check.interval.saturating_mul(MISSED_MAX).saturating_add(check.timeout).max(FRESH_MIN)
}

/// The time within which the next result of a live observer arrives, including the jitter of its schedule.
pub fn next_result_within(check: &Check) -> Duration {
    check.interval.saturating_add(check.interval / 2).saturating_add(check.timeout).saturating_add(REPORT_INTERVAL)
}

/// The time within which a live observer reports the check as failing, once the region fails.
pub fn failure_reported_within(check: &Check) -> Duration {
    next_result_within(check).saturating_mul(check.failure_threshold.max(1))
}

/// The checks that show whether the region serves: its critical checks, or all that count if none is critical.
pub fn decisive_checks<'m>(manifest: &'m Manifest, region: &RegionId) -> Vec<&'m Check> {
    let counted =
        manifest.checks.iter().filter(|check| !check.observe_only && check.regions(manifest).contains(&region));
    let (critical, others): (Vec<&Check>, Vec<&Check>) = counted.partition(|check| check.critical);
    if critical.is_empty() { others } else { critical }
}
