//! When the mesh starts a drill. The drill itself is a procedure ([`crate::plan::workflow`]).

use crate::model::ids::ServiceId;
use crate::model::time::Timestamp;
use crate::state::{ClusterState, Service, WAVE_SIZE};

pub use crate::manifest::drills::{DrillKind, DrillPolicy};
pub use crate::model::text::format_days;
pub use crate::policy::progress::timing::drill_soak_time;
pub use crate::state::drill::{DRILLS_KEPT, Drill, DrillEnd, DrillOutcome, DrillStage};

/// The services whose manifest wants a drill now, with its kind and the end of its window. The service whose last drill
/// is oldest comes first.
pub fn scheduled(cluster: &ClusterState, now: Timestamp) -> Vec<(ServiceId, DrillKind, Timestamp)> {
    let due = cluster.services.iter().filter_map(|(id, service)| {
        let policy = service.manifest.drills.as_ref().filter(|_| service.enabled && service.drill().is_none())?;
        let window_end = policy.window.as_ref()?.end_if_open(now)?;
        let last = service.last_required_drill().map(|drill| drill.started_at);
        // No window is longer than the shortest `every`, a day. Counted to its end, a drill that began late in the last one does
        // not skip this one.
        let is_new = last.is_none_or(|last| window_end.since(last) > policy.every);
        is_new.then(|| (last, (id.clone(), policy.kind, window_end)))
    });
    let mut due: Vec<_> = due.collect();
    due.sort_by_key(|(last, _)| *last);
    due.into_iter().map(|(_, due)| due).collect()
}

/// Whether the mesh may start another drill that moves a service. Manifests share a window, and a service has no
/// standby while its replicas are rebuilt (invariant BlastCap).
pub fn has_capacity(cluster: &ClusterState) -> bool {
    let moving =
        cluster.services.values().filter_map(Service::drill).filter(|drill| drill.kind == DrillKind::Switchover);
    moving.count() < WAVE_SIZE
}
