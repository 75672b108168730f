//! What changed between two views of a run: one line each, so that it reads the same on a terminal and in a log.

use mesh_core::alerts::held;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Direction, Role, Step};
use mesh_core::state::run::{Run, RunState, Work, WorkState};
use mesh_view::run::{StepView, all_steps, took};

use crate::output::Paint;
use crate::render::document::remedies;
use crate::render::text;

/// Widest part of a reason that one line shows.
const REASON_LEN_MAX: usize = 200;

/// Lines for everything that differs between `before` (none at first) and `now`.
pub fn changes(before: Option<&Run>, now: &Run, paint: Paint) -> Vec<String> {
    let former = |it: StepView<'_>| before.and_then(|run| run.work(&it.step.id, it.direction));
    let mut lines: Vec<_> = all_steps(now).flat_map(|it| step_changes(now, it, former(it), paint)).collect();
    lines.sort_by_key(|(at, _)| *at);
    let lines = lines.into_iter().map(|(_, line)| line);
    lines.chain(run_changes(before, now, paint)).collect()
}

/// Changes of the run itself, without those of its steps.
pub fn run_changes(before: Option<&Run>, now: &Run, paint: Paint) -> Vec<String> {
    let changes =
        [target_change(before, now, paint), pause_change(before, now, paint), state_change(before, now, paint)];
    changes.into_iter().flatten().collect()
}

fn target_change(before: Option<&Run>, now: &Run, paint: Paint) -> Option<String> {
    let former = &before.filter(|run| run.plan.to != now.plan.to)?.plan.to;
    let reason = text::clip(now.former_targets.get(former)?, REASON_LEN_MAX);
    let to = &now.plan.to;
    Some(format!("  {former} cannot take over ({reason}): {}", paint.yellow(&format!("the run continues with {to}"))))
}

fn step_changes(run: &Run, view: StepView<'_>, former: Option<&Work>, paint: Paint) -> Vec<(Timestamp, String)> {
    let (step, current, direction) = (view.step, view.work, view.prefix());
    let title = match (view.direction, &step.undo) {
        (Direction::Forward, _) => step.title.clone(),
        (Direction::Undo, Some(undo)) => super::plan::action(undo),
        (Direction::Undo, None) => format!("check that the database in {} is still a replica", step.region),
    };
    let mut lines = Vec::new();
    let seen = former.map_or(0, |former| former.intents.len());
    let line = |at: Timestamp, mark: String, said: String| {
        let since = text::offset(at.since(run.started_at));
        (at, format!("  {since:>9}  {mark} {direction}{}  {said}", paint.bold(step.id.as_str())))
    };
    for intent in current.intents.iter().skip(seen) {
        lines.push(line(intent.opened_at, paint.dim("▸"), format!("{title}  {}", paint.dim(intent.agent.as_str()))));
    }
    if former.map(|former| &former.state) == Some(&current.state) {
        return lines;
    }
    let (at, took) = (current.ended_at.unwrap_or(run.started_at), view.took().map(text::duration).unwrap_or_default());
    match &current.state {
        WorkState::Waiting | WorkState::Open => {}
        WorkState::Backoff { reason, .. } => {
            let at = current.intents.last().and_then(|intent| intent.closed_at).unwrap_or(run.started_at);
            lines.push(line(
                at,
                paint.yellow("…"),
                format!("will be tried again: {}", text::clip(reason, REASON_LEN_MAX)),
            ));
        }
        WorkState::Done => {
            lines.push(line(at, paint.green("✔"), format!("{took}{}", read_back(view))));
            for warning in text::warnings(view.read_back()) {
                lines.push(line(at, paint.yellow("!"), warning));
            }
        }
        WorkState::Skipped { reason } => {
            lines.push(line(at, paint.yellow("–"), format!("skipped: {}", text::clip(reason, REASON_LEN_MAX))));
        }
        WorkState::Failed { reason } => {
            lines.push(line(at, paint.red("✘"), text::clip(reason, REASON_LEN_MAX)));
        }
    }
    lines
}

fn read_back(view: StepView<'_>) -> String {
    if let Some(ended) = text::ended_clients(view.read_back()) {
        return format!("  {ended}");
    }
    match view.outcome() {
        Some(outcome) if !outcome.detail.is_empty() && outcome.detail != "done" => {
            format!("  {}", text::clip(&outcome.detail, REASON_LEN_MAX))
        }
        Some(_) | None => String::new(),
    }
}

fn pause_change(before: Option<&Run>, now: &Run, paint: Paint) -> Option<String> {
    let was = before.is_some_and(|run| run.paused.is_some());
    match (&now.paused, was) {
        (Some(pause), false) => Some(format!(
            "  {} by {}; `meshctl run resume {}` continues it",
            paint.yellow("paused"),
            text::person(&pause.by),
            now.id
        )),
        (None, true) => Some("  resumed".to_owned()),
        (Some(_), true) | (None, false) => None,
    }
}

fn state_change(before: Option<&Run>, now: &Run, paint: Paint) -> Option<String> {
    if before.is_some_and(|run| run.state == now.state) {
        return None;
    }
    let took = took(now).map(text::duration).unwrap_or_default();
    match &now.state {
        RunState::Running => before.is_some().then(|| "  running again".to_owned()),
        RunState::Unwinding => Some(format!("  {}: undoing what is reversible", paint.yellow("unwinding"))),
        RunState::Done => Some(format!("  {} {} in {took}", paint.green("done:"), now.id)),
        RunState::Compensated => {
            Some(format!("  {} {} in {took}; {}", paint.yellow("compensated:"), now.id, remains(now)))
        }
        RunState::Refused { reason } => Some(format!("  {} {reason}", paint.red("refused:"))),
        RunState::Held { .. } => {
            let item = held(now, now.started_at)?;
            Some(format!("  {}\n{}", paint.yellow(&item.text), remedies(&item.remedies, "    ").trim_end()))
        }
    }
}

/// What an aborted run leaves: the changes that have no undo.
fn remains(run: &Run) -> String {
    let stays = |step: &&Step| {
        let mut intents = run.steps.get(&step.id).into_iter().flat_map(|work| &work.forward.intents);
        let has_called = intents.any(|intent| intent.outcome.as_ref().is_none_or(|outcome| outcome.calls > 0));
        step.undo.is_none() && step.action.role() == Role::Rebuild && has_called
    };
    let left: Vec<&str> = run.plan.steps.iter().filter(stays).map(|step| step.title.as_str()).collect();
    match (left.is_empty(), run.plan.kind.moves()) {
        (true, true) => "the service is where it was".to_owned(),
        (true, false) => "every step that has an undo was undone".to_owned(),
        (false, _) => format!("these changes stay, and what they created costs money: {}", left.join("; ")),
    }
}
