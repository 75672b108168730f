//! Turns a request for a run into its plan. Requests of people and of the leader follow the same rules.

use std::time::Duration;

use crate::controller::evaluation::{self, RuleRecord};
use crate::health;
use crate::health::loss;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::plan::shift::Shares;
use crate::plan::workflow::Workflow;
use crate::plan::{MIGRATION, Plan, PlanKind, PredictedLoss};
use crate::planner::{self, Evidence, PlanError};
use crate::policy::safety;
use crate::state::run::Run;
use crate::state::{Fleet, Refusal, RefusalCode, Service};

/// Why nobody can request a run of the kind [`PlanKind::Fence`].
pub const FENCE_BEGINS: &str = "the mesh automatically fences a region that may still accept writes";

/// How long a stated loss stays valid: the time that people may take to read a plan before they start it.
const STATED_HOLDS_FOR: Duration = Duration::from_secs(120);

#[derive(Clone, Debug)]
pub struct RunRequest {
    pub kind: PlanKind,
    pub to: Option<RegionId>,
    /// The request is refused unless the service is active in this region.
    pub from: Option<RegionId>,
    /// The traffic shares, for a shift.
    pub shares: Shares,
    pub procedure: Option<String>,
    pub workflow: Option<Workflow>,
}

#[derive(Debug)]
pub enum Planned<'f> {
    New(Box<Plan>),
    /// This run is already doing what was requested.
    Existing(&'f Run),
}

impl RunRequest {
    pub fn new(kind: PlanKind, to: Option<RegionId>) -> Self {
        Self { kind, to, from: None, shares: Shares::default(), procedure: None, workflow: None }
    }

    pub fn of_workflow(workflow: Workflow, to: Option<RegionId>) -> Self {
        Self { workflow: Some(workflow), ..Self::new(PlanKind::Procedure, to) }
    }
}

pub fn plan<'f>(
    fleet: &'f Fleet,
    service: &Service,
    wanted: &RunRequest,
    seen: &health::Evidence,
) -> Result<Planned<'f>, Refusal> {
    if let Some(from) = wanted.from.as_ref().filter(|from| service.active != **from) {
        return Err(precondition(format!("it is active in {}, not in {from}", service.active)));
    }
    if let Some(workflow) = &wanted.workflow {
        let plan = planner::plan_workflow(service, workflow, wanted.to.as_ref()).map_err(|error| refusal(&error))?;
        return Ok(Planned::New(Box::new(plan)));
    }
    let procedure = service.procedure.as_ref().filter(|_| wanted.kind == PlanKind::Procedure);
    if let Some(run) = procedure.or(service.current_run.as_ref()).and_then(|run| fleet.runs.get(run)) {
        let same = run.plan.procedure == wanted.procedure && run.plan.shares == wanted.shares;
        if same && service.does_already(run, wanted.kind, wanted.to.as_ref()) {
            return Ok(Planned::Existing(run));
        }
        if !service.gives_up(run, wanted.kind) {
            return Err(Refusal { code: RefusalCode::Conflict, message: run.blocks_others() });
        }
    }
    let made = match (wanted.kind, &wanted.to) {
        (PlanKind::Failover, Some(to)) => planner::plan_failover(service, to, &Evidence::of(service, seen)),
        (PlanKind::Failover, None) => {
            let to = evaluation::recommended(fleet, service, seen).map_err(precondition)?;
            planner::plan_failover(service, &to, &Evidence::of(service, seen))
        }
        (PlanKind::Switchover, Some(to)) => planner::plan_switchover(service, to),
        (PlanKind::Switchover, None) => return Err(invalid("no target region is given")),
        (PlanKind::TrafficSetup, _) => planner::plan_traffic_setup(service),
        (PlanKind::TrafficRepair, _) => planner::plan_traffic_repair(service),
        (PlanKind::Shift, _) => planner::plan_shift(service, &wanted.shares),
        (PlanKind::Procedure, to) if wanted.procedure.as_deref() == Some(MIGRATION) => {
            let to = to.as_ref().or_else(|| service.manifest.only_other(&service.active));
            let several = "it has several other regions: name the one that it moves to with `--to`";
            planner::plan_migration(service, to.ok_or_else(|| invalid(several))?)
        }
        (PlanKind::Procedure, _) => planner::plan_procedure(service, wanted.procedure.as_deref().unwrap_or_default()),
        (PlanKind::Rejoin, Some(region)) => planner::plan_rejoin(service, region),
        (PlanKind::Rejoin, None) => return Err(invalid("no region is given")),
        (PlanKind::Protect, region) => planner::plan_protect(service, region.as_ref()),
        (PlanKind::Fence, _) => return Err(invalid(FENCE_BEGINS)),
    };
    let mut plan = made.map_err(|error| refusal(&error))?;
    let current = service.current_run.as_ref().and_then(|run| fleet.runs.get(run));
    plan.warnings.extend(current.map(|run| run.ends_in_words(&plan.to)));
    plan.warnings.extend(advice(service, &plan, seen).map_err(precondition)?);
    Ok(Planned::New(Box::new(plan)))
}

