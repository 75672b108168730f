//! Time limits for the answers of a check, derived from its definition.

use std::time::Duration;

use crate::manifest::Check;

/// The number of probes that may be missed before the last answer is stale.
const MISSED_MAX: u32 = 3;
/// An answer is fresh for at least this long, whatever the interval: a reconnect or a signal in transit can take that
/// time.
const FRESH_MIN: Duration = Duration::from_secs(3);
/// How often an agent reports its observations.
const REPORTED_EVERY: Duration = Duration::from_secs(1);

/// How long an answer counts. Older answers are ignored.
pub fn fresh_for(check: &Check) -> Duration {
    check.interval.saturating_mul(MISSED_MAX).saturating_add(check.timeout).max(FRESH_MIN)
}

/// The time within which the next answer of a live observer arrives, including the jitter of its schedule.
pub fn next_within(check: &Check) -> Duration {
    check.interval.saturating_add(check.interval / 2).saturating_add(check.timeout).saturating_add(REPORTED_EVERY)
}
