//! Describes a migration in progress: where it is, what it waits for, and when the next things can happen.
//!
//! Everything follows from its run. A step is named after its phase, `build.network`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::manifest::steps::Question;
use crate::model::ids::{RegionId, RunId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, Role, Step};
use crate::policy::progress::questions;
use crate::state::run::{Run, WorkState};

/// The question whose answer begins the cutover.
pub const CUTOVER: &str = "cutover.go";
/// The switchover of the service.
pub const MOVE: &str = "cutover.move";
/// The question after whose answer nothing can be taken back.
pub const FINISH: &str = "finish.approval";
/// The prefix of a switchover's steps that begin a copy back. Only these steps run while both sides are equal and nobody
/// writes, so no other step may begin one.
pub const BEGINS_COPY_BACK: &str = "back-";

/// The phase that creates the new region.
pub const BUILD: &str = "build";
/// The phase that removes the old region.
pub const CLEAN_UP: &str = "clean-up";

/// One phase, as a person counts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Phase<'r> {
    pub name: &'r str,
    pub steps: usize,
    pub done: usize,
    /// Those that are being carried out, by their names within the phase.
    pub open: Vec<&'r str>,
    pub failed: Vec<(&'r StepId, &'r str)>,
    /// When the last of its steps ended, if all have; else the earliest time at which that can be.
    pub ends: Timestamp,
}

/// A question that the migration waits for people to answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked<'r> {
    pub step: &'r StepId,
    pub question: &'r Question,
}

/// `build.network` → `build`, `network`.
pub fn names(step: &StepId) -> (&str, &str) {
    step.as_str().split_once('.').unwrap_or(("", step.as_str()))
}

/// Whether the step copies data into its own region: the new one before the cutover, the old one after it.
pub fn is_copy(step: &StepId) -> bool {
    let (phase, name) = names(step);
    phase == "copy" || (phase == "watch" && name.starts_with("back-"))
}

/// In the order of the plan, which is that of time.
pub fn phases(run: &Run, now: Timestamp) -> Vec<Phase<'_>> {
    let ends = earliest(run, now);
    let mut phases: Vec<Phase<'_>> = Vec::new();
    for step in &run.plan.steps {
        let (name, own) = names(&step.id);
        let Some(work) = run.work(&step.id, Direction::Forward) else { continue };
        let ended = ends.get(&step.id).copied().unwrap_or(now);
        let known = phases.iter().position(|phase| phase.name == name);
        let at = known.unwrap_or(phases.len());
        if known.is_none() {
            phases.push(Phase { name, steps: 0, done: 0, open: Vec::new(), failed: Vec::new(), ends: ended });
        }
        let Some(phase) = phases.get_mut(at) else { continue };
        if step.again().is_some() {
            // A repeating step does not keep its phase open.
            phase.failed.extend(failure(&work.state).map(|reason| (&step.id, reason)));
            continue;
        }
        phase.steps += 1;
        phase.ends = phase.ends.max(ended);
        match &work.state {
            // A rollback skips every step that has not run.
            WorkState::Skipped { .. } if run.unwind.is_some() => {}
            WorkState::Done | WorkState::Skipped { .. } => phase.done += 1,
            WorkState::Open | WorkState::Backoff { .. } => phase.open.push(own),
            WorkState::Failed { reason } => phase.failed.push((&step.id, reason)),
            WorkState::Waiting => {}
        }
    }
    phases
}

fn failure(state: &WorkState) -> Option<&str> {
    if let WorkState::Failed { reason } = state { Some(reason.as_str()) } else { None }
}

/// The questions that people can answer now.
pub fn asked(run: &Run) -> Vec<Asked<'_>> {
    questions(run).map(|(step, question)| Asked { step, question }).collect()
}

/// The command with which a person answers a question of a procedure.
pub fn answer(run: &Run, step: &StepId) -> String {
    let (id, service) = (&run.id, &run.plan.service);
    match step.as_str() {
        CUTOVER if run.plan.is_migration() => format!("meshctl migrate cutover {service}"),
        FINISH if run.plan.is_migration() => format!("meshctl migrate finish {service}"),
        _ if questions(run).count() > 1 => format!("meshctl run approve {id} --step {step}"),
        _ => format!("meshctl run approve {id}"),
    }
}

