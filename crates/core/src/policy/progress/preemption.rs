//! Which runs a failover preempts, and what is abandoned then.

use crate::model::ids::{RegionId, RunId};
use crate::model::time::Timestamp;
use crate::plan::{Direction, PlanKind, Step};
use crate::policy::progress::one_way_step_taken;
use crate::state::run::{ExecutionState, RequiredAction, Run, RunState};
use crate::state::{ClusterState, Service};

impl Run {
    /// Whether this run already does what a person requests. A request without a target matches a run that is still
    /// moving the service. After the move, it means the next move, since the new region may be lost.
    pub fn satisfies_request(&self, kind: PlanKind, to: Option<&RegionId>) -> bool {
        self.rollback.is_none() && self.plan.kind == kind && to.map_or(!self.has_moved(), |to| self.plan.to == *to)
    }

    /// The region that it makes a standby, as long as the databases there do not replicate from the writer.
    pub fn rebuilding_region(&self) -> Option<&RegionId> {
        let confirms_standby = |step: &&Step| super::confirms_standby(self, step);
        let is_open = |step: &Step| {
            self.work(&step.id, Direction::Forward).is_some_and(|work| work.state != ExecutionState::Done)
        };
        self.plan.steps.iter().filter(confirms_standby).any(is_open).then_some(&self.plan.to)
    }

    /// Why no other run of the service can start, and the next command.
    pub fn conflict_message(&self) -> String {
        let (id, kind, service, to) = (&self.id, self.plan.kind, &self.plan.service, &self.plan.to);
        let next = match matches!(self.state, RunState::Blocked { .. }) {
            true => {
                format!("it is blocked, and `meshctl status {service}` shows the commands that continue or abort it")
            }
            false => format!("wait for it to end (`meshctl run watch {id}`), or abort it first"),
        };
        format!("run {id} ({kind} of {service} to {to}) is still in progress: {next}")
    }

    /// What a new run ends, in words.
    pub fn describe_activity(&self) -> String {
        let to = &self.plan.to;
        if self.has_moved() {
            let is_remaining =
                |step: &Step| self.work(&step.id, Direction::Forward).is_some_and(|work| !work.state.is_settled());
            return match self.plan.steps.iter().any(|step| self.plan.is_drain(step) && is_remaining(step)) {
                true => format!("drains {}", self.plan.from),
                false => "only watches the clients that still use the old region".to_owned(),
            };
        }
        if self.rollback.is_some() {
            return "is rolling back".to_owned();
        }
        match self.plan.kind {
            PlanKind::Shift => "shifts traffic".to_owned(),
            PlanKind::TrafficSetup => "sets up traffic records".to_owned(),
            PlanKind::TrafficRepair => "repairs traffic records".to_owned(),
            PlanKind::Rejoin | PlanKind::Reprotect => format!("makes {to} a standby"),
            PlanKind::Failover | PlanKind::Switchover => format!("moves the service to {to}"),
            PlanKind::Replication => "changes the synchronous standby".to_owned(),
            PlanKind::Fence => format!("fences {to}"),
            PlanKind::Procedure => "runs a procedure".to_owned(),
        }
    }

    /// Describes what a move to `to` would end, for the person who is about to start it.
    pub fn describe_preemption(&self, to: &RegionId) -> String {
        let message = format!("run {} {} now: this ends it", self.id, self.describe_activity());
        match self.rebuilding_region().filter(|region| *region == to) {
            Some(_) => {
                format!("{message}, but the databases of {to} do not replicate yet, so {to} cannot take over")
            }
            None => message,
        }
    }
}

impl Service {
    /// Does a new run of this kind end `run`, the service's current one?
    pub fn is_preemptible(&self, run: &Run, kind: PlanKind) -> bool {
        let is_preemptible = match kind {
            PlanKind::Failover => self.is_preemptible_by_failover(run),
            PlanKind::Switchover => matches!(run.plan.kind, PlanKind::Shift | PlanKind::Replication),
            PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Replication
            | PlanKind::Shift
            | PlanKind::Rejoin
            | PlanKind::Reprotect
            | PlanKind::Fence
            | PlanKind::Procedure => false,
        };
        is_preemptible || run.has_moved()
    }

