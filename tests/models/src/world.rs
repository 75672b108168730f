//! One state of the world, and what can happen in it.
//!
//! Region `y` may write at first; a run wants `x`. Region `w` is a witness. A tick is a nanosecond of the core's clocks, so
//! that a lease of two ticks has no room to hide a mistake of one in drift or margin.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mesh_core::controller::leases::closing::{Case, Closing, FenceSeen, closing};
use mesh_core::controller::leases::continuity::{Continuity, Limits};
use mesh_core::controller::leases::due::{case_of_returned, givers};
use mesh_core::controller::leases::naming::{Naming, naming};
use mesh_core::controller::leases::{Ledger, floor};
use mesh_core::lease::{Ack, Ask, AskList, Holder, MergedAsks, News, Proof, Refused, Stamp, StandingKind, Terms};
use mesh_core::manifest::{Fence, Fencing};
use mesh_core::model::ids::{AgentId, Generation, KeyId, RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{AgentRecord, Authority, AuthorityState, Command, EnrolledKey, Fleet, Reply, Service};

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
const LIMITS: Limits = Limits { outage: Duration::from_nanos(100), agent_silence: Duration::from_nanos(1) };

/// What can happen, and how often.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// By region: `y`, `x` or `w` is the first letter of the name.
    pub agents: Vec<&'static str>,
    /// The ask lists, one after the other.
    pub lists: Vec<Vec<&'static str>>,
    /// All lists but the newest become one.
    pub merging: bool,
    /// Agents that may restart, once together.
    pub restarting: Vec<&'static str>,
    /// Agents that may stop for good, and be retired.
    pub leaving: Vec<&'static str>,
    /// Agents that may begin anew with an empty disk under their name.
    pub wiped: Vec<&'static str>,
    /// Steps close region `y`, and no dead-man fence does.
    pub fenced_by_steps: bool,
    /// Restores of the coordinators, from a backup of the first state.
    pub restores: u8,
    /// The coordinators can be lost for long enough for an emergency order, and return.
    pub outage: bool,
    pub elections: u8,
    pub runs: u8,
    pub aborts: u8,
    /// Grants by the consent of two people, without a proof.
    pub consents: u8,
    pub calls: u8,
    /// Rounds of asking for promises.
    pub asks: u8,
    pub ticks: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    Tick,
    Ping(AgentId),
    LeaderAnswers(AgentId),
    FormerLeaderAnswers(AgentId),
    Hears(AgentId),
    Asks(AgentId),
    /// The giver, of the asker, who hears the promise at once: it counts from the asking anyway.
    Promises(AgentId, AgentId),
    Told(AgentId),
    /// The leader hears it at once: what is acknowledged stays true, so that it is late makes no difference.
    Acknowledges(AgentId),
    Restarts(AgentId),
    Stops(AgentId),
    Retired(AgentId),
    LosesDisk(AgentId),
    /// The steps that close region `y` are done and were read back.
    FenceSeen,
    Restore,
    /// The coordinators are lost and return. `true`: meanwhile two people have ordered region `x` to write.
    Outage(bool),
    /// After the outage the leader receives the agent's standing, without the signatures of an order.
    Reports(AgentId),
    /// A person says which region writes, rightly or not.
    WriterNamed(RegionId),
    /// The leader does what is due for the region that was named.
    NamingGoesOn,
    Election,
    Revoke,
    CloseAndGrant,
    Consent,
    /// What was given up by consent is proven closed.
    ProveReturned,
    Abort,
    ChangeList,
    CallBegins(AgentId),
    CallArrives(AgentId),
}

