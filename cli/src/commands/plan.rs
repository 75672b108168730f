//! `--show-plan`, `--save-plan` and `--dry-run`: what would happen, and what would stop it.

use std::collections::BTreeSet;
use std::path::Path;

use futures::future::join_all;
use mesh_core::model::ids::ServiceId;
use mesh_core::plan::{Action, Plan, PlanKind, ResourceStep};
use mesh_core::state::run::RunState;
use serde_json::{Value, json};

use super::Context;
use crate::args::{self, FailoverTarget};
use crate::estimate::{DurationEstimate, estimate_duration};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::{Mesh, Plans, ServicePlan};
use crate::output::TextStyle;
use crate::plan_file;
use crate::render::preflight::PreflightOutcome;
use crate::render::{json as shapes, plan as render, preflight};

/// With more services than this, earlier runs are not read, because a person is waiting for the plan.
const ESTIMATED_SERVICES_MAX: usize = 16;
/// The number of earlier runs that are searched for a completed one.
const RUN_SEARCH_LIMIT: u32 = 20;

pub async fn failover(context: &Context, target: &FailoverTarget, verbose: bool, save: Option<&Path>) -> CommandResult {
    let mesh = context.mesh()?;
    let services = target.services.all();
    let plans = mesh.plan(PlanKind::Failover, target.to.as_ref(), target.from.as_ref(), &services).await?;
    require_plans(&plans, &services)?;
    show(context, &mesh, &plans, verbose, save).await
}

pub(super) async fn show(
    context: &Context,
    mesh: &Mesh,
    plans: &Plans,
    verbose: bool,
    save: Option<&Path>,
) -> CommandResult {
    if let Some(path) = save {
        plan_file::save(path, plans)?;
    }
    let rendered = render_plans(mesh, plans, verbose, context.output.style).await;
    context.output.emit(&planned_json(plans), || rendered)?;
    note_check_warnings(context, mesh, plans).await;
    Ok(Exit::Ok)
}

/// Refuses when there is no plan, or no plan for a service that was named.
pub fn require_plans(plans: &Plans, requested: &[ServiceId]) -> Result<(), Failure> {
    let reasons = |selected: &dyn Fn(&str) -> bool| -> Vec<String> {
        let skipped = plans.skipped.iter().filter(|skipped| selected(&skipped.service));
        skipped.map(|skipped| format!("{}: {}", skipped.service, skipped.reason)).collect()
    };
    if plans.planned.is_empty() {
        return Err(Failure::refused("there is nothing to move")
            .details(reasons(&|_| true))
            .hint("`meshctl status` shows services, their regions and their runs"));
    }
    let omitted = reasons(&|service| requested.iter().any(|name| name.as_str() == service));
    if omitted.is_empty() {
        return Ok(());
    }
    Err(Failure::refused("not every service that was named can move")
        .details(omitted)
        .hint("omit these services, or fix what blocks them"))
}

pub async fn render_plans(mesh: &Mesh, plans: &Plans, verbose: bool, style: TextStyle) -> String {
    let waves = plans.planned.iter().map(|planned| planned.wave).max().unwrap_or(0);
    let has_multiple_waves = plans.planned.iter().any(|planned| planned.wave != waves);
    let estimate = estimate_durations(mesh, plans).await;
    let mut out = String::new();
    let mut wave = None;
    for (planned, estimate) in plans.planned.iter().zip(&estimate) {
        if has_multiple_waves && wave != Some(planned.wave) {
            out.push_str(&format!("{}\n", style.bold(&format!("Wave {}", planned.wave.saturating_add(1)))));
        }
        wave = Some(planned.wave);
        out.push_str(&render::render(&planned.plan, &planned.hash, estimate, verbose, style));
        if let Some(run) = &planned.existing_run {
            out.push_str(&format!("{} {run} is doing this already\n", style.yellow("note:")));
        }
    }
    for skipped in &plans.skipped {
        out.push_str(&format!("{} {}: {}\n", style.yellow("skipped:"), skipped.service, skipped.reason));
    }
    out
}

/// Prints what the preflight checks of planned PostgreSQL moves warn of: only the servers know what is attached to them.
/// A failover never waits for this.
pub(super) async fn note_check_warnings(context: &Context, mesh: &Mesh, plans: &Plans) {
    for planned in &plans.planned {
        if !has_checks_to_show(planned) {
            continue;
        }
        let warnings: BTreeSet<String> = match mesh.check(&planned.plan).await {
            Ok(checks) => checks.iter().flat_map(|check| mesh_view::text::warnings(&check.detail)).collect(),
            Err(failure) => BTreeSet::from([format!("the preflight checks did not run: {}", failure.message)]),
        };
        for warning in warnings {
            let label = context.output.style.yellow("warning:");
            context.output.note(&format!("{label} {}: {warning}", planned.plan.service));
        }
    }
}

fn has_checks_to_show(planned: &ServicePlan) -> bool {
    planned.existing_run.is_none()
        && matches!(planned.plan.kind, PlanKind::Switchover | PlanKind::Reprotect)
        && planned.plan.steps.iter().any(|step| matches!(step.action, Action::Resource(ResourceStep::Postgresql(_))))
}

