//! Which runs the leader starts for the steps of procedures, and when it gives up.
//!
//! A run that cannot start in time fails its step, so that a person is notified: the procedure may have waited for
//! weeks. Shifts need current check results, so [`super::procedures::due`] starts them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ready_at;
use crate::model::ids::{RegionId, RunId, ServiceId, StepId};
use crate::model::text::{excerpt, format_duration};
use crate::model::time::Timestamp;
use crate::plan::workflow::{FAILBACK, MOVE, REPROTECT_TARGET, Workflow};
use crate::plan::{Action, Direction, PlanKind, Step};
use crate::policy::progress::child_runs::{ChildRunStep, child_run_steps};
use crate::policy::progress::{self, predecessors_settled, timing};
use crate::state::run::{ExecutionState, Run, RunState};
use crate::state::{ClusterState, Command, Service};

/// How long a step of a drill or a failback may be blocked, for example by a freeze. After that, nobody expects the
/// service to move.
pub const BLOCKED_MAX: Duration = Duration::from_secs(30 * 60);
/// Temporary refusals end within this time: a new leader's missing signals, a pending health status, a lag that is
/// falling.
const REFUSED_MAX: Duration = Duration::from_secs(60);
/// Each attempt can add a record to the audit.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A run that a step of a procedure consists of, and that nobody has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildRunRequest {
    pub procedure: RunId,
    pub step: StepId,
    pub direction: Direction,
    pub service: ServiceId,
    pub kind: PlanKind,
    pub to: RegionId,
    /// The SPIFFE id of the person who decided it. The run is started in that name.
    pub by: String,
    pub requires: StartPrecondition,
}

/// The leader's precondition for a start, beyond those of every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartPrecondition {
    Nothing,
    /// No region of the service fails its checks.
    Health,
    /// In addition, a standby is ready and the service has no alert.
    Readiness,
}

/// The starts that were refused in this term.
#[derive(Debug, Default)]
pub struct ChildRunStarter {
    refusals: BTreeMap<(RunId, StepId), StartRefusal>,
}

#[derive(Debug)]
struct StartRefusal {
    first_at: Timestamp,
    last_at: Timestamp,
    reason: String,
}

impl ChildRunStarter {
    /// The runs to attempt now.
    pub fn due(&mut self, cluster: &ClusterState, now: Timestamp) -> Vec<ChildRunRequest> {
        let key = |start: &ChildRunRequest| (start.procedure.clone(), start.step.clone());
        let mut due = startable(cluster, now);
        self.refusals.retain(|existing, _| due.iter().any(|start| key(start) == *existing));
        due.retain(|start| self.refusals.get(&key(start)).is_none_or(|it| now.since(it.last_at) >= RETRY_INTERVAL));
        due
    }

    pub fn record_refusal(&mut self, start: &ChildRunRequest, reason: &str, now: Timestamp) {
        let key = (start.procedure.clone(), start.step.clone());
        let first_at = self.refusals.get(&key).map_or(now, |existing| existing.first_at);
        self.refusals.insert(key, StartRefusal { first_at, last_at: now, reason: excerpt(reason) });
    }

    /// Fails the steps that can no longer start. Call it before [`Self::due`], which forgets their refusals.
    pub fn failures(&self, cluster: &ClusterState, now: Timestamp) -> Vec<Command> {
        let failures = procedures(cluster).filter_map(|(service, run)| {
            run.plan.steps.iter().find_map(|step| {
                let reason = self.failure(cluster, service, run, step, now)?;
                Some(Command::FailStep {
                    run: run.id.clone(),
                    step: step.id.clone(),
                    direction: run.direction(),
                    reason,
                })
            })
        });
        failures.collect()
    }

    fn failure(
        &self,
        cluster: &ClusterState,
        service: &Service,
        run: &Run,
        step: &Step,
        now: Timestamp,
    ) -> Option<String> {
        run.work(&step.id, run.direction()).filter(|work| work.state == ExecutionState::Waiting)?;
        if let Some(reason) =
            unconfirmed_loss(service, run, &step.id).or_else(|| stalled_reprotect(cluster, run, step, now))
        {
            return Some(reason);
        }
        let refused = self.refusals.get(&(run.id.clone(), step.id.clone()));
        if is_late(run, step, now) {
            let reason = blocker(cluster, service, run, &step.region, now).or_else(|| Some(refused?.reason.clone()));
            return Some(reason.unwrap_or_else(|| "no coordinator could start it in time".to_owned()));
        }
        let tries_until_deadline = run.plan.is_drill() || timing::window(run, &step.id).is_some();
        let refused = refused.filter(|it| !tries_until_deadline && it.last_at.since(it.first_at) >= REFUSED_MAX)?;
        let Action::ChildRun { kind, to, .. } = step.action_in(run.direction())? else { return None };
        Some(format!("the {kind} to {to} cannot start: {}", refused.reason))
    }
}

