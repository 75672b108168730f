//! One failover without coordinators: two people have signed it, and an agent of the target region carries it out.
//!
//! That agent keeps a state of its own, with this service and this run alone. [`crate::controller::engine`] decides in it as it does for a
//! leader: looks come first, every intent is on disk before it is carried out, and a call of unknown outcome is looked up. What a
//! quorum guarantees otherwise is replaced: nobody hears a leader any more, every lease of the old region that can be alive has
//! ended, and two enrolled keys accept the rest for exactly this plan.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::apply::GENERATION_MARGIN;
use crate::auth;
use crate::controller::drift;
use crate::controller::routing::follows_agents;
use crate::health::signal::{FenceState, Reading, Signal};
use crate::lease::stretched;
use crate::manifest::{Manifest, WriterMode};
use crate::model::ids::{AgentId, Generation, Hash32, IntentSeq, KeyId, RegionId, RunId};
use crate::model::time::Timestamp;
use crate::plan::{Plan, PlanKind, Role, Step, System};
use crate::planner::{self, Evidence};
use crate::state::run::{Approval, Cause, Need, Run, RunState, run_id};
use crate::state::{AgentRecord, Authority, AuthorityState, Command, EnrolledKey, Fleet, Removed, Reply, Service};

/// Long enough for a person to review a plan, wake a second person and sign. An older plan may be out of date.
pub const PLAN_AGE_MAX: Duration = Duration::from_secs(3600);
/// No leader may have been heard within this time. An election takes 1.5 s, and a restart of all coordinators takes
/// less than this.
pub const SILENCE_MIN: Duration = Duration::from_secs(30);
/// Intents of emergency runs are numbered from this value plus the time. No mesh reaches these numbers, and no two
/// attempts share one.
pub const INTENTS_FROM: IntentSeq = IntentSeq(1 << 50);
const BY: &str = "two people";

/// The last state of a service that was reported to an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known {
    pub manifest: Manifest,
    pub version: u64,
    pub active: RegionId,
    /// The highest generation that the agent knows.
    pub generation: Generation,
    /// The target of a move that was in progress.
    pub moving_to: Option<RegionId>,
}

/// What two people sign.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    pub plan: Plan,
    pub plan_hash: Hash32,
    pub made_at: Timestamp,
    /// Third regions that the signers give up as they do the old one: the order starts although no agent there answers.
    pub given_up: BTreeSet<RegionId>,
}

/// Why an order is refused. Each message says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("it is not a failover, and agents do nothing else without coordinators")]
    NoFailover,
    #[error("it was made {} minutes ago, and is valid for {}: make a new one", .0.as_secs() / 60, PLAN_AGE_MAX.as_secs() / 60)]
    TooOld(Duration),
    #[error("it is dated in the future: compare the clocks of this agent and of your machine")]
    OfTheFuture,
    #[error(
        "it has generation {0}, but this agent knows generation {1}: the service was changed since. Make a new plan"
    )]
    OldGeneration(Generation, Generation),
    #[error(
        "it moves the service from {planned}, but this agent knows {active} as the active region. Make a new plan \
         through an agent that knows the last move, and stop the agents that missed it"
    )]
    OtherActive { planned: RegionId, active: RegionId },
    #[error(
        "it was planned at generation {planned}, but this agent knows generation {known}: the service was changed \
         since. Make a new plan through this agent"
    )]
    ChangedSince { planned: Generation, known: Generation },
    #[error("a move to {0} was in progress, so {0} may accept writes already. Make a plan with `--to {0}`")]
    Moving(RegionId),
    #[error(
        "no agent of {0} answers, and the service may have moved there. If you know that it has not, make a plan with \
         `--give-up {0}`"
    )]
    SilentRegion(RegionId),
    #[error("{0} accepts writes, and the plan does not fence it. Close it, or make a plan with `--to {0}`")]
    ThirdWriter(RegionId),
    #[error("it does not match the manifest and the active region that this agent knows. Make a new plan")]
    OtherPlan,
    #[error("it needs the signatures of {needed} people, and has {have}", needed = auth::APPROVALS_NEEDED, have = .0)]
    Unsigned(usize),
    #[error("{0}")]
    Unfit(String),
}

