//! A migration for the person who comes back to it after two weeks: where it is, what it waits for and who must do it, what is next.

use std::time::Duration;

use mesh_core::alerts::{self, Item, Wait};
use mesh_core::controller::drill::days;
use mesh_core::model::ids::{RegionId, StepId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::policy::migration::{self, CUTOVER, FINISH, Phase};
use mesh_core::policy::progress::can_be_skipped;
use mesh_core::state::Service;
use mesh_core::state::run::{Need, Run, RunState};
use serde_json::{Value, json};

use crate::output::Paint;
use crate::render::table::Table;
use crate::render::text;

const REASON_MAX: usize = 200;

/// The status of a migration, as the mesh reported it.
pub struct Standing<'a> {
    pub run: &'a Run,
    pub waits: &'a [Wait],
    /// The cutover's own run.
    pub moving: Option<&'a Run>,
    pub now: Timestamp,
}

/// The next thing that a person decides, and when it can be at the earliest.
struct Next<'a> {
    what: String,
    at: Timestamp,
    step: &'a str,
}

impl Standing<'_> {
    pub fn text(&self, service: &Service, paint: Paint) -> String {
        let run = self.run;
        let mut out = format!("{}\n", paint.bold(&self.headline(service)));
        if !run.state.is_terminal() {
            for line in self.needs(service, paint) {
                out.push_str(&line);
            }
            for line in self.going() {
                out.push_str(&format!("  now      {line}\n"));
            }
            if let Some(Next { what, at, .. }) = self.next(service) {
                let when = match at > self.now {
                    true => format!("not before {} (in {})", text::minute(at), days(at.since(self.now))),
                    false => "as soon as the steps before it are done".to_owned(),
                };
                out.push_str(&format!("  next     {what}: {when}\n"));
            }
        }
        if let Some((moving, pause)) = self.moving.and_then(|moving| Some((moving, migration::pause(moving)?))) {
            out.push_str(&format!("  cutover  nobody could write for {}{}\n", text::duration(pause), longest(moving)));
        }
        out.push('\n');
        out.push_str(&self.phases().render("", paint.width));
        if let Some(command) = self.back(service) {
            let does = match service.active == run.plan.from {
                true => "Undo the migration",
                false => "Return to the old region, with all new writes",
            };
            out.push_str(&format!("\n{does}:\n  {command}\n"));
        }
        out
    }

    pub fn json(&self, service: &Service) -> Value {
        let run = self.run;
        let asked = migration::asked(run);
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
            "asks": asked.iter().map(|asked| json!({
                "step": asked.step,
                "text": asked.question.text,
                "by": asked.question.by,
                "people": asked.question.people,
                "command": migration::answer(run, asked.step),
            })).collect::<Vec<_>>(),
            "failed": failed.map(|(step, reason)| json!({ "step": step, "reason": reason })).collect::<Vec<_>>(),
            "now": self.going(),
            "next": self.next(service).map(|next| json!({ "step": next.step, "earliest": next.at })),
            "phases": phases.iter().map(|phase| json!({
                "phase": phase.name, "steps": phase.steps, "done": phase.done, "open": phase.open, "ends": phase.ends,
            })).collect::<Vec<_>>(),
            "nobody_could_write_ms": self.moving.and_then(migration::pause).map(duration_millis),
            "pause_parts": self.moving.map(migration::pause_parts).unwrap_or_default().iter().map(|(step, took)| json!({
                "step": step, "ms": duration_millis(*took),
            })).collect::<Vec<_>>(),
            "held": if let RunState::Held { reason, .. } = &run.state { Some(reason) } else { None },
            "rollback": self.back(service),
        })
    }

    fn headline(&self, service: &Service) -> String {
        let Run { id, plan, .. } = self.run;
        let (name, from, to) = (&plan.service, &plan.from, &plan.to);
        let ended = self.run.ended_at.map(text::minute).unwrap_or_default();
        let day = self.now.since(self.run.started_at).as_secs() / 86_400 + 1;
        let active = &service.active;
        let elsewhere =
            |region: &RegionId| if active == region { String::new() } else { format!(" {active} serves it now.") };
        match &self.run.state {
            RunState::Done => {
                return format!(
                    "{name} has moved from {from} to {to}. The migration ended at {ended} ({id}).{}",
                    elsewhere(to)
                );
            }
            RunState::Compensated if service.active != *from => {
                return format!("The migration of {name} was rolled back at {ended} ({id}).{}", elsewhere(from));
            }
            RunState::Compensated => {
                return format!("{name} is in {from} as before: the migration was rolled back at {ended} ({id}).");
            }
            RunState::Refused { reason } => {
                return format!("The migration of {name} ended at {ended} ({id}): {}", text::clip(reason, REASON_MAX));
            }
            RunState::Running | RunState::Unwinding | RunState::Held { .. } => {}
        }
        let standing = if let Some(unwind) = &self.run.unwind {
            format!(
                "{name} serves from {active}, and its migration is being rolled back: {}",
                text::clip(&unwind.reason, REASON_MAX)
            )
        } else if let Some(expected) = migration::expected_region(self.run, active) {
            format!("{name} serves from {active}, but its migration from {from} to {to} expects it in {expected}")
        } else if migration::is_final(self.run) {
            format!("{name} serves from {to}, and {from} is being removed")
        } else if migration::has_cut_over(self.run) {
            format!("{name} serves from {to}, and {from} is kept so that you can return")
        } else if self.moving.is_some_and(|run| !run.state.is_terminal()) {
            format!("{name} is moving from {from} to {to} now")
        } else {
            format!("{name} serves from {} and will move to {to}", service.active)
        };
        format!("{standing}. Day {day} ({id}).")
    }

    /// The actions that need a person, each with its command.
    fn needs(&self, service: &Service, paint: Paint) -> Vec<String> {
        let run = self.run;
        let mut lines = Vec::new();
        if let Some(item) = self.hold(service) {
            let commands = item
                .remedies
                .iter()
                .map(|remedy| format!("           {}:\n             {}\n", remedy.does, remedy.command));
            return vec![format!("  {}     {}\n{}", paint.red("held"), item.text, commands.collect::<String>())];
        }
        if let Some(pause) = &run.paused {
            lines.push(format!(
                "  {}   by {}\n           meshctl run resume {}\n",
                paint.yellow("paused"),
                text::person(&pause.by),
                run.id
            ));
        }
        for phase in migration::phases(run, self.now) {
            for (step, reason) in phase.failed {
                let reason = text::clip(reason, REASON_MAX);
                let id = &run.id;
                lines.push(format!(
                    "  {}   {step}: {reason}\n           meshctl run retry {id}   tries again\n",
                    paint.red("failed")
                ));
                if can_be_skipped(run, step) {
                    lines.push(format!("           meshctl run approve {id} --skip {step}   skips it (two people)\n"));
                }
            }
        }
        for asked in migration::asked(run) {
            let whom = asked.question.whom();
            let text = text::clip(&asked.question.text, REASON_MAX);
            lines.push(format!(
                "  {} {whom}: {text}\n           {}\n",
                paint.yellow("waits for"),
                migration::answer(run, asked.step)
            ));
        }
        lines
    }

    /// Why the migration is held, unless its failed steps or its questions show that.
    fn hold(&self, service: &Service) -> Option<Item> {
        let run = self.run;
        let has_failed = migration::phases(run, self.now).iter().any(|phase| !phase.failed.is_empty());
        let is_shown = match &run.state {
            RunState::Held { need: Need::Approval { .. }, .. } => true,
            RunState::Held { need: Need::Decision { .. }, .. } => has_failed && run.unwind.is_none(),
            RunState::Held { .. }
            | RunState::Running
            | RunState::Unwinding
            | RunState::Done
            | RunState::Compensated
            | RunState::Refused { .. } => false,
        };
        alerts::displaced(service, run, self.now).or_else(|| alerts::held(run, self.now).filter(|_| !is_shown))
    }

    /// The work that is in progress and needs no person.
    fn going(&self) -> Vec<String> {
        let run = self.run;
        let mut lines: Vec<String> = Vec::new();
        for (step, _, intent) in run.open_intents() {
            let since = text::duration(self.now.since(intent.opened_at));
            lines.push(format!("{} runs for {since} ({})", step.id, intent.agent));
        }
        if let Some(moving) = self.moving.filter(|run| !run.state.is_terminal()) {
            lines.push(format!("run {} moves the service: meshctl run watch {}", moving.id, moving.id));
        }
        // Scheduled waits are already in the table, with their end times.
        let stuck = self.waits.iter().filter(|wait| wait.until.is_none_or(|until| until <= self.now));
        lines.extend(stuck.map(|wait| format!("{}: {}", wait.step, text::clip(&wait.reason, REASON_MAX))));
        lines
    }

    fn next(&self, service: &Service) -> Option<Next<'_>> {
        let run = self.run;
        if run.unwind.is_some()
            || migration::is_final(run)
            || migration::expected_region(run, &service.active).is_some()
        {
            return None;
        }
        let (what, step) = match migration::has_cut_over(run) {
            true => (format!("two people approve the removal of {}", run.plan.from), FINISH),
            false => (format!("the cutover to {}", run.plan.to), CUTOVER),
        };
        if migration::asked(run).iter().any(|asked| asked.step.as_str() == step) {
            return None;
        }
        let ends = migration::earliest(run, self.now);
        let at = ends.iter().find(|(id, _)| id.as_str() == step).map(|(_, at)| *at)?;
        Some(Next { what, at, step })
    }

    fn phases(&self) -> Table {
        let mut table = Table::new(&["phase", "done", "when", "now"]).spare(1);
        for phase in migration::phases(self.run, self.now) {
            let when = match phase.done == phase.steps {
                true => format!("until {}", text::minute(phase.ends)),
                false if phase.ends > self.now && self.run.unwind.is_none() => {
                    format!("not before {}", text::minute(phase.ends))
                }
                false => "-".to_owned(),
            };
            table.row(vec![phase.name.to_owned(), count(&phase), when, phase.open.join(", ")]);
        }
        table
    }

    /// The rollback command, while a rollback is still possible.
    fn back(&self, service: &Service) -> Option<String> {
        let run = self.run;
        let is_reversible = !migration::is_final(run) && !migration::is_displaced(run, &service.active);
        let can = !run.state.is_terminal() && run.unwind.is_none() && is_reversible;
        can.then(|| format!("meshctl migrate rollback {} --reason TEXT", run.plan.service))
    }
}

