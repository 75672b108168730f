//! `traffic rollout`: starts one, and shows it.

use mesh_core::controller::rollout::RolloutSpec;
use mesh_core::model::ids::ServiceId;
use mesh_core::plan::workflow::Workflow;
use mesh_core::state::Service;
use serde_json::json;

use super::Context;
use super::shift::measure_traffic;
use crate::args::rollout::RolloutArgs;
use crate::doctor;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::prompt::confirm;
use crate::render::rollout as render;
use crate::render::status::MeshStatus;

pub async fn rollout(context: &Context, args: &RolloutArgs) -> CommandResult {
    let id = &args.service;
    let service = get_service(context, id).await?;
    let spec = select_rollout(&service, args.name.as_deref())?;
    context.output.note(&render::describe_plan(&service, spec));
    let action = format!("send {id}'s traffic to {} in {} steps", spec.to, spec.steps.len());
    confirm(&format!("Type {id} or yes to {action}:"), &["yes", id.as_str()], args.yes, &action)?;
    context.mesh()?.start_workflow(id, &Workflow::Rollout { name: spec.name.clone() }, None).await?;
    status(context, id, false).await
}

fn select_rollout<'s>(service: &'s Service, name: Option<&str>) -> Result<&'s RolloutSpec, Failure> {
    let (id, specs) = (&service.manifest.service, service.manifest.rollouts.as_slice());
    let names = || specs.iter().map(|spec| spec.name.as_str()).collect::<Vec<_>>().join(", ");
    match (name, specs) {
        (_, []) => Err(Failure::usage(format!("the manifest of {id} has no `rollouts`"))
            .hint("docs/guides/traffic.md has an example; `meshctl traffic shift` changes the shares once")),
        (None, [only]) => Ok(only),
        (None, _) => Err(Failure::usage(format!("{id} has several rollouts: name one of {}", names()))),
        (Some(name), _) => specs
            .iter()
            .find(|spec| spec.name == name)
            .ok_or_else(|| Failure::usage(format!("{id} has no rollout {name}: its manifest has {}", names()))),
    }
}

/// With `measure`, includes the load balancers' request counts, which takes some seconds.
pub async fn status(context: &Context, id: &ServiceId, measure: bool) -> CommandResult {
    let mesh = context.mesh()?;
    let view = MeshStatus::from_proto(mesh.status(false).await?)?;
    let service =
        view.services.get(id).ok_or_else(|| Failure::refused(format!("no service {id}: see `meshctl status`")))?;
    let kind = match &service.current_run {
        Some(run) => mesh.run(run).await.ok().map(|run| run.plan.kind),
        None => None,
    };
    let signals = view.signals_for(id);
    let measurements =
        if measure && service.active_rollout().is_some() { measure_traffic(&mesh, id).await } else { Vec::new() };
    let value = json!({
        "service": id,
        "rollout": service.rollout,
        "shares": service.current_shares(),
        "soak_left_ms": render::soak_left(service, view.now),
        "gates": render::gates(service, &signals),
        "measured": measurements.iter().map(doctor::as_json).collect::<Vec<_>>(),
    });
    context.output.emit(&value, || {
        let lines = measurements.iter().map(|diagnostic| doctor::line(diagnostic, context.output.style));
        render::status(service, kind, &signals, view.now) + &lines.collect::<String>()
    })?;
    Ok(Exit::Ok)
}

async fn get_service(context: &Context, id: &ServiceId) -> Result<Service, Failure> {
    let service = context.mesh()?.find_service(id).await?;
    service.ok_or_else(|| Failure::refused(format!("no service {id}: see `meshctl status`")))
}