/// When each step ended, or can end if people answer at once and commands take no time: what is left of the waits.
pub fn earliest(run: &Run, now: Timestamp) -> BTreeMap<StepId, Timestamp> {
    let mut ends: BTreeMap<StepId, Timestamp> = BTreeMap::new();
    for step in &run.plan.steps {
        let work = run.work(&step.id, Direction::Forward);
        let ended = work.filter(|work| matches!(work.state, WorkState::Done | WorkState::Skipped { .. }));
        let begins = step.after.iter().filter_map(|id| ends.get(id)).copied().fold(run.started_at, Timestamp::max);
        let end = match (ended, lasting(step)) {
            (Some(work), _) => work.ended_at.unwrap_or(begins),
            (None, Some((lasting, false))) => begins.plus(lasting).max(now),
            (None, Some((lasting, true))) => {
                begins.max(now).plus(work.map_or(lasting, |work| work.soak.left(lasting, now)))
            }
            (None, None) => begins.max(now),
        };
        ends.insert(step.id.clone(), end);
    }
    ends
}

/// The time of a wait step, and whether it has gates.
fn lasting(step: &Step) -> Option<(Duration, bool)> {
    let Action::Wait { lasting, gates } = &step.action else { return None };
    Some((*lasting, !gates.is_empty()))
}

/// The last run of a step that is a run of its own.
pub fn run_of<'r>(run: &'r Run, step: &str) -> Option<&'r RunId> {
    let (_, work) = run.steps.iter().find(|(id, _)| id.as_str() == step)?;
    work.undo.as_ref().and_then(|undo| undo.runs.last()).or(work.forward.runs.last())
}

/// How long nobody could write in a planned move: from the first step that closed the old region to the last that let
/// the new one write. `None` if the move has not got that far.
pub fn pause(moved: &Run) -> Option<Duration> {
    paused(moved).map(|(closed, opened)| opened.since(closed))
}

/// The steps that ran during the [`pause`], in the order of their start, each with the time that it took. Steps can overlap.
pub fn pause_parts(moved: &Run) -> Vec<(&StepId, Duration)> {
    let Some((closed, opened)) = paused(moved) else { return Vec::new() };
    let times = moved.steps.iter().filter_map(|(id, work)| {
        Some((work.forward.first_attempt_at().or(work.forward.started_at)?, work.forward.ended_at?, id))
    });
    let mut within: Vec<_> = times.filter(|(started, ended, _)| *started >= closed && *ended <= opened).collect();
    within.sort();
    within.into_iter().map(|(started, ended, id)| (id, ended.since(started))).collect()
}

fn paused(moved: &Run) -> Option<(Timestamp, Timestamp)> {
    let work = |step: &Step| moved.work(&step.id, Direction::Forward);
    let closes = |step: &&Step| matches!(step.action.role(), Role::Fence | Role::StopRequests);
    let steps = &moved.plan.steps;
    let closed = steps.iter().filter(closes).filter_map(|step| work(step)?.first_attempt_at()).min()?;
    let opens = |step: &&Step| step.action.lets_write() || step.action == Action::Grant;
    let opened = steps.iter().filter(opens).map(|step| work(step)?.ended_at).collect::<Option<Vec<Timestamp>>>()?;
    Some((closed, opened.into_iter().max()?))
}

/// Whether the migration has moved the service and was not rolled back.
pub fn has_cut_over(run: &Run) -> bool {
    let work = run.steps.iter().find(|(id, _)| id.as_str() == MOVE).map(|(_, work)| work);
    run.plan.is_migration() && work.is_some_and(|work| work.forward.state == WorkState::Done && run.unwind.is_none())
}

/// Whether another run has moved the service to `active` before the migration began its cutover. There is then no move
/// that a rollback could reverse.
pub fn is_displaced(run: &Run, active: &RegionId) -> bool {
    let has_begun = has_cut_over(run) || run_of(run, MOVE).is_some();
    run.plan.is_migration() && run.unwind.is_none() && !has_begun && *active != run.plan.from
}

/// The region in which the migration needs the service to continue, if that is not `active`.
pub fn expected_region<'r>(run: &'r Run, active: &RegionId) -> Option<&'r RegionId> {
    match has_cut_over(run) {
        true => Some(&run.plan.to).filter(|to| *to != active),
        false => is_displaced(run, active).then_some(&run.plan.from),
    }
}

/// Whether people have approved the removal of the old region.
pub fn is_final(run: &Run) -> bool {
    run.steps.iter().any(|(id, work)| id.as_str() == FINISH && work.forward.state == WorkState::Done)
}
