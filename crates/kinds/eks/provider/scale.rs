//! Scales an active and healthy node group to at least the given sizes. Nothing is ever scaled down.

use mesh_core::plan::job::ResourceObservation;

use super::client::{NodeGroup, ScalingConfig};
use super::{NodeGroupState, blocked_as_stuck, format_issues, node_group_state, pending_transition, read_back, ready};

pub(super) fn observe(current: &NodeGroup, minimum: ScalingConfig) -> ResourceObservation {
    match node_group_state(current) {
        NodeGroupState::Stuck => return blocked_as_stuck(current),
        NodeGroupState::Transitioning => return pending_transition(current),
        NodeGroupState::Active => {}
    }
    let to = ScalingConfig {
        min: current.sizes.min.max(minimum.min),
        max: current.sizes.max.max(minimum.max),
        desired: current.sizes.desired.max(minimum.desired),
    };
    if to != current.sizes {
        return ready(current, to);
    }
    match current.issues.is_empty() && current.status == "ACTIVE" {
        true => ResourceObservation::Satisfied { read_back: read_back(current).to_string() },
        false => ResourceObservation::Pending {
            note: format!(
                "the sizes are in effect, but the node group is {}: {}",
                current.status,
                format_issues(current)
            ),
        },
    }
}
