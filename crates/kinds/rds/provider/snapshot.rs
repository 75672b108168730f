//! A snapshot of a closed region's database, before anything overwrites it.

use mesh_core::plan::job::Observation;
use serde_json::json;

use super::client::Instance;
use super::{Readiness, passing, readiness, ready, stuck};

/// `status` is the snapshot's status, if a snapshot with this name exists.
pub(super) fn observe(instance: &Instance, status: Option<&str>, accepted: bool) -> Observation {
    match status {
        Some("available") => {
            let read_back = json!({ "snapshot": "available", "provider_time_ms": instance.seen_at });
            Observation::Satisfied { read_back: read_back.to_string() }
        }
        Some("failed") => Observation::blocked("the snapshot has failed: check the instance's events"),
        Some(status) => Observation::Pending { note: format!("the snapshot is {status}") },
        None => match readiness(instance) {
            Readiness::Stuck => stuck(instance),
            Readiness::Passing => passing(instance),
            Readiness::Ready => ready(&json!({ "status": instance.status }), accepted),
        },
    }
}
