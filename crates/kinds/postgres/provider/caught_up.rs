//! Checks whether the replica has every write that the fenced primary acknowledged.

use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::ResourceObservation;
use serde_json::json;

use super::state::ServerState;
use super::{FenceOutput, format_lsn};

/// If the server was promoted, the position at which it left the primary's timeline is compared instead.
pub(super) fn observe(
    state: &ServerState,
    switch_point: Option<u64>,
    fence: Option<&FenceOutput>,
) -> ResourceObservation {
    let Some(fence) = fence else {
        return ResourceObservation::Pending { note: "waits for the read-back of the fence".to_owned() };
    };
    if let Some(reason) = system_identifier_mismatch(state, &fence.system_identifier) {
        return ResourceObservation::blocked(reason);
    }
    if !state.in_recovery {
        return observe_promoted(state, switch_point, fence);
    }
    if state.timeline > fence.timeline {
        return ResourceObservation::blocked(format!(
            "the target is on timeline {}, but the fenced primary is on timeline {}: another server was promoted",
            state.timeline, fence.timeline
        ));
    }
    match state.replay_lsn {
        Some(replayed) if replayed >= fence.last_lsn && state.received_timeline == fence.timeline => {
            let read_back = json!({
                "replay_lsn": format_lsn(replayed),
                "last_lsn": format_lsn(fence.last_lsn),
                "timeline": fence.timeline,
                "lag_bytes": 0,
            });
            ResourceObservation::Satisfied { read_back: read_back.to_string() }
        }
        replayed => {
            let streams = if state.streaming { "" } else { "; it is not currently streaming" };
            ResourceObservation::Pending {
                note: format!(
                    "replayed {}, the primary's last is {}{streams}",
                    replayed.map_or_else(|| "nothing".to_owned(), format_lsn),
                    format_lsn(fence.last_lsn)
                ),
            }
        }
    }
}

fn observe_promoted(state: &ServerState, switch_point: Option<u64>, fence: &FenceOutput) -> ResourceObservation {
    match switch_point {
        Some(switch_point) if switch_point >= fence.last_lsn && state.timeline > fence.timeline => {
            let output = StepOutput { standalone: true, ..StepOutput::default() };
            let read_back = json!({
                "timeline": state.timeline,
                "switchpoint": format_lsn(switch_point),
                "last_lsn": format_lsn(fence.last_lsn),
                "note": "promoted already, with everything up to the fence",
            });
            ResourceObservation::Satisfied { read_back: mesh_providers::read_back::encode(&output, read_back) }
        }
        switch_point => ResourceObservation::standalone(describe_missing_writes(state, switch_point, fence)),
    }
}

pub(super) fn describe_missing_writes(state: &ServerState, switch_point: Option<u64>, fence: &FenceOutput) -> String {
    format!(
        "the target accepts writes of its own: somebody promoted it to timeline {} at {}, and the fenced primary \
         wrote timeline {} up to {}; writes of the primary are missing there",
        state.timeline,
        switch_point.map_or_else(|| "an unknown position".to_owned(), format_lsn),
        fence.timeline,
        format_lsn(fence.last_lsn)
    )
}

pub(super) fn system_identifier_mismatch(state: &ServerState, expected: &str) -> Option<String> {
    (state.system_identifier != expected).then(|| {
        format!(
            "the target's system identifier is {}, and {expected} was expected: it is not a replica of this primary",
            state.system_identifier
        )
    })
}
