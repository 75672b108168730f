//! `traffic rollout`: starts one, and shows it.

use mesh_core::controller::rollout::RolloutSpec;
use mesh_core::model::ids::ServiceId;
use mesh_core::plan::workflow::Workflow;
use mesh_core::state::Service;
use serde_json::json;

use super::Context;
use super::shift::measured;
use crate::args::rollout::Rollout;
use crate::doctor;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::prompt::confirm;
use crate::render::rollout as render;
use crate::render::status::View;

pub async fn rollout(context: &Context, args: &Rollout) -> Outcome {
    let id = &args.service;
    let service = find(context, id).await?;
    let spec = choose(&service, args.name.as_deref())?;
    context.output.note(&render::planned(&service, spec));
    let what = format!("send {id}'s traffic to {} in {} steps", spec.to, spec.steps.len());
    confirm(&format!("Type {id} or yes to {what}:"), &["yes", id.as_str()], args.yes, &what)?;
    context.mesh()?.start_workflow(id, &Workflow::Rollout { name: spec.name.clone() }, None).await?;
    status(context, id, false).await
}

fn choose<'s>(service: &'s Service, name: Option<&str>) -> Result<&'s RolloutSpec, Failure> {
    let (id, known) = (&service.manifest.service, service.manifest.rollouts.as_slice());
    let names = || known.iter().map(|spec| spec.name.as_str()).collect::<Vec<_>>().join(", ");
    match (name, known) {
        (_, []) => Err(Failure::usage(format!("the manifest of {id} has no `rollouts`"))
            .hint("docs/traffic.md has an example; `meshctl traffic shift` changes the shares once")),
        (None, [only]) => Ok(only),
        (None, _) => Err(Failure::usage(format!("{id} has several rollouts: name one of {}", names()))),
        (Some(name), _) => known
            .iter()
            .find(|spec| spec.name == name)
            .ok_or_else(|| Failure::usage(format!("{id} has no rollout {name}: its manifest has {}", names()))),
    }
}

/// `counted`: with what load balancers count, which takes some seconds.
pub async fn status(context: &Context, id: &ServiceId, counted: bool) -> Outcome {
    let mesh = context.mesh()?;
    let view = View::of(mesh.status(false).await?)?;
    let service =
        view.services.get(id).ok_or_else(|| Failure::refused(format!("no service {id}: see `meshctl status`")))?;
    let kind = match &service.current_run {
        Some(run) => mesh.run(run).await.ok().map(|run| run.plan.kind),
        None => None,
    };
    let signals = view.signals_of(id);
    let found = if counted && service.rolling().is_some() { measured(&mesh, id).await } else { Vec::new() };
    let value = json!({
        "service": id,
        "rollout": service.rollout,
        "shares": service.shares_now(),
        "soak_left_ms": render::soak_left(service, view.now),
        "gates": render::gates(service, &signals),
        "measured": found.iter().map(doctor::as_json).collect::<Vec<_>>(),
    });
    context.output.either(&value, || {
        let lines = found.iter().map(|finding| doctor::line(finding, context.output.paint));
        render::status(service, kind, &signals, view.now) + &lines.collect::<String>()
    })?;
    Ok(Exit::Ok)
}

async fn find(context: &Context, id: &ServiceId) -> Result<Service, Failure> {
    let found = context.mesh()?.find_service(id).await?;
    found.ok_or_else(|| Failure::refused(format!("no service {id}: see `meshctl status`")))
}
