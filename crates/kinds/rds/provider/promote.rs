//! Promotion. An instance that is already promoted counts as done, regardless of who promoted it.

use std::time::Duration;

use mesh_core::model::step_output::Findings;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::Observation;
use mesh_providers::aws::cloudwatch::LagPoint;
use serde_json::json;

use super::client::Instance;
use super::{Readiness, passing, readiness, ready, stuck};

/// Enough for ten minutes at one point per minute, plus the newest points at a period of one second.
const POINTS_MAX: usize = 32;

/// Is it out of replication, and serving?
pub(super) fn is_done(instance: &Instance) -> bool {
    matches!((readiness(instance), &instance.source), (Readiness::Ready, None))
}

/// `lag` is the lag that was published while the instance was a replica.
pub(super) fn observe(instance: &Instance, lag: &[LagPoint], accepted: bool) -> Observation {
    match (readiness(instance), &instance.source) {
        (Readiness::Stuck, _) => stuck(instance),
        (Readiness::Passing, _) => passing(instance),
        (Readiness::Ready, Some(source)) => ready(
            &json!({
                "source": source,
                "status": instance.status,
                "backup_retention_days": instance.backup_retention_days,
            }),
            accepted,
        ),
        (Readiness::Ready, None) => {
            let findings = Findings { replica_lag: newest(lag), ..Findings::default() };
            let read_back = json!({
                "source": null,
                "status": instance.status,
                "backup_retention_days": instance.backup_retention_days,
                "provider_time_ms": instance.seen_at,
            });
            Observation::Satisfied { read_back: mesh_providers::read_back::with(&findings, read_back) }
        }
    }
}

/// The newest lag points, unfiltered: the coordinators know from when on the lag is meaningless.
fn newest(lag: &[LagPoint]) -> Vec<(Timestamp, Duration)> {
    lag.iter().rev().take(POINTS_MAX).rev().map(|point| (point.at, point.lag)).collect()
}
