//! `reprotect`, `switchover`, and `failback`, which combines them.

use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::PlanKind;
use mesh_core::plan::workflow::{MOVE, Workflow};
use mesh_core::state::run::{ExecutionState, Run, RunState};
use mesh_core::state::{self, Service};
use serde_json::json;

use super::Context;
use super::failover::{RunOptions, confirm_plans, later_services, run_plans};
use super::follow::{FollowResult, exit_code, follow, follow_workflow};
use super::plan::{dry_run_before, note_check_warnings, render_plans, require_plans, run_preflight, show};
use crate::args::switchover::{FailbackArgs, ReprotectArgs, SwitchoverArgs};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::{Mesh, Plans, RunControl, RunOverrides};
use crate::plan_file;
use crate::prompt::confirm;
use crate::render::preflight::{self, PreflightOutcome};
use crate::render::status::MeshStatus;
use crate::render::text;
use crate::schedule::ScheduleTime;
use crate::signing::load_approval;

pub async fn reprotect(context: &Context, args: &ReprotectArgs) -> CommandResult {
    let options = RunOptions { no_wait: args.no_wait, verbose: args.verbose, ..RunOptions::new(args.yes) };
    if let Some(region) = args.region.as_ref().filter(|_| args.postgresql_only) {
        return super::failover::rejoin(context, region, &args.services, &options).await;
    }
    let [id] = args.services.as_slice() else { return Err(Failure::usage("reprotect one service at a time")) };
    let mesh = context.mesh()?;
    let service = get_service(&mesh, id).await?;
    if !state::has_databases(&service) {
        return print_no_op(context, id, "has no database that needs a replica, so there is nothing to reprotect");
    }
    if !args.no_wait && !wait_until_fenced(context, &mesh, &service, args.region.as_ref()).await? {
        return Ok(Exit::Interrupted);
    }
    let services = [id.clone()];
    let plans = mesh.plan(PlanKind::Reprotect, args.region.as_ref(), None, &services).await?;
    require_plans(&plans, &services)?;
    run_plans(context, &mesh, &plans, "make the region a standby again", &options).await
}

pub async fn switchover(context: &Context, args: &SwitchoverArgs) -> CommandResult {
    let mesh = context.mesh()?;
    let services = args.target.services.all();
    let target = &args.target;
    if args.at == Some(ScheduleTime::Never) {
        return cancel(context, &mesh, &services, &target.to).await;
    }
    let plans = match &args.plan {
        Some(path) => plan_file::load_of_kind(path, PlanKind::Switchover, Some(&target.to), &services)?,
        None => mesh.plan(PlanKind::Switchover, Some(&target.to), target.from.as_ref(), &services).await?,
    };
    require_plans(&plans, &services)?;
    if args.dry_run {
        return run_preflight(context, &mesh, &plans, args.verbose, "switchover").await;
    }
    if args.save_plan.is_some() {
        return show(context, &mesh, &plans, args.verbose, args.save_plan.as_deref()).await;
    }
    if let Some(when) = &args.at {
        return schedule(context, &mesh, &plans, when, args.verbose, args.yes).await;
    }
    let approvals = args.approvals.iter().map(|path| load_approval(path)).collect::<Result<Vec<_>, _>>()?;
    let overrides = RunOverrides { approvals: &approvals, freeze: args.override_freeze.as_deref() };
    let options = RunOptions { yes: args.yes, verbose: args.verbose, no_wait: args.no_wait, overrides };
    run_plans(context, &mesh, &plans, &format!("switch over to {}", target.to), &options).await
}

/// The coordinators carry the failback out. Running the command again attaches to it.
pub async fn failback(context: &Context, args: &FailbackArgs) -> CommandResult {
    let mesh = context.mesh()?;
    let id = &args.service;
    let service = get_service(&mesh, id).await?;
    let primary = primary_region(&service)?.clone();
    if args.dry_run || args.save_plan.is_some() {
        return preview_failback(context, &mesh, &service, args).await;
    }
    let services = [id.clone()];
    if args.at == Some(ScheduleTime::Never) {
        return cancel(context, &mesh, &services, &primary).await;
    }
    if args.at.is_none()
        && let Some(run) = running_failback(&mesh, &service).await?
    {
        context.output.note(&format!("attached to {}", context.output.style.bold(run.as_str())));
        return follow_failback(context, &mesh, &run).await;
    }
    match current_run_kind(&mesh, &service).await? {
        Some(PlanKind::Switchover) if args.at.is_none() => {
            let plans = mesh.plan(PlanKind::Switchover, Some(&primary), None, &services).await?;
            return run_plans(context, &mesh, &plans, &format!("switch over to {primary}"), &RunOptions::new(args.yes))
                .await;
        }
        None if service.active == primary => {
            return print_no_op(context, id, &format!("is already active in its primary region, {primary}"));
        }
        Some(_) | None => {}
    }
    // The lost writes of a region are known only when it is fenced, and a person confirms them.
    if !args.yes && !wait_until_fenced(context, &mesh, &service, Some(&primary)).await? {
        return Ok(Exit::Interrupted);
    }
    let workflow = confirm_failback(context, &mesh, args, &primary).await?;
    let run = mesh.start_workflow(id, &workflow, None).await?;
    context.output.note(&format!("started {}", context.output.style.bold(run.as_str())));
    follow_failback(context, &mesh, &run).await
}

