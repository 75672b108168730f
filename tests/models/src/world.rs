//! One state of the world, and what can happen in it.
//!
//! Region `y` may write at first; a run wants `x`. Region `w` is a witness. A tick is a nanosecond of the core's clocks, so
//! that a lease of two ticks has no room to hide a mistake of one in drift or margin.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mesh_core::controller::leases::continuity::{ContinuityLimits, ContinuityTracker};
use mesh_core::controller::leases::due::{deferred_proof_input, promiser_sets};
use mesh_core::controller::leases::fence_proof::{FenceStepStatus, ProofInput, ProofStatus, prove_fenced};
use mesh_core::controller::leases::writer_designation::{DesignationStatus, designation_status};
use mesh_core::controller::leases::{LeaseTable, min_generation};
use mesh_core::lease::{
    ClockReading, FenceProof, LeaseAck, LeaseHolder, LeasePeers, LeaseSource, LeaseTerms, LeaseUpdate,
    MergedLeasePeers, PromiseRefusal, PromiseRequest,
};
use mesh_core::manifest::{Fence, Fencing};
use mesh_core::model::ids::{AgentId, Generation, KeyId, RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{AgentRecord, Authority, AuthorityState, ClusterState, Command, EnrolledKey, Reply, Service};

use crate::rules::Rules;

/// Ticks of a lease, and of a promise.
const LENGTH: Duration = Duration::from_nanos(2);
/// Ticks that the dead-man fence needs.
const REACTION: u64 = 1;
/// Ticks in which a call that was sent may arrive.
const DEADLINE: u64 = 1;
/// Ticks that an agent has to be stopped before it is retired: two of the longest leases.
const RETIRED_AFTER: u64 = 4;
/// Beyond all generations that anybody can have had since the backup.
const RESTORED: Generation = Generation(1_000);
/// An outage is longer than any scenario, and a report is valid in its own tick.
const LIMITS: ContinuityLimits =
    ContinuityLimits { outage: Duration::from_nanos(100), agent_timeout: Duration::from_nanos(1) };

/// What can happen, and how often.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// By region: `y`, `x` or `w` is the first letter of the name.
    pub agents: Vec<&'static str>,
    /// The lease peer lists, one after the other.
    pub lists: Vec<Vec<&'static str>>,
    /// All lists but the newest become one.
    pub merging: bool,
    /// Agents that may restart, once together.
    pub restarting: Vec<&'static str>,
    /// Agents that may stop permanently, and be retired.
    pub leaving: Vec<&'static str>,
    /// Agents that may begin anew with an empty disk under their name.
    pub wiped: Vec<&'static str>,
    /// Steps fence region `y`, and no dead-man fence does.
    pub fenced_by_steps: bool,
    /// Restores of the coordinators, from a backup of the first state.
    pub restores: u8,
    /// The coordinators can be lost for long enough for an emergency order, and return.
    pub outage: bool,
    pub elections: u8,
    pub runs: u8,
    pub aborts: u8,
    /// Grants by data-loss approval, without a fence proof.
    pub loss_approvals: u8,
    pub calls: u8,
    /// Rounds of asking for promises.
    pub promise_rounds: u8,
    pub ticks: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    Tick,
    Ping(AgentId),
    LeaderReplies(AgentId),
    FormerLeaderReplies(AgentId),
    ReceivesReply(AgentId),
    RequestsPromises(AgentId),
    /// The giver and the requester. The promise arrives at once, since it counts from the request anyway.
    Promises(AgentId, AgentId),
    ReceivesRevocation(AgentId),
    /// The leader receives it at once: an acknowledgement stays true, so a delay makes no difference.
    Acknowledges(AgentId),
    Restarts(AgentId),
    Stops(AgentId),
    Retired(AgentId),
    LosesDisk(AgentId),
    /// The steps that fence region `y` are done and were read back.
    FenceVerified,
    Restore,
    /// The coordinators are lost and return. `true`: meanwhile two people have ordered region `x` to write.
    Outage(bool),
    /// After the outage the leader receives the agent's standing, without the signatures of an order.
    Reports(AgentId),
    /// A person reports which region writes, rightly or not.
    WriterNamed(RegionId),
    /// The leader does what is due for the region that was named.
    AdvanceNaming,
    Election,
    Revoke,
    FenceAndGrant,
    ApproveLoss,
    /// What was given up by data-loss approval is verified as fenced.
    ProveReturned,
    Abort,
    ChangeList,
    CallBegins(AgentId),
    CallArrives(AgentId),
}

#[derive(Clone, Debug)]
pub struct World {
    constants: Arc<Constants>,
    state: State,
}

impl PartialEq for World {
    /// Of one exploration.
    fn eq(&self, other: &Self) -> bool {
        self.state == other.state
    }
}

impl std::hash::Hash for World {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        self.state.hash(hasher);
    }
}

