//! `MakePlan` shows what would be done, and `StartRun` does it.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::auth::Identity;
use mesh_core::controller::engine::child_runs::ChildRunRequest;
use mesh_core::controller::evaluation::RuleRecord;
use mesh_core::controller::request::{self, FENCE_IS_AUTOMATIC, RunRequest};
use mesh_core::model::ids::{Hash32, RegionId, RunId, ServiceId};
use mesh_core::plan::shift::Shares;
use mesh_core::plan::workflow::Workflow;
use mesh_core::plan::{MIGRATION, Plan, PlanKind, PredictedLoss};
use mesh_core::state::run::RunCause;
use mesh_core::state::{ClusterState, Command, Reply, Service, WAVE_SIZE};
use mesh_core::{health, planner};
use mesh_proto::v1;
use tonic::{Code, Status};

use super::writes::unexpected;
use super::{approvals, drills, reads};
use crate::evidence::ObserverSnapshot;
use crate::node::Node;
use crate::refusal;

const ALTERED_PLAN_MESSAGE: &str = "the plan does not fit the present state of the service: make the plan again";

/// A request, decoded.
struct PlanRequest {
    services: BTreeSet<ServiceId>,
    run: RunRequest,
}

/// Why a service is left out.
struct Skip {
    service: ServiceId,
    code: Code,
    reason: String,
}

struct PlannedRun {
    plan: Plan,
    hash: Hash32,
    existing_run: Option<RunId>,
}

pub async fn make_plan(
    node: &Node,
    _: &Identity,
    request: v1::MakePlanRequest,
) -> Result<v1::MakePlanResponse, Status> {
    let mut plan_request = decode(request)?;
    if matches!(plan_request.run.workflow, Some(Workflow::Drill { .. })) && plan_request.run.to.is_none() {
        plan_request.run.to = plan_request.services.first().and_then(|id| drills::target(node, id));
    }
    let services: Vec<ServiceId> = node.replica.with_cluster(|cluster| cluster.services.keys().cloned().collect());
    let evidence = collect_evidence(node, &services);
    node.replica.with_cluster(|cluster| {
        if let Some(unknown) = plan_request.services.iter().find(|id| !cluster.services.contains_key(*id)) {
            return Err(reads::service_not_found(unknown));
        }
        if cluster.services.is_empty() {
            return Err(Status::not_found("the mesh has no services yet: `meshctl apply -f MANIFEST` adds one"));
        }
        let (mut planned, skipped) = plan_each(cluster, &plan_request, &evidence);
        if planned.is_empty() {
            return Err(all_skipped_error(&skipped));
        }
        let moving: Vec<&Service> = planned.keys().filter_map(|id| cluster.services.get(id)).collect();
        let waves =
            planner::waves(&moving, WAVE_SIZE).map_err(|error| Status::failed_precondition(error.to_string()))?;
        let in_order = (0u32..).zip(waves).flat_map(|(wave, ids)| ids.into_iter().map(move |id| (wave, id)));
        let plans = in_order.filter_map(|(wave, id)| planned.remove(&id).map(|planned| encode(wave, &planned)));
        let plans = plans.collect();
        let skipped = skipped
            .into_iter()
            .map(|skip| v1::SkippedService { service: skip.service.to_string(), reason: skip.reason });
        Ok(v1::MakePlanResponse { plans, skipped: skipped.collect() })
    })
}

/// This node's evidence about the services. Do not call this while reading the replicated state.
fn collect_evidence(node: &Node, services: &[ServiceId]) -> health::Evidence {
    let leader_since = node.evaluations.leader_since().unwrap_or_else(|| node.now());
    ObserverSnapshot::take(node, leader_since).evidence(node, services)
}

fn plan_each(
    cluster: &ClusterState,
    request: &PlanRequest,
    evidence: &health::Evidence,
) -> (BTreeMap<ServiceId, PlannedRun>, Vec<Skip>) {
    let (mut planned, mut skipped) = (BTreeMap::new(), Vec::new());
    for (id, service) in &cluster.services {
        if !request.services.is_empty() && !request.services.contains(id) {
            continue;
        }
        match plan_one(cluster, service, &request.run, evidence) {
            Ok(plan) => drop(planned.insert(id.clone(), plan)),
            Err(status) => {
                skipped.push(Skip { service: id.clone(), code: status.code(), reason: status.message().to_owned() })
            }
        }
    }
    (planned, skipped)
}

fn plan_one(
    cluster: &ClusterState,
    service: &Service,
    request: &RunRequest,
    evidence: &health::Evidence,
) -> Result<PlannedRun, Status> {
    match request::plan(cluster, service, request, evidence).map_err(|refused| refusal::to_status(&refused))? {
        request::PlanOutcome::New(plan) => {
            Ok(PlannedRun { hash: mesh_proto::plan_hash(&plan), plan: *plan, existing_run: None })
        }
        request::PlanOutcome::Existing(run) => {
            Ok(PlannedRun { plan: run.plan.clone(), hash: run.plan_hash, existing_run: Some(run.id.clone()) })
        }
    }
}

