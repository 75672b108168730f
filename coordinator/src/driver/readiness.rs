//! While this node leads: has agents check every few minutes whether a standby of each service could take over, and
//! turns a former active region into a standby again if the manifest asks for that.
//!
//! Services are checked one after another, and Route 53 is asked about one name at a time, because failovers need the
//! account's few requests per second. No checks run while any run is moving a service or its traffic. The results are
//! soft state of this term; only what `mesh_core::controller::readiness` reports as due is committed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mesh_core::controller::readiness::{
    self as standby, PreflightResult, ReadinessChecks, ReadinessTracker, ReprotectDecision, ServiceReadiness,
    StandbyReadiness,
};
use mesh_core::health::HealthStatus;
use mesh_core::model::ids::{Generation, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Plan, PlanKind, Step};
use mesh_core::planner::{self, LossEvidence, PlanError};
use mesh_core::state::run::{BY_MESH, RunState};
use mesh_core::state::{ClusterState, Command, Reply, Service};
use mesh_runtime::backoff::jittered;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use crate::evidence::ObserverSnapshot;
use crate::node::Node;
use crate::operator::{check, plans};

mod check_result;

/// New services, and the end of a run, are detected within this time.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The first check of a term, and the first after a change, come after the usual interval divided by this.
const SOON_DIVISOR: u32 = 5;
/// After a run, or if a standby fails or accepts writes, the last result is known to be obsolete. The next two checks
/// then come after the usual interval divided by this.
const URGENT_DIVISOR: u32 = 100;
/// The pause after checking a name. A check uses up to four of the five requests per second that Route 53 allows an
/// account.
const DNS_CHECK_PAUSE: Duration = Duration::from_secs(2);

/// When a service is checked next, and the state that it had at its last check.
struct Schedule {
    at: Instant,
    /// The last check found no usable standby.
    is_not_ready: bool,
    revision: (u64, Generation, RegionId),
    fencing: (usize, usize),
    second_writer: Option<RegionId>,
    /// A run of the service is in progress, and no check is due until it ends.
    is_suspended: bool,
    /// Divides the usual interval for the check that confirms a bad result.
    divisor: u32,
    /// The ready standby, if it was healthy at the last check.
    healthy_standby: Option<RegionId>,
}

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>, leader_since: Timestamp) {
    let interval = node.timing.readiness_interval;
    let mut rng = StdRng::seed_from_u64(leader_since.as_millis() ^ node.id);
    let mut schedules: BTreeMap<ServiceId, Schedule> = BTreeMap::new();
    loop {
        let now = Instant::now();
        let mut soon = |divisor: u32| now + jittered(interval / divisor, &mut rng);
        for (id, schedule) in &mut schedules {
            if schedule.healthy_standby.take_if(|standby| !is_healthy(&node, id, standby)).is_some() {
                (schedule.at, schedule.divisor) = (soon(URGENT_DIVISOR), URGENT_DIVISOR);
                node.evaluations.clear_readiness(id);
            }
        }
        for changed in node.replica.with_cluster(|cluster| update_schedules(cluster, &mut schedules, &mut soon)) {
            node.evaluations.clear_readiness(&changed);
        }
        let mesh_now = node.now();
        for overdue in node.replica.with_cluster(|cluster| standby::overdue(cluster, mesh_now)) {
            commit(&node, overdue).await;
        }
        let next = schedules
            .iter()
            .filter(|(_, schedule)| !schedule.is_suspended)
            .min_by_key(|(_, schedule)| schedule.at)
            .map(|(id, schedule)| (id.clone(), schedule.at));
        let Some((id, at)) = next.filter(|(_, at)| *at <= now + POLL_INTERVAL) else {
            sleep(POLL_INTERVAL).await;
            continue;
        };
        sleep_until(at).await;
        if node.replica.with_cluster(is_moving) {
            sleep(POLL_INTERVAL).await;
            continue;
        }
        let result = check_service(&node, leader_since, &id).await;
        let is_not_ready = matches!(result, Some(ServiceReadiness::NotReady { .. }));
        let healthy_standby = match &result {
            Some(ServiceReadiness::Ready { standby: by }) => is_healthy(&node, &id, by).then(|| by.clone()),
            Some(ServiceReadiness::NotReady { .. } | ServiceReadiness::Unknown { .. }) | None => None,
        };
        if let Some(result) = result {
            let mesh_now = node.now();
            let reprotection = node.evaluations.readiness_checks(&id).and_then(|checks| {
                node.replica.with_cluster(|cluster| standby::reprotect_decision(cluster, &id, &checks, mesh_now))
            });
            record_result(&node, &id, result.with_reprotect(reprotection.as_ref())).await;
            if let Some(ReprotectDecision::Start { region }) = reprotection {
                reprotect(&node, &id, &region).await;
            }
        }
        if let Some(schedule) = schedules.get_mut(&id) {
            // A bad result needs a second check to confirm it, so schedule that check soon.
            let pause = if is_not_ready && !schedule.is_not_ready { interval / schedule.divisor } else { interval };
            (schedule.at, schedule.is_not_ready) = (Instant::now() + jittered(pause, &mut rng), is_not_ready);
            (schedule.divisor, schedule.healthy_standby) = (SOON_DIVISOR, healthy_standby);
        }
    }
}

