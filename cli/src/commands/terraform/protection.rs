//! Reads the plan and the services for `check-plan`, `blocks` and the check of `apply`.

use std::fs::File;
use std::path::Path;

use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::state::Service;
use mesh_view::decode_required;
use serde_json::json;

use crate::args::terraform::{ManifestSource, RuleArgs};
use crate::commands::{Context, manifest};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::profile;
use crate::terraform::blocks::Blocks;
use crate::terraform::plan::Plan;
use crate::terraform::rules::{self, ProtectedService};

const HINT: &str = "add the blocks that `meshctl tools terraform blocks` prints, and plan again; \
                    --allow ADDRESS accepts an intended change";

pub async fn check_plan(context: &Context, path: &Path, args: &RuleArgs) -> CommandResult {
    let plan = read_plan(path)?;
    let services = require_services(load_services(context, &args.source, args.active.as_ref()).await?)?;
    let violations = rules::check(&plan, &services, &args.allow);
    let owned = plan.resources.iter().filter(|change| services.iter().any(|service| service.owns(change)));
    let matched: Vec<&String> = owned.map(|change| &change.address).collect();
    let value = json!({ "ok": violations.is_empty(), "matched": matched, "violations": violations });
    context.output.emit(&value, || match violations.is_empty() {
        true => {
            format!("the plan passes; resources of the services in it: {} of {}", matched.len(), plan.resources.len())
        }
        false => violations.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"),
    })?;
    if violations.is_empty() {
        return Ok(Exit::Ok);
    }
    context.output.note(&format!("Do not apply this plan: {HINT}"));
    Ok(Exit::Failed)
}

pub async fn print_blocks(context: &Context, plan: Option<&Path>, source: &ManifestSource) -> CommandResult {
    let plan = plan.map(read_plan).transpose()?.unwrap_or_default();
    let blocks = Blocks::new(&require_services(load_services(context, source, None).await?)?, &plan);
    context.output.emit(&blocks, || blocks.hcl())?;
    Ok(Exit::Ok)
}

/// Whether `apply` has manifests to check against. It also works without a mesh.
pub fn is_configured(context: &Context, source: &ManifestSource) -> bool {
    !source.file.is_empty()
        || !source.service.is_empty()
        || context.profile.is_some()
        || profile::default_path().is_some_and(|path| path.exists())
}

pub async fn require_safe(context: &Context, plan: &Plan, args: &RuleArgs) -> Result<(), Failure> {
    let services = load_services(context, &args.source, args.active.as_ref()).await?;
    let violations = rules::check(plan, &services, &args.allow);
    if violations.is_empty() {
        return Ok(());
    }
    let details = violations.iter().map(ToString::to_string).collect();
    Err(Failure::refused("the plan changes what the mesh manages; nothing was applied").details(details).hint(HINT))
}

fn read_plan(path: &Path) -> Result<Plan, Failure> {
    let plan = match path.as_os_str() == "-" {
        true => Plan::parse(std::io::stdin()),
        false => Plan::parse(File::open(path).map_err(|error| Failure::file(path, "read", &error))?),
    };
    plan.map_err(|error| {
        Failure::usage(format!("cannot use {}: {error}", path.display()))
            .hint("run `terraform plan -out=PLAN`, and give the output of `terraform show -json PLAN`")
    })
}

fn require_services(services: Vec<ProtectedService>) -> Result<Vec<ProtectedService>, Failure> {
    if services.is_empty() {
        return Err(Failure::refused("the mesh has no services").hint("give their manifests with --file"));
    }
    Ok(services)
}

async fn load_services(
    context: &Context,
    source: &ManifestSource,
    active: Option<&RegionId>,
) -> Result<Vec<ProtectedService>, Failure> {
    if !source.file.is_empty() {
        return source.file.iter().map(|path| read_service(path, active)).collect();
    }
    fetch_services(context, &source.service).await.map_err(|mut failure| {
        failure.details.push("--file MANIFEST works without the mesh".to_owned());
        failure
    })
}

fn read_service(path: &Path, active: Option<&RegionId>) -> Result<ProtectedService, Failure> {
    let (manifest, _) = manifest::load(path)?;
    if let Some(region) = active.filter(|region| !manifest.regions.contains_key(*region)) {
        return Err(Failure::usage(format!("--active: {region} is not a region of {}", manifest.service)));
    }
    Ok(ProtectedService::from_manifest(&manifest, active))
}

/// All services, if none is selected.
async fn fetch_services(context: &Context, selected: &[ServiceId]) -> Result<Vec<ProtectedService>, Failure> {
    let mut services = Vec::new();
    for status in context.mesh()?.status(false).await?.services {
        let service: Service = decode_required(status.entity, "service").map_err(Failure::invalid_response)?;
        if selected.is_empty() || selected.contains(&service.manifest.service) {
            services.push(ProtectedService::from_state(&service));
        }
    }
    match selected.iter().find(|id| services.iter().all(|service| service.id != **id)) {
        Some(id) => Err(Failure::refused(format!("the mesh has no service {id}: see `meshctl status`"))),
        None => Ok(services),
    }
}