/// `--dry-run` and `--save-plan`. Changes nothing.
async fn preview_failback(context: &Context, mesh: &Mesh, service: &Service, args: &FailbackArgs) -> CommandResult {
    let (id, to) = (&args.service, primary_region(service)?);
    if args.dry_run && service.active == *to {
        return print_no_op(context, id, &format!("is already active in its primary region, {to}"));
    }
    let reprotects = args.dry_run && state::has_databases(service);
    let kind = if reprotects { PlanKind::Reprotect } else { PlanKind::Switchover };
    let plans = mesh.plan(kind, Some(to), None, std::slice::from_ref(id)).await?;
    require_plans(&plans, std::slice::from_ref(id))?;
    let check = format!("`meshctl switchover {id} --to {to} --dry-run`");
    if reprotects {
        for warning in plans.planned.iter().flat_map(|planned| &planned.plan.warnings) {
            context.output.note(&format!("{} {warning}", context.output.style.yellow("warning:")));
        }
        context.output.note(&format!("This checks the reprotect. Once {to} is a standby, {check} checks the rest."));
    }
    if args.dry_run {
        return dry_run_before(context, mesh, &plans, false, "failback", reprotects.then_some("switchover")).await;
    }
    for planned in &plans.planned {
        let checks = mesh.check(&planned.plan).await?;
        if preflight::forecast(&planned.plan, &checks) != PreflightOutcome::Passes {
            return Err(Failure::refused(format!("no plan is saved: {id} cannot switch over to {to} now"))
                .hint(format!("{check} shows why; `meshctl service reprotect {id} --in {to}` rebuilds a standby")));
        }
    }
    context.output.note(&format!("`meshctl switchover {id} --to {to} --plan FILE` starts the saved plan."));
    show(context, mesh, &plans, false, args.save_plan.as_deref()).await
}

/// The failback that is in progress and waits neither for a time nor for a person.
async fn running_failback(mesh: &Mesh, service: &Service) -> Result<Option<RunId>, Failure> {
    for id in &service.workflows {
        let run = mesh.run(id).await?;
        if run.state == RunState::Running && matches!(run.plan.workflow, Some(Workflow::Failback { at: None, .. })) {
            return Ok(Some(run.id));
        }
    }
    Ok(None)
}

/// Shows the plans as they would be now, with the lost writes that they rewind, and asks once.
async fn confirm_failback(
    context: &Context,
    mesh: &Mesh,
    args: &FailbackArgs,
    primary: &RegionId,
) -> Result<Workflow, Failure> {
    let (id, output) = (&args.service, &context.output);
    let at = match &args.at {
        Some(when) => Some(resolve_time(mesh, when).await?),
        None => None,
    };
    // Read before the plans are made, so that they show each of these entries.
    let service = get_service(mesh, id).await?;
    let confirmed =
        service.unresolved_lost_writes().filter(|lost| lost.region == *primary).map(|lost| lost.run.clone()).collect();
    let rebuilds = state::has_databases(&service);
    if !args.yes || service.fence_runs.get(primary).is_none_or(|fence_run| fence_run.is_refence) {
        for kind in rebuilds.then_some(PlanKind::Reprotect).into_iter().chain([PlanKind::Switchover]) {
            let plans = mesh.plan(kind, Some(primary), None, std::slice::from_ref(id)).await?;
            output.note(&render_plans(mesh, &plans, false, output.style).await);
            note_check_warnings(context, mesh, &plans).await;
            // No switchover can be planned during that run.
            if plans.planned.iter().any(|planned| planned.existing_run.is_some()) {
                break;
            }
        }
    }
    let first = if rebuilds { format!("make {primary} a standby again, then ") } else { String::new() };
    let time = at.map(|at| format!(" at {}", text::minute(at))).unwrap_or_default();
    let action = format!("{first}switch over to {primary}{time}");
    confirm(&format!("Type {id} or yes to {action}:"), &["yes", id.as_str()], args.yes, &action)?;
    Ok(Workflow::Failback { at, confirmed, confirms_all: args.yes })
}

