//! Which runs give way to a failover, and what is given up then.

use crate::model::ids::{RegionId, RunId};
use crate::model::time::Timestamp;
use crate::plan::{Direction, PlanKind, Step};
use crate::policy::progress::one_way_step_taken;
use crate::state::run::{Need, Run, RunState, WorkState};
use crate::state::{Fleet, Service};

impl Run {
    /// Whether this run already does what a person requests. A request without a target matches a run that is still
    /// moving the service. After the move, it means the next move, since the new region may be lost.
    pub fn does_already(&self, kind: PlanKind, to: Option<&RegionId>) -> bool {
        self.unwind.is_none() && self.plan.kind == kind && to.map_or(!self.has_moved(), |to| self.plan.to == *to)
    }

    /// The region that it makes a standby, as long as the databases there do not follow the writer.
    pub fn still_rebuilds(&self) -> Option<&RegionId> {
        let shows = |step: &&Step| super::shows_standby(self, step);
        let is_open =
            |step: &Step| self.work(&step.id, Direction::Forward).is_some_and(|work| work.state != WorkState::Done);
        self.plan.steps.iter().filter(shows).any(is_open).then_some(&self.plan.to)
    }

    /// Why no other run of the service can start, and the next command.
    pub fn blocks_others(&self) -> String {
        let (id, kind, service, to) = (&self.id, self.plan.kind, &self.plan.service, &self.plan.to);
        let next = match matches!(self.state, RunState::Held { .. }) {
            true => format!("it is held, and `meshctl status {service}` shows the commands that continue or abort it"),
            false => format!("wait for it to end (`meshctl run watch {id}`), or abort it first"),
        };
        format!("run {id} ({kind} of {service} to {to}) is still in progress: {next}")
    }

    /// What a new run ends, in words.
    pub fn yields_what(&self) -> String {
        let to = &self.plan.to;
        if self.has_moved() {
            let is_left =
                |step: &Step| self.work(&step.id, Direction::Forward).is_some_and(|work| !work.state.is_settled());
            return match self.plan.steps.iter().any(|step| self.plan.drains(step) && is_left(step)) {
                true => format!("drains {}", self.plan.from),
                false => "only watches the clients that still use the old region".to_owned(),
            };
        }
        if self.unwind.is_some() {
            return "is being undone".to_owned();
        }
        match self.plan.kind {
            PlanKind::Shift => "shifts traffic".to_owned(),
            PlanKind::TrafficSetup => "sets up traffic records".to_owned(),
            PlanKind::TrafficRepair => "repairs traffic records".to_owned(),
            PlanKind::Rejoin | PlanKind::Protect => format!("makes {to} a standby"),
            PlanKind::Failover | PlanKind::Switchover => format!("moves the service to {to}"),
            PlanKind::Fence => format!("closes {to}"),
            PlanKind::Procedure => "runs a procedure".to_owned(),
        }
    }

    /// Describes what a move to `to` would end, for the person who is about to start it.
    pub fn ends_in_words(&self, to: &RegionId) -> String {
        let ends = format!("run {} {} now: this ends it", self.id, self.yields_what());
        match self.still_rebuilds().filter(|region| *region == to) {
            Some(_) => {
                format!("{ends}, but the databases of {to} do not replicate yet, so {to} cannot take over")
            }
            None => ends,
        }
    }
}

impl Service {
    /// Does a new run of this kind end `run`, the service's current one?
    pub fn gives_up(&self, run: &Run, kind: PlanKind) -> bool {
        let gives_up = match kind {
            PlanKind::Failover => self.gives_up_for_failover(run),
            PlanKind::Switchover => run.plan.kind == PlanKind::Shift,
            PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Shift
            | PlanKind::Rejoin
            | PlanKind::Protect
            | PlanKind::Fence
            | PlanKind::Procedure => false,
        };
        gives_up || run.has_moved()
    }

    fn gives_up_for_failover(&self, run: &Run) -> bool {
        match run.plan.kind {
            PlanKind::Shift
            | PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Rejoin
            | PlanKind::Protect => true,
            PlanKind::Switchover => self.has_writer_where_it_was(run),
            // One that goes forward is continued, or aborted by a person. What is left to undo may be in the lost region.
            PlanKind::Failover => run.unwind.is_some() && self.has_writer_where_it_was(run),
            PlanKind::Fence | PlanKind::Procedure => false,
        }
    }

    /// Has the run not closed its old region for good, and promoted nothing? Otherwise only that run can continue.
    fn has_writer_where_it_was(&self, run: &Run) -> bool {
        let may_write = |region: &RegionId| self.authority.get(region).map(|authority| authority.state.may_write());
        one_way_step_taken(run).is_none()
            && may_write(&run.plan.to) != Some(true)
            && may_write(&run.plan.from) != Some(false)
    }

    /// As [`Self::gives_up`], for a failover that the mesh begins. A planned move makes its old region look down when it closes the
    /// writer there. So it is left alone, unless that region could not be opened again.
    pub fn gives_up_unasked(&self, run: &Run) -> bool {
        let is_stuck = matches!(&run.state, RunState::Held { need, .. } if run.unwind.is_some() || matches!(need, Need::Discard { .. }));
        let may = match run.plan.kind {
            PlanKind::Failover => run.has_moved(),
            PlanKind::Switchover => run.has_moved() || is_stuck,
            PlanKind::Shift
            | PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Rejoin
            | PlanKind::Protect => true,
            PlanKind::Fence | PlanKind::Procedure => false,
        };
        may && self.gives_up(run, PlanKind::Failover)
    }

    /// Does `run` do what a person asks for? A switchover that has closed the old region has only the steps left that a failover
    /// to the same region would have.
    pub fn does_already(&self, run: &Run, kind: PlanKind, to: Option<&RegionId>) -> bool {
        let is_as_good = kind == PlanKind::Failover
            && run.plan.kind == PlanKind::Switchover
            && run.unwind.is_none()
            && !self.gives_up(run, kind);
        run.does_already(kind, to) || is_as_good && to.is_none_or(|to| run.plan.to == *to)
    }
}

impl Fleet {
    /// The workflows of the service that have not ended.
    pub fn workflows<'f>(&'f self, service: &'f Service) -> impl Iterator<Item = &'f Run> {
        service.workflows.iter().filter_map(|id| self.runs.get(id))
    }

    /// The run that changes something for the service now. One that only watches clients does not.
    pub(crate) fn changing(&self, service: &Service) -> Option<&Run> {
        self.runs.get(service.current_run.as_ref()?).filter(|run| !run.has_moved())
    }

    /// The run that is moving the service now, and so handles an outage. Other kinds of run do not.
    pub(crate) fn moving(&self, service: &Service) -> Option<&Run> {
        self.changing(service).filter(|run| run.plan.kind.moves())
    }

    /// The runs that may start no mutating call: people have stopped them, or another run has ended them while an agent
    /// was still working and may not know that yet.
    pub fn stopped(&self, now: Timestamp) -> impl Iterator<Item = &RunId> {
        let halted = self.live_runs().map(|(_, run)| run).filter(move |run| self.halted(run, now).is_some());
        let ended = self.runs.values().filter(|run| run.state.is_terminal() && run.open_intents().next().is_some());
        halted.filter(|run| run.plan.workflow.is_none()).chain(ended).map(|run| &run.id)
    }
}