/// Schedules the next check of each enabled service that is not moving; a changed service is checked soon. Returns the
/// services whose earlier results are out of date.
fn update_schedules(
    cluster: &ClusterState,
    schedules: &mut BTreeMap<ServiceId, Schedule>,
    soon: &mut impl FnMut(u32) -> Instant,
) -> Vec<ServiceId> {
    let is_gone = |id: &ServiceId| !cluster.services.get(id).is_some_and(|service| service.enabled);
    let mut changed: Vec<ServiceId> = schedules.keys().filter(|id| is_gone(id)).cloned().collect();
    schedules.retain(|id, _| !is_gone(id));
    for (id, service) in cluster.services.iter().filter(|(_, service)| service.enabled) {
        let (revision, is_suspended) =
            ((service.version, service.generation, service.active.clone()), service.current_run.is_some());
        let fencing = fencing(service);
        let second_writer = standby::second_writer(service).cloned();
        let divisor = match schedules.get(id) {
            Some(schedule) if schedule.fencing != fencing => URGENT_DIVISOR,
            // A bad result stays: a fence that keeps being opened would otherwise prevent its confirmation.
            Some(schedule) if schedule.second_writer != second_writer && !schedule.is_not_ready => URGENT_DIVISOR,
            Some(schedule) if (&schedule.revision, schedule.is_suspended) == (&revision, is_suspended) => continue,
            Some(schedule) if schedule.is_suspended || schedule.revision.1 != service.generation => URGENT_DIVISOR,
            Some(_) | None => SOON_DIVISOR,
        };
        schedules.insert(
            id.clone(),
            Schedule {
                at: soon(divisor),
                is_not_ready: false,
                revision,
                fencing,
                second_writer,
                is_suspended,
                divisor,
                healthy_standby: None,
            },
        );
        changed.push(id.clone());
    }
    changed
}

/// The numbers of formerly active regions with a fence run, and without a confirmed fence.
fn fencing(service: &Service) -> (usize, usize) {
    (service.fence_runs.values().filter(|run| !run.is_refence).count(), service.unfenced_regions().count())
}

fn is_healthy(node: &Node, id: &ServiceId, region: &RegionId) -> bool {
    let evaluation = node.evaluations.for_service(id);
    evaluation.is_some_and(|evaluation| {
        evaluation.regions.get(region).is_some_and(|health| health.health == HealthStatus::Healthy)
    })
}

/// Whether a run that needs the providers is in progress. A run that waits for a person or only watches clients does
/// not count, nor does creating a standby, which takes hours and makes few calls.
fn is_moving(cluster: &ClusterState) -> bool {
    let runs = cluster.services.values().filter_map(|service| cluster.runs.get(service.current_run.as_ref()?));
    let runs = runs.filter(|run| !matches!(run.plan.kind, PlanKind::Reprotect | PlanKind::Rejoin));
    runs.into_iter().any(|run| match run.state {
        RunState::Running | RunState::RollingBack => !run.has_moved(),
        RunState::Blocked { .. } | RunState::Done | RunState::Compensated | RunState::Refused { .. } => false,
    })
}

/// Checks whether a standby of the service could take over. Returns `None` if that cannot be determined now.
async fn check_service(node: &Node, leader_since: Timestamp, id: &ServiceId) -> Option<ServiceReadiness> {
    // The state of a replica whose primary is lost does not predict readiness for the next outage.
    let evaluation = node.evaluations.for_service(id);
    let service = node.replica.with_cluster(|cluster| cluster.services.get(id).cloned())?;
    let health_of = |region: &RegionId| Some(evaluation.as_ref()?.regions.get(region)?.health);
    if health_of(&service.active) == Some(HealthStatus::Down) {
        return None;
    }
    let mut regions = BTreeMap::new();
    for to in standby::targets(&service) {
        regions.insert(to.clone(), check_standby(node, leader_since, &service, to).await?);
    }
    // The checks take seconds. A fence that has ended meanwhile makes their result obsolete.
    if node.replica.with_cluster(|cluster| cluster.services.get(id).map(fencing)) != Some(fencing(&service)) {
        return None;
    }
    let checks = ReadinessChecks { version: service.version, active: service.active.clone(), regions: regions.clone() };
    node.evaluations.set_readiness_checks(id, checks);
    // The results are stored without the regions' health, because a standby that has recovered may take over before
    // the next check.
    let regions = regions.into_iter().map(|(to, readiness)| (to.clone(), readiness.with_health(&to, health_of(&to))));
    standby::service_readiness(&service, regions.collect())
}

