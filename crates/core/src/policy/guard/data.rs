//! Invariant NothingDestroyed: no step deletes or overwrites anything in a region that serves, or the only copy of a write.

use super::Decision;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::plan::shift::Shares;
use crate::policy::progress::other_runs::wanted;
use crate::state::alert::{DriftPhase, Kind};
use crate::state::run::Run;
use crate::state::{Fleet, Service};

/// Denies an effect on the active region, and on the region to which another run is moving the service.
pub(super) fn not_active(fleet: &Fleet, service: &Service, run: &Run, region: &RegionId) -> Decision {
    let id = &service.manifest.service;
    if service.active == *region {
        return Decision::Deny { reason: format!("{region} serves {id} now, and this step could destroy data there") };
    }
    let is_own = |other: &Run| other.id == run.id || wanted(run).any(|wanted| wanted.run == Some(&other.id));
    match fleet.moving(service).filter(|other| other.plan.to == *region && !is_own(other)) {
        Some(other) => Decision::Deny {
            reason: format!("run {} moves {id} to {region}, and this step could destroy data there", other.id),
        },
        None => Decision::Allow,
    }
}

/// Requires that no failover has left writes in the region that were never copied.
fn copied(service: &Service, region: &RegionId) -> Decision {
    service.unreplicated.get(region).map_or(Decision::Allow, |since| only_copy(service, region, *since))
}

pub(super) fn removable(fleet: &Fleet, service: &Service, run: &Run, region: &RegionId) -> Decision {
    let arrived = if *region == run.plan.from { in_target(service, run) } else { Decision::Allow };
    let unused = not_active(fleet, service, run, region).max(without_clients(fleet, service, region));
    unused.max(without_own_writes(fleet, service, region)).max(arrived)
}

fn without_clients(fleet: &Fleet, service: &Service, region: &RegionId) -> Decision {
    let (id, shares) = (&service.manifest.service, service.shares_now());
    let has_share = |shares: &Shares| shares.weight_in(&service.manifest, region) > 0;
    let has_drifted = |kind: Kind| service.open_alert(kind).is_some_and(|alert| !alert.is_in(DriftPhase::Corrected));
    let cause = if has_share(&shares) {
        format!("{region} serves clients of {id} ({shares})")
    } else if let Some(other) = fleet.changing(service).filter(|other| has_share(&other.plan.shares)) {
        format!("run {} sends clients of {id} to {region}", other.id)
    } else if [Kind::DnsDrift, Kind::SecondWriter, Kind::Unfenced].into_iter().any(has_drifted) {
        format!("somebody has changed a name or a fence of {id}, so clients may use {region} (`meshctl status {id}`)")
    } else {
        return Decision::Allow;
    };
    Decision::Deny { reason: format!("{cause}, and this step would remove that region") }
}

/// Lost writes of a database count too: their copy is kept in the same region. One person's `run resolve` does not give
/// them up.
pub(super) fn without_own_writes(fleet: &Fleet, service: &Service, region: &RegionId) -> Decision {
    match (copied(service, region), service.left_behind.iter().find(|lost| lost.region == *region)) {
        (Decision::Allow, Some(lost)) => {
            let began = fleet.runs.get(&lost.run).map(|failover| failover.started_at);
            only_copy(service, region, lost.closed_at.or(began).unwrap_or(service.applied_at))
        }
        (decision, _) => decision,
    }
}

/// A migration gives up its old region only while the service is in the new one.
pub(super) fn in_target(service: &Service, run: &Run) -> Decision {
    let (id, active, to) = (&service.manifest.service, &service.active, &run.plan.to);
    if active == to {
        return Decision::Allow;
    }
    Decision::Deny {
        reason: format!(
            "{active} serves {id} now, not {to}, so the migration cannot continue: `meshctl switchover {id} --to {to}` \
             moves it there again"
        ),
    }
}

fn only_copy(service: &Service, region: &RegionId, since: Timestamp) -> Decision {
    let reason = format!(
        "{region} may have writes of {} that {} lacks (recorded at {since}), and this step could destroy them",
        service.manifest.service, service.active
    );
    Decision::OnlyCopy { reason, region: region.clone(), since }
}