async fn estimate_durations(mesh: &Mesh, plans: &Plans) -> Vec<DurationEstimate> {
    let reads_history = plans.planned.len() <= ESTIMATED_SERVICES_MAX;
    let estimates = plans.planned.iter().map(|planned| async move {
        let previous = if reads_history { last_completed_run(mesh, &planned.plan).await } else { None };
        estimate_duration(&planned.plan, previous.as_ref())
    });
    join_all(estimates).await
}

/// The last completed run of the same kind. Errors are ignored, because the time limits can be shown instead.
async fn last_completed_run(mesh: &Mesh, plan: &Plan) -> Option<mesh_core::state::run::Run> {
    let runs = mesh.runs_without_workflows(&plan.service, RUN_SEARCH_LIMIT).await.ok()?;
    let done = runs.iter().find(|run| run.state == RunState::Done.name() && run.kind == plan.label())?;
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

pub async fn dry_run(context: &Context, target: &FailoverTarget, verbose: bool) -> CommandResult {
    let mesh = context.mesh()?;
    let selected = target.services.all();
    let plans = mesh.plan(PlanKind::Failover, target.to.as_ref(), target.from.as_ref(), &selected).await?;
    require_plans(&plans, &selected)?;
    run_preflight(context, &mesh, &plans, verbose, "failover").await
}

pub async fn dry_run_procedure(context: &Context, args: &args::run::StartArgs) -> CommandResult {
    let mesh = context.mesh()?;
    let plans = mesh.plan_procedure(&args.service, &args.procedure).await?;
    require_plans(&plans, std::slice::from_ref(&args.service))?;
    run_preflight(context, &mesh, &plans, args.verbose, "procedure").await
}

pub(super) async fn run_preflight(
    context: &Context,
    mesh: &Mesh,
    plans: &Plans,
    verbose: bool,
    operation: &str,
) -> CommandResult {
    dry_run_before(context, mesh, plans, verbose, operation, None).await
}

/// `later`: what follows the plans, and cannot be checked until they have run.
pub(super) async fn dry_run_before(
    context: &Context,
    mesh: &Mesh,
    plans: &Plans,
    verbose: bool,
    operation: &str,
    later: Option<&str>,
) -> CommandResult {
    let mut unchecked: Vec<&str> = Vec::new();
    let mut services = Vec::new();
    let mut text = String::new();
    let mut worst = PreflightOutcome::Passes;
    for planned in &plans.planned {
        let mut checks = mesh.check(&planned.plan).await?;
        let mut not_checked = preflight::premature(&planned.plan, &checks);
        checks.retain(|check| !not_checked.iter().any(|step| *step == check.step));
        not_checked.extend(preflight::unchecked(&planned.plan).into_iter().chain(later));
        unchecked.extend(not_checked.iter().copied());
        let forecast = preflight::forecast(&planned.plan, &checks);
        worst = worst.max(forecast);
        text.push_str(&preflight::render(&planned.plan, &checks, verbose, context.output.style));
        services.push(json!({
            "service": planned.plan.service,
            "plan_hash": planned.hash,
            "would_stop": forecast == PreflightOutcome::Blocked,
            "leaves_silent_region": forecast == PreflightOutcome::SourceUnreachable,
            "not_checked": not_checked,
            "steps": checks.iter().map(|check| json!({
                "step": check.step, "result": preflight::result_name(check.result), "detail": check.detail, "agent": check.agent,
            })).collect::<Vec<_>>(),
        }));
    }
    text.push_str(&match worst {
        PreflightOutcome::Passes if unchecked.is_empty() => format!("\nNothing would block this {operation} now.\n"),
        PreflightOutcome::Passes => format!(
            "\nNo check found anything that would block this {operation} now. Not checked: {}.\n",
            unchecked.join(", ")
        ),
        PreflightOutcome::SourceUnreachable => {
            "\nThe old region does not answer. That does not block the failover: it fences the region by lease \
             expiry, or requests a data-loss approval from two people.\n"
                .to_owned()
        }
        PreflightOutcome::Blocked if unchecked.is_empty() => format!("\nThis {operation} would be blocked.\n"),
        PreflightOutcome::Blocked => {
            format!("\nThis {operation} would be blocked. Not checked: {}.\n", unchecked.join(", "))
        }
    });
    let is_blocked = worst == PreflightOutcome::Blocked;
    context.output.emit(&json!({ "would_stop": is_blocked, "services": services }), || text)?;
    Ok(if is_blocked { Exit::Refused } else { Exit::Ok })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_service_that_is_left_out_is_an_error() {
        let skipped =
            crate::mesh::SkippedService { service: "shop".to_owned(), reason: "is active there already".to_owned() };
        let plans = Plans { planned: Vec::new(), skipped: vec![skipped] };
        let failure = require_plans(&plans, &[]).expect_err("nothing to move");
        assert_eq!(failure.exit, Exit::Refused);
        assert_eq!(failure.details, ["shop: is active there already"]);
    }
}
