//! `import`: drafts a manifest from what the agents find. It does not prompt, and sends only the survey request.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use mesh_core::diagnostics::{Answer, Inventory};
use mesh_core::model::ids::{RegionId, ServiceId};
use serde_json::json;

use super::Context;
use crate::args::first_hour::Import;
use crate::draft::{Draft, Place, Seen, draft, is_exchanged, place};
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::Surveyed;

pub async fn import(context: &Context, args: &Import) -> Outcome {
    let service = &args.service;
    let mesh = context.mesh()?;
    if mesh.find_service(service).await?.is_some() {
        context.output.note(&format!(
            "note: {service} is already stored; `meshctl apply` of this draft would make it its next version"
        ));
    }
    let (mut inventories, silent) = found(mesh.discover(&[], service).await?);
    for line in &silent {
        context.output.note(&format!("{} {line}", context.output.paint.yellow("not seen:")));
    }
    let place = match (&args.primary, &args.standby) {
        (Some(primary), Some(standby)) => given(service, primary, standby, &inventories)?,
        _ => place(service, &inventories).map_err(|error| {
            Failure::refused(error.to_string())
                .details(silent.clone())
                .hint("name them: --primary REGION --standby REGION")
        })?,
    };
    // One region reads Route 53 for all; a witness's role may be of an account or partition without the zones.
    if inventories.values().all(|inventory| inventory.zones.seen().is_empty()) {
        let (again, _) = found(mesh.discover(std::slice::from_ref(&place.primary), service).await?);
        inventories.extend(again);
    }
    let named = args.resource.iter().cloned().collect();
    let drafted = draft(&Seen { service, named: &named, inventories: &inventories, place: &place });
    write(context, args, service, &place, &drafted)
}

fn found(answers: Vec<Surveyed>) -> (BTreeMap<RegionId, Inventory>, Vec<String>) {
    let (mut inventories, mut silent) = (BTreeMap::new(), Vec::new());
    for Surveyed { region, agent, answer } in answers {
        match (answer, RegionId::new(region.as_str())) {
            (Ok(Answer::Inventory(inventory)), Ok(region)) => {
                inventories.insert(region, *inventory);
            }
            (Err(reason), _) => silent.push(format!("{region}: {reason}")),
            (Ok(_), _) => silent.push(format!("{region}: {agent} sent an answer that does not match the request")),
        }
    }
    (inventories, silent)
}

fn given(
    service: &ServiceId,
    primary: &RegionId,
    standby: &RegionId,
    inventories: &BTreeMap<RegionId, Inventory>,
) -> Result<Place, Failure> {
    if primary == standby {
        return Err(Failure::usage("--primary and --standby name the same region"));
    }
    for region in [primary, standby] {
        if !inventories.contains_key(region) {
            return Err(Failure::refused(format!("no agent of {region} reported what exists there"))
                .hint("`meshctl doctor` shows which agents are connected"));
        }
    }
    let place = Place { primary: primary.clone(), standby: standby.clone() };
    if is_exchanged(service, &place, inventories) {
        let text = format!("the databases of {service} replicate from {standby} to {primary}, not from {primary}");
        return Err(Failure::refused(text).hint(format!("swap them: --primary {standby} --standby {primary}")));
    }
    Ok(place)
}

/// Writes the draft, but never overwrites a file, which a person may have edited.
pub(super) fn save(path: &Path, yaml: &str) -> Result<(), Failure> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "`io::ErrorKind` is open-ended")]
    let refuse = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => Failure::usage(format!("{} exists already", path.display()))
            .hint("name another file with --file, or delete this one first, in case somebody has edited it"),
        _ => Failure::file(path, "write", &error),
    };
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).open(path).map_err(refuse)?;
    file.write_all(yaml.as_bytes()).map_err(refuse)
}

fn write(context: &Context, args: &Import, service: &ServiceId, place: &Place, drafted: &Draft) -> Outcome {
    let Draft { yaml, blanks } = drafted;
    if let Some(path) = &args.output {
        save(path, yaml)?;
    }
    let value = json!({
        "service": service, "primary": place.primary, "standby": place.standby, "blanks": blanks,
        "file": args.output, "manifest": yaml,
    });
    context.output.either(&value, || match &args.output {
        None => yaml.clone(),
        Some(path) => format!(
            "{}: {service} in {}, standby in {}; {blanks} blanks to fill\nnext: meshctl validate -f {}",
            path.display(),
            place.primary,
            place.standby,
            path.display()
        ),
    })?;
    Ok(Exit::Ok)
}