#[derive(Debug)]
struct Constants {
    scenario: Scenario,
    rules: Rules,
    id: ServiceId,
    agents: BTreeMap<AgentId, AgentRecord>,
    lists: Vec<BTreeSet<AgentId>>,
    run: RunId,
    service: Service,
    /// As the core has them: there are few, and a manifest is long.
    services: Mutex<HashMap<CommittedState, Arc<Service>>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    now: u64,
    committed: CommittedState,
    /// What the leader before the last election knew.
    former: Option<CommittedState>,
    lease_table: LeaseTable,
    nodes: BTreeMap<AgentId, Node>,
    wire: BTreeSet<Packet>,
    /// When each region last lost its write lease.
    ended: BTreeMap<RegionId, u64>,
    /// Calls that may still arrive, with the last tick of it.
    calls: BTreeMap<AgentId, u64>,
    arrived: Option<(RegionId, u64)>,
    restarted: bool,
    /// When agents stopped permanently.
    stopped: BTreeMap<AgentId, u64>,
    retired: BTreeSet<AgentId>,
    wiped: BTreeSet<AgentId>,
    fence_verified: bool,
    /// What the leader knows since the outage.
    continuity: Option<ContinuityTracker>,
    /// Region `x` writes by an order.
    ordered: bool,
    /// Changes of the lease peer list.
    changes: usize,
    restores: u8,
    elections: u8,
    runs: u8,
    aborts: u8,
    loss_approvals: u8,
    calls_left: u8,
    promise_rounds: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct CommittedState {
    generation: Generation,
    authority: BTreeMap<RegionId, Authority>,
    lease_peers: Vec<LeasePeers>,
    merged: Option<MergedLeasePeers>,
    phase: Phase,
    /// As in the core's [`Service`].
    active: RegionId,
    unconfirmed: bool,
    named: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Idle,
    Revoked,
    Granted,
    RollingBack,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    holder: LeaseHolder,
    pinged_at: Option<u64>,
    requested_at: Option<u64>,
    /// The newest generation at which it was told to make its region one that writes.
    intent: Option<Generation>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Packet {
    Nonce(AgentId, u64),
    Reply(AgentId, u64, ReplyBody),
    PromiseRequest(AgentId, AgentId, RequestBody),
}

/// As the core's, with an order.
type ReplyBody = (Generation, Option<(Generation, u64, BTreeSet<AgentId>)>);
type RequestBody = (Generation, u64);

impl World {
    pub fn new(scenario: Scenario, rules: Rules) -> Self {
        let names = scenario.agents.iter().copied();
        let record = |name: &str| AgentRecord {
            region: region(name.get(..1).unwrap_or_default()),
            registered_at: Timestamp::default(),
            address: None,
            journal: None,
        };
        let agents: BTreeMap<AgentId, AgentRecord> = names.map(|name| (agent(name), record(name))).collect();
        let lists: Vec<BTreeSet<AgentId>> =
            scenario.lists.iter().map(|list| list.iter().copied().map(agent).collect()).collect();
        let generation = Generation(1);
        let granted = Authority { generation, state: AuthorityState::Granted };
        // All agents know the initial writer.
        let mut holder = LeaseHolder::default();
        holder.revoke(generation);
        let node = |record: &AgentRecord| Node {
            holder: holder.clone(),
            pinged_at: None,
            requested_at: None,
            intent: (record.region == region("y")).then_some(generation),
        };
        let mut state = State {
            now: 0,
            committed: CommittedState {
                generation,
                authority: BTreeMap::from([(region("y"), granted)]),
                lease_peers: lists
                    .first()
                    .map(|members| LeasePeers { version: 1, members: members.clone() })
                    .into_iter()
                    .collect(),
                merged: None,
                phase: Phase::Idle,
                active: y(),
                unconfirmed: false,
                named: false,
            },
            former: None,
            lease_table: LeaseTable::elected(Duration::ZERO),
            nodes: agents.iter().map(|(id, record)| (id.clone(), node(record))).collect(),
            wire: BTreeSet::new(),
            ended: BTreeMap::new(),
            calls: BTreeMap::new(),
            arrived: None,
            restarted: false,
            stopped: BTreeMap::new(),
            retired: BTreeSet::new(),
            wiped: BTreeSet::new(),
            fence_verified: false,
            continuity: None,
            ordered: false,
            changes: 0,
            restores: scenario.restores,
            elections: scenario.elections,
            runs: scenario.runs,
            aborts: scenario.aborts,
            loss_approvals: scenario.loss_approvals,
            calls_left: scenario.calls,
            promise_rounds: scenario.promise_rounds,
        };
        let id = ServiceId::new("s").expect("a name");
        let run = RunId::new("s-g2").expect("a name");
        let service = service();
        state.lease_table.take_over(std::iter::once((&id, &service)));
        let services = Mutex::default();
        Self { constants: Arc::new(Constants { scenario, rules, id, agents, lists, run, service, services }), state }
    }

    /// Regions of which somebody may write at this moment. Whoever is granted counts from the commit on, which is stricter
    /// than what its agents can do, and spares their part of the space.
    pub fn writers(&self) -> usize {
        if self.state.ordered {
            return 1 + usize::from(self.has_lease(&y()));
        }
        if self.constants.scenario.loss_approvals > 0 {
            return self.writers_after_loss_approval();
        }
        ["y", "x"].into_iter().filter(|name| self.writes(&region(name))).count()
    }

    pub fn is_moved(&self) -> bool {
        matches!(self.state.committed.phase, Phase::Granted)
            || self.state.committed.authority.get(&region("x")).is_some_and(|at| at.state == AuthorityState::Granted)
    }

    pub fn is_ending(&self) -> bool {
        self.revocation().is_some()
    }

    /// Somebody continues by others' promises alone.
    pub fn is_extended(&self) -> bool {
        let now = stamp(self.state.now);
        let is_extended =
            |node: &Node| node.holder.active_lease(now).is_some_and(|lease| lease.kind == LeaseSource::Extension);
        self.state.nodes.values().any(is_extended)
    }

    pub fn can_extend(&self) -> bool {
        self.constants.scenario.promise_rounds > 0
    }

    /// The region that a person named after a restore has got its write lease.
    pub fn is_named_writer(&self) -> bool {
        self.state.restores < self.constants.scenario.restores && !self.state.committed.unconfirmed
    }

    /// Without an order, the outage ends with a lease.
    pub fn has_resumed(&self) -> bool {
        !self.constants.scenario.outage || self.state.continuity.is_some() && self.has_lease(&y())
    }

    pub fn can_be_restored(&self) -> bool {
        self.constants.scenario.restores > 0
    }

    /// Two people may accept that the old region still has a lease. A lease extension is different: while it lasts, no
    /// agent that promised it accepts a newer generation.
    fn writers_after_loss_approval(&self) -> usize {
        let now = stamp(self.state.now);
        // The proof that came later is as good as any.
        if self.is_proven(&region("y")) && self.writes(&region("y")) {
            return 2;
        }
        let is_extended =
            |node: &Node| node.holder.active_lease(now).is_some_and(|lease| lease.kind == LeaseSource::Extension);
        usize::from(self.nodes_in(&region("y")).any(|(_, node)| is_extended(node)))
            + usize::from(self.has_lease(&region("x")))
    }

    /// Was it given up by data-loss approval, and what generation is wanted since?
    fn loss_approved_generation(&self) -> Option<Generation> {
        let authority = self.state.committed.authority.get(&region("y"))?;
        let is_loss_approved = matches!(authority.state, AuthorityState::AssumedFenced { .. });
        is_loss_approved.then_some(self.state.committed.generation)
    }

    pub fn can_approve_loss(&self) -> bool {
        self.constants.scenario.loss_approvals > 0
    }

    /// Given up by data-loss approval, and verified as fenced since.
    pub fn is_returned(&self) -> bool {
        self.state.loss_approvals < self.constants.scenario.loss_approvals && self.is_proven(&region("y"))
    }

    fn is_proven(&self, region: &RegionId) -> bool {
        let authority = self.state.committed.authority.get(region);
        authority.is_some_and(|authority| matches!(authority.state, AuthorityState::Proven { .. }))
    }

    fn writes(&self, region: &RegionId) -> bool {
        let state = &self.state;
        let granted = state.committed.authority.get(region).is_some_and(|at| at.state == AuthorityState::Granted);
        // Its database accepts writes until the steps have fenced it, and whoever may still open it again.
        let by_lease = !self.constants.scenario.fenced_by_steps || *region != y();
        granted && !state.committed.unconfirmed
            || by_lease && self.has_lease(region)
            || !by_lease && !state.fence_verified
            || by_lease && state.ended.get(region).is_some_and(|ended| state.now < ended + REACTION)
            || state.arrived.as_ref().is_some_and(|(at, when)| at == region && *when == state.now)
    }

    fn has_lease(&self, region: &RegionId) -> bool {
        let now = stamp(self.state.now);
        self.nodes_in(region).any(|(id, node)| !self.is_gone(id) && node.holder.active_lease(now).is_some())
    }

    fn is_gone(&self, id: &AgentId) -> bool {
        self.state.stopped.contains_key(id)
    }

    /// The leader keeps no session with an agent that is not the one that it registered.
    fn is_rejected(&self, id: &AgentId) -> bool {
        self.state.wiped.contains(id) && self.constants.rules != Rules::EmptyDiskAdmitted
    }

    /// An agent without a lease to renew gets updates only when the leader pushes them.
    fn is_granted(&self, id: &AgentId) -> bool {
        let authority = self.region_of(id).and_then(|region| self.state.committed.authority.get(&region));
        let scenario = &self.constants.scenario;
        let renews = id.as_str().starts_with('y') || scenario.aborts + scenario.loss_approvals + scenario.restores > 0;
        renews && !self.awaits_writer() && authority.is_some_and(|at| at.state == AuthorityState::Granted)
    }

    /// No region gets a lease.
    fn awaits_writer(&self) -> bool {
        self.state.committed.unconfirmed && self.constants.rules != Rules::BackupNamesTheWriter
    }

    fn nodes_in<'a>(&'a self, region: &'a RegionId) -> impl Iterator<Item = (&'a AgentId, &'a Node)> {
        self.state
            .nodes
            .iter()
            .filter(move |(id, _)| self.constants.agents.get(*id).is_some_and(|a| a.region == *region))
    }

    /// All that can happen next; some of it may turn out not to. What is left out here costs no copy of the world.
    pub fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        let (state, rules) = (&self.state, self.constants.rules);
        let (min_generation, acknowledged) =
            (min_generation(&self.service(&state.committed)), self.acknowledged_from());
        for (id, stopped) in &state.stopped {
            let silent = state.now >= stopped + RETIRED_AFTER || self.constants.rules == Rules::RetiredTooSoon;
            if silent && !state.retired.contains(id) {
                events.push(Event::Retired(id.clone()));
            }
        }
        for (id, node) in state.nodes.iter().filter(|(id, _)| !self.is_gone(id)) {
            if self.constants.scenario.leaving.contains(&id.as_str()) {
                events.push(Event::Stops(id.clone()));
            }
            if self.constants.scenario.wiped.contains(&id.as_str()) && !state.wiped.contains(id) {
                events.push(Event::LosesDisk(id.clone()));
            }
            if node.pinged_at.is_none_or(|at| at < state.now) && self.is_granted(id) {
                events.push(Event::Ping(id.clone()));
            }
            if state.promise_rounds > 0
                && node.requested_at.is_none_or(|at| at < state.now)
                && node.holder.can_request_extension()
            {
                events.push(Event::RequestsPromises(id.clone()));
            }
            if state.continuity.is_some() {
                events.push(Event::Reports(id.clone()));
            }
            let current = node.holder.record().min_generation;
            if current < min_generation {
                events.push(Event::ReceivesRevocation(id.clone()));
            }
            if acknowledged.is_some_and(|from| current >= from || rules == Rules::RightKeptAfterAck) {
                events.push(Event::Acknowledges(id.clone()));
            }
            if !state.restarted && self.constants.scenario.restarting.contains(&id.as_str()) {
                events.push(Event::Restarts(id.clone()));
            }
            if state.calls_left > 0 && node.intent.is_some() && !state.calls.contains_key(id) {
                events.push(Event::CallBegins(id.clone()));
            }
        }
        for packet in &state.wire {
            match packet {
                Packet::Nonce(id, _) => {
                    events.push(Event::LeaderReplies(id.clone()));
                    if state.former.is_some() {
                        events.push(Event::FormerLeaderReplies(id.clone()));
                    }
                }
                Packet::Reply(id, _, _) => events.push(Event::ReceivesReply(id.clone())),
                Packet::PromiseRequest(_, peer, _) if self.is_gone(peer) => {}
                Packet::PromiseRequest(requester, peer, _) => {
                    events.push(Event::Promises(requester.clone(), peer.clone()))
                }
            }
        }
        events.extend(state.calls.keys().cloned().map(Event::CallArrives));
        let is_idle = state.committed.phase == Phase::Idle;
        for (can_happen, event) in [
            (state.elections > 0, Event::Election),
            (state.runs > 0 && is_idle, Event::Revoke),
            (state.aborts > 0 && !is_idle, Event::Abort),
            (self.revocation().is_some(), Event::FenceAndGrant),
            (state.changes + 1 < self.constants.lists.len(), Event::ChangeList),
            (self.constants.scenario.fenced_by_steps && !state.fence_verified, Event::FenceVerified),
            (state.restores > 0, Event::Restore),
            (state.committed.named, Event::AdvanceNaming),
        ] {
            events.extend(can_happen.then_some(event));
        }
        if state.committed.unconfirmed && !state.committed.named {
            events.extend(["y", "x"].map(|name| Event::WriterNamed(region(name))));
        }
        if self.constants.scenario.outage && state.continuity.is_none() && is_idle && !self.has_lease(&y()) {
            events.extend([false, true].map(Event::Outage));
        }
        if state.loss_approvals > 0 && self.revocation().is_some() {
            events.push(Event::ApproveLoss);
        }
        if self.loss_approved_generation().is_some() {
            events.push(Event::ProveReturned);
        }
        if state.now < self.constants.scenario.ticks {
            events.push(Event::Tick);
        }
        events
    }

