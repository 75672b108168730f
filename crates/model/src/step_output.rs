//! The results of a step that the mesh bases decisions on.
//!
//! A read-back is a JSON object. Most of it is for people. [`StepOutput`] are the keys that providers write and the coordinators
//! read through this one type, so that no decision depends on how a message is worded.

use std::fmt;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

use crate::time::{Timestamp, duration_millis};

/// The read-back of a step that was stopped because its database accepts writes of its own.
pub const ONLY_STANDALONE: &str = r#"{"standalone":true}"#;
/// The read-back of a step that an agent declined because it runs on another host than the resource.
pub const OTHER_HOST: &str = r#"{"other_host":true}"#;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct StepOutput {
    /// From a check or a wait: the target's database has no primary. Somebody has promoted it, and clients may write
    /// there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub standalone: bool,
    /// From a check: why the replica does not replicate although it has a source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication_broken: Option<String>,
    /// From a check or a fence: the old primary has writers that its fence does not stop, so a catch-up proves nothing about them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unfenced_writers: bool,
    /// From a fence: the database is in recovery, so no session can write, whichever way it connects.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub demoted: bool,
    /// From a PostgreSQL rejoin: the copies of the data directory that it kept, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retained_directories: Vec<String>,
    /// From a fence: the snapshot of the fenced region's data that the provider kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// From a PostgreSQL fence: the timeline of the fenced server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeline: Option<u32>,
    /// From a PostgreSQL fence: the end of the fenced server's log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_lsn: Option<u64>,
    /// From a PostgreSQL fence: a digest of the last records before `last_lsn`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wal_digest: Option<String>,
    /// From a PostgreSQL promotion: the timeline that the server left.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_timeline: Option<u32>,
    /// From a PostgreSQL promotion: where the server left that timeline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switchpoint: Option<Lsn>,
    /// From a promotion that could measure its loss: the loss as time or as bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub measured_loss_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub measured_loss_bytes: Option<u64>,
    /// From a promotion without a fence: the bytes that the old primary was seen to have beyond the target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_bytes_at_least: Option<u64>,
    /// From a promotion without a fence: the target has every write up to this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicated_through_ms: Option<Timestamp>,
    /// From a promotion without a fence: the last published lags, each with its time.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "write_lags")]
    pub replica_lag: Vec<(Timestamp, Duration)>,
    /// From a mail: the recipients that the server rejected, although it accepted the mail for others.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected_recipients: Vec<String>,
}

/// A position in PostgreSQL's log. It is written `16/B374D848`: two hexadecimal halves of 32 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lsn(pub u64);

impl StepOutput {
    /// Only keys of the outermost object count. A key whose value has another type is absent.
    pub fn parse(read_back: &str) -> Self {
        let object: Map<String, Value> = serde_json::from_str(read_back).unwrap_or_default();
        let text = |key| member(&object, key).map(printable);
        let texts = |key| member::<Vec<String>>(&object, key).into_iter().flatten().map(printable).collect();
        Self {
            standalone: member(&object, "standalone").unwrap_or_default(),
            replication_broken: text("replication_broken"),
            unfenced_writers: member(&object, "unfenced_writers").unwrap_or_default(),
            demoted: member(&object, "demoted").unwrap_or_default(),
            retained_directories: texts("retained_directories"),
            snapshot: text("snapshot"),
            timeline: member(&object, "timeline"),
            last_lsn: member(&object, "last_lsn"),
            wal_digest: text("wal_digest"),
            from_timeline: member(&object, "from_timeline"),
            switchpoint: text("switchpoint").and_then(|text| Lsn::parse(&text)),
            measured_loss_ms: member(&object, "measured_loss_ms"),
            measured_loss_bytes: member(&object, "measured_loss_bytes"),
            lost_bytes_at_least: member(&object, "lost_bytes_at_least"),
            replicated_through_ms: member(&object, "replicated_through_ms"),
            replica_lag: text("replica_lag").unwrap_or_default().split_whitespace().filter_map(parse_lag).collect(),
            rejected_recipients: texts("rejected_recipients"),
        }
    }
}

fn member<T: DeserializeOwned>(object: &Map<String, Value>, key: &str) -> Option<T> {
    T::deserialize(object.get(key)?).ok()
}

impl Lsn {
    fn parse(text: &str) -> Option<Self> {
        let (high, low) = text.split_once('/')?;
        let half = |half: &str| u32::from_str_radix(half, 16).ok().map(u64::from);
        Some(Self((half(high)? << 32) | half(low)?))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xFFFF_FFFF)
    }
}

impl Serialize for Lsn {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// `AT:LAG AT:LAG`, in milliseconds.
fn write_lags<S: Serializer>(lags: &[(Timestamp, Duration)], serializer: S) -> Result<S::Ok, S::Error> {
    let points: Vec<String> =
        lags.iter().map(|(at, lag)| format!("{}:{}", at.as_millis(), duration_millis(*lag))).collect();
    serializer.serialize_str(&points.join(" "))
}

fn parse_lag(point: &str) -> Option<(Timestamp, Duration)> {
    let (at, lag) = point.split_once(':')?;
    Some((Timestamp::from_millis(at.parse().ok()?), Duration::from_millis(lag.parse().ok()?)))
}

/// Control characters become spaces, since the text is shown on terminals.
fn printable(text: String) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_message_nor_a_nested_object_is_step_output() {
        for read_back in [
            r#"{"note":"a, \"standalone\":true, b"}"#,
            r#"{"settings":{"a":1,"standalone":true},"all":[1,{"timeline":2}]}"#,
            r#"{"standalone":"true","timeline":-1,"last_lsn":"0/1","snapshot":null}"#,
            r#""standalone":true"#,
            "",
        ] {
            assert_eq!(StepOutput::parse(read_back), StepOutput::default(), "{read_back}");
        }
    }

    #[test]
    fn a_message_hides_no_step_output() {
        assert!(StepOutput::parse(ONLY_STANDALONE).standalone);
        assert!(StepOutput::parse(r#"{"note":"standalone", "path": "{ä\\", "standalone" : true }"#).standalone);
    }
}
