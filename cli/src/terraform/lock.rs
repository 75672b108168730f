//! The lock on a state that Terraform leaves when it is killed. Who may remove it follows from when it was taken.

use serde::{Deserialize, Serialize};
use time::PrimitiveDateTime;
use time::macros::format_description;

/// A running attempt updates its timestamp more often than this.
pub const HEARTBEAT_TIMEOUT_SECONDS: i64 = 5;

/// Terraform's description of a lock that blocks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateLock {
    pub id: String,
    /// `user@host`.
    pub owner: String,
    pub created: String,
}

/// The period of one attempt of this command here, in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub started_at: i64,
    pub last_seen: i64,
}

impl StateLock {
    pub fn parse(stderr: &str) -> Option<Self> {
        let (_, info) = stderr.split_once("Lock Info:")?;
        let value = |name: &str| {
            info.lines()
                .find_map(|line| Some(line.trim_matches(super::is_border).strip_prefix(name)?.trim().to_owned()))
        };
        let id = value("ID:").filter(|id| !id.is_empty())?;
        Some(Self { id, owner: value("Who:").unwrap_or_default(), created: value("Created:").unwrap_or_default() })
    }

    /// Whether the lock was taken on this host during one of these attempts, all of which have ended.
    pub fn belongs_to(&self, attempts: &[Attempt], host: &str) -> bool {
        let is_local =
            self.owner.rsplit_once('@').is_some_and(|(_, owner_host)| !host.is_empty() && owner_host == host);
        let acquired_at = self.created_seconds().filter(|_| is_local);
        acquired_at.is_some_and(|acquired_at| {
            attempts.iter().any(|attempt| {
                (attempt.started_at..=attempt.last_seen + HEARTBEAT_TIMEOUT_SECONDS).contains(&acquired_at)
            })
        })
    }

    /// `2026-08-01 12:00:00.123456789 +0000 UTC`.
    fn created_seconds(&self) -> Option<i64> {
        let (time, zone) = (self.created.get(..19)?, self.created.split_whitespace().nth(2)?);
        let format = format_description!("[year]-[month]-[day] [hour]:[minute]:[second]");
        let time = PrimitiveDateTime::parse(time, format).ok()?;
        (zone == "+0000").then(|| time.assume_utc().unix_timestamp())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCK_ERROR: &str = "╷
│ Error: Error acquiring the state lock
│ 
│ Error message: resource temporarily unavailable
│ Lock Info:
│   ID:        c53cea0b-1f2c-4fd0-a5a2-9ab1ac0cf0a6
│   Path:      terraform.tfstate
│   Operation: OperationTypeApply
│   Who:       mesh@agent-1
│   Version:   1.9.8
│   Created:   2026-08-01 12:00:07.123456789 +0000 UTC
│   Info:      
│ 
│ Terraform acquires a state lock to protect the state from being written
╵";
    /// 2026-08-01 12:00:00 UTC.
    const NOON: i64 = 1_785_585_600;

    fn lock() -> StateLock {
        StateLock::parse(LOCK_ERROR).expect("a lock")
    }

    #[test]
    fn a_lock_is_parsed_from_terraform_stderr() {
        assert_eq!(
            (lock().id.as_str(), lock().owner.as_str()),
            ("c53cea0b-1f2c-4fd0-a5a2-9ab1ac0cf0a6", "mesh@agent-1")
        );
        assert_eq!(StateLock::parse("│ Error: No configuration files"), None);
    }

    #[test]
    fn only_a_lock_that_an_attempt_on_this_host_can_have_taken_is_its_own() {
        let attempt = |started_at, last_seen| [Attempt { started_at: NOON + started_at, last_seen: NOON + last_seen }];
        assert!(lock().belongs_to(&attempt(0, 60), "agent-1"));
        assert!(lock().belongs_to(&attempt(0, 4), "agent-1"), "it was killed before it was noted again");
        assert!(!lock().belongs_to(&attempt(0, 60), "agent-2"));
        assert!(!lock().belongs_to(&attempt(0, 60), ""));
        assert!(!lock().belongs_to(&attempt(8, 60), "agent-1"), "somebody else has locked it before");
        assert!(!lock().belongs_to(&attempt(-60, -30), "agent-1"), "a person has locked it after the attempt was lost");
        assert!(!lock().belongs_to(&[], "agent-1"));
    }
}
