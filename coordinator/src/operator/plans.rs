//! `MakePlan` shows what would be done, and `StartRun` does it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::access::Identity;
use mesh_core::decide::{self, RuleRecord};
use mesh_core::detect;
use mesh_core::fleet::{Command, Fleet, Reply, Service, WAVE_SIZE};
use mesh_core::ids::{Hash32, RegionId, RunId, ServiceId};
use mesh_core::loss;
use mesh_core::plan::{MIGRATION, Plan, PlanKind, PredictedLoss};
use mesh_core::planner::{self, Evidence, PlanError};
use mesh_core::run::Cause;
use mesh_core::safety;
use mesh_core::shift::Shares;
use mesh_core::time::Timestamp;
use mesh_proto::v1;
use tonic::{Code, Status};

use super::writes::unexpected;
use super::{approvals, reads};
use crate::evidence::Snapshot;
use crate::node::Node;
use crate::refusal;

const ALTERED: &str = "the plan does not fit the present state of the service: make the plan again";

const FENCE_BEGINS: &str = "the mesh automatically fences a region that may still accept writes";

/// A request, decoded.
struct Wanted {
    kind: PlanKind,
    to: Option<RegionId>,
    from: Option<RegionId>,
    services: BTreeSet<ServiceId>,
    /// The traffic shares, for a shift.
    shares: Shares,
    procedure: Option<String>,
}

/// Why a service is left out.
struct Skip {
    service: ServiceId,
    code: Code,
    reason: String,
}

struct Planned {
    plan: Plan,
    hash: Hash32,
    existing_run: Option<RunId>,
}