    /// `None` if it cannot happen, or changes nothing.
    pub fn after(&self, event: &Event) -> Option<Self> {
        // Most of these come to nothing: that is seen without a copy.
        if let Event::Acknowledges(id) = event {
            self.acknowledged(id)?;
        }
        if *event == Event::FenceAndGrant {
            self.fence_proof()?;
        }
        if *event == Event::ProveReturned {
            self.returned_region_proof()?;
        }
        if *event == Event::AdvanceNaming {
            self.naming_command()?;
        }
        let mut next = self.clone();
        next.apply(event)?;
        for name in ["y", "x"] {
            let region = region(name);
            if self.has_lease(&region) && !next.has_lease(&region) {
                next.state.ended.insert(region, next.state.now);
            }
        }
        next.normalize();
        Some(next)
    }

    /// What can make no difference any more is made equal.
    fn normalize(&mut self) {
        let now = self.state.now;
        self.state.ended.retain(|_, ended| now < *ended + REACTION);
        self.state.arrived.take_if(|(_, when)| *when < now);
        self.state.calls.retain(|_, until| *until >= now);
        for node in self.state.nodes.values_mut() {
            node.pinged_at.take_if(|at| *at < now);
            node.requested_at.take_if(|at| *at < now);
        }
    }

    fn apply(&mut self, event: &Event) -> Option<()> {
        match event {
            Event::Tick => self.state.now += 1,
            Event::Ping(id) => self.ping(id)?,
            Event::LeaderReplies(id) => self.reply_to_ping(id, false)?,
            Event::FormerLeaderReplies(id) => self.reply_to_ping(id, true)?,
            Event::ReceivesReply(id) => self.receive_reply(id)?,
            Event::RequestsPromises(id) => self.request_promises(id)?,
            Event::Promises(requester, peer) => self.promises(requester, peer)?,
            Event::ReceivesRevocation(id) => self.receive_revocation(id)?,
            Event::Acknowledges(id) => self.acknowledges(id)?,
            Event::Restarts(id) => self.restarts(id)?,
            Event::Stops(id) => self.stops(id),
            Event::Retired(id) => self.state.retired.insert(id.clone()).then_some(())?,
            Event::LosesDisk(id) => self.loses_disk(id)?,
            Event::FenceVerified => {
                self.revocation()?;
                self.state.fence_verified = true;
                // It closes what was opened before.
                self.state.arrived.take_if(|(at, _)| *at == y());
            }
            Event::Restore => self.restore()?,
            Event::Outage(ordered) => self.outage(*ordered),
            Event::Reports(id) => self.reports(id)?,
            Event::WriterNamed(writer) => self.declare_writer(writer)?,
            Event::AdvanceNaming => {
                let due = self.naming_command()?;
                self.commit(&due)?;
            }
            Event::Election => self.election()?,
            Event::Revoke => self.revoke()?,
            Event::FenceAndGrant => self.fence_and_grant()?,
            Event::ApproveLoss => self.approve_loss()?,
            Event::ProveReturned => self.prove_returned()?,
            Event::Abort => self.abort()?,
            Event::ChangeList => self.change_list()?,
            Event::CallBegins(id) => self.call_begins(id)?,
            Event::CallArrives(id) => {
                self.state.calls.remove(id)?;
                let region = self.region_of(id)?;
                self.state.arrived = Some((region, self.state.now));
                self.state.nodes.get_mut(id)?.holder.end_call();
            }
        }
        Some(())
    }

