//! Describes a migration in progress: where it is, what it waits for, and when the next things can happen.
//!
//! Everything follows from its run. A step is named after its phase, `build.network`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::manifest::steps::ApprovalPrompt;
use crate::model::ids::{RegionId, RunId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, Step, StepRole};
use crate::policy::progress::pending_prompts;
use crate::state::run::{ExecutionState, Run};

/// The approval step that starts the cutover.
pub const CUTOVER: &str = "cutover.go";
/// The switchover of the service.
pub const MOVE: &str = "cutover.move";
/// The approval step after which no rollback is possible.
pub const FINISH: &str = "finish.approval";
/// The prefix of a switchover's steps that begin a copy back. Only these steps run while both sides are equal and nobody
/// writes, so no other step may begin one.
pub const REVERSE_COPY_PREFIX: &str = "back-";

/// The phase that creates the new region.
pub const BUILD: &str = "build";
/// The phase that removes the old region.
pub const CLEANUP: &str = "cleanup";

/// One phase, as a person counts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MigrationPhase<'r> {
    pub name: &'r str,
    pub steps: usize,
    pub done: usize,
    /// Those that are being executed, by their names within the phase.
    pub open: Vec<&'r str>,
    pub failed: Vec<(&'r StepId, &'r str)>,
    /// When the last of its steps ended, if all have; else the earliest time at which that can be.
    pub ends_at: Timestamp,
}

/// An approval that the migration waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingApproval<'r> {
    pub step: &'r StepId,
    pub question: &'r ApprovalPrompt,
}

/// `build.network` → `build`, `network`.
pub fn split_step_id(step: &StepId) -> (&str, &str) {
    step.as_str().split_once('.').unwrap_or(("", step.as_str()))
}

/// Whether the step copies data into its own region: the new one before the cutover, the old one after it.
pub fn is_copy(step: &StepId) -> bool {
    let (phase, name) = split_step_id(step);
    phase == "copy" || (phase == "watch" && name.starts_with("back-"))
}

/// In the order of the plan, which is that of time.
pub fn phases(run: &Run, now: Timestamp) -> Vec<MigrationPhase<'_>> {
    let ends = earliest_end_times(run, now);
    let mut phases: Vec<MigrationPhase<'_>> = Vec::new();
    for step in &run.plan.steps {
        let (name, step_name) = split_step_id(&step.id);
        let Some(work) = run.work(&step.id, Direction::Forward) else { continue };
        let ended = ends.get(&step.id).copied().unwrap_or(now);
        let existing = phases.iter().position(|phase| phase.name == name);
        let at = existing.unwrap_or(phases.len());
        if existing.is_none() {
            phases.push(MigrationPhase {
                name,
                steps: 0,
                done: 0,
                open: Vec::new(),
                failed: Vec::new(),
                ends_at: ended,
            });
        }
        let Some(phase) = phases.get_mut(at) else { continue };
        if step.repeat().is_some() {
            // A repeating step does not keep its phase open.
            phase.failed.extend(failure(&work.state).map(|reason| (&step.id, reason)));
            continue;
        }
        phase.steps += 1;
        phase.ends_at = phase.ends_at.max(ended);
        match &work.state {
            // A rollback skips every step that has not run.
            ExecutionState::Skipped { .. } if run.rollback.is_some() => {}
            ExecutionState::Done | ExecutionState::Skipped { .. } => phase.done += 1,
            ExecutionState::Open | ExecutionState::Backoff { .. } => phase.open.push(step_name),
            ExecutionState::Failed { reason } => phase.failed.push((&step.id, reason)),
            ExecutionState::Waiting => {}
        }
    }
    phases
}

fn failure(state: &ExecutionState) -> Option<&str> {
    if let ExecutionState::Failed { reason } = state { Some(reason.as_str()) } else { None }
}

/// The steps that people can approve now.
pub fn pending_approvals(run: &Run) -> Vec<PendingApproval<'_>> {
    pending_prompts(run).map(|(step, question)| PendingApproval { step, question }).collect()
}

/// The command that approves a step of a procedure.
pub fn approval_command(run: &Run, step: &StepId) -> String {
    let (id, service) = (&run.id, &run.plan.service);
    match step.as_str() {
        CUTOVER if run.plan.is_migration() => format!("meshctl migrate cutover {service}"),
        FINISH if run.plan.is_migration() => format!("meshctl migrate finish {service}"),
        _ if pending_prompts(run).count() > 1 => format!("meshctl run approve {id} --step {step}"),
        _ => format!("meshctl run approve {id}"),
    }
}