pub async fn make_plan(
    node: &Node,
    _: &Identity,
    request: v1::MakePlanRequest,
) -> Result<v1::MakePlanResponse, Status> {
    let wanted = decode(request)?;
    let services: Vec<ServiceId> = node.replica.with_fleet(|fleet| fleet.services.keys().cloned().collect());
    let seen = seen(node, &services);
    node.replica.with_fleet(|fleet| {
        if let Some(unknown) = wanted.services.iter().find(|id| !fleet.services.contains_key(*id)) {
            return Err(reads::no_service(unknown));
        }
        if fleet.services.is_empty() {
            return Err(Status::not_found("the mesh has no services yet: `meshctl apply -f MANIFEST` adds one"));
        }
        let (mut planned, skipped) = plan_each(fleet, &wanted, &seen);
        if planned.is_empty() {
            return Err(nothing_moves(&skipped));
        }
        let moving: Vec<&Service> = planned.keys().filter_map(|id| fleet.services.get(id)).collect();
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
fn seen(node: &Node, services: &[ServiceId]) -> detect::Evidence {
    let led_since = node.judgements.led_since().unwrap_or_else(|| node.now());
    Snapshot::take(node, led_since).evidence(node, services)
}

fn plan_each(fleet: &Fleet, wanted: &Wanted, seen: &detect::Evidence) -> (BTreeMap<ServiceId, Planned>, Vec<Skip>) {
    let (mut planned, mut skipped) = (BTreeMap::new(), Vec::new());
    for (id, service) in &fleet.services {
        if !wanted.services.is_empty() && !wanted.services.contains(id) {
            continue;
        }
        match plan_one(fleet, service, wanted, seen) {
            Ok(plan) => drop(planned.insert(id.clone(), plan)),
            Err((code, reason)) => skipped.push(Skip { service: id.clone(), code, reason }),
        }
    }
    (planned, skipped)
}

fn plan_one(
    fleet: &Fleet,
    service: &Service,
    wanted: &Wanted,
    seen: &detect::Evidence,
) -> Result<Planned, (Code, String)> {
    if let Some(from) = wanted.from.as_ref().filter(|from| service.active != **from) {
        return Err((Code::FailedPrecondition, format!("it is active in {}, not in {from}", service.active)));
    }
    let procedure = service.procedure.as_ref().filter(|_| wanted.kind == PlanKind::Procedure);
    if let Some(run) = procedure.or(service.current_run.as_ref()).and_then(|run| fleet.runs.get(run)) {
        let same = run.plan.procedure == wanted.procedure && run.plan.shares == wanted.shares;
        if same && service.does_already(run, wanted.kind, wanted.to.as_ref()) {
            return Ok(Planned { plan: run.plan.clone(), hash: run.plan_hash, existing_run: Some(run.id.clone()) });
        }
        if !service.gives_up(run, wanted.kind) {
            let (id, kind, to) = (&run.id, run.plan.kind, &run.plan.to);
            return Err((
                Code::Aborted,
                format!("run {id} ({kind} to {to}) is still in progress: `meshctl watch {id}`"),
            ));
        }
    }
    let made = match (wanted.kind, &wanted.to) {
        (PlanKind::Failover, Some(to)) => planner::plan_failover(service, to, &Evidence::of(service, seen)),
        (PlanKind::Failover, None) => {
            let to = decide::recommended(fleet, service, seen).map_err(|reason| (Code::FailedPrecondition, reason))?;
            planner::plan_failover(service, &to, &Evidence::of(service, seen))
        }
        (PlanKind::Switchover, Some(to)) => planner::plan_switchover(service, to),
        (PlanKind::Switchover, None) => return Err((Code::InvalidArgument, "no target region is given".to_owned())),
        (PlanKind::TrafficSetup, _) => planner::plan_traffic_setup(service),
        (PlanKind::TrafficRepair, _) => planner::plan_traffic_repair(service),
        (PlanKind::Shift, _) => planner::plan_shift(service, &wanted.shares),
        (PlanKind::Procedure, to) if wanted.procedure.as_deref() == Some(MIGRATION) => {
            let to = to.as_ref().or_else(|| service.manifest.only_other(&service.active));
            let several = "it has several other regions: name the one that it moves to with `--to`";
            planner::plan_migration(service, to.ok_or_else(|| (Code::InvalidArgument, several.to_owned()))?)
        }
        (PlanKind::Procedure, _) => planner::plan_procedure(service, wanted.procedure.as_deref().unwrap_or_default()),
        (PlanKind::Rejoin, Some(region)) => planner::plan_rejoin(service, region),
        (PlanKind::Rejoin, None) => return Err((Code::InvalidArgument, "no region is given".to_owned())),
        (PlanKind::Protect, region) => planner::plan_protect(service, region.as_ref()),
        (PlanKind::Fence, _) => return Err((Code::InvalidArgument, FENCE_BEGINS.to_owned())),
    };
    let mut plan = made.map_err(|error| (code_of(&error), error.to_string()))?;
    let current = service.current_run.as_ref().and_then(|run| fleet.runs.get(run));
    plan.warnings.extend(current.map(|run| run.ends_in_words(&plan.to)));
    plan.warnings.extend(advice(service, &plan, seen).map_err(|reason| (Code::FailedPrecondition, reason))?);
    let hash = mesh_proto::plan_hash(&plan);
    Ok(Planned { plan, hash, existing_run: None })
}

/// The command that fits the active region better, if there is one.
fn advice(service: &Service, plan: &Plan, seen: &detect::Evidence) -> Result<Option<String>, String> {
    let verdicts = detect::assess(service, seen);
    let active = verdicts.get(&service.active).map(|active| active.verdict);
    planner::advice(plan.kind, &plan.service, &plan.from, &plan.to, active)
}

fn code_of(error: &PlanError) -> Code {
    match error {
        PlanError::UnknownRegion { .. } => Code::InvalidArgument,
        PlanError::AlreadyActive { .. }
        | PlanError::NothingToMove { .. }
        | PlanError::NothingToProtect { .. }
        | PlanError::NoTraffic { .. }
        | PlanError::NoProcedure { .. }
        | PlanError::NoMigration { .. }
        | PlanError::Circle { .. }
        | PlanError::Unfit { .. } => Code::FailedPrecondition,
    }
}

fn nothing_moves(skipped: &[Skip]) -> Status {
    let code = skipped.first().map_or(Code::FailedPrecondition, |first| first.code);
    match skipped {
        [only] => Status::new(only.code, only.reason.clone()),
        several => {
            let lines: Vec<String> = several.iter().map(|skip| format!("{}: {}", skip.service, skip.reason)).collect();
            Status::new(code, format!("no service can move: {}", lines.join("; ")))
        }
    }
}

fn encode(wave: u32, planned: &Planned) -> v1::PlannedService {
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
    node.replica.with_fleet(|fleet| refuse_altered(fleet, &plan))?;
    let approvals = approvals::check_each(node, request.approvals)?;
    let (loss, safety) = measure(node, &plan);
    let by = caller.to_string();
    let cause = request.despite_freeze.map_or(Cause::Asked, |reason| Cause::DespiteFreeze { reason });
    let command = Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss, safety, approvals };
    match refusal::commit(node, command).await? {
        Reply::RunStarted { run, existing } => Ok(v1::StartRunResponse { run: run.to_string(), existing }),
        other @ (Reply::Ok | Reply::ManifestApplied { .. } | Reply::IntentOpened { .. } | Reply::Refused(_)) => {
            Err(unexpected(&other))
        }
    }
}

pub async fn schedule(
    node: &Node,
    caller: &Identity,
    request: v1::ScheduleRequest,
) -> Result<v1::ScheduleResponse, Status> {
    let service = reads::service_id(&request.service)?;
    let by = caller.to_string();
    let command = match request.at {
        None => Command::Unschedule { service, by },
        Some(at) => {
            let to = RegionId::new(&request.to).map_err(|error| Status::invalid_argument(error.to_string()))?;
            Command::Schedule { service, to, at: Timestamp::from_millis(at), by }
        }
    };
    refusal::commit(node, command).await?;
    Ok(v1::ScheduleResponse {})
}

/// Plans and starts a run that is due automatically, under the same rules as a run that a person starts.
pub async fn start_due(node: &Node, id: &ServiceId, kind: PlanKind, to: &RegionId, by: &str) -> Result<(), Status> {
    let services = BTreeSet::from([id.clone()]);
    let (to, shares) = (Some(to.clone()), Shares::default());
    let wanted = Wanted { kind, to, from: None, services, shares, procedure: None };
    let seen = seen(node, std::slice::from_ref(id));
    let planned = node.replica.with_fleet(|fleet| {
        let service = fleet.services.get(id).ok_or_else(|| reads::no_service(id))?;
        plan_one(fleet, service, &wanted, &seen).map_err(|(code, reason)| Status::new(code, reason))
    })?;
    let Planned { plan, hash: plan_hash, .. } = planned;
    let (loss, safety) = measure(node, &plan);
    let (by, cause, approvals) = (by.to_owned(), Cause::Asked, Vec::new());
    refusal::commit(node, Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss, safety, approvals })
        .await
        .map(drop)
}

/// How long a stated loss stays valid: the time that people may take to read a plan before they start it.
const STATED_HOLDS_FOR: Duration = Duration::from_secs(120);

/// The expected loss, and the safety rules that need measurements, as they stand now.
fn measure(node: &Node, plan: &Plan) -> (Option<PredictedLoss>, Vec<RuleRecord>) {
    let seen = seen(node, std::slice::from_ref(&plan.service));
    node.replica.with_fleet(|fleet| {
        let Some(service) = fleet.services.get(&plan.service).filter(|_| plan.kind.moves()) else {
            return (None, Vec::new());
        };
        let verdicts = detect::assess(service, &seen);
        let Evidence { onset, lag } = Evidence::of(service, &seen);
        if plan.kind == PlanKind::Switchover {
            let safety = safety::evaluate(fleet, service, &plan.to, onset, &verdicts, &seen);
            return (Some(PredictedLoss::Nothing), safety);
        }
        let loss = loss::expected(&service.manifest, &plan.to, onset, &lag);
        let loss = if loss == PredictedLoss::Unknown { lately_stated(&plan.loss, seen.now) } else { loss };
        (Some(loss), safety::evaluate(fleet, service, &plan.to, onset, &verdicts, &seen))
    })
}

/// A new leader has measured nothing yet, so the loss that the previous leader stated in a plan stays valid for a
/// while.
fn lately_stated(loss: &PredictedLoss, now: Timestamp) -> PredictedLoss {
    let is_recent = loss.counted_to().is_some_and(|at| at <= now && now.since(at) <= STATED_HOLDS_FOR);
    if is_recent { loss.clone() } else { PredictedLoss::Unknown }
}

/// Refuses a plan that the planner would not make, whatever its hash. Its steps are neither run nor checked, because
/// they could point the agents and their credentials anywhere. An outdated plan is left for the commit to refuse:
/// versions and generations only grow, so it can never start. A plan for a future state could start if that state were
/// reached before the commit, so it is compared with the current state, whether or not the service is moving.
fn refuse_altered(fleet: &Fleet, plan: &Plan) -> Result<(), Status> {
    let service = fleet.services.get(&plan.service).ok_or_else(|| reads::no_service(&plan.service))?;
    let next = service.generation.next();
    if plan.manifest_version < service.version || plan.generation < next {
        return Ok(());
    }
    if plan.manifest_version > service.version || plan.generation > next || plan.from != service.active {
        return Err(Status::aborted("the service has changed since the plan was made: make the plan again"));
    }
    match planner::is_genuine(service, plan) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Status::invalid_argument(ALTERED)),
        // If the planner can make no plan for this request, the submitted plan is not one of its plans.
        Err(error) => Err(Status::new(code_of(&error), error.to_string())),
    }
}

