//! `status`, of the mesh or of one service.

use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_proto::v1;

use super::Context;
use crate::doctor::coordinators;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::output::TextStyle;
use crate::render::status as render;

pub async fn status(context: &Context, stale: bool) -> CommandResult {
    let status = context.mesh()?.status(stale).await?;
    let warning = ca_expiry_warning(&status, context.output.style);
    let view = render::MeshStatus::from_proto(status)?;
    context.output.emit(&view.json(), || warning + &render::render(&view, context.output.style))?;
    Ok(Exit::Ok)
}

pub async fn service(context: &Context, id: &ServiceId, stale: bool) -> CommandResult {
    let status = context.mesh()?.status(stale).await?;
    let warning = ca_expiry_warning(&status, context.output.style);
    let view = render::MeshStatus::from_proto(status)?;
    let Some(service) = view.services.get(id) else {
        return Err(Failure::refused(format!("there is no service {id}"))
            .hint("`meshctl status` lists the services; `meshctl apply FILE` adds one"));
    };
    context.output.emit(&view.service(id), || warning + &render::service(&view, service, context.output.style))?;
    Ok(Exit::Ok)
}

/// The warning that the issuing CA expires soon; empty before that.
fn ca_expiry_warning(status: &v1::GetStatusResponse, style: TextStyle) -> String {
    let diagnostic = coordinators::check_ca_expiry("certificates", Timestamp::from_millis(status.now), status);
    diagnostic
        .map(|diagnostic| format!("{} {}\n  {}\n\n", style.yellow("WARNING:"), diagnostic.text, diagnostic.remediation))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_warns_weeks_before_the_issuing_ca_expires() {
        const DAY_MS: u64 = 86_400_000;
        let warning = |days: u64| {
            let status = v1::GetStatusResponse { now: DAY_MS, ca_until: (1 + days) * DAY_MS, ..Default::default() };
            ca_expiry_warning(&status, TextStyle::PLAIN)
        };
        assert_eq!(warning(90), "");
        assert!(warning(30).starts_with("WARNING: the issuing CA") && warning(30).contains("meshctl admin pki renew"));
    }
}
