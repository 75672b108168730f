//! A time that people give: `04:00`, `sun 04:00`, `2026-12-27 04:00`, all in UTC.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use mesh_core::model::time::Timestamp;
use time::macros::format_description;
use time::{Date, PrimitiveDateTime, Time, UtcDateTime, Weekday};

const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum When {
    Never,
    /// The next day on which it is this time.
    Daily(Time),
    Weekly(Weekday, Time),
    Once(PrimitiveDateTime),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write a time in UTC as `04:00`, `sun 04:00` or `2026-12-27 04:00`, or `never`")]
pub struct WhenError;

impl When {
    /// The first such time after `now`. `None` if the time has passed or is "never".
    pub fn after(&self, now: Timestamp) -> Option<Timestamp> {
        let today = UtcDateTime::from_unix_timestamp(i64::try_from(now.as_millis() / 1000).ok()?).ok()?;
        let next = |clock: &Time, is_day: &dyn Fn(Weekday) -> bool| {
            let days = (0..=7u32).map(|ahead| today.saturating_add((DAY * ahead).try_into().unwrap_or_default()));
            days.filter(|day| is_day(day.weekday())).find_map(|day| later(day.replace_time(*clock), now))
        };
        match self {
            Self::Never => None,
            Self::Daily(clock) => next(clock, &|_| true),
            Self::Weekly(weekday, clock) => next(clock, &|day| day == *weekday),
            Self::Once(at) => later(at.as_utc(), now),
        }
    }
}

fn later(at: UtcDateTime, now: Timestamp) -> Option<Timestamp> {
    let millis = u64::try_from(at.unix_timestamp()).ok()?.checked_mul(1000)?;
    Some(Timestamp::from_millis(millis)).filter(|at| *at > now)
}

impl FromStr for When {
    type Err = WhenError;

    fn from_str(given: &str) -> Result<Self, WhenError> {
        let given = given.trim().to_lowercase();
        if given == "never" {
            return Ok(Self::Never);
        }
        let Some((day, time)) = given.split_once(' ') else { return clock(&given).map(Self::Daily) };
        if let Some(nth) = WEEKDAYS.iter().position(|name| *name == day) {
            let weekday = Weekday::Monday.nth_next(u8::try_from(nth).map_err(|_| WhenError)?);
            return Ok(Self::Weekly(weekday, clock(time.trim())?));
        }
        let date = Date::parse(day, format_description!("[year]-[month]-[day]")).map_err(|_| WhenError)?;
        Ok(Self::Once(date.with_time(clock(time.trim())?)))
    }
}

fn clock(text: &str) -> Result<Time, WhenError> {
    let minutes = Time::parse(text, format_description!("[hour]:[minute]"));
    minutes.or_else(|_| Time::parse(text, format_description!("[hour]:[minute]:[second]"))).map_err(|_| WhenError)
}

impl fmt::Display for When {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Never => f.write_str("never"),
            Self::Daily(time) => write!(f, "{time}"),
            Self::Weekly(day, time) => write!(f, "{day} {time}"),
            Self::Once(at) => write!(f, "{at}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tuesday, 2026-12-22 20:50 UTC.
    const NOW: Timestamp = Timestamp::from_millis(1_797_972_600_000);

    fn said(given: &str) -> Option<String> {
        let when: When = given.parse().expect("a time");
        when.after(NOW).map(|at| at.to_string())
    }

    #[test]
    fn a_time_without_a_date_is_the_next_one() {
        assert_eq!(said("04:00").as_deref(), Some("2026-12-23 04:00:00Z"));
        assert_eq!(said("21:00").as_deref(), Some("2026-12-22 21:00:00Z"));
        assert_eq!(said("Sun 04:00").as_deref(), Some("2026-12-27 04:00:00Z"));
        assert_eq!(said("tue 20:50").as_deref(), Some("2026-12-29 20:50:00Z"), "this minute has begun");
        assert_eq!(said("tue 20:51").as_deref(), Some("2026-12-22 20:51:00Z"));
    }

    #[test]
    fn a_date_that_is_over_is_no_time() {
        assert_eq!(said("2026-12-27 04:00").as_deref(), Some("2026-12-27 04:00:00Z"));
        assert_eq!(said("2026-12-22 04:00"), None);
        assert_eq!(said("never"), None);
    }

    #[test]
    fn what_could_be_meant_in_two_ways_is_refused() {
        for bad in ["", "4", "4:00pm", "sunday 04:00", "27.12.2026 04:00", "24:00", "2026-13-01 04:00", "tomorrow"] {
            assert_eq!(bad.parse::<When>(), Err(WhenError), "{bad:?}");
        }
    }
}
