//! The judges. They see everything, decide nothing, and share no code with what they judge. One rule of docs/invariants.md a file.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use mesh_core::health::{Pattern, Verdict};
use mesh_core::model::ids::{AgentId, Generation, IntentSeq, RunId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{Applied, Command, Fleet, Reply};

use crate::Micros;
use crate::aim::Moment;
use crate::audit::Audit;
use crate::cloud::Server;
use crate::consensus::FOUNDING_TERM;
use crate::event::{Answer, Entry, Log};
use crate::plant::spoil::spoil_founding;
use crate::setting::spread_intents;
use crate::world::World;

pub mod audit_chain;
pub mod blast_cap;
pub mod cold_start;
pub mod converges;
pub mod done_means_read_back;
pub mod durable_ack;
pub mod fail_static;
pub mod failover_deadline;
pub mod fence_on_return;
pub mod fenced_generation;
pub mod human_wins;
pub mod intent_before_effect;
pub mod least_privilege;
pub mod linearizable;
pub mod never_empty;
pub mod no_flap;
pub mod observer_quorum;
pub mod one_effect_per_key;
pub mod one_writer;
pub mod preflight_complete;
pub mod repairs_any;
pub mod replica_agreement;
pub mod rpo_gate;
pub mod self_doubt;
pub mod two_person;
pub mod unknown_is_not_failed;

/// Violations that are kept of one world: the first is what counts.
const VIOLATIONS_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub at: Micros,
    pub rule: &'static str,
    pub text: String,
}

/// Unbroken rows of failed answers, first and last: the present one, and the one before.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rows {
    pub now: Option<(Micros, Micros)>,
    pub before: Option<(Micros, Micros)>,
    /// When the last three rows began, the newest first.
    pub began: [Option<Micros>; 3],
}

pub struct Judge {
    pub violations: Vec<Violation>,
    /// The runs as they stood at the first of them.
    pub account: Vec<String>,
    /// The committed entries, as first reported by any node, and the resulting state.
    pub committed: Vec<Rc<Entry>>,
    pub fleet: Fleet,
    /// What each agent was really answered about each region, lately.
    pub answers: Vec<Rows>,
    pub workloads: usize,
    /// Calls that a provider really carried out.
    pub effects: BTreeMap<IntentSeq, Generation>,
    /// Intents whose committed outcome is that nothing was done.
    pub refused: BTreeSet<IntentSeq>,
    /// Intents whose committed outcome is done.
    pub done: BTreeSet<IntentSeq>,
    /// Interesting situations that came about.
    pub sometimes: BTreeMap<&'static str, u64>,
    pub starts: Vec<Micros>,
    /// When somebody began to lead last.
    pub led_since: Micros,
    /// When a region other than the first took writes first.
    pub first_write: Option<Micros>,
    pub last_verdict: Option<(Verdict, Pattern)>,
    pub granted: BTreeSet<(usize, Generation)>,
    pub results: replica_agreement::Results,
    pub chain: audit_chain::Chain,
    pub quorum: fail_static::Quorum,
    pub halted: human_wins::Halted,
    pub ring: two_person::Ring,
    pub moves: blast_cap::Moves,
    pub flaps: no_flap::Flaps,
    pub grounds: observer_quorum::Grounds,
    pub once: one_effect_per_key::Once,
    pub names: never_empty::Names,
    pub stood: self_doubt::Stood,
    pub cold: Option<cold_start::Cold>,
    pub finale: Option<failover_deadline::Finale>,
    pub tries: repairs_any::Tries,
    pub begun: preflight_complete::Begun,
    /// By run: what its target lacked when it began.
    pub missing: BTreeMap<RunId, Micros>,
    /// Regions that count as closed by consent.
    pub given_up: BTreeSet<usize>,
    pub promised: durable_ack::Promised,
    pub journals: durable_ack::Journals,
    pub denied: least_privilege::Denied,
}

impl Judge {
    pub fn new(log: &Log, fleet: Fleet, agents: usize, workloads: usize) -> Self {
        Self {
            violations: Vec::new(),
            account: Vec::new(),
            committed: log.to_vec(),
            fleet,
            answers: vec![Rows::default(); agents * workloads],
            workloads,
            effects: BTreeMap::new(),
            refused: BTreeSet::new(),
            done: BTreeSet::new(),
            sometimes: BTreeMap::new(),
            starts: Vec::new(),
            led_since: 0,
            first_write: None,
            last_verdict: None,
            granted: BTreeSet::new(),
            results: replica_agreement::Results::after(log.len()),
            chain: audit_chain::Chain::default(),
            quorum: fail_static::Quorum::default(),
            halted: human_wins::Halted::default(),
            ring: two_person::Ring::from_log(log),
            moves: blast_cap::Moves::default(),
            flaps: no_flap::Flaps::default(),
            grounds: observer_quorum::Grounds::default(),
            once: one_effect_per_key::Once::default(),
            names: never_empty::Names::default(),
            stood: self_doubt::Stood::for_agents(agents),
            cold: None,
            finale: None,
            tries: repairs_any::Tries::default(),
            begun: preflight_complete::Begun::default(),
            missing: BTreeMap::new(),
            given_up: BTreeSet::new(),
            promised: vec![Vec::new(); agents],
            journals: BTreeMap::new(),
            denied: BTreeMap::new(),
        }
    }
}