    fn is_preemptible_by_failover(&self, run: &Run) -> bool {
        match run.plan.kind {
            PlanKind::Shift
            | PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Replication
            | PlanKind::Rejoin
            | PlanKind::Reprotect => true,
            PlanKind::Switchover => self.is_writer_unchanged(run),
            // One that goes forward is continued, or aborted by a person. What is left to undo may be in the lost region.
            PlanKind::Failover => run.rollback.is_some() && self.is_writer_unchanged(run),
            PlanKind::Fence | PlanKind::Procedure => false,
        }
    }

    /// Has the run not fenced its old region permanently, and promoted nothing? Otherwise only that run can continue.
    fn is_writer_unchanged(&self, run: &Run) -> bool {
        let may_write = |region: &RegionId| self.authority.get(region).map(|authority| authority.state.may_write());
        one_way_step_taken(run).is_none()
            && may_write(&run.plan.to) != Some(true)
            && may_write(&run.plan.from) != Some(false)
    }

    /// As [`Self::is_preemptible`], for an automatic failover. A planned move makes its old region appear down when it
    /// fences the writer there. So it is not preempted, unless that region could not be unfenced.
    pub fn is_automatically_preemptible(&self, run: &Run) -> bool {
        let is_stuck = matches!(&run.state, RunState::Blocked { need, .. } if run.rollback.is_some() || matches!(need, RequiredAction::Discard { .. }));
        let is_allowed = match run.plan.kind {
            PlanKind::Failover => run.has_moved(),
            PlanKind::Switchover => run.has_moved() || is_stuck,
            PlanKind::Shift
            | PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Replication
            | PlanKind::Rejoin
            | PlanKind::Reprotect => true,
            PlanKind::Fence | PlanKind::Procedure => false,
        };
        is_allowed && self.is_preemptible(run, PlanKind::Failover)
    }

    /// Does `run` do what a person asks for? A switchover that has fenced the old region has only the steps left that a
    /// failover to the same region would have.
    pub fn satisfies_request(&self, run: &Run, kind: PlanKind, to: Option<&RegionId>) -> bool {
        let is_equivalent = kind == PlanKind::Failover
            && run.plan.kind == PlanKind::Switchover
            && run.rollback.is_none()
            && !self.is_preemptible(run, kind);
        run.satisfies_request(kind, to) || is_equivalent && to.is_none_or(|to| run.plan.to == *to)
    }
}

impl ClusterState {
    /// The workflows of the service that have not ended.
    pub fn workflows<'f>(&'f self, service: &'f Service) -> impl Iterator<Item = &'f Run> {
        service.workflows.iter().filter_map(|id| self.runs.get(id))
    }

    /// The run that changes something for the service now. One that only watches clients does not.
    pub(crate) fn mutating_run(&self, service: &Service) -> Option<&Run> {
        self.runs.get(service.current_run.as_ref()?).filter(|run| !run.has_moved())
    }

    /// The run that is moving the service now, and so handles an outage. Other kinds of run do not.
    pub(crate) fn moving_run(&self, service: &Service) -> Option<&Run> {
        self.mutating_run(service).filter(|run| run.plan.kind.moves())
    }

    /// The runs that may start no mutating call: people have stopped them, or another run has ended them while an agent
    /// was still working and may not know that yet.
    pub fn stopped_runs(&self, now: Timestamp) -> impl Iterator<Item = &RunId> {
        let halted = self.live_runs().map(|(_, run)| run).filter(move |run| self.halt_reason(run, now).is_some());
        let ended = self.runs.values().filter(|run| run.state.is_terminal() && run.open_intents().next().is_some());
        halted.filter(|run| run.plan.workflow.is_none()).chain(ended).map(|run| &run.id)
    }
}
