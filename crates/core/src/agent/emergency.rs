//! One failover without coordinators: two people have signed it, and an agent of the target region carries it out.
//!
//! That agent keeps its own state, with only this service and this run. [`crate::controller::engine`] drives it as it
//! does for a leader: preflight checks come first, every intent is on disk before it is carried out, and a call of
//! unknown outcome is looked up. Three conditions replace the quorum: no agent has contact with a leader, every lease
//! of the old region has expired, and two enrolled keys approve the remaining risk for exactly this plan.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::apply::GENERATION_MARGIN;
use crate::auth;
use crate::controller::drift;
use crate::controller::routing::is_agent_routed;
use crate::health::signal::{FenceState, Reading, Signal};
use crate::lease::plus_drift;
use crate::manifest::{Manifest, WriterMode};
use crate::model::ids::{AgentId, Generation, Hash32, IntentSeq, KeyId, RegionId, RunId};
use crate::model::time::Timestamp;
use crate::plan::{Plan, PlanKind, Step, StepRole, TargetSystem};
use crate::planner::{self, LossEvidence};
use crate::state::run::{Approval, RequiredAction, Run, RunCause, RunState, run_id};
use crate::state::{
    AgentRecord, Authority, AuthorityState, ClusterState, Command, EnrolledKey, RemovedWatermarks, Reply, Service,
};

/// Long enough for a person to review a plan, wake a second person and sign. An older plan may be out of date.
pub const PLAN_AGE_MAX: Duration = Duration::from_secs(3600);
/// No leader may have been seen within this time. An election takes 1.5 s, and a restart of all coordinators takes less
/// than this.
pub const LEADERLESS_MIN: Duration = Duration::from_secs(30);
/// Intents of emergency runs are numbered from this value plus the time. No mesh reaches these numbers, and no two
/// attempts share one.
pub const INTENT_SEQ_BASE: IntentSeq = IntentSeq(1 << 50);
const ACTOR: &str = "two people";

/// The last state of a service that was reported to an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastKnownState {
    pub manifest: Manifest,
    pub version: u64,
    pub active: RegionId,
    /// The highest generation that the agent knows.
    pub generation: Generation,
    /// The target of a move that was in progress.
    pub moving_to: Option<RegionId>,
    /// A standby that accepted writes, and whose fence was not complete.
    pub second_writer: Option<RegionId>,
}

/// What two people sign.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmergencyOrder {
    pub plan: Plan,
    pub plan_hash: Hash32,
    pub created_at: Timestamp,
    /// Third regions that the signers give up as they do the old one: the order starts although no agent there answers.
    pub abandoned_regions: BTreeSet<RegionId>,
}

/// Why an order is refused. Each message states what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EmergencyError {
    #[error("it is not a failover, and agents do nothing else without coordinators")]
    NotAFailover,
    #[error("it was made {} minutes ago, and is valid for {}: make a new one", .0.as_secs() / 60, PLAN_AGE_MAX.as_secs() / 60)]
    TooOld(Duration),
    #[error("it is dated in the future: compare the clocks of this agent and of your machine")]
    FutureTimestamp,
    #[error(
        "it has generation {0}, but this agent knows generation {1}: the service was changed since. Make a new plan"
    )]
    StaleGeneration(Generation, Generation),
    #[error(
        "it moves the service from {planned}, but this agent knows {active} as the active region. Make a new plan \
         through an agent that knows the last move, and stop the agents that missed it"
    )]
    ActiveRegionMismatch { planned: RegionId, active: RegionId },
    #[error(
        "it was planned at generation {planned}, but this agent knows generation {known}: the service was changed \
         since. Make a new plan through this agent"
    )]
    ChangedSince { planned: Generation, known: Generation },
    #[error("a move to {0} was in progress, so {0} may accept writes already. Make a plan with `--to {0}`")]
    MoveInProgress(RegionId),
    #[error(
        "no agent of {0} answers, and the service may have moved there. If you know that it has not, make a plan with \
         `--abandon {0}`"
    )]
    UnreachableRegion(RegionId),
    #[error("{0} accepts writes, and the plan does not fence it. Fence it, or make a plan with `--to {0}`")]
    ThirdWriter(RegionId),
    #[error(
        "{0} accepted writes when the coordinators were lost, and its fence was not completed: old sessions may still \
         write there. Stop that database, then make a plan with `--abandon {0}`"
    )]
    IncompleteFence(RegionId),
    #[error("it does not match the manifest and the active region that this agent knows. Make a new plan")]
    PlanMismatch,
    #[error("it needs the signatures of {needed} people, and has {have}", needed = auth::APPROVALS_NEEDED, have = .0)]
    MissingSignatures(usize),
    #[error("{0}")]
    Invalid(String),
}