fn is_of_now(service: &Service, fleet: &Fleet, plan: &Plan) -> bool {
    let current = service.current_run.as_ref().and_then(|run| fleet.runs.get(run));
    current.is_none_or(|run| service.gives_up(run, plan.kind))
        && service.version == plan.manifest_version
        && service.generation.next() == plan.generation
        && service.active == plan.from
}

/// Like [`refuse_altered`], for requests that commit nothing. The plan must be the current one, or that of the active
/// run.
pub fn refuse_unplanned(service: &Service, fleet: &Fleet, plan: &Plan) -> Result<(), Status> {
    let mut going = service.current_run.iter().chain(&service.procedure).filter_map(|run| fleet.runs.get(run));
    if going.any(|run| run.plan == *plan) {
        return Ok(());
    }
    if !is_of_now(service, fleet, plan) {
        return Err(Status::aborted("the service has changed since the plan was made: make the plan again"));
    }
    refuse_altered(fleet, plan)
}

pub fn decode_plan(plan: Option<v1::Plan>) -> Result<Plan, Status> {
    let plan = plan.ok_or_else(|| Status::invalid_argument("plan is missing"))?;
    let plan = Plan::try_from(plan).map_err(|error| Status::invalid_argument(error.to_string()))?;
    plan.check().map_err(Status::invalid_argument)?;
    Ok(plan)
}