async fn follow_failback(context: &Context, mesh: &Mesh, id: &RunId) -> CommandResult {
    let FollowResult::Settled(runs) =
        follow_workflow(mesh, &context.output, id, |run| scheduled_start(run).is_some()).await?
    else {
        return Ok(Exit::Interrupted);
    };
    if let Some((plan, at)) = runs.last().and_then(|run| Some((&run.plan, scheduled_start(run)?))) {
        return print_scheduled(context, &[&plan.service], at, &[describe_schedule(&plan.service, &plan.to, at)]);
    }
    let exit = exit_code(&runs);
    let reported_runs =
        runs.iter().filter(|run| run.id != *id || !matches!(run.state, RunState::Running | RunState::Done));
    let values: Vec<_> = runs.iter().map(crate::render::json::run).collect();
    let value = json!({ "ok": exit == Exit::Ok, "runs": values, "not_started": [], "skipped": [] });
    context.output.emit(&value, || reported_runs.map(crate::render::report::summary).collect::<Vec<_>>().join("\n"))?;
    if let Some(Run { plan, .. }) = runs.last().filter(|run| run.state == RunState::Running && is_before_move(run)) {
        context.output.note(&format!(
            "failback {id} is still pending: {} can switch over once {} is a standby. `meshctl run abort {id}` \
             cancels it",
            plan.service, plan.to
        ));
    }
    Ok(exit)
}

/// Whether the run is a planned move whose switchover is neither in progress nor done.
fn is_before_move(run: &Run) -> bool {
    let mut moves = run.steps.iter().filter(|(id, _)| id.as_str() == MOVE);
    run.plan.workflow.as_ref().is_some_and(Workflow::is_planned_move)
        && moves.any(|(_, step)| matches!(step.forward.state, ExecutionState::Waiting | ExecutionState::Failed { .. }))
}

/// The time of the switchover, if the failback waits for nothing else.
fn scheduled_start(run: &Run) -> Option<Timestamp> {
    let is_ready = run.steps.iter().all(|(id, step)| {
        step.forward.state == if id.as_str() == MOVE { ExecutionState::Waiting } else { ExecutionState::Done }
    });
    run.plan.workflow.as_ref()?.scheduled_at().filter(|_| is_ready && run.state == RunState::Running)
}

/// Shows the plan as it would be now. The mesh makes it again when the time has come.
async fn schedule(
    context: &Context,
    mesh: &Mesh,
    plans: &Plans,
    when: &ScheduleTime,
    verbose: bool,
    yes: bool,
) -> CommandResult {
    let at = resolve_time(mesh, when).await?;
    if let Some(run) = plans.planned.iter().find_map(|planned| planned.existing_run.as_ref()) {
        return Err(Failure::failed(format!("run {run} does this already: `meshctl run watch {run}`")));
    }
    let first = plans.planned.iter().map(|planned| planned.wave).min().unwrap_or_default();
    require_single_wave(&later_services(plans, first))?;
    context.output.note(&render_plans(mesh, plans, verbose, context.output.style).await);
    note_check_warnings(context, mesh, plans).await;
    let minute = text::minute(at);
    confirm_plans(plans, &format!("switch over at {minute}"), yes)?;
    let mut lines = Vec::new();
    for plan in plans.planned.iter().map(|planned| &planned.plan) {
        mesh.start_workflow(&plan.service, &Workflow::ScheduledSwitchover { at }, Some(&plan.to)).await?;
        lines.push(describe_schedule(&plan.service, &plan.to, at));
    }
    let services: Vec<&ServiceId> = plans.planned.iter().map(|planned| &planned.plan.service).collect();
    print_scheduled(context, &services, at, &lines)
}

/// By the mesh's clock.
async fn resolve_time(mesh: &Mesh, when: &ScheduleTime) -> Result<Timestamp, Failure> {
    let now = MeshStatus::from_proto(mesh.status(false).await?)?.now;
    when.next_after(now)
        .ok_or_else(|| Failure::usage(format!("{when} is in the past: it is {} now", text::minute(now))))
}