fn all_skipped_error(skipped: &[Skip]) -> Status {
    let code = skipped.first().map_or(Code::FailedPrecondition, |first| first.code);
    match skipped {
        [only] => Status::new(only.code, only.reason.clone()),
        several => {
            let lines: Vec<String> = several.iter().map(|skip| format!("{}: {}", skip.service, skip.reason)).collect();
            Status::new(code, format!("no service can move: {}", lines.join("; ")))
        }
    }
}

fn encode(wave: u32, planned: &PlannedRun) -> v1::PlannedService {
    v1::PlannedService {
        plan: Some(v1::Plan::from(&planned.plan)),
        plan_hash: planned.hash.0.to_vec(),
        wave,
        existing_run: planned.existing_run.as_ref().map(ToString::to_string),
    }
}

pub async fn start_run(
    node: &Node,
    caller: &Identity,
    request: v1::StartRunRequest,
) -> Result<v1::StartRunResponse, Status> {
    let plan = decode_plan(request.plan)?;
    let plan_hash = mesh_proto::plan_hash(&plan);
    if request.plan_hash != plan_hash.0 {
        return Err(Status::invalid_argument(format!(
            "plan_hash is not the hash of this plan ({}): it was altered or damaged in transit, make the plan again",
            plan_hash.short()
        )));
    }
    node.replica.with_cluster(|cluster| refuse_altered(cluster, &plan))?;
    drills::admit(node, &plan)?;
    let approvals = approvals::check_each(node, request.approvals)?;
    let (loss, safety) = measure(node, &plan);
    let by = caller.to_string();
    let cause = request.override_freeze.map_or(RunCause::Manual, |reason| RunCause::OverrideFreeze { reason });
    let command =
        Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss, safety, approvals, parent: None };
    match refusal::commit(node, command).await? {
        Reply::RunStarted { run, existing } => Ok(v1::StartRunResponse { run: run.to_string(), existing }),
        other @ (Reply::Ok | Reply::ManifestApplied { .. } | Reply::IntentOpened { .. } | Reply::Refused(_)) => {
            Err(unexpected(&other))
        }
    }
}

/// Plans and starts a run that is due automatically, under the same rules as a run that a person starts.
pub async fn start_due(node: &Node, id: &ServiceId, kind: PlanKind, to: &RegionId, by: &str) -> Result<(), Status> {
    start_requested(node, id, &RunRequest::new(kind, Some(to.clone())), by).await
}

pub async fn start_requested(node: &Node, id: &ServiceId, request: &RunRequest, by: &str) -> Result<(), Status> {
    plan_and_start(node, id, request, by, None).await
}

/// Plans and starts the run of a procedure's step.
pub async fn start_child(node: &Node, due: &ChildRunRequest) -> Result<(), Status> {
    let request = RunRequest::new(due.kind, Some(due.to.clone()));
    plan_and_start(node, &due.service, &request, &due.by, Some(due.procedure.clone())).await
}

async fn plan_and_start(
    node: &Node,
    id: &ServiceId,
    request: &RunRequest,
    by: &str,
    parent: Option<RunId>,
) -> Result<(), Status> {
    let evidence = collect_evidence(node, std::slice::from_ref(id));
    let planned = node.replica.with_cluster(|cluster| {
        let service = cluster.services.get(id).ok_or_else(|| reads::service_not_found(id))?;
        plan_one(cluster, service, request, &evidence)
    })?;
    let PlannedRun { plan, hash: plan_hash, .. } = planned;
    drills::admit(node, &plan)?;
    let (loss, safety) = measure(node, &plan);
    let (by, cause, approvals) = (by.to_owned(), RunCause::Manual, Vec::new());
    refusal::commit(
        node,
        Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss, safety, approvals, parent },
    )
    .await
    .map(drop)
}

fn measure(node: &Node, plan: &Plan) -> (Option<PredictedLoss>, Vec<RuleRecord>) {
    let evidence = collect_evidence(node, std::slice::from_ref(&plan.service));
    node.replica.with_cluster(|cluster| request::measure(cluster, plan, &evidence))
}