fn decode(request: v1::MakePlanRequest) -> Result<Wanted, Status> {
    let invalid = |error: mesh_core::ids::NameError| Status::invalid_argument(error.to_string());
    let kind = PlanKind::try_from(request.kind()).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let region = |given: &str| -> Result<Option<RegionId>, Status> {
        if given.is_empty() { Ok(None) } else { RegionId::new(given).map(Some).map_err(invalid) }
    };
    let to = match kind {
        PlanKind::Fence => return Err(Status::invalid_argument(FENCE_BEGINS)),
        PlanKind::Switchover if request.to.is_empty() => {
            return Err(Status::invalid_argument("a switchover needs a target region"));
        }
        PlanKind::Rejoin if request.to.is_empty() => {
            return Err(Status::invalid_argument("a rejoin needs the region that is to be rebuilt"));
        }
        PlanKind::Failover | PlanKind::Switchover | PlanKind::Rejoin | PlanKind::Protect => region(&request.to)?,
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
    let shares = if kind == PlanKind::Shift { Shares::new(request.shares) } else { Shares::read(request.shares) };
    let shares = shares.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let services = request.services.into_iter().map(ServiceId::new).collect::<Result<_, _>>().map_err(invalid)?;
    Ok(Wanted { kind, to, from: region(&request.from)?, services, shares, procedure })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_plan_of_two_minutes_ago_stated_holds_where_nothing_is_measured() {
        let stated = PredictedLoss::Lag {
            lag: Duration::from_secs(3),
            age: Duration::from_secs(1),
            observer: "usw2-a".to_owned(),
            signal: String::new(),
            measured_at: Timestamp::from_millis(1_000_000),
        };
        let at = |second: u64| lately_stated(&stated, Timestamp::from_millis(second * 1000));
        assert_eq!((at(1_001), at(1_121)), (stated.clone(), stated.clone()));
        assert_eq!((at(1_122), at(1_000)), (PredictedLoss::Unknown, PredictedLoss::Unknown));
        assert_eq!(lately_stated(&PredictedLoss::Nothing, Timestamp::from_millis(1)), PredictedLoss::Unknown);
    }
}
