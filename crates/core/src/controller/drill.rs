//! When the mesh starts a drill. The drill itself is a procedure ([`crate::plan::workflow`]).

use crate::model::ids::ServiceId;
use crate::model::time::Timestamp;
use crate::state::{Fleet, Service, WAVE_SIZE};

pub use crate::manifest::drills::{DrillPolicy, Kind};
pub use crate::model::text::days;
pub use crate::policy::progress::timing::stay_time;
pub use crate::state::drill::{DRILLS_KEPT, Drill, Ended, Outcome, Stage};

/// The services whose manifest wants a drill now, with its kind and the end of its window. The service whose last drill
/// is oldest comes first.
pub fn scheduled(fleet: &Fleet, now: Timestamp) -> Vec<(ServiceId, Kind, Timestamp)> {
    let due = fleet.services.iter().filter_map(|(id, service)| {
        let policy = service.manifest.drills.as_ref().filter(|_| service.armed && service.drill().is_none())?;
        let closes = policy.window.as_ref()?.closes_after(now)?;
        let last = service.last_wanted_drill().map(|drill| drill.started_at);
        // No window is longer than the shortest `every`, a day. Counted to its end, a drill that began late in the last one does
        // not skip this one.
        let is_new = last.is_none_or(|last| closes.since(last) > policy.every);
        is_new.then(|| (last, (id.clone(), policy.kind, closes)))
    });
    let mut due: Vec<_> = due.collect();
    due.sort_by_key(|(last, _)| *last);
    due.into_iter().map(|(_, due)| due).collect()
}

/// May the mesh start another drill that moves a service? Manifests share a window, and while its databases follow, no other
/// region could take a service over (invariant BlastCap).
pub fn has_room(fleet: &Fleet) -> bool {
    let moving = fleet.services.values().filter_map(Service::drill).filter(|drill| drill.kind == Kind::Switchover);
    moving.count() < WAVE_SIZE
}