fn count(phase: &Phase<'_>) -> String {
    match phase.done {
        done if done == phase.steps => "all".to_owned(),
        0 => "-".to_owned(),
        done => format!("{done} of {}", phase.steps),
    }
}

/// Why a question is not asked yet.
pub fn what_is_left(run: &Run, step: &StepId, earliest: Timestamp, now: Timestamp) -> String {
    let left = run.plan.step(step).into_iter().flat_map(|step| &step.after);
    let left: Vec<&str> = left
        .filter(|id| run.steps.get(*id).is_some_and(|work| !work.forward.state.is_settled()))
        .map(StepId::as_str)
        .collect();
    let first = if earliest > now { format!("; not before {}", text::minute(earliest)) } else { String::new() };
    match left.is_empty() {
        true => format!("{} is {}", run.id, run.state.name()),
        false => format!("{} must be done first{first}", left.join(", ")),
    }
}

/// How the cutover went.
pub fn moved(run: &Run, is_done: bool) -> String {
    let service = &run.plan.service;
    if !is_done {
        return format!(
            "{service} has not moved ({} is {}): meshctl status {service} --migration\n",
            run.id,
            run.state.name()
        );
    }
    let pause = migration::pause(run).unwrap_or(Duration::ZERO);
    let back = format!("To return to the old region: meshctl migrate rollback {service} --reason TEXT");
    let (pause, parts) = (text::duration(pause), longest(run));
    format!("{service} serves from {}. Nobody could write for {pause}{parts}.\n{back}\n", run.plan.to)
}

/// The three longest steps of the pause, in parentheses.
fn longest(moved: &Run) -> String {
    let mut parts = migration::pause_parts(moved);
    parts.sort_by_key(|(_, took)| std::cmp::Reverse(*took));
    let named: Vec<String> =
        parts.iter().take(3).map(|(step, took)| format!("{step} {}", text::duration(*took))).collect();
    if named.is_empty() { String::new() } else { format!(" ({})", named.join(", ")) }
}

/// Describes what a rollback would do now, for the person who decides on it.
pub fn way_back(run: &Run, service: &Service) -> String {
    let (id, from, to, active) = (&run.plan.service, &run.plan.from, &run.plan.to, &service.active);
    if active != from {
        return format!(
            "{id} moves from {active} back to {from} in a switchover: what {active} has written is copied first. Then the \
             steps that have an `undo` are undone."
        );
    }
    match service.unreplicated.contains_key(to) {
        true => format!(
            "{id} stays in {from}. A failover left {to} without a last copy, so it may have writes that {from} lacks: the \
             rollback removes nothing there until two people give them up."
        ),
        false => format!("{id} stays in {from}. The steps that have an `undo` are undone."),
    }
}
