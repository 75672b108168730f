//! Makes a former active region a standby again: each of its databases replicates from the active region's.

use super::{Builder, PlanError, finish};
use crate::kinds::writer::RegionHistory;
use crate::model::ids::{Generation, RegionId};
use crate::plan::{Plan, PlanKind, PredictedLoss};
use crate::state::{AuthorityState, Service, has_databases};

/// Makes the databases of `region` replicas of the active ones. The default is the region that the service left last.
pub fn plan_reprotect(service: &Service, region: Option<&RegionId>) -> Result<Plan, PlanError> {
    let manifest = &service.manifest;
    let region = match region {
        Some(region) => region,
        None => previous_primary(service)?,
    };
    check_not_writing(service, region)?;
    if !has_databases(service) {
        return Err(PlanError::NothingToReprotect { service: manifest.service.clone() });
    }
    if let Some(unproven) = service.authority.get(region).filter(|authority| authority.state.is_unproven()) {
        return Err(PlanError::Invalid {
            reason: format!(
                "{region} is not proven fenced since generation {}: it may still accept writes; `meshctl \
                 status {}` shows how to fence it. If {region} is gone permanently, `--in` names another region \
                 of the manifest",
                unproven.generation, manifest.service
            ),
        });
    }
    let mut builder = Builder { manifest, from: &service.active, to: region, target_is_new: false, steps: Vec::new() };
    let mut warnings = lost_writes_warnings(service, region);
    let history = region_history(service, region);
    for writer in manifest.writers(&service.active, region).flatten() {
        let reprotect = writer.reprotect(&manifest.context(), history);
        builder.rebuild(&*writer, reprotect.steps)?;
        warnings.extend(reprotect.warning);
    }
    builder.repair_pools()?;
    builder.await_managed_replicas()?;
    if builder.steps.is_empty() {
        let reason = format!("{} has no database in {region}: name a region that has one", manifest.service);
        return Err(PlanError::Invalid { reason });
    }
    finish(service, PlanKind::Reprotect, region, builder.steps, warnings, PredictedLoss::Nothing)
}

/// The former primaries of `region` become replicas of the active region's, on their own hosts.
pub fn plan_rejoin(service: &Service, region: &RegionId) -> Result<Plan, PlanError> {
    check_not_writing(service, region)?;
    let manifest = &service.manifest;
    let mut builder = Builder { manifest, from: &service.active, to: region, target_is_new: false, steps: Vec::new() };
    let mut warnings = lost_writes_warnings(service, region);
    for writer in manifest.writers(&service.active, region).flatten() {
        let Some(rejoin) = writer.rejoin(&manifest.context()) else { continue };
        builder.rebuild(&*writer, Some(rejoin))?;
        warnings.extend(writer.reprotect(&manifest.context(), region_history(service, region)).warning);
    }
    if builder.steps.is_empty() {
        let reason = format!("{} has no postgresql in {region}: there is nothing to rejoin", manifest.service);
        return Err(PlanError::Invalid { reason });
    }
    builder.repair_pools()?;
    finish(service, PlanKind::Rejoin, region, builder.steps, warnings, PredictedLoss::Nothing)
}

/// A warning for each open entry of writes that only `region` has. No plan brings them back.
pub(super) fn lost_writes_warnings(service: &Service, region: &RegionId) -> Vec<String> {
    let unresolved = service.unresolved_lost_writes().filter(|lost| lost.region == *region);
    unresolved
        .map(|lost| {
            format!(
                "{region} may have accepted writes that {} lacks, and this plan does not bring them back: `meshctl \
             run resolve {}` shows where they are",
                service.active, lost.run
            )
        })
        .collect()
}

fn region_history(service: &Service, region: &RegionId) -> RegionHistory {
    RegionHistory {
        has_written: service.authority.contains_key(region),
        demoted_at: previous_writer_generation(service),
    }
}

/// Nothing is rebuilt in a region that writes.
fn check_not_writing(service: &Service, region: &RegionId) -> Result<(), PlanError> {
    let manifest = &service.manifest;
    let id = &manifest.service;
    if !manifest.regions.contains_key(region) {
        let available: Vec<&str> = manifest.regions.keys().map(RegionId::as_str).collect();
        let available = available.join(", ");
        return Err(PlanError::UnknownRegion { service: id.clone(), region: region.clone(), known: available });
    }
    if *region == service.active {
        return Err(PlanError::AlreadyActive { service: id.clone(), region: region.clone() });
    }
    if service.authority.get(region).is_some_and(|authority| authority.state == AuthorityState::Granted) {
        return Err(PlanError::Invalid { reason: format!("{region} has write authority: nothing is rebuilt there") });
    }
    Ok(())
}

fn previous_primary(service: &Service) -> Result<&RegionId, PlanError> {
    let others = || service.manifest.regions.keys().filter(|region| **region != service.active);
    let since = |region: &&RegionId| service.authority.get(*region).map(|authority| authority.generation);
    if let Some(previous) = others().filter(|region| since(region).is_some()).max_by_key(since) {
        return Ok(previous);
    }
    let mut others = others();
    match (others.next(), others.next()) {
        (Some(other), None) => Ok(other),
        (None, _) => Err(PlanError::Invalid { reason: format!("{} has no other region", service.manifest.service) }),
        (Some(first), Some(other)) => Err(PlanError::Invalid {
            reason: format!("there are several regions ({first}, {other}, …): name one with `--in`"),
        }),
    }
}

/// The generation at which the previous writer began to write. It is the same for every attempt and higher after each
/// move, so an instance that was renamed is found again and its name never collides.
fn previous_writer_generation(service: &Service) -> Generation {
    let others = service.authority.iter().filter(|(region, _)| **region != service.active);
    others.map(|(_, authority)| authority.generation).max().unwrap_or_default()
}

#[cfg(test)]
mod tests;