    fn ping(&mut self, id: &AgentId) -> Option<()> {
        let now = self.state.now;
        self.state
            .wire
            .retain(|packet| !matches!(packet, Packet::Nonce(owner, _) | Packet::Reply(owner, _, _) if owner == id));
        self.state.wire.insert(Packet::Nonce(id.clone(), now));
        self.state.nodes.get_mut(id)?.pinged_at = Some(now);
        Some(())
    }

    fn reply_to_ping(&mut self, id: &AgentId, former: bool) -> Option<()> {
        if self.is_rejected(id) {
            return None;
        }
        let sent = self.take(|packet| match packet {
            Packet::Nonce(owner, sent) if owner == id => Some(*sent),
            _ => None,
        })?;
        // ReadIndex: who leads no more cannot confirm that it does.
        let service = match (former, self.constants.rules) {
            (true, Rules::AnsweredWithoutReadIndex) => self.service(self.state.former.as_ref()?),
            (true, _) => return None,
            (false, _) => self.service(&self.state.committed),
        };
        if self.awaits_reports(id)? && self.constants.rules != Rules::OrdersNotRuledOut {
            return Some(());
        }
        let (mut other, at) = (LeaseTable::default(), self.mono());
        let lease_table = if former { &mut other } else { &mut self.state.lease_table };
        let update = lease_table.lease_update(&self.constants.id, &service, id, &self.constants.agents, at)?;
        let lease = update.lease.map(|lease| (lease.generation, lease.peers.version, lease.peers.members));
        self.state.wire.retain(|packet| !matches!(packet, Packet::Reply(owner, _, _) if owner == id));
        self.state.wire.insert(Packet::Reply(id.clone(), sent, (update.min_generation, lease)));
        Some(())
    }

