//! Automated backups of a promoted instance.

use mesh_core::plan::job::Observation;
use serde::Deserialize;
use serde_json::{Value, json};

use super::client::{Instance, Settings};
use super::{Readiness, passing, readiness, ready, stuck, waits_for};

/// The part of the read-back that the creation of a replica uses.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Primary {
    pub settings: Settings,
}

pub(super) fn with_settings(observed: Observation, settings: Option<&Settings>) -> Observation {
    let Observation::Satisfied { read_back } = observed else { return observed };
    let mut read_back: Value = serde_json::from_str(&read_back).unwrap_or_default();
    if let (Value::Object(fields), Some(settings)) = (&mut read_back, settings) {
        fields.insert("settings".to_owned(), json!(settings));
    }
    Observation::Satisfied { read_back: read_back.to_string() }
}

pub(super) fn observe(instance: &Instance, days: u32, accepted: bool) -> Observation {
    match readiness(instance) {
        Readiness::Stuck => return stuck(instance),
        Readiness::Passing => return passing(instance),
        Readiness::Ready => {}
    }
    if instance.source.is_some() {
        return waits_for("the promotion: the instance is a replica");
    }
    if instance.backup_retention_pending {
        return Observation::Pending { note: "a change of the backup retention is pending".to_owned() };
    }
    if instance.backup_retention_days >= days {
        let read_back = json!({
            "backup_retention_days": days,
            "status": instance.status,
            "provider_time_ms": instance.seen_at,
        });
        return Observation::Satisfied { read_back: read_back.to_string() };
    }
    ready(&json!({ "backup_retention_days": instance.backup_retention_days }), accepted)
}
