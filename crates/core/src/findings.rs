//! The results of a step that the mesh bases decisions on.
//!
//! A read-back is a JSON object. Most of it is for people. [`Findings`] are the keys that providers write and the coordinators
//! read through this one type, so that no decision depends on how a message is worded.

use std::fmt;
use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::time::{Timestamp, duration_millis};

/// The read-back of a step that was stopped because its database accepts writes of its own.
pub(crate) const ONLY_STANDALONE: &str = r#"{"standalone":true}"#;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Findings {
    /// From a check or a wait: the target's database has no primary. Somebody has promoted it, and clients may write
    /// there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub standalone: bool,
    /// From a check: why the replica does not replicate although it has a source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication_broken: Option<String>,
    /// From a check: the old primary has writers that its fence does not stop, so a catch-up proves nothing about them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unfenced_writers: bool,
    /// From a PostgreSQL rejoin: the copies of the data directory that it kept, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept_directories: Vec<String>,
    /// From a fence: the snapshot of the closed region's data that the provider kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// From a PostgreSQL fence: the timeline of the closed server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeline: Option<u32>,
    /// From a PostgreSQL fence: the end of the closed server's log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_lsn: Option<u64>,
    /// From a PostgreSQL promotion: the timeline that the server left.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_timeline: Option<u32>,
    /// From a PostgreSQL promotion: where the server left that timeline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_at: Option<Lsn>,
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
}

/// A position in PostgreSQL's log. It is written `16/B374D848`: two hexadecimal halves of 32 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lsn(pub u64);

impl Findings {
    /// Only keys of the outermost object count. A key whose value has another type is absent.
    pub fn read(read_back: &str) -> Self {
        let members = members(read_back);
        let value = |key: &str| members.iter().find(|(name, _)| *name == key).map(|(_, value)| *value);
        let number = |key: &str| value(key)?.parse::<u64>().ok();
        let timeline = |key: &str| u32::try_from(number(key)?).ok();
        let text = |key: &str| unquoted(value(key)?);
        Self {
            standalone: value("standalone") == Some("true"),
            replication_broken: text("replication_broken"),
            unfenced_writers: value("unfenced_writers") == Some("true"),
            kept_directories: value("kept_directories").map(texts).unwrap_or_default(),
            snapshot: text("snapshot"),
            timeline: timeline("timeline"),
            last_lsn: number("last_lsn"),
            from_timeline: timeline("from_timeline"),
            left_at: text("left_at").and_then(|text| Lsn::read(&text)),
            measured_loss_ms: number("measured_loss_ms"),
            measured_loss_bytes: number("measured_loss_bytes"),
            lost_bytes_at_least: number("lost_bytes_at_least"),
            replicated_through_ms: number("replicated_through_ms").map(Timestamp::from_millis),
            replica_lag: text("replica_lag").unwrap_or_default().split_whitespace().filter_map(read_lag).collect(),
        }
    }
}

impl Lsn {
    fn read(text: &str) -> Option<Self> {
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

fn read_lag(point: &str) -> Option<(Timestamp, Duration)> {
    let (at, lag) = point.split_once(':')?;
    Some((Timestamp::from_millis(at.parse().ok()?), Duration::from_millis(lag.parse().ok()?)))
}

/// The keys of a JSON object, each with its value as it is written. The core depends on no JSON library.
fn members(json: &str) -> Vec<(&str, &str)> {
    let Some(inner) = json.trim().strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) else { return Vec::new() };
    parts(inner).into_iter().filter_map(member).collect()
}

fn member(part: &str) -> Option<(&str, &str)> {
    let (key, rest) = part.strip_prefix('"')?.split_once('"')?;
    Some((key, rest.trim_start().strip_prefix(':')?.trim_start()))
}

/// The strings of a JSON array.
fn texts(json: &str) -> Vec<String> {
    let inner = json.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or_default();
    parts(inner).into_iter().filter_map(unquoted).collect()
}

/// Splits the content of an object or an array at its own commas.
fn parts(inner: &str) -> Vec<&str> {
    let (mut depth, mut in_text, mut escaped) = (0usize, false, false);
    let mut ends = Vec::new();
    for (at, byte) in inner.bytes().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => in_text = !in_text,
            _ if in_text => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' if depth == 0 => ends.push(at),
            _ => {}
        }
    }
    ends.push(inner.len());
    let starts = [0].into_iter().chain(ends.iter().map(|end| end + 1));
    starts.zip(&ends).filter_map(|(start, end)| Some(inner.get(start..*end)?.trim())).collect()
}

/// The text of a JSON string. Escaped control characters become spaces.
fn unquoted(value: &str) -> Option<String> {
    let mut chars = value.strip_prefix('"')?.strip_suffix('"')?.chars();
    let mut text = String::new();
    while let Some(next) = chars.next() {
        if next != '\\' {
            text.push(next);
            continue;
        }
        text.push(match chars.next()? {
            plain @ ('"' | '\\' | '/') => plain,
            'u' => {
                let code = u32::from_str_radix(&chars.by_ref().take(4).collect::<String>(), 16).ok()?;
                char::from_u32(code).filter(|it| !it.is_control()).unwrap_or(' ')
            }
            _ => ' ',
        });
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_message_nor_a_nested_object_is_a_finding() {
        for read_back in [
            r#"{"note":"a, \"standalone\":true, b"}"#,
            r#"{"settings":{"a":1,"standalone":true},"all":[1,{"timeline":2}]}"#,
            r#"{"standalone":"true","timeline":-1,"last_lsn":"0/1","snapshot":null}"#,
            r#""standalone":true"#,
            "",
        ] {
            assert_eq!(Findings::read(read_back), Findings::default(), "{read_back}");
        }
    }

    #[test]
    fn a_message_hides_no_finding() {
        assert!(Findings::read(ONLY_STANDALONE).standalone);
        assert!(Findings::read(r#"{"note":"standalone", "path": "{ä\\", "standalone" : true }"#).standalone);
    }
}
