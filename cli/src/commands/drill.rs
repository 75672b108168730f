//! `drill` and `run list --drills`. The mesh carries a drill out; this only shows it.

use mesh_core::controller::drill::{Drill, DrillKind, DrillOutcome};
use mesh_core::controller::readiness;
use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::plan::PlanKind;
use mesh_core::plan::workflow::Workflow;
use mesh_core::state::Service;
use serde_json::json;

use super::Context;
use super::failover::confirm_plans;
use super::follow::{FollowResult, follow_workflow};
use super::plan::{render_plans, require_plans};
use crate::args::drill::DrillArgs;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::Mesh;
use crate::render::drill as render;
use crate::render::status::MeshStatus;

pub async fn drill(context: &Context, args: &DrillArgs) -> CommandResult {
    let (mesh, id) = (context.mesh()?, &args.service);
    let service = get_service(&mesh, id).await?;
    let run = match service.drill() {
        None => start(context, &mesh, &service, args).await?,
        Some(drill) => {
            context.output.note(&render::already_running(id, drill));
            drill.run.clone()
        }
    };
    if args.no_wait {
        let text = || format!("the drill of {id} has begun: `meshctl drill {id}` follows it");
        context.output.emit(&json!({ "ok": true, "run": run }), text)?;
        return Ok(Exit::Ok);
    }
    wait_for_result(context, &mesh, id, &run).await
}

async fn start(context: &Context, mesh: &Mesh, service: &Service, args: &DrillArgs) -> Result<RunId, Failure> {
    let id = &args.service;
    if args.preflight {
        return request(mesh, args, DrillKind::Preflight, args.to.as_ref()).await;
    }
    let to = match &args.to {
        Some(to) => to,
        None => only_standby(service)?,
    };
    let services = [id.clone()];
    let plans = mesh.plan(PlanKind::Switchover, Some(to), None, &services).await?;
    require_plans(&plans, &services)?;
    context.output.note(&render_plans(mesh, &plans, false, context.output.style).await);
    context.output.note(&render::describe_plan(service, to));
    confirm_plans(&plans, &format!("move {id} to {to} and back"), args.yes)?;
    request(mesh, args, DrillKind::Switchover, Some(to)).await
}

async fn request(mesh: &Mesh, args: &DrillArgs, kind: DrillKind, to: Option<&RegionId>) -> Result<RunId, Failure> {
    let until = MeshStatus::from_proto(mesh.status(false).await?)?.now.plus(args.within);
    mesh.start_workflow(&args.service, &Workflow::Drill { kind, until }, to).await
}

fn only_standby(service: &Service) -> Result<&RegionId, Failure> {
    let mut others = readiness::targets(service);
    match (others.next(), others.next()) {
        (Some(only), None) => Ok(only),
        _ => Err(Failure::usage(format!("{} has several other regions: name one with --to", service.manifest.service))),
    }
}

async fn wait_for_result(context: &Context, mesh: &Mesh, id: &ServiceId, run: &RunId) -> CommandResult {
    if let FollowResult::Interrupted = follow_workflow(mesh, &context.output, run, |_| false).await? {
        return Ok(Exit::Interrupted);
    }
    let service = get_service(mesh, id).await?;
    let drill = service.drills.iter().find(|drill| drill.run == *run);
    let drill = drill.ok_or_else(|| Failure::failed(format!("{run} is not a drill of {id}")))?;
    let Some(end) = &drill.ended else {
        let blocked = drill.runs.last().unwrap_or(run);
        context.output.note(&format!("the drill is blocked: `meshctl run show {blocked}` shows why"));
        return Ok(Exit::Blocked);
    };
    context.output.emit(&to_json(id, drill), || render::result(id, drill))?;
    Ok(if end.result == DrillOutcome::Passed { Exit::Ok } else { Exit::Failed })
}

pub async fn list(context: &Context, service: Option<&ServiceId>) -> CommandResult {
    let mut view = MeshStatus::from_proto(context.mesh()?.status(false).await?)?;
    if let Some(id) = service {
        view.services.retain(|candidate, _| candidate == id);
        if view.services.is_empty() {
            return Err(Failure::failed(format!("the mesh has no service {id}: see `meshctl status`")));
        }
    }
    let all = view.services.iter().flat_map(|(id, service)| service.drills.iter().rev().map(move |drill| (id, drill)));
    let all: Vec<(&ServiceId, &Drill)> = all.collect();
    let values: Vec<_> = all.iter().map(|(id, drill)| to_json(id, drill)).collect();
    context.output.emit(&values, || render::table(&all, view.now, context.output.style))?;
    Ok(Exit::Ok)
}

fn to_json(service: &ServiceId, drill: &Drill) -> serde_json::Value {
    let end = drill.ended.as_ref();
    json!({
        "service": service,
        "run": drill.run,
        "kind": drill.kind,
        "source": drill.source,
        "target": drill.target,
        "by": drill.by,
        "started_at": drill.started_at,
        "stage": drill.stage,
        "runs": drill.runs,
        "ended_at": end.map(|end| end.at),
        "result": end.map(|end| end.result),
        "reason": end.map(|end| &end.reason),
    })
}

async fn get_service(mesh: &Mesh, id: &ServiceId) -> Result<Service, Failure> {
    let service = mesh.find_service(id).await?;
    service.ok_or_else(|| Failure::failed(format!("the mesh has no service {id}: see `meshctl status`")))
}