impl Order {
    pub fn run(&self) -> Result<RunId, Refused> {
        run_id(&self.plan.service, self.plan.generation).map_err(|error| Refused::Unfit(error.to_string()))
    }

    /// What is signed.
    pub fn subject(&self) -> Result<String, Refused> {
        let subject = auth::emergency_subject(&self.run()?, &self.plan_hash, self.made_at);
        Ok(self.given_up.iter().fold(subject, |subject, region| format!("{subject} give-up={region}")))
    }

    /// The owners of enrolled keys that have signed it; the caller has verified the signatures.
    pub fn signed_by(
        &self,
        approvals: &[Approval],
        keys: &BTreeMap<KeyId, EnrolledKey>,
        now: Timestamp,
    ) -> Result<BTreeSet<String>, Refused> {
        let subject = self.subject()?;
        let holds = |approval: &&Approval| approval.subject == subject && approval.expires_at > now;
        let owner = |approval: &Approval| keys.get(&approval.key).map(|key| key.owner.clone());
        let owners: BTreeSet<String> = approvals.iter().filter(holds).filter_map(owner).collect();
        if owners.len() < auth::APPROVALS_NEEDED {
            return Err(Refused::Unsigned(owners.len()));
        }
        Ok(owners)
    }
}

/// The failover to `to`, at a generation beyond all that the coordinators can have given out since this was heard.
pub fn plan(known: &Known, to: &RegionId, now: Timestamp) -> Result<Plan, Refused> {
    let generation = Generation(known.generation.0.saturating_add(GENERATION_MARGIN));
    let fleet = fleet("", known, generation, now)?;
    let service = service(&fleet, known)?;
    let mut plan = planner::plan_failover_of_part(service, to, &Evidence::default(), &known.manifest)
        .map_err(|error| Refused::Unfit(error.to_string()))?;
    plan.warnings.extend(left_out(&known.manifest));
    Ok(plan)
}

/// Checks that an agent with this knowledge may carry out the order. `begun`: it has already started the order, and
/// knows its generation from that.
pub fn check(known: &Known, order: &Order, begun: bool, now: Timestamp) -> Result<(), Refused> {
    let plan = &order.plan;
    if plan.kind != PlanKind::Failover {
        return Err(Refused::NoFailover);
    }
    if order.made_at > now.plus(auth::SIGNER_SKEW_MAX) {
        return Err(Refused::OfTheFuture);
    }
    // An order that has begun is finished, regardless of its age.
    if now.since(order.made_at) > PLAN_AGE_MAX && !begun {
        return Err(Refused::TooOld(now.since(order.made_at)));
    }
    check_current(known, plan, begun)?;
    // An agent that has taken part may know the target as the active region by now.
    let known = &Known { active: plan.from.clone(), ..known.clone() };
    let fleet = fleet("", known, before(plan), now)?;
    match planner::is_genuine(service(&fleet, known)?, plan) {
        Ok(true) if plan.manifest_version == known.version => Ok(()),
        Ok(_) => Err(Refused::OtherPlan),
        Err(error) => Err(Refused::Unfit(error.to_string())),
    }
}

/// Checks that the plan started from the newest state that an agent knows. Every agent that takes part checks this, since
/// the one that the plan was made through may have missed a move.
pub fn check_current(known: &Known, plan: &Plan, begun: bool) -> Result<(), Refused> {
    check_generation(known.generation, plan, begun)?;
    if begun {
        return Ok(());
    }
    if known.active != plan.from {
        return Err(Refused::OtherActive { planned: plan.from.clone(), active: known.active.clone() });
    }
    if let Some(target) = known.moving_to.as_ref().filter(|target| **target != plan.to && **target != plan.from) {
        return Err(Refused::Moving(target.clone()));
    }
    let planned = Generation(before(plan).0.saturating_sub(GENERATION_MARGIN));
    if known.generation > planned {
        return Err(Refused::ChangedSince { planned, known: known.generation });
    }
    Ok(())
}

/// Checks that each region which the plan does not fence has an agent in `answering`, or is given up. The agents that answer
/// may all have missed a move to a silent region.
pub fn check_third_regions(manifest: &Manifest, order: &Order, answering: &BTreeSet<RegionId>) -> Result<(), Refused> {
    let is_unchecked = |region: &&RegionId| !answering.contains(region) && !order.given_up.contains(region);
    let silent = third_regions(manifest, &order.plan).find(is_unchecked);
    silent.map_or(Ok(()), |region| Err(Refused::SilentRegion(region.clone())))
}

