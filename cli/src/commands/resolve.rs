//! `run resolve`: writes that a lost region accepted and that its successor does not have.

use mesh_core::model::ids::RunId;
use mesh_core::state::{LostWrites, Service};
use serde_json::json;

use super::Context;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::render::status::MeshStatus;
use crate::render::text;

/// Lists lost writes. With a note, resolves those of one run.
pub async fn resolve(context: &Context, run: Option<&RunId>, note: Option<&str>) -> CommandResult {
    let mesh = context.mesh()?;
    let (Some(run), Some(note)) = (run, note) else {
        let view = MeshStatus::from_proto(mesh.status(false).await?)?;
        let services = view.services.values();
        let entries: Vec<&LostWrites> = match run {
            Some(run) => services.flat_map(|service| &service.lost_writes).filter(|entry| entry.run == *run).collect(),
            None => services.flat_map(Service::unresolved_lost_writes).collect(),
        };
        if let Some(run) = run.filter(|_| entries.is_empty()) {
            return Err(Failure::refused(format!("no entry of lost writes belongs to a run {run}"))
                .hint("`meshctl run resolve` without an argument lists all open entries, each with its run"));
        }
        context.output.emit(&json!({ "lost_writes": entries }), || render_entries(&entries, &view))?;
        return Ok(Exit::Ok);
    };
    if note.trim().is_empty() {
        return Err(Failure::usage("the note is empty").hint("state what was done with the writes: the audit keeps it"));
    }
    mesh.resolve_lost_writes(run, note).await?;
    context
        .output
        .emit(&json!({ "run": run, "resolved": true }), || format!("{run}: its lost writes are marked as resolved"))?;
    Ok(Exit::Ok)
}

fn render_entries(entries: &[&LostWrites], view: &MeshStatus) -> String {
    let mut out = match entries {
        [] => "No failover has unresolved lost writes.".to_owned(),
        entries => entries.iter().map(|entry| text::lost_writes_details(entry)).collect::<Vec<String>>().join("\n"),
    };
    for (id, service) in &view.services {
        let former = service.authority.keys().filter(|it| **it != service.active && !service.rejoined.contains(*it));
        for region in former.filter(|_| service.manifest.is_synchronous()) {
            out.push_str(&format!(
                "\n{region} is not checked for unconfirmed commits of {id}: `meshctl service reprotect {id} --in {region}` \
                 keeps and lists them."
            ));
        }
        for (region, _) in service.unfenced_regions() {
            out.push_str(&format!(
                "\n{region} may still accept writes of {id}: their amount is known once it is fenced."
            ));
        }
    }
    out
}