async fn check_standby(
    node: &Node,
    leader_since: Timestamp,
    service: &Service,
    to: &RegionId,
) -> Option<StandbyReadiness> {
    let plan: Result<Plan, PlanError> = planner::plan_failover(service, to, &LossEvidence::default());
    let results = match &plan {
        Ok(plan) => Ok(run_checks(node, plan).await?),
        Err(error) => Err(error),
    };
    let id = &service.manifest.service;
    let evidence = ObserverSnapshot::take(node, leader_since).evidence(node, [id]);
    let lags = standby::lag_samples(service, &evidence);
    let results = results.as_deref().map_err(|error| *error);
    Some(standby::standby_readiness(service, to, results, &lags, evidence.now))
}

/// Has agents run the plan's checks. Returns `None` if a run has begun meanwhile and needs the providers.
async fn run_checks<'a>(node: &Node, plan: &'a Plan) -> Option<Vec<(&'a Step, PreflightResult)>> {
    let (dns_steps, others): (Vec<&Step>, Vec<&Step>) =
        standby::preflight_steps(plan).partition(|step| step.action.is_dns_preflight());
    let others = others.into_iter().zip(0..);
    let calls = others.map(|(step, position)| async move { check_step(node, plan, step, position).await });
    let mut results = join_all(calls).await;
    for (step, position) in dns_steps.into_iter().zip(0..) {
        if node.replica.with_cluster(is_moving) {
            return None;
        }
        results.push(check_step(node, plan, step, position).await);
        sleep(DNS_CHECK_PAUSE).await;
    }
    Some(results)
}

async fn check_step<'a>(node: &Node, plan: &Plan, step: &'a Step, position: usize) -> (&'a Step, PreflightResult) {
    let report = check::check_step(node, plan, step, position).await;
    for warning in mesh_view::text::warnings(&report.detail) {
        info!(service = %plan.service, standby = %plan.to, step = %step.id, %warning, "a readiness check has a warning");
    }
    (step, check_result::interpret(&step.action, report.result(), report.detail))
}

/// Stores the result, and commits it if people need to know of a change.
async fn record_result(node: &Node, id: &ServiceId, result: ServiceReadiness) {
    let tracker = ReadinessTracker::record(node.evaluations.readiness(id).as_ref(), result, node.now());
    node.evaluations.set_readiness(id, tracker.clone());
    let Some(command) = node.replica.with_cluster(|cluster| standby::due(cluster, id, &tracker)) else { return };
    info!(service = %id, protection = ?tracker.readiness, "committing the service's readiness");
    commit(node, command).await;
}

async fn commit(node: &Node, command: Command) {
    match node.replica.propose(command).await {
        Ok(Reply::Refused(refusal)) => {
            warn!(reason = %refusal, "the state machine refused the result of the readiness checks")
        }
        Ok(_) => {}
        // The next round proposes it again.
        Err(error) => info!(%error, "the command was not committed, or its outcome is unknown"),
    }
}

/// Starts the run that makes `region` a standby again. If it cannot start, later checks notify people that the service
/// is not ready.
async fn reprotect(node: &Node, id: &ServiceId, region: &RegionId) {
    match plans::start_due(node, id, PlanKind::Reprotect, region, BY_MESH).await {
        Ok(()) => info!(service = %id, %region, "reprotecting the service's former region"),
        Err(status) => warn!(service = %id, %region, reason = status.message(), "reprotection cannot start yet"),
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::state::alert::{AlertKind, DriftPhase};

    use super::*;

    #[test]
    fn the_start_and_the_end_of_a_second_writer_each_discard_the_last_result_once() {
        let (mut cluster, mut schedules, mut soon) =
            (ClusterState::default(), BTreeMap::new(), |_: u32| Instant::now());
        let yaml = include_str!("../../../examples/shop.yaml");
        let manifest = Box::new(mesh_manifest::parse(yaml, "shop.yaml").expect("the example"));
        let id = manifest.service.clone();
        for command in [
            Command::NameMesh { mesh: "test".to_owned() },
            Command::ApplyManifest { manifest, source: yaml.to_owned(), by: "ann".to_owned(), expected_version: 0 },
            Command::SetEnabled { service: id.clone(), enabled: true, writer: None, by: "ann".to_owned() },
        ] {
            cluster.apply(cluster.now, &command);
        }
        update_schedules(&cluster, &mut schedules, &mut soon);
        for phase in [DriftPhase::Blocked, DriftPhase::Corrected] {
            let (kind, text) = (AlertKind::SecondWriter, "it was promoted by hand".to_owned());
            let region = "us-west-2".parse().expect("a region");
            let drift = Command::RecordDrift { service: id.clone(), kind, region, phase, text };
            cluster.apply(cluster.now, &drift);
            assert_eq!(update_schedules(&cluster, &mut schedules, &mut soon).len(), 1, "{phase:?}");
            assert_eq!(schedules[&id].divisor, URGENT_DIVISOR, "{phase:?}");
            assert!(update_schedules(&cluster, &mut schedules, &mut soon).is_empty(), "{phase:?}");
        }
    }
}
