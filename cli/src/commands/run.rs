//! Runs: watch, pause, resume, retry, abort, history.

use std::time::Duration;

use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::plan::workflow::Workflow;
use mesh_core::plan::{PlanKind, System};
use mesh_core::state::run::RunState;
use serde_json::json;

use super::Context;
use super::follow::{Followed, exit_of, follow};
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::{Controlled, Mesh, Order, RunLine};
use crate::prompt::confirm;
use crate::render::document;
use crate::render::table::Table;
use crate::render::{drill, json as shapes, report as render, text};

pub async fn watch(context: &Context, run: &RunId) -> Outcome {
    let mesh = context.mesh()?;
    match follow(&mesh, &context.output, std::slice::from_ref(run)).await? {
        Followed::Interrupted => Ok(Exit::Interrupted),
        Followed::Settled(runs) => {
            for run in &runs {
                context.output.either(&shapes::run(run), || render::summary(run))?;
            }
            Ok(exit_of(&runs))
        }
    }
}

/// The run of this name, or the only run in progress of the service of this name. A rollout includes its shifts.
async fn resolve(mesh: &Mesh, name: &RunId) -> Result<RunId, Failure> {
    let Ok(id) = ServiceId::new(name.as_str()) else { return Ok(name.clone()) };
    let Some(service) = mesh.find_service(&id).await? else { return Ok(name.clone()) };
    let mut runs = Vec::new();
    for run in service.workflows.iter().chain(&service.procedure).chain(&service.current_run) {
        runs.push(mesh.run(run).await?);
    }
    runs.retain(|run| run.plan.kind != PlanKind::Shift || service.rolling().is_none());
    match runs.as_slice() {
        [only] => Ok(only.id.clone()),
        [] => Err(Failure::refused(format!("{id} has no current run: see `meshctl run list {id}`"))),
        several => {
            let names: Vec<String> = several.iter().map(|run| format!("{}: {}", run.id, run.plan.what())).collect();
            Err(Failure::refused(format!("{id} has several runs in progress: name one")).details(names))
        }
    }
}

pub async fn pause(context: &Context, name: &RunId) -> Outcome {
    let mesh = context.mesh()?;
    let run = &resolve(&mesh, name).await?;
    let answer = mesh.control(run, Order::Pause).await?;
    let value = json!({
        "run": shapes::run(&answer.run),
        "unacknowledged": answer.unacknowledged,
        "silent_after_ms": answer.silent_after_ms,
    });
    context.output.either(&value, || {
        if answer.unacknowledged.is_empty() {
            return format!(
                "{run} is paused, and no agent sends another change. `meshctl run resume {run}` continues \
                            it."
            );
        }
        let ends = text::duration(Duration::from_millis(answer.silent_after_ms));
        let commands = commands_going_on(&answer);
        if !commands.is_empty() {
            return format!(
                "{run} is paused, but a command that has started continues: {}, for up to {ends}. `meshctl run abort \
                 {run}` ends it and undoes the run.",
                commands.join(", ")
            );
        }
        format!(
            "{run} is paused, but not yet confirmed by {}: a change may still be sent for up to {ends}. \
             `meshctl run pause {run}` asks again.",
            answer.unacknowledged.join(", ")
        )
    })?;
    Ok(Exit::Ok)
}

/// Steps whose command an agent runs: it confirms the pause only when the command has ended.
fn commands_going_on(answer: &Controlled) -> Vec<String> {
    let open = answer.run.open_intents().filter(|(step, _, intent)| {
        step.action.system() == System::Program
            && answer.unacknowledged.iter().any(|agent| agent == intent.agent.as_str())
    });
    open.map(|(step, _, _)| step.id.to_string()).collect()
}

pub async fn resume(context: &Context, run: &RunId) -> Outcome {
    order(context, run, Order::Resume, "goes on").await
}

pub async fn retry(context: &Context, run: &RunId) -> Outcome {
    order(context, run, Order::Retry, "tries its failed steps again").await
}

pub async fn abort(context: &Context, name: &RunId, reason: &str, yes: bool) -> Outcome {
    let mesh = context.mesh()?;
    let run = &resolve(&mesh, name).await?;
    let now = mesh.run(run).await?;
    // A second abort gives the rollback up, so it needs the name of the run.
    if run != name && now.unwind.is_some() {
        return Err(Failure::refused(format!("{run} is already rolling back: see `meshctl run show {run}`")));
    }
    if !yes {
        context.output.note(&document::write(&mesh_view::report::details(&now), context.output.paint));
    }
    let question = format!("Type yes to abort {run} and undo what can be undone:");
    confirm(&question, &["yes", run.as_str()], yes, "abort")?;
    let answer = mesh.control(run, Order::Abort(reason.to_owned())).await?;
    if matches!(now.plan.workflow, Some(Workflow::Drill { .. }))
        && answer.run.state.is_terminal()
        && let Ok(Some(service)) = mesh.find_service(&now.plan.service).await
    {
        let is_undone = match drill::outlasting(&service) {
            Some(child) => mesh.run(child).await.ok().map(|child| child.unwind.is_some()),
            None => Some(false),
        };
        if let Some(is_undone) = is_undone {
            context.output.note(&drill::ended_early(&service, is_undone));
        }
    }
    said(context, &answer.run, "is being aborted")
}

async fn order(context: &Context, name: &RunId, order: Order, what: &str) -> Outcome {
    let mesh = context.mesh()?;
    let run = resolve(&mesh, name).await?;
    let answer = mesh.control(&run, order).await?;
    said(context, &answer.run, what)
}

fn said(context: &Context, run: &mesh_core::state::run::Run, what: &str) -> Outcome {
    context.output.either(&shapes::run(run), || match &run.state {
        RunState::Refused { reason } => format!("{} has ended: {reason}", run.id),
        RunState::Running | RunState::Unwinding | RunState::Held { .. } | RunState::Done | RunState::Compensated => {
            format!("{} {what} (now {}). `meshctl run watch {}` follows it.", run.id, run.state.name(), run.id)
        }
    })?;
    Ok(Exit::Ok)
}

pub async fn history(context: &Context, service: Option<&ServiceId>, limit: u32) -> Outcome {
    let runs = context.mesh()?.runs(service, limit).await?;
    let values: Vec<_> = runs.iter().map(RunLine::json).collect();
    context.output.either(&values, || {
        let mut table = Table::new(&["run", "what", "from", "to", "state", "started", "took", "by"]).spare(1);
        for run in &runs {
            let took = run.ended_at.map(|end| text::duration(end.since(run.started_at)));
            let state = match run.state.as_str() {
                "held" => "HELD".to_owned(),
                state if run.paused => format!("{state} (paused)"),
                state => state.to_owned(),
            };
            table.row(vec![
                run.run.clone(),
                run.kind.clone(),
                run.from.clone(),
                run.to.clone(),
                state,
                text::minute(run.started_at),
                took.unwrap_or_else(|| "-".to_owned()),
                text::person(&run.requested_by),
            ]);
        }
        if table.is_empty() {
            return "no runs yet".to_owned();
        }
        let waiting = runs.iter().filter_map(|run| Some(format!("\n{}: {}\n", run.run, run.waits.as_ref()?)));
        table.render("", context.output.paint.width) + &waiting.collect::<String>()
    })?;
    Ok(Exit::Ok)
}
