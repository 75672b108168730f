//! Promotion. An instance that is already promoted counts as done, regardless of who promoted it.

use std::time::Duration;

use mesh_core::model::step_output::StepOutput;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::ResourceObservation;
use mesh_providers::aws::cloudwatch::LagPoint;
use serde_json::json;

use super::client::Instance;
use super::{Availability, availability, blocked_as_stuck, pending_transition, ready};

/// Enough for ten minutes at one point per minute, plus the newest points at a period of one second.
const POINTS_MAX: usize = 32;

/// Whether the instance is standalone and serving. RDS reboots it, and then takes a full backup, which lasts minutes and
/// stops no client. While it is `modifying`, the reboot may still be ahead.
pub(super) fn is_done(instance: &Instance) -> bool {
    instance.source.is_none()
        && (matches!(availability(instance), Availability::Ready) || instance.status == "backing-up")
}

/// `lag` is the lag that was published while the instance was a replica.
pub(super) fn observe(instance: &Instance, lag: &[LagPoint], accepted: bool) -> ResourceObservation {
    match (availability(instance), &instance.source) {
        (Availability::Stuck, _) => blocked_as_stuck(instance),
        (Availability::Transitioning, _) if !is_done(instance) => pending_transition(instance),
        (Availability::Ready | Availability::Transitioning, Some(source)) => ready(
            &json!({
                "source": source,
                "status": instance.status,
                "backup_retention_days": instance.backup_retention_days,
            }),
            accepted,
        ),
        (Availability::Ready | Availability::Transitioning, None) => {
            let output = StepOutput { replica_lag: newest(lag), ..StepOutput::default() };
            let read_back = json!({
                "source": null,
                "status": instance.status,
                "backup_retention_days": instance.backup_retention_days,
                "provider_time_ms": instance.observed_at,
            });
            ResourceObservation::Satisfied { read_back: mesh_providers::read_back::encode(&output, read_back) }
        }
    }
}

/// The newest lag points, unfiltered: the coordinators know from when on the lag is meaningless.
fn newest(lag: &[LagPoint]) -> Vec<(Timestamp, Duration)> {
    lag.iter().rev().take(POINTS_MAX).rev().map(|point| (point.at, point.lag)).collect()
}
