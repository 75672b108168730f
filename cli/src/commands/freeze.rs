//! `freeze`, `unfreeze`, `service reset-cooldown`.

use std::time::Duration;

use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::duration_millis;
use mesh_core::state::Freeze;
use serde_json::json;

use super::Context;
use crate::exit::Exit;
use crate::failure::CommandResult;
use crate::mesh::FreezeResult;
use crate::render::status::MeshStatus;
use crate::render::text;

pub async fn freeze(context: &Context, service: Option<&ServiceId>, duration: Duration, reason: &str) -> CommandResult {
    let result = context.mesh()?.freeze(service, duration, reason).await?;
    let value = json!({
        "service": service,
        "until": result.until,
        "halted": result.halted,
        "unacknowledged": result.unacknowledged,
        "silent_after_ms": duration_millis(result.silent_after),
    });
    context.output.emit(&value, || render_freeze(service, &result))?;
    Ok(Exit::Ok)
}

fn render_freeze(service: Option<&ServiceId>, result: &FreezeResult) -> String {
    let scope = service.map_or_else(|| "every service".to_owned(), ToString::to_string);
    let unfreeze_command =
        service.map_or_else(|| "meshctl unfreeze".to_owned(), |service| format!("meshctl unfreeze {service}"));
    let mut out =
        format!("{scope}: nothing is changed until {}; `{unfreeze_command}` ends it", text::time(result.until));
    if !result.halted.is_empty() {
        out.push_str(&format!("\nstopped: {}", result.halted.join(", ")));
    }
    if !result.unacknowledged.is_empty() {
        out.push_str(&format!(
            "\nnot yet confirmed by {}: for up to {}, a change may still be sent, and a command that has started may \
             still finish.",
            result.unacknowledged.join(", "),
            text::duration(result.silent_after)
        ));
    }
    out
}

pub async fn unfreeze(context: &Context, service: Option<&ServiceId>) -> CommandResult {
    let mesh = context.mesh()?;
    mesh.unfreeze(service).await?;
    // The freeze has ended, even if the status with the other freezes cannot be read.
    let view = mesh.status(false).await.ok().and_then(|status| MeshStatus::from_proto(status).ok());
    let remaining = view.map(|view| remaining_freezes(&view, service)).unwrap_or_default();
    context.output.emit(&json!({ "service": service, "frozen": false, "still_frozen": remaining }), || {
        let scope = service.map_or_else(|| "the mesh".to_owned(), ToString::to_string);
        let line = |remaining: &String| format!("\n{remaining}");
        format!("{scope}: no longer frozen{}", remaining.iter().map(line).collect::<String>())
    })?;
    Ok(Exit::Ok)
}

/// The other freezes that still apply after this one ended, each with the command that ends it.
fn remaining_freezes(view: &MeshStatus, ended: Option<&ServiceId>) -> Vec<String> {
    let active = |freeze: &Option<Freeze>| freeze.clone().filter(|freeze| freeze.until > view.now);
    let describe = |scope: &str, freeze: &Freeze, unfreeze_command: &str| {
        format!(
            "{scope} is still frozen until {}: {}; `{unfreeze_command}` ends that",
            text::time(freeze.until),
            freeze.reason
        )
    };
    if ended.is_some() {
        return active(&view.freeze)
            .iter()
            .map(|freeze| describe("every service", freeze, "meshctl unfreeze"))
            .collect();
    }
    let service_freezes = view.services.iter().filter_map(|(id, service)| Some((id, active(&service.freeze)?)));
    service_freezes.map(|(id, freeze)| describe(id.as_str(), &freeze, &format!("meshctl unfreeze {id}"))).collect()
}

pub async fn reset_cooldown(context: &Context, service: &ServiceId) -> CommandResult {
    context.mesh()?.reset_cooldown(service).await?;
    context.output.emit(&json!({ "service": service, "acknowledged": true }), || {
        format!("{service}: its cooldown is over; `meshctl why {service}` shows what would happen now")
    })?;
    Ok(Exit::Ok)
}