#[derive(Clone, Debug)]
pub struct World {
    fixed: Arc<Fixed>,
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
struct Fixed {
    scenario: Scenario,
    rules: Rules,
    id: ServiceId,
    agents: BTreeMap<AgentId, AgentRecord>,
    lists: Vec<BTreeSet<AgentId>>,
    run: RunId,
    service: Service,
    /// As the core has them: there are few, and a manifest is long.
    services: Mutex<HashMap<Committed, Arc<Service>>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    now: u64,
    committed: Committed,
    /// What the leader before the last election knew.
    former: Option<Committed>,
    ledger: Ledger,
    nodes: BTreeMap<AgentId, Node>,
    wire: BTreeSet<Packet>,
    /// When each region last lost its right.
    ended: BTreeMap<RegionId, u64>,
    /// Calls that may still arrive, with the last tick of it.
    calls: BTreeMap<AgentId, u64>,
    arrived: Option<(RegionId, u64)>,
    restarted: bool,
    /// When agents stopped for good.
    stopped: BTreeMap<AgentId, u64>,
    retired: BTreeSet<AgentId>,
    wiped: BTreeSet<AgentId>,
    fence_seen: bool,
    /// What the leader knows since the outage.
    continuity: Option<Continuity>,
    /// Region `x` writes by an order.
    ordered: bool,
    /// Changes of the ask list.
    changes: usize,
    restores: u8,
    elections: u8,
    runs: u8,
    aborts: u8,
    consents: u8,
    begun: u8,
    asks: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Committed {
    generation: Generation,
    authority: BTreeMap<RegionId, Authority>,
    asks: Vec<AskList>,
    merged: Option<MergedAsks>,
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
    Unwinding,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    holder: Holder,
    pinged: Option<u64>,
    asked: Option<u64>,
    /// The newest generation at which it was told to make its region one that writes.
    intent: Option<Generation>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Packet {
    Nonce(AgentId, u64),
    Answer(AgentId, u64, Told),
    Ask(AgentId, AgentId, Wanted),
}

/// As the core's, with an order.
type Told = (Generation, Option<(Generation, u64, BTreeSet<AgentId>)>);
type Wanted = (Generation, u64);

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
        // All have heard who writes at first.
        let mut holder = Holder::default();
        holder.end(generation);
        let node = |record: &AgentRecord| Node {
            holder: holder.clone(),
            pinged: None,
            asked: None,
            intent: (record.region == region("y")).then_some(generation),
        };
        let mut state = State {
            now: 0,
            committed: Committed {
                generation,
                authority: BTreeMap::from([(region("y"), granted)]),
                asks: lists
                    .first()
                    .map(|members| AskList { version: 1, members: members.clone() })
                    .into_iter()
                    .collect(),
                merged: None,
                phase: Phase::Idle,
                active: y(),
                unconfirmed: false,
                named: false,
            },
            former: None,
            ledger: Ledger::elected(Duration::ZERO),
            nodes: agents.iter().map(|(id, record)| (id.clone(), node(record))).collect(),
            wire: BTreeSet::new(),
            ended: BTreeMap::new(),
            calls: BTreeMap::new(),
            arrived: None,
            restarted: false,
            stopped: BTreeMap::new(),
            retired: BTreeSet::new(),
            wiped: BTreeSet::new(),
            fence_seen: false,
            continuity: None,
            ordered: false,
            changes: 0,
            restores: scenario.restores,
            elections: scenario.elections,
            runs: scenario.runs,
            aborts: scenario.aborts,
            consents: scenario.consents,
            begun: scenario.calls,
            asks: scenario.asks,
        };
        let id = ServiceId::new("s").expect("a name");
        let run = RunId::new("s-g2").expect("a name");
        let service = service();
        state.ledger.take_over(std::iter::once((&id, &service)));
        let services = Mutex::default();
        Self { fixed: Arc::new(Fixed { scenario, rules, id, agents, lists, run, service, services }), state }
    }

    /// Regions of which somebody may write at this moment. Whoever is granted counts from the commit on, which is stricter
    /// than what its agents can do, and spares their part of the space.
    pub fn writers(&self) -> usize {
        if self.state.ordered {
            return 1 + usize::from(self.has_right(&y()));
        }
        if self.fixed.scenario.consents > 0 {
            return self.despite_consent();
        }
        ["y", "x"].into_iter().filter(|name| self.writes(&region(name))).count()
    }

    pub fn is_moved(&self) -> bool {
        matches!(self.state.committed.phase, Phase::Granted)
            || self.state.committed.authority.get(&region("x")).is_some_and(|at| at.state == AuthorityState::Granted)
    }

    pub fn is_ending(&self) -> bool {
        self.wanted().is_some()
    }

    /// Somebody goes on by others' promises alone.
    pub fn is_held(&self) -> bool {
        let now = stamp(self.state.now);
        let held = |node: &Node| node.holder.standing(now).is_some_and(|own| own.kind == StandingKind::Hold);
        self.state.nodes.values().any(held)
    }

    pub fn can_be_held(&self) -> bool {
        self.fixed.scenario.asks > 0
    }

    /// The region that a person named after a restore has got its right.
    pub fn is_named_writer(&self) -> bool {
        self.state.restores < self.fixed.scenario.restores && !self.state.committed.unconfirmed
    }

    /// Without an order, the outage ends with a lease.
    pub fn has_resumed(&self) -> bool {
        !self.fixed.scenario.outage || self.state.continuity.is_some() && self.has_right(&y())
    }

    pub fn can_be_restored(&self) -> bool {
        self.fixed.scenario.restores > 0
    }

    /// Two people may accept that the old region still has a lease. Its hold is another matter: while that lasts, nobody who
    /// promised it takes anything newer.
    fn despite_consent(&self) -> usize {
        let now = stamp(self.state.now);
        // The proof that came later is as good as any.
        if self.is_proven(&region("y")) && self.writes(&region("y")) {
            return 2;
        }
        let held = |node: &Node| node.holder.standing(now).is_some_and(|own| own.kind == StandingKind::Hold);
        usize::from(self.of(&region("y")).any(|(_, node)| held(node))) + usize::from(self.has_right(&region("x")))
    }

    /// Was it given up by consent, and what generation is wanted since?
    fn given_up(&self) -> Option<Generation> {
        let authority = self.state.committed.authority.get(&region("y"))?;
        let by_consent = matches!(authority.state, AuthorityState::ClosedByConsent { .. });
        by_consent.then_some(self.state.committed.generation)
    }

    pub fn can_be_given_up(&self) -> bool {
        self.fixed.scenario.consents > 0
    }

    /// Given up by consent, and proven closed since.
    pub fn is_returned(&self) -> bool {
        self.state.consents < self.fixed.scenario.consents && self.is_proven(&region("y"))
    }