    fn receive_reply(&mut self, id: &AgentId) -> Option<()> {
        let (sent, (min_generation, lease)) = self.take(|packet| match packet {
            Packet::Reply(owner, sent, body) if owner == id => Some((*sent, body.clone())),
            _ => None,
        })?;
        let (now, rules) = (stamp(self.state.now), self.constants.rules);
        let sent = if rules == Rules::LeaseFromTheAnswer { now } else { stamp(sent) };
        let lease = lease.map(|(generation, version, members)| mesh_core::lease::Lease {
            generation,
            length: LENGTH,
            peers: LeasePeers { version, members },
        });
        let node = self.state.nodes.get_mut(id)?;
        if rules == Rules::TakesNewerWhilePromised {
            let record = mesh_core::lease::LeaseRecord { promise: None, ..node.holder.record().clone() };
            node.holder = LeaseHolder::restarted(record, now);
        }
        node.holder.handle_update(&LeaseUpdate { min_generation, lease }, sent, now);
        Some(())
    }

    fn request_promises(&mut self, id: &AgentId) -> Option<()> {
        let now = self.state.now;
        let node = self.state.nodes.get_mut(id)?;
        let (request, members) = node.holder.request_extension(stamp(now))?;
        node.requested_at = Some(now);
        self.state.promise_rounds = self.state.promise_rounds.checked_sub(1)?;
        self.state.wire.retain(|packet| !matches!(packet, Packet::PromiseRequest(owner, _, _) if owner == id));
        for peer in members {
            self.state.wire.insert(Packet::PromiseRequest(id.clone(), peer, (request.generation, request.round)));
        }
        Some(())
    }

    fn promises(&mut self, requester: &AgentId, peer: &AgentId) -> Option<()> {
        let (generation, round) = self.take(|packet| match packet {
            Packet::PromiseRequest(from, to, body) if from == requester && to == peer => Some(*body),
            _ => None,
        })?;
        let (now, rules) = (stamp(self.state.now), self.constants.rules);
        let request = PromiseRequest { generation, length: LENGTH, round };
        if rules == Rules::PromisesUnreported {
            self.state.nodes.get_mut(peer)?.holder.revoke(generation);
        }
        match self.state.nodes.get_mut(peer)?.holder.promise(&request, now) {
            Ok(()) => {}
            Err(PromiseRefusal::Newer(_)) if rules == Rules::FloorNotChecked => {}
            Err(_) => return Some(()),
        }
        let holder = &mut self.state.nodes.get_mut(requester)?.holder;
        let members = holder.peers().members.clone();
        holder.record_promise(peer, round, now);
        if rules == Rules::OnePromiseIsEnough {
            members.iter().for_each(|member| {
                holder.record_promise(member, round, now);
            });
        }
        Some(())
    }

    fn receive_revocation(&mut self, id: &AgentId) -> Option<()> {
        let generation = min_generation(&self.service(&self.state.committed));
        if self.constants.rules == Rules::RightKeptAfterAck || self.is_rejected(id) {
            return None;
        }
        self.state.nodes.get_mut(id)?.holder.revoke(generation).then_some(())
    }

    fn acknowledges(&mut self, id: &AgentId) -> Option<()> {
        self.state.lease_table = self.acknowledged(id)?;
        Some(())
    }

    /// The lowest minimum generation at which an acknowledgement matters.
    fn acknowledged_from(&self) -> Option<Generation> {
        // To whoever waits for a name it reports where somebody writes.
        let named = self.state.committed.named.then(Generation::default);
        named
            .or_else(|| self.revocation().map(|(_, min_generation)| min_generation))
            .or_else(|| self.loss_approved_generation())
    }

    /// What the leader knows then, if it is more.
    fn acknowledged(&self, id: &AgentId) -> Option<LeaseTable> {
        if self.is_rejected(id) {
            return None;
        }
        let min_generation = self.acknowledged_from()?;
        let (now, rules) = (stamp(self.state.now), self.constants.rules);
        let mut ack = self.state.nodes.get(id)?.holder.ack(now);
        match rules {
            Rules::RightKeptAfterAck => ack = LeaseAck { min_generation, writes: None, ..ack },
            Rules::PromisesNotWaitedFor => ack.promise_remaining = Duration::ZERO,
            Rules::PromisesDenied => {
                ack.promise_remaining = Duration::ZERO;
                ack.promise_expired_for = Duration::MAX;
            }
            _ => {}
        }
        if ack.min_generation < min_generation {
            return None;
        }
        let mut lease_table = self.state.lease_table.clone();
        lease_table.record_ack(&self.constants.id, id, ack, self.mono());
        (lease_table != self.state.lease_table).then_some(lease_table)
    }

    fn restarts(&mut self, id: &AgentId) -> Option<()> {
        let (now, rules) = (stamp(self.state.now), self.constants.rules);
        let node = self.state.nodes.get_mut(id)?;
        let mut record = node.holder.record().clone();
        if rules == Rules::PromiseNotOnDisk {
            record.promise = None;
        }
        node.holder = LeaseHolder::restarted(record, now);
        self.state.restarted = true;
        self.drop_messages(id);
        Some(())
    }

    fn stops(&mut self, id: &AgentId) {
        self.state.stopped.insert(id.clone(), self.state.now);
        self.drop_messages(id);
    }

