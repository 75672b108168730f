//! Fence and un-fence: makes exactly the wanted security groups active.

use std::collections::BTreeSet;

use mesh_core::health::signal::FenceState;
use mesh_core::kinds::rds::DbStatus;
use mesh_core::plan::job::Observation;
use serde_json::json;

use super::client::{Event, Instance};
use super::reboot::is_of_a_restart;
use super::{Readiness, passing, readiness, ready, stuck};

/// `known` holds the events that RDS listed for the instance right after it was seen with these groups.
pub(super) fn observe(
    instance: &Instance,
    wanted: &BTreeSet<String>,
    known: Option<&[Event]>,
    accepted: bool,
) -> Observation {
    match readiness(instance) {
        Readiness::Stuck => return stuck(instance),
        Readiness::Passing => return passing(instance),
        Readiness::Ready => {}
    }
    if are_active(instance, wanted) {
        let known: Option<Vec<_>> =
            known.map(|events| events.iter().filter(|event| is_of_a_restart(event)).map(|event| event.at).collect());
        let read_back = json!({
            "security_groups": wanted,
            "status": instance.status,
            "provider_time_ms": instance.seen_at,
            "known_events_ms": known,
        });
        return Observation::Satisfied { read_back: read_back.to_string() };
    }
    let unsettled: Vec<_> =
        instance.security_groups.iter().filter(|(_, state)| *state != "active").map(|(id, _)| id.as_str()).collect();
    if !unsettled.is_empty() {
        return Observation::Pending { note: format!("security groups are changing: {}", unsettled.join(", ")) };
    }
    ready(&json!({ "security_groups": instance.security_groups.keys().collect::<Vec<_>>() }), accepted)
}

/// A replica accepts no writes. One that is still being promoted counts as a primary.
pub(super) fn left_to_readers(instance: &Instance) -> Option<Observation> {
    let source = instance.source.as_ref()?;
    Some(match readiness(instance) {
        Readiness::Stuck => stuck(instance),
        Readiness::Passing => passing(instance),
        Readiness::Ready => {
            let read_back = json!({
                "security_groups": instance.security_groups.keys().collect::<Vec<_>>(),
                "status": instance.status,
                "provider_time_ms": instance.seen_at,
                "replica_of": source,
            });
            Observation::Satisfied { read_back: read_back.to_string() }
        }
    })
}

/// A group that is being removed does not count: the fence is already on its way.
pub(super) fn state(instance: &Instance, closed: &BTreeSet<String>, open: &BTreeSet<String>) -> FenceState {
    let groups = || instance.security_groups.iter().filter(|(_, state)| *state != "removing");
    if instance.source.is_some() || groups().all(|(id, _)| closed.contains(id)) {
        return FenceState::Closed;
    }
    match DbStatus::of(&instance.status) {
        DbStatus::Down | DbStatus::Stuck | DbStatus::Unknown => FenceState::Unknown,
        DbStatus::Available | DbStatus::Busy | DbStatus::Changing => {
            let serves = groups().any(|(id, state)| open.contains(id) && state == "active");
            if serves { FenceState::Open } else { FenceState::Partial }
        }
    }
}

/// Is the step done?
pub(super) fn hold(instance: &Instance, wanted: &BTreeSet<String>) -> bool {
    matches!(readiness(instance), Readiness::Ready) && are_active(instance, wanted)
}

/// Are these, and no others, the groups in force?
pub(super) fn are_active(instance: &Instance, wanted: &BTreeSet<String>) -> bool {
    instance.security_groups.keys().eq(wanted) && instance.security_groups.values().all(|state| state == "active")
}