/// The runs that may start now.
pub fn startable(cluster: &ClusterState, now: Timestamp) -> Vec<ChildRunRequest> {
    let starts = procedures(cluster).filter_map(|(service, run)| {
        let waits = |it: &ChildRunStep<'_>| *it.state != ExecutionState::Open && it.kind != PlanKind::Shift;
        let child = child_run_steps(run).find(waits)?;
        may_start(cluster, service, run, run.plan.step(child.step)?, now).then(|| ChildRunRequest {
            procedure: run.id.clone(),
            step: child.step.clone(),
            direction: child.direction,
            service: run.plan.service.clone(),
            kind: child.kind,
            to: child.to.clone(),
            by: run.rollback.as_ref().map_or(&run.requested_by, |rollback| &rollback.by).clone(),
            requires: match child.step.as_str() {
                MOVE if run.plan.is_drill() => StartPrecondition::Readiness,
                FAILBACK if run.plan.is_drill() => StartPrecondition::Health,
                _ => StartPrecondition::Nothing,
            },
        })
    });
    starts.collect()
}

/// The next preflight drill. Each takes some seconds, in which people may abort the others.
pub fn next_preflight_drill(cluster: &ClusterState, now: Timestamp) -> Option<(&Service, &Run, &Step)> {
    procedures(cluster).find_map(|(service, run)| {
        let (step, _) = progress::due_steps(run).find(|(step, _)| step.action == Action::Preflight)?;
        may_start(cluster, service, run, step, now).then_some((service, run, step))
    })
}

fn procedures(cluster: &ClusterState) -> impl Iterator<Item = (&Service, &Run)> {
    cluster.live_runs().filter(|(_, run)| {
        run.plan.kind == PlanKind::Procedure && matches!(run.state, RunState::Running | RunState::RollingBack)
    })
}

fn may_start(cluster: &ClusterState, service: &Service, run: &Run, step: &Step, now: Timestamp) -> bool {
    !timing::is_early(run, &step.id, now)
        && !is_late(run, step, now)
        && blocker(cluster, service, run, &step.region, now).is_none()
        && unconfirmed_loss(service, run, &step.id).is_none()
}

/// Why the procedure can start no run for `region` now.
pub(crate) fn blocker(
    cluster: &ClusterState,
    service: &Service,
    run: &Run,
    region: &RegionId,
    now: Timestamp,
) -> Option<String> {
    // A failback may be requested before its region is back. Its databases are fenced and saved first.
    let is_failback = matches!(run.plan.workflow, Some(Workflow::Failback { .. }));
    let fence_run = service.fence_runs.get(region).filter(|fence_run| is_failback && !fence_run.is_refence);
    let other = cluster.mutating_run(service).map(|other| &other.id).or(fence_run.map(|fence_run| &fence_run.run));
    cluster.halt_reason(run, now).or_else(|| Some(format!("{} must end first", other?)))
}

fn is_late(run: &Run, step: &Step, now: Timestamp) -> bool {
    deadline(run, step).is_some_and(|deadline| now > deadline)
}

/// The latest start of the step. A pause does not postpone a time that people have chosen.
fn deadline(run: &Run, step: &Step) -> Option<Timestamp> {
    if let Some((_, window_end)) = timing::window(run, &step.id) {
        return Some(window_end);
    }
    match run.plan.workflow.as_ref()? {
        Workflow::Drill { until, .. } if step.after.is_empty() => Some(*until),
        Workflow::Failback { at: Some(_), .. } => timing::move_window(run).map(|(_, window_end)| window_end),
        Workflow::Drill { .. } | Workflow::Failback { at: None, .. } => {
            let is_due =
                matches!(step.action, Action::ChildRun { .. }) && predecessors_settled(run, step, Direction::Forward);
            let work = run.work(&step.id, Direction::Forward).filter(|_| is_due && run.paused.is_none())?;
            Some(ready_at(run, step, Direction::Forward, work).plus(BLOCKED_MAX))
        }
        Workflow::Rollout { .. } | Workflow::ScheduledSwitchover { .. } => None,
    }
}

/// Why the switchover of a failback needs a new decision: whoever continues its reprotect much later expects no move. A
/// scheduled failback has its window instead. A drill fails for the same reason, whichever of its runs has stopped.
fn stalled_reprotect(cluster: &ClusterState, run: &Run, step: &Step, now: Timestamp) -> Option<String> {
    if !matches!(run.plan.workflow, Some(Workflow::Failback { at: None, .. } | Workflow::Drill { .. }))
        || run.paused.is_some()
    {
        return None;
    }
    let work = run.work(step.after.first()?, Direction::Forward).filter(|work| work.state == ExecutionState::Open)?;
    let child = cluster.runs.get(work.runs.last()?)?;
    let is_stopped = matches!(child.state, RunState::Blocked { .. }) || cluster.halt_reason(child, now).is_some();
    let since = child.timeline.last().map(|event| event.at).max(work.started_at)?;
    (is_stopped && now.since(since) > BLOCKED_MAX).then(|| {
        format!(
            "run {} has made no progress for {}, so no switchover follows it",
            child.id,
            format_duration(BLOCKED_MAX)
        )
    })
}

/// Describes lost writes that the step would rewind, and that the requester of the failback has not confirmed.
fn unconfirmed_loss(service: &Service, run: &Run, step: &StepId) -> Option<String> {
    let Some(Workflow::Failback { confirmed, confirms_all: false, .. }) = &run.plan.workflow else { return None };
    let mut rewound =
        service.unresolved_lost_writes().filter(|lost| step.as_str() == REPROTECT_TARGET && lost.region == run.plan.to);
    let lost = rewound.find(|lost| !confirmed.contains(&lost.run))?;
    Some(format!(
        "{} has lost writes that were not listed when the failback was confirmed: see `meshctl run resolve {}`, then \
         request the failback again",
        lost.region, lost.run
    ))
}
