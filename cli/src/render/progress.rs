//! What changed between two views of a run: one line each, so that it reads the same on a terminal and in a log.

use mesh_core::alerts::blocked_run;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Direction, Step, StepRole};
use mesh_core::state::run::{ExecutionState, Run, RunState, StepExecution};
use mesh_view::run::{StepView, all_steps, duration};

use crate::output::TextStyle;
use crate::render::document::remediations;
use crate::render::text;

/// Widest part of a reason that one line shows.
const REASON_LEN_MAX: usize = 200;

/// Lines for everything that differs between `before` (none at first) and `now`.
pub fn changes(before: Option<&Run>, now: &Run, style: TextStyle) -> Vec<String> {
    let previous = |view: StepView<'_>| before.and_then(|run| run.work(&view.step.id, view.direction));
    let mut lines: Vec<_> = all_steps(now).flat_map(|view| step_changes(now, view, previous(view), style)).collect();
    lines.sort_by_key(|(at, _)| *at);
    let lines = lines.into_iter().map(|(_, line)| line);
    lines.chain(run_changes(before, now, style)).collect()
}

/// Changes of the run itself, without those of its steps.
pub fn run_changes(before: Option<&Run>, now: &Run, style: TextStyle) -> Vec<String> {
    let changes =
        [target_change(before, now, style), pause_change(before, now, style), state_change(before, now, style)];
    changes.into_iter().flatten().collect()
}

fn target_change(before: Option<&Run>, now: &Run, style: TextStyle) -> Option<String> {
    let previous = &before.filter(|run| run.plan.to != now.plan.to)?.plan.to;
    let reason = text::truncate(now.former_targets.get(previous)?, REASON_LEN_MAX);
    let to = &now.plan.to;
    Some(format!("  {previous} cannot take over ({reason}): {}", style.yellow(&format!("the run continues with {to}"))))
}

fn step_changes(
    run: &Run,
    view: StepView<'_>,
    previous: Option<&StepExecution>,
    style: TextStyle,
) -> Vec<(Timestamp, String)> {
    let (step, current, direction) = (view.step, view.execution, view.prefix());
    let title = match (view.direction, &step.undo) {
        (Direction::Forward, _) => step.title.clone(),
        (Direction::Undo, Some(undo)) => super::plan::action(undo),
        (Direction::Undo, None) => format!("check that the database in {} is still a replica", step.region),
    };
    let mut lines = Vec::new();
    let printed_intents = previous.map_or(0, |previous| previous.intents.len());
    let line = |at: Timestamp, icon: String, message: String| {
        let since = text::offset(at.since(run.started_at));
        (at, format!("  {since:>9}  {icon} {direction}{}  {message}", style.bold(step.id.as_str())))
    };
    for intent in current.intents.iter().skip(printed_intents) {
        lines.push(line(intent.opened_at, style.dim("▸"), format!("{title}  {}", style.dim(intent.agent.as_str()))));
    }
    if previous.map(|previous| &previous.state) == Some(&current.state) {
        return lines;
    }
    let (at, took) =
        (current.ended_at.unwrap_or(run.started_at), view.duration().map(text::duration).unwrap_or_default());
    match &current.state {
        ExecutionState::Waiting | ExecutionState::Open => {}
        ExecutionState::Backoff { reason, .. } => {
            let at = current.intents.last().and_then(|intent| intent.finished_at).unwrap_or(run.started_at);
            lines.push(line(
                at,
                style.yellow("…"),
                format!("will be retried: {}", text::truncate(reason, REASON_LEN_MAX)),
            ));
        }
        ExecutionState::Done => {
            lines.push(line(at, style.green("✔"), format!("{took}{}", read_back(view))));
            for warning in text::warnings(view.read_back()) {
                lines.push(line(at, style.yellow("!"), warning));
            }
        }
        ExecutionState::Skipped { reason } => {
            lines.push(line(at, style.yellow("–"), format!("skipped: {}", text::truncate(reason, REASON_LEN_MAX))));
        }
        ExecutionState::Failed { reason } => {
            lines.push(line(at, style.red("✘"), text::truncate(reason, REASON_LEN_MAX)));
        }
    }
    lines
}

fn read_back(view: StepView<'_>) -> String {
    if let Some(ended) = text::terminated_sessions(view.read_back()) {
        return format!("  {ended}");
    }
    match view.outcome() {
        Some(outcome) if !outcome.detail.is_empty() && outcome.detail != "done" => {
            format!("  {}", text::truncate(&outcome.detail, REASON_LEN_MAX))
        }
        Some(_) | None => String::new(),
    }
}

fn pause_change(before: Option<&Run>, now: &Run, style: TextStyle) -> Option<String> {
    let was_paused = before.is_some_and(|run| run.paused.is_some());
    match (&now.paused, was_paused) {
        (Some(pause), false) => Some(format!(
            "  {} by {}; `meshctl run resume {}` continues it",
            style.yellow("paused"),
            text::person(&pause.by),
            now.id
        )),
        (None, true) => Some("  resumed".to_owned()),
        (Some(_), true) | (None, false) => None,
    }
}

fn state_change(before: Option<&Run>, now: &Run, style: TextStyle) -> Option<String> {
    if before.is_some_and(|run| run.state == now.state) {
        return None;
    }
    let took = duration(now).map(text::duration).unwrap_or_default();
    match &now.state {
        RunState::Running => before.is_some().then(|| "  running again".to_owned()),
        RunState::RollingBack => Some(format!("  {}: undoing the reversible steps", style.yellow("rolling back"))),
        RunState::Done => Some(format!("  {} {} in {took}", style.green("done:"), now.id)),
        RunState::Compensated => {
            Some(format!("  {} {} in {took}; {}", style.yellow("rolled back:"), now.id, remaining_changes(now)))
        }
        RunState::Refused { reason } => Some(format!("  {} {reason}", style.red("refused:"))),
        RunState::Blocked { .. } => {
            let condition = blocked_run(now, now.started_at)?;
            Some(format!(
                "  {}\n{}",
                style.yellow(&condition.text),
                remediations(&condition.remediations, "    ").trim_end()
            ))
        }
    }
}

/// What an aborted run leaves: the changes that have no undo.
fn remaining_changes(run: &Run) -> String {
    let persists = |step: &&Step| {
        let mut intents = run.steps.get(&step.id).into_iter().flat_map(|execution| &execution.forward.intents);
        let has_called = intents.any(|intent| intent.outcome.as_ref().is_none_or(|outcome| outcome.calls > 0));
        step.undo.is_none() && step.action.role() == StepRole::Rebuild && has_called
    };
    let titles: Vec<&str> = run.plan.steps.iter().filter(persists).map(|step| step.title.as_str()).collect();
    match (titles.is_empty(), run.plan.kind.moves()) {
        (true, true) => "the service is where it was".to_owned(),
        (true, false) => "every step that has an undo was undone".to_owned(),
        (false, _) => format!("these changes stay, and what they created costs money: {}", titles.join("; ")),
    }
}
