//! A snapshot of a fenced region's database, before anything overwrites it.

use mesh_core::plan::job::ResourceObservation;
use serde_json::json;

use super::client::Instance;
use super::{Availability, availability, blocked_as_stuck, pending_transition, ready};

/// `status` is the snapshot's status, if a snapshot with this name exists.
pub(super) fn observe(instance: &Instance, status: Option<&str>, accepted: bool) -> ResourceObservation {
    match status {
        Some("available") => {
            let read_back = json!({ "snapshot": "available", "provider_time_ms": instance.observed_at });
            ResourceObservation::Satisfied { read_back: read_back.to_string() }
        }
        Some("failed") => ResourceObservation::blocked("the snapshot has failed: check the instance's events"),
        Some(status) => ResourceObservation::Pending { note: format!("the snapshot is {status}") },
        None => match availability(instance) {
            Availability::Stuck => blocked_as_stuck(instance),
            Availability::Transitioning => pending_transition(instance),
            Availability::Ready => ready(&json!({ "status": instance.status }), accepted),
        },
    }
}
