//! A run in progress, as a terminal shows it now: one line for each step that is being carried out, with the time that
//! it has taken, and below them why steps wait. Pure: `commands::follow` draws it again and again.

use mesh_core::alerts::WaitingStep;
use mesh_core::model::time::{Timestamp, countdown};
use mesh_core::plan::{Direction, Step};
use mesh_core::state::run::{ExecutionState, Run, StepExecution};
use mesh_view::run::{RunProgress, StepView, all_steps, steps, wait_reasons};

use crate::output::TextStyle;
use crate::render::text;
use crate::timings::StepTimings;
use crate::wrap::wrap_text;

/// No line is wider than `style.width`, so that a terminal wraps none and the number of lines is known.
pub fn frame(run: &Run, waits: &[WaitingStep], timings: &StepTimings, now: Timestamp, style: TextStyle) -> Vec<String> {
    let estimate = if run.has_moved() { None } else { timings.typical_remaining(run, now) };
    let estimate = estimate.map(|remaining| format!(", usually another {}", countdown(remaining))).unwrap_or_default();
    let head = format!("{}  {}  {}{estimate}", run.id, RunProgress::new(run), countdown(now.since(run.started_at)));
    let mut lines = vec![style.bold(&text::truncate(&head, style.width))];
    let wait = |step: &Step| waits.iter().find(|wait| wait.step == step.id);
    for StepView { step, execution, .. } in
        steps(run, run.direction()).filter(|view| !view.execution.state.is_settled())
    {
        let wait = wait(step);
        if matches!(execution.state, ExecutionState::Open | ExecutionState::Backoff { .. }) || wait.is_some() {
            lines.push(text::truncate(&step_line(step, execution, wait, timings, now), style.width));
        }
    }
    for sentence in wait_reasons(run, waits, now) {
        let wrapped = wrap_text(&format!("  {sentence}"), style.width);
        lines.extend(wrapped.lines().map(|line| style.yellow(line)));
    }
    lines
}

fn step_line(
    step: &Step,
    execution: &StepExecution,
    wait: Option<&WaitingStep>,
    timings: &StepTimings,
    now: Timestamp,
) -> String {
    let since = execution.started_at.or(wait.map(|wait| wait.since)).unwrap_or(now);
    let icon = if wait.is_some() { "…" } else { "▸" };
    let elapsed = now.since(since);
    let typical = match timings.typical(&step.id) {
        Some(typical) if timings.is_slow(&step.id, elapsed) => format!("  SLOW, usually {}", countdown(typical)),
        Some(typical) => format!(" of {}", countdown(typical)),
        None => String::new(),
    };
    format!("  {icon} {:>5}{typical}  {}  {}", countdown(elapsed), step.id, step.title)
}

/// A line for each step that has ended since `before`: what scrolls by above the frame.
pub fn finished_steps(before: Option<&Run>, now: &Run, style: TextStyle) -> Vec<String> {
    let was_settled = |view: &StepView<'_>| {
        before
            .and_then(|run| run.work(&view.step.id, view.direction))
            .is_some_and(|execution| execution.state.is_settled())
    };
    let mut ended: Vec<_> =
        all_steps(now).filter(|view| view.execution.state.is_settled() && !was_settled(view)).collect();
    ended.sort_by_key(|view| (view.execution.ended_at, view.direction == Direction::Undo));
    ended.into_iter().map(|view| ended_line(view, style)).collect()
}

fn ended_line(view: StepView<'_>, style: TextStyle) -> String {
    let (took, clients) = (view.duration().map(text::duration), text::terminated_sessions(view.read_back()));
    let took = took.into_iter().chain(clients).collect::<Vec<_>>().join("  ");
    let (icon, message) = match &view.execution.state {
        ExecutionState::Skipped { reason } => (style.yellow("–"), format!("skipped: {reason}")),
        ExecutionState::Failed { reason } => (style.red("✘"), reason.clone()),
        ExecutionState::Done | ExecutionState::Waiting | ExecutionState::Open | ExecutionState::Backoff { .. } => {
            (style.green("✔"), took)
        }
    };
    // The mark takes one column, whatever its colour.
    format!(
        "  {icon} {}",
        text::truncate(&format!("{}{}  {message}", view.prefix(), view.step.id), style.width.saturating_sub(4))
    )
}