impl World {
    pub fn violated(&mut self, rule: &'static str, text: String) {
        self.trace.note_text(&text);
        if self.judge.violations.is_empty() {
            self.judge.account = self.account();
        }
        if self.judge.violations.len() < VIOLATIONS_MAX {
            self.judge.violations.push(Violation { at: self.now, rule, text });
        }
    }

    /// A situation in which something could go wrong came about.
    pub fn reached(&mut self, what: &'static str) {
        *self.judge.sometimes.entry(what).or_default() += 1;
    }

    /// A node commits an entry, before it applies it.
    pub fn judge_commit(&mut self, node: usize, index: usize, entry: &Rc<Entry>) {
        if !self.agrees_with_committed(node, index, entry) {
            return;
        }
        self.judge.committed.push(Rc::clone(entry));
        let mut fleet = std::mem::take(&mut self.judge.fleet);
        let applied = self.applied(&mut fleet, entry, entry.at);
        self.judge.fleet = fleet;
        self.judge.results.add(applied.as_ref(), &self.judge.fleet);
        let (Some(command), Some(applied)) = (&entry.command, applied) else { return };
        if self.audited(&applied) {
            self.judge.chain.canon.append(index + 1, entry.at, command, &applied, None);
        }
        let kind = applied.note.kind.clone();
        self.trace.note_text(&kind);
        self.trace.note_text(&applied.note.text);
        if applied.note.refused {
            self.reached("refused at commit");
            return;
        }
        *self.counts.decisions.entry(kind).or_default() += 1;
        self.judge_evidence(entry);
        self.judge_command(command, &applied, entry.at);
        self.judge_authority();
        self.judge_given_up();
    }

    fn judge_command(&mut self, command: &Command, applied: &Applied, at: Timestamp) {
        // A repeated request starts nothing.
        if !matches!(applied.reply, Reply::RunStarted { existing: true, .. }) {
            self.judge_two_person(command, at);
        }
        self.judge_lifted(command);
        match command {
            Command::StartRun { plan, cause, .. } => {
                let plan = plan.clone();
                if self.judge_waves(&plan, cause, applied) {
                    self.judge_start(&plan, cause, at);
                    if let Some(run) = &applied.note.run {
                        self.think_better(run, cause);
                    }
                }
                let run = applied.note.run.clone();
                if let Some(run) = run {
                    self.judge_begun(&run);
                    self.note_missing(&run);
                    self.aim(Moment::Started, &run);
                }
            }
            Command::Acknowledge { service, .. } => self.judge.flaps.acknowledged(service, at),
            Command::OpenIntent { run, step, agent, direction } => {
                self.judge_intents(run, step);
                self.part_databases(run, step, *direction);
                if let Some(agent) = self.names.agent(agent) {
                    self.aim(Moment::Opened { agent }, run);
                }
            }
            Command::DenyIdentity { holder, .. } => {
                self.judge.denied.entry(holder.name.clone()).or_insert(self.now);
            }
            Command::RetireAgent { agent, .. } => {
                self.reached("an agent was retired");
                self.judge.denied.entry(agent.to_string()).or_insert(self.now);
            }
            Command::Grant { run, .. } => self.aim(Moment::Granted, run),
            Command::Revoke { run } => {
                self.judge_closing(run);
                self.strike_promisers();
            }
            Command::CloseIntent { run, step, direction, seq, outcome } => {
                self.judge_closed(run, step, *direction, *seq, outcome);
                self.judge_tries(run, step, *direction, *seq, outcome);
            }
            _ => {}
        }
    }

