//! The leader's work for a procedure besides intents: starting other runs, and evaluating the checks that gate a wait.

use crate::controller::rollout::gate::{self, Verdict};
use crate::health::{Evidence, SETTLE};
use crate::model::ids::{RegionId, RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, PlanKind, Step};
use crate::policy::progress::other_runs::wanted;
use crate::policy::progress::predecessors_settled;
use crate::state::run::{Run, RunState, WorkState};
use crate::state::{Command, Fleet, Service};

/// A run that a step of a procedure consists of, and that nobody has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    pub procedure: RunId,
    pub step: StepId,
    pub direction: Direction,
    pub service: ServiceId,
    pub kind: PlanKind,
    pub to: RegionId,
    /// The SPIFFE id of the person who decided it. The run is started in that name.
    pub by: String,
}

/// The runs to start now. None while another run changes the service.
pub fn to_start(fleet: &Fleet, now: Timestamp) -> Vec<Start> {
    let procedures = fleet.live_runs().filter(|(service, run)| service.procedure.as_ref() == Some(&run.id));
    let free =
        procedures.filter(|(service, run)| fleet.changing(service).is_none() && fleet.halted(run, now).is_none());
    let starts = free.filter_map(|(_, run)| {
        let waits = |state: &WorkState| matches!(state, WorkState::Waiting | WorkState::Backoff { .. });
        let wanted = wanted(run).find(|wanted| waits(wanted.state))?;
        Some(Start {
            procedure: run.id.clone(),
            step: wanted.step.clone(),
            direction: wanted.direction,
            service: run.plan.service.clone(),
            kind: wanted.kind,
            to: wanted.to.clone(),
            by: run.unwind.as_ref().map_or(&run.requested_by, |unwind| &unwind.by).clone(),
        })
    });
    starts.collect()
}

/// The services with a procedure that waits while checks must pass.
pub fn gated(fleet: &Fleet) -> Vec<ServiceId> {
    let procedures = fleet.live_runs().filter(|(_, run)| soaks(run).next().is_some());
    procedures.map(|(service, _)| service.manifest.service.clone()).collect()
}

/// Evaluates the gates of wait steps. A failing check holds its procedure. Only time in which all checks pass counts,
/// so they are also evaluated while the procedure is held, paused or frozen.
pub fn gates(fleet: &Fleet, evidence: &Evidence) -> Vec<Command> {
    // A new leader has to hear its agents first.
    if evidence.now.since(evidence.led_since) < SETTLE {
        return Vec::new();
    }
    let waits = fleet.live_runs().flat_map(|(service, run)| soaks(run).map(move |step| (service, run, step)));
    waits.filter_map(|(service, run, step)| judge(fleet, service, run, step, evidence)).collect()
}

fn judge(fleet: &Fleet, service: &Service, run: &Run, step: &Step, evidence: &Evidence) -> Option<Command> {
    let Action::Wait { lasting, gates } = &step.action else { return None };
    let (id, name, now) = (run.id.clone(), step.id.clone(), evidence.now);
    let may_act = run.state == RunState::Running && fleet.halted(run, now).is_none();
    let (timer, observed_since) = (run.work(&step.id, Direction::Forward)?.soak, gate::observed_since(evidence));
    match gate::ask_about(service, Some(&step.region), gates, evidence) {
        Verdict::Fails(reason) if may_act => {
            Some(Command::FailStep { run: id, step: name, direction: Direction::Forward, reason })
        }
        Verdict::Passes if may_act && timer.is_complete(*lasting, observed_since, now) => {
            Some(Command::FinishWait { run: id, step: name })
        }
        verdict @ (Verdict::Passes | Verdict::Fails(_) | Verdict::Unknown(_)) => {
            let result = timer.due(verdict.result(), *lasting, observed_since, now)?;
            Some(Command::RecordGates { run: id, step: name, result })
        }
    }
}

/// The wait steps that have gates and are ready.
fn soaks(run: &Run) -> impl Iterator<Item = &Step> {
    let steps = run.plan.steps.iter().filter(move |_| run.unwind.is_none());
    steps.filter(move |step| {
        matches!(&step.action, Action::Wait { gates, .. } if !gates.is_empty())
            && run.work(&step.id, Direction::Forward).is_some_and(|work| work.state == WorkState::Waiting)
            && predecessors_settled(run, step, Direction::Forward)
    })
}
