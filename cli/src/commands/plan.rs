//! `--show-plan`, `--save-plan` and `--dry-run`: what would happen, and what would stop it.

use std::path::Path;

use futures::future::join_all;
use mesh_core::model::ids::ServiceId;
use mesh_core::plan::{Plan, PlanKind};
use mesh_core::state::run::RunState;
use serde_json::{Value, json};

use super::Context;
use crate::args::{self, Away};
use crate::exit::Exit;
use crate::expected::{Expected, expected};
use crate::failure::{Failure, Outcome};
use crate::mesh::{Mesh, Plans};
use crate::output::Paint;
use crate::plan_file;
use crate::render::rehearsal::Forecast;
use crate::render::{json as shapes, plan as render, rehearsal};

/// With more services than this, earlier runs are not read, because a person is waiting for the plan.
const FORMER_MAX: usize = 16;
/// The number of earlier runs that are searched for a completed one.
const RUNS_LOOKED_AT: u32 = 20;

pub async fn failover(context: &Context, target: &Away, verbose: bool, save: Option<&Path>) -> Outcome {
    let mesh = context.mesh()?;
    let services = target.services.all();
    let plans = mesh.plan(PlanKind::Failover, target.to.as_ref(), target.from.as_ref(), &services).await?;
    nothing_to_do(&plans, &services)?;
    show(context, &mesh, &plans, verbose, save).await
}

pub(super) async fn show(context: &Context, mesh: &Mesh, plans: &Plans, verbose: bool, save: Option<&Path>) -> Outcome {
    if let Some(path) = save {
        plan_file::save(path, plans)?;
    }
    let shown = print_plans(mesh, plans, verbose, context.output.paint).await;
    context.output.either(&planned_json(plans), || shown)?;
    Ok(Exit::Ok)
}

/// Refuses when there is no plan, or no plan for a service that was named.
pub fn nothing_to_do(plans: &Plans, named: &[ServiceId]) -> Result<(), Failure> {
    let reasons = |wanted: &dyn Fn(&str) -> bool| -> Vec<String> {
        let skipped = plans.skipped.iter().filter(|skipped| wanted(&skipped.service));
        skipped.map(|skipped| format!("{}: {}", skipped.service, skipped.reason)).collect()
    };
    if plans.planned.is_empty() {
        return Err(Failure::refused("there is nothing to move")
            .details(reasons(&|_| true))
            .hint("`meshctl status` shows services, their regions and their runs"));
    }
    let left_out = reasons(&|service| named.iter().any(|name| name.as_str() == service));
    if left_out.is_empty() {
        return Ok(());
    }
    Err(Failure::refused("not every service that was named can move")
        .details(left_out)
        .hint("leave these services out, or fix what stops them"))
}

pub async fn print_plans(mesh: &Mesh, plans: &Plans, verbose: bool, paint: Paint) -> String {
    let waves = plans.planned.iter().map(|planned| planned.wave).max().unwrap_or(0);
    let several = plans.planned.iter().any(|planned| planned.wave != waves);
    let expected = expectations(mesh, plans).await;
    let mut out = String::new();
    let mut wave = None;
    for (planned, expected) in plans.planned.iter().zip(&expected) {
        if several && wave != Some(planned.wave) {
            out.push_str(&format!("{}\n", paint.bold(&format!("Wave {}", planned.wave.saturating_add(1)))));
        }
        wave = Some(planned.wave);
        out.push_str(&render::render(&planned.plan, &planned.hash, expected, verbose, paint));
        if let Some(run) = &planned.existing_run {
            out.push_str(&format!("{} {run} is doing this already\n", paint.yellow("note:")));
        }
    }
    for skipped in &plans.skipped {
        out.push_str(&format!("{} {}: {}\n", paint.yellow("left out:"), skipped.service, skipped.reason));
    }
    out
}

async fn expectations(mesh: &Mesh, plans: &Plans) -> Vec<Expected> {
    let looks = plans.planned.len() <= FORMER_MAX;
    let each = plans.planned.iter().map(|planned| async move {
        let former = if looks { former(mesh, &planned.plan).await } else { None };
        expected(&planned.plan, former.as_ref())
    });
    join_all(each).await
}

/// The last completed run of the same kind. Errors are ignored, because the time limits can be shown instead.
async fn former(mesh: &Mesh, plan: &Plan) -> Option<mesh_core::state::run::Run> {
    let runs = mesh.runs_without_workflows(&plan.service, RUNS_LOOKED_AT).await.ok()?;
    let done = runs.iter().find(|run| run.state == RunState::Done.name() && run.kind == plan.what())?;
    mesh.run(&done.run.parse().ok()?).await.ok()
}