/// Checks that an agent of `region`, with these signals of its own, sees no writer there that the order would leave open.
pub fn check_own_region(
    manifest: &Manifest,
    order: &Order,
    region: &RegionId,
    signals: &[Signal],
) -> Result<(), Refused> {
    let is_open = |fence: &Step| {
        let is_about = |signal: &&Signal| signal.service == manifest.service && signal.subject == drift::subject(fence);
        let mut readings = signals.iter().filter(is_about).map(|signal| &signal.reading);
        // The hook of a standby that has never served may be open on purpose.
        let counts = fence.action.system() != System::Hook || !order.given_up.contains(region);
        fence.action.role() == Role::Fence
            && counts
            && readings.any(|reading| matches!(reading, Reading::Fence { state: FenceState::Open, .. }))
    };
    let is_third = third_regions(manifest, &order.plan).any(|third| third == region);
    match is_third && drift::watched(manifest, region).iter().any(is_open) {
        true => Err(Refused::ThirdWriter(region.clone())),
        false => Ok(()),
    }
}

/// The regions that can be the only writer, apart from the two of the plan.
pub fn third_regions<'m>(manifest: &'m Manifest, plan: &'m Plan) -> impl Iterator<Item = &'m RegionId> {
    let regions = manifest.regions.keys().filter(|_| manifest.writer == WriterMode::Single);
    regions.filter(|region| **region != plan.from && **region != plan.to)
}

/// An order works once: its generation must be new to an agent, unless that agent has it from this order.
pub fn check_generation(known: Generation, plan: &Plan, begun: bool) -> Result<(), Refused> {
    if plan.generation < known || (plan.generation == known && !begun) {
        return Err(Refused::OldGeneration(plan.generation, known));
    }
    Ok(())
}

/// Approvals of two people for one order of this run: the evidence that its generation is not one agent's invention.
/// Expired ones count, since the order was given earlier. The caller has verified the signatures.
pub fn evidence(run: &RunId, approvals: &[Approval], keys: &BTreeMap<KeyId, EnrolledKey>) -> Option<Vec<Approval>> {
    let of_run = approvals.iter().filter(|approval| auth::is_emergency_subject(&approval.subject, run));
    let mut by_subject: BTreeMap<&str, BTreeMap<&str, &Approval>> = BTreeMap::new();
    for (approval, key) in of_run.filter_map(|approval| Some((approval, keys.get(&approval.key)?))) {
        by_subject.entry(&approval.subject).or_default().insert(&key.owner, approval);
    }
    let by_owner = by_subject.into_values().find(|by_owner| by_owner.len() >= auth::APPROVALS_NEEDED)?;
    Some(by_owner.into_values().take(auth::APPROVALS_NEEDED).cloned().collect())
}

