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
use mesh_core::controller::readiness::{self as standby, Again, Fitness, Looks, Protection, Seen, Watch};
use mesh_core::health::Verdict;
use mesh_core::health::loss::{self, Onset};
use mesh_core::model::ids::{Generation, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Plan, PlanKind, Step};
use mesh_core::planner::{self, Evidence, PlanError};
use mesh_core::state::run::{BY_MESH, RunState};
use mesh_core::state::{Command, Fleet, Reply, Service};
use mesh_runtime::backoff::jittered;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use crate::evidence::Snapshot;
use crate::node::Node;
use crate::operator::{check, plans};

mod seen;

/// New services, and the end of a run, are noticed within this time.
const LOOK_AROUND: Duration = Duration::from_secs(1);
/// The first check of a term, and the first after a change, come after the usual interval divided by this.
const SOON: u32 = 5;
/// After a run, or if the standby that protects the service fails, the last result is known to be obsolete. The next two
/// checks then come after the usual interval divided by this.
const AT_ONCE: u32 = 100;
/// The pause after checking a name. A check uses up to four of the five requests per second that Route 53 allows an
/// account.
const NAME_REST: Duration = Duration::from_secs(2);

/// When a service is checked next, and the state that it had at its last check.
struct Turn {
    at: Instant,
    /// The last check found no usable standby.
    bad: bool,
    of: (u64, Generation, RegionId),
    /// The numbers of regions that a failover had left with a closing run, and without a proven fence.
    closing: (usize, usize),
    /// A run of the service is in progress, and no check is due until it ends.
    waits: bool,
    /// Divides the usual interval for the check that confirms a bad result.
    haste: u32,
    /// The standby that protected the service was healthy at its last check.
    healthy_standby: Option<RegionId>,
}

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>, led_since: Timestamp) {
    let every = node.timing.protection;
    let mut rng = StdRng::seed_from_u64(led_since.as_millis() ^ node.id);
    let mut turns: BTreeMap<ServiceId, Turn> = BTreeMap::new();
    loop {
        let now = Instant::now();
        let mut soon = |haste: u32| now + jittered(every / haste, &mut rng);
        for (id, turn) in &mut turns {
            if turn.healthy_standby.take_if(|standby| !is_healthy(&node, id, standby)).is_some() {
                (turn.at, turn.haste) = (soon(AT_ONCE), AT_ONCE);
                node.judgements.forget_protection(id);
            }
        }
        for changed in node.replica.with_fleet(|fleet| take_turns(fleet, &mut turns, &mut soon)) {
            node.judgements.forget_protection(&changed);
        }
        let mesh_now = node.now();
        for late in node.replica.with_fleet(|fleet| standby::overdue(fleet, mesh_now)) {
            commit(&node, late).await;
        }
        let next = turns
            .iter()
            .filter(|(_, turn)| !turn.waits)
            .min_by_key(|(_, turn)| turn.at)
            .map(|(id, turn)| (id.clone(), turn.at));
        let Some((id, at)) = next.filter(|(_, at)| *at <= now + LOOK_AROUND) else {
            sleep(LOOK_AROUND).await;
            continue;
        };
        sleep_until(at).await;
        if node.replica.with_fleet(is_moving) {
            sleep(LOOK_AROUND).await;
            continue;
        }
        let found = look(&node, led_since, &id).await;
        let bad = matches!(found, Some(Protection::Unprotected { .. }));
        let healthy_standby = match &found {
            Some(Protection::Protected { by }) => is_healthy(&node, &id, by).then(|| by.clone()),
            Some(Protection::Unprotected { .. } | Protection::Unknown { .. }) | None => None,
        };
        if let Some(found) = found {
            let mesh_now = node.now();
            let again = node
                .judgements
                .looks(&id)
                .and_then(|looks| node.replica.with_fleet(|fleet| standby::again(fleet, &id, &looks, mesh_now)));
            conclude(&node, &id, found.with(again.as_ref())).await;
            if let Some(Again::Begin { region }) = again {
                protect(&node, &id, &region).await;
            }
        }
        if let Some(turn) = turns.get_mut(&id) {
            // A bad result needs a second check to confirm it, so schedule that check soon.
            let pause = if bad && !turn.bad { every / turn.haste } else { every };
            (turn.at, turn.bad) = (Instant::now() + jittered(pause, &mut rng), bad);
            (turn.haste, turn.healthy_standby) = (SOON, healthy_standby);
        }
    }
}

/// Schedules the next check of each armed service that is not moving; a changed service is checked soon. Returns the
/// services whose earlier results are out of date.
fn take_turns(
    fleet: &Fleet,
    turns: &mut BTreeMap<ServiceId, Turn>,
    soon: &mut impl FnMut(u32) -> Instant,
) -> Vec<ServiceId> {
    let gone = |id: &ServiceId| !fleet.services.get(id).is_some_and(|service| service.armed);
    let mut changed: Vec<ServiceId> = turns.keys().filter(|id| gone(id)).cloned().collect();
    turns.retain(|id, _| !gone(id));
    for (id, service) in fleet.services.iter().filter(|(_, service)| service.armed) {
        let (of, waits) =
            ((service.version, service.generation, service.active.clone()), service.current_run.is_some());
        let closing = (service.closing.values().filter(|closing| !closing.again).count(), service.unclosed().count());
        let haste = match turns.get(id) {
            Some(turn) if turn.closing != closing => AT_ONCE,
            Some(turn) if (&turn.of, turn.waits) == (&of, waits) => continue,
            Some(turn) if turn.waits || turn.of.1 != service.generation => AT_ONCE,
            Some(_) | None => SOON,
        };
        turns
            .insert(id.clone(), Turn { at: soon(haste), bad: false, of, closing, waits, haste, healthy_standby: None });
        changed.push(id.clone());
    }
    changed
}

