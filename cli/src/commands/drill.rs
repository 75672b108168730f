//! `drill` and `drills`. The mesh carries a drill out; this only shows it.

use std::time::Duration;

use mesh_core::controller::drill::{Drill, Kind, Outcome as Ended, Stage};
use mesh_core::controller::readiness;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::PlanKind;
use mesh_core::state::Service;
use serde_json::json;

use super::Context;
use super::failover::ask;
use super::follow::{Followed, exit_of, follow};
use super::plan::{nothing_to_do, print_plans};
use crate::args::drill::Drill as Asked;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::Mesh;
use crate::render::drill as render;
use crate::render::status::View;

const LOOK_EVERY: Duration = Duration::from_secs(1);

pub async fn drill(context: &Context, args: &Asked) -> Outcome {
    let (mesh, id) = (context.mesh()?, &args.service);
    if let Some(reason) = &args.end {
        mesh.end_drill(id, reason).await?;
        let service = find(&mesh, id).await?;
        let value = json!({ "ok": true, "active": service.active, "run": render::outlasting(&service) });
        context.output.either(&value, || render::ended_early(&service))?;
        return Ok(Exit::Ok);
    }
    let service = find(&mesh, id).await?;
    match service.drill() {
        None => start(context, &mesh, &service, args).await?,
        Some(drill) => context.output.note(&render::going(id, drill)),
    }
    if args.no_wait {
        let text = || format!("the drill of {id} has begun: `meshctl drill {id}` follows it");
        context.output.either(&json!({ "ok": true }), text)?;
        return Ok(Exit::Ok);
    }
    tokio::select! {
        ended = until_ended(context, &mesh, id) => ended,
        _ = tokio::signal::ctrl_c() => {
            context.output.note(&format!("\nNo longer watching; the drill continues. To watch it again:\n  meshctl \
                                          drill {id}"));
            Ok(Exit::Interrupted)
        }
    }
}

async fn start(context: &Context, mesh: &Mesh, service: &Service, args: &Asked) -> Result<(), Failure> {
    let id = &args.service;
    if args.rehearse {
        return mesh.start_drill(id, Kind::Rehearse, args.to.as_ref(), args.within).await;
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
    mesh.start_drill(id, Kind::Switchover, Some(to), args.within).await
}

fn only_other(service: &Service) -> Result<&RegionId, Failure> {
    let mut others = readiness::targets(service);
    match (others.next(), others.next()) {
        (Some(only), None) => Ok(only),
        _ => Err(Failure::usage(format!("{} has several other regions: name one with --to", service.manifest.service))),
    }
}

/// Follows each run of the drill.
async fn until_ended(context: &Context, mesh: &Mesh, id: &ServiceId) -> Outcome {
    let (mut seen, mut announced) = (0, false);
    loop {
        let service = find(mesh, id).await?;
        let Some(drill) = service.drills.last() else {
            return Err(Failure::failed(format!("the mesh knows no drill of {id}")));
        };
        if let Some(run) = drill.runs.get(seen) {
            seen += 1;
            context.output.note(&format!("{} is run {seen} of the drill", context.output.paint.bold(run.as_str())));
            match follow(mesh, &context.output, std::slice::from_ref(run)).await? {
                Followed::Interrupted => return Ok(Exit::Interrupted),
                Followed::Settled(runs) if exit_of(&runs) == Exit::Held => {
                    context.output.note(&format!("the drill waits for a person: `meshctl report {run}` shows why"));
                    return Ok(Exit::Held);
                }
                Followed::Settled(_) => {}
            }
        } else if let Some(ended) = &drill.ended {
            context.output.either(&shape(id, drill), || render::result(id, drill))?;
            return Ok(if ended.result == Ended::Passed { Exit::Ok } else { Exit::Failed });
        } else {
            if drill.stage == Stage::Stay && !std::mem::replace(&mut announced, true) {
                context.output.note(&format!("{id}: {}", render::stage(drill)));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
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
