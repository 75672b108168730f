//! Rate-limits log lines that would repeat throughout an outage and fill the disk.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The same line is logged once in this time.
const INTERVAL: Duration = Duration::from_secs(300);
/// Different lines that are remembered. Beyond it all are forgotten, and logged again.
const ENTRIES_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct LogThrottle(Mutex<BTreeMap<String, Entry>>);

#[derive(Debug)]
struct Entry {
    at: Instant,
    /// How often the line was suppressed since it was last logged.
    suppressed: u64,
}

impl LogThrottle {
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// If `line` should be logged now, returns how often it was suppressed since it was last logged.
    pub fn log(&self, line: &str) -> Option<u64> {
        self.log_at(line, Instant::now())
    }

    fn log_at(&self, line: &str, now: Instant) -> Option<u64> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = entries.get_mut(line);
        if let Some(entry) = entry
            && now.saturating_duration_since(entry.at) < INTERVAL
        {
            entry.suppressed += 1;
            return None;
        }
        if entries.len() >= ENTRIES_MAX {
            entries.clear();
        }
        let before = entries.insert(line.to_owned(), Entry { at: now, suppressed: 0 });
        Some(before.map_or(0, |before| before.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_repeats_is_logged_once_in_five_minutes_with_the_number_of_its_repetitions() {
        let (throttle, started_at) = (LogThrottle::new(), Instant::now());
        let at = |seconds: u64| started_at + Duration::from_secs(seconds);
        assert_eq!(throttle.log_at("no quorum", at(0)), Some(0));
        assert_eq!(throttle.log_at("no quorum", at(4)), None);
        assert_eq!(throttle.log_at("no such agent", at(5)), Some(0), "another one is news");
        assert_eq!(throttle.log_at("no quorum", at(299)), None);
        assert_eq!(throttle.log_at("no quorum", at(300)), Some(2));
    }

    #[test]
    fn the_number_of_entries_is_bounded() {
        let (throttle, now) = (LogThrottle::new(), Instant::now());
        for line in 0..10 * ENTRIES_MAX {
            assert_eq!(throttle.log_at(&line.to_string(), now), Some(0));
        }
        assert!(throttle.0.lock().expect("no panic").len() <= ENTRIES_MAX);
    }
}
