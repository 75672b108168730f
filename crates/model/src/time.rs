//! Wall time as the leader stamps it: milliseconds since the Unix epoch, never read here.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Milliseconds since 1970-01-01T00:00:00Z, stamped by a leader as `max(now, last)`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(u64);

impl Timestamp {
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis)
    }

    pub const fn as_millis(self) -> u64 {
        self.0
    }

    /// Time from `earlier` to `self`; zero when `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    pub fn minus(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration_millis(duration)))
    }

    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration_millis(duration)))
    }
}

/// `2026-12-18 21:41:03Z`; beyond the year 9999 the bare number.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0 / 1000;
        let (days, second) = (seconds / DAY_SECONDS, seconds % DAY_SECONDS);
        let (year, month, day) = civil(days);
        if year > 9999 {
            return write!(f, "{}ms", self.0);
        }
        let (hour, minute) = (second / 3600, second / 60 % 60);
        write!(f, "{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{:02}Z", second % 60)
    }
}

const DAY_SECONDS: u64 = 24 * 3600;

/// Year, month and day of a day counted from 1970-01-01: <https://howardhinnant.github.io/date_algorithms.html>.
fn civil(days: u64) -> (u64, u64, u64) {
    // From 0000-03-01, in eras of 400 years.
    let shifted = days + 719_468;
    let (era, day_of_era) = (shifted / 146_097, shifted % 146_097);
    let year = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year + year / 4 - year / 100);
    let from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * from_march + 2) / 5 + 1;
    let month = if from_march < 10 { from_march + 3 } else { from_march - 9 };
    (era * 400 + year + u64::from(month <= 2), month, day)
}

/// `4:10`, `1:02:03`: what is left of a limit, in whole seconds.
pub fn countdown(remaining: Duration) -> String {
    let seconds = remaining.as_secs();
    match seconds / 3600 {
        0 => format!("{}:{:02}", seconds / 60, seconds % 60),
        hours => format!("{hours}:{:02}:{:02}", seconds / 60 % 60, seconds % 60),
    }
}

/// Units from the largest: a duration names each at most once, in this order.
const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// What [`parse_duration`] accepts, as a pattern of JSON Schema.
pub const DURATION_PATTERN: &str = "^(?=[0-9])([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?$";

/// The one syntax of manifests, safety rules and command lines: `500ms`, `30s`, `15m`, `1h30m`, `2d`; at most 366 days.
///
/// It is stricter than the `humantime` crate, which reads `5M` as five months and `5m5m` as ten minutes.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let mut rest = text;
    let mut units = UNITS.iter();
    let mut millis: u64 = 0;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit()).filter(|end| *end > 0)?;
        let number: u64 = rest.get(..digits)?.parse().ok()?;
        rest = rest.get(digits..)?;
        let letters = rest.find(|c: char| !c.is_ascii_lowercase()).unwrap_or(rest.len());
        let unit = rest.get(..letters)?;
        let (_, factor) = units.find(|(name, _)| *name == unit)?;
        millis = millis.checked_add(number.checked_mul(*factor)?)?;
        rest = rest.get(letters..)?;
    }
    let duration = Duration::from_millis(millis);
    (!text.is_empty() && duration <= Duration::from_secs(366 * 86_400)).then_some(duration)
}

/// Whole milliseconds of a duration, saturating at `u64::MAX`.
pub fn duration_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_reads_as_utc() {
        let format = |millis| Timestamp::from_millis(millis).to_string();
        assert_eq!(format(0), "1970-01-01 00:00:00Z");
        assert_eq!(format(951_825_599_999), "2000-02-29 11:59:59Z");
        assert_eq!(format(1_700_000_000_123), "2023-11-14 22:13:20Z");
        assert_eq!(format(u64::MAX), format!("{}ms", u64::MAX));
    }

    #[test]
    fn a_duration_names_each_unit_once_and_in_order() {
        let millis = |text| parse_duration(text).map(duration_millis);
        assert_eq!([millis("500ms"), millis("1h30m"), millis("2d")], [500, 5_400_000, 172_800_000].map(Some));
        for bad in ["", "h", "2", "5M", "5m5m", "30s5m", "1.5h", "-1h", "2 h", "2é", "367d", "99999999999999999999d"] {
            assert_eq!(millis(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn a_countdown_shows_minutes_and_seconds() {
        let format = |seconds| countdown(Duration::from_secs(seconds));
        assert_eq!([format(9), format(250), format(3_723)], ["0:09", "4:10", "1:02:03"]);
    }
}
