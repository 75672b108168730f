//! Promotion. What is promoted already is done, whoever did it.

use std::time::Duration;

use mesh_core::execute::Observation;
use mesh_core::findings::Findings;
use mesh_core::time::Timestamp;
use serde_json::json;

use super::{Readiness, passing, readiness, ready, stuck};
use crate::aws::cloudwatch::LagPoint;
use crate::aws::rds::Instance;

/// Ten minutes, one a minute, and what a period of a second adds of the newest.
const POINTS_MAX: usize = 32;

/// Is it out of replication, and serving?
pub(super) fn is_done(instance: &Instance) -> bool {
    matches!((readiness(instance), &instance.source), (Readiness::Ready, None))
}

/// `lag`: what was published of it while it was a replica.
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
            Observation::Satisfied { read_back: crate::read_back::with(&findings, read_back) }
        }
    }
}

/// The coordinators know since when the lag means nothing.
fn newest(lag: &[LagPoint]) -> Vec<(Timestamp, Duration)> {
    lag.iter().rev().take(POINTS_MAX).rev().map(|point| (point.at, point.lag)).collect()
}
