//! Could a standby take over now? As `status`, `doctor` and `--json` say it.

use mesh_core::alerts::Kind;
use mesh_core::controller::readiness::Protection;
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;
use mesh_core::state::readiness::RECHECK;
use serde::Serialize;

use crate::document::{Line, Span, spans};
use crate::mark::Mark;
use crate::text;

/// The result and time of the leader's last check of the standbys.
#[derive(Clone, Debug)]
pub struct ReadinessCheck {
    pub protection: Protection,
    pub at: Timestamp,
}

/// The current protection status. A single bad result only triggers another check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum Readiness {
    Protected {
        by: String,
        #[serde(rename = "looked_at")]
        checked_at: Timestamp,
    },
    /// Committed: it lasts until a check finds a standby that could take over.
    Unprotected { since: Timestamp },
    /// Protection is unknown, which must never be treated as protected.
    Unknown { because: String },
}

/// `None`: the service is only observed, and nothing can be moved.
pub fn of(service: &Service, check: Option<&ReadinessCheck>) -> Option<Readiness> {
    if !service.armed {
        return None;
    }
    let open = service.open_alert(Kind::Unprotected);
    if let Some(episode) = open.filter(|episode| !episode.is_about(RECHECK)) {
        return Some(Readiness::Unprotected { since: episode.at });
    }
    let because = match check {
        // No standby is checked while the active region is down.
        _ if service.has_outage() => "clients fail, so the last check may be obsolete".to_owned(),
        None => open.map_or_else(|| "the leader has not checked yet".to_owned(), |episode| episode.text.clone()),
        Some(ReadinessCheck { protection, at }) => match protection {
            Protection::Protected { by } => return Some(Readiness::Protected { by: by.to_string(), checked_at: *at }),
            Protection::Unprotected { text, .. } => {
                format!("the last check found no standby that could take over, and the next one decides. {text}")
            }
            Protection::Unknown { text } => text.clone(),
        },
    };
    Some(Readiness::Unknown { because })
}

impl Readiness {
    pub fn state(&self) -> Span {
        match self {
            Self::Protected { .. } => Span::State(Mark::Good, "protected".into()),
            Self::Unprotected { .. } => Span::State(Mark::Bad, "NOT PROTECTED".into()),
            Self::Unknown { .. } => Span::State(Mark::Unknown, "not known whether protected".into()),
        }
    }

    pub fn line(&self, now: Timestamp) -> Line {
        match self {
            Self::Protected { by, checked_at } => {
                let age = format!(" (checked {} ago)", text::duration(now.since(*checked_at)));
                spans![self.state(), format!(": {by} could take over"), Span::Volatile(age)]
            }
            Self::Unprotected { since } => spans![self.state(), " since ", Span::Time(*since)],
            Self::Unknown { because } => spans![self.state(), ": ", because.as_str()],
        }
    }
}
