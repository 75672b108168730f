//! `traffic shift`: changes the share of a service's clients that each destination gets, and shows the measured shares.

use mesh_core::diagnostics::Finding;
use mesh_core::model::ids::ServiceId;
use mesh_core::plan::shift::Shares;
use serde_json::json;

use super::Context;
use super::failover::{How, run_plans};
use super::plan::nothing_to_do;
use crate::args::shift::Shift;
use crate::doctor;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::{Despite, Mesh};

pub async fn shift(context: &Context, args: &Shift) -> Outcome {
    if args.shares.is_empty() {
        return show(context, &args.service).await;
    }
    let shares = Shares::new(args.shares.iter().cloned()).map_err(|error| Failure::usage(error.to_string()))?;
    let mesh = context.mesh()?;
    let plans = mesh.plan_shift(&args.service, &shares).await?;
    nothing_to_do(&plans, std::slice::from_ref(&args.service))?;
    let how = How { yes: args.yes, verbose: args.verbose, no_wait: args.no_wait, despite: Despite::default() };
    let ended = run_plans(context, &mesh, &plans, &format!("shift its traffic to {shares}"), &how).await?;
    if ended == Exit::Ok {
        let id = &args.service;
        context.output.note(&format!(
            "In ten minutes `meshctl traffic shift {id}` shows the share of requests that each destination gets."
        ));
    }
    Ok(ended)
}

/// The shares as they are set, and as load balancers count them.
async fn show(context: &Context, id: &ServiceId) -> Outcome {
    let mesh = context.mesh()?;
    let service = mesh.find_service(id).await?;
    let service = service.ok_or_else(|| Failure::refused(format!("no service {id}: see `meshctl status`")))?;
    let shares = service.shares_now();
    let found = measured(&mesh, id).await;
    let value = json!({
        "service": id, "shares": shares, "measured": found.iter().map(doctor::as_json).collect::<Vec<_>>(),
    });
    context.output.either(&value, || {
        let lines = found.iter().map(|finding| doctor::line(finding, context.output.paint));
        format!("{id}: {shares}\n{}", lines.collect::<String>())
    })?;
    Ok(Exit::Ok)
}

/// Measures the shares. Errors become findings, because this is shown beside other output.
pub async fn measured(mesh: &Mesh, id: &ServiceId) -> Vec<Finding> {
    match mesh.measure(id).await {
        Ok(answers) => doctor::of_survey(answers),
        Err(failure) => vec![Finding::unknown("requests", failure.message, failure.hint.unwrap_or_default())],
    }
}
