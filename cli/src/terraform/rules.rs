//! Decides whether a plan could undo a failover. The kinds declare what is protected.
//!
//! A saved plan may be older than the last failover. So the active region never follows from the plan, and a change that
//! depends on it is refused while it is unknown. Messages contain no values of the plan, which can be secrets.

use std::collections::BTreeSet;
use std::fmt;

use mesh_core::kinds::ResourceKind;
use mesh_core::kinds::terraform::TerraformResource;
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::state::Service;
use serde::Serialize;

use super::plan::{Action, Plan, ResourceChange, is_unset};

pub struct ProtectedService {
    pub id: ServiceId,
    pub resources: Vec<TerraformResource>,
    /// The region that has all traffic, or why none is known.
    active: Result<RegionId, &'static str>,
    /// The standbys without writes that the active region lacks.
    removable: BTreeSet<RegionId>,
}

#[derive(Debug, Serialize)]
pub struct Violation {
    pub address: String,
    pub service: ServiceId,
    /// The name in the manifest.
    pub resource: String,
    pub reason: String,
}

/// The violations of all resources, except those at the `allowed` addresses.
pub fn check(plan: &Plan, services: &[ProtectedService], allowed: &[String]) -> Vec<Violation> {
    let changes = plan.resources.iter().filter(|change| !allowed.contains(&change.address));
    changes.flat_map(|change| services.iter().flat_map(|service| service.violations(change))).collect()
}

impl ProtectedService {
    pub fn from_manifest(manifest: &Manifest, active: Option<&RegionId>) -> Self {
        Self::new(manifest, active.cloned().ok_or("the active region is unknown without --active"))
    }

    pub fn from_state(service: &Service) -> Self {
        let active = if service.unconfirmed {
            Err("the active region is not confirmed")
        } else if service.current_run.is_some() {
            Err("a run of the service has not ended")
        } else if !service.shares.is_empty() {
            Err("the traffic is shifted")
        } else {
            Ok(service.active.clone())
        };
        let mut protected = Self::new(&service.manifest, active);
        let lost_writes = service.lost_writes.iter().map(|writes| &writes.region);
        for region in lost_writes.chain(service.fence_runs.keys()).chain(service.unreplicated.keys()) {
            protected.removable.remove(region);
        }
        protected
    }

    pub fn owns(&self, change: &ResourceChange) -> bool {
        self.resources.iter().any(|resource| change.may_be(resource))
    }

    fn new(manifest: &Manifest, active: Result<RegionId, &'static str>) -> Self {
        let resources = manifest.resources.iter().flat_map(|resource| resource.kind.terraform());
        let throttles = manifest.throttles().flat_map(|throttle| throttle.terraform());
        let resources = resources.chain(throttles).chain(manifest.traffic.iter().flat_map(ResourceKind::terraform));
        let standbys = manifest.regions.keys().filter(|region| active.as_ref().is_ok_and(|active| active != *region));
        let removable = standbys.cloned().collect();
        Self { id: manifest.service.clone(), resources: resources.collect(), active, removable }
    }

    fn violations(&self, change: &ResourceChange) -> Vec<Violation> {
        let resources = self.resources.iter().filter(|resource| change.may_be(resource));
        let violations = resources.flat_map(|resource| {
            self.reasons(resource, change).into_iter().map(|reason| Violation {
                address: change.address.clone(),
                service: self.id.clone(),
                resource: resource.name.clone(),
                reason,
            })
        });
        violations.collect()
    }

    fn reasons(&self, resource: &TerraformResource, change: &ResourceChange) -> Vec<String> {
        if !change.has(Action::Update) {
            return Vec::from_iter(self.check_deletion(resource, change).or_else(|| check_creation(resource, change)));
        }
        let reasons = check_attributes(resource, change);
        if reasons.is_empty() { Vec::from_iter(self.check_rewrite(resource, change)) } else { reasons }
    }

    fn check_deletion(&self, resource: &TerraformResource, change: &ResourceChange) -> Option<String> {
        let hazard =
            resource.rules.on_delete.filter(|_| change.has(Action::Delete) && change.before().may_be(resource))?;
        let verb = if change.has(Action::Create) { "replaces" } else { "deletes" };
        if change.before().retained_name(resource).is_some() {
            return Some(format!("{verb} the former primary, which may have writes that its successor lacks"));
        }
        match (&resource.region, &self.active) {
            (Some(region), _) if self.removable.contains(region) => {
                let changes_id = change.has(Action::Create) && !change.after().may_be(resource);
                changes_id.then(|| "replaces it with a resource that the manifest does not name".to_owned())
            }
            (Some(region), Ok(active)) if region != active => {
                Some(format!("{verb} it, but {region} may have writes that {active} lacks"))
            }
            (Some(_), Err(why)) => Some(format!("{verb} it, and {why}. This could {hazard}")),
            (Some(_), Ok(_)) | (None, _) => Some(format!("{verb} it. This could {hazard}")),
        }
    }

    fn check_rewrite(&self, resource: &TerraformResource, change: &ResourceChange) -> Option<String> {
        let rewrites = resource.rewrites.as_ref()?;
        let why = match &self.active {
            Ok(active) if rewrites.get(active).into_iter().flatten().any(|values| change.after().includes(values)) => {
                return None;
            }
            Ok(active) => format!("they are not those of the active region, {active}. The plan may be stale"),
            Err(why) => (*why).to_owned(),
        };
        Some(format!("also writes its unchanged values, and {why}"))
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, service, resource, reason } = self;
        write!(formatter, "{address} ({resource} of {service}): the plan {reason}")
    }
}

fn check_creation(resource: &TerraformResource, change: &ResourceChange) -> Option<String> {
    let after = change.after();
    let hazard = resource.rules.on_create.filter(|_| change.has(Action::Create) && after.may_be(resource))?;
    let source = resource.rules.replica_attribute.and_then(|attribute| after.get(attribute));
    if source.is_some_and(|source| !is_unset(source)) {
        return None;
    }
    Some(match resource.selectors.first().filter(|name| after.get(name.attribute).is_none()) {
        Some(name) => format!("may create it, since `{}` is unknown until apply. This could {hazard}", name.attribute),
        None => format!("creates it. This could {hazard}"),
    })
}

fn check_attributes(resource: &TerraformResource, change: &ResourceChange) -> Vec<String> {
    let reasons = resource.rules.protected.iter().filter_map(|(attribute, hazard)| {
        match change.before().get(attribute).zip(change.after().get(attribute)) {
            Some((before, after)) if before == after || (is_unset(before) && is_unset(after)) => None,
            Some(_) => Some(format!("changes `{attribute}`. This could {hazard}")),
            None => Some(format!("sets `{attribute}` to a value that is unknown until apply. This could {hazard}")),
        }
    });
    reasons.collect()
}
