//! What a coordinator keeps in memory, and what it does while it leads: `coordinator/src/{driver,sessions}` as a small
//! model. The core decides what is due.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use mesh_core::controller::engine::{self, AgentPresence, View};
use mesh_core::controller::evaluation::last_look;
use mesh_core::controller::late_calls::LateCalls;
use mesh_core::controller::leases::{Ledger, due};
use mesh_core::controller::proposals::{Proposals, subject};
use mesh_core::health::SelfReport;
use mesh_core::health::held::Held;
use mesh_core::lease::{Ack, News};
use mesh_core::model::ids::{AgentId, Generation, IntentSeq, RunId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::state::run::{Need, Run, RunState};
use mesh_core::state::{Applied, Authority, AuthorityState, Command, Fleet, Reply};

use crate::consensus::Role;
use crate::desk::{Check, SentSignal};
use crate::event::{Entry, Event, Heard, Report, Say};
use crate::life::Life;
use crate::people::Asking;
use crate::plant::Bug;
use crate::plant::spoil::{hide, show};
use crate::setting::{AGENTS_PER_REGION, Names, REGIONS_MAX};
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

mod judging;

pub const AGENT_SILENCE: Duration = Duration::from_secs(6);
const LOOK_EVERY: Micros = SECOND;
/// How late a call may be seen by the leader's own count.
const LATE_LOOK: Duration = Duration::from_millis(200);
/// One in this many checks is made even though it could be skipped.
const LOOK_ANYWAY: u64 = 251;

/// An agent's session, as the leader has it. Times are of its steady clock.
pub struct Live {
    pub conn: usize,
    heard: Duration,
    /// The last answer to a ping that this leader gave.
    pub ponged: Option<Duration>,
    offered: BTreeSet<IntentSeq>,
    reported: BTreeSet<Generation>,
}

#[derive(Default)]
pub struct Office {
    pub term: u64,
    pub ledger: Ledger,
    /// Since a quorum confirmed the term.
    pub led_since: Option<Timestamp>,
    /// By agent.
    pub sessions: Vec<Option<Live>>,
    /// By agent: when one without a session was heard last.
    gone: Vec<Option<Duration>>,
    /// Agents whose hosts were replaced: their regions, and when they were heard last.
    past: BTreeMap<AgentId, (usize, Duration)>,
    /// By agent and region.
    desk: Vec<Option<Check>>,
    lags: Vec<Option<Held>>,
    reports: Vec<Option<SelfReport>>,
    /// Up to which index of the log the state was looked at, and whether it needs no action.
    calm: (usize, bool),
    proposals: Proposals,
    /// The subjects of its own proposals, by the index at which they will be applied.
    proposed: BTreeMap<usize, String>,
    lost: BTreeMap<(RunId, IntentSeq), Command>,
    settling: BTreeMap<usize, (usize, IntentSeq)>,
    /// What people wait for, by the index at which it will be applied.
    pub asked: BTreeMap<usize, Asking>,
    late: LateCalls,
    next_round: Micros,
    looks: u64,
}

impl Office {
    pub fn new(agents: usize) -> Self {
        let places = agents * REGIONS_MAX;
        Self {
            sessions: (0..agents).map(|_| None).collect(),
            gone: vec![None; agents],
            desk: vec![None; places],
            lags: vec![None; places],
            reports: vec![None; agents],
            ..Self::default()
        }
    }

    fn live(&self, agent: usize) -> Option<&Live> {
        self.sessions[agent].as_ref()
    }

    /// The state that it has applied needs no action, and it leads.
    pub fn is_calm(&self, applied: usize) -> bool {
        self.calm == (applied, true) && self.led_since.is_some()
    }

    /// Whether any agent's latest report says that the region fails.
    pub fn sees_fail(&self, region: usize) -> bool {
        self.desk.iter().skip(region).step_by(REGIONS_MAX).flatten().any(Check::fails)
    }

    pub fn was_heard(&mut self, agent: usize, now: Duration) {
        if let Some(live) = &mut self.sessions[agent] {
            live.heard = now;
        }
    }

    /// The agent that was known as `former` is gone for good; another one begins in its place.
    pub fn forget(&mut self, agent: usize, former: AgentId) {
        let heard = self.sessions[agent].take().map(|live| live.heard).or_else(|| self.gone[agent].take());
        if let Some(heard) = heard {
            self.past.insert(former, (agent / AGENTS_PER_REGION, heard));
        }
        self.reports[agent] = None;
        for place in agent * REGIONS_MAX..(agent + 1) * REGIONS_MAX {
            self.desk[place] = None;
            self.lags[place] = None;
        }
    }

    /// When the agent in this place was heard last.
    pub fn last_heard(&self, agent: usize) -> Option<Duration> {
        self.live(agent).map(|live| live.heard).or(self.gone[agent])
    }

    /// As [`Self::last_heard`], of one whose host was replaced.
    pub fn heard_before(&self, former: &AgentId) -> Option<Duration> {
        self.past.get(former).map(|(_, heard)| *heard)
    }

    /// What an agent said. True if something fails, or does no longer. Other news waits for the next round, so that a session
    /// that rests causes the same rounds as one that is played.
    pub fn hold(&mut self, agent: usize, signals: Vec<SentSignal>, now: Duration) -> bool {
        let mut changed = false;
        for reported in signals {
            let place = agent * REGIONS_MAX + reported.region;
            match (reported.is_lag(), &mut self.lags[place], &mut self.desk[place]) {
                (true, Some(lags), _) => {
                    lags.renew(reported.signal, reported.age, now);
                }
                (true, lags @ None, _) => *lags = Some(Held::new(reported.signal, reported.age, now)),
                (false, _, Some(check)) => {
                    changed |= check.fails();
                    check.renew(reported, now);
                    changed |= check.fails();
                }
                (false, _, check @ None) => {
                    changed = true;
                    *check = Some(Check::new(reported, now));
                }
            }
        }
        changed
    }

    /// Is this the newest lag that the agent has reported?
    pub fn has_lag(&self, agent: usize, reported: &SentSignal) -> bool {
        let held = self.lags[agent * REGIONS_MAX + reported.region].as_ref();
        reported.is_lag() && held.is_some_and(|held| held.signal().at == reported.signal.at)
    }

    pub fn begin(&mut self, term: u64, steady: Duration) {
        self.term = term;
        self.ledger = Ledger::elected(steady);
        self.led_since = None;
        self.proposals = Proposals::default();
        self.proposed.clear();
        self.lost.clear();
        self.settling.clear();
        self.asked.clear();
        self.next_round = 0;
        self.calm = (0, false);
    }
}

impl World {
    pub fn end_office(&mut self, node: usize) {
        self.nodes[node].office.led_since = None;
        for agent in 0..self.agents.len() {
            let Some(live) = self.nodes[node].office.sessions[agent].take() else { continue };
            self.nodes[node].office.gone[agent] = Some(live.heard);
            if self.nodes[node].alive {
                let leader = self.nodes[node].leader;
                self.say_to_agent(live.conn, Heard::NotLeader { leader });
            }
        }
    }

    pub fn steady(&self, node: usize) -> Duration {
        self.nodes[node].clocks.stamp(self.now).monotonic
    }

    pub fn leads(&self, node: usize) -> bool {
        self.nodes[node].alive && self.nodes[node].role == Role::Leader
    }

    pub fn wake(&mut self, node: usize, delay: Micros) {
        let (at, now) = (self.now + delay, self.now);
        let it = &mut self.nodes[node];
        if it.office.next_round > now && it.office.next_round <= at {
            return;
        }
        it.office.next_round = at;
        let epoch = it.epoch;
        self.after(delay, Event::Round { node, epoch });
    }

    /// An entry was applied here.
    pub fn note_applied(&mut self, node: usize, index: usize, entry: &Rc<Entry>, applied: Option<Applied>) {
        if !self.leads(node) {
            return;
        }
        if entry.term == self.nodes[node].term && self.nodes[node].office.led_since.is_none() {
            let now = self.nodes[node].mesh_time(self.now);
            self.nodes[node].office.led_since = Some(now);
        }
        let now = self.steady(node);
        let office = &mut self.nodes[node].office;
        if let Some(subject) = office.proposed.remove(&index) {
            if let Some(Applied { reply: Reply::Refused(_), .. }) = &applied {
                office.proposals.record_failure(subject, now);
            } else {
                office.proposals.record_success(&subject);
            }
        }
        let (settling, asked) = (office.settling.remove(&index), office.asked.remove(&index));
        if let Some(Command::DenyIdentity { .. } | Command::RetireAgent { .. }) = &entry.command {
            self.end_denied_sessions(node);
        }
        if let Some((conn, seq)) = settling {
            self.say_to_agent(conn, Heard::OutcomeAck(seq));
        }
        if let Some(asking) = asked {
            self.committed(node, index, asking, applied);
        }
        self.wake(node, 1);
    }

    // What agents say.

    pub fn hear_say(&mut self, conn: usize, say: Say) {
        let (agent, node) = (self.conns[conn].agent, self.conns[conn].node);
        if !self.nodes[node].alive || self.conns[conn].epoch != self.nodes[node].epoch {
            return;
        }
        if let Say::Hello = say {
            self.hear_hello(conn, node);
            return;
        }
        let now = self.steady(node);
        let office = &mut self.nodes[node].office;
        let Some(live) = office.sessions[agent].as_mut().filter(|live| live.conn == conn) else { return };
        if now.saturating_sub(live.heard) >= AGENT_SILENCE {
            self.end_session(node, agent);
            return;
        }
        live.heard = now;
        match say {
            Say::Hello => {}
            Say::Ping { nonce, report, ack } => {
                office.reports[agent] = Some(report);
                self.hear_ack(node, agent, ack);
                if let Some(took) = self.read_index_for(conn, node) {
                    let (epoch, term) = (self.nodes[node].epoch, self.nodes[node].term);
                    self.after(took, Event::ReadIndexed { node, epoch, term, conn, nonce: Some(nonce) });
                }
            }
            Say::Standings(ack) => self.hear_ack(node, agent, ack),
            Say::Halted { asking, run } => self.hear_halted(node, agent, asking, &run),
            Say::Signals(signals) => self.hear_signals(node, agent, signals, now),
            Say::Outcome(report) => self.hear_outcome(node, conn, *report),
        }
    }

    fn read_index_for(&mut self, conn: usize, node: usize) -> Option<Micros> {
        let mut rng = self.conns[conn].rng.clone();
        let took = self.read_index(node, &mut rng);
        self.conns[conn].rng = rng;
        took
    }

    fn hear_hello(&mut self, conn: usize, node: usize) {
        if self.nodes[node].role != Role::Leader {
            let leader = self.nodes[node].leader;
            self.say_to_agent(conn, Heard::NotLeader { leader });
            return;
        }
        if let Some(took) = self.read_index_for(conn, node) {
            let (epoch, term) = (self.nodes[node].epoch, self.nodes[node].term);
            self.after(took, Event::ReadIndexed { node, epoch, term, conn, nonce: None });
        }
    }

    pub fn read_indexed(&mut self, node: usize, epoch: u32, term: u64, conn: usize, nonce: Option<u64>) {
        let it = &self.nodes[node];
        if it.epoch != epoch || it.term != term || it.role != Role::Leader {
            return;
        }
        let (agent, now) = (self.conns[conn].agent, self.steady(node));
        let Some(nonce) = nonce else {
            let live = Live { conn, heard: now, ponged: None, offered: BTreeSet::new(), reported: BTreeSet::new() };
            if self.set.mix.life != Life::default() && !self.lets_in(node, conn) {
                return;
            }
            let office = &mut self.nodes[node].office;
            office.gone[agent] = None;
            office.sessions[agent] = Some(live);
            self.say_to_agent(conn, Heard::Welcome { term });
            self.wake(node, 1);
            return;
        };
        if let Some((paused, news)) = self.pong(node, conn, self.now) {
            self.say_to_agent(conn, Heard::Pong { nonce, paused, news });
        }
    }

    /// What a leader answers to a ping at `at`: which runs stand still, and what it says of the right to write.
    pub fn pong(&mut self, node: usize, conn: usize, at: Micros) -> Option<(BTreeSet<RunId>, Option<News>)> {
        let agent = self.conns[conn].agent;
        let it = &mut self.nodes[node];
        let (mesh_now, now) = (it.mesh_time(at), it.clocks.stamp(at).monotonic);
        let live = it.office.sessions[agent].as_mut().filter(|live| live.conn == conn)?;
        live.ponged = Some(now);
        let id = &self.names.service;
        let service = &it.fleet.services[id];
        let news = it.office.ledger.news(id, service, &self.names.agents[agent], &it.fleet.agents, now);
        let mut paused: BTreeSet<RunId> = it.fleet.stopped(mesh_now).cloned().collect();
        if self.plant == Some(Bug::PauseUntold) {
            paused.clear();
        }
        Some((paused, news))
    }

    fn hear_ack(&mut self, node: usize, agent: usize, ack: Ack) {
        let now = self.steady(node);
        let (service, id) = (&self.names.service, &self.names.agents[agent]);
        let ledger = &mut self.nodes[node].office.ledger;
        let known = ledger.acked(service, id).map(|known| (known.ack.floor, known.ack.writes));
        let changed = known != Some((ack.floor, ack.writes));
        ledger.acknowledged(service, id, ack, now);
        if changed {
            self.wake(node, 1);
        }
    }

    fn hear_signals(&mut self, node: usize, agent: usize, signals: Vec<SentSignal>, now: Duration) {
        if self.nodes[node].office.hold(agent, signals, now) {
            self.wake(node, self.set.rest);
        }
    }

    fn hear_outcome(&mut self, node: usize, conn: usize, report: Report) {
        let Report { run, step, direction, seq, mut outcome } = report;
        if self.bug(Bug::UnknownIsFailed) && outcome.result == mesh_core::state::run::OutcomeResult::Unknown {
            outcome.result = mesh_core::state::run::OutcomeResult::Refused { retry: false };
        }
        if self.bug(Bug::UnknownIsDone) && outcome.result == mesh_core::state::run::OutcomeResult::Unknown {
            outcome.result = mesh_core::state::run::OutcomeResult::Done;
        }
        let index = self.propose(node, Some(Command::CloseIntent { run, step, direction, seq, outcome }));
        self.nodes[node].office.settling.insert(index, (conn, seq));
    }

    /// As `coordinator/src/denials.rs`.
    fn end_denied_sessions(&mut self, node: usize) {
        for agent in 0..self.agents.len() {
            if self.refuses_agent(node, agent) {
                self.end_session(node, agent);
            }
        }
    }

    fn end_session(&mut self, node: usize, agent: usize) {
        let office = &mut self.nodes[node].office;
        if let Some(live) = office.sessions[agent].take() {
            office.gone[agent] = Some(live.heard);
            self.conns[live.conn].ended = true;
        }
    }

    // The leader's own actions.

    pub fn round(&mut self, node: usize, epoch: u32) {
        let it = &self.nodes[node];
        if it.epoch != epoch || !self.leads(node) || it.office.next_round != self.now {
            return;
        }
        self.nodes[node].office.next_round = 0;
        self.wake(node, LOOK_EVERY);
        let Some(led_since) = self.nodes[node].office.led_since else { return };
        if let Some(pause) = self.nodes[node].office.proposals.until_retry(self.steady(node)) {
            self.wake(node, (duration_millis(pause) + 1) * MILLI);
        }
        self.take_up_all(node);
        let it = &mut self.nodes[node];
        it.office.ledger.take_over(it.fleet.services.iter());
        if self.resting > 0 && self.will_judge(node) {
            self.tell_by_now();
        }
        let now = self.nodes[node].mesh_time(self.now);
        if self.asks_for_nothing(node, now) {
            self.automatic(node, now, led_since);
            return;
        }
        let (all, connected) = self.views(node, now, led_since);
        let busy = running(&self.nodes[node].fleet).next().is_some();
        if busy {
            self.engine(node, &all, &connected);
            self.offer(node, now);
        }
        self.leases(node, &all);
        if self.bug(Bug::NoWaves) {
            let hidden = hide(&mut self.nodes[node].fleet);
            self.automatic(node, now, led_since);
            show(&mut self.nodes[node].fleet, hidden);
        } else {
            self.automatic(node, now, led_since);
        }
        if busy && let Some(at) = engine::next_wakeup(&self.nodes[node].fleet, &all) {
            self.wake(node, duration_millis(at.since(now)).max(1) * MILLI);
        }
    }

    /// A resting agent counts as just heard by its leader.
    fn heard(&self, node: usize, agent: usize, live: &Live, steady: Duration) -> Duration {
        let rests = self.agents[agent].rests() && self.conns[live.conn].node == node && !self.conns[live.conn].ended;
        if rests { steady } else { live.heard }
    }

    fn all_heard(&self, node: usize, steady: Duration) -> bool {
        (0..).zip(&self.nodes[node].office.sessions).all(|(agent, live)| {
            live.as_ref()
                .is_some_and(|live| steady.saturating_sub(self.heard(node, agent, live, steady)) < AGENT_SILENCE)
        })
    }

    /// No run, one ask list that has everybody, everybody was heard: engine and leases have nothing to do. One check in
    /// many is still made.
    fn asks_for_nothing(&mut self, node: usize, now: Timestamp) -> bool {
        let steady = self.steady(node);
        let it = &mut self.nodes[node];
        if it.office.calm.0 != it.applied {
            it.office.calm = (it.applied, is_calm(&it.fleet, &self.names));
        }
        // No entry of the log says that an agent has heard of something newer.
        let hears_newer = || {
            let mut services = it.fleet.services.iter();
            services.any(|(id, service)| it.office.ledger.newer(id, service, &it.fleet.agents).is_some())
        };
        if !it.office.calm.1 || hears_newer() || !self.all_heard(node, steady) {
            return false;
        }
        if (self.nodes[node].office.looks + 1).is_multiple_of(LOOK_ANYWAY) && self.plant.is_none() {
            let led_since = self.nodes[node].office.led_since.unwrap_or_default();
            let (all, connected) = self.views(node, now, led_since);
            let it = &self.nodes[node];
            let due = due::due(&it.fleet, &all, &it.office.ledger, steady);
            let all: Vec<Command> = due.commands.into_iter().chain(engine::next(&it.fleet, &connected)).collect();
            assert!(all.is_empty(), "seed {}: nothing was due, but {all:?}", self.seed);
        }
        true
    }

    fn views(&self, node: usize, now: Timestamp, led_since: Timestamp) -> (View, View) {
        let steady = self.steady(node);
        let office = &self.nodes[node].office;
        let mut loads = vec![0; self.agents.len()];
        for (_, _, intent) in running(&self.nodes[node].fleet).flat_map(Run::open_intents) {
            if let Some(agent) = self.names.agent(&intent.agent) {
                loads[agent] += 1;
            }
        }
        let presence = |agent: usize, heard: Duration| {
            let region = self.names.regions[agent / AGENTS_PER_REGION].clone();
            let last_heard = now.minus(steady.saturating_sub(heard));
            (self.names.agents[agent].clone(), AgentPresence { region, last_heard, load: loads[agent] })
        };
        let live: BTreeMap<AgentId, AgentPresence> = (0..)
            .zip(&office.sessions)
            .filter_map(|(agent, live)| Some(presence(agent, self.heard(node, agent, live.as_ref()?, steady))))
            .collect();
        let mut agents: BTreeMap<AgentId, AgentPresence> =
            (0..).zip(&office.gone).filter_map(|(agent, heard)| Some(presence(agent, (*heard)?))).collect();
        agents.extend(live.clone());
        agents.extend(office.past.iter().map(|(id, (region, heard))| {
            let last_heard = now.minus(steady.saturating_sub(*heard));
            (id.clone(), AgentPresence { region: self.names.regions[*region].clone(), last_heard, load: 0 })
        }));
        let active = self.active(node, now, led_since);
        let health = self.health(node, now, led_since);
        let view = |agents| View {
            now,
            agents,
            agent_silence: AGENT_SILENCE,
            led_since,
            active: active.clone(),
            health: health.clone(),
        };
        (view(agents), view(live))
    }

    fn engine(&mut self, node: usize, all: &View, connected: &View) {
        let steady = self.steady(node);
        let it = &mut self.nodes[node];
        it.office.late.note(&it.fleet, steady.saturating_add(LATE_LOOK));
        let (fleet, late) = (&it.fleet, &it.office.late);
        let opens = |command: &Command| matches!(command, Command::OpenIntent { .. });
        let mut due: Vec<Command> = engine::next(fleet, all).into_iter().filter(|command| !opens(command)).collect();
        due.extend(engine::next(fleet, connected).into_iter().filter(opens));
        due.retain(|command| !late.bars(fleet, command, steady));
        for command in self.take_up_lost(node, due) {
            self.propose_once(node, command);
        }
    }

    /// Intents of agents that were silent for too long: their sessions end first.
    fn take_up_lost(&mut self, node: usize, due: Vec<Command>) -> Vec<Command> {
        let (mut others, now) = (Vec::new(), self.steady(node));
        for command in due {
            if self.bug(Bug::LostIntentsKept) && matches!(command, Command::CloseIntent { .. }) {
                continue;
            }
            if self.bug(Bug::ForgetsTheReturned) && self.closes_again(node, &command) {
                continue;
            }
            let Command::CloseIntent { run, seq, .. } = &command else {
                others.push(command);
                continue;
            };
            let key = (run.clone(), *seq);
            let Some(id) = agent_of(&self.nodes[node].fleet, &key) else { continue };
            let Some(agent) = self.names.agent(&id) else {
                // It has no session, and never will.
                self.nodes[node].office.lost.insert(key, command);
                continue;
            };
            let live = self.nodes[node].office.live(agent);
            if live.is_none_or(|live| now.saturating_sub(live.heard) >= AGENT_SILENCE) {
                self.end_session(node, agent);
                self.nodes[node].office.lost.insert(key, command);
            }
        }
        let it = &mut self.nodes[node];
        let fleet = &it.fleet;
        it.office.lost.retain(|key, _| agent_of(fleet, key).is_some());
        it.office.lost.values().cloned().chain(others).collect()
    }

    pub fn propose_once(&mut self, node: usize, command: Command) {
        self.propose_about(node, subject(&command), command);
    }

    pub fn propose_about(&mut self, node: usize, subject: String, command: Command) {
        let now = self.steady(node);
        if self.withholds(node, &command) || !self.nodes[node].office.proposals.begin(&subject, now) {
            return;
        }
        let command = self.spoil_proposal(&self.nodes[node].fleet, command);
        self.judge_proposal(node, &command);
        let index = self.propose(node, Some(command));
        self.nodes[node].office.proposed.insert(index, subject);
    }

    fn offer(&mut self, node: usize, now: Timestamp) {
        let fleet = &self.nodes[node].fleet;
        let mut offers = Vec::new();
        for run in running(fleet).filter(|run| run.paused.is_none()) {
            for (step, direction, intent) in run.open_intents() {
                if self.nodes[node].office.lost.contains_key(&(run.id.clone(), intent.seq)) {
                    continue;
                }
                let Some(mut agent) = self.names.agent(&intent.agent) else { continue };
                if self.bug(Bug::OffersToAnyone) {
                    agent ^= 1;
                }
                let Some(live) = self.nodes[node].office.live(agent) else { continue };
                if live.offered.contains(&intent.seq) {
                    continue;
                }
                let job = engine::job(fleet, &run.id, &step.id, direction, now);
                if let Some(job) = job.filter(|job| job.token.intent == intent.seq) {
                    offers.push((agent, live.conn, job));
                }
            }
        }
        for (agent, conn, job) in offers {
            if let Some(live) = &mut self.nodes[node].office.sessions[agent] {
                live.offered.insert(job.token.intent);
            }
            self.say_to_agent(conn, Heard::Offer(Box::new(job)));
        }
    }

    fn leases(&mut self, node: usize, view: &View) {
        self.tell_ended(node);
        let now = self.steady(node);
        let it = &self.nodes[node];
        let mut due = due::due(&it.fleet, view, &it.office.ledger, now);
        if !last_look::services(&it.fleet, &due).is_empty() && !self.bug(Bug::PlanFileKnowsTheLoss) {
            last_look::check(&it.fleet, &self.evidence(node, view.now, view.led_since), &mut due);
        }
        for command in due.commands {
            self.propose_once(node, command);
        }
        if self.bug(Bug::NoLeaseWait) {
            self.prove_at_once(node);
        }
        if let Some(again) = due.again_in {
            self.wake(node, u64::try_from(again.as_micros()).unwrap_or(SECOND).max(MILLI));
        }
    }

    fn tell_ended(&mut self, node: usize) {
        let service = &self.nodes[node].fleet.services[&self.names.service];
        let wanted = service.authority.values().filter_map(|authority| match authority.state {
            AuthorityState::Ending { wanted } => Some(wanted),
            AuthorityState::Granted
            | AuthorityState::Closed { .. }
            | AuthorityState::ClosedByConsent { .. }
            | AuthorityState::Proven { .. } => None,
        });
        let Some(wanted) = wanted.max() else { return };
        let mut reported = Vec::new();
        for live in self.nodes[node].office.sessions.iter_mut().flatten() {
            if live.reported.insert(wanted) {
                reported.push(live.conn);
            }
        }
        for conn in reported {
            self.say_to_agent(conn, Heard::Revoked(wanted));
        }
    }

    fn closes_again(&self, node: usize, command: &Command) -> bool {
        let Command::OpenIntent { run, direction, .. } = command else { return false };
        self.nodes[node].fleet.runs.get(run).is_some_and(|run| run.is_endless(*direction))
    }

    fn prove_at_once(&mut self, node: usize) {
        let fleet = &self.nodes[node].fleet;
        let service = &fleet.services[&self.names.service];
        let Some(run) = service.current_run.as_ref().and_then(|run| fleet.runs.get(run)) else { return };
        let ending = service.authority.get(&run.plan.from).map(|authority| &authority.state);
        if matches!(ending, Some(AuthorityState::Ending { .. })) {
            let proof = mesh_core::lease::Proof::LeaseEnded { waited: Duration::ZERO, promises: BTreeSet::new() };
            let (run, region) = (run.id.clone(), run.plan.from.clone());
            self.propose_once(node, Command::ProveClosed { run, region, proof });
        }
    }
}

/// Runs that have not ended.
pub fn running(fleet: &Fleet) -> impl Iterator<Item = &Run> {
    fleet.live_runs().map(|(_, run)| run)
}

/// Nothing is under way that a leader would have to see to.
fn is_calm(fleet: &Fleet, names: &Names) -> bool {
    let leased = &fleet.services[&names.service];
    // One whose host was replaced leaves the list after a while.
    let has_all = |members: &BTreeSet<AgentId>| {
        members.len() == names.agents.len() && names.agents.iter().all(|agent| members.contains(agent))
    };
    let ending = |authority: &Authority| matches!(authority.state, AuthorityState::Ending { .. });
    // One that waits for consent continues automatically once its old region is heard.
    let waits = |run: &Run| match &run.state {
        RunState::Held { need: Need::Consent { .. }, .. } => false,
        // The mesh gives the service back to the old region, if it may.
        RunState::Held { .. } => run.open_intents().next().is_none() && !engine::gives_back::may(run),
        _ => false,
    };
    // What waits may wait for an older call; nothing else does.
    let none_is_out = || fleet.services.values().all(|service| service.open_calls.is_empty());
    (running(fleet).next().is_none() || running(fleet).all(waits) && none_is_out())
        && matches!(leased.asks.as_slice(), [list] if has_all(&list.members))
        && !leased.authority.values().any(ending)
        && leased.merged_asks.is_none()
        && !leased.is_named()
}

fn agent_of(fleet: &Fleet, (run, seq): &(RunId, IntentSeq)) -> Option<AgentId> {
    let mut open = fleet.runs.get(run)?.open_intents();
    open.find(|(_, _, intent)| intent.seq == *seq).map(|(_, _, intent)| intent.agent.clone())
}
