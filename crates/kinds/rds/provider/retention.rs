//! Automated backups of a promoted instance.

use mesh_core::plan::job::ResourceObservation;
use serde::Deserialize;
use serde_json::{Value, json};

use super::client::{Instance, InstanceSettings};
use super::{Availability, availability, blocked_as_stuck, pending_on, pending_transition, ready};

/// The part of the read-back that the creation of a replica uses.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct RetentionOutput {
    pub settings: InstanceSettings,
}

pub(super) fn with_settings(observed: ResourceObservation, settings: Option<&InstanceSettings>) -> ResourceObservation {
    let ResourceObservation::Satisfied { read_back } = observed else { return observed };
    let mut read_back: Value = serde_json::from_str(&read_back).unwrap_or_default();
    if let (Value::Object(fields), Some(settings)) = (&mut read_back, settings) {
        fields.insert("settings".to_owned(), json!(settings));
    }
    ResourceObservation::Satisfied { read_back: read_back.to_string() }
}

pub(super) fn observe(instance: &Instance, days: u32, accepted: bool) -> ResourceObservation {
    match availability(instance) {
        Availability::Stuck => return blocked_as_stuck(instance),
        Availability::Transitioning => return pending_transition(instance),
        Availability::Ready => {}
    }
    if instance.source.is_some() {
        return pending_on("the promotion: the instance is a replica");
    }
    if instance.backup_retention_pending {
        return ResourceObservation::Pending { note: "a change of the backup retention is pending".to_owned() };
    }
    if instance.backup_retention_days >= days {
        let read_back = json!({
            "backup_retention_days": days,
            "status": instance.status,
            "provider_time_ms": instance.observed_at,
        });
        return ResourceObservation::Satisfied { read_back: read_back.to_string() };
    }
    ready(&json!({ "backup_retention_days": instance.backup_retention_days }), accepted)
}