impl EmergencyOrder {
    pub fn run(&self) -> Result<RunId, EmergencyError> {
        run_id(&self.plan.service, self.plan.generation).map_err(|error| EmergencyError::Invalid(error.to_string()))
    }

    /// What is signed.
    pub fn subject(&self) -> Result<String, EmergencyError> {
        let subject = auth::emergency_subject(&self.run()?, &self.plan_hash, self.created_at);
        Ok(self.abandoned_regions.iter().fold(subject, |subject, region| format!("{subject} give-up={region}")))
    }

    /// The owners of enrolled keys that have signed it; the caller has verified the signatures.
    pub fn signers(
        &self,
        approvals: &[Approval],
        keys: &BTreeMap<KeyId, EnrolledKey>,
        now: Timestamp,
    ) -> Result<BTreeSet<String>, EmergencyError> {
        let subject = self.subject()?;
        let is_valid = |approval: &&Approval| approval.subject == subject && approval.expires_at > now;
        let owner = |approval: &Approval| keys.get(&approval.key).map(|key| key.owner.clone());
        let owners: BTreeSet<String> = approvals.iter().filter(is_valid).filter_map(owner).collect();
        if owners.len() < auth::APPROVALS_NEEDED {
            return Err(EmergencyError::MissingSignatures(owners.len()));
        }
        Ok(owners)
    }
}

/// The failover to `to`, at a generation higher than any that the coordinators can have issued since `state` was
/// received.
pub fn plan(state: &LastKnownState, to: &RegionId, now: Timestamp) -> Result<Plan, EmergencyError> {
    let generation = Generation(state.generation.0.saturating_add(GENERATION_MARGIN));
    let cluster = standalone_state("", state, generation, now)?;
    let service = service(&cluster, state)?;
    let mut plan = planner::plan_partial_failover(service, to, &LossEvidence::default(), &state.manifest)
        .map_err(|error| EmergencyError::Invalid(error.to_string()))?;
    plan.warnings.extend(omission_warnings(&state.manifest));
    Ok(plan)
}

/// Checks that an agent with this knowledge may carry out the order. `started`: it has already started the order, and
/// knows its generation from that.
pub fn check(
    state: &LastKnownState,
    order: &EmergencyOrder,
    started: bool,
    now: Timestamp,
) -> Result<(), EmergencyError> {
    let plan = &order.plan;
    if plan.kind != PlanKind::Failover {
        return Err(EmergencyError::NotAFailover);
    }
    if order.created_at > now.plus(auth::SIGNER_SKEW_MAX) {
        return Err(EmergencyError::FutureTimestamp);
    }
    // An order that has begun is finished, regardless of its age.
    if now.since(order.created_at) > PLAN_AGE_MAX && !started {
        return Err(EmergencyError::TooOld(now.since(order.created_at)));
    }
    check_current(state, plan, started)?;
    // An agent that has taken part may know the target as the active region by now.
    let state = &LastKnownState { active: plan.from.clone(), ..state.clone() };
    let cluster = standalone_state("", state, previous_generation(plan), now)?;
    match planner::is_reproducible(service(&cluster, state)?, plan) {
        Ok(true) if plan.manifest_version == state.version => Ok(()),
        Ok(_) => Err(EmergencyError::PlanMismatch),
        Err(error) => Err(EmergencyError::Invalid(error.to_string())),
    }
}

/// Checks that the plan started from the newest state that an agent knows. Every agent that takes part checks this, since
/// the one that the plan was made through may have missed a move.
pub fn check_current(state: &LastKnownState, plan: &Plan, started: bool) -> Result<(), EmergencyError> {
    check_generation(state.generation, plan, started)?;
    if started {
        return Ok(());
    }
    if state.active != plan.from {
        return Err(EmergencyError::ActiveRegionMismatch { planned: plan.from.clone(), active: state.active.clone() });
    }
    if let Some(target) = state.moving_to.as_ref().filter(|target| **target != plan.to && **target != plan.from) {
        return Err(EmergencyError::MoveInProgress(target.clone()));
    }
    let planned = Generation(previous_generation(plan).0.saturating_sub(GENERATION_MARGIN));
    if state.generation > planned {
        return Err(EmergencyError::ChangedSince { planned, known: state.generation });
    }
    Ok(())
}

/// Checks that each region which the plan does not fence has an agent in `reachable`, or is given up. The agents that answer
/// may all have missed a move to a silent region.
pub fn check_third_regions(
    manifest: &Manifest,
    order: &EmergencyOrder,
    reachable: &BTreeSet<RegionId>,
) -> Result<(), EmergencyError> {
    let is_unchecked = |region: &&RegionId| !reachable.contains(region) && !order.abandoned_regions.contains(region);
    let unreachable = third_regions(manifest, &order.plan).find(is_unchecked);
    unreachable.map_or(Ok(()), |region| Err(EmergencyError::UnreachableRegion(region.clone())))
}

