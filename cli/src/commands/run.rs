//! Runs: watch, pause, resume, retry, abort, history.

use std::time::Duration;

use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::plan::workflow::Workflow;
use mesh_core::plan::{PlanKind, TargetSystem};
use mesh_core::state::run::RunState;
use serde_json::json;

use super::Context;
use super::follow::{FollowResult, exit_code, follow};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::{ControlResult, Mesh, RunControl, RunSummary};
use crate::prompt::confirm;
use crate::render::document;
use crate::render::table::Table;
use crate::render::{drill, json as shapes, report as render, text};

pub async fn watch(context: &Context, run: &RunId) -> CommandResult {
    let mesh = context.mesh()?;
    match follow(&mesh, &context.output, std::slice::from_ref(run)).await? {
        FollowResult::Interrupted => Ok(Exit::Interrupted),
        FollowResult::Settled(runs) => {
            for run in &runs {
                context.output.emit(&shapes::run(run), || render::summary(run))?;
            }
            Ok(exit_code(&runs))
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
    runs.retain(|run| run.plan.kind != PlanKind::Shift || service.active_rollout().is_none());
    match runs.as_slice() {
        [only] => Ok(only.id.clone()),
        [] => Err(Failure::refused(format!("{id} has no current run: see `meshctl run list {id}`"))),
        several => {
            let names: Vec<String> = several.iter().map(|run| format!("{}: {}", run.id, run.plan.label())).collect();
            Err(Failure::refused(format!("{id} has several runs in progress: name one")).details(names))
        }
    }
}

pub async fn pause(context: &Context, name: &RunId) -> CommandResult {
    let mesh = context.mesh()?;
    let run = &resolve(&mesh, name).await?;
    let response = mesh.control(run, RunControl::Pause).await?;
    let value = json!({
        "run": shapes::run(&response.run),
        "unacknowledged": response.unacknowledged,
        "silent_after_ms": response.silent_after_ms,
    });
    context.output.emit(&value, || {
        if response.unacknowledged.is_empty() {
            return format!(
                "{run} is paused, and no agent sends another change. `meshctl run resume {run}` continues \
                            it."
            );
        }
        let remaining = text::duration(Duration::from_millis(response.silent_after_ms));
        let commands = running_commands(&response);
        if !commands.is_empty() {
            return format!(
                "{run} is paused, but a command that has started continues: {}, for up to {remaining}. `meshctl \
                 run abort {run}` ends it and rolls back the run.",
                commands.join(", ")
            );
        }
        format!(
            "{run} is paused, but not yet confirmed by {}: a change may still be sent for up to {remaining}. \
             `meshctl run pause {run}` checks again.",
            response.unacknowledged.join(", ")
        )
    })?;
    Ok(Exit::Ok)
}

/// Steps whose command an agent runs: it confirms the pause only when the command has ended.
fn running_commands(response: &ControlResult) -> Vec<String> {
    let open = response.run.open_intents().filter(|(step, _, intent)| {
        step.action.system() == TargetSystem::Program
            && response.unacknowledged.iter().any(|agent| agent == intent.agent.as_str())
    });
    open.map(|(step, _, _)| step.id.to_string()).collect()
}

pub async fn resume(context: &Context, run: &RunId) -> CommandResult {
    control(context, run, RunControl::Resume, "is resumed").await
}

pub async fn retry(context: &Context, run: &RunId) -> CommandResult {
    control(context, run, RunControl::Retry, "retries its failed steps").await
}

pub async fn abort(context: &Context, name: &RunId, reason: &str, yes: bool) -> CommandResult {
    let mesh = context.mesh()?;
    let run = &resolve(&mesh, name).await?;
    let current = mesh.run(run).await?;
    // A second abort gives the rollback up, so it needs the name of the run.
    if run != name && current.rollback.is_some() {
        return Err(Failure::refused(format!("{run} is already rolling back: see `meshctl run show {run}`")));
    }
    if !yes {
        context.output.note(&document::write(&mesh_view::report::details(&current), context.output.style));
    }
    let question = format!("Type yes to abort {run} and roll back its reversible steps:");
    confirm(&question, &["yes", run.as_str()], yes, "abort")?;
    let response = mesh.control(run, RunControl::Abort(reason.to_owned())).await?;
    if matches!(current.plan.workflow, Some(Workflow::Drill { .. }))
        && response.run.state.is_terminal()
        && let Ok(Some(service)) = mesh.find_service(&current.plan.service).await
    {
        let is_undone = match drill::remaining_run(&service) {
            Some(child) => mesh.run(child).await.ok().map(|child| child.rollback.is_some()),
            None => Some(false),
        };
        if let Some(is_undone) = is_undone {
            context.output.note(&drill::ended_early(&service, is_undone));
        }
    }
    print_result(context, &response.run, "is being aborted")
}

async fn control(context: &Context, name: &RunId, control: RunControl, effect: &str) -> CommandResult {
    let mesh = context.mesh()?;
    let run = resolve(&mesh, name).await?;
    let response = mesh.control(&run, control).await?;
    print_result(context, &response.run, effect)
}

fn print_result(context: &Context, run: &mesh_core::state::run::Run, effect: &str) -> CommandResult {
    context.output.emit(&shapes::run(run), || match &run.state {
        RunState::Refused { reason } => format!("{} has ended: {reason}", run.id),
        RunState::Running
        | RunState::RollingBack
        | RunState::Blocked { .. }
        | RunState::Done
        | RunState::Compensated => {
            format!("{} {effect} (now {}). `meshctl run watch {}` follows it.", run.id, run.state.name(), run.id)
        }
    })?;
    Ok(Exit::Ok)
}

pub async fn history(context: &Context, service: Option<&ServiceId>, limit: u32) -> CommandResult {
    let runs = context.mesh()?.runs(service, limit).await?;
    let values: Vec<_> = runs.iter().map(RunSummary::json).collect();
    context.output.emit(&values, || {
        let mut table =
            Table::new(&["run", "kind", "from", "to", "state", "started", "took", "by"]).optional_columns(1);
        for run in &runs {
            let took = run.ended_at.map(|end| text::duration(end.since(run.started_at)));
            let state = match run.state.as_str() {
                "blocked" => "BLOCKED".to_owned(),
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
        table.render("", context.output.style.width) + &waiting.collect::<String>()
    })?;
    Ok(Exit::Ok)
}