/// The state in which the run is carried out. The same arguments give the same state.
pub fn begin(
    mesh: &str,
    known: &Known,
    order: &Order,
    agents: &BTreeMap<AgentId, RegionId>,
    keys: &BTreeMap<KeyId, EnrolledKey>,
    now: Timestamp,
) -> Result<Fleet, Refused> {
    let mut fleet = fleet(mesh, known, before(&order.plan), now)?;
    for (agent, region) in agents {
        let record = AgentRecord { region: region.clone(), registered_at: now, address: None, journal: None };
        fleet.agents.insert(agent.clone(), record);
    }
    fleet.keys.clone_from(keys);
    let start = Command::StartRun {
        plan: Box::new(order.plan.clone()),
        plan_hash: order.plan_hash,
        by: BY.to_owned(),
        cause: Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    give(&mut fleet, now, &start)?;
    Ok(fleet)
}

/// How long the old region may still write under a lease, counted from when renewals stopped.
pub fn leases_end_after(manifest: &Manifest) -> Duration {
    let fencing = &manifest.fence;
    if !fencing.is_leased() {
        return Duration::ZERO;
    }
    fencing.terms().waited_out().saturating_add(stretched(fencing.dead_man().unwrap_or_default()))
}

/// The order's signatures as the run takes them: consent to what the fence does not prove. Given once no lease can be alive.
pub fn consent(run: &Run, order: &Order, approvals: &[Approval], now: Timestamp) -> Vec<Command> {
    let subject = auth::loss_subject(&run.id, &run.plan_hash, &run.loss);
    let signed = order.subject().unwrap_or_default();
    let holds = |approval: &&Approval| approval.subject == signed && approval.expires_at > now;
    let is_new = |approval: &&Approval| !run.approvals.iter().any(|known| known.key == approval.key);
    let approve = |approval: &Approval| Command::Approve {
        run: run.id.clone(),
        approval: Approval { subject: subject.clone(), ..approval.clone() },
        by: BY.to_owned(),
    };
    if run.state.is_terminal() {
        Vec::new()
    } else {
        approvals.iter().filter(holds).filter(is_new).map(approve).collect()
    }
}

/// Retries the failed steps when a person submits the order again.
pub fn again(run: &Run) -> Option<Command> {
    let failed = matches!(&run.state, RunState::Held { need: Need::Decision { .. }, .. });
    failed.then(|| Command::Retry { run: run.id.clone(), by: BY.to_owned() })
}

fn before(plan: &Plan) -> Generation {
    Generation(plan.generation.0.saturating_sub(1))
}

fn service<'f>(fleet: &'f Fleet, known: &Known) -> Result<&'f Service, Refused> {
    let id = &known.manifest.service;
    fleet.services.get(id).ok_or_else(|| Refused::Unfit(format!("this agent does not know {id}")))
}

/// A mesh that has this service alone, `before` the generation of the run.
fn fleet(mesh: &str, known: &Known, before: Generation, now: Timestamp) -> Result<Fleet, Refused> {
    let intent = IntentSeq(INTENTS_FROM.0.saturating_add(now.as_millis()));
    let removed = Removed { version: known.version.saturating_sub(1), generation: before, intent };
    let mut fleet = Fleet { mesh: mesh.to_owned(), removed, ..Fleet::default() };
    let adopted = Command::ApplyManifest {
        manifest: Box::new(known.manifest.clone()),
        source: String::new(),
        by: BY.to_owned(),
        expected_version: 0,
    };
    give(&mut fleet, now, &adopted)?;
    let run = run_id(&known.manifest.service, before).map_err(|error| Refused::Unfit(error.to_string()))?;
    if let Some(service) = fleet.services.get_mut(&known.manifest.service) {
        service.manifest = carried_out(&known.manifest);
        service.active = known.active.clone();
        service.armed = true;
        if known.manifest.writer == WriterMode::Single {
            // Any of them may have been the writer once: its database must be a replica now.
            let of = |region: &RegionId| match *region == known.active {
                true => AuthorityState::Granted,
                false => AuthorityState::Closed { run: run.clone() },
            };
            let regions = known.manifest.regions.keys();
            let authority = regions.map(|region| (region.clone(), Authority { generation: before, state: of(region) }));
            service.authority = authority.collect();
        }
    }
    Ok(fleet)
}

fn give(fleet: &mut Fleet, now: Timestamp, command: &Command) -> Result<(), Refused> {
    match fleet.apply(now, command).reply {
        Reply::Refused(refusal) => Err(Refused::Unfit(refusal.message)),
        Reply::Ok | Reply::ManifestApplied { .. } | Reply::RunStarted { .. } | Reply::IntentOpened { .. } => Ok(()),
    }
}

/// The manifest without the parts that need coordinators.
fn carried_out(manifest: &Manifest) -> Manifest {
    let mut manifest = manifest.clone();
    manifest.safety.retain(|rule| !rule.rule.is_about_data());
    manifest.traffic.retain(|record| !follows_agents(record));
    manifest
}

fn left_out(manifest: &Manifest) -> Vec<String> {
    let names = manifest.traffic.iter().filter(|record| follows_agents(record));
    let mut left_out: Vec<String> = names
        .map(|record| {
            format!(
                "{} does not move: agents change its answer only if a leader tells them to. Point clients at the new \
                 region by other means, or restore the mesh from a backup",
                record.record
            )
        })
        .collect();
    let rules = manifest.safety.iter().filter(|rule| rule.rule.is_about_data());
    left_out.extend(
        rules.map(|rule| format!("safety rule {} is not checked: only a leader has the measurements", rule.name)),
    );
    left_out
}

#[cfg(test)]
mod tests;
