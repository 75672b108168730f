//! `traffic shift`: changes the share of a service's clients that each destination gets, and shows the measured shares.

use mesh_core::diagnostics::Diagnostic;
use mesh_core::model::ids::ServiceId;
use mesh_core::plan::shift::Shares;
use serde_json::json;

use super::Context;
use super::failover::{RunOptions, run_plans};
use super::plan::require_plans;
use crate::args::shift::ShiftArgs;
use crate::doctor;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::{Mesh, RunOverrides};

pub async fn shift(context: &Context, args: &ShiftArgs) -> CommandResult {
    if args.shares.is_empty() {
        return show(context, &args.service).await;
    }
    let shares = Shares::new(args.shares.iter().cloned()).map_err(|error| Failure::usage(error.to_string()))?;
    let mesh = context.mesh()?;
    let plans = mesh.plan_shift(&args.service, &shares).await?;
    require_plans(&plans, std::slice::from_ref(&args.service))?;
    let options =
        RunOptions { yes: args.yes, verbose: args.verbose, no_wait: args.no_wait, overrides: RunOverrides::default() };
    let exit = run_plans(context, &mesh, &plans, &format!("shift its traffic to {shares}"), &options).await?;
    if exit == Exit::Ok {
        let id = &args.service;
        context.output.note(&format!(
            "In ten minutes `meshctl traffic shift {id}` shows the share of requests that each destination gets."
        ));
    }
    Ok(exit)
}

/// The shares as they are set, and as load balancers count them.
async fn show(context: &Context, id: &ServiceId) -> CommandResult {
    let mesh = context.mesh()?;
    let service = mesh.find_service(id).await?;
    let service = service.ok_or_else(|| Failure::refused(format!("no service {id}: see `meshctl status`")))?;
    let shares = service.current_shares();
    let measurements = measure_traffic(&mesh, id).await;
    let value = json!({
        "service": id, "shares": shares, "measured": measurements.iter().map(doctor::as_json).collect::<Vec<_>>(),
    });
    context.output.emit(&value, || {
        let lines = measurements.iter().map(|diagnostic| doctor::line(diagnostic, context.output.style));
        format!("{id}: {shares}\n{}", lines.collect::<String>())
    })?;
    Ok(Exit::Ok)
}

/// Measures the shares. Errors become findings, because this is shown beside other output.
pub async fn measure_traffic(mesh: &Mesh, id: &ServiceId) -> Vec<Diagnostic> {
    match mesh.measure_traffic(id).await {
        Ok(responses) => doctor::collect_diagnostics(responses),
        Err(failure) => vec![Diagnostic::unknown("requests", failure.message, failure.hint.unwrap_or_default())],
    }
}
