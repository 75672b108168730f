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
pub enum ScheduleTime {
    Never,
    /// The next day on which it is this time.
    Daily(Time),
    Weekly(Weekday, Time),
    Once(PrimitiveDateTime),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write a time in UTC as `04:00`, `sun 04:00` or `2026-12-27 04:00`, or `never`")]
pub struct ScheduleTimeError;

impl ScheduleTime {
    /// The first such time after `now`. `None` if the time has passed or is "never".
    pub fn next_after(&self, now: Timestamp) -> Option<Timestamp> {
        let today = UtcDateTime::from_unix_timestamp(i64::try_from(now.as_millis() / 1000).ok()?).ok()?;
        let next = |clock: &Time, is_day: &dyn Fn(Weekday) -> bool| {
            let days = (0..=7u32).map(|offset| today.saturating_add((DAY * offset).try_into().unwrap_or_default()));
            days.filter(|day| is_day(day.weekday())).find_map(|day| if_future(day.replace_time(*clock), now))
        };
        match self {
            Self::Never => None,
            Self::Daily(clock) => next(clock, &|_| true),
            Self::Weekly(weekday, clock) => next(clock, &|day| day == *weekday),
            Self::Once(at) => if_future(at.as_utc(), now),
        }
    }
}

fn if_future(at: UtcDateTime, now: Timestamp) -> Option<Timestamp> {
    let millis = u64::try_from(at.unix_timestamp()).ok()?.checked_mul(1000)?;
    Some(Timestamp::from_millis(millis)).filter(|at| *at > now)
}

impl FromStr for ScheduleTime {
    type Err = ScheduleTimeError;

    fn from_str(input: &str) -> Result<Self, ScheduleTimeError> {
        let input = input.trim().to_lowercase();
        if input == "never" {
            return Ok(Self::Never);
        }
        let Some((day, time)) = input.split_once(' ') else { return parse_time(&input).map(Self::Daily) };
        if let Some(nth) = WEEKDAYS.iter().position(|name| *name == day) {
            let weekday = Weekday::Monday.nth_next(u8::try_from(nth).map_err(|_| ScheduleTimeError)?);
            return Ok(Self::Weekly(weekday, parse_time(time.trim())?));
        }
        let date = Date::parse(day, format_description!("[year]-[month]-[day]")).map_err(|_| ScheduleTimeError)?;
        Ok(Self::Once(date.with_time(parse_time(time.trim())?)))
    }
}

fn parse_time(text: &str) -> Result<Time, ScheduleTimeError> {
    let minutes = Time::parse(text, format_description!("[hour]:[minute]"));
    minutes
        .or_else(|_| Time::parse(text, format_description!("[hour]:[minute]:[second]")))
        .map_err(|_| ScheduleTimeError)
}

impl fmt::Display for ScheduleTime {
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

    fn resolve(input: &str) -> Option<String> {
        let when: ScheduleTime = input.parse().expect("a time");
        when.next_after(NOW).map(|at| at.to_string())
    }

    #[test]
    fn a_time_without_a_date_is_the_next_one() {
        assert_eq!(resolve("04:00").as_deref(), Some("2026-12-23 04:00:00Z"));
        assert_eq!(resolve("21:00").as_deref(), Some("2026-12-22 21:00:00Z"));
        assert_eq!(resolve("Sun 04:00").as_deref(), Some("2026-12-27 04:00:00Z"));
        assert_eq!(resolve("tue 20:50").as_deref(), Some("2026-12-29 20:50:00Z"), "this minute has begun");
        assert_eq!(resolve("tue 20:51").as_deref(), Some("2026-12-22 20:51:00Z"));
    }

    #[test]
    fn a_past_date_has_no_next_occurrence() {
        assert_eq!(resolve("2026-12-27 04:00").as_deref(), Some("2026-12-27 04:00:00Z"));
        assert_eq!(resolve("2026-12-22 04:00"), None);
        assert_eq!(resolve("never"), None);
    }

    #[test]
    fn ambiguous_times_are_refused() {
        for bad in ["", "4", "4:00pm", "sunday 04:00", "27.12.2026 04:00", "24:00", "2026-13-01 04:00", "tomorrow"] {
            assert_eq!(bad.parse::<ScheduleTime>(), Err(ScheduleTimeError), "{bad:?}");
        }
    }
}
