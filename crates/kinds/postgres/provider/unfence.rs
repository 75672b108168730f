//! Unfence: restores exactly the limits and the setting that the fence recorded.

use mesh_core::model::ids::Token;
use mesh_core::plan::job::ResourceObservation;
use serde_json::json;

use super::fence_record::{FenceRecord, RecordedState};
use super::state::ServerState;

pub(super) fn observe(state: &ServerState, record: &Option<FenceRecord>, token: Token) -> ResourceObservation {
    if state.in_recovery {
        return ResourceObservation::blocked(
            "the server is a replica: it accepts writes only after a promotion, and that needs a grant",
        );
    }
    let Some(record) = record else {
        // The fence's call may still arrive. Make the call anyway, so that the fence's older token is refused.
        return ResourceObservation::Ready { before: json!({ "state": "unfenced" }).to_string() };
    };
    if record.token() > token {
        return ResourceObservation::Superseded { current: record.token().to_string() };
    }
    if is_unfenced(state, record, token) {
        let read_back = json!({
            "timeline": state.timeline,
            "databases_admitting": record.admitting,
            "default_transaction_read_only": state.read_only,
            "provider_time_ms": state.now_ms,
        });
        return ResourceObservation::Satisfied { read_back: read_back.to_string() };
    }
    ResourceObservation::Ready { before: record.describe() }
}

/// Whether this generation has unfenced the server, so that no older call can fence it again.
pub(super) fn is_unfenced(state: &ServerState, record: &FenceRecord, token: Token) -> bool {
    record.state == RecordedState::Unfenced
        && record.generation == token.generation.0
        && record.is_setting_restored()
        && (!state.read_only || super::fence_record::is_on(record.read_only.as_deref()))
}
