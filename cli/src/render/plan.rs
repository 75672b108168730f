//! A plan for the person who decides on it: a line for each step, and at the end how much of it cannot be undone, what may
//! be lost, and how long it takes.

use std::time::Duration;

use mesh_core::manifest::RecordSet;
use mesh_core::model::command_line;
use mesh_core::model::ids::Hash32;
use mesh_core::plan::{Action, Plan, PlanKind, PredictedLoss, Program, Reversibility, Step, StepRole};
use mesh_core::planner::format_duration;
pub use mesh_view::run::route;

use crate::estimate::DurationEstimate;
use crate::output::TextStyle;
use crate::render::text;
use crate::wrap::wrap_text;

/// With `verbose`, also shows the precondition, verification and rollback of each step.
pub fn render(plan: &Plan, hash: &Hash32, estimate: &DurationEstimate, verbose: bool, style: TextStyle) -> String {
    let mut out = format!("{}, plan {}\n", heading(plan, style), hash.short());
    for step in &plan.steps {
        out.push_str(&line(icon(step, style), plan, step, style));
        if verbose {
            out.push_str(&details(step, style));
        } else if plan.kind == PlanKind::Shift {
            out.push_str(&before_and_after(step, style));
        }
    }
    out.push_str(&format!("  {}\n", style.dim("(* changes something, ! cannot be undone)")));
    for warning in &plan.warnings {
        out.push_str(&format!("{} {warning}\n", style.yellow("warning:")));
    }
    match &plan.loss {
        PredictedLoss::Nothing => {}
        loss if verbose => out.push_str(&format!("Expected loss: {}\n", text::loss(loss))),
        PredictedLoss::Lag { .. } => {
            out.push_str(&format!(
                "Nothing is lost if {} can be fenced and {} still replicates from it.\n",
                plan.from, plan.to
            ));
        }
        // Data that is only copied loses writes in any case.
        PredictedLoss::Unknown => {
            out.push_str(&format!(
                "Replicated data is complete if {} can be fenced and replication works.\n",
                plan.from
            ));
        }
    }
    out.push_str(&format!("{}\n", summary(plan, estimate, style)));
    out
}

/// `shop: failover us-east-1 → us-west-2, generation 2`
pub fn heading(plan: &Plan, style: TextStyle) -> String {
    let service = style.bold(plan.service.as_str());
    format!("{service}: {} {}, generation {}", plan.label(), route(plan), plan.generation)
}

/// One step, with its region where that is not the target.
pub fn line(icon: String, plan: &Plan, step: &Step, style: TextStyle) -> String {
    let region = if step.region == plan.to { String::new() } else { format!(" [{}]", step.region) };
    wrap_text(&format!("  {icon} {}{region}\n", step.title), style.width)
}

fn icon(step: &Step, style: TextStyle) -> String {
    match (is_irreversible(step), step.action.mutates()) {
        (true, _) => style.red("!"),
        (false, true) => style.yellow("*"),
        (false, false) => " ".to_owned(),
    }
}

/// A notification cannot be undone either, but it is harmless and so is not counted.
fn is_irreversible(step: &Step) -> bool {
    step.reversibility == Reversibility::OneWay && step.action.role() != StepRole::Notify
}

/// `19 steps, 1 irreversible, 8 make changes. Expected loss: 3.8 s. Expected time: 9 min.`
pub fn summary(plan: &Plan, estimate: &DurationEstimate, style: TextStyle) -> String {
    let one_way = plan.steps.iter().filter(|step| is_irreversible(step)).count();
    let changes = plan.steps.iter().filter(|step| step.action.mutates()).count();
    let steps = match plan.steps.len() {
        1 => "1 step".to_owned(),
        steps => format!("{steps} steps"),
    };
    let verb = if changes == 1 { "makes" } else { "make" };
    let counts = style.bold(&format!("{steps}, {one_way} irreversible, {changes} {verb} changes."));
    let loss = match &plan.loss {
        PredictedLoss::Nothing => "none".to_owned(),
        PredictedLoss::Lag { lag, age, .. } => text::duration(lag.saturating_add(*age)),
        PredictedLoss::Unknown => style.red("unknown"),
    };
    let time = match estimate {
        DurationEstimate::FromRun { run, duration } => format!("{} (as in {run})", text::duration(rounded(*duration))),
        DurationEstimate::AtMost(limit) => format!("at most {}", text::duration(*limit)),
    };
    // A rebuild moves no writer. Its warnings describe the data that it replaces.
    if matches!(plan.kind, PlanKind::Reprotect | PlanKind::Rejoin) {
        return format!("{counts} Expected time: {time}.");
    }
    format!("{counts} Expected loss: {loss}. Expected time: {time}.")
}

