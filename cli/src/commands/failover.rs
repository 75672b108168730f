//! `failover` and `traffic init`: plan, ask, start wave by wave, watch.

use std::collections::BTreeSet;

use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::plan::PlanKind;
use mesh_core::state::run::{Approval, Run};
use serde_json::json;

use super::Context;
use super::follow::{FollowResult, exit_code, follow_move, reattach_hint};
use super::plan::{note_check_warnings, planned_json, render_plans, require_plans};
use crate::args::{self, FailoverArgs};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::{Mesh, Plans, RunOverrides, ServicePlan};
use crate::plan_file;
use crate::prompt::confirm;
use crate::render::{json, report};

pub async fn failover(context: &Context, args: &FailoverArgs) -> CommandResult {
    let mesh = context.mesh()?;
    let target = &args.target;
    let approvals: Vec<Approval> =
        args.approvals.iter().map(|path| crate::signing::load_approval(path)).collect::<Result<_, _>>()?;
    let services = target.services.all();
    let plans = match &args.plan {
        Some(path) => plan_file::load_of_kind(path, PlanKind::Failover, target.to.as_ref(), &services)?,
        None => mesh.plan(PlanKind::Failover, target.to.as_ref(), target.from.as_ref(), &services).await?,
    };
    require_plans(&plans, &services)?;
    let regions: BTreeSet<&str> = plans.planned.iter().map(|planned| planned.plan.to.as_str()).collect();
    let action = format!("fail over to {}", regions.into_iter().collect::<Vec<_>>().join(" and "));
    let overrides = RunOverrides { approvals: &approvals, freeze: args.override_freeze.as_deref() };
    let options = RunOptions { yes: args.yes, verbose: args.verbose, no_wait: args.no_wait, overrides };
    run_plans(context, &mesh, &plans, &action, &options).await
}

/// The options that the person gave on the command line.
pub(super) struct RunOptions<'a> {
    pub yes: bool,
    pub verbose: bool,
    pub no_wait: bool,
    pub overrides: RunOverrides<'a>,
}

impl RunOptions<'_> {
    pub(super) fn new(yes: bool) -> Self {
        Self { yes, verbose: false, no_wait: false, overrides: RunOverrides::default() }
    }
}

pub async fn procedure(context: &Context, args: &args::run::StartArgs) -> CommandResult {
    let mesh = context.mesh()?;
    let plans = mesh.plan_procedure(&args.service, &args.procedure).await?;
    require_plans(&plans, std::slice::from_ref(&args.service))?;
    let options = RunOptions { verbose: args.verbose, no_wait: args.no_wait, ..RunOptions::new(args.yes) };
    run_plans(context, &mesh, &plans, &format!("run {}", args.procedure), &options).await
}

pub async fn traffic_setup(context: &Context, services: &[ServiceId], yes: bool) -> CommandResult {
    let mesh = context.mesh()?;
    let plans = mesh.plan(PlanKind::TrafficSetup, None, None, services).await?;
    require_plans(&plans, services)?;
    run_plans(context, &mesh, &plans, "set up traffic records", &RunOptions::new(yes)).await
}

pub async fn traffic_repair(context: &Context, services: &[ServiceId], yes: bool) -> CommandResult {
    let mesh = context.mesh()?;
    let plans = mesh.plan(PlanKind::TrafficRepair, None, None, services).await?;
    require_plans(&plans, services)?;
    run_plans(context, &mesh, &plans, "point the records at the active region", &RunOptions::new(yes)).await
}

pub(super) async fn rejoin(
    context: &Context,
    region: &RegionId,
    services: &[ServiceId],
    options: &RunOptions<'_>,
) -> CommandResult {
    let mesh = context.mesh()?;
    let plans = mesh.plan(PlanKind::Rejoin, Some(region), None, services).await?;
    require_plans(&plans, services)?;
    let action = format!("rebuild the PostgreSQL servers of {region}");
    run_plans(context, &mesh, &plans, &action, options).await
}

