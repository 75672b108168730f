//! Fence and unfence: makes exactly the desired security groups active.

use std::collections::BTreeSet;

use mesh_core::health::signal::FenceState;
use mesh_core::kinds::rds::DbStatus;
use mesh_core::plan::job::ResourceObservation;
use serde_json::json;

use super::client::{Event, Instance};
use super::reboot::is_reboot_event;
use super::{Availability, availability, blocked_as_stuck, pending_transition, ready};

/// `known_events` holds the events that RDS listed for the instance right after it was seen with these groups.
pub(super) fn observe(
    instance: &Instance,
    desired: &BTreeSet<String>,
    known_events: Option<&[Event]>,
    accepted: bool,
) -> ResourceObservation {
    match availability(instance) {
        Availability::Stuck => return blocked_as_stuck(instance),
        Availability::Transitioning => return pending_transition(instance),
        Availability::Ready => {}
    }
    if are_active(instance, desired) {
        let known_events: Option<Vec<_>> = known_events
            .map(|events| events.iter().filter(|event| is_reboot_event(event)).map(|event| event.at).collect());
        let read_back = json!({
            "security_groups": desired,
            "status": instance.status,
            "provider_time_ms": instance.observed_at,
            "known_events_ms": known_events,
        });
        return ResourceObservation::Satisfied { read_back: read_back.to_string() };
    }
    let unsettled: Vec<_> =
        instance.security_groups.iter().filter(|(_, state)| *state != "active").map(|(id, _)| id.as_str()).collect();
    if !unsettled.is_empty() {
        return ResourceObservation::Pending {
            note: format!("security groups are changing: {}", unsettled.join(", ")),
        };
    }
    ready(&json!({ "security_groups": instance.security_groups.keys().collect::<Vec<_>>() }), accepted)
}

/// A replica accepts no writes. One that is still being promoted counts as a primary.
pub(super) fn skip_if_replica(instance: &Instance) -> Option<ResourceObservation> {
    let source = instance.source.as_ref()?;
    Some(match availability(instance) {
        Availability::Stuck => blocked_as_stuck(instance),
        Availability::Transitioning => pending_transition(instance),
        Availability::Ready => {
            let read_back = json!({
                "security_groups": instance.security_groups.keys().collect::<Vec<_>>(),
                "status": instance.status,
                "provider_time_ms": instance.observed_at,
                "replica_of": source,
            });
            ResourceObservation::Satisfied { read_back: read_back.to_string() }
        }
    })
}

/// A group that is being removed does not count: the fence is already in progress.
pub(super) fn state(
    instance: &Instance,
    fence_groups: &BTreeSet<String>,
    serving_groups: &BTreeSet<String>,
) -> FenceState {
    let groups = || instance.security_groups.iter().filter(|(_, state)| *state != "removing");
    if instance.source.is_some() || groups().all(|(id, _)| fence_groups.contains(id)) {
        return FenceState::Fenced;
    }
    match DbStatus::parse(&instance.status) {
        DbStatus::Down | DbStatus::Stuck | DbStatus::Unknown => FenceState::Unknown,
        DbStatus::Available | DbStatus::Busy | DbStatus::Changing => {
            let serves = groups().any(|(id, state)| serving_groups.contains(id) && state == "active");
            if serves { FenceState::Unfenced } else { FenceState::Partial }
        }
    }
}

/// Is the step done?
pub(super) fn is_done(instance: &Instance, desired: &BTreeSet<String>) -> bool {
    matches!(availability(instance), Availability::Ready) && are_active(instance, desired)
}

/// Whether exactly these groups are active.
pub(super) fn are_active(instance: &Instance, desired: &BTreeSet<String>) -> bool {
    instance.security_groups.keys().eq(desired) && instance.security_groups.values().all(|state| state == "active")
}
