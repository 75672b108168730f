//! The way home: `protect`, `switchover`, and both as `failback`.

use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::PlanKind;
use mesh_core::state::{self, Service};
use serde_json::json;

use super::Context;
use super::failover::{How, ask, followed, later_services, run_plans};
use super::follow::{Followed, exit_of, follow};
use super::plan::{nothing_to_do, print_plans};
use crate::args::home::{Failback, Protect, Switchover};
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::{Despite, Mesh, Plans};
use crate::prompt::confirm;
use crate::render::status::View;
use crate::render::text;
use crate::when::When;

pub async fn protect(context: &Context, args: &Protect) -> Outcome {
    let mesh = context.mesh()?;
    let service = find(&mesh, &args.service).await?;
    if !state::has_databases(&service) {
        return say(context, &args.service, "has no database that needs a replica, so there is nothing to protect");
    }
    if !args.no_wait && !until_closed(context, &mesh, &service, args.region.as_ref()).await? {
        return Ok(Exit::Interrupted);
    }
    let services = [args.service.clone()];
    let plans = mesh.plan(PlanKind::Protect, args.region.as_ref(), None, &services).await?;
    nothing_to_do(&plans, &services)?;
    let how = How { no_wait: args.no_wait, verbose: args.verbose, ..How::asking(args.yes) };
    run_plans(context, &mesh, &plans, "make the region a standby again", &how).await
}

pub async fn switchover(context: &Context, args: &Switchover) -> Outcome {
    let mesh = context.mesh()?;
    let services = args.target.services.all();
    let target = &args.target;
    if args.at == Some(When::Never) {
        return cancel(context, &mesh, &services, &target.to).await;
    }
    let plans = mesh.plan(PlanKind::Switchover, Some(&target.to), target.from.as_ref(), &services).await?;
    nothing_to_do(&plans, &services)?;
    if let Some(when) = &args.at {
        return schedule(context, &mesh, &plans, when, args.verbose, args.yes).await;
    }
    let despite = Despite { approvals: &[], freeze: args.despite_freeze.as_deref() };
    let how = How { yes: args.yes, verbose: args.verbose, no_wait: args.no_wait, despite };
    run_plans(context, &mesh, &plans, &format!("switch over to {}", target.to), &how).await
}

/// Both runs continue without this command. Running it again attaches to the active run.
pub async fn failback(context: &Context, args: &Failback) -> Outcome {
    let mesh = context.mesh()?;
    let id = &args.service;
    let service = find(&mesh, id).await?;
    let home = home(&service)?.clone();
    let services = [id.clone()];
    if args.at == Some(When::Never) {
        return cancel(context, &mesh, &services, &home).await;
    }
    let how = How::asking(args.yes);
    let switches = match going(&mesh, &service).await? {
        Some(kind) => kind == PlanKind::Switchover,
        None if service.active == home => return say(context, id, &format!("is already at home, in {home}")),
        None => false,
    };
    let mut scheduled_for = None;
    if state::has_databases(&service) && !switches {
        if let Some(when) = &args.at {
            scheduled_for = Some(schedule_home(context, &mesh, id, &home, when, args.yes).await?);
        }
        if !until_closed(context, &mesh, &service, Some(&home)).await? {
            return Ok(Exit::Interrupted);
        }
        let plans = mesh.plan(PlanKind::Protect, Some(&home), None, &services).await?;
        let what = format!("make {home} a standby again");
        let Some(runs) = followed(context, &mesh, &plans, &what, &how).await? else { return Ok(Exit::Interrupted) };
        if exit_of(&runs) != Exit::Ok {
            let lines: Vec<String> = runs.iter().map(crate::render::report::summary).collect();
            let value = json!({ "ok": false, "runs": runs.iter().map(crate::render::json::run).collect::<Vec<_>>() });
            context.output.either(&value, || lines.join("\n"))?;
            return Ok(exit_of(&runs));
        }
    }
    if let Some(at) = scheduled_for {
        if View::of(mesh.status(false).await?)?.now >= at {
            let minute = text::minute(at);
            return Err(Failure::failed(format!(
                "{home} did not become a standby before {minute}, the time of the switchover"
            ))
            .hint(format!(
                "`meshctl status {id}` shows whether the switchover has started; if not, `meshctl failback {id}` \
                 starts it now"
            )));
        }
        return scheduled(context, &[id], at, &[switches_over(id, &home, at)]);
    }
    let plans = mesh.plan(PlanKind::Switchover, Some(&home), None, &services).await?;
    nothing_to_do(&plans, &services)?;
    if let Some(when) = &args.at {
        return schedule(context, &mesh, &plans, when, false, args.yes).await;
    }
    run_plans(context, &mesh, &plans, &format!("switch over to {home}"), &how).await
}

/// Shows the plan as it would be now. The mesh makes it again when the time has come.
async fn schedule(context: &Context, mesh: &Mesh, plans: &Plans, when: &When, verbose: bool, yes: bool) -> Outcome {
    let at = time_of(mesh, when).await?;
    if let Some(run) = plans.planned.iter().find_map(|planned| planned.existing_run.as_ref()) {
        return Err(Failure::failed(format!("run {run} does this already: `meshctl watch {run}`")));
    }
    let first = plans.planned.iter().map(|planned| planned.wave).min().unwrap_or_default();
    in_one_wave(&later_services(plans, first))?;
    context.output.note(&print_plans(mesh, plans, verbose, context.output.paint).await);
    let minute = text::minute(at);
    ask(plans, &format!("switch over at {minute}"), yes)?;
    let mut lines = Vec::new();
    for plan in plans.planned.iter().map(|planned| &planned.plan) {
        mesh.schedule(&plan.service, &plan.to, Some(at)).await?;
        lines.push(switches_over(&plan.service, &plan.to, at));
    }
    let services: Vec<&ServiceId> = plans.planned.iter().map(|planned| &planned.plan.service).collect();
    scheduled(context, &services, at, &lines)
}