/// Refuses a plan that the planner would not make, whatever its hash. Its steps are neither run nor checked, because
/// they could point the agents and their credentials anywhere. An outdated plan is left for the commit to refuse:
/// versions and generations only grow, so it can never start. A plan for a future state could start if that state were
/// reached before the commit, so it is compared with the current state, whether or not the service is moving.
fn refuse_altered(cluster: &ClusterState, plan: &Plan) -> Result<(), Status> {
    let service = cluster.services.get(&plan.service).ok_or_else(|| reads::service_not_found(&plan.service))?;
    let next = service.generation.next();
    if plan.manifest_version < service.version || plan.generation < next {
        return Ok(());
    }
    if plan.manifest_version > service.version || plan.generation > next || plan.from != service.active {
        return Err(Status::aborted("the service has changed since the plan was made: make the plan again"));
    }
    match planner::is_reproducible(service, plan) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Status::invalid_argument(ALTERED_PLAN_MESSAGE)),
        // If the planner can make no plan for this request, the submitted plan is not one of its plans.
        Err(error) => Err(refusal::to_status(&request::refusal(&error))),
    }
}

fn is_current(service: &Service, cluster: &ClusterState, plan: &Plan) -> bool {
    let current = service.current_run.as_ref().and_then(|run| cluster.runs.get(run));
    current.is_none_or(|run| service.is_preemptible(run, plan.kind))
        && service.version == plan.manifest_version
        && service.generation.next() == plan.generation
        && service.active == plan.from
}

/// Like [`refuse_altered`], for requests that commit nothing. The plan must be the current one, or that of the active
/// run.
pub fn refuse_unplanned(service: &Service, cluster: &ClusterState, plan: &Plan) -> Result<(), Status> {
    let mut active_runs = service.current_run.iter().chain(&service.procedure).filter_map(|run| cluster.runs.get(run));
    if active_runs.any(|run| run.plan == *plan) {
        return Ok(());
    }
    if !is_current(service, cluster, plan) {
        return Err(Status::aborted("the service has changed since the plan was made: make the plan again"));
    }
    refuse_altered(cluster, plan)
}

pub fn decode_plan(plan: Option<v1::Plan>) -> Result<Plan, Status> {
    let plan = plan.ok_or_else(|| Status::invalid_argument("plan is missing"))?;
    let plan = Plan::try_from(plan).map_err(|error| Status::invalid_argument(error.to_string()))?;
    plan.check().map_err(Status::invalid_argument)?;
    Ok(plan)
}

fn decode(request: v1::MakePlanRequest) -> Result<PlanRequest, Status> {
    let invalid = |error: mesh_core::model::ids::NameError| Status::invalid_argument(error.to_string());
    let kind = PlanKind::try_from(request.kind()).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let region = |text: &str| -> Result<Option<RegionId>, Status> {
        if text.is_empty() { Ok(None) } else { RegionId::new(text).map(Some).map_err(invalid) }
    };
    let workflow = request.workflow.map(Workflow::try_from).transpose();
    let workflow = workflow.map_err(|error| Status::invalid_argument(error.to_string()))?;
    if workflow.is_some() && (kind != PlanKind::Procedure || request.services.len() != 1) {
        return Err(Status::invalid_argument("a workflow is a procedure of exactly one service"));
    }
    let to = match kind {
        PlanKind::Procedure if workflow.is_some() => region(&request.to)?,
        PlanKind::Replication => return Err(Status::invalid_argument("only the mesh changes the synchronous standby")),
        PlanKind::Fence => return Err(Status::invalid_argument(FENCE_IS_AUTOMATIC)),
        PlanKind::Switchover if request.to.is_empty() => {
            return Err(Status::invalid_argument("a switchover needs a target region"));
        }
        PlanKind::Rejoin if request.to.is_empty() => {
            return Err(Status::invalid_argument("a rejoin needs the region that is to be rebuilt"));
        }
        PlanKind::Failover | PlanKind::Switchover | PlanKind::Rejoin | PlanKind::Reprotect => region(&request.to)?,
        PlanKind::Procedure if request.procedure == MIGRATION && request.services.len() == 1 => region(&request.to)?,
        PlanKind::TrafficSetup | PlanKind::TrafficRepair | PlanKind::Shift | PlanKind::Procedure
            if !request.to.is_empty() =>
        {
            return Err(Status::invalid_argument(format!("{kind} has no target region")));
        }
        PlanKind::Shift if request.services.len() != 1 => {
            return Err(Status::invalid_argument("a shift applies to exactly one service"));
        }
        PlanKind::Procedure if request.services.len() != 1 || request.procedure.is_empty() => {
            return Err(Status::invalid_argument("name one service and one of its procedures"));
        }
        PlanKind::TrafficSetup | PlanKind::TrafficRepair | PlanKind::Shift | PlanKind::Procedure => None,
    };
    let procedure = Some(request.procedure).filter(|name| !name.is_empty());
    let shares =
        if kind == PlanKind::Shift { Shares::new(request.shares) } else { Shares::from_weights(request.shares) };
    let shares = shares.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let services = request.services.into_iter().map(ServiceId::new).collect::<Result<_, _>>().map_err(invalid)?;
    Ok(PlanRequest {
        services,
        run: RunRequest { kind, to, from: region(&request.from)?, shares, procedure, workflow },
    })
}
