//! Durations, times and shortened texts.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::alerts::notification::{Alert, Alerts};
use mesh_core::model::problem::Problem;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::PredictedLoss;
use mesh_core::plan::job::{ENDED_CLIENTS, WARNINGS};
use mesh_core::state::LostWrites;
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
            let has_timestamp = *measured_at > Timestamp::default();
            let by = if signal.is_empty() { String::new() } else { format!(" by {signal}") };
            let at = if has_timestamp { format!(" at {}", time(*measured_at)) } else { String::new() };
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

pub fn measured_loss(measured_loss: &MeasuredLoss) -> String {
    match measured_loss {
        MeasuredLoss::Nothing { basis } => format!("nothing: {basis}"),
        MeasuredLoss::Time { lost, source } => format!("the writes of {} (by {source})", duration(*lost)),
        MeasuredLoss::Bytes { lost, source } => format!("{lost} bytes of the old primary's log (by {source})"),
        MeasuredLoss::After { replicated_through, outage, fenced_at, bytes_at_least, source } => {
            let until = |event: &str, at: &Option<Timestamp>| {
                at.map(|at| format!("; {event} {} after that", duration(at.since(*replicated_through))))
                    .unwrap_or_default()
            };
            let bytes =
                bytes_at_least.map(|bytes| format!("; at least {bytes} bytes of it were seen")).unwrap_or_default();
            let unfenced_note = if fenced_at.is_none() { "; no proof of when it stopped accepting writes" } else { "" };
            format!(
                "not measurable exactly: the target has everything up to {} ({source}), and lacks what the old region \
                 accepted later{}{}{unfenced_note}{bytes}",
                time(*replicated_through),
                until("the outage was first seen", outage),
                until("the old region was proven fenced", fenced_at),
            )
        }
        MeasuredLoss::Unknown { reason } => format!("unknown: {reason}"),
    }
}

/// Writes that only the old region has.
pub fn lost_writes(entry: &LostWrites) -> String {
    let region = &entry.region;
    let period = match (entry.replicated_through, entry.fenced_at) {
        (Some(through), Some(fenced_at)) => format!(" between {} and {}", time(through), time(fenced_at)),
        (Some(through), None) => format!(" after {}", time(through)),
        (None, Some(fenced_at)) => format!(" before {}", time(fenced_at)),
        (None, None) => String::new(),
    };
    match entry.bytes {
        Some(bytes) => format!("{region} wrote {bytes} bytes of log{period} that the new region lacks"),
        None => format!("{region} may have accepted writes{period} that the new region lacks"),
    }
}

/// Describes the lost writes, their location, and how to resolve the entry.
pub fn lost_writes_details(entry: &LostWrites) -> String {
    let mut out = format!("{}: {}\n", entry.run, lost_writes(entry));
    for copy in &entry.copies {
        out.push_str(&format!("  {copy}\n"));
    }
    for directory in &entry.data_directories {
        out.push_str(&format!(
            "  copy of the data directory on the server's host in {}: {directory} (docs/reference/postgresql.md, \"Read lost writes\")\n",
            entry.region
        ));
    }
    if entry.copies.is_empty() && entry.data_directories.is_empty() {
        out.push_str(&format!(
            "  no copy is recorded: check the databases of {}, including those that a reprotect has renamed\n",
            entry.region
        ));
    }
    match &entry.resolution {
        Some(resolution) => out.push_str(&format!(
            "  resolved by {} at {}: {}\n",
            person(&resolution.by),
            time(resolution.at),
            if resolution.note.is_empty() { "no note" } else { &resolution.note }
        )),
        None => out.push_str(&format!(
            "  When you have copied what you need: meshctl run resolve {} --note \"what was done\"\n",
            entry.run
        )),
    }
    out
}

