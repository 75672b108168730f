//! A run in progress, as a terminal shows it now: one line for each step that is being carried out, with the time that
//! it has taken, and below them why steps wait. Pure: `commands::follow` draws it again and again.

use mesh_core::alerts::Wait;
use mesh_core::model::time::{Timestamp, countdown};
use mesh_core::plan::{Direction, Step};
use mesh_core::state::run::{Run, RunState, Work, WorkState};

use crate::fold::fold;
use crate::output::Paint;
use crate::pace::Pace;
use crate::render::text;

/// No line is wider than `paint.width`, so that a terminal breaks none and the number of lines is known.
pub fn frame(run: &Run, waits: &[Wait], pace: &Pace, now: Timestamp, paint: Paint) -> Vec<String> {
    let undoing = matches!(run.state, RunState::Unwinding);
    let direction = if undoing { Direction::Undo } else { Direction::Forward };
    let all = run.plan.steps.iter().filter_map(|step| Some((step, run.work(&step.id, direction)?)));
    let (settled, left): (Vec<_>, Vec<_>) = all.partition(|(_, work)| work.state.is_settled());
    let what = if undoing { "undone" } else { "done" };
    let left_over = if run.has_moved() { None } else { pace.left(run, now) };
    let left_over = left_over.map(|left| format!(", usually another {}", countdown(left))).unwrap_or_default();
    let head = format!(
        "{}  {} of {} steps {what}  {}{left_over}",
        run.id,
        settled.len(),
        settled.len() + left.len(),
        countdown(now.since(run.started_at))
    );
    let mut lines = vec![paint.bold(&text::clip(&head, paint.width))];
    let wait = |step: &Step| waits.iter().find(|wait| wait.step == step.id);
    for (step, work) in left {
        let wait = wait(step);
        if matches!(work.state, WorkState::Open | WorkState::Backoff { .. }) || wait.is_some() {
            lines.push(text::clip(&step_line(step, work, wait, pace, now), paint.width));
        }
    }
    let mut sentences: Vec<String> = waits.iter().map(|wait| wait.sentence(&run.id, now)).collect();
    // Several steps may wait for the same.
    sentences.dedup();
    for sentence in sentences {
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
    let mut ended = Vec::new();
    for direction in [Direction::Forward, Direction::Undo] {
        for step in &now.plan.steps {
            let Some(work) = now.work(&step.id, direction).filter(|work| work.state.is_settled()) else { continue };
            if before.and_then(|run| run.work(&step.id, direction)).is_some_and(|work| work.state.is_settled()) {
                continue;
            }
            ended.push((work.ended_at, ended_line(step, direction, work, paint)));
        }
    }
    ended.sort_by_key(|(at, _)| *at);
    ended.into_iter().map(|(_, line)| line).collect()
}

fn ended_line(step: &Step, direction: Direction, work: &Work, paint: Paint) -> String {
    let undo = if direction == Direction::Undo && step.undo.is_some() { "undo " } else { "" };
    let took = work.started_at.zip(work.ended_at).map(|(start, end)| text::duration(end.since(start)));
    let evidence = work.intents.last().and_then(|intent| intent.outcome.as_ref());
    let clients = evidence.and_then(|outcome| text::ended_clients(&outcome.read_back));
    let took = took.into_iter().chain(clients).collect::<Vec<_>>().join("  ");
    let (mark, said) = match &work.state {
        WorkState::Skipped { reason } => (paint.yellow("–"), format!("skipped: {reason}")),
        WorkState::Failed { reason } => (paint.red("✘"), reason.clone()),
        WorkState::Done | WorkState::Waiting | WorkState::Open | WorkState::Backoff { .. } => (paint.green("✔"), took),
    };
    // The mark takes one column, whatever its colour.
    format!("  {mark} {}", text::clip(&format!("{undo}{}  {said}", step.id), paint.width.saturating_sub(4)))
}