fn is_healthy(node: &Node, id: &ServiceId, region: &RegionId) -> bool {
    let judged = node.judgements.for_service(id);
    judged.is_some_and(|judged| judged.regions.get(region).is_some_and(|health| health.verdict == Verdict::Healthy))
}

/// Whether a run that needs the providers is in progress. A run that waits for a person or only watches clients does
/// not count, nor does creating a standby, which takes hours and makes few calls.
fn is_moving(fleet: &Fleet) -> bool {
    let runs = fleet.services.values().filter_map(|service| fleet.runs.get(service.current_run.as_ref()?));
    let runs = runs.filter(|run| !matches!(run.plan.kind, PlanKind::Protect | PlanKind::Rejoin));
    runs.into_iter().any(|run| match run.state {
        RunState::Running | RunState::Unwinding => !run.has_moved(),
        RunState::Held { .. } | RunState::Done | RunState::Compensated | RunState::Refused { .. } => false,
    })
}

/// Checks whether a standby of the service could take over. Returns `None` if that cannot be determined now.
async fn look(node: &Node, led_since: Timestamp, id: &ServiceId) -> Option<Protection> {
    // A replica whose primary is lost says nothing about the next outage.
    let judged = node.judgements.for_service(id);
    let service = node.replica.with_fleet(|fleet| fleet.services.get(id).cloned())?;
    let verdict = |region: &RegionId| Some(judged.as_ref()?.regions.get(region)?.verdict);
    if verdict(&service.active) == Some(Verdict::Down) {
        return None;
    }
    let mut regions = BTreeMap::new();
    for to in standby::targets(&service) {
        regions.insert(to.clone(), look_at(node, led_since, &service, to).await?);
    }
    let looks = Looks { version: service.version, active: service.active.clone(), regions: regions.clone() };
    node.judgements.keep_looks(id, looks);
    // The results are stored without verdicts, because a standby that has recovered may take over before the next
    // check.
    let regions = regions.into_iter().map(|(to, fitness)| (to.clone(), fitness.with_verdict(&to, verdict(&to))));
    standby::conclude(&service, regions.collect())
}

async fn look_at(node: &Node, led_since: Timestamp, service: &Service, to: &RegionId) -> Option<Fitness> {
    let plan: Result<Plan, PlanError> = planner::plan_failover(service, to, &Evidence::default());
    let looked = match &plan {
        Ok(plan) => Ok(ask(node, plan).await?),
        Err(error) => Err(error),
    };
    let id = &service.manifest.service;
    let evidence = Snapshot::take(node, led_since).evidence(node, [id]);
    let lags = loss::samples(service, &evidence, Onset::now(evidence.now));
    let looked = looked.as_deref().map_err(|error| *error);
    Some(standby::fitness(service, to, looked, &lags, evidence.now))
}

/// Has agents run the plan's checks. Returns `None` if a run has begun meanwhile and needs the providers.
async fn ask<'a>(node: &Node, plan: &'a Plan) -> Option<Vec<(&'a Step, Seen)>> {
    let (names, others): (Vec<&Step>, Vec<&Step>) = standby::looks(plan).partition(|step| step.action.looks_at_name());
    let others = others.into_iter().zip(0..);
    let asked = others.map(|(step, position)| async move { one(node, plan, step, position).await });
    let mut looked = join_all(asked).await;
    for (step, position) in names.into_iter().zip(0..) {
        if node.replica.with_fleet(is_moving) {
            return None;
        }
        looked.push(one(node, plan, step, position).await);
        sleep(NAME_REST).await;
    }
    Some(looked)
}

async fn one<'a>(node: &Node, plan: &Plan, step: &'a Step, position: usize) -> (&'a Step, Seen) {
    let report = check::ask(node, plan, step, position).await;
    (step, seen::interpret(&step.action, report.verdict(), report.detail))
}

/// Stores the result, and commits it if people need to know of a change.
async fn conclude(node: &Node, id: &ServiceId, found: Protection) {
    let watch = Watch::after(node.judgements.protection(id).as_ref(), found, node.now());
    node.judgements.keep_protection(id, watch.clone());
    let Some(command) = node.replica.with_fleet(|fleet| standby::due(fleet, id, &watch)) else { return };
    info!(service = %id, protection = ?watch.protection, "committing whether a standby could take over");
    commit(node, command).await;
}

async fn commit(node: &Node, command: Command) {
    match node.replica.propose(command).await {
        Ok(Reply::Refused(refusal)) => warn!(reason = %refusal, "the state refused the result of the standby checks"),
        Ok(_) => {}
        // The next round proposes it again.
        Err(error) => info!(%error, "the command was not committed, or its outcome is unknown"),
    }
}

/// Starts the run that makes `region` a standby again. If it cannot start, later checks notify people that the service
/// is not protected.
async fn protect(node: &Node, id: &ServiceId, region: &RegionId) {
    match plans::start_due(node, id, PlanKind::Protect, region, BY_MESH).await {
        Ok(()) => info!(service = %id, %region, "making the service's former region a standby again"),
        Err(status) => warn!(service = %id, %region, reason = status.message(), "no standby can be made yet"),
    }
}
