//! The reboot that ends the sessions which outlived a fence.
//!
//! A restart counts if it began after the fence security group was observed. The fence's `provider_time` is the whole
//! second of that observation, so there are two proofs:
//! - its events are of a later second;
//! - or they are of that same second, and were missing from the event list read right after the observation, so the
//!   shutdown came later. An older restart could be mistaken for it only if it began and ended before the observation
//!   within the same second, and both of its events were listed late; a restart takes RDS longer than that.
//!
//! So the call is made at once, and the restart that it causes always counts, whichever agent observes it.

use std::time::Duration;

use mesh_core::model::problem::Problem;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::ResourceObservation;
use serde_json::json;

use super::client::{Event, Instance};
use super::{
    Availability, FenceOutput, availability, blocked_as_stuck, pending_on, pending_transition, ready, security_groups,
};

/// An HTTP date is rounded down to this.
const DATE_RESOLUTION: Duration = Duration::from_secs(1);

pub(super) fn observe(
    instance: &Instance,
    events: &[Event],
    fence: &FenceOutput,
    accepted: bool,
) -> ResourceObservation {
    if let Some(source) = &fence.replica_of {
        return observe_replica(instance, source);
    }
    match availability(instance) {
        Availability::Stuck => return blocked_as_stuck(instance),
        Availability::Transitioning => return pending_transition(instance),
        Availability::Ready => {}
    }
    if !security_groups::are_active(instance, &fence.security_groups) {
        let current: Vec<_> = instance.security_groups.keys().map(String::as_str).collect();
        let fence_groups: Vec<_> = fence.security_groups.iter().map(String::as_str).collect();
        return ResourceObservation::blocked(Problem::new(
            format!(
                "the security groups are {}, and were {} after the fence: someone changed them",
                current.join(", "),
                fence_groups.join(", ")
            ),
            "find out who, then retry the fence",
        ));
    }
    if let Some(restarted) = restarted_since(events, fence) {
        let read_back = json!({ "restarted_at_ms": restarted, "provider_time_ms": instance.observed_at });
        return ResourceObservation::Satisfied { read_back: read_back.to_string() };
    }
    // Without the list of known events, a restart in the same second as the fence would not count and would be
    // repeated.
    if fence.known_events_ms.is_none() && instance.observed_at < fence.next_second() {
        return pending_on("the second after the fence");
    }
    ready(&json!({ "status": instance.status, "restarted_since_fence": false }), accepted)
}

/// No session on a replica can write.
fn observe_replica(instance: &Instance, source: &str) -> ResourceObservation {
    match &instance.source {
        Some(_) => ResourceObservation::Satisfied { read_back: json!({ "replica_of": source }).to_string() },
        None => ResourceObservation::blocked(Problem::new(
            format!("it was a replica of {source} and no longer is one: someone promoted it"),
            "find out who",
        )),
    }
}

pub(super) fn is_reboot_event(event: &Event) -> bool {
    is_restart(event) || is_shutdown(event)
}

impl FenceOutput {
    fn next_second(&self) -> Timestamp {
        self.provider_time_ms.plus(DATE_RESOLUTION)
    }

    /// Whether the event certainly happened in a later second than the fence.
    fn precedes(&self, event: &Event) -> bool {
        event.at >= self.next_second()
    }

    /// Whether the event is missing from the list that RDS returned right after the fence, although that list covers
    /// its time.
    fn is_new(&self, event: &Event) -> bool {
        event.at >= self.provider_time_ms
            && self.known_events_ms.as_ref().is_some_and(|known_events| !known_events.contains(&event.at))
    }
}

/// When the last restart ended, if it began after the fence was seen.
fn restarted_since(events: &[Event], fence: &FenceOutput) -> Option<Timestamp> {
    let restarted = events.iter().rfind(|event| is_restart(event))?;
    let previous = events.iter().rfind(|event| is_restart(event) && event.at < restarted.at).map(|event| event.at);
    let shut_down = events
        .iter()
        .rfind(|event| is_shutdown(event) && event.at <= restarted.at)
        .filter(|event| previous.is_none_or(|previous| event.at > previous));
    let counts = match shut_down {
        Some(shut_down) => fence.precedes(shut_down) || (fence.is_new(shut_down) && fence.is_new(restarted)),
        None => fence.precedes(restarted),
    };
    counts.then_some(restarted.at)
}

fn is_restart(event: &Event) -> bool {
    event.message.contains("DB instance restarted")
}

fn is_shutdown(event: &Event) -> bool {
    event.message.contains("DB instance shutdown")
}
