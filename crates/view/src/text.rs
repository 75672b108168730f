//! Durations, times and shortened texts.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::alerts::notification::{Episode, Episodes};
use mesh_core::model::problem::Problem;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::PredictedLoss;
use mesh_core::plan::job::{ENDED_CLIENTS, WARNINGS};
use mesh_core::state::LeftBehind;
use mesh_core::state::run::MeasuredLoss;
use serde_json::Value;
use time::OffsetDateTime;
use time::macros::format_description;

/// Maximum number of applications named among those whose sessions a fence ended.
const APPLICATIONS_MAX: usize = 4;

/// `350 ms`, `4.2 s`, `5 min`, `2 min 05 s`, `1 h 03 min`.
pub fn duration(duration: Duration) -> String {
    let millis = duration.as_millis();
    let seconds = duration.as_secs();
    match millis {
        0..=999 => format!("{millis} ms"),
        1_000..=59_999 => format!("{}.{} s", seconds, (millis % 1000) / 100),
        60_000..=3_599_999 if seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
        60_000..=3_599_999 => format!("{} min {:02} s", seconds / 60, seconds % 60),
        _ => format!("{} h {:02} min", seconds / 3600, (seconds % 3600) / 60),
    }
}

/// `+4.2s`, for the first column of a timeline.
pub fn offset(duration: Duration) -> String {
    let millis = duration.as_millis();
    if millis < 600_000 {
        format!("+{}.{:03}s", millis / 1000, millis % 1000)
    } else {
        format!("+{}m{:02}s", millis / 60_000, (millis / 1000) % 60)
    }
}

/// `2026-01-31 03:12:45.123Z`.
pub fn time(at: Timestamp) -> String {
    let format = format_description!("[year]-[month]-[day] [hour]:[minute]:[second].[subsecond digits:3]Z");
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(at.as_millis()) * 1_000_000)
        .ok()
        .and_then(|time| time.format(&format).ok())
        .unwrap_or_else(|| at.to_string())
}

/// `2026-01-31 03:12Z`, for a list.
pub fn minute(at: Timestamp) -> String {
    time(at).split_at_checked(16).map_or_else(|| at.to_string(), |(minute, _)| format!("{minute}Z"))
}

/// `spiffe://demo/region/us-east-1/operator/ann` → `ann (operator)`.
pub fn person(spiffe: &str) -> String {
    spiffe
        .parse::<mesh_core::auth::Identity>()
        .map_or_else(|_| spiffe.to_owned(), |identity| format!("{} ({})", identity.name, identity.role))
}

pub fn loss(loss: &PredictedLoss) -> String {
    match loss {
        PredictedLoss::Nothing => "nothing: no lagging replica is promoted".to_owned(),
        PredictedLoss::Lag { lag, age, observer, signal, measured_at } => {
            let known = *measured_at > Timestamp::default();
            let by = if signal.is_empty() { String::new() } else { format!(" by {signal}") };
            let at = if known { format!(" at {}", time(*measured_at)) } else { String::new() };
            format!(
                "none once the old region is fenced and the replica has caught up; without that the last {} of writes \
                 (lag {}{by}, measured {} before that by {observer}{at})",
                duration(lag.saturating_add(*age)),
                duration(*lag),
                duration(*age)
            )
        }
        PredictedLoss::Unknown => "UNKNOWN: replication lag was never measured while both regions were up".to_owned(),
    }
}

pub fn measured(measured: &MeasuredLoss) -> String {
    match measured {
        MeasuredLoss::Nothing { because } => format!("nothing: {because}"),
        MeasuredLoss::Time { lost, source } => format!("the writes of {} (by {source})", duration(*lost)),
        MeasuredLoss::Bytes { lost, source } => format!("{lost} bytes of the old primary's log (by {source})"),
        MeasuredLoss::After { through, outage, closed, bytes_at_least, source } => {
            let until = |what: &str, at: &Option<Timestamp>| {
                at.map(|at| format!("; {what} {} after that", duration(at.since(*through)))).unwrap_or_default()
            };
            let bytes =
                bytes_at_least.map(|bytes| format!("; at least {bytes} bytes of it were seen")).unwrap_or_default();
            let open = if closed.is_none() { "; no proof of when it stopped accepting writes" } else { "" };
            format!(
                "not measurable exactly: the target has everything up to {} ({source}), and lacks what the old region \
                 accepted later{}{}{open}{bytes}",
                time(*through),
                until("the outage was first seen", outage),
                until("the old region was certainly closed", closed),
            )
        }
        MeasuredLoss::Unknown { reason } => format!("unknown: {reason}"),
    }
}