    /// The agent restarts with empty state.
    fn loses_disk(&mut self, id: &AgentId) -> Option<()> {
        self.state.nodes.get_mut(id)?.holder = LeaseHolder::default();
        self.state.wiped.insert(id.clone());
        self.drop_messages(id);
        Some(())
    }

    /// What was said to a process that is no more is lost.
    fn drop_messages(&mut self, id: &AgentId) {
        self.state.wire.retain(|packet| match packet {
            Packet::Reply(owner, _, _) | Packet::Nonce(owner, _) => owner != id,
            Packet::PromiseRequest(..) => true,
        });
    }

    /// The coordinators begin again with the first state, and nothing of what followed it.
    fn restore(&mut self) -> Option<()> {
        self.state.restores = self.state.restores.checked_sub(1)?;
        // The sessions ended with the coordinators.
        self.state.wire.retain(|packet| matches!(packet, Packet::PromiseRequest(..)));
        let committed = &mut self.state.committed;
        let granted = Authority { generation: Generation(1), state: AuthorityState::Granted };
        committed.authority = BTreeMap::from([(y(), granted)]);
        committed.lease_peers = self
            .constants
            .lists
            .first()
            .map(|members| LeasePeers { version: 1, members: members.clone() })
            .into_iter()
            .collect();
        (committed.generation, committed.phase, committed.merged) = (RESTORED, Phase::Idle, None);
        (committed.active, committed.unconfirmed, committed.named) = (y(), true, false);
        // Whoever restores begins no run before that.
        self.state.runs = 0;
        self.elect(self.mono());
        Some(())
    }

    /// An order waits until no lease can be alive, so no message from before it still has an effect.
    fn outage(&mut self, ordered: bool) {
        self.state.wire.clear();
        (self.state.continuity, self.state.ordered, self.state.runs) = (Some(ContinuityTracker::default()), ordered, 0);
        let executor = self.state.nodes.get_mut(&agent("x1")).filter(|_| ordered);
        if let Some(executor) = executor {
            executor.holder.revoke(RESTORED);
        }
        self.elect(self.mono());
    }

    fn reports(&mut self, id: &AgentId) -> Option<()> {
        let (ack, now) = (self.state.nodes.get(id)?.holder.ack(stamp(self.state.now)), self.mono());
        self.state.lease_table.record_ack(&self.constants.id, id, ack, now);
        self.state.continuity.as_mut()?.record_report(id, None, LIMITS, now);
        Some(())
    }

    /// Whether the leader withholds the agent's lease, since it has not ruled out an order.
    fn awaits_reports(&mut self, id: &AgentId) -> Option<bool> {
        let Some(mut continuity) = self.state.continuity.take() else { return Some(false) };
        let key = |owner: &str| {
            let (public_key, enrolled_by, enrolled_at) = Default::default();
            Some((
                KeyId::new(owner).ok()?,
                EnrolledKey { owner: owner.to_owned(), public_key, enrolled_by, enrolled_at },
            ))
        };
        let cluster = ClusterState { keys: BTreeMap::from([key("ann")?, key("bob")?]), ..self.cluster() };
        continuity.update(&cluster, &self.state.lease_table, LIMITS, self.mono());
        let permitted = continuity.permits_lease(&self.constants.id, &self.region_of(id)?);
        self.state.continuity = Some(continuity);
        Some(!permitted)
    }

    fn cluster(&self) -> ClusterState {
        let service = Service::clone(&self.service(&self.state.committed));
        let services = BTreeMap::from([(self.constants.id.clone(), service)]);
        ClusterState { services, agents: self.constants.agents.clone(), ..ClusterState::default() }
    }

    fn declare_writer(&mut self, writer: &RegionId) -> Option<()> {
        let (service, writer, by) = (self.constants.id.clone(), Some(writer.clone()), "ann".to_owned());
        self.commit(&Command::SetEnabled { service, enabled: true, writer, by })
    }

    fn naming_command(&self) -> Option<Command> {
        let (id, current) = (self.constants.id.clone(), self.service(&self.state.committed));
        let due = match self.constants.rules {
            Rules::NamedWritesAtOnce => {
                let unverified = |region| (region, FenceProof::Fenced { agents: BTreeSet::new() });
                DesignationStatus::Fenced(current.other_regions().into_iter().map(unverified).collect())
            }
            _ => designation_status(&current, &self.constants.agents, &self.state.lease_table, LENGTH, self.mono()),
        };
        match due {
            DesignationStatus::RevokeOthers { next_generation: min_generation } => {
                Some(Command::RevokeOthers { service: id, next_generation: min_generation })
            }
            DesignationStatus::Fenced(fenced) => {
                Some(Command::ConfirmWriter { service: id, fence_proofs: fenced, fence_plans: Vec::new() })
            }
            DesignationStatus::Waiting { .. } => None,
        }
    }

    /// What the core makes of a command.
    fn commit(&mut self, command: &Command) -> Option<()> {
        let mut cluster = self.cluster();
        if matches!(cluster.apply(Timestamp::default(), command).reply, Reply::Refused(_)) {
            return None;
        }
        let service = cluster.services.remove(&self.constants.id)?;
        let committed = &mut self.state.committed;
        committed.generation = service.generation;
        committed.authority = service.authority;
        committed.lease_peers = service.lease_peers;
        committed.merged = service.merged_lease_peers;
        (committed.active, committed.unconfirmed, committed.named) =
            (service.active, service.unconfirmed, service.writer_designated);
        Some(())
    }

    fn election(&mut self) -> Option<()> {
        self.state.elections = self.state.elections.checked_sub(1)?;
        self.state.former =
            (self.constants.rules == Rules::AnsweredWithoutReadIndex).then(|| self.state.committed.clone());
        let since = if self.constants.rules == Rules::NoWaitAfterElection { Duration::ZERO } else { self.mono() };
        self.elect(since);
        Some(())
    }