    /// The mesh continues from an older history: later entries are discarded.
    pub fn judge_restored(&mut self, log: &Log) {
        let founding = log.iter().take_while(|entry| entry.term == FOUNDING_TERM).count();
        let (mut fleet, mut canon) = (Fleet::default(), Audit::default());
        let mut results = replica_agreement::Results::after(founding);
        for (index, entry) in log.iter().enumerate() {
            if index == founding {
                spread_intents(&mut fleet, &self.names);
                spoil_founding(self.plant, &mut fleet);
            }
            let applied = self.applied(&mut fleet, entry, entry.at);
            if index < founding {
                continue;
            }
            results.add(applied.as_ref(), &fleet);
            if let (Some(command), Some(applied)) = (&entry.command, &applied)
                && self.audited(applied)
            {
                canon.append(index + 1, entry.at, command, applied, None);
            }
        }
        let known = |name: &AgentId| fleet.agents.get(name).is_some_and(|record| record.journal.is_some());
        self.judge.journals.retain(|name, _| known(name));
        self.judge.denied.retain(|name, _| fleet.denied.keys().any(|holder| holder.name == *name));
        self.judge.ring.start_over(&fleet);
        self.judge.chain.start_over(canon);
        (self.judge.committed, self.judge.fleet, self.judge.results) = (log.to_vec(), fleet, results);
        self.judge.halted = human_wins::Halted::default();
        self.judge.flaps = no_flap::Flaps::default();
        self.judge.given_up.clear();
    }

    pub fn judge_proposal(&mut self, node: usize, command: &Command) {
        if self.leader().is_some_and(|leader| leader != node) {
            self.reached("an old leader proposed");
        }
        self.judge_grounds(self.nodes[node].term, command);
        match command {
            Command::ProveClosed { .. } => self.reached("a region was proven closed"),
            Command::StartRun { plan, .. } => self.judge_doubts(node, plan),
            _ => {}
        }
    }

    /// The runs, line by line, and what was found wrong.
    fn account(&self) -> Vec<String> {
        let mut lines: Vec<String> = vec![format!("{:?}", self.set)];
        for run in self.judge.fleet.runs.values() {
            lines.push(format!("{} from {} to {}: {:?}", run.id, run.plan.from, run.plan.to, run.state));
            let of = run.timeline.iter().map(|line| {
                let step = line.step.as_ref().map_or_else(String::new, ToString::to_string);
                format!("  {} {step} {}", line.at, line.text)
            });
            lines.extend(of);
        }
        let faults =
            self.faults.iter().filter(|planned| planned.from <= self.now && planned.until + 20_000_000 > self.now);
        lines.extend(faults.map(|at| format!("{} ms to {} ms: {:?}", at.from / 1_000, at.until / 1_000, at.fault)));
        lines.extend(self.describe_rights());
        lines.push(format!("now {} ms, {}", self.now / 1_000, self.judge.fleet.now));
        lines
    }

    /// Who may write, by the replicated state, the agents and the servers.
    fn describe_rights(&self) -> Vec<String> {
        let service = &self.judge.fleet.services[&self.names.service];
        let mut lines = vec![format!(
            "{} is active in {}, armed {}, unconfirmed {}, {} ask lists, the newest of {:?}",
            self.names.service,
            service.active,
            service.armed,
            service.unconfirmed,
            service.asks.len(),
            service.asks.last().map(|list| &list.members),
        )];
        let authority = service.authority.iter();
        lines.extend(authority.map(|(region, of)| format!("  {region}: {:?} at {}", of.state, of.generation)));
        for (agent, it) in self.agents.iter().enumerate() {
            let (name, standing) = (&self.names.agents[agent], self.standing_of(agent));
            let welcomed = it.conn.as_ref().is_some_and(|conn| conn.welcomed);
            lines.push(format!("  {name}: alive {}, session {welcomed}, right {standing:?}", it.alive));
        }
        for (region, server) in self.names.regions.iter().zip(&self.cloud.servers) {
            let Server { primary, fenced, timeline, written, proxy_open, .. } = server;
            lines.push(format!(
                "  database of {region}: primary {primary}, fenced {fenced}, timeline {timeline}, written up to {} ms, proxy open \
                 {proxy_open}",
                written / 1_000
            ));
        }
        lines
    }

    pub fn judge_verdict(&mut self, active: Option<(Verdict, Pattern)>) {
        self.judge.last_verdict = active;
        match active.map(|(verdict, _)| verdict) {
            Some(Verdict::Down) => self.reached("the active region was down"),
            Some(Verdict::Suspect) => self.reached("the active region was suspect"),
            Some(Verdict::Healthy | Verdict::Unknown) | None => {}
        }
    }

    pub fn judge_answer(&mut self, agent: usize, about: usize, answer: &Answer) {
        let passed = match answer {
            Answer::Passed => true,
            Answer::Failed => false,
            Answer::Unknown => return,
        };
        self.judge_alone(agent);
        let now = self.now;
        let rows = &mut self.judge.answers[agent * self.judge.workloads + about];
        if passed {
            rows.before = rows.now.take().or(rows.before);
        } else {
            if rows.now.is_none() {
                let [last, before, _] = rows.began;
                rows.began = [Some(now), last, before];
            }
            rows.now = Some((rows.now.map_or(now, |(first, _)| first), now));
        }
    }
}