/// Writes that only the old region has.
pub fn left_behind(left: &LeftBehind) -> String {
    let region = &left.region;
    let period = match (left.through, left.closed_at) {
        (Some(through), Some(closed)) => format!(" between {} and {}", time(through), time(closed)),
        (Some(through), None) => format!(" after {}", time(through)),
        (None, Some(closed)) => format!(" before {}", time(closed)),
        (None, None) => String::new(),
    };
    match left.bytes {
        Some(bytes) => format!("{region} wrote {bytes} bytes of log{period} that the new region lacks"),
        None => format!("{region} may have accepted writes{period} that the new region lacks"),
    }
}

/// Describes the data that was left behind, where it is, and how to close the entry.
pub fn left_behind_in_full(left: &LeftBehind) -> String {
    let mut out = format!("{}: {}\n", left.run, left_behind(left));
    for copy in &left.copies {
        out.push_str(&format!("  {copy}\n"));
    }
    for directory in &left.data_directories {
        out.push_str(&format!(
            "  copy of the data directory on the server's host in {}: {directory} (docs/postgresql.md, \"Read lost writes\")\n",
            left.region
        ));
    }
    if left.copies.is_empty() && left.data_directories.is_empty() {
        out.push_str(&format!("  no copy is recorded: look for the writes in the databases of {}\n", left.region));
    }
    match &left.reconciled {
        Some(done) => out.push_str(&format!(
            "  dealt with by {} at {}: {}\n",
            person(&done.by),
            time(done.at),
            if done.note.is_empty() { "no note" } else { &done.note }
        )),
        None => out.push_str(&format!(
            "  When you have copied what you need: meshctl run resolve {} --note \"what was done\"\n",
            left.run
        )),
    }
    out
}