pub fn planned_json(plans: &Plans) -> Value {
    let planned = plans.planned.iter().map(|planned| {
        let mut value = shapes::plan(&planned.plan, &planned.hash);
        if let Value::Object(fields) = &mut value {
            fields.insert("wave".to_owned(), json!(planned.wave));
            fields.insert("existing_run".to_owned(), json!(planned.existing_run));
        }
        value
    });
    let skipped = plans.skipped.iter().map(|skipped| json!({ "service": skipped.service, "reason": skipped.reason }));
    json!({ "plans": planned.collect::<Vec<_>>(), "skipped": skipped.collect::<Vec<_>>() })
}

pub async fn dry_run(context: &Context, target: &Away, verbose: bool) -> Outcome {
    let mesh = context.mesh()?;
    let wanted = target.services.all();
    let plans = mesh.plan(PlanKind::Failover, target.to.as_ref(), target.from.as_ref(), &wanted).await?;
    nothing_to_do(&plans, &wanted)?;
    rehearse(context, &mesh, &plans, verbose, "failover").await
}

pub async fn dry_run_procedure(context: &Context, args: &args::run::Start) -> Outcome {
    let mesh = context.mesh()?;
    let plans = mesh.plan_procedure(&args.service, &args.procedure).await?;
    nothing_to_do(&plans, std::slice::from_ref(&args.service))?;
    rehearse(context, &mesh, &plans, args.verbose, "procedure").await
}

pub(super) async fn rehearse(context: &Context, mesh: &Mesh, plans: &Plans, verbose: bool, what: &str) -> Outcome {
    dry_run_before(context, mesh, plans, verbose, what, None).await
}

/// `later`: what follows the plans, and cannot be checked until they have run.
pub(super) async fn dry_run_before(
    context: &Context,
    mesh: &Mesh,
    plans: &Plans,
    verbose: bool,
    what: &str,
    later: Option<&str>,
) -> Outcome {
    let mut unchecked: Vec<&str> = Vec::new();
    let mut services = Vec::new();
    let mut text = String::new();
    let mut worst = Forecast::Goes;
    for planned in &plans.planned {
        let mut checks = mesh.check(&planned.plan).await?;
        let mut not_checked = rehearsal::premature(&planned.plan, &checks);
        checks.retain(|check| !not_checked.iter().any(|step| *step == check.step));
        not_checked.extend(rehearsal::unchecked(&planned.plan).into_iter().chain(later));
        unchecked.extend(not_checked.iter().copied());
        let forecast = rehearsal::forecast(&planned.plan, &checks);
        worst = worst.max(forecast);
        text.push_str(&rehearsal::render(&planned.plan, &checks, verbose, context.output.paint));
        services.push(json!({
            "service": planned.plan.service,
            "plan_hash": planned.hash,
            "would_stop": forecast == Forecast::Stops,
            "leaves_silent_region": forecast == Forecast::LeavesSilent,
            "not_checked": not_checked,
            "steps": checks.iter().map(|check| json!({
                "step": check.step, "verdict": rehearsal::verdict_name(check.verdict), "detail": check.detail, "agent": check.agent,
            })).collect::<Vec<_>>(),
        }));
    }
    text.push_str(&match worst {
        Forecast::Goes if unchecked.is_empty() => format!("\nNothing would stop this {what} now.\n"),
        Forecast::Goes => format!(
            "\nNo check found anything that would stop this {what} now. Not checked: {}.\n",
            unchecked.join(", ")
        ),
        Forecast::LeavesSilent => {
            "\nThe old region does not answer. That does not stop the failover: it closes the region by its lease, or \
             asks two people to accept the loss of its last writes.\n"
                .to_owned()
        }
        Forecast::Stops if unchecked.is_empty() => format!("\nThis {what} would be stopped.\n"),
        Forecast::Stops => format!("\nThis {what} would be stopped. Not checked: {}.\n", unchecked.join(", ")),
    });
    let stopped = worst == Forecast::Stops;
    context.output.either(&json!({ "would_stop": stopped, "services": services }), || text)?;
    Ok(if stopped { Exit::Refused } else { Exit::Ok })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_service_that_is_left_out_is_an_error() {
        let skipped = crate::mesh::Skipped { service: "maip".to_owned(), reason: "is active there already".to_owned() };
        let plans = Plans { planned: Vec::new(), skipped: vec![skipped] };
        let failure = nothing_to_do(&plans, &[]).expect_err("nothing to move");
        assert_eq!(failure.exit, Exit::Refused);
        assert_eq!(failure.details, ["maip: is active there already"]);
    }
}
