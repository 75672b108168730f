//! What a leader remembers between its checks, and when a result is committed to the log.

use crate::model::ids::ServiceId;
use crate::model::time::Timestamp;
use crate::state::{Command, Fleet};

use super::{Cause, Protection};
use crate::state::alert::{Episode, Kind};

/// The checks that must agree before anybody is notified, so that a restarting replica raises no alarm.
pub const LOOKS_NEEDED: u32 = 2;

/// This leader's check results for one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// When the service was last checked.
    pub at: Timestamp,
    pub protection: Protection,
    bad: Option<Bad>,
}

/// Checks that found no protection, with no successful check between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bad {
    since: Timestamp,
    looks: u32,
    cause: Cause,
    /// Consecutive checks that found this cause.
    same: u32,
}

impl Watch {
    /// Records another check. An unknown result changes neither the count nor the start time.
    pub fn after(before: Option<&Self>, protection: Protection, at: Timestamp) -> Self {
        let known = before.and_then(|before| before.bad);
        let bad = match &protection {
            Protection::Protected { .. } => None,
            Protection::Unknown { .. } => known,
            Protection::Unprotected { cause, .. } => Some(match known {
                None => Bad { since: at, looks: 1, cause: *cause, same: 1 },
                Some(known) => Bad {
                    since: known.since,
                    looks: known.looks.saturating_add(1),
                    cause: *cause,
                    same: if known.cause == *cause { known.same.saturating_add(1) } else { 1 },
                },
            }),
        };
        Self { at, protection, bad }
    }
}

/// The command to commit after the last check, if anything has changed.
pub fn due(fleet: &Fleet, id: &ServiceId, watch: &Watch) -> Option<Command> {
    let service = fleet.services.get(id).filter(|service| service.armed && service.current_run.is_none())?;
    let is_open = |episode: &&Episode| episode.ended.is_none();
    let open = service.episodes.get(&Kind::Unprotected).filter(is_open);
    match (&watch.protection, watch.bad) {
        (Protection::Protected { .. }, _) => {
            open.map(|_| Command::EndEpisode { service: id.clone(), kind: Kind::Unprotected })
        }
        (Protection::Unprotected { to, cause, text }, Some(bad)) => {
            let is_news = match open {
                None => bad.looks >= LOOKS_NEEDED,
                Some(open) => {
                    let overdue = service.episodes.get(&Kind::Overdue).filter(is_open).is_none()
                        && super::is_overdue(service, open.at, watch.at);
                    overdue || !open.is_about(cause.name()) && bad.same >= LOOKS_NEEDED
                }
            };
            is_news.then(|| Command::NoteUnprotected {
                service: id.clone(),
                to: to.clone(),
                since: bad.since,
                cause: *cause,
                text: crate::model::text::quoted(text),
            })
        }
        (Protection::Unprotected { .. } | Protection::Unknown { .. }, _) => None,
    }
}