/// Makes one line without invisible characters or characters that change the text direction.
pub fn printable(text: &str) -> String {
    let turns = |char: char| {
        let marks = matches!(char, '\u{61c}' | '\u{200b}'..='\u{200f}');
        marks || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.chars().map(|char| if char.is_control() || turns(char) { ' ' } else { char }).collect()
}

/// At most `max` characters; a longer text ends in `…`.
pub fn clip(text: &str, max: usize) -> String {
    if text.chars().count() <= max {
        return text.to_owned();
    }
    let mut clipped: String = text.chars().take(max.saturating_sub(1)).collect();
    clipped.push('…');
    clipped
}

/// The warnings in a check's evidence. They are for people and stop nothing.
pub fn warnings(evidence: &str) -> Vec<String> {
    let found: Value = serde_json::from_str(evidence).unwrap_or_default();
    let texts = found.get(WARNINGS).and_then(Value::as_array).into_iter().flatten();
    texts
        .filter_map(|text| serde_json::from_value::<Problem>(text.clone()).ok())
        .map(|problem| problem.to_string())
        .collect()
}

/// Whose sessions a fence ended: `312 sessions ended: jvm-app 300, reports 12`.
pub fn ended_clients(evidence: &str) -> Option<String> {
    let found: Value = serde_json::from_str(evidence).ok()?;
    let mut applications: BTreeMap<&str, u64> = BTreeMap::new();
    for group in found.get(ENDED_CLIENTS)?.as_array()? {
        let sessions = applications.entry(group.get("application")?.as_str()?).or_default();
        *sessions = sessions.saturating_add(group.get("sessions")?.as_u64()?);
    }
    let all: u64 = applications.values().copied().fold(0, u64::saturating_add);
    let mut most: Vec<(&str, u64)> = applications.into_iter().collect();
    most.sort_by_key(|(_, sessions)| std::cmp::Reverse(*sessions));
    let named: Vec<String> =
        most.iter().take(APPLICATIONS_MAX).map(|(name, sessions)| format!("{name} {sessions}")).collect();
    let more = if most.len() > APPLICATIONS_MAX { ", …" } else { "" };
    (all > 0).then(|| format!("{all} sessions ended: {}{more}", named.join(", ")))
}

/// The current and past notices and who was notified, one line each, newest first.
pub fn episodes(episodes: &Episodes) -> Vec<String> {
    let mut newest: Vec<&Episode> = episodes.values().collect();
    newest.sort_by_key(|episode| std::cmp::Reverse(episode.at));
    let line = |episode: &Episode| {
        let until = episode.ended.map(|ended| format!(" until {}", time(ended))).unwrap_or_default();
        let said = episode.text.lines().next().unwrap_or_default();
        format!("{}{until}: {said} Notified: {}", time(episode.at), episode.telling())
    };
    newest.into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_lossless_plan_may_promote_a_database() {
        assert_eq!(loss(&PredictedLoss::Nothing), "nothing: no lagging replica is promoted");
        assert_eq!(loss(&PredictedLoss::Nothing), PredictedLoss::Nothing.in_words());
    }

    #[test]
    fn a_fence_says_in_a_line_whose_sessions_it_ended() {
        let group = |application: &str, sessions: u64| json!({ "application": application, "address": "x", "sessions": sessions });
        let evidence = json!({ ENDED_CLIENTS: [group("reports", 12), group("jvm-app", 200), group("jvm-app", 100)] });
        let said = ended_clients(&evidence.to_string());
        assert_eq!(said.as_deref(), Some("312 sessions ended: jvm-app 300, reports 12"));
        assert_eq!(ended_clients("{}"), None);
    }

    #[test]
    fn durations_read_well_at_every_size() {
        let text = |millis| duration(Duration::from_millis(millis));
        assert_eq!(text(0), "0 ms");
        assert_eq!(text(999), "999 ms");
        assert_eq!(text(4_250), "4.2 s");
        assert_eq!(text(300_000), "5 min");
        assert_eq!(text(125_000), "2 min 05 s");
        assert_eq!(text(3_780_000), "1 h 03 min");
        assert_eq!(offset(Duration::from_millis(4_205)), "+4.205s");
        assert_eq!(offset(Duration::from_secs(605)), "+10m05s");
    }

    #[test]
    fn the_loss_to_expect_is_the_lag_and_its_age() {
        let (lag, age) = (Duration::from_millis(200), Duration::from_secs(3));
        let at = Timestamp::from_millis(1_700_000_000_123);
        let signal = "CloudWatch's ReplicaLag of database".to_owned();
        let said = loss(&PredictedLoss::Lag { lag, age, observer: "usw2-a".to_owned(), signal, measured_at: at });
        assert!(said.contains("the last 3.2 s of writes"), "{said}");
        for source in ["ReplicaLag of database", "3.0 s before", "by usw2-a", "2023-11-14 22:13:20.123Z"] {
            assert!(said.contains(source), "{source}: {said}");
        }
    }

    #[test]
    fn what_cannot_be_counted_is_said_in_so_many_words_with_what_is_known() {
        let at = |second: u64| Timestamp::from_millis(1_700_000_000_000 + second * 1000);
        let measured_loss = MeasuredLoss::After {
            through: at(0),
            outage: Some(at(2)),
            closed: Some(at(16)),
            bytes_at_least: Some(4_096),
            source: "rds-promote-database".to_owned(),
        };
        let said = measured(&measured_loss);
        for known in ["not measurable", "22:13:20.000Z", "2.0 s after", "16.0 s after", "at least 4096 bytes"] {
            assert!(said.contains(known), "{known}: {said}");
        }
    }

    #[test]
    fn times_are_utc_with_milliseconds() {
        assert_eq!(time(Timestamp::from_millis(1_700_000_000_123)), "2023-11-14 22:13:20.123Z");
        assert!(time(Timestamp::from_millis(u64::MAX)).ends_with("ms"));
    }

    #[test]
    fn a_clipped_text_shows_that_it_was_clipped() {
        assert_eq!(clip("short", 5), "short");
        assert_eq!(clip("longer", 5), "long…");
    }
}
