//! `status`, of the mesh or of one service.

use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_proto::v1;

use super::Context;
use crate::doctor::coordinators;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::output::Paint;
use crate::render::status as render;

pub async fn status(context: &Context, stale: bool) -> Outcome {
    let status = context.mesh()?.status(stale).await?;
    let warning = certificates(&status, context.output.paint);
    let view = render::View::of(status)?;
    context.output.either(&view.json(), || warning + &render::render(&view, context.output.paint))?;
    Ok(Exit::Ok)
}

pub async fn service(context: &Context, id: &ServiceId, stale: bool) -> Outcome {
    let status = context.mesh()?.status(stale).await?;
    let warning = certificates(&status, context.output.paint);
    let view = render::View::of(status)?;
    let Some(service) = view.services.get(id) else {
        return Err(Failure::refused(format!("there is no service {id}"))
            .hint("`meshctl status` lists the services; `meshctl apply FILE` adds one"));
    };
    context.output.either(&view.service(id), || warning + &render::service(&view, service, context.output.paint))?;
    Ok(Exit::Ok)
}

/// The warning that the issuing authority ends soon; empty before that.
fn certificates(status: &v1::GetStatusResponse, paint: Paint) -> String {
    let found = coordinators::authority("certificates", Timestamp::from_millis(status.now), status);
    found.map(|found| format!("{} {}\n  {}\n\n", paint.yellow("WARNING:"), found.text, found.mend)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_warns_weeks_before_the_issuing_authority_ends() {
        const DAY_MS: u64 = 86_400_000;
        let shown = |days: u64| {
            let status =
                v1::GetStatusResponse { now: DAY_MS, authority_until: (1 + days) * DAY_MS, ..Default::default() };
            certificates(&status, Paint::PLAIN)
        };
        assert_eq!(shown(90), "");
        assert!(shown(30).starts_with("WARNING: the authority") && shown(30).contains("meshctl admin pki renew"));
    }
}