    fn is_proven(&self, region: &RegionId) -> bool {
        let authority = self.state.committed.authority.get(region);
        authority.is_some_and(|authority| matches!(authority.state, AuthorityState::Proven { .. }))
    }

    fn writes(&self, region: &RegionId) -> bool {
        let state = &self.state;
        let granted = state.committed.authority.get(region).is_some_and(|at| at.state == AuthorityState::Granted);
        // Its database takes writes until the steps have closed it, and whoever may still open it again.
        let by_lease = !self.fixed.scenario.fenced_by_steps || *region != y();
        granted && !state.committed.unconfirmed
            || by_lease && self.has_right(region)
            || !by_lease && !state.fence_seen
            || by_lease && state.ended.get(region).is_some_and(|ended| state.now < ended + REACTION)
            || state.arrived.as_ref().is_some_and(|(at, when)| at == region && *when == state.now)
    }

    fn has_right(&self, region: &RegionId) -> bool {
        let now = stamp(self.state.now);
        self.of(region).any(|(id, node)| !self.is_gone(id) && node.holder.standing(now).is_some())
    }

    fn is_gone(&self, id: &AgentId) -> bool {
        self.state.stopped.contains_key(id)
    }

    /// The leader keeps no session with an agent that is not the one that it registered.
    fn is_turned_away(&self, id: &AgentId) -> bool {
        self.state.wiped.contains(id) && self.fixed.rules != Rules::EmptyDiskAdmitted
    }

    /// Who has nothing to renew hears what is new when it is told.
    fn is_granted(&self, id: &AgentId) -> bool {
        let authority = self.region_of(id).and_then(|region| self.state.committed.authority.get(&region));
        let scenario = &self.fixed.scenario;
        let renews = id.as_str().starts_with('y') || scenario.aborts + scenario.consents + scenario.restores > 0;
        renews && !self.waits_for_a_name() && authority.is_some_and(|at| at.state == AuthorityState::Granted)
    }

    /// No region gets a lease.
    fn waits_for_a_name(&self) -> bool {
        self.state.committed.unconfirmed && self.fixed.rules != Rules::BackupNamesTheWriter
    }

    fn of<'a>(&'a self, region: &'a RegionId) -> impl Iterator<Item = (&'a AgentId, &'a Node)> {
        self.state.nodes.iter().filter(move |(id, _)| self.fixed.agents.get(*id).is_some_and(|a| a.region == *region))
    }

    /// All that can happen next; some of it may turn out not to. What is left out here costs no copy of the world.
    pub fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        let (state, rules) = (&self.state, self.fixed.rules);
        let (floor, acknowledged) = (floor(&self.service(&state.committed)), self.acknowledged_from());
        for (id, stopped) in &state.stopped {
            let silent = state.now >= stopped + RETIRED_AFTER || self.fixed.rules == Rules::RetiredTooSoon;
            if silent && !state.retired.contains(id) {
                events.push(Event::Retired(id.clone()));
            }
        }
        for (id, node) in state.nodes.iter().filter(|(id, _)| !self.is_gone(id)) {
            if self.fixed.scenario.leaving.contains(&id.as_str()) {
                events.push(Event::Stops(id.clone()));
            }
            if self.fixed.scenario.wiped.contains(&id.as_str()) && !state.wiped.contains(id) {
                events.push(Event::LosesDisk(id.clone()));
            }
            if node.pinged.is_none_or(|at| at < state.now) && self.is_granted(id) {
                events.push(Event::Ping(id.clone()));
            }
            if state.asks > 0 && node.asked.is_none_or(|at| at < state.now) && node.holder.may_ask() {
                events.push(Event::Asks(id.clone()));
            }
            if state.continuity.is_some() {
                events.push(Event::Reports(id.clone()));
            }
            let known = node.holder.record().floor;
            if known < floor {
                events.push(Event::Told(id.clone()));
            }
            if acknowledged.is_some_and(|from| known >= from || rules == Rules::RightKeptAfterAck) {
                events.push(Event::Acknowledges(id.clone()));
            }
            if !state.restarted && self.fixed.scenario.restarting.contains(&id.as_str()) {
                events.push(Event::Restarts(id.clone()));
            }
            if state.begun > 0 && node.intent.is_some() && !state.calls.contains_key(id) {
                events.push(Event::CallBegins(id.clone()));
            }
        }
        for packet in &state.wire {
            match packet {
                Packet::Nonce(id, _) => {
                    events.push(Event::LeaderAnswers(id.clone()));
                    if state.former.is_some() {
                        events.push(Event::FormerLeaderAnswers(id.clone()));
                    }
                }
                Packet::Answer(id, _, _) => events.push(Event::Hears(id.clone())),
                Packet::Ask(_, giver, _) if self.is_gone(giver) => {}
                Packet::Ask(asker, giver, _) => events.push(Event::Promises(asker.clone(), giver.clone())),
            }
        }
        events.extend(state.calls.keys().cloned().map(Event::CallArrives));
        let is_idle = state.committed.phase == Phase::Idle;
        for (can_happen, event) in [
            (state.elections > 0, Event::Election),
            (state.runs > 0 && is_idle, Event::Revoke),
            (state.aborts > 0 && !is_idle, Event::Abort),
            (self.wanted().is_some(), Event::CloseAndGrant),
            (state.changes + 1 < self.fixed.lists.len(), Event::ChangeList),
            (self.fixed.scenario.fenced_by_steps && !state.fence_seen, Event::FenceSeen),
            (state.restores > 0, Event::Restore),
            (state.committed.named, Event::NamingGoesOn),
        ] {
            events.extend(can_happen.then_some(event));
        }
        if state.committed.unconfirmed && !state.committed.named {
            events.extend(["y", "x"].map(|name| Event::WriterNamed(region(name))));
        }
        if self.fixed.scenario.outage && state.continuity.is_none() && is_idle && !self.has_right(&y()) {
            events.extend([false, true].map(Event::Outage));
        }
        if state.consents > 0 && self.wanted().is_some() {
            events.push(Event::Consent);
        }
        if self.given_up().is_some() {
            events.push(Event::ProveReturned);
        }
        if state.now < self.fixed.scenario.ticks {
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
        if *event == Event::CloseAndGrant {
            self.closed()?;
        }
        if *event == Event::ProveReturned {
            self.returned()?;
        }
        if *event == Event::NamingGoesOn {
            self.due_of_naming()?;
        }
        let mut next = self.clone();
        next.happen(event)?;
        for name in ["y", "x"] {
            let region = region(name);
            if self.has_right(&region) && !next.has_right(&region) {
                next.state.ended.insert(region, next.state.now);
            }
        }
        next.forget();
        Some(next)
    }