pub(super) async fn run_plans(
    context: &Context,
    mesh: &Mesh,
    plans: &Plans,
    action: &str,
    options: &RunOptions<'_>,
) -> CommandResult {
    let output = &context.output;
    // The plan is for the person and goes to stderr, so it never mixes with `--json`.
    output.note(&render_plans(mesh, plans, options.verbose, output.style).await);
    if plans.planned.iter().any(|planned| planned.plan.kind == PlanKind::Switchover) {
        note_check_warnings(context, mesh, plans).await;
    }
    if plans.planned.iter().any(|planned| planned.existing_run.is_none()) {
        confirm_plans(plans, action, options.yes)?;
    }
    let waves: BTreeSet<u32> = plans.planned.iter().map(|planned| planned.wave).collect();
    let has_multiple_waves = waves.len() > 1;
    let mut finished_runs: Vec<Run> = Vec::new();
    for (wave, nth) in waves.iter().zip(1u32..) {
        let wave_plans: Vec<&ServicePlan> = plans.planned.iter().filter(|planned| planned.wave == *wave).collect();
        if has_multiple_waves {
            output.note(&format!("{} {nth} of {}", output.style.bold("wave"), waves.len()));
        }
        let runs = start(context, mesh, &wave_plans, &options.overrides).await?;
        if options.no_wait {
            return print_started(context, plans, *wave, &runs);
        }
        match follow_move(mesh, output, &runs).await? {
            FollowResult::Settled(settled) => finished_runs.extend(settled),
            FollowResult::Interrupted => return interrupted(context, plans, *wave),
        }
        if exit_code(&finished_runs) != Exit::Ok {
            break;
        }
    }
    finish(context, plans, &finished_runs)
}

pub(super) fn confirm_plans(plans: &Plans, action: &str, yes: bool) -> Result<(), Failure> {
    let names: Vec<&str> = plans.planned.iter().map(|planned| planned.plan.service.as_str()).collect();
    let (question, accepted) = match names.as_slice() {
        [name] => (format!("Type {name} or yes to {action}:"), vec!["yes", name]),
        many => (format!("Type yes to {action} ({} services):", many.len()), vec!["yes"]),
    };
    confirm(&question, &accepted, yes, action)
}

async fn start(
    context: &Context,
    mesh: &Mesh,
    planned: &[&ServicePlan],
    overrides: &RunOverrides<'_>,
) -> Result<Vec<RunId>, Failure> {
    let mut runs = Vec::new();
    for planned in planned {
        let started = match &planned.existing_run {
            Some(run) => Ok((run.clone(), true)),
            None => mesh.start_run(&planned.plan, &planned.hash, overrides).await,
        };
        let (run, existing) = started.map_err(|failure| with_started_runs(failure, &runs))?;
        let verb = if existing { "attached to" } else { "started" };
        context.output.note(&format!("{verb} {}", context.output.style.bold(run.as_str())));
        runs.push(run);
    }
    Ok(runs)
}

fn with_started_runs(mut failure: Failure, started: &[RunId]) -> Failure {
    if !started.is_empty() {
        let names: Vec<&str> = started.iter().map(RunId::as_str).collect();
        failure.details.push(format!("already running: {}", names.join(", ")));
    }
    failure
}

fn print_started(context: &Context, plans: &Plans, wave: u32, runs: &[RunId]) -> CommandResult {
    let pending = later_services(plans, wave);
    let value = json!({ "runs": runs, "not_started": pending });
    context.output.emit(&value, || {
        let lines: Vec<String> = runs.iter().map(RunId::to_string).collect();
        lines.join("\n")
    })?;
    print_pending_waves(context, &pending);
    context.output.note(&reattach_hint(runs));
    Ok(Exit::Ok)
}

fn interrupted(context: &Context, plans: &Plans, wave: u32) -> CommandResult {
    print_pending_waves(context, &later_services(plans, wave));
    Ok(Exit::Interrupted)
}

pub(super) fn later_services(plans: &Plans, wave: u32) -> Vec<ServiceId> {
    plans.planned.iter().filter(|planned| planned.wave > wave).map(|planned| planned.plan.service.clone()).collect()
}

fn print_pending_waves(context: &Context, pending: &[ServiceId]) {
    if !pending.is_empty() {
        let names: Vec<&str> = pending.iter().map(ServiceId::as_str).collect();
        context.output.note(&format!(
            "Later waves are not started: {}. Run the same command again once this wave is done.",
            names.join(", ")
        ));
    }
}

fn finish(context: &Context, plans: &Plans, finished_runs: &[Run]) -> CommandResult {
    let exit = exit_code(finished_runs);
    let not_started: Vec<&ServiceId> = plans
        .planned
        .iter()
        .map(|planned| &planned.plan.service)
        .filter(|service| !finished_runs.iter().any(|run| run.plan.service == **service))
        .collect();
    let value = json!({
        "ok": exit == Exit::Ok,
        "runs": finished_runs.iter().map(json::run).collect::<Vec<_>>(),
        "not_started": not_started,
        "skipped": planned_json(plans).get("skipped"),
    });
    context.output.emit(&value, || finished_runs.iter().map(report::summary).collect::<Vec<_>>().join("\n"))?;
    if !not_started.is_empty() {
        let names: Vec<&str> = not_started.iter().map(|service| service.as_str()).collect();
        context.output.note(&format!("not started, since an earlier wave is not done: {}", names.join(", ")));
    }
    Ok(exit)
}
