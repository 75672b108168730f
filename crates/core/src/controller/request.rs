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
use crate::planner::{self, LossEvidence, PlanError};
use crate::policy::safety;
use crate::state::run::Run;
use crate::state::{ClusterState, Refusal, RefusalCode, Service};

/// Why nobody can request a run of the kind [`PlanKind::Fence`].
pub const FENCE_IS_AUTOMATIC: &str = "the mesh automatically fences a region that may still accept writes";

/// How long a stated loss stays valid: the time that people may take to read a plan before they start it.
const PLANNED_LOSS_VALID_FOR: Duration = Duration::from_secs(120);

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
pub enum PlanOutcome<'f> {
    New(Box<Plan>),
    /// This run is already doing what was requested.
    Existing(&'f Run),
}

impl RunRequest {
    pub fn new(kind: PlanKind, to: Option<RegionId>) -> Self {
        Self { kind, to, from: None, shares: Shares::default(), procedure: None, workflow: None }
    }

    pub fn for_workflow(workflow: Workflow, to: Option<RegionId>) -> Self {
        Self { workflow: Some(workflow), ..Self::new(PlanKind::Procedure, to) }
    }
}

pub fn plan<'f>(
    cluster: &'f ClusterState,
    service: &Service,
    request: &RunRequest,
    evidence: &health::Evidence,
) -> Result<PlanOutcome<'f>, Refusal> {
    if let Some(from) = request.from.as_ref().filter(|from| service.active != **from) {
        return Err(precondition(format!("it is active in {}, not in {from}", service.active)));
    }
    if let Some(workflow) = &request.workflow {
        let plan = planner::plan_workflow(service, workflow, request.to.as_ref()).map_err(|error| refusal(&error))?;
        return Ok(PlanOutcome::New(Box::new(plan)));
    }
    let procedure = service.procedure.as_ref().filter(|_| request.kind == PlanKind::Procedure);
    if let Some(run) = procedure.or(service.current_run.as_ref()).and_then(|run| cluster.runs.get(run)) {
        let same = run.plan.procedure == request.procedure && run.plan.shares == request.shares;
        if same && service.satisfies_request(run, request.kind, request.to.as_ref()) {
            return Ok(PlanOutcome::Existing(run));
        }
        if !service.is_preemptible(run, request.kind) {
            return Err(Refusal { code: RefusalCode::Conflict, message: run.conflict_message() });
        }
    }
    let result = match (request.kind, &request.to) {
        (PlanKind::Failover, Some(to)) => {
            planner::plan_failover(service, to, &LossEvidence::from_health(service, evidence))
        }
        (PlanKind::Failover, None) => {
            let to = evaluation::recommended(cluster, service, evidence).map_err(precondition)?;
            planner::plan_failover(service, &to, &LossEvidence::from_health(service, evidence))
        }
        (PlanKind::Switchover, Some(to)) => planner::plan_switchover(service, to),
        (PlanKind::Switchover, None) => return Err(invalid("no target region is given")),
        (PlanKind::TrafficSetup, _) => planner::plan_traffic_setup(service),
        (PlanKind::TrafficRepair, _) => planner::plan_traffic_repair(service),
        (PlanKind::Shift, _) => planner::plan_shift(service, &request.shares),
        (PlanKind::Procedure, to) if request.procedure.as_deref() == Some(MIGRATION) => {
            let to = to.as_ref().or_else(|| service.manifest.sole_other_region(&service.active));
            let ambiguous = "it has several other regions: name the one that it moves to with `--to`";
            planner::plan_migration(service, to.ok_or_else(|| invalid(ambiguous))?)
        }
        (PlanKind::Procedure, _) => planner::plan_procedure(service, request.procedure.as_deref().unwrap_or_default()),
        (PlanKind::Rejoin, Some(region)) => planner::plan_rejoin(service, region),
        (PlanKind::Rejoin, None) => return Err(invalid("no region is given")),
        (PlanKind::Reprotect, region) => planner::plan_reprotect(service, region.as_ref()),
        (PlanKind::Replication, _) => return Err(invalid("only the mesh changes the synchronous standby")),
        (PlanKind::Fence, _) => return Err(invalid(FENCE_IS_AUTOMATIC)),
    };
    let mut plan = result.map_err(|error| refusal(&error))?;
    let current = service.current_run.as_ref().and_then(|run| cluster.runs.get(run));
    plan.warnings.extend(current.map(|run| run.describe_preemption(&plan.to)));
    plan.warnings.extend(advice(service, &plan, evidence).map_err(precondition)?);
    Ok(PlanOutcome::New(Box::new(plan)))
}

/// The expected loss, and the safety rules that need measurements, at the time of the start.
pub fn measure(
    cluster: &ClusterState,
    plan: &Plan,
    evidence: &health::Evidence,
) -> (Option<PredictedLoss>, Vec<RuleRecord>) {
    let Some(service) = cluster.services.get(&plan.service).filter(|_| plan.kind.moves()) else {
        return (None, Vec::new());
    };
    let region_health = health::assess(service, evidence);
    let LossEvidence { onset, lag } = LossEvidence::from_health(service, evidence);
    let safety = safety::evaluate(cluster, service, &plan.to, onset, &region_health, evidence);
    if plan.kind == PlanKind::Switchover {
        return (Some(PredictedLoss::Nothing), safety);
    }
    let loss = loss::expected(service, &plan.to, onset, &lag);
    let loss = if loss == PredictedLoss::Unknown { recent_planned_loss(&plan.loss, evidence.now) } else { loss };
    (Some(loss), safety)
}

pub fn refusal(error: &PlanError) -> Refusal {
    match error {
        PlanError::UnknownRegion { .. } => invalid(&error.to_string()),
        PlanError::AlreadyActive { .. }
        | PlanError::NothingToMove { .. }
        | PlanError::NothingToReprotect { .. }
        | PlanError::NoTraffic { .. }
        | PlanError::NoProcedure { .. }
        | PlanError::NoMigration { .. }
        | PlanError::DependencyCycle { .. }
        | PlanError::Invalid { .. } => precondition(error.to_string()),
    }
}

/// The command that fits the active region better, and a warning if the target fails. A move to such a target is not
/// refused: a fenced or idle region may fail its checks until the move unfences it.
fn advice(service: &Service, plan: &Plan, evidence: &health::Evidence) -> Result<Vec<String>, String> {
    let region_health = health::assess(service, evidence);
    let active = region_health.get(&service.active).map(|active| active.health);
    let alternative = planner::advice(plan.kind, &plan.service, &plan.from, &plan.to, active)?;
    let is_down = region_health.get(&plan.to).is_some_and(|target| target.health == health::HealthStatus::Down);
    let failing = (is_down && plan.kind.moves()).then(|| {
        format!(
            "{} fails its health checks now, and the move sends clients there anyway: `meshctl why {}` shows the \
             checks",
            plan.to, plan.service
        )
    });
    Ok(alternative.into_iter().chain(failing).collect())
}

/// A new leader has measured nothing yet, so the loss that the previous leader stated in a plan stays valid for a
/// while.
fn recent_planned_loss(loss: &PredictedLoss, now: Timestamp) -> PredictedLoss {
    let is_recent = loss.counted_until().is_some_and(|at| at <= now && now.since(at) <= PLANNED_LOSS_VALID_FOR);
    if is_recent { loss.clone() } else { PredictedLoss::Unknown }
}

fn invalid(message: &str) -> Refusal {
    Refusal { code: RefusalCode::Invalid, message: message.to_owned() }
}

const fn precondition(message: String) -> Refusal {
    Refusal { code: RefusalCode::Precondition, message }
}