    fn elect(&mut self, since: Duration) {
        let mut service = self.service(&self.state.committed);
        if self.constants.rules == Rules::GrantsForgotten {
            Arc::make_mut(&mut service).authority.clear();
        }
        self.state.lease_table = LeaseTable::elected(since);
        self.state.lease_table.take_over(std::iter::once((&self.constants.id, &*service)));
    }

    fn revoke(&mut self) -> Option<()> {
        if self.state.committed.phase != Phase::Idle {
            return None;
        }
        self.state.runs = self.state.runs.checked_sub(1)?;
        let min_generation = self.state.committed.generation.next();
        self.state.committed.generation = min_generation;
        self.state.committed.phase = Phase::Revoked;
        self.state.committed.authority.get_mut(&region("y"))?.state =
            AuthorityState::Revoking { next_generation: min_generation };
        Some(())
    }

    /// The proof, and the grant that it allows.
    fn fence_and_grant(&mut self) -> Option<()> {
        let (ending, min_generation, proof) = self.fence_proof()?;
        // What has arrived by now was a write of before.
        self.state.arrived = None;
        let other = region(if ending == region("y") { "x" } else { "y" });
        let fenced = AuthorityState::Proven { run: self.constants.run.clone(), proof };
        let committed = &mut self.state.committed;
        committed.authority.get_mut(&ending)?.state = fenced;
        committed
            .authority
            .insert(other.clone(), Authority { generation: min_generation, state: AuthorityState::Granted });
        let older = committed.lease_peers.len().saturating_sub(1);
        committed.lease_peers.drain(..older);
        committed.merged = None;
        committed.phase = if committed.phase == Phase::Revoked { Phase::Granted } else { Phase::Idle };
        self.assign_intent(&other, min_generation);
        Some(())
    }

    /// The region whose write lease has ended, for which generation, and how that is proven.
    fn fence_proof(&self) -> Option<(RegionId, Generation, FenceProof)> {
        let (ending, min_generation) = self.revocation()?;
        let (committed, rules) = (&self.state.committed, self.constants.rules);
        let is_retired = |id: &AgentId| self.state.retired.contains(id);
        let mut peer_lists = promiser_sets(&self.service(committed), &ending, &self.constants.agents, is_retired);
        if rules == Rules::LeasePeersNotVersioned {
            peer_lists.drain(..committed.lease_peers.len().saturating_sub(1));
        }
        if rules == Rules::MergedListsAsOne && committed.merged.is_some() {
            let merged_lists = peer_lists.split_off(committed.lease_peers.len());
            peer_lists.push(merged_lists.into_iter().flatten().collect());
        }
        let merged = committed.merged.iter().flat_map(|merged| &merged.members);
        let on_lists: BTreeSet<&AgentId> =
            committed.lease_peers.iter().flat_map(|list| &list.members).chain(merged).collect();
        let reaction = if rules == Rules::NoTimeToReact { 0 } else { REACTION };
        let by_steps = self.constants.scenario.fenced_by_steps && ending == y();
        let fence = match (by_steps, self.state.fence_verified) {
            (false, _) => FenceStepStatus::NoSteps,
            (true, false) => FenceStepStatus::Unfenced,
            (true, true) => FenceStepStatus::Fenced,
        };
        let is_awaited = |id: &AgentId| {
            let acked = self.state.lease_table.last_ack(&self.constants.id, id);
            rules != Rules::GoneNotWaitedFor || acked.is_some_and(|acked| acked.ack.min_generation >= min_generation)
        };
        let case = ProofInput {
            service: &self.constants.id,
            region: &ending,
            next_generation: min_generation,
            holders: self
                .nodes_in(&ending)
                .map(|(id, _)| id)
                .filter(|id| on_lists.contains(id) && !is_retired(id) && is_awaited(id))
                .cloned()
                .collect(),
            peer_lists,
            terms: LeaseTerms { length: LENGTH, margin: Duration::ZERO },
            dead_man: (!by_steps).then_some(Duration::from_nanos(reaction)),
            fence,
            needs_agent: by_steps && !self.state.fence_verified,
            may_have_lease: self.state.lease_table.may_have_lease(&self.constants.id, &ending),
        };
        match prove_fenced(&case, &self.state.lease_table, self.mono()) {
            ProofStatus::Proven(proof) => Some((ending.clone(), min_generation, proof)),
            ProofStatus::Waiting { .. } => None,
        }
    }

    fn approve_loss(&mut self) -> Option<()> {
        let (ending, min_generation) = self.revocation()?;
        self.state.loss_approvals = self.state.loss_approvals.checked_sub(1)?;
        let fenced = AuthorityState::AssumedFenced { run: self.constants.run.clone(), keys: Vec::new() };
        let target = region("x");
        let committed = &mut self.state.committed;
        committed.authority.get_mut(&ending)?.state = fenced;
        committed
            .authority
            .insert(target.clone(), Authority { generation: min_generation, state: AuthorityState::Granted });
        committed.phase = Phase::Granted;
        self.assign_intent(&target, min_generation);
        Some(())
    }

    fn prove_returned(&mut self) -> Option<()> {
        let proven = AuthorityState::Proven { run: self.constants.run.clone(), proof: self.returned_region_proof()? };
        self.state.committed.authority.get_mut(&y())?.state = proven;
        Some(())
    }

    /// The proof that the region which was given up by data-loss approval is fenced.
    fn returned_region_proof(&self) -> Option<FenceProof> {
        let (min_generation, returned) = (self.loss_approved_generation()?, y());
        let fencing = &self.constants.service.manifest.fence;
        let case = deferred_proof_input(&self.constants.id, &returned, min_generation, &self.constants.agents, fencing);
        let mut case = ProofInput { terms: LeaseTerms { length: LENGTH, margin: Duration::ZERO }, ..case };
        if self.constants.rules == Rules::ReturnedUnasked {
            (case.holders, case.peer_lists) = (BTreeSet::new(), Vec::new());
        }
        match prove_fenced(&case, &self.state.lease_table, self.mono()) {
            ProofStatus::Proven(proof) => Some(proof),
            ProofStatus::Waiting { .. } => None,
        }
    }

