//! How many services move at once, and in which order (invariant BlastCap). The loss of a region is one event: its
//! services move in waves, in the order of their dependencies, and nothing else moves automatically meanwhile.

use std::collections::BTreeSet;

use crate::model::ids::{RegionId, RunId, ServiceId};
use crate::state::run::{Run, RunCause, RunState};
use crate::state::{ClusterState, Service, WAVE_SIZE};

/// Automatic runs that are moving something now. One that is blocked or paused waits for a person, and one that has
/// moved its service waits for clients: neither may keep others from being moved.
pub fn moving_runs(cluster: &ClusterState) -> Vec<&Run> {
    let current = cluster.services.values().filter_map(|service| cluster.runs.get(service.current_run.as_ref()?));
    current
        .filter(|run| matches!(run.cause, RunCause::Automatic { .. }) && run.paused.is_none())
        .filter(|run| matches!(run.state, RunState::Running | RunState::RollingBack) && !run.has_moved())
        .collect()
}

/// Why no further automatic run may leave `from` now, or `None` if one may.
pub fn wave_blocker(cluster: &ClusterState, from: &RegionId) -> Option<String> {
    let moving = moving_runs(cluster);
    if let Some(other) = moving.iter().find(|run| run.plan.from != *from) {
        return Some(format!(
            "run {} is already moving a service out of {}. If a second region is lost, a person has to decide: wait \
             for that run, or move the service by hand",
            other.id, other.plan.from
        ));
    }
    (moving.len() >= WAVE_SIZE).then(|| {
        let names: Vec<&str> = moving.iter().map(|run| run.id.as_str()).collect();
        format!("{} services are already moving, {WAVE_SIZE} at a time: {}", moving.len(), names.join(", "))
    })
}

/// The first of the services that this one depends on whose run has not moved it out of `from` yet.
pub fn dependency_moving<'f>(
    cluster: &'f ClusterState,
    service: &'f Service,
    from: &RegionId,
) -> Option<(&'f ServiceId, &'f RunId)> {
    service.manifest.depends_on.iter().find_map(|id| {
        let run = cluster.runs.get(cluster.services.get(id)?.current_run.as_ref()?)?;
        (run.plan.kind.moves() && run.plan.from == *from && !run.has_moved()).then_some((id, &run.id))
    })
}

/// The direct and indirect dependencies of the service that are active in `from`. Includes the service if they form a
/// cycle.
pub fn dependencies_in(cluster: &ClusterState, service: &Service, from: &RegionId) -> BTreeSet<ServiceId> {
    let mut dependencies = BTreeSet::new();
    let mut pending: Vec<&ServiceId> = service.manifest.depends_on.iter().collect();
    while let Some(id) = pending.pop() {
        let Some(other) = cluster.services.get(id) else { continue };
        if other.active == *from && dependencies.insert(id.clone()) {
            pending.extend(&other.manifest.depends_on);
        }
    }
    dependencies
}