/// Schedules the move home before the old region is made a standby again, which can take hours, so that nobody has to
/// watch. If the standby is not ready in time, the mesh notifies people.
async fn schedule_home(
    context: &Context,
    mesh: &Mesh,
    id: &ServiceId,
    home: &RegionId,
    when: &When,
    yes: bool,
) -> Result<Timestamp, Failure> {
    let at = time_of(mesh, when).await?;
    let what = format!("switch over to {home} at {}", text::minute(at));
    let question = format!("{home} is made a standby first. Type {id} or yes to {what}:");
    confirm(&question, &["yes", id.as_str()], yes, &what)?;
    mesh.schedule(id, home, Some(at)).await?;
    context.output.note(&switches_over(id, home, at));
    Ok(at)
}

/// By the mesh's clock.
async fn time_of(mesh: &Mesh, when: &When) -> Result<Timestamp, Failure> {
    let now = View::of(mesh.status(false).await?)?.now;
    when.after(now).ok_or_else(|| Failure::usage(format!("{when} is over: it is {} now", text::minute(now))))
}

fn switches_over(id: &ServiceId, to: &RegionId, at: Timestamp) -> String {
    let minute = text::minute(at);
    format!("{id} switches over to {to} at {minute}; `meshctl switchover {id} --to {to} --at never` cancels it")
}

fn scheduled(context: &Context, services: &[&ServiceId], at: Timestamp, lines: &[String]) -> Outcome {
    context.output.either(&json!({ "ok": true, "scheduled": services, "at": at }), || lines.join("\n"))?;
    Ok(Exit::Ok)
}

/// Refuses services of later waves, because a scheduled move starts at its time without waiting for other services.
fn in_one_wave(later: &[ServiceId]) -> Result<(), Failure> {
    if later.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = later.iter().map(ServiceId::as_str).collect();
    let names = names.join(", ");
    Err(Failure::refused(format!("these services may only move after others, in a later wave: {names}"))
        .hint("schedule each wave at its own time: run the command with only its services"))
}

/// Cancels scheduled switchovers to `to`; all of them if `services` is empty.
async fn cancel(context: &Context, mesh: &Mesh, services: &[ServiceId], to: &RegionId) -> Outcome {
    let view = View::of(mesh.status(false).await?)?;
    let goes = |service: &Service| service.scheduled.as_ref().is_some_and(|scheduled| scheduled.to == *to);
    let due = view.services.iter().filter(|(_, service)| goes(service)).map(|(id, _)| id);
    let due: Vec<&ServiceId> = due.filter(|id| services.is_empty() || services.contains(id)).collect();
    if due.is_empty() {
        return Err(Failure::failed(format!("no switchover to {to} is scheduled: see `meshctl status`")));
    }
    for id in &due {
        mesh.schedule(id, to, None).await?;
    }
    let lines =
        || due.iter().map(|id| format!("{id}: the switchover to {to} is cancelled")).collect::<Vec<_>>().join("\n");
    context.output.either(&json!({ "ok": true, "cancelled": due }), lines)?;
    Ok(Exit::Ok)
}

/// Waits until the mesh has closed the region and saved the data that only it has; nothing is rebuilt there before
/// that. Returns false if the person stopped watching.
async fn until_closed(
    context: &Context,
    mesh: &Mesh,
    service: &Service,
    region: Option<&RegionId>,
) -> Result<bool, Failure> {
    // The new run ends a run that only closes a reopened fence.
    let given_up = service.closing.iter().filter(|(_, by)| !by.again);
    for (closing, by) in given_up.filter(|(closing, _)| region.is_none_or(|region| region == *closing)) {
        context.output.note(&format!("waiting for run {}, which is closing {closing}", by.run));
        if let Followed::Interrupted = follow(mesh, &context.output, std::slice::from_ref(&by.run)).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The region that the manifest calls `primary`.
fn home(service: &Service) -> Result<&RegionId, Failure> {
    service.manifest.primary().ok_or_else(|| Failure::answer("the manifest has no primary region"))
}

/// The kind of the service's current run, if any. A run that only watches clients blocks nothing and is ignored.
async fn going(mesh: &Mesh, service: &Service) -> Result<Option<PlanKind>, Failure> {
    let Some(run) = &service.current_run else { return Ok(None) };
    let run = mesh.run(run).await?;
    Ok((!run.has_moved()).then_some(run.plan.kind))
}

async fn find(mesh: &Mesh, id: &ServiceId) -> Result<Service, Failure> {
    let mut view = View::of(mesh.status(false).await?)?;
    view.services
        .remove(id)
        .ok_or_else(|| Failure::failed(format!("the mesh has no service {id}: see `meshctl status`")))
}

fn say(context: &Context, service: &ServiceId, what: &str) -> Outcome {
    let text = format!("{service} {what}");
    context.output.either(&json!({ "ok": true, "runs": [], "note": text }), || text.clone())?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_that_have_to_move_one_after_the_other_are_not_scheduled_for_the_same_time() {
        assert!(in_one_wave(&[]).is_ok());
        let refused = in_one_wave(&["web".parse().expect("a name")]).expect_err("web depends on another one");
        assert!(refused.exit == Exit::Refused && refused.message.contains("web"), "{refused}");
    }
}
