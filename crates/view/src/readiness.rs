//! Failover readiness, as `status`, `doctor` and `--json` report it.

use mesh_core::alerts::AlertKind;
use mesh_core::controller::readiness::ServiceReadiness;
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;
use mesh_core::state::readiness::RECHECK;
use serde::Serialize;

use crate::document::{Line, Span, spans};
use crate::indicator::Indicator;
use crate::text;

/// The result and time of the leader's last check of the standbys.
#[derive(Clone, Debug)]
pub struct ReadinessCheck {
    pub readiness: ServiceReadiness,
    pub at: Timestamp,
}

/// The current readiness. A single bad result only triggers another check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum Readiness {
    Ready {
        by: String,
        checked_at: Timestamp,
    },
    /// Committed: it lasts until a check finds a standby that could take over.
    NotReady {
        since: Timestamp,
    },
    /// Readiness is unknown, which must never be treated as ready.
    Unknown {
        reason: String,
    },
}

/// `None` if the service is disabled.
pub fn for_service(service: &Service, check: Option<&ReadinessCheck>) -> Option<Readiness> {
    if !service.enabled {
        return None;
    }
    let open = service.open_alert(AlertKind::NotReady);
    if let Some(alert) = open.filter(|alert| !alert.has_subject(RECHECK)) {
        return Some(Readiness::NotReady { since: alert.at });
    }
    let reason = match check {
        // No standby is checked while the active region is down.
        _ if service.has_outage() => "clients fail, so the last check may be obsolete".to_owned(),
        None => open.map_or_else(|| "the leader has not checked yet".to_owned(), |alert| alert.text.clone()),
        Some(ReadinessCheck { readiness, at }) => match readiness {
            ServiceReadiness::Ready { standby } => {
                return Some(Readiness::Ready { by: standby.to_string(), checked_at: *at });
            }
            ServiceReadiness::NotReady { text, .. } => {
                format!("the last check found no standby that could take over, and the next one decides. {text}")
            }
            ServiceReadiness::Unknown { text } => text.clone(),
        },
    };
    Some(Readiness::Unknown { reason })
}

impl Readiness {
    pub fn state(&self) -> Span {
        match self {
            Self::Ready { .. } => Span::State(Indicator::Ok, "ready".into()),
            Self::NotReady { .. } => Span::State(Indicator::Critical, "NOT READY".into()),
            Self::Unknown { .. } => Span::State(Indicator::Unknown, "readiness unknown".into()),
        }
    }

    pub fn line(&self, now: Timestamp) -> Line {
        match self {
            Self::Ready { by, checked_at } => {
                let age = format!(" (checked {} ago)", text::duration(now.since(*checked_at)));
                spans![self.state(), format!(": {by} could take over"), Span::Volatile(age)]
            }
            Self::NotReady { since } => spans![self.state(), " since ", Span::Time(*since)],
            Self::Unknown { reason } => spans![self.state(), ": ", reason.as_str()],
        }
    }
}
