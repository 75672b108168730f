//! `run resolve`: writes that a lost region accepted and that its successor does not have.

use mesh_core::model::ids::RunId;
use mesh_core::state::{LeftBehind, Service};
use serde_json::json;

use super::Context;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::render::status::View;
use crate::render::text;

/// Lists; closes an entry only with a note.
pub async fn reconcile(context: &Context, run: Option<&RunId>, note: Option<&str>) -> Outcome {
    let mesh = context.mesh()?;
    let (Some(run), Some(note)) = (run, note) else {
        let view = View::of(mesh.status(false).await?)?;
        let all = view.services.values();
        let entries: Vec<&LeftBehind> = match run {
            Some(run) => all.flat_map(|service| &service.left_behind).filter(|left| left.run == *run).collect(),
            None => all.flat_map(Service::unreconciled).collect(),
        };
        if let Some(run) = run.filter(|_| entries.is_empty()) {
            return Err(Failure::refused(format!("no entry of lost writes belongs to a run {run}"))
                .hint("`meshctl run resolve` without an argument lists all open entries, each with its run"));
        }
        context.output.either(&json!({ "left_behind": entries }), || listed(&entries, &view))?;
        return Ok(Exit::Ok);
    };
    if note.trim().is_empty() {
        return Err(Failure::usage("the note is empty").hint("state what was done with the writes: the audit keeps it"));
    }
    mesh.reconcile(run, note).await?;
    context.output.either(&json!({ "run": run, "reconciled": true }), || {
        format!("{run}: the writes that it left behind are marked as resolved")
    })?;
    Ok(Exit::Ok)
}

fn listed(entries: &[&LeftBehind], view: &View) -> String {
    let mut out = match entries {
        [] => "No failover has left unresolved writes behind.".to_owned(),
        entries => entries.iter().map(|left| text::left_behind_in_full(left)).collect::<Vec<String>>().join("\n"),
    };
    for (id, service) in &view.services {
        for (region, _) in service.unclosed() {
            out.push_str(&format!(
                "\n{region} may still accept writes of {id}: their amount is known once it is closed."
            ));
        }
    }
    out
}
