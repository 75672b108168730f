//! The lock on a state that Terraform leaves when it is killed. Who may remove it follows from when it was taken.

use serde::{Deserialize, Serialize};
use time::PrimitiveDateTime;
use time::macros::format_description;

/// A running attempt updates its timestamp more often than this.
pub const SEEN_WITHIN_SECONDS: i64 = 5;

/// Terraform's description of a lock that blocks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    pub id: String,
    /// `user@host`.
    pub who: String,
    pub created: String,
}

/// The period of one attempt of this command here, in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub begun: i64,
    pub seen: i64,
}

impl Lock {
    pub fn read(said: &str) -> Option<Self> {
        let (_, info) = said.split_once("Lock Info:")?;
        let value = |name: &str| {
            info.lines().find_map(|line| Some(line.trim_matches(super::is_frame).strip_prefix(name)?.trim().to_owned()))
        };
        let id = value("ID:").filter(|id| !id.is_empty())?;
        Some(Self { id, who: value("Who:").unwrap_or_default(), created: value("Created:").unwrap_or_default() })
    }

    /// Whether the lock was taken on this host during one of these attempts, all of which have ended.
    pub fn is_of(&self, attempts: &[Attempt], host: &str) -> bool {
        let here = self.who.rsplit_once('@').is_some_and(|(_, at)| !host.is_empty() && at == host);
        let taken = self.seconds().filter(|_| here);
        taken.is_some_and(|taken| {
            attempts.iter().any(|attempt| (attempt.begun..=attempt.seen + SEEN_WITHIN_SECONDS).contains(&taken))
        })
    }

    /// `2026-08-01 12:00:00.123456789 +0000 UTC`.
    fn seconds(&self) -> Option<i64> {
        let (time, zone) = (self.created.get(..19)?, self.created.split_whitespace().nth(2)?);
        let format = format_description!("[year]-[month]-[day] [hour]:[minute]:[second]");
        let time = PrimitiveDateTime::parse(time, format).ok()?;
        (zone == "+0000").then(|| time.assume_utc().unix_timestamp())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAID: &str = "╷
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

    fn lock() -> Lock {
        Lock::read(SAID).expect("a lock")
    }

    #[test]
    fn a_lock_is_read_from_what_terraform_says() {
        assert_eq!((lock().id.as_str(), lock().who.as_str()), ("c53cea0b-1f2c-4fd0-a5a2-9ab1ac0cf0a6", "mesh@agent-1"));
        assert_eq!(Lock::read("│ Error: No configuration files"), None);
    }

    #[test]
    fn only_a_lock_that_an_attempt_on_this_host_can_have_taken_is_its_own() {
        let attempt = |begun, seen| [Attempt { begun: NOON + begun, seen: NOON + seen }];
        assert!(lock().is_of(&attempt(0, 60), "agent-1"));
        assert!(lock().is_of(&attempt(0, 4), "agent-1"), "it was killed before it was noted again");
        assert!(!lock().is_of(&attempt(0, 60), "agent-2"));
        assert!(!lock().is_of(&attempt(0, 60), ""));
        assert!(!lock().is_of(&attempt(8, 60), "agent-1"), "somebody else has locked it before");
        assert!(!lock().is_of(&attempt(-60, -30), "agent-1"), "a person has locked it after the attempt was lost");
        assert!(!lock().is_of(&[], "agent-1"));
    }
}
