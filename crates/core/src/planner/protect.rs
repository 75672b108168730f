//! A region that was left becomes a standby again: each of its databases follows the active region's.

use super::{Builder, PlanError, finish};
use crate::kinds::writer::Past;
use crate::model::ids::{Generation, RegionId};
use crate::plan::{Plan, PlanKind, PredictedLoss};
use crate::state::{AuthorityState, Service, has_databases};

/// Makes the databases of `region` replicas of the active ones. The default is the region that the service left last.
pub fn plan_protect(service: &Service, region: Option<&RegionId>) -> Result<Plan, PlanError> {
    let manifest = &service.manifest;
    let region = match region {
        Some(region) => region,
        None => left_last(service)?,
    };
    check_not_writing(service, region)?;
    if !has_databases(service) {
        return Err(PlanError::NothingToProtect { service: manifest.service.clone() });
    }
    if let Some(unproven) = service.authority.get(region).filter(|authority| authority.state.is_unproven()) {
        return Err(PlanError::Unfit {
            reason: format!(
                "{region} is not proven closed since generation {}: it may still accept writes; `meshctl status {}` shows \
                 what closes it. If {region} is gone for good, `--in` names another region of the manifest",
                unproven.generation, manifest.service
            ),
        });
    }
    let mut builder = Builder { manifest, from: &service.active, to: region, target_is_new: false, steps: Vec::new() };
    let mut kept = lost_writes(service, region);
    let past = past(service, region);
    for writer in manifest.writers(&service.active, region).flatten() {
        let protection = writer.protect(&manifest.context(), past);
        builder.rebuild(&*writer, protection.steps)?;
        kept.extend(protection.warning);
    }
    builder.follow_again_by_itself()?;
    if builder.steps.is_empty() {
        let reason = format!("{} has no database in {region}: name a region that has one", manifest.service);
        return Err(PlanError::Unfit { reason });
    }
    finish(service, PlanKind::Protect, region, builder.steps, kept, PredictedLoss::Nothing)
}

/// The former primaries of `region` become replicas of the active region's, on their own hosts.
pub fn plan_rejoin(service: &Service, region: &RegionId) -> Result<Plan, PlanError> {
    check_not_writing(service, region)?;
    let manifest = &service.manifest;
    let mut builder = Builder { manifest, from: &service.active, to: region, target_is_new: false, steps: Vec::new() };
    let mut kept = lost_writes(service, region);
    for writer in manifest.writers(&service.active, region).flatten() {
        let Some(rejoin) = writer.rejoin(&manifest.context()) else { continue };
        builder.rebuild(&*writer, Some(rejoin))?;
        kept.extend(writer.protect(&manifest.context(), past(service, region)).warning);
    }
    if builder.steps.is_empty() {
        let reason = format!("{} has no postgresql in {region}: there is nothing to rejoin", manifest.service);
        return Err(PlanError::Unfit { reason });
    }
    finish(service, PlanKind::Rejoin, region, builder.steps, kept, PredictedLoss::Nothing)
}

/// A warning for each open entry of writes that only `region` has. No plan brings them back.
pub(super) fn lost_writes(service: &Service, region: &RegionId) -> Vec<String> {
    let open = service.unreconciled().filter(|left| left.region == *region);
    open.map(|left| {
        format!(
            "{region} may have accepted writes that {} lacks, and this plan does not bring them back: `meshctl \
             run resolve {}` shows where they are",
            service.active, left.run
        )
    })
    .collect()
}

fn past(service: &Service, region: &RegionId) -> Past {
    Past { has_written: service.authority.contains_key(region), left_at: left_at(service) }
}

/// Nothing is rebuilt in a region that writes.
fn check_not_writing(service: &Service, region: &RegionId) -> Result<(), PlanError> {
    let manifest = &service.manifest;
    let id = &manifest.service;
    if !manifest.regions.contains_key(region) {
        let known: Vec<&str> = manifest.regions.keys().map(RegionId::as_str).collect();
        let known = known.join(", ");
        return Err(PlanError::UnknownRegion { service: id.clone(), region: region.clone(), known });
    }
    if *region == service.active {
        return Err(PlanError::AlreadyActive { service: id.clone(), region: region.clone() });
    }
    if service.authority.get(region).is_some_and(|authority| authority.state == AuthorityState::Granted) {
        return Err(PlanError::Unfit { reason: format!("{region} has write authority: nothing is rebuilt there") });
    }
    Ok(())
}

fn left_last(service: &Service) -> Result<&RegionId, PlanError> {
    let others = || service.manifest.regions.keys().filter(|region| **region != service.active);
    let since = |region: &&RegionId| service.authority.get(*region).map(|authority| authority.generation);
    if let Some(left) = others().filter(|region| since(region).is_some()).max_by_key(since) {
        return Ok(left);
    }
    let mut others = others();
    match (others.next(), others.next()) {
        (Some(other), None) => Ok(other),
        (None, _) => Err(PlanError::Unfit { reason: format!("{} has no other region", service.manifest.service) }),
        (Some(one), Some(other)) => Err(PlanError::Unfit {
            reason: format!("there are several regions ({one}, {other}, …): name one with `--in`"),
        }),
    }
}

/// The generation at which the previous writer began to write. It is the same for every attempt and higher after each
/// move, so an instance that was set aside is found again and its name never collides.
fn left_at(service: &Service) -> Generation {
    let others = service.authority.iter().filter(|(region, _)| **region != service.active);
    others.map(|(_, authority)| authority.generation).max().unwrap_or_default()
}

#[cfg(test)]
mod tests;