/// When each step ended, or can end if people answer at once and commands take no time: what is left of the waits.
pub fn earliest_end_times(run: &Run, now: Timestamp) -> BTreeMap<StepId, Timestamp> {
    let mut ends: BTreeMap<StepId, Timestamp> = BTreeMap::new();
    for step in &run.plan.steps {
        let work = run.work(&step.id, Direction::Forward);
        let ended = work.filter(|work| matches!(work.state, ExecutionState::Done | ExecutionState::Skipped { .. }));
        let starts_at = step.after.iter().filter_map(|id| ends.get(id)).copied().fold(run.started_at, Timestamp::max);
        let end = match (ended, wait_params(step)) {
            (Some(work), _) => work.ended_at.unwrap_or(starts_at),
            (None, Some((duration, false))) => starts_at.plus(duration).max(now),
            (None, Some((duration, true))) => {
                starts_at.max(now).plus(work.map_or(duration, |work| work.soak.remaining(duration, now)))
            }
            (None, None) => starts_at.max(now),
        };
        ends.insert(step.id.clone(), end);
    }
    ends
}

/// The time of a wait step, and whether it has gates.
fn wait_params(step: &Step) -> Option<(Duration, bool)> {
    let Action::Wait { duration, gates } = &step.action else { return None };
    Some((*duration, !gates.is_empty()))
}

/// The last run of a step that is a run of its own.
pub fn child_run<'r>(run: &'r Run, step: &str) -> Option<&'r RunId> {
    let (_, work) = run.steps.iter().find(|(id, _)| id.as_str() == step)?;
    work.undo.as_ref().and_then(|undo| undo.runs.last()).or(work.forward.runs.last())
}

/// How long nobody could write in a planned move: from the first step that fenced the old region to the last that let
/// the new one write. `None` if the move has not got that far.
pub fn write_downtime(run: &Run) -> Option<Duration> {
    write_downtime_window(run).map(|(fenced_at, unfenced_at)| unfenced_at.since(fenced_at))
}

/// The steps that ran during the [`write_downtime`], in the order of their start, each with the time that it took.
/// Steps can overlap.
pub fn write_downtime_steps(run: &Run) -> Vec<(&StepId, Duration)> {
    let Some((fenced_at, unfenced_at)) = write_downtime_window(run) else { return Vec::new() };
    let times = run.steps.iter().filter_map(|(id, work)| {
        Some((work.forward.first_attempt_at().or(work.forward.started_at)?, work.forward.ended_at?, id))
    });
    let mut within: Vec<_> =
        times.filter(|(started, ended, _)| *started >= fenced_at && *ended <= unfenced_at).collect();
    within.sort();
    within.into_iter().map(|(started, ended, id)| (id, ended.since(started))).collect()
}

fn write_downtime_window(run: &Run) -> Option<(Timestamp, Timestamp)> {
    let work = |step: &Step| run.work(&step.id, Direction::Forward);
    let is_fence = |step: &&Step| matches!(step.action.role(), StepRole::Fence | StepRole::StopRequests);
    let steps = &run.plan.steps;
    let fenced_at = steps.iter().filter(is_fence).filter_map(|step| work(step)?.first_attempt_at()).min()?;
    let enables_writes = |step: &&Step| step.action.enables_writes() || step.action == Action::Grant;
    let unfenced_at =
        steps.iter().filter(enables_writes).map(|step| work(step)?.ended_at).collect::<Option<Vec<Timestamp>>>()?;
    Some((fenced_at, unfenced_at.into_iter().max()?))
}

/// Whether the migration has moved the service and was not rolled back.
pub fn has_cut_over(run: &Run) -> bool {
    let work = run.steps.iter().find(|(id, _)| id.as_str() == MOVE).map(|(_, work)| work);
    run.plan.is_migration()
        && work.is_some_and(|work| work.forward.state == ExecutionState::Done && run.rollback.is_none())
}

/// Whether another run has moved the service to `active` before the migration began its cutover. There is then no move
/// that a rollback could reverse.
pub fn was_moved_externally(run: &Run, active: &RegionId) -> bool {
    let has_started = has_cut_over(run) || child_run(run, MOVE).is_some();
    run.plan.is_migration() && run.rollback.is_none() && !has_started && *active != run.plan.from
}

/// The region in which the migration needs the service to continue, if that is not `active`.
pub fn expected_region<'r>(run: &'r Run, active: &RegionId) -> Option<&'r RegionId> {
    match has_cut_over(run) {
        true => Some(&run.plan.to).filter(|to| *to != active),
        false => was_moved_externally(run, active).then_some(&run.plan.from),
    }
}

/// Whether people have approved the removal of the old region.
pub fn is_final(run: &Run) -> bool {
    run.steps.iter().any(|(id, work)| id.as_str() == FINISH && work.forward.state == ExecutionState::Done)
}
