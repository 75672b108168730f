//! `drill` and `run list --drills`. The mesh carries a drill out; this only shows it.

use mesh_core::controller::drill::{Drill, Kind, Outcome as Ended};
use mesh_core::controller::readiness;
use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::plan::PlanKind;
use mesh_core::plan::workflow::Workflow;
use mesh_core::state::Service;
use serde_json::json;

use super::Context;
use super::failover::ask;
use super::follow::{Followed, follow_workflow};
use super::plan::{nothing_to_do, print_plans};
use crate::args::drill::Drill as Asked;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::Mesh;
use crate::render::drill as render;
use crate::render::status::View;

pub async fn drill(context: &Context, args: &Asked) -> Outcome {
    let (mesh, id) = (context.mesh()?, &args.service);
    let service = find(&mesh, id).await?;
    let run = match service.drill() {
        None => start(context, &mesh, &service, args).await?,
        Some(drill) => {
            context.output.note(&render::going(id, drill));
            drill.run.clone()
        }
    };
    if args.no_wait {
        let text = || format!("the drill of {id} has begun: `meshctl drill {id}` follows it");
        context.output.either(&json!({ "ok": true, "run": run }), text)?;
        return Ok(Exit::Ok);
    }
    until_ended(context, &mesh, id, &run).await
}

async fn start(context: &Context, mesh: &Mesh, service: &Service, args: &Asked) -> Result<RunId, Failure> {
    let id = &args.service;
    if args.rehearse {
        return request(mesh, args, Kind::Rehearse, args.to.as_ref()).await;
    }
    let to = match &args.to {
        Some(to) => to,
        None => only_other(service)?,
    };
    let services = [id.clone()];
    let plans = mesh.plan(PlanKind::Switchover, Some(to), None, &services).await?;
    nothing_to_do(&plans, &services)?;
    context.output.note(&print_plans(mesh, &plans, false, context.output.paint).await);
    context.output.note(&render::way(service, to));
    ask(&plans, &format!("move {id} to {to} and back"), args.yes)?;
    request(mesh, args, Kind::Switchover, Some(to)).await
}

async fn request(mesh: &Mesh, args: &Asked, kind: Kind, to: Option<&RegionId>) -> Result<RunId, Failure> {
    let until = View::of(mesh.status(false).await?)?.now.plus(args.within);
    mesh.start_workflow(&args.service, &Workflow::Drill { kind, until }, to).await
}

fn only_other(service: &Service) -> Result<&RegionId, Failure> {
    let mut others = readiness::targets(service);
    match (others.next(), others.next()) {
        (Some(only), None) => Ok(only),
        _ => Err(Failure::usage(format!("{} has several other regions: name one with --to", service.manifest.service))),
    }
}

async fn until_ended(context: &Context, mesh: &Mesh, id: &ServiceId, run: &RunId) -> Outcome {
    if let Followed::Interrupted = follow_workflow(mesh, &context.output, run, |_| false).await? {
        return Ok(Exit::Interrupted);
    }
    let service = find(mesh, id).await?;
    let drill = service.drills.iter().find(|drill| drill.run == *run);
    let drill = drill.ok_or_else(|| Failure::failed(format!("the mesh knows no drill {run} of {id}")))?;
    let Some(ended) = &drill.ended else {
        let held = drill.runs.last().unwrap_or(run);
        context.output.note(&format!("the drill waits for a person: `meshctl run show {held}` shows why"));
        return Ok(Exit::Held);
    };
    context.output.either(&shape(id, drill), || render::result(id, drill))?;
    Ok(if ended.result == Ended::Passed { Exit::Ok } else { Exit::Failed })
}

pub async fn drills(context: &Context, service: Option<&ServiceId>) -> Outcome {
    let mut view = View::of(context.mesh()?.status(false).await?)?;
    if let Some(id) = service {
        view.services.retain(|known, _| known == id);
        if view.services.is_empty() {
            return Err(Failure::failed(format!("the mesh has no service {id}: see `meshctl status`")));
        }
    }
    let all = view.services.iter().flat_map(|(id, service)| service.drills.iter().rev().map(move |drill| (id, drill)));
    let all: Vec<(&ServiceId, &Drill)> = all.collect();
    let values: Vec<_> = all.iter().map(|(id, drill)| shape(id, drill)).collect();
    context.output.either(&values, || render::table(&all, view.now, context.output.paint))?;
    Ok(Exit::Ok)
}

fn shape(service: &ServiceId, drill: &Drill) -> serde_json::Value {
    let ended = drill.ended.as_ref();
    json!({
        "service": service,
        "run": drill.run,
        "kind": drill.kind,
        "home": drill.home,
        "away": drill.away,
        "by": drill.by,
        "started_at": drill.started_at,
        "stage": drill.stage,
        "runs": drill.runs,
        "ended_at": ended.map(|ended| ended.at),
        "result": ended.map(|ended| ended.result),
        "reason": ended.map(|ended| &ended.reason),
    })
}

async fn find(mesh: &Mesh, id: &ServiceId) -> Result<Service, Failure> {
    let found = mesh.find_service(id).await?;
    found.ok_or_else(|| Failure::failed(format!("the mesh has no service {id}: see `meshctl status`")))
}