/// Checks that an agent of `region`, with these signals of its own, sees no writer there that the order would leave
/// unfenced.
pub fn check_own_region(
    state: &LastKnownState,
    order: &EmergencyOrder,
    region: &RegionId,
    signals: &[Signal],
) -> Result<(), EmergencyError> {
    let manifest = &state.manifest;
    if !third_regions(manifest, &order.plan).any(|third| third == region) {
        return Ok(());
    }
    let is_unfenced = |fence: &Step| {
        let is_for_fence =
            |signal: &&Signal| signal.service == manifest.service && signal.subject == drift::subject(fence);
        let mut readings = signals.iter().filter(is_for_fence).map(|signal| &signal.reading);
        // The hook of a standby that has never served may be open on purpose.
        let is_relevant = fence.action.system() != TargetSystem::Hook || !order.abandoned_regions.contains(region);
        fence.action.role() == StepRole::Fence
            && is_relevant
            && readings.any(|reading| matches!(reading, Reading::Fence { state: FenceState::Unfenced, .. }))
    };
    if drift::watched_fences(manifest, region).iter().any(is_unfenced) {
        return Err(EmergencyError::ThirdWriter(region.clone()));
    }
    // No signal shows the sessions that outlive a security group.
    if state.second_writer.as_ref() == Some(region) && !order.abandoned_regions.contains(region) {
        return Err(EmergencyError::IncompleteFence(region.clone()));
    }
    Ok(())
}

/// The regions that can be the only writer, apart from the two of the plan.
pub fn third_regions<'m>(manifest: &'m Manifest, plan: &'m Plan) -> impl Iterator<Item = &'m RegionId> {
    let regions = manifest.regions.keys().filter(|_| manifest.writer == WriterMode::Single);
    regions.filter(|region| **region != plan.from && **region != plan.to)
}

/// An order works once: its generation must be new to an agent, unless that agent has it from this order.
pub fn check_generation(known_generation: Generation, plan: &Plan, started: bool) -> Result<(), EmergencyError> {
    if plan.generation < known_generation || (plan.generation == known_generation && !started) {
        return Err(EmergencyError::StaleGeneration(plan.generation, known_generation));
    }
    Ok(())
}

/// Approvals of two people for one order of this run: the evidence that its generation is not one agent's invention.
/// Expired ones count, since the order was given earlier. The caller has verified the signatures.
pub fn evidence(run: &RunId, approvals: &[Approval], keys: &BTreeMap<KeyId, EnrolledKey>) -> Option<Vec<Approval>> {
    let run_approvals = approvals.iter().filter(|approval| auth::is_emergency_subject(&approval.subject, run));
    let mut by_subject: BTreeMap<&str, BTreeMap<&str, &Approval>> = BTreeMap::new();
    for (approval, key) in run_approvals.filter_map(|approval| Some((approval, keys.get(&approval.key)?))) {
        by_subject.entry(&approval.subject).or_default().insert(&key.owner, approval);
    }
    let by_owner = by_subject.into_values().find(|by_owner| by_owner.len() >= auth::APPROVALS_NEEDED)?;
    Some(by_owner.into_values().take(auth::APPROVALS_NEEDED).cloned().collect())
}