/// Makes one line without invisible characters or characters that change the text direction.
pub fn printable(text: &str) -> String {
    let is_format_control = |char: char| {
        let is_invisible = matches!(char, '\u{61c}' | '\u{200b}'..='\u{200f}');
        is_invisible || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.chars().map(|char| if char.is_control() || is_format_control(char) { ' ' } else { char }).collect()
}

/// At most `max` characters; a longer text ends in `…`.
pub fn truncate(text: &str, max: usize) -> String {
    if text.chars().count() <= max {
        return text.to_owned();
    }
    let mut truncated: String = text.chars().take(max.saturating_sub(1)).collect();
    truncated.push('…');
    truncated
}

/// The warnings in a check's evidence. They are for people and stop nothing.
pub fn warnings(evidence: &str) -> Vec<String> {
    let parsed: Value = serde_json::from_str(evidence).unwrap_or_default();
    let texts = parsed.get(WARNINGS).and_then(Value::as_array).into_iter().flatten();
    texts
        .filter_map(|text| serde_json::from_value::<Problem>(text.clone()).ok())
        .map(|problem| problem.to_string())
        .collect()
}

/// Whose sessions a fence ended: `312 sessions ended: jvm-app 300, reports 12`.
pub fn terminated_sessions(evidence: &str) -> Option<String> {
    let parsed: Value = serde_json::from_str(evidence).ok()?;
    let mut applications: BTreeMap<&str, u64> = BTreeMap::new();
    for group in parsed.get(ENDED_CLIENTS)?.as_array()? {
        let sessions = applications.entry(group.get("application")?.as_str()?).or_default();
        *sessions = sessions.saturating_add(group.get("sessions")?.as_u64()?);
    }
    let total: u64 = applications.values().copied().fold(0, u64::saturating_add);
    let mut ranked: Vec<(&str, u64)> = applications.into_iter().collect();
    ranked.sort_by_key(|(_, sessions)| std::cmp::Reverse(*sessions));
    let labels: Vec<String> =
        ranked.iter().take(APPLICATIONS_MAX).map(|(name, sessions)| format!("{name} {sessions}")).collect();
    let more = if ranked.len() > APPLICATIONS_MAX { ", …" } else { "" };
    (total > 0).then(|| format!("{total} sessions ended: {}{more}", labels.join(", ")))
}

/// The current and past notifications and who was notified, one line each, newest first.
pub fn alerts(alerts: &Alerts) -> Vec<String> {
    let mut newest: Vec<&Alert> = alerts.values().collect();
    newest.sort_by_key(|alert| std::cmp::Reverse(alert.at));
    let line = |alert: &Alert| {
        let until = alert.resolved_at.map(|ended| format!(" until {}", time(ended))).unwrap_or_default();
        let message = alert.text.lines().next().unwrap_or_default();
        format!("{}{until}: {message} Notified: {}", time(alert.at), alert.describe_deliveries())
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
        assert_eq!(loss(&PredictedLoss::Nothing), PredictedLoss::Nothing.describe());
    }

    #[test]
    fn terminated_sessions_are_summarized_by_application() {
        let group = |application: &str, sessions: u64| json!({ "application": application, "address": "x", "sessions": sessions });
        let evidence = json!({ ENDED_CLIENTS: [group("reports", 12), group("jvm-app", 200), group("jvm-app", 100)] });
        let message = terminated_sessions(&evidence.to_string());
        assert_eq!(message.as_deref(), Some("312 sessions ended: jvm-app 300, reports 12"));
        assert_eq!(terminated_sessions("{}"), None);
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
        let message = loss(&PredictedLoss::Lag { lag, age, observer: "usw2-a".to_owned(), signal, measured_at: at });
        assert!(message.contains("the last 3.2 s of writes"), "{message}");
        for source in ["ReplicaLag of database", "3.0 s before", "by usw2-a", "2023-11-14 22:13:20.123Z"] {
            assert!(message.contains(source), "{source}: {message}");
        }
    }

    #[test]
    fn an_unmeasurable_loss_is_reported_with_its_known_bounds() {
        let at = |second: u64| Timestamp::from_millis(1_700_000_000_000 + second * 1000);
        let measurement = MeasuredLoss::After {
            replicated_through: at(0),
            outage: Some(at(2)),
            fenced_at: Some(at(16)),
            bytes_at_least: Some(4_096),
            source: "rds-promote-database".to_owned(),
        };
        let message = measured_loss(&measurement);
        for expected in ["not measurable", "22:13:20.000Z", "2.0 s after", "16.0 s after", "at least 4096 bytes"] {
            assert!(message.contains(expected), "{expected}: {message}");
        }
    }

    #[test]
    fn times_are_utc_with_milliseconds() {
        assert_eq!(time(Timestamp::from_millis(1_700_000_000_123)), "2023-11-14 22:13:20.123Z");
        assert!(time(Timestamp::from_millis(u64::MAX)).ends_with("ms"));
    }

    #[test]
    fn truncated_text_ends_with_an_ellipsis() {
        assert_eq!(truncate("short", 5), "short");
        assert_eq!(truncate("longer", 5), "long…");
    }
}
