//! Lowers the TTLs of a service's DNS names before a scheduled switchover, and restores them after it.

use std::time::Duration;

use crate::manifest::{Manifest, RecordData};
use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::run::Run;
use crate::state::{ClusterState, Service};

pub use crate::state::schedule::{ScheduledMove, TtlState};

/// How long before a scheduled switchover the TTLs are lowered: longer than almost any TTL.
pub const TTL_LEAD_TIME: Duration = Duration::from_secs(24 * 3600);
/// How long the TTLs stay low after any move, since people may want to go back.
pub const TTL_RESTORE_DELAY: Duration = Duration::from_secs(3600);

/// May resolvers keep any of its answers for longer than the policy wants before a move?
fn has_long_ttl(manifest: &Manifest, ttl_max: Duration) -> bool {
    let names = manifest.traffic.iter().filter(|record| record.routing.changes_records());
    names.flat_map(|record| record.active.values().flatten()).any(|set| match &set.data {
        RecordData::Values { ttl_seconds, .. } => u64::from(*ttl_seconds) > ttl_max.as_secs(),
        RecordData::Alias { .. } => false,
    })
}

/// The services whose TTLs are to go down now, or up again.
pub fn ttls_due(cluster: &ClusterState, now: Timestamp) -> Vec<(ServiceId, bool)> {
    let idle = cluster.services.iter().filter(|(_, service)| service.enabled && service.current_run.is_none());
    let desired = idle.map(|(id, service)| (id, service, needs_short_ttls(cluster, service, now)));
    desired
        .filter(|(_, service, short)| service.ttls.short != *short)
        .map(|(id, _, short)| (id.clone(), short))
        .collect()
}

fn needs_short_ttls(cluster: &ClusterState, service: &Service, now: Timestamp) -> bool {
    let Some(ttl_max) = service.manifest.policy.ttl_before_move else { return false };
    let is_upcoming =
        |scheduled: &ScheduledMove| scheduled.missed.is_none() && scheduled.at.since(now) <= TTL_LEAD_TIME;
    if service.scheduled.as_ref().is_some_and(is_upcoming) {
        return has_long_ttl(&service.manifest, ttl_max);
    }
    let moves = |run: &&Run| run.plan.service == service.manifest.service && run.plan.kind.moves();
    let is_recent = |run: &Run| run.ended_at.is_none_or(|ended| now.since(ended) < TTL_RESTORE_DELAY);
    service.ttls.short && cluster.runs.values().filter(moves).any(is_recent)
}

/// The services whose names have to be written, since nothing has done so with the TTLs that they are to have. Frozen ones wait: each
/// refused run would be a record of the audit.
pub fn pending_ttl_updates(cluster: &ClusterState, now: Timestamp) -> Vec<(ServiceId, RegionId)> {
    let idle = cluster.services.iter().filter(|(_, service)| service.enabled && service.current_run.is_none());
    idle.filter(|(id, service)| service.ttls.unwritten && cluster.active_freeze(id, now).is_none())
        .map(|(id, service)| (id.clone(), service.active.clone()))
        .collect()
}
