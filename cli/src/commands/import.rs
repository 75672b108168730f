//! `import`: drafts a manifest from discovered resources. It does not prompt, and sends only the discovery request.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use mesh_core::diagnostics::{DiagnosticResponse, Inventory};
use mesh_core::model::ids::{RegionId, ServiceId};
use serde_json::json;

use super::Context;
use crate::args::onboarding::ImportArgs;
use crate::draft::{Draft, DraftInput, RegionPair, draft, infer_regions, is_swapped};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::AgentResponse;

pub async fn import(context: &Context, args: &ImportArgs) -> CommandResult {
    let service = &args.service;
    let mesh = context.mesh()?;
    if mesh.find_service(service).await?.is_some() {
        context.output.note(&format!(
            "note: {service} is already stored; `meshctl apply` of this draft would make it its next version"
        ));
    }
    let (mut inventories, errors) = collect_inventories(mesh.discover(&[], service).await?);
    for line in &errors {
        context.output.note(&format!("{} {line}", context.output.style.yellow("not discovered:")));
    }
    require_aws(&inventories)?;
    let regions = match (&args.primary, &args.standby) {
        (Some(primary), Some(standby)) => validate_regions(service, primary, standby, &inventories)?,
        _ => infer_regions(service, &inventories).map_err(|error| {
            Failure::refused(error.to_string())
                .details(errors.clone())
                .hint("name them: --primary REGION --standby REGION")
        })?,
    };
    // One region reads Route 53 for all; a witness's role may be of an account or partition without the zones.
    if inventories.values().all(|inventory| inventory.zones.items().is_empty()) {
        let (zone_inventories, _) =
            collect_inventories(mesh.discover(std::slice::from_ref(&regions.primary), service).await?);
        inventories.extend(zone_inventories);
    }
    let explicit = args.resource.iter().cloned().collect();
    let manifest_draft =
        draft(&DraftInput { service, explicit: &explicit, inventories: &inventories, regions: &regions });
    write(context, args, service, &regions, &manifest_draft)
}

fn collect_inventories(responses: Vec<AgentResponse>) -> (BTreeMap<RegionId, Inventory>, Vec<String>) {
    let (mut inventories, mut errors) = (BTreeMap::new(), Vec::new());
    for AgentResponse { region, agent, result } in responses {
        match (result, RegionId::new(region.as_str())) {
            (Ok(DiagnosticResponse::Inventory(inventory)), Ok(region)) => {
                inventories.insert(region, *inventory);
            }
            (Err(reason), _) => errors.push(format!("{region}: {reason}")),
            (Ok(_), _) => errors.push(format!("{region}: {agent} sent an answer that does not match the request")),
        }
    }
    (inventories, errors)
}

/// Without credentials every listing fails for the same reason, and a draft would contain only errors.
fn require_aws(inventories: &BTreeMap<RegionId, Inventory>) -> Result<(), Failure> {
    let has_access = |inventory: &Inventory| !inventory.account.is_empty() || inventory.databases.gap().is_none();
    if inventories.is_empty() || inventories.values().any(has_access) {
        return Ok(());
    }
    let gaps = inventories.values().filter_map(|inventory| inventory.gaps.last());
    let reasons: Vec<String> = gaps.take(1).map(|gap| gap.text.clone()).collect();
    Err(Failure::refused("`import` discovers only AWS resources, and no agent can call AWS")
        .details(reasons)
        .hint("give the agents credentials; for a service without AWS, start from examples/postgres.yaml"))
}

fn validate_regions(
    service: &ServiceId,
    primary: &RegionId,
    standby: &RegionId,
    inventories: &BTreeMap<RegionId, Inventory>,
) -> Result<RegionPair, Failure> {
    if primary == standby {
        return Err(Failure::usage("--primary and --standby name the same region"));
    }
    for region in [primary, standby] {
        if !inventories.contains_key(region) {
            return Err(Failure::refused(format!("no agent of {region} reported its resources"))
                .hint("`meshctl doctor` shows which agents are connected"));
        }
    }
    let regions = RegionPair { primary: primary.clone(), standby: standby.clone() };
    if is_swapped(service, &regions, inventories) {
        let text = format!("the databases of {service} replicate from {standby} to {primary}, not from {primary}");
        return Err(Failure::refused(text).hint(format!("swap them: --primary {standby} --standby {primary}")));
    }
    Ok(regions)
}

/// Writes the draft, but never overwrites a file, which a person may have edited.
pub(super) fn save(path: &Path, yaml: &str) -> Result<(), Failure> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "`io::ErrorKind` is open-ended")]
    let to_failure = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => Failure::usage(format!("{} exists already", path.display()))
            .hint("name another file with --file, or delete this one first, in case somebody has edited it"),
        _ => Failure::file(path, "write", &error),
    };
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).open(path).map_err(to_failure)?;
    file.write_all(yaml.as_bytes()).map_err(to_failure)
}

fn write(
    context: &Context,
    args: &ImportArgs,
    service: &ServiceId,
    regions: &RegionPair,
    manifest_draft: &Draft,
) -> CommandResult {
    let Draft { yaml, placeholders } = manifest_draft;
    if let Some(path) = &args.output {
        save(path, yaml)?;
    }
    let value = json!({
        "service": service, "primary": regions.primary, "standby": regions.standby, "placeholders": placeholders,
        "file": args.output, "manifest": yaml,
    });
    context.output.emit(&value, || match &args.output {
        None => yaml.clone(),
        Some(path) => format!(
            "{}: {service} in {}, standby in {}; {placeholders} placeholders to fill\nnext: meshctl validate -f \
             {}",
            path.display(),
            regions.primary,
            regions.standby,
            path.display()
        ),
    })?;
    Ok(Exit::Ok)
}
