//! The leader's decisions about procedures that need the results of checks: gates, rollbacks and shifts.

use super::child_runs::BLOCKED_MAX;
use super::ready_at;
use crate::controller::rollout;
use crate::controller::rollout::gate::{self, GateStatus};
use crate::health::Evidence;
use crate::manifest::steps::Soak;
use crate::model::ids::{Hash32, ServiceId};
use crate::model::text::{excerpt, format_duration};
use crate::model::time::Timestamp;
use crate::plan::{Direction, Plan, PlanKind, Step};
use crate::planner::plan_shift;
use crate::policy::progress::child_runs::child_run_steps;
use crate::policy::progress::{self, timing};
use crate::state::alert::AlertKind;
use crate::state::run::{BY_MESH, ExecutionState, Run, RunCause, RunState, StepExecution};
use crate::state::soak::GateResult;
use crate::state::{ClusterState, Command, Service};

/// The services whose evidence [`due`] needs.
pub fn gated_services(cluster: &ClusterState) -> Vec<ServiceId> {
    let procedures =
        cluster.live_runs().filter(|(_, run)| run.plan.is_rollout() || soaking_steps(run).next().is_some());
    let mut services: Vec<ServiceId> = procedures.map(|(service, _)| service.manifest.service.clone()).collect();
    services.dedup();
    services
}

/// The commands that are due. Call it at least once a second. `hash` names a plan, as in the log.
pub fn due(cluster: &ClusterState, evidence: &Evidence, hash: &dyn Fn(&Plan) -> Hash32) -> Vec<Command> {
    // The first agent that reports to a new leader may be the one that is wrong. An undo needs no reports.
    let is_settled = evidence.now >= gate::observed_since(evidence);
    let mut commands = Vec::new();
    for (service, run) in cluster.live_runs().filter(|(_, run)| is_settled || run.rollback.is_some()) {
        if service.enabled && cluster.halt_reason(run, evidence.now).is_none() {
            let urgent = rollout::rollback(service, run, evidence).or_else(|| shift(cluster, service, run, hash));
            if let Some(command) = urgent {
                commands.push(command);
                continue;
            }
        }
        commands.extend(soaking_steps(run).filter_map(|step| evaluate(cluster, service, run, step, evidence)));
    }
    commands
}

/// Starts the shift that a step waits for. A rollback never gives up: people are paged while it is blocked.
fn shift(cluster: &ClusterState, service: &Service, run: &Run, hash: &dyn Fn(&Plan) -> Hash32) -> Option<Command> {
    let child =
        child_run_steps(run).find(|child| child.kind == PlanKind::Shift && *child.state != ExecutionState::Open)?;
    let current = service.current_run.as_ref().and_then(|run| cluster.runs.get(run));
    if current.is_some_and(|other| child.matches(&other.plan) || !service.rollback_preempts(other)) {
        return None;
    }
    match plan_shift(service, child.shares) {
        Ok(plan) => Some(Command::StartRun {
            plan_hash: hash(&plan),
            plan: Box::new(plan),
            by: BY_MESH.to_owned(),
            cause: RunCause::Manual,
            loss: None,
            safety: Vec::new(),
            approvals: Vec::new(),
            parent: Some(run.id.clone()),
        }),
        Err(error) => run.rollback.is_none().then(|| Command::FailStep {
            run: run.id.clone(),
            step: child.step.clone(),
            direction: Direction::Forward,
            reason: error.to_string(),
        }),
    }
}

/// Only time in which all gates pass counts, so they are also evaluated while the procedure is blocked, paused or
/// frozen. A failing gate restarts the soak time of a workflow, and blocks any other procedure.
fn evaluate(cluster: &ClusterState, service: &Service, run: &Run, step: &Step, evidence: &Evidence) -> Option<Command> {
    let Soak { duration, gates } = timing::soak(&service.manifest, run, step)?;
    let (work, now) = (run.work(&step.id, Direction::Forward)?, evidence.now);
    let halted = cluster.halt_reason(run, now);
    let may_act = service.enabled && run.state == RunState::Running && halted.is_none();
    // Without gates there is nothing that a leader could have missed.
    let observed_since = if gates.is_empty() { Timestamp::default() } else { gate::observed_since(evidence) };
    let status = match service.active_rollout().filter(|_| run.plan.is_rollout()) {
        Some((_, spec)) => gate::evaluate_all(service, spec, &gates, evidence),
        None if gates.is_empty() => GateStatus::Unknown("the manifest has no check for it".to_owned()),
        None => gate::evaluate_in_region(service, Some(&step.region), &gates, evidence),
    };
    let status = match misdirected_traffic(service, run, step) {
        Some(reason) if status == GateStatus::Passing => GateStatus::Unknown(reason),
        Some(_) | None => status,
    };
    let result = status.result();
    let cause = match status {
        GateStatus::Passing => None,
        GateStatus::Failing(cause) | GateStatus::Unknown(cause) => Some(excerpt(&cause)),
    };
    let fail = |reason| Command::FailStep {
        run: run.id.clone(),
        step: step.id.clone(),
        direction: Direction::Forward,
        reason,
    };
    if may_act && result == GateResult::Passing && work.soak.is_complete(duration, observed_since, now) {
        return Some(Command::FinishWait { run: run.id.clone(), step: step.id.clone() });
    }
    if may_act && result == GateResult::Failing && run.plan.workflow.is_none() {
        return cause.map(fail);
    }
    let waited = now.since(ready_at(run, step, Direction::Forward, work));
    if run.plan.is_drill() && run.paused.is_none() && waited > duration.saturating_add(BLOCKED_MAX) {
        let cause = cause.unwrap_or_else(|| "they were interrupted".to_owned());
        let reason = format!("the checks of {} did not pass for {}: {cause}", step.region, format_duration(duration));
        return Some(fail(halted.unwrap_or(reason)));
    }
    let result = work.soak.due(result, duration, observed_since, now).or(is_change(work, result).then_some(result))?;
    Some(Command::RecordGates { run: run.id.clone(), step: step.id.clone(), result, detail: cause.unwrap_or_default() })
}

/// Why the region of a rollout or drill may not receive the traffic under test. Passing checks then prove nothing.
fn misdirected_traffic(service: &Service, run: &Run, step: &Step) -> Option<String> {
    run.plan.workflow.as_ref()?;
    let (id, shares) = (&run.plan.service, service.current_shares());
    if service.open_alert(AlertKind::DnsDrift).is_some() {
        return Some(format!("a DNS name has drifted (`meshctl traffic repair {id}`)"));
    }
    let is_partial = run.plan.is_drill() && shares.weight_in(&service.manifest, &step.region) < shares.total();
    is_partial.then(|| format!("{} does not receive all traffic ({shares})", step.region))
}

/// Whether the result replaces the committed one. A missing result does not replace a failure.
fn is_change(work: &StepExecution, result: GateResult) -> bool {
    let last = work.gates.as_ref().map_or(GateResult::Passing, |report| report.result);
    result != last && (result != GateResult::Unknown || last == GateResult::Passing)
}

/// The steps that are ready and wait for their soak time.
fn soaking_steps(run: &Run) -> impl Iterator<Item = &Step> {
    progress::due_steps(run).map(|(step, _)| step).filter(move |step| timing::has_timer(run, step))
}
