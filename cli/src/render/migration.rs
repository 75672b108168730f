//! Renders a migration: its phase, pending approvals and next steps.

use std::time::Duration;

use mesh_core::alerts::{self, AlertCondition, WaitingStep};
use mesh_core::controller::drill::format_days;
use mesh_core::model::ids::{RegionId, StepId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::policy::migration::{self, CUTOVER, FINISH, MigrationPhase};
use mesh_core::policy::progress::can_be_skipped;
use mesh_core::state::Service;
use mesh_core::state::run::{RequiredAction, Run, RunState};
use serde_json::{Value, json};

use crate::output::TextStyle;
use crate::render::table::Table;
use crate::render::text;

const REASON_MAX: usize = 200;

/// The status of a migration, as the mesh reported it.
pub struct MigrationStatus<'a> {
    pub run: &'a Run,
    pub waits: &'a [WaitingStep],
    /// The cutover's own run.
    pub cutover_run: Option<&'a Run>,
    pub now: Timestamp,
}

/// The next thing that a person decides, and when it can be at the earliest.
struct NextDecision<'a> {
    description: String,
    at: Timestamp,
    step: &'a str,
}

impl MigrationStatus<'_> {
    pub fn text(&self, service: &Service, style: TextStyle) -> String {
        let run = self.run;
        let mut out = format!("{}\n", style.bold(&self.headline(service)));
        if !run.state.is_terminal() {
            for line in self.required_actions(service, style) {
                out.push_str(&line);
            }
            for line in self.in_progress() {
                out.push_str(&format!("  now      {line}\n"));
            }
            if let Some(NextDecision { description, at, .. }) = self.next(service) {
                let when = match at > self.now {
                    true => format!("not before {} (in {})", text::minute(at), format_days(at.since(self.now))),
                    false => "as soon as the steps before it are done".to_owned(),
                };
                out.push_str(&format!("  next     {description}: {when}\n"));
            }
        }
        if let Some((cutover_run, pause)) =
            self.cutover_run.and_then(|cutover_run| Some((cutover_run, migration::write_downtime(cutover_run)?)))
        {
            out.push_str(&format!(
                "  cutover  writes were paused for {}{}\n",
                text::duration(pause),
                longest_steps(cutover_run)
            ));
        }
        out.push('\n');
        out.push_str(&self.phases().render("", style.width));
        if let Some(command) = self.rollback_command(service) {
            let label = match service.active == run.plan.from {
                true => "Roll back the migration",
                false => "Return to the old region, with all new writes",
            };
            out.push_str(&format!("\n{label}:\n  {command}\n"));
        }
        out
    }

    pub fn json(&self, service: &Service) -> Value {
        let run = self.run;
        let pending = migration::pending_approvals(run);
        let phases = migration::phases(run, self.now);
        let failed = phases.iter().flat_map(|phase| &phase.failed);
        json!({
            "service": run.plan.service,
            "run": run.id,
            "from": run.plan.from,
            "to": run.plan.to,
            "state": run.state.name(),
            "active": service.active,
            "started_at": run.started_at,
            "ended_at": run.ended_at,
            "summary": self.headline(service),
            "pending_approvals": pending.iter().map(|pending| json!({
                "step": pending.step,
                "text": pending.question.text,
                "by": pending.question.by,
                "people": pending.question.people,
                "command": migration::approval_command(run, pending.step),
            })).collect::<Vec<_>>(),
            "failed": failed.map(|(step, reason)| json!({ "step": step, "reason": reason })).collect::<Vec<_>>(),
            "now": self.in_progress(),
            "next": self.next(service).map(|next| json!({ "step": next.step, "earliest": next.at })),
            "phases": phases.iter().map(|phase| json!({
                "phase": phase.name, "steps": phase.steps, "done": phase.done, "open": phase.open, "ends": phase.ends_at,
            })).collect::<Vec<_>>(),
            "nobody_could_write_ms": self.cutover_run.and_then(migration::write_downtime).map(duration_millis),
            "pause_parts": self.cutover_run.map(migration::write_downtime_steps).unwrap_or_default().iter().map(|(step, took)| json!({
                "step": step, "ms": duration_millis(*took),
            })).collect::<Vec<_>>(),
            "blocked": if let RunState::Blocked { reason, .. } = &run.state { Some(reason) } else { None },
            "rollback": self.rollback_command(service),
        })
    }

    fn headline(&self, service: &Service) -> String {
        let Run { id, plan, .. } = self.run;
        let (name, from, to) = (&plan.service, &plan.from, &plan.to);
        let ended = self.run.ended_at.map(text::minute).unwrap_or_default();
        let day = self.now.since(self.run.started_at).as_secs() / 86_400 + 1;
        let active = &service.active;
        let active_note =
            |region: &RegionId| if active == region { String::new() } else { format!(" {active} serves it now.") };
        match &self.run.state {
            RunState::Done => {
                return format!(
                    "{name} has moved from {from} to {to}. The migration ended at {ended} ({id}).{}",
                    active_note(to)
                );
            }
            RunState::Compensated if service.active != *from => {
                return format!("The migration of {name} was rolled back at {ended} ({id}).{}", active_note(from));
            }
            RunState::Compensated => {
                return format!("{name} is in {from} as before: the migration was rolled back at {ended} ({id}).");
            }
            RunState::Refused { reason } => {
                return format!(
                    "The migration of {name} ended at {ended} ({id}): {}",
                    text::truncate(reason, REASON_MAX)
                );
            }
            RunState::Running | RunState::RollingBack | RunState::Blocked { .. } => {}
        }
        let summary = if let Some(rollback) = &self.run.rollback {
            format!(
                "{name} serves from {active}, and its migration is being rolled back: {}",
                text::truncate(&rollback.reason, REASON_MAX)
            )
        } else if let Some(expected) = migration::expected_region(self.run, active) {
            format!("{name} serves from {active}, but its migration from {from} to {to} expects it in {expected}")
        } else if migration::is_final(self.run) {
            format!("{name} serves from {to}, and {from} is being removed")
        } else if migration::has_cut_over(self.run) {
            format!("{name} serves from {to}, and {from} is kept so that you can return")
        } else if self.cutover_run.is_some_and(|run| !run.state.is_terminal()) {
            format!("{name} is moving from {from} to {to} now")
        } else {
            format!("{name} serves from {} and will move to {to}", service.active)
        };
        format!("{summary}. Day {day} ({id}).")
    }

    /// The actions that need a person, each with its command.
    fn required_actions(&self, service: &Service, style: TextStyle) -> Vec<String> {
        let run = self.run;
        let mut lines = Vec::new();
        if let Some(condition) = self.blocking_condition(service) {
            let commands = condition.remediations.iter().map(|remediation| {
                format!("           {}:\n             {}\n", remediation.description, remediation.command)
            });
            return vec![format!("  {}  {}\n{}", style.red("blocked"), condition.text, commands.collect::<String>())];
        }
        if let Some(pause) = &run.paused {
            lines.push(format!(
                "  {}   by {}\n           meshctl run resume {}\n",
                style.yellow("paused"),
                text::person(&pause.by),
                run.id
            ));
        }
        for phase in migration::phases(run, self.now) {
            for (step, reason) in phase.failed {
                let reason = text::truncate(reason, REASON_MAX);
                let id = &run.id;
                lines.push(format!(
                    "  {}   {step}: {reason}\n           meshctl run retry {id}   tries again\n",
                    style.red("failed")
                ));
                if can_be_skipped(run, step) {
                    lines.push(format!("           meshctl run approve {id} --skip {step}   skips it (two people)\n"));
                }
            }
        }
        for pending in migration::pending_approvals(run) {
            let approvers = pending.question.describe_approvers();
            let text = text::truncate(&pending.question.text, REASON_MAX);
            lines.push(format!(
                "  {} {approvers}: {text}\n           {}\n",
                style.yellow("waits for"),
                migration::approval_command(run, pending.step)
            ));
        }
        lines
    }

    /// Why the migration is blocked, unless its failed steps or pending approvals show that.
    fn blocking_condition(&self, service: &Service) -> Option<AlertCondition> {
        let run = self.run;
        let has_failed = migration::phases(run, self.now).iter().any(|phase| !phase.failed.is_empty());
        let is_shown = match &run.state {
            RunState::Blocked { need: RequiredAction::Approval { .. }, .. } => true,
            RunState::Blocked { need: RequiredAction::Decision { .. }, .. } => has_failed && run.rollback.is_none(),
            RunState::Blocked { .. }
            | RunState::Running
            | RunState::RollingBack
            | RunState::Done
            | RunState::Compensated
            | RunState::Refused { .. } => false,
        };
        alerts::migration_region_mismatch(service, run, self.now)
            .or_else(|| alerts::blocked_run(run, self.now).filter(|_| !is_shown))
    }

    /// The work that is in progress and needs no person.
    fn in_progress(&self) -> Vec<String> {
        let run = self.run;
        let mut lines: Vec<String> = Vec::new();
        for (step, _, intent) in run.open_intents() {
            let since = text::duration(self.now.since(intent.opened_at));
            lines.push(format!("{} runs for {since} ({})", step.id, intent.agent));
        }
        if let Some(cutover_run) = self.cutover_run.filter(|run| !run.state.is_terminal()) {
            lines.push(format!("run {} moves the service: meshctl run watch {}", cutover_run.id, cutover_run.id));
        }
        // Scheduled waits are already in the table, with their end times.
        let stuck = self.waits.iter().filter(|wait| wait.until.is_none_or(|until| until <= self.now));
        lines.extend(stuck.map(|wait| format!("{}: {}", wait.step, text::truncate(&wait.reason, REASON_MAX))));
        lines
    }

    fn next(&self, service: &Service) -> Option<NextDecision<'_>> {
        let run = self.run;
        if run.rollback.is_some()
            || migration::is_final(run)
            || migration::expected_region(run, &service.active).is_some()
        {
            return None;
        }
        let (description, step) = match migration::has_cut_over(run) {
            true => (format!("two people approve the removal of {}", run.plan.from), FINISH),
            false => (format!("the cutover to {}", run.plan.to), CUTOVER),
        };
        if migration::pending_approvals(run).iter().any(|pending| pending.step.as_str() == step) {
            return None;
        }
        let ends = migration::earliest_end_times(run, self.now);
        let at = ends.iter().find(|(id, _)| id.as_str() == step).map(|(_, at)| *at)?;
        Some(NextDecision { description, at, step })
    }

    fn phases(&self) -> Table {
        let mut table = Table::new(&["phase", "done", "when", "now"]).optional_columns(1);
        for phase in migration::phases(self.run, self.now) {
            let when = match phase.done == phase.steps {
                true => format!("until {}", text::minute(phase.ends_at)),
                false if phase.ends_at > self.now && self.run.rollback.is_none() => {
                    format!("not before {}", text::minute(phase.ends_at))
                }
                false => "-".to_owned(),
            };
            table.row(vec![phase.name.to_owned(), count(&phase), when, phase.open.join(", ")]);
        }
        table
    }

    /// The rollback command, while a rollback is still possible.
    fn rollback_command(&self, service: &Service) -> Option<String> {
        let run = self.run;
        let is_reversible = !migration::is_final(run) && !migration::was_moved_externally(run, &service.active);
        let is_possible = !run.state.is_terminal() && run.rollback.is_none() && is_reversible;
        is_possible.then(|| format!("meshctl migrate rollback {} --reason TEXT", run.plan.service))
    }
}