/// The expected loss, and the safety rules that need measurements, at the time of the start.
pub fn measure(fleet: &Fleet, plan: &Plan, seen: &health::Evidence) -> (Option<PredictedLoss>, Vec<RuleRecord>) {
    let Some(service) = fleet.services.get(&plan.service).filter(|_| plan.kind.moves()) else {
        return (None, Vec::new());
    };
    let verdicts = health::assess(service, seen);
    let Evidence { onset, lag } = Evidence::of(service, seen);
    let safety = safety::evaluate(fleet, service, &plan.to, onset, &verdicts, seen);
    if plan.kind == PlanKind::Switchover {
        return (Some(PredictedLoss::Nothing), safety);
    }
    let loss = loss::expected(&service.manifest, &plan.to, onset, &lag);
    let loss = if loss == PredictedLoss::Unknown { lately_stated(&plan.loss, seen.now) } else { loss };
    (Some(loss), safety)
}

pub fn refusal(error: &PlanError) -> Refusal {
    match error {
        PlanError::UnknownRegion { .. } => invalid(&error.to_string()),
        PlanError::AlreadyActive { .. }
        | PlanError::NothingToMove { .. }
        | PlanError::NothingToProtect { .. }
        | PlanError::NoTraffic { .. }
        | PlanError::NoProcedure { .. }
        | PlanError::NoMigration { .. }
        | PlanError::Circle { .. }
        | PlanError::Unfit { .. } => precondition(error.to_string()),
    }
}

/// The command that fits the active region better, and a warning if the target fails. A move to such a target is not
/// refused: a fenced or idle region may fail its checks until the move opens it.
fn advice(service: &Service, plan: &Plan, seen: &health::Evidence) -> Result<Vec<String>, String> {
    let verdicts = health::assess(service, seen);
    let active = verdicts.get(&service.active).map(|active| active.verdict);
    let better = planner::advice(plan.kind, &plan.service, &plan.from, &plan.to, active)?;
    let is_down = verdicts.get(&plan.to).is_some_and(|target| target.verdict == health::Verdict::Down);
    let failing = (is_down && plan.kind.moves()).then(|| {
        format!(
            "{} fails its health checks now, and the move sends clients there anyway: `meshctl why {}` shows the \
             checks",
            plan.to, plan.service
        )
    });
    Ok(better.into_iter().chain(failing).collect())
}

/// A new leader has measured nothing yet, so the loss that the previous leader stated in a plan stays valid for a
/// while.
fn lately_stated(loss: &PredictedLoss, now: Timestamp) -> PredictedLoss {
    let is_recent = loss.counted_to().is_some_and(|at| at <= now && now.since(at) <= STATED_HOLDS_FOR);
    if is_recent { loss.clone() } else { PredictedLoss::Unknown }
}

fn invalid(message: &str) -> Refusal {
    Refusal { code: RefusalCode::Invalid, message: message.to_owned() }
}

const fn precondition(message: String) -> Refusal {
    Refusal { code: RefusalCode::Precondition, message }
}
