//! `service delete`: takes a service out of the mesh.

use mesh_core::state::Service;
use serde_json::json;

use super::Context;
use super::enable::service_not_found;
use crate::args::onboarding::ServiceArgs;
use crate::exit::Exit;
use crate::failure::CommandResult;
use crate::prompt::confirm;

pub async fn remove(context: &Context, args: &ServiceArgs) -> CommandResult {
    let mesh = context.mesh()?;
    let id = &args.service;
    let service = mesh.find_service(id).await?.ok_or_else(|| service_not_found(id))?;
    context.output.note(&consequences(&service));
    confirm(&format!("Type {id} to delete it:"), &[id.as_str()], args.yes, "delete a service")?;
    mesh.remove_service(id).await?;
    context.output.emit(&json!({ "service": id, "removed": true }), || {
        format!("{id} is deleted. `meshctl run list {id}` still shows its runs.")
    })?;
    Ok(Exit::Ok)
}

fn consequences(service: &Service) -> String {
    let id = &service.manifest.service;
    format!(
        "{id} will no longer be probed, fenced or moved. Its resources are not changed: it keeps running in {}, \
         and its history stays.",
        service.active
    )
}
