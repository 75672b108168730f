//! Undoes a scaling: restores the former sizes, unless someone else has changed them since.
//!
//! A node group carries no token, so its current sizes are compared with those that this run set. If the end of the
//! scaling was not observed, those are unknown and a person decides, so that nodes added during an incident are not
//! removed.

use mesh_core::plan::job::Observation;
use serde_json::json;

use super::client::{NodeGroup, Sizes};
use super::{Readiness, passing, read_back, readiness, ready};

pub(super) fn observe(
    found: &NodeGroup,
    before: Option<Sizes>,
    left: Option<Sizes>,
    leave_anothers: bool,
) -> Observation {
    let Some(before) = before else {
        return Observation::blocked("the sizes before the scaling are not known");
    };
    // If the scaling left the sizes as they were, any other size is somebody else's, such as the cluster's autoscaler's.
    if left == Some(before) {
        return Observation::Satisfied { read_back: read_back(found).to_string() };
    }
    let now = found.sizes;
    match readiness(found) {
        Readiness::Active => {}
        Readiness::Passing => return passing(found),
        // The group has its former sizes, so there is nothing to undo, whatever else is wrong with it.
        Readiness::Stuck if now == before => {}
        Readiness::Stuck => return super::stuck(found),
    }
    if now == before {
        return Observation::Satisfied { read_back: read_back(found).to_string() };
    }
    let is_ours = match left {
        // The desired size is not compared, because the cluster's autoscaler changes it between the minimum and the
        // maximum.
        Some(left) => now.min == left.min && now.max == left.max,
        None => false,
    };
    if is_ours {
        return ready(found, before);
    }
    if leave_anothers {
        let mut read_back = read_back(found);
        if let Some(object) = read_back.as_object_mut() {
            object.insert("left_as_others_set_it".to_owned(), json!(true));
        }
        return Observation::Satisfied { read_back: read_back.to_string() };
    }
    Observation::blocked(format!(
        "the node group's sizes are {}, before this run they were {}{}: someone changed them since. Set them to what \
         they were before, or retry to leave them as they are",
        text(now),
        text(before),
        left.map(|left| format!(", and it left {}", text(left))).unwrap_or_default()
    ))
}

fn text(sizes: Sizes) -> String {
    format!("min {}, max {}, desired {}", sizes.min, sizes.max, sizes.desired)
}
