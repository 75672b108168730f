//! Lowers the TTLs of a service's names before a scheduled switchover, and restores them after it.

use std::time::Duration;

use crate::manifest::{Manifest, RecordData};
use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::run::Run;
use crate::state::{Fleet, Service};

pub use crate::state::schedule::{Scheduled, Ttls};

/// How long before a scheduled switchover the TTLs are lowered: longer than almost any TTL.
pub const TTLS_AHEAD: Duration = Duration::from_secs(24 * 3600);
/// How long the TTLs stay low after any move, since people may want to go back.
pub const TTLS_KEPT: Duration = Duration::from_secs(3600);

/// May resolvers keep any of its answers for longer than the policy wants before a move?
fn keeps_long(manifest: &Manifest, most: Duration) -> bool {
    let names = manifest.traffic.iter().filter(|record| record.steer.changes_records());
    names.flat_map(|record| record.active.values().flatten()).any(|set| match &set.data {
        RecordData::Values { ttl_seconds, .. } => u64::from(*ttl_seconds) > most.as_secs(),
        RecordData::Alias { .. } => false,
    })
}

/// The services whose TTLs are to go down now, or up again.
pub fn ttls_due(fleet: &Fleet, now: Timestamp) -> Vec<(ServiceId, bool)> {
    let free = fleet.services.iter().filter(|(_, service)| service.armed && service.current_run.is_none());
    let wanted = free.map(|(id, service)| (id, service, wants_short_ttls(fleet, service, now)));
    wanted
        .filter(|(_, service, short)| service.ttls.short != *short)
        .map(|(id, _, short)| (id.clone(), short))
        .collect()
}

fn wants_short_ttls(fleet: &Fleet, service: &Service, now: Timestamp) -> bool {
    let Some(most) = service.manifest.policy.ttl_before_move else { return false };
    let comes = |scheduled: &Scheduled| scheduled.missed.is_none() && scheduled.at.since(now) <= TTLS_AHEAD;
    if service.scheduled.as_ref().is_some_and(comes) {
        return keeps_long(&service.manifest, most);
    }
    let moves = |run: &&Run| run.plan.service == service.manifest.service && run.plan.kind.moves();
    let lately = |run: &Run| run.ended_at.is_none_or(|ended| now.since(ended) < TTLS_KEPT);
    service.ttls.short && fleet.runs.values().filter(moves).any(lately)
}

/// The services whose names have to be written, since nothing has done so with the TTLs that they are to have. Frozen ones wait: each
/// refused run would be a record of the audit.
pub fn unwritten(fleet: &Fleet, now: Timestamp) -> Vec<(ServiceId, RegionId)> {
    let free = fleet.services.iter().filter(|(_, service)| service.armed && service.current_run.is_none());
    free.filter(|(id, service)| service.ttls.unwritten && fleet.frozen(id, now).is_none())
        .map(|(id, service)| (id.clone(), service.active.clone()))
        .collect()
}
