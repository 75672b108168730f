//! A run in progress, as a terminal shows it now: one line for each step that is being carried out, with the time that
//! it has taken, and below them why steps wait. Pure: `commands::follow` draws it again and again.

use mesh_core::alerts::Wait;
use mesh_core::model::time::{Timestamp, countdown};
use mesh_core::plan::{Direction, Step};
use mesh_core::state::run::{Run, Work, WorkState};
use mesh_view::run::{Progress, StepView, all_steps, steps, wait_reasons};

use crate::fold::fold;
use crate::output::Paint;
use crate::pace::Pace;
use crate::render::text;

/// No line is wider than `paint.width`, so that a terminal breaks none and the number of lines is known.
pub fn frame(run: &Run, waits: &[Wait], pace: &Pace, now: Timestamp, paint: Paint) -> Vec<String> {
    let left_over = if run.has_moved() { None } else { pace.left(run, now) };
    let left_over = left_over.map(|left| format!(", usually another {}", countdown(left))).unwrap_or_default();
    let head = format!("{}  {}  {}{left_over}", run.id, Progress::of(run), countdown(now.since(run.started_at)));
    let mut lines = vec![paint.bold(&text::clip(&head, paint.width))];
    let wait = |step: &Step| waits.iter().find(|wait| wait.step == step.id);
    for StepView { step, work, .. } in steps(run, run.direction()).filter(|it| !it.work.state.is_settled()) {
        let wait = wait(step);
        if matches!(work.state, WorkState::Open | WorkState::Backoff { .. }) || wait.is_some() {
            lines.push(text::clip(&step_line(step, work, wait, pace, now), paint.width));
        }
    }
    for sentence in wait_reasons(run, waits, now) {
        let folded = fold(&format!("  {sentence}"), paint.width);
        lines.extend(folded.lines().map(|line| paint.yellow(line)));
    }
    lines
}

fn step_line(step: &Step, work: &Work, wait: Option<&Wait>, pace: &Pace, now: Timestamp) -> String {
    let since = work.started_at.or(wait.map(|wait| wait.since)).unwrap_or(now);
    let mark = if wait.is_some() { "…" } else { "▸" };
    let taken = now.since(since);
    let usual = match pace.typical(&step.id) {
        Some(usual) if pace.is_slow(&step.id, taken) => format!("  SLOW, usually {}", countdown(usual)),
        Some(usual) => format!(" of {}", countdown(usual)),
        None => String::new(),
    };
    format!("  {mark} {:>5}{usual}  {}  {}", countdown(taken), step.id, step.title)
}

/// A line for each step that has ended since `before`: what scrolls by above the frame.
pub fn settled(before: Option<&Run>, now: &Run, paint: Paint) -> Vec<String> {
    let was_settled = |it: &StepView<'_>| {
        before.and_then(|run| run.work(&it.step.id, it.direction)).is_some_and(|work| work.state.is_settled())
    };
    let mut ended: Vec<_> = all_steps(now).filter(|it| it.work.state.is_settled() && !was_settled(it)).collect();
    ended.sort_by_key(|it| (it.work.ended_at, it.direction == Direction::Undo));
    ended.into_iter().map(|it| ended_line(it, paint)).collect()
}

fn ended_line(view: StepView<'_>, paint: Paint) -> String {
    let (took, clients) = (view.took().map(text::duration), text::ended_clients(view.read_back()));
    let took = took.into_iter().chain(clients).collect::<Vec<_>>().join("  ");
    let (mark, said) = match &view.work.state {
        WorkState::Skipped { reason } => (paint.yellow("–"), format!("skipped: {reason}")),
        WorkState::Failed { reason } => (paint.red("✘"), reason.clone()),
        WorkState::Done | WorkState::Waiting | WorkState::Open | WorkState::Backoff { .. } => (paint.green("✔"), took),
    };
    // The mark takes one column, whatever its colour.
    format!(
        "  {mark} {}",
        text::clip(&format!("{}{}  {said}", view.prefix(), view.step.id), paint.width.saturating_sub(4))
    )
}
