//! The leader's decisions about procedures that need the results of checks: gates, rollbacks and shifts.

use super::ready_at;
use super::starts::BLOCKED_MAX;
use crate::controller::rollout;
use crate::controller::rollout::gate::{self, Verdict};
use crate::health::Evidence;
use crate::manifest::steps::Soak;
use crate::model::ids::{Hash32, ServiceId};
use crate::model::text::{quoted, words};
use crate::model::time::Timestamp;
use crate::plan::{Direction, Plan, PlanKind, Step};
use crate::planner::plan_shift;
use crate::policy::progress::other_runs::wanted;
use crate::policy::progress::{self, timing};
use crate::state::alert::Kind;
use crate::state::run::{BY_MESH, Cause, Run, RunState, Work, WorkState};
use crate::state::soak::GateResult;
use crate::state::{Command, Fleet, Service};

/// The services whose evidence [`due`] needs.
pub fn gated(fleet: &Fleet) -> Vec<ServiceId> {
    let procedures = fleet.live_runs().filter(|(_, run)| run.plan.is_rollout() || soaks(run).next().is_some());
    let mut services: Vec<ServiceId> = procedures.map(|(service, _)| service.manifest.service.clone()).collect();
    services.dedup();
    services
}

/// The commands that are due. Call it at least once a second. `hash` names a plan, as in the log.
pub fn due(fleet: &Fleet, evidence: &Evidence, hash: &dyn Fn(&Plan) -> Hash32) -> Vec<Command> {
    // The first agent that reports to a new leader may be the one that is wrong. An undo needs no reports.
    let is_settled = evidence.now >= gate::observed_since(evidence);
    let mut commands = Vec::new();
    for (service, run) in fleet.live_runs().filter(|(_, run)| is_settled || run.unwind.is_some()) {
        if service.armed && fleet.halted(run, evidence.now).is_none() {
            let urgent = rollout::rollback(service, run, evidence).or_else(|| shift(fleet, service, run, hash));
            if let Some(command) = urgent {
                commands.push(command);
                continue;
            }
        }
        commands.extend(soaks(run).filter_map(|step| evaluate(fleet, service, run, step, evidence)));
    }
    commands
}

/// Starts the shift that a step waits for. A rollback never gives up: people are paged while it is blocked.
fn shift(fleet: &Fleet, service: &Service, run: &Run, hash: &dyn Fn(&Plan) -> Hash32) -> Option<Command> {
    let wanted = wanted(run).find(|wanted| wanted.kind == PlanKind::Shift && *wanted.state != WorkState::Open)?;
    let current = service.current_run.as_ref().and_then(|run| fleet.runs.get(run));
    if current.is_some_and(|other| wanted.matches(&other.plan) || !service.rolls_back_over(other)) {
        return None;
    }
    match plan_shift(service, wanted.shares) {
        Ok(plan) => Some(Command::StartRun {
            plan_hash: hash(&plan),
            plan: Box::new(plan),
            by: BY_MESH.to_owned(),
            cause: Cause::Asked,
            loss: None,
            safety: Vec::new(),
            approvals: Vec::new(),
            parent: Some(run.id.clone()),
        }),
        Err(error) => run.unwind.is_none().then(|| Command::FailStep {
            run: run.id.clone(),
            step: wanted.step.clone(),
            direction: Direction::Forward,
            reason: error.to_string(),
        }),
    }
}

/// Only time in which all gates pass counts, so they are also evaluated while the procedure is held, paused or frozen.
/// A failing gate restarts the soak time of a workflow, and holds any other procedure.
fn evaluate(fleet: &Fleet, service: &Service, run: &Run, step: &Step, evidence: &Evidence) -> Option<Command> {
    let Soak { lasting, gates } = timing::soak(&service.manifest, run, step)?;
    let (work, now) = (run.work(&step.id, Direction::Forward)?, evidence.now);
    let halted = fleet.halted(run, now);
    let may_act = service.armed && run.state == RunState::Running && halted.is_none();
    // Without gates there is nothing that a leader could have missed.
    let observed_since = if gates.is_empty() { Timestamp::default() } else { gate::observed_since(evidence) };
    let verdict = match service.rolling().filter(|_| run.plan.is_rollout()) {
        Some((_, spec)) => gate::ask_all(service, spec, &gates, evidence),
        None if gates.is_empty() => Verdict::Unknown("the manifest has no check for it".to_owned()),
        None => gate::ask_about(service, Some(&step.region), &gates, evidence),
    };
    let verdict = match misdirected_traffic(service, run, step) {
        Some(reason) if verdict == Verdict::Passes => Verdict::Unknown(reason),
        Some(_) | None => verdict,
    };
    let result = verdict.result();
    let cause = match verdict {
        Verdict::Passes => None,
        Verdict::Fails(cause) | Verdict::Unknown(cause) => Some(quoted(&cause)),
    };
    let fail = |reason| Command::FailStep {
        run: run.id.clone(),
        step: step.id.clone(),
        direction: Direction::Forward,
        reason,
    };
    if may_act && result == GateResult::Passing && work.soak.is_complete(lasting, observed_since, now) {
        return Some(Command::FinishWait { run: run.id.clone(), step: step.id.clone() });
    }
    if may_act && result == GateResult::Failing && run.plan.workflow.is_none() {
        return cause.map(fail);
    }
    let waited = now.since(ready_at(run, step, Direction::Forward, work));
    if run.plan.is_drill() && run.paused.is_none() && waited > lasting.saturating_add(BLOCKED_MAX) {
        let cause = cause.unwrap_or_else(|| "they were interrupted".to_owned());
        let reason = format!("the checks of {} did not pass for {}: {cause}", step.region, words(lasting));
        return Some(fail(halted.unwrap_or(reason)));
    }
    let result = work.soak.due(result, lasting, observed_since, now).or(is_change(work, result).then_some(result))?;
    Some(Command::RecordGates { run: run.id.clone(), step: step.id.clone(), result, detail: cause.unwrap_or_default() })
}

/// Why the region of a rollout or drill may not receive the traffic under test. Passing checks then prove nothing.
fn misdirected_traffic(service: &Service, run: &Run, step: &Step) -> Option<String> {
    run.plan.workflow.as_ref()?;
    let (id, shares) = (&run.plan.service, service.shares_now());
    if service.open_alert(Kind::DnsDrift).is_some() {
        return Some(format!("a DNS name has drifted (`meshctl traffic repair {id}`)"));
    }
    let is_partial = run.plan.is_drill() && shares.weight_in(&service.manifest, &step.region) < shares.total();
    is_partial.then(|| format!("{} does not receive all traffic ({shares})", step.region))
}

/// Whether the result replaces the committed one. A missing result does not replace a failure.
fn is_change(work: &Work, result: GateResult) -> bool {
    let last = work.gates.as_ref().map_or(GateResult::Passing, |report| report.result);
    result != last && (result != GateResult::Unknown || last == GateResult::Passing)
}

/// The steps that are ready and wait for their soak time.
fn soaks(run: &Run) -> impl Iterator<Item = &Step> {
    progress::due(run).map(|(step, _)| step).filter(move |step| timing::has_timer(run, step))
}
