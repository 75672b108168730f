//! Where a fault strikes.

use mesh_core::model::ids::StepId;
use mesh_core::plan::{Action, Direction, Plan};

/// The moment in the carrying out of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultPoint {
    BeforeIntent,
    AfterIntent,
    AfterJournal,
    AfterCall,
    AfterOutcome,
}

/// Who continues after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recovery {
    /// The process that was struck begins again, under the leader of before.
    SameLeader,
    /// A new leader, and the process that was struck begins again.
    NewLeader,
    /// Whoever was struck is paused until others have taken over, then continues where it was.
    StaleExecutor,
}

/// What becomes of the step's first call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallOutcome {
    Accepted,
    /// Throttled.
    Error,
    TimeoutApplied,
    TimeoutNotApplied,
    /// It arrives when nobody waits for it any more, but before the provider would refuse it as too old.
    TimeoutAppliedLate,
}

/// A step in one direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultSite {
    pub step: StepId,
    pub direction: Direction,
    pub calls: bool,
}

#[derive(Clone, Debug)]
pub struct Fault {
    pub site: FaultSite,
    pub point: FaultPoint,
    pub recovery: Recovery,
    pub call: CallOutcome,
}

pub const POINTS: [FaultPoint; 5] = [
    FaultPoint::BeforeIntent,
    FaultPoint::AfterIntent,
    FaultPoint::AfterJournal,
    FaultPoint::AfterCall,
    FaultPoint::AfterOutcome,
];
pub const RECOVERIES: [Recovery; 3] = [Recovery::SameLeader, Recovery::NewLeader, Recovery::StaleExecutor];
pub const CALL_OUTCOMES: [CallOutcome; 5] = [
    CallOutcome::Accepted,
    CallOutcome::Error,
    CallOutcome::TimeoutApplied,
    CallOutcome::TimeoutNotApplied,
    CallOutcome::TimeoutAppliedLate,
];

/// Everything in the plan that an agent carries out in this direction.
pub fn sites(plan: &Plan, direction: Direction) -> Vec<FaultSite> {
    let action = |step: &mesh_core::plan::Step| match direction {
        Direction::Forward => Some(step.action.clone()),
        Direction::Undo => step.undo.clone(),
    };
    let agents = plan.steps.iter().filter_map(|step| Some((step, action(step)?)));
    agents
        .filter(|(_, action)| *action != Action::Grant)
        .map(|(step, action)| FaultSite { step: step.id.clone(), direction, calls: action.mutates() })
        .collect()
}

impl FaultSite {
    /// Every fault that can strike here. A step that sends no call has no moment around one.
    pub fn faults(&self) -> Vec<Fault> {
        let mut faults = Vec::new();
        for point in POINTS {
            let around_call = matches!(point, FaultPoint::AfterJournal | FaultPoint::AfterCall);
            for recovery in RECOVERIES.into_iter().filter(|_| self.calls || !around_call) {
                for call in CALL_OUTCOMES.into_iter().filter(|call| self.calls || *call == CallOutcome::Accepted) {
                    faults.push(Fault { site: self.clone(), point, recovery, call });
                }
            }
        }
        faults
    }
}

/// A fault of the plan, and whether it has struck.
#[derive(Clone, Debug)]
pub struct InjectedFault {
    pub fault: Fault,
    pub fired: bool,
    /// The step's first call has gone its way.
    pub called: bool,
}

impl InjectedFault {
    pub const fn new(fault: Fault) -> Self {
        let called = !fault.site.calls;
        Self { fault, fired: false, called }
    }

    pub fn is_at(&self, step: &StepId, direction: Direction) -> bool {
        self.fault.site.step == *step && self.fault.site.direction == direction
    }
}
