//! Times and foreign text as messages show them.

use std::time::Duration;

use crate::time::duration_millis;

/// Longest quotation of a provider's or a rule's words in one sentence.
const EXCERPT_MAX: usize = 300;

/// `1.5 s`, `12 s`, `3 min`.
pub fn format_duration(duration: Duration) -> String {
    let millis = duration_millis(duration);
    match millis {
        0..1_000 => format!("{millis} ms"),
        1_000..10_000 => format!("{}.{} s", millis / 1_000, millis % 1_000 / 100),
        10_000..120_000 => format!("{} s", millis / 1_000),
        120_000..7_200_000 => format!("{} min", millis / 60_000),
        _ => format!("{} h {} min", millis / 3_600_000, millis % 3_600_000 / 60_000),
    }
}

pub fn excerpt(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let line = line.trim_end_matches('.');
    if line.chars().count() <= EXCERPT_MAX {
        return line.to_owned();
    }
    line.chars().take(EXCERPT_MAX).chain(std::iter::once('…')).collect()
}

/// `30 days`; shorter times as elsewhere.
pub fn format_days(duration: Duration) -> String {
    match duration.as_secs() / (24 * 3600) {
        0..2 => format_duration(duration),
        days => format!("{days} days"),
    }
}
