//! Rate-limits log lines that would repeat throughout an outage and fill the disk.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The same line is logged once in this time.
const EVERY: Duration = Duration::from_secs(300);
/// Different lines that are remembered. Beyond it all are forgotten, and logged again.
const KNOWN_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct Seldom(Mutex<BTreeMap<String, Logged>>);

#[derive(Debug)]
struct Logged {
    at: Instant,
    /// How often the line was suppressed since it was last logged.
    kept_back: u64,
}

impl Seldom {
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// If `line` should be logged now, returns how often it was suppressed since it was last logged.
    pub fn log(&self, line: &str) -> Option<u64> {
        self.log_at(line, Instant::now())
    }

    fn log_at(&self, line: &str, now: Instant) -> Option<u64> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let logged = known.get_mut(line);
        if let Some(logged) = logged
            && now.saturating_duration_since(logged.at) < EVERY
        {
            logged.kept_back += 1;
            return None;
        }
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        let before = known.insert(line.to_owned(), Logged { at: now, kept_back: 0 });
        Some(before.map_or(0, |before| before.kept_back))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_repeats_is_logged_once_in_five_minutes_with_the_number_of_its_repetitions() {
        let (seldom, began) = (Seldom::new(), Instant::now());
        let at = |seconds: u64| began + Duration::from_secs(seconds);
        assert_eq!(seldom.log_at("no quorum", at(0)), Some(0));
        assert_eq!(seldom.log_at("no quorum", at(4)), None);
        assert_eq!(seldom.log_at("no such agent", at(5)), Some(0), "another one is news");
        assert_eq!(seldom.log_at("no quorum", at(299)), None);
        assert_eq!(seldom.log_at("no quorum", at(300)), Some(2));
    }

    #[test]
    fn what_it_remembers_is_bounded() {
        let (seldom, now) = (Seldom::new(), Instant::now());
        for line in 0..10 * KNOWN_MAX {
            assert_eq!(seldom.log_at(&line.to_string(), now), Some(0));
        }
        assert!(seldom.0.lock().expect("no panic").len() <= KNOWN_MAX);
    }
}