/// Rounds up to minutes above two minutes, because the estimate is not accurate to the second.
fn rounded(took: Duration) -> Duration {
    match took.as_secs() {
        0..120 => took,
        seconds => Duration::from_secs(seconds.div_ceil(60) * 60),
    }
}

/// The record sets of a name as they are and as they will be: what a person checks before traffic is shifted.
fn before_and_after(step: &Step, style: TextStyle) -> String {
    let (Some(after), Some(before)) =
        (step.action.replaced_record(), step.undo.as_ref().and_then(Action::replaced_record))
    else {
        return String::new();
    };
    let lines = |label: &str, sets: &[RecordSet]| {
        let line = |(nth, set): (usize, &RecordSet)| {
            let label = if nth == 0 { label } else { "" };
            format!("      {}\n", style.dim(&format!("{label:<6}  {set}")))
        };
        sets.iter().enumerate().map(line).collect::<String>()
    };
    lines("before", before.sets) + &lines("after", after.sets)
}

fn details(step: &Step, style: TextStyle) -> String {
    let after: Vec<&str> = step.after.iter().map(|id| id.as_str()).collect();
    let mut out = String::new();
    let mut line =
        |name: &str, value: &str| out.push_str(&format!("      {}\n", style.dim(&format!("{name:<9}  {value}"))));
    line("step", &format!("{}, {}, at most {}", step.id, step.reversibility, text::duration(step.timeout)));
    if !after.is_empty() {
        line("after", &after.join(", "));
    }
    line("action", &action(&step.action));
    line("needs", step.action.precondition());
    line("read back", step.action.read_back());
    if let Some(undo) = &step.undo {
        line("undo", &action(undo));
    }
    out
}

/// Describes an action and its parameters.
pub fn action(action: &Action) -> String {
    match action {
        Action::Grant => "grant the write lease to the target".to_owned(),
        Action::AwaitDnsPropagation { names } => {
            format!(
                "wait until the resolvers return the new value of {}",
                names.keys().cloned().collect::<Vec<_>>().join(", ")
            )
        }
        Action::AwaitClientDrain { from, balancers, percent } => format!(
            "wait until {percent} % of the requests to {} in {from} are gone",
            balancers.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
        ),
        Action::RunProgram { program } => describe_program(program),
        Action::Wait { duration, gates } if gates.is_empty() => {
            format!("wait {}, even across coordinator restarts", format_duration(*duration))
        }
        Action::Wait { duration, gates } => {
            format!(
                "wait {}; block the run if one of these checks fails: {}",
                format_duration(*duration),
                gates.join(", ")
            )
        }
        Action::Approve { question } => {
            format!("block the run until {} with enrolled keys: {}", question.describe_approvers(), question.text)
        }
        Action::Preflight => "run the preflight checks of a failover".to_owned(),
        Action::ChildRun { kind, to, .. } => format!("start a {kind} to {to}, and wait until it is done"),
        Action::HookFence { hook } => format!("run the agent's hook {hook} until its check reports fenced"),
        Action::HookUnfence { hook } => format!("run the agent's hook {hook} until its check reports unfenced"),
        Action::HttpVerify { url, expect_status, body_contains, consecutive } => {
            let body = body_contains.as_ref().map(|text| format!(" and {text:?} in the body")).unwrap_or_default();
            format!("GET {url} until it answers {expect_status}{body}, {consecutive} times in a row")
        }
        Action::SnsNotify { topic_arn, subject, .. } => format!("publish {subject:?} to {topic_arn}"),
        Action::Resource(step) => step.details(text::duration),
        Action::Notify { receiver, alert } => format!("send {:?} by {}", alert.subject, receiver.name()),
    }
}

fn describe_program(program: &Program) -> String {
    let run = command_line::join(&program.run);
    let check = command_line::join(&program.check);
    let done = match &program.expect {
        Some(expected) => format!("`{check}` prints {expected:?}"),
        None => format!("`{check}` ends with exit code 0"),
    };
    match (program.run.is_empty(), program.check.is_empty()) {
        (true, _) => format!("wait until {done}"),
        (false, true) => format!("run `{run}`"),
        (false, false) if program.is_undo => format!("run `{run}`, until this is no longer true: {done}"),
        (false, false) => format!("run `{run}`, unless already done, until {done}"),
    }
}
