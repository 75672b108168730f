//! `service delete`: takes a service out of the mesh.

use mesh_core::state::Service;
use serde_json::json;

use super::Context;
use super::arm::no_service;
use crate::args::first_hour::Disarm;
use crate::exit::Exit;
use crate::failure::Outcome;
use crate::prompt::confirm;

pub async fn remove(context: &Context, args: &Disarm) -> Outcome {
    let mesh = context.mesh()?;
    let id = &args.service;
    let service = mesh.find_service(id).await?.ok_or_else(|| no_service(id))?;
    context.output.note(&consequences(&service));
    confirm(&format!("Type {id} to remove it:"), &[id.as_str()], args.yes, "remove a service")?;
    mesh.remove_service(id).await?;
    context.output.either(&json!({ "service": id, "removed": true }), || {
        format!("{id} is removed. `meshctl run list {id}` still shows its runs.")
    })?;
    Ok(Exit::Ok)
}

fn consequences(service: &Service) -> String {
    let id = &service.manifest.service;
    format!(
        "{id} will no longer be probed, fenced or moved. Nothing outside is changed: it keeps running in {}, and its history stays.",
        service.active
    )
}
