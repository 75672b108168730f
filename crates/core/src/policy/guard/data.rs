//! Invariant NothingDestroyed: no step deletes or overwrites anything in a region that serves, or the only copy of a write.

use super::GuardDecision;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::plan::shift::Shares;
use crate::policy::progress::child_runs::child_run_steps;
use crate::state::alert::{AlertKind, DriftPhase};
use crate::state::run::Run;
use crate::state::{ClusterState, Service};

/// Denies an effect on the active region, and on the region to which another run is moving the service.
pub(super) fn require_inactive(
    cluster: &ClusterState,
    service: &Service,
    run: &Run,
    region: &RegionId,
) -> GuardDecision {
    let id = &service.manifest.service;
    if service.active == *region {
        return GuardDecision::Deny {
            reason: format!("{region} serves {id} now, and this step could destroy data there"),
        };
    }
    let is_own = |other: &Run| other.id == run.id || child_run_steps(run).any(|child| child.run == Some(&other.id));
    match cluster.moving_run(service).filter(|other| other.plan.to == *region && !is_own(other)) {
        Some(other) => GuardDecision::Deny {
            reason: format!("run {} moves {id} to {region}, and this step could destroy data there", other.id),
        },
        None => GuardDecision::Allow,
    }
}

/// Requires that no failover has left writes in the region that were never copied.
fn require_replicated(service: &Service, region: &RegionId) -> GuardDecision {
    service.unreplicated.get(region).map_or(GuardDecision::Allow, |since| only_copy(service, region, *since))
}

pub(super) fn require_removable(
    cluster: &ClusterState,
    service: &Service,
    run: &Run,
    region: &RegionId,
) -> GuardDecision {
    let in_target =
        if *region == run.plan.from { require_active_in_target(service, run) } else { GuardDecision::Allow };
    let unused = require_inactive(cluster, service, run, region).max(require_no_clients(cluster, service, region));
    unused.max(require_no_lost_writes(cluster, service, region)).max(in_target)
}

fn require_no_clients(cluster: &ClusterState, service: &Service, region: &RegionId) -> GuardDecision {
    let (id, shares) = (&service.manifest.service, service.current_shares());
    let has_share = |shares: &Shares| shares.weight_in(&service.manifest, region) > 0;
    let has_drifted =
        |kind: AlertKind| service.open_alert(kind).is_some_and(|alert| !alert.is_in_phase(DriftPhase::Corrected));
    let cause = if has_share(&shares) {
        format!("{region} serves clients of {id} ({shares})")
    } else if let Some(other) = cluster.mutating_run(service).filter(|other| has_share(&other.plan.shares)) {
        format!("run {} sends clients of {id} to {region}", other.id)
    } else if [AlertKind::DnsDrift, AlertKind::SecondWriter, AlertKind::FenceDrift].into_iter().any(has_drifted) {
        format!(
            "somebody has changed a DNS record or a fence of {id}, so clients may use {region} (`meshctl status \
         {id}`)"
        )
    } else {
        return GuardDecision::Allow;
    };
    GuardDecision::Deny { reason: format!("{cause}, and this step would remove that region") }
}

/// Lost writes of a database count too: their copy is kept in the same region. One person's `run resolve` does not
/// discard them.
pub(super) fn require_no_lost_writes(cluster: &ClusterState, service: &Service, region: &RegionId) -> GuardDecision {
    match (require_replicated(service, region), service.lost_writes.iter().find(|lost| lost.region == *region)) {
        (GuardDecision::Allow, Some(lost)) => {
            let started_at = cluster.runs.get(&lost.run).map(|failover| failover.started_at);
            only_copy(service, region, lost.fenced_at.or(started_at).unwrap_or(service.applied_at))
        }
        (decision, _) => decision,
    }
}

/// A migration gives up its old region only while the service is in the new one.
pub(super) fn require_active_in_target(service: &Service, run: &Run) -> GuardDecision {
    let (id, active, to) = (&service.manifest.service, &service.active, &run.plan.to);
    if active == to {
        return GuardDecision::Allow;
    }
    GuardDecision::Deny {
        reason: format!(
            "{active} serves {id} now, not {to}, so the migration cannot continue: `meshctl switchover {id} --to {to}` \
             moves it there again"
        ),
    }
}

fn only_copy(service: &Service, region: &RegionId, since: Timestamp) -> GuardDecision {
    let reason = format!(
        "{region} may have writes of {} that {} lacks (recorded at {since}), and this step could destroy them",
        service.manifest.service, service.active
    );
    GuardDecision::OnlyCopy { reason, region: region.clone(), since }
}