/// The state in which the run is carried out. The same arguments give the same state.
pub fn initial_state(
    mesh: &str,
    state: &LastKnownState,
    order: &EmergencyOrder,
    agents: &BTreeMap<AgentId, RegionId>,
    keys: &BTreeMap<KeyId, EnrolledKey>,
    now: Timestamp,
) -> Result<ClusterState, EmergencyError> {
    let mut cluster = standalone_state(mesh, state, previous_generation(&order.plan), now)?;
    for (agent, region) in agents {
        let record = AgentRecord { region: region.clone(), registered_at: now, address: None, journal: None };
        cluster.agents.insert(agent.clone(), record);
    }
    cluster.keys.clone_from(keys);
    let start = Command::StartRun {
        plan: Box::new(order.plan.clone()),
        plan_hash: order.plan_hash,
        by: ACTOR.to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    apply_command(&mut cluster, now, &start)?;
    Ok(cluster)
}

/// How long the old region may still write under a lease, counted from when renewals stopped.
pub fn leases_end_after(manifest: &Manifest) -> Duration {
    let fencing = &manifest.fence;
    if !fencing.is_leased() {
        return Duration::ZERO;
    }
    fencing.terms().expiry_wait().saturating_add(plus_drift(fencing.dead_man_reaction().unwrap_or_default()))
}

/// Converts the order's signatures into the run's data-loss approvals. They are submitted once every lease has expired.
pub fn loss_approvals(run: &Run, order: &EmergencyOrder, approvals: &[Approval], now: Timestamp) -> Vec<Command> {
    let subject = auth::loss_subject(&run.id, &run.plan_hash, &run.loss);
    let signed_subject = order.subject().unwrap_or_default();
    let is_valid = |approval: &&Approval| approval.subject == signed_subject && approval.expires_at > now;
    let is_new = |approval: &&Approval| !run.approvals.iter().any(|existing| existing.key == approval.key);
    let approve = |approval: &Approval| Command::Approve {
        run: run.id.clone(),
        approval: Approval { subject: subject.clone(), ..approval.clone() },
        by: ACTOR.to_owned(),
    };
    if run.state.is_terminal() {
        Vec::new()
    } else {
        approvals.iter().filter(is_valid).filter(is_new).map(approve).collect()
    }
}

/// Retries the failed steps when a person submits the order again.
pub fn retry_command(run: &Run) -> Option<Command> {
    let failed = matches!(&run.state, RunState::Blocked { need: RequiredAction::Decision { .. }, .. });
    failed.then(|| Command::Retry { run: run.id.clone(), by: ACTOR.to_owned() })
}

fn previous_generation(plan: &Plan) -> Generation {
    Generation(plan.generation.0.saturating_sub(1))
}

fn service<'f>(cluster: &'f ClusterState, state: &LastKnownState) -> Result<&'f Service, EmergencyError> {
    let id = &state.manifest.service;
    cluster.services.get(id).ok_or_else(|| EmergencyError::Invalid(format!("this agent does not know {id}")))
}

/// A mesh that has this service alone. `generation` is the one before the run.
fn standalone_state(
    mesh: &str,
    state: &LastKnownState,
    generation: Generation,
    now: Timestamp,
) -> Result<ClusterState, EmergencyError> {
    let intent = IntentSeq(INTENT_SEQ_BASE.0.saturating_add(now.as_millis()));
    let removed = RemovedWatermarks { version: state.version.saturating_sub(1), generation, intent };
    let mut cluster = ClusterState { mesh: mesh.to_owned(), removed, ..ClusterState::default() };
    let apply_manifest = Command::ApplyManifest {
        manifest: Box::new(state.manifest.clone()),
        source: String::new(),
        by: ACTOR.to_owned(),
        expected_version: 0,
    };
    apply_command(&mut cluster, now, &apply_manifest)?;
    let run =
        run_id(&state.manifest.service, generation).map_err(|error| EmergencyError::Invalid(error.to_string()))?;
    if let Some(service) = cluster.services.get_mut(&state.manifest.service) {
        service.manifest = leaderless_manifest(&state.manifest);
        service.active = state.active.clone();
        service.enabled = true;
        if state.manifest.writer == WriterMode::Single {
            // Any of them may have been the writer once: its database must be a replica now.
            let authority_state = |region: &RegionId| match *region == state.active {
                true => AuthorityState::Granted,
                false => AuthorityState::Fenced { run: run.clone() },
            };
            let regions = state.manifest.regions.keys();
            let authority =
                regions.map(|region| (region.clone(), Authority { generation, state: authority_state(region) }));
            service.authority = authority.collect();
        }
    }
    Ok(cluster)
}

fn apply_command(cluster: &mut ClusterState, now: Timestamp, command: &Command) -> Result<(), EmergencyError> {
    match cluster.apply(now, command).reply {
        Reply::Refused(refusal) => Err(EmergencyError::Invalid(refusal.message)),
        Reply::Ok | Reply::ManifestApplied { .. } | Reply::RunStarted { .. } | Reply::IntentOpened { .. } => Ok(()),
    }
}

/// The manifest without the parts that need coordinators.
fn leaderless_manifest(manifest: &Manifest) -> Manifest {
    let mut manifest = manifest.clone();
    manifest.safety.retain(|rule| !rule.rule.needs_measurements());
    manifest.traffic.retain(|record| !is_agent_routed(record));
    manifest
}

fn omission_warnings(manifest: &Manifest) -> Vec<String> {
    let names = manifest.traffic.iter().filter(|record| is_agent_routed(record));
    let mut warnings: Vec<String> = names
        .map(|record| {
            format!(
                "{} does not move: agents change its answer only on a leader's instruction. Point clients at the \
                 new region by other means, or restore the mesh from a backup",
                record.record
            )
        })
        .collect();
    let rules = manifest.safety.iter().filter(|rule| rule.rule.needs_measurements());
    warnings.extend(
        rules.map(|rule| format!("safety rule {} is not checked: only a leader has the measurements", rule.name)),
    );
    warnings
}

#[cfg(test)]
mod tests;