fn describe_schedule(id: &ServiceId, to: &RegionId, at: Timestamp) -> String {
    let minute = text::minute(at);
    format!("{id} switches over to {to} at {minute}; `meshctl switchover {id} --to {to} --at never` cancels it")
}

fn print_scheduled(context: &Context, services: &[&ServiceId], at: Timestamp, lines: &[String]) -> CommandResult {
    context.output.emit(&json!({ "ok": true, "scheduled": services, "at": at }), || lines.join("\n"))?;
    Ok(Exit::Ok)
}

/// Refuses services of later waves, because a scheduled move starts at its time without waiting for other services.
fn require_single_wave(later: &[ServiceId]) -> Result<(), Failure> {
    if later.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = later.iter().map(ServiceId::as_str).collect();
    let names = names.join(", ");
    Err(Failure::refused(format!("these services may only move after others, in a later wave: {names}"))
        .hint("schedule each wave at its own time: run the command with only its services"))
}

/// Cancels scheduled switchovers and pending failbacks to `to`; all of them if `services` is empty.
async fn cancel(context: &Context, mesh: &Mesh, services: &[ServiceId], to: &RegionId) -> CommandResult {
    let view = MeshStatus::from_proto(mesh.status(false).await?)?;
    let mut cancelled: Vec<&ServiceId> = Vec::new();
    for (id, service) in view.services.iter().filter(|(id, _)| services.is_empty() || services.contains(id)) {
        for run in &service.workflows {
            let run = mesh.run(run).await?;
            if run.plan.to == *to && is_before_move(&run) {
                mesh.control(&run.id, RunControl::Abort("cancelled with `--at never`".to_owned())).await?;
                cancelled.push(id);
            }
        }
    }
    if cancelled.is_empty() {
        return Err(Failure::failed(format!("no switchover to {to} is scheduled: see `meshctl status`")));
    }
    let lines = || {
        cancelled.iter().map(|id| format!("{id}: the switchover to {to} is cancelled")).collect::<Vec<_>>().join("\n")
    };
    context.output.emit(&json!({ "ok": true, "cancelled": cancelled }), lines)?;
    Ok(Exit::Ok)
}

/// Waits until the mesh has fenced the region and saved its lost writes; nothing is rebuilt there before that. Returns
/// false if the user stopped watching.
async fn wait_until_fenced(
    context: &Context,
    mesh: &Mesh,
    service: &Service,
    region: Option<&RegionId>,
) -> Result<bool, Failure> {
    // The new run preempts a run that only repairs a drifted fence.
    let unfenced = service.fence_runs.iter().filter(|(_, fence_run)| !fence_run.is_refence);
    for (fenced_region, fence_run) in
        unfenced.filter(|(fenced_region, _)| region.is_none_or(|region| region == *fenced_region))
    {
        context.output.note(&format!("waiting for run {}, which is fencing {fenced_region}", fence_run.run));
        if let FollowResult::Interrupted = follow(mesh, &context.output, std::slice::from_ref(&fence_run.run)).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The region that the manifest calls `primary`.
fn primary_region(service: &Service) -> Result<&RegionId, Failure> {
    service.manifest.primary().ok_or_else(|| Failure::invalid_response("the manifest has no primary region"))
}

/// The kind of the service's current run, if any. A run that only watches clients blocks nothing and is ignored.
async fn current_run_kind(mesh: &Mesh, service: &Service) -> Result<Option<PlanKind>, Failure> {
    let Some(run) = &service.current_run else { return Ok(None) };
    let run = mesh.run(run).await?;
    Ok((!run.has_moved()).then_some(run.plan.kind))
}

async fn get_service(mesh: &Mesh, id: &ServiceId) -> Result<Service, Failure> {
    let mut view = MeshStatus::from_proto(mesh.status(false).await?)?;
    view.services
        .remove(id)
        .ok_or_else(|| Failure::failed(format!("the mesh has no service {id}: see `meshctl status`")))
}

fn print_no_op(context: &Context, service: &ServiceId, message: &str) -> CommandResult {
    let text = format!("{service} {message}");
    context.output.emit(&json!({ "ok": true, "runs": [], "note": text }), || text.clone())?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_that_have_to_move_one_after_the_other_are_not_scheduled_for_the_same_time() {
        assert!(require_single_wave(&[]).is_ok());
        let refused = require_single_wave(&["web".parse().expect("a name")]).expect_err("web depends on another one");
        assert!(refused.exit == Exit::Refused && refused.message.contains("web"), "{refused}");
    }
}