    /// What can make no difference any more is made equal.
    fn forget(&mut self) {
        let now = self.state.now;
        self.state.ended.retain(|_, ended| now < *ended + REACTION);
        self.state.arrived.take_if(|(_, when)| *when < now);
        self.state.calls.retain(|_, until| *until >= now);
        for node in self.state.nodes.values_mut() {
            node.pinged.take_if(|at| *at < now);
            node.asked.take_if(|at| *at < now);
        }
    }

    fn happen(&mut self, event: &Event) -> Option<()> {
        match event {
            Event::Tick => self.state.now += 1,
            Event::Ping(id) => self.ping(id)?,
            Event::LeaderAnswers(id) => self.leader_answers(id, false)?,
            Event::FormerLeaderAnswers(id) => self.leader_answers(id, true)?,
            Event::Hears(id) => self.hears(id)?,
            Event::Asks(id) => self.asks(id)?,
            Event::Promises(asker, giver) => self.promises(asker, giver)?,
            Event::Told(id) => self.told(id)?,
            Event::Acknowledges(id) => self.acknowledges(id)?,
            Event::Restarts(id) => self.restarts(id)?,
            Event::Stops(id) => self.stops(id),
            Event::Retired(id) => self.state.retired.insert(id.clone()).then_some(())?,
            Event::LosesDisk(id) => self.loses_disk(id)?,
            Event::FenceSeen => {
                self.wanted()?;
                self.state.fence_seen = true;
                // It closes what was opened before.
                self.state.arrived.take_if(|(at, _)| *at == y());
            }
            Event::Restore => self.restore()?,
            Event::Outage(ordered) => self.outage(*ordered),
            Event::Reports(id) => self.reports(id)?,
            Event::WriterNamed(writer) => self.name_writer(writer)?,
            Event::NamingGoesOn => {
                let due = self.due_of_naming()?;
                self.commit(&due)?;
            }
            Event::Election => self.election()?,
            Event::Revoke => self.revoke()?,
            Event::CloseAndGrant => self.close_and_grant()?,
            Event::Consent => self.consent()?,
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
        self.state.wire.retain(|packet| !matches!(packet, Packet::Nonce(of, _) | Packet::Answer(of, _, _) if of == id));
        self.state.wire.insert(Packet::Nonce(id.clone(), now));
        self.state.nodes.get_mut(id)?.pinged = Some(now);
        Some(())
    }

    fn leader_answers(&mut self, id: &AgentId, former: bool) -> Option<()> {
        if self.is_turned_away(id) {
            return None;
        }
        let sent = self.take(|packet| match packet {
            Packet::Nonce(of, sent) if of == id => Some(*sent),
            _ => None,
        })?;
        // ReadIndex: who leads no more cannot confirm that it does.
        let service = match (former, self.fixed.rules) {
            (true, Rules::AnsweredWithoutReadIndex) => self.service(self.state.former.as_ref()?),
            (true, _) => return None,
            (false, _) => self.service(&self.state.committed),
        };
        if self.awaits_reports(id)? && self.fixed.rules != Rules::OrdersNotRuledOut {
            return Some(());
        }
        let (mut other, at) = (Ledger::default(), self.mono());
        let ledger = if former { &mut other } else { &mut self.state.ledger };
        let news = ledger.news(&self.fixed.id, &service, id, &self.fixed.agents, at)?;
        let lease = news.lease.map(|lease| (lease.generation, lease.asks.version, lease.asks.members));
        self.state.wire.retain(|packet| !matches!(packet, Packet::Answer(of, _, _) if of == id));
        self.state.wire.insert(Packet::Answer(id.clone(), sent, (news.floor, lease)));
        Some(())
    }

    fn hears(&mut self, id: &AgentId) -> Option<()> {
        let (sent, (floor, lease)) = self.take(|packet| match packet {
            Packet::Answer(of, sent, told) if of == id => Some((*sent, told.clone())),
            _ => None,
        })?;
        let (now, rules) = (stamp(self.state.now), self.fixed.rules);
        let sent = if rules == Rules::LeaseFromTheAnswer { now } else { stamp(sent) };
        let lease = lease.map(|(generation, version, members)| mesh_core::lease::Lease {
            generation,
            length: LENGTH,
            asks: AskList { version, members },
        });
        let node = self.state.nodes.get_mut(id)?;
        if rules == Rules::TakesNewerWhilePromised {
            let record = mesh_core::lease::Record { promise: None, ..node.holder.record().clone() };
            node.holder = Holder::restarted(record, now);
        }
        node.holder.hear(&News { floor, lease }, sent, now);
        Some(())
    }

    fn asks(&mut self, id: &AgentId) -> Option<()> {
        let now = self.state.now;
        let node = self.state.nodes.get_mut(id)?;
        let (ask, members) = node.holder.ask(stamp(now))?;
        node.asked = Some(now);
        self.state.asks = self.state.asks.checked_sub(1)?;
        self.state.wire.retain(|packet| !matches!(packet, Packet::Ask(of, _, _) if of == id));
        for giver in members {
            self.state.wire.insert(Packet::Ask(id.clone(), giver, (ask.generation, ask.round)));
        }
        Some(())
    }

    fn promises(&mut self, asker: &AgentId, giver: &AgentId) -> Option<()> {
        let (generation, round) = self.take(|packet| match packet {
            Packet::Ask(from, to, wanted) if from == asker && to == giver => Some(*wanted),
            _ => None,
        })?;
        let (now, rules) = (stamp(self.state.now), self.fixed.rules);
        let ask = Ask { generation, length: LENGTH, round };
        if rules == Rules::PromisesUnreported {
            self.state.nodes.get_mut(giver)?.holder.end(generation);
        }
        match self.state.nodes.get_mut(giver)?.holder.promise(&ask, now) {
            Ok(()) => {}
            Err(Refused::Newer(_)) if rules == Rules::FloorNotChecked => {}
            Err(_) => return Some(()),
        }
        let holder = &mut self.state.nodes.get_mut(asker)?.holder;
        let members = holder.asks().members.clone();
        holder.promised(giver, round, now);
        if rules == Rules::OnePromiseIsEnough {
            members.iter().for_each(|member| {
                holder.promised(member, round, now);
            });
        }
        Some(())
    }

    fn told(&mut self, id: &AgentId) -> Option<()> {
        let wanted = floor(&self.service(&self.state.committed));
        if self.fixed.rules == Rules::RightKeptAfterAck || self.is_turned_away(id) {
            return None;
        }
        self.state.nodes.get_mut(id)?.holder.end(wanted).then_some(())
    }

    fn acknowledges(&mut self, id: &AgentId) -> Option<()> {
        self.state.ledger = self.acknowledged(id)?;
        Some(())
    }

    /// From which floor on an acknowledgement says something.
    fn acknowledged_from(&self) -> Option<Generation> {
        // To whoever waits for a name it says where somebody writes.
        let named = self.state.committed.named.then(Generation::default);
        named.or_else(|| self.wanted().map(|(_, wanted)| wanted)).or_else(|| self.given_up())
    }

    /// What the leader knows then, if it is more.
    fn acknowledged(&self, id: &AgentId) -> Option<Ledger> {
        if self.is_turned_away(id) {
            return None;
        }
        let wanted = self.acknowledged_from()?;
        let (now, rules) = (stamp(self.state.now), self.fixed.rules);
        let mut ack = self.state.nodes.get(id)?.holder.ack(now);
        match rules {
            Rules::RightKeptAfterAck => ack = Ack { floor: wanted, writes: None, ..ack },
            Rules::PromisesNotWaitedFor => ack.promise_left = Duration::ZERO,
            Rules::PromisesDenied => {
                ack.promise_left = Duration::ZERO;
                ack.free_for = Duration::MAX;
            }
            _ => {}
        }
        if ack.floor < wanted {
            return None;
        }
        let mut ledger = self.state.ledger.clone();
        ledger.acknowledged(&self.fixed.id, id, ack, self.mono());
        (ledger != self.state.ledger).then_some(ledger)
    }

    fn restarts(&mut self, id: &AgentId) -> Option<()> {
        let (now, rules) = (stamp(self.state.now), self.fixed.rules);
        let node = self.state.nodes.get_mut(id)?;
        let mut record = node.holder.record().clone();
        if rules == Rules::PromiseNotOnDisk {
            record.promise = None;
        }
        node.holder = Holder::restarted(record, now);
        self.state.restarted = true;
        self.unsay(id);
        Some(())
    }

    fn stops(&mut self, id: &AgentId) {
        self.state.stopped.insert(id.clone(), self.state.now);
        self.unsay(id);
    }

    /// It begins as one that has never heard of anything.
    fn loses_disk(&mut self, id: &AgentId) -> Option<()> {
        self.state.nodes.get_mut(id)?.holder = Holder::default();
        self.state.wiped.insert(id.clone());
        self.unsay(id);
        Some(())
    }

    /// What was said to a process that is no more is lost.
    fn unsay(&mut self, id: &AgentId) {
        self.state.wire.retain(|packet| match packet {
            Packet::Answer(of, _, _) | Packet::Nonce(of, _) => of != id,
            Packet::Ask(..) => true,
        });
    }

    /// The coordinators begin again with the first state, and nothing of what followed it.
    fn restore(&mut self) -> Option<()> {
        self.state.restores = self.state.restores.checked_sub(1)?;
        // The sessions ended with the coordinators.
        self.state.wire.retain(|packet| matches!(packet, Packet::Ask(..)));
        let committed = &mut self.state.committed;
        let granted = Authority { generation: Generation(1), state: AuthorityState::Granted };
        committed.authority = BTreeMap::from([(y(), granted)]);
        committed.asks = self
            .fixed
            .lists
            .first()
            .map(|members| AskList { version: 1, members: members.clone() })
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
        (self.state.continuity, self.state.ordered, self.state.runs) = (Some(Continuity::default()), ordered, 0);
        let conductor = self.state.nodes.get_mut(&agent("x1")).filter(|_| ordered);
        if let Some(conductor) = conductor {
            conductor.holder.end(RESTORED);
        }
        self.elect(self.mono());
    }

    fn reports(&mut self, id: &AgentId) -> Option<()> {
        let (ack, now) = (self.state.nodes.get(id)?.holder.ack(stamp(self.state.now)), self.mono());
        self.state.ledger.acknowledged(&self.fixed.id, id, ack, now);
        self.state.continuity.as_mut()?.note_report(id, None, LIMITS, now);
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
        let fleet = Fleet { keys: BTreeMap::from([key("ann")?, key("bob")?]), ..self.fleet() };
        continuity.update(&fleet, &self.state.ledger, LIMITS, self.mono());
        let permitted = continuity.permits_lease(&self.fixed.id, &self.region_of(id)?);
        self.state.continuity = Some(continuity);
        Some(!permitted)
    }

    fn fleet(&self) -> Fleet {
        let service = Service::clone(&self.service(&self.state.committed));
        let services = BTreeMap::from([(self.fixed.id.clone(), service)]);
        Fleet { services, agents: self.fixed.agents.clone(), ..Fleet::default() }
    }

    fn name_writer(&mut self, writer: &RegionId) -> Option<()> {
        let (service, writer, by) = (self.fixed.id.clone(), Some(writer.clone()), "ann".to_owned());
        self.commit(&Command::SetArmed { service, armed: true, writer, by })
    }

    fn due_of_naming(&self) -> Option<Command> {
        let (id, known) = (self.fixed.id.clone(), self.service(&self.state.committed));
        let due = match self.fixed.rules {
            Rules::NamedWritesAtOnce => {
                let unseen = |region| (region, Proof::Fenced { agents: BTreeSet::new() });
                Naming::Closed(known.others().into_iter().map(unseen).collect())
            }
            _ => naming(&known, &self.fixed.agents, &self.state.ledger, LENGTH, self.mono()),
        };
        match due {
            Naming::EndOthers { wanted } => Some(Command::EndOthers { service: id, wanted }),
            Naming::Closed(closed) => Some(Command::ConfirmWriter { service: id, closed, closing: Vec::new() }),
            Naming::Waiting { .. } => None,
        }
    }

    /// What the core makes of a command.
    fn commit(&mut self, command: &Command) -> Option<()> {
        let mut fleet = self.fleet();
        if matches!(fleet.apply(Timestamp::default(), command).reply, Reply::Refused(_)) {
            return None;
        }
        let service = fleet.services.remove(&self.fixed.id)?;
        let committed = &mut self.state.committed;
        committed.generation = service.generation;
        committed.authority = service.authority;
        committed.asks = service.asks;
        committed.merged = service.merged_asks;
        (committed.active, committed.unconfirmed, committed.named) =
            (service.active, service.unconfirmed, service.named);
        Some(())
    }

    fn election(&mut self) -> Option<()> {
        self.state.elections = self.state.elections.checked_sub(1)?;
        self.state.former = (self.fixed.rules == Rules::AnsweredWithoutReadIndex).then(|| self.state.committed.clone());
        let since = if self.fixed.rules == Rules::NoWaitAfterElection { Duration::ZERO } else { self.mono() };
        self.elect(since);
        Some(())
    }

    fn elect(&mut self, since: Duration) {
        let mut service = self.service(&self.state.committed);
        if self.fixed.rules == Rules::GrantsForgotten {
            Arc::make_mut(&mut service).authority.clear();
        }
        self.state.ledger = Ledger::elected(since);
        self.state.ledger.take_over(std::iter::once((&self.fixed.id, &*service)));
    }

    fn revoke(&mut self) -> Option<()> {
        if self.state.committed.phase != Phase::Idle {
            return None;
        }
        self.state.runs = self.state.runs.checked_sub(1)?;
        let wanted = self.state.committed.generation.next();
        self.state.committed.generation = wanted;
        self.state.committed.phase = Phase::Revoked;
        self.state.committed.authority.get_mut(&region("y"))?.state = AuthorityState::Ending { wanted };
        Some(())
    }

    /// The proof, and the grant that it allows.
    fn close_and_grant(&mut self) -> Option<()> {
        let (ending, wanted, proof) = self.closed()?;
        // What has arrived by now was a write of before.
        self.state.arrived = None;
        let other = region(if ending == region("y") { "x" } else { "y" });
        let closed = AuthorityState::Proven { run: self.fixed.run.clone(), proof };
        let committed = &mut self.state.committed;
        committed.authority.get_mut(&ending)?.state = closed;
        committed.authority.insert(other.clone(), Authority { generation: wanted, state: AuthorityState::Granted });
        let older = committed.asks.len().saturating_sub(1);
        committed.asks.drain(..older);
        committed.merged = None;
        committed.phase = if committed.phase == Phase::Revoked { Phase::Granted } else { Phase::Idle };
        self.intend(&other, wanted);
        Some(())
    }

    /// The region whose right has ended, for which generation, and how that is proven.
    fn closed(&self) -> Option<(RegionId, Generation, Proof)> {
        let (ending, wanted) = self.wanted()?;
        let (committed, rules) = (&self.state.committed, self.fixed.rules);
        let is_retired = |id: &AgentId| self.state.retired.contains(id);
        let mut lists = givers(&self.service(committed), &ending, &self.fixed.agents, is_retired);
        if rules == Rules::AskListNotVersioned {
            lists.drain(..committed.asks.len().saturating_sub(1));
        }
        if rules == Rules::MergedListsAsOne && committed.merged.is_some() {
            let of_merged = lists.split_off(committed.asks.len());
            lists.push(of_merged.into_iter().flatten().collect());
        }
        let merged = committed.merged.iter().flat_map(|merged| &merged.members);
        let on_lists: BTreeSet<&AgentId> = committed.asks.iter().flat_map(|list| &list.members).chain(merged).collect();
        let reaction = if rules == Rules::NoTimeToReact { 0 } else { REACTION };
        let by_steps = self.fixed.scenario.fenced_by_steps && ending == y();
        let fence = match (by_steps, self.state.fence_seen) {
            (false, _) => FenceSeen::NoSteps,
            (true, false) => FenceSeen::Open,
            (true, true) => FenceSeen::Closed,
        };
        let given_up = |id: &AgentId| {
            let acked = self.state.ledger.acked(&self.fixed.id, id);
            rules != Rules::GoneNotWaitedFor || acked.is_some_and(|acked| acked.ack.floor >= wanted)
        };
        let case = Case {
            service: &self.fixed.id,
            region: &ending,
            wanted,
            holders: self
                .of(&ending)
                .map(|(id, _)| id)
                .filter(|id| on_lists.contains(id) && !is_retired(id) && given_up(id))
                .cloned()
                .collect(),
            lists,
            terms: Terms { length: LENGTH, margin: Duration::ZERO },
            dead_man: (!by_steps).then_some(Duration::from_nanos(reaction)),
            fence,
            needs_agent: by_steps && !self.state.fence_seen,
            is_written: self.state.ledger.is_written(&self.fixed.id, &ending),
        };
        match closing(&case, &self.state.ledger, self.mono()) {
            Closing::Proven(proof) => Some((ending.clone(), wanted, proof)),
            Closing::Waiting { .. } => None,
        }
    }

    fn consent(&mut self) -> Option<()> {
        let (ending, wanted) = self.wanted()?;
        self.state.consents = self.state.consents.checked_sub(1)?;
        let closed = AuthorityState::ClosedByConsent { run: self.fixed.run.clone(), keys: Vec::new() };
        let target = region("x");
        let committed = &mut self.state.committed;
        committed.authority.get_mut(&ending)?.state = closed;
        committed.authority.insert(target.clone(), Authority { generation: wanted, state: AuthorityState::Granted });
        committed.phase = Phase::Granted;
        self.intend(&target, wanted);
        Some(())
    }

    fn prove_returned(&mut self) -> Option<()> {
        let proven = AuthorityState::Proven { run: self.fixed.run.clone(), proof: self.returned()? };
        self.state.committed.authority.get_mut(&y())?.state = proven;
        Some(())
    }

    /// The proof that the region which was given up by consent is closed.
    fn returned(&self) -> Option<Proof> {
        let (wanted, returned) = (self.given_up()?, y());
        let fencing = &self.fixed.service.manifest.fence;
        let case = case_of_returned(&self.fixed.id, &returned, wanted, &self.fixed.agents, fencing);
        let mut case = Case { terms: Terms { length: LENGTH, margin: Duration::ZERO }, ..case };
        if self.fixed.rules == Rules::ReturnedUnasked {
            (case.holders, case.lists) = (BTreeSet::new(), Vec::new());
        }
        match closing(&case, &self.state.ledger, self.mono()) {
            Closing::Proven(proof) => Some(proof),
            Closing::Waiting { .. } => None,
        }
    }

    fn abort(&mut self) -> Option<()> {
        let x = region("x");
        let h = self.state.committed.generation;
        let may_have_called = self
            .of(&x)
            .any(|(id, node)| node.holder.record().open_call == Some(h) || self.state.calls.contains_key(id));
        if may_have_called || self.state.arrived.as_ref().is_some_and(|(at, _)| *at == x) {
            return None;
        }
        let generation = h.next();
        let committed = &mut self.state.committed;
        match committed.phase {
            Phase::Idle | Phase::Unwinding => return None,
            Phase::Revoked => {
                let granted = Authority { generation, state: AuthorityState::Granted };
                committed.authority.insert(region("y"), granted);
                committed.phase = Phase::Idle;
            }
            Phase::Granted => {
                committed.authority.get_mut(&x)?.state = AuthorityState::Ending { wanted: generation };
                committed.phase = Phase::Unwinding;
            }
        }
        committed.generation = generation;
        if committed.phase == Phase::Idle {
            self.intend(&region("y"), generation);
        }
        self.state.aborts = self.state.aborts.checked_sub(1)?;
        Some(())
    }

    fn change_list(&mut self) -> Option<()> {
        let members = self.fixed.lists.get(self.state.changes + 1)?.clone();
        self.state.changes += 1;
        let committed = &mut self.state.committed;
        let merged = committed.merged.as_ref().map_or(0, |merged| merged.version);
        let mut version = committed.asks.last()?.version.max(merged) + 1;
        if self.fixed.scenario.merging {
            let AskList { members: oldest, .. } = committed.asks.remove(0);
            committed.merged = Some(MergedAsks::with(committed.merged.take(), oldest, version));
            version += 1;
        }
        committed.asks.push(AskList { version, members });
        Some(())
    }

    /// A call that lets its region write, as its newest intent says.
    fn call_begins(&mut self, id: &AgentId) -> Option<()> {
        let now = self.state.now;
        let rules = self.fixed.rules;
        self.state.begun = self.state.begun.checked_sub(1)?;
        let node = self.state.nodes.get_mut(id)?;
        let generation = node.intent?;
        let begun = node.holder.begin_call(generation, Duration::from_nanos(DEADLINE), stamp(now));
        if begun.is_err() && rules != Rules::CallWithoutLease {
            return None;
        }
        self.state.calls.insert(id.clone(), now + DEADLINE);
        Some(())
    }

    fn intend(&mut self, region: &RegionId, generation: Generation) {
        let agents = self.fixed.agents.iter().filter(|(_, record)| record.region == *region);
        for (id, _) in agents {
            if let Some(node) = self.state.nodes.get_mut(id) {
                node.intent = Some(generation);
            }
        }
    }

    /// The region whose right ends for a run, and the generation that is wanted.
    fn wanted(&self) -> Option<(RegionId, Generation)> {
        let committed = &self.state.committed;
        let mut authority = committed.authority.iter().filter(|_| !committed.unconfirmed);
        authority.find_map(|(region, authority)| match authority.state {
            AuthorityState::Ending { wanted } => Some((region.clone(), wanted)),
            _ => None,
        })
    }

    fn region_of(&self, id: &AgentId) -> Option<RegionId> {
        self.fixed.agents.get(id).map(|record| record.region.clone())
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

    fn service(&self, committed: &Committed) -> Arc<Service> {
        let mut services = self.fixed.services.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = services.get(committed) {
            return Arc::clone(known);
        }
        let service = Arc::new(Service {
            authority: committed.authority.clone(),
            asks: committed.asks.clone(),
            merged_asks: committed.merged.clone(),
            generation: committed.generation,
            active: committed.active.clone(),
            unconfirmed: committed.unconfirmed && self.fixed.rules != Rules::BackupNamesTheWriter,
            named: committed.named,
            ..self.fixed.service.clone()
        });
        services.insert(committed.clone(), Arc::clone(&service));
        service
    }
}

/// A service whose fence closes by itself.
fn service() -> Service {
    let yaml = "apiVersion: mesh/v1\nservice: s\nwriter: single\nregions: {y: primary, x: standby}\n\
                objectives: {rto: 1m, rpo: 0s}\nfence: [{lease-endpoint: {reaction: 1s}}]\n";
    let manifest = Box::new(mesh_manifest::parse(yaml, "model.yaml").expect("the manifest is valid"));
    let mut fleet = Fleet::default();
    let command =
        Command::ApplyManifest { manifest, source: yaml.to_owned(), by: "model".to_owned(), expected_version: 0 };
    fleet.apply(Timestamp::default(), &command);
    let mut service = fleet.services.into_values().next().expect("it was applied");
    // Shorter than a manifest may say: a tick is a nanosecond.
    let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_nanos(REACTION) }];
    service.manifest.fence = Fencing { fences, length: LENGTH, margin: Duration::ZERO };
    service.lease_longest = LENGTH;
    service
}

fn stamp(now: u64) -> Stamp {
    let now = Duration::from_nanos(now);
    Stamp { boottime: now, monotonic: now, realtime: now }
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