    fn abort(&mut self) -> Option<()> {
        let x = region("x");
        let current = self.state.committed.generation;
        let may_have_called = self
            .nodes_in(&x)
            .any(|(id, node)| node.holder.record().open_call == Some(current) || self.state.calls.contains_key(id));
        if may_have_called || self.state.arrived.as_ref().is_some_and(|(at, _)| *at == x) {
            return None;
        }
        let generation = current.next();
        let committed = &mut self.state.committed;
        match committed.phase {
            Phase::Idle | Phase::RollingBack => return None,
            Phase::Revoked => {
                let granted = Authority { generation, state: AuthorityState::Granted };
                committed.authority.insert(region("y"), granted);
                committed.phase = Phase::Idle;
            }
            Phase::Granted => {
                committed.authority.get_mut(&x)?.state = AuthorityState::Revoking { next_generation: generation };
                committed.phase = Phase::RollingBack;
            }
        }
        committed.generation = generation;
        if committed.phase == Phase::Idle {
            self.assign_intent(&region("y"), generation);
        }
        self.state.aborts = self.state.aborts.checked_sub(1)?;
        Some(())
    }

    fn change_list(&mut self) -> Option<()> {
        let members = self.constants.lists.get(self.state.changes + 1)?.clone();
        self.state.changes += 1;
        let committed = &mut self.state.committed;
        let merged = committed.merged.as_ref().map_or(0, |merged| merged.version);
        let mut version = committed.lease_peers.last()?.version.max(merged) + 1;
        if self.constants.scenario.merging {
            let LeasePeers { members: oldest, .. } = committed.lease_peers.remove(0);
            committed.merged = Some(MergedLeasePeers::merge(committed.merged.take(), oldest, version));
            version += 1;
        }
        committed.lease_peers.push(LeasePeers { version, members });
        Some(())
    }

    /// A call that lets its region write, as its newest intent says.
    fn call_begins(&mut self, id: &AgentId) -> Option<()> {
        let now = self.state.now;
        let rules = self.constants.rules;
        self.state.calls_left = self.state.calls_left.checked_sub(1)?;
        let node = self.state.nodes.get_mut(id)?;
        let generation = node.intent?;
        let result = node.holder.begin_call(generation, Duration::from_nanos(DEADLINE), stamp(now));
        if result.is_err() && rules != Rules::CallWithoutLease {
            return None;
        }
        self.state.calls.insert(id.clone(), now + DEADLINE);
        Some(())
    }

    fn assign_intent(&mut self, region: &RegionId, generation: Generation) {
        let agents = self.constants.agents.iter().filter(|(_, record)| record.region == *region);
        for (id, _) in agents {
            if let Some(node) = self.state.nodes.get_mut(id) {
                node.intent = Some(generation);
            }
        }
    }

    /// The region whose write lease ends for a run, and the generation that is wanted.
    fn revocation(&self) -> Option<(RegionId, Generation)> {
        let committed = &self.state.committed;
        let mut authority = committed.authority.iter().filter(|_| !committed.unconfirmed);
        authority.find_map(|(region, authority)| match authority.state {
            AuthorityState::Revoking { next_generation: min_generation } => Some((region.clone(), min_generation)),
            _ => None,
        })
    }

    fn region_of(&self, id: &AgentId) -> Option<RegionId> {
        self.constants.agents.get(id).map(|record| record.region.clone())
    }

    fn mono(&self) -> Duration {
        Duration::from_nanos(self.state.now)
    }

    /// Takes the first packet that `pick` wants off the wire.
    fn take<T>(&mut self, pick: impl Fn(&Packet) -> Option<T>) -> Option<T> {
        let (packet, taken) = self.state.wire.iter().find_map(|packet| Some((packet.clone(), pick(packet)?)))?;
        self.state.wire.remove(&packet);
        Some(taken)
    }

    fn service(&self, committed: &CommittedState) -> Arc<Service> {
        let mut services = self.constants.services.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(current) = services.get(committed) {
            return Arc::clone(current);
        }
        let service = Arc::new(Service {
            authority: committed.authority.clone(),
            lease_peers: committed.lease_peers.clone(),
            merged_lease_peers: committed.merged.clone(),
            generation: committed.generation,
            active: committed.active.clone(),
            unconfirmed: committed.unconfirmed && self.constants.rules != Rules::BackupNamesTheWriter,
            writer_designated: committed.named,
            ..self.constants.service.clone()
        });
        services.insert(committed.clone(), Arc::clone(&service));
        service
    }
}

/// A service whose fence closes automatically.
fn service() -> Service {
    let yaml = "apiVersion: mesh/v1\nservice: s\nwriter: single\nregions: {y: primary, x: standby}\n\
                objectives: {rto: 1m, rpo: 0s}\nfence: [{lease-endpoint: {reaction: 1s}}]\n";
    let manifest = Box::new(mesh_manifest::parse(yaml, "model.yaml").expect("the manifest is valid"));
    let mut cluster = ClusterState::default();
    let command =
        Command::ApplyManifest { manifest, source: yaml.to_owned(), by: "model".to_owned(), expected_version: 0 };
    cluster.apply(Timestamp::default(), &command);
    let mut service = cluster.services.into_values().next().expect("it was applied");
    // Shorter than a manifest may say: a tick is a nanosecond.
    let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_nanos(REACTION) }];
    service.manifest.fence = Fencing { fences, length: LENGTH, margin: Duration::ZERO };
    service.longest_lease = LENGTH;
    service
}

fn stamp(now: u64) -> ClockReading {
    let now = Duration::from_nanos(now);
    ClockReading { boottime: now, monotonic: now, realtime: now }
}

fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a name")
}

fn y() -> RegionId {
    region("y")
}

fn agent(name: &str) -> AgentId {
    AgentId::new(name).expect("a name")
}