fn count(phase: &MigrationPhase<'_>) -> String {
    match phase.done {
        done if done == phase.steps => "all".to_owned(),
        0 => "-".to_owned(),
        done => format!("{done} of {}", phase.steps),
    }
}

/// Why an approval is not requested yet.
pub fn describe_prerequisites(run: &Run, step: &StepId, earliest: Timestamp, now: Timestamp) -> String {
    let remaining = run.plan.step(step).into_iter().flat_map(|step| &step.after);
    let remaining: Vec<&str> = remaining
        .filter(|id| run.steps.get(*id).is_some_and(|execution| !execution.forward.state.is_settled()))
        .map(StepId::as_str)
        .collect();
    let first = if earliest > now { format!("; not before {}", text::minute(earliest)) } else { String::new() };
    match remaining.is_empty() {
        true => format!("{} is {}", run.id, run.state.name()),
        false => format!("{} must be done first{first}", remaining.join(", ")),
    }
}

/// How the cutover went.
pub fn cutover_result(run: &Run, is_done: bool) -> String {
    let service = &run.plan.service;
    if !is_done {
        return format!(
            "{service} has not moved ({} is {}): meshctl status {service} --migration\n",
            run.id,
            run.state.name()
        );
    }
    let pause = migration::write_downtime(run).unwrap_or(Duration::ZERO);
    let rollback_command = format!("To return to the old region: meshctl migrate rollback {service} --reason TEXT");
    let (pause, parts) = (text::duration(pause), longest_steps(run));
    format!("{service} serves from {}. Writes were paused for {pause}{parts}.\n{rollback_command}\n", run.plan.to)
}

/// The three longest steps of the pause, in parentheses.
fn longest_steps(run: &Run) -> String {
    let mut parts = migration::write_downtime_steps(run);
    parts.sort_by_key(|(_, took)| std::cmp::Reverse(*took));
    let labels: Vec<String> =
        parts.iter().take(3).map(|(step, took)| format!("{step} {}", text::duration(*took))).collect();
    if labels.is_empty() { String::new() } else { format!(" ({})", labels.join(", ")) }
}

/// Describes what a rollback would do now, for the person who decides on it.
pub fn describe_rollback(run: &Run, service: &Service) -> String {
    let (id, from, to, active) = (&run.plan.service, &run.plan.from, &run.plan.to, &service.active);
    if active != from {
        return format!(
            "{id} moves from {active} back to {from} in a switchover: what {active} has written is copied first. Then the \
             steps that have an `undo` are undone."
        );
    }
    match service.unreplicated.contains_key(to) {
        true => format!(
            "{id} stays in {from}. A failover left {to} without a last copy, so it may have writes that {from} \
             lacks: the rollback removes nothing there until two people approve their loss."
        ),
        false => format!("{id} stays in {from}. The steps that have an `undo` are undone."),
    }
}
