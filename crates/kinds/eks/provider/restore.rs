//! Undoes a scaling: restores the former sizes, unless someone else has changed them since.
//!
//! A node group carries no token, so its current sizes are compared with those that this run set. If the end of the
//! scaling was not observed, those are unknown and a person decides, so that nodes added during an incident are not
//! removed.

use mesh_core::plan::job::ResourceObservation;
use serde_json::json;

use super::client::{NodeGroup, ScalingConfig};
use super::{NodeGroupState, node_group_state, pending_transition, read_back, ready};

pub(super) fn observe(
    current: &NodeGroup,
    before: Option<ScalingConfig>,
    scaled: Option<ScalingConfig>,
    keep_external_change: bool,
) -> ResourceObservation {
    let Some(before) = before else {
        return ResourceObservation::blocked("the sizes before the scaling are not known");
    };
    // If the scaling left the sizes as they were, any other size is somebody else's, such as the cluster's autoscaler's.
    if scaled == Some(before) {
        return ResourceObservation::Satisfied { read_back: read_back(current).to_string() };
    }
    let sizes = current.sizes;
    match node_group_state(current) {
        NodeGroupState::Active => {}
        NodeGroupState::Transitioning => return pending_transition(current),
        // The group has its former sizes, so there is nothing to undo, whatever else is wrong with it.
        NodeGroupState::Stuck if sizes == before => {}
        NodeGroupState::Stuck => return super::blocked_as_stuck(current),
    }
    if sizes == before {
        return ResourceObservation::Satisfied { read_back: read_back(current).to_string() };
    }
    let is_ours = match scaled {
        // The desired size is not compared, because the cluster's autoscaler changes it between the minimum and the
        // maximum.
        Some(scaled) => sizes.min == scaled.min && sizes.max == scaled.max,
        None => false,
    };
    if is_ours {
        return ready(current, before);
    }
    if keep_external_change {
        let mut read_back = read_back(current);
        if let Some(object) = read_back.as_object_mut() {
            object.insert("left_as_others_set_it".to_owned(), json!(true));
        }
        return ResourceObservation::Satisfied { read_back: read_back.to_string() };
    }
    ResourceObservation::blocked(format!(
        "the node group's sizes are {}, before this run they were {}{}: someone changed them since. Set them to what \
         they were before, or retry to leave them as they are",
        format_sizes(sizes),
        format_sizes(before),
        scaled.map(|scaled| format!(", and the run set {}", format_sizes(scaled))).unwrap_or_default()
    ))
}

fn format_sizes(sizes: ScalingConfig) -> String {
    format!("min {}, max {}, desired {}", sizes.min, sizes.max, sizes.desired)
}
