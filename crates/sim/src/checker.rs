//! The invariant checkers. They see everything, decide nothing, and share no code with what they check. One file for
//! each rule of docs/internals/invariants.md.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use mesh_core::health::{FailurePattern, HealthStatus};
use mesh_core::model::ids::{AgentId, Generation, IntentSeq, RunId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{AppliedCommand, ClusterState, Command, Reply};

use crate::Micros;
use crate::audit::Audit;
use crate::cloud::Server;
use crate::config::offset_intent_seqs;
use crate::consensus::BOOTSTRAP_TERM;
use crate::event::{Entry, Log, ProbeResult};
use crate::nemesis::Failpoint;
use crate::plant::inject::inject_at_bootstrap;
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

/// Start and end of the current and the previous streak of failed probes.
#[derive(Clone, Copy, Debug, Default)]
pub struct FailureStreaks {
    pub current: Option<(Micros, Micros)>,
    pub previous: Option<(Micros, Micros)>,
    /// When the last three streaks began, the newest first.
    pub started_at: [Option<Micros>; 3],
}

pub struct Checker {
    pub violations: Vec<Violation>,
    /// The state of the runs at the first violation.
    pub report: Vec<String>,
    /// The committed entries, as first reported by any node, and the resulting state.
    pub committed: Vec<Rc<Entry>>,
    pub cluster: ClusterState,
    /// What each agent was really answered about each region, lately.
    pub streaks: Vec<FailureStreaks>,
    pub workloads: usize,
    /// Calls that a provider really carried out.
    pub effects: BTreeMap<IntentSeq, Generation>,
    /// Intents whose committed outcome is that nothing was done.
    pub refused: BTreeSet<IntentSeq>,
    /// Intents whose committed outcome is done.
    pub done: BTreeSet<IntentSeq>,
    /// Interesting situations that occurred.
    pub sometimes: BTreeMap<&'static str, u64>,
    pub starts: Vec<Micros>,
    /// When somebody began to lead last.
    pub leader_since: Micros,
    /// When a region other than the first accepted writes first.
    pub first_write: Option<Micros>,
    pub last_health: Option<(HealthStatus, FailurePattern)>,
    pub granted: BTreeSet<(usize, Generation)>,
    pub results: replica_agreement::ApplyResults,
    pub chain: audit_chain::Chain,
    pub quorum: fail_static::Quorum,
    pub halted: human_wins::Halts,
    pub keyring: two_person::Keyring,
    pub moves: blast_cap::Moves,
    pub flaps: no_flap::Flaps,
    pub evidence: observer_quorum::ProposalEvidence,
    pub effect_counts: one_effect_per_key::EffectCounts,
    pub names: never_empty::ExternalEdits,
    pub observers: self_doubt::ObserverHistory,
    pub cold_start: Option<cold_start::ColdStart>,
    pub final_outage: Option<failover_deadline::FinalOutage>,
    pub attempts: repairs_any::Attempts,
    pub run_starts: preflight_complete::RunStarts,
    /// By run: what its target lacked when it began.
    pub missing_writes: BTreeMap<RunId, Micros>,
    /// Regions that count as fenced by data-loss approval.
    pub loss_approved: BTreeSet<usize>,
    pub promised: durable_ack::PromiseExpiries,
    pub journals: durable_ack::Journals,
    pub denied: least_privilege::Denials,
}

impl Checker {
    pub fn new(log: &Log, cluster: ClusterState, agents: usize, workloads: usize) -> Self {
        Self {
            violations: Vec::new(),
            report: Vec::new(),
            committed: log.to_vec(),
            cluster,
            streaks: vec![FailureStreaks::default(); agents * workloads],
            workloads,
            effects: BTreeMap::new(),
            refused: BTreeSet::new(),
            done: BTreeSet::new(),
            sometimes: BTreeMap::new(),
            starts: Vec::new(),
            leader_since: 0,
            first_write: None,
            last_health: None,
            granted: BTreeSet::new(),
            results: replica_agreement::ApplyResults::after(log.len()),
            chain: audit_chain::Chain::default(),
            quorum: fail_static::Quorum::default(),
            halted: human_wins::Halts::default(),
            keyring: two_person::Keyring::from_log(log),
            moves: blast_cap::Moves::default(),
            flaps: no_flap::Flaps::default(),
            evidence: observer_quorum::ProposalEvidence::default(),
            effect_counts: one_effect_per_key::EffectCounts::default(),
            names: never_empty::ExternalEdits::default(),
            observers: self_doubt::ObserverHistory::for_agents(agents),
            cold_start: None,
            final_outage: None,
            attempts: repairs_any::Attempts::default(),
            run_starts: preflight_complete::RunStarts::default(),
            missing_writes: BTreeMap::new(),
            loss_approved: BTreeSet::new(),
            promised: vec![Vec::new(); agents],
            journals: BTreeMap::new(),
            denied: BTreeMap::new(),
        }
    }
}

impl World {
    pub fn record_violation(&mut self, rule: &'static str, text: String) {
        self.trace.record_text(&text);
        if self.checker.violations.is_empty() {
            self.checker.report = self.violation_report();
        }
        if self.checker.violations.len() < VIOLATIONS_MAX {
            self.checker.violations.push(Violation { at: self.now, rule, text });
        }
    }

    /// A situation in which something could go wrong occurred.
    pub fn record_coverage(&mut self, situation: &'static str) {
        *self.checker.sometimes.entry(situation).or_default() += 1;
    }

    /// A node commits an entry, before it applies it.
    pub fn check_commit(&mut self, node: usize, index: usize, entry: &Rc<Entry>) {
        if !self.agrees_with_committed(node, index, entry) {
            return;
        }
        self.checker.committed.push(Rc::clone(entry));
        let mut cluster = std::mem::take(&mut self.checker.cluster);
        let applied = self.apply_entry(&mut cluster, entry, entry.at);
        self.checker.cluster = cluster;
        self.checker.results.add(applied.as_ref(), &self.checker.cluster);
        let (Some(command), Some(applied)) = (&entry.command, applied) else { return };
        if self.is_audited(&applied) {
            self.checker.chain.canonical.append(index + 1, entry.at, command, &applied, None);
        }
        let kind = applied.summary.kind.clone();
        self.trace.record_text(&kind);
        self.trace.record_text(&applied.summary.text);
        if applied.summary.refused {
            self.record_coverage("refused at commit");
            return;
        }
        *self.counts.decisions.entry(kind).or_default() += 1;
        self.check_evidence(entry);
        self.check_command(command, &applied, entry.at);
        self.check_authority();
        self.check_loss_approved_regions();
    }

    fn check_command(&mut self, command: &Command, applied: &AppliedCommand, at: Timestamp) {
        // A repeated request starts nothing.
        if !matches!(applied.reply, Reply::RunStarted { existing: true, .. }) {
            self.check_two_person(command, at);
        }
        self.record_resume(command);
        match command {
            Command::StartRun { plan, cause, .. } => {
                let plan = plan.clone();
                if self.check_blast_cap(&plan, cause, applied) {
                    self.check_start(&plan, cause, at);
                    if let Some(run) = &applied.summary.run {
                        self.schedule_abort(run, cause);
                    }
                }
                let run = applied.summary.run.clone();
                if let Some(run) = run {
                    self.record_run_start(&run);
                    self.record_missing_writes(&run);
                    self.inject_at(Failpoint::Started, &run);
                }
            }
            Command::Acknowledge { service, .. } => self.checker.flaps.record_acknowledgement(service, at),
            Command::OpenIntent { run, step, agent, direction } => {
                self.check_intents(run, step);
                self.partition_databases(run, step, *direction);
                if let Some(agent) = self.names.agent(agent) {
                    self.inject_at(Failpoint::IntentOpened { agent }, run);
                }
            }
            Command::DenyIdentity { principal, .. } => {
                self.checker.denied.entry(principal.name.clone()).or_insert(self.now);
            }
            Command::RetireAgent { agent, .. } => {
                self.record_coverage("an agent was retired");
                self.checker.denied.entry(agent.to_string()).or_insert(self.now);
            }
            Command::Grant { run, .. } => self.inject_at(Failpoint::Granted, run),
            Command::Revoke { run } => {
                self.check_preflight_complete(run);
                self.crash_lease_peers();
            }
            Command::FinishIntent { run, step, direction, seq, outcome } => {
                self.check_finished_intent(run, step, *direction, *seq, outcome);
                self.check_attempts(run, step, *direction, *seq, outcome);
            }
            _ => {}
        }
    }

    /// The mesh continues from an older history: later entries are discarded.
    pub fn record_restore(&mut self, log: &Log) {
        let bootstrap_len = log.iter().take_while(|entry| entry.term == BOOTSTRAP_TERM).count();
        let (mut cluster, mut canonical) = (ClusterState::default(), Audit::default());
        let mut results = replica_agreement::ApplyResults::after(bootstrap_len);
        for (index, entry) in log.iter().enumerate() {
            if index == bootstrap_len {
                offset_intent_seqs(&mut cluster, &self.names);
                inject_at_bootstrap(self.planted_bug, &mut cluster);
            }
            let applied = self.apply_entry(&mut cluster, entry, entry.at);
            if index < bootstrap_len {
                continue;
            }
            results.add(applied.as_ref(), &cluster);
            if let (Some(command), Some(applied)) = (&entry.command, &applied)
                && self.is_audited(applied)
            {
                canonical.append(index + 1, entry.at, command, applied, None);
            }
        }
        let is_registered = |name: &AgentId| cluster.agents.get(name).is_some_and(|record| record.journal.is_some());
        self.checker.journals.retain(|name, _| is_registered(name));
        self.checker.denied.retain(|name, _| cluster.denied.keys().any(|holder| holder.name == *name));
        self.checker.keyring.reset(&cluster);
        self.checker.chain.reset(canonical);
        (self.checker.committed, self.checker.cluster, self.checker.results) = (log.to_vec(), cluster, results);
        self.checker.halted = human_wins::Halts::default();
        self.checker.flaps = no_flap::Flaps::default();
        self.checker.loss_approved.clear();
    }

    pub fn check_proposal(&mut self, node: usize, command: &Command) {
        if self.leader().is_some_and(|leader| leader != node) {
            self.record_coverage("an old leader proposed");
        }
        self.record_evidence(self.nodes[node].term, command);
        match command {
            Command::ProveFenced { .. } => self.record_coverage("a region was proven fenced"),
            Command::StartRun { plan, .. } => self.check_degraded_observers(node, plan),
            _ => {}
        }
    }

    /// The runs, line by line, and what was found wrong.
    fn violation_report(&self) -> Vec<String> {
        let mut lines: Vec<String> = vec![format!("{:?}", self.config)];
        for run in self.checker.cluster.runs.values() {
            lines.push(format!("{} from {} to {}: {:?}", run.id, run.plan.from, run.plan.to, run.state));
            let timeline = run.timeline.iter().map(|line| {
                let step = line.step.as_ref().map_or_else(String::new, ToString::to_string);
                format!("  {} {step} {}", line.at, line.text)
            });
            lines.extend(timeline);
        }
        let faults =
            self.faults.iter().filter(|planned| planned.from <= self.now && planned.until + 20_000_000 > self.now);
        lines.extend(faults.map(|scheduled| {
            format!("{} ms to {} ms: {:?}", scheduled.from / 1_000, scheduled.until / 1_000, scheduled.fault)
        }));
        lines.extend(self.describe_leases());
        lines.push(format!("now {} ms, {}", self.now / 1_000, self.checker.cluster.now));
        lines
    }

    /// Who may write, by the replicated state, the agents and the servers.
    fn describe_leases(&self) -> Vec<String> {
        let service = &self.checker.cluster.services[&self.names.service];
        let mut lines = vec![format!(
            "{} is active in {}, enabled {}, unconfirmed {}, {} lease peer lists, the newest of {:?}",
            self.names.service,
            service.active,
            service.enabled,
            service.unconfirmed,
            service.lease_peers.len(),
            service.lease_peers.last().map(|list| &list.members),
        )];
        let authority = service.authority.iter();
        lines.extend(authority.map(|(region, grant)| format!("  {region}: {:?} at {}", grant.state, grant.generation)));
        for (agent, state) in self.agents.iter().enumerate() {
            let (name, lease) = (&self.names.agents[agent], self.lease_of(agent));
            let welcomed = state.conn.as_ref().is_some_and(|conn| conn.welcomed);
            lines.push(format!("  {name}: alive {}, session {welcomed}, lease {lease:?}", state.alive));
        }
        for (region, server) in self.names.regions.iter().zip(&self.cloud.servers) {
            let Server { primary, fenced, timeline, last_write, proxy_open, .. } = server;
            lines.push(format!(
                "  database of {region}: primary {primary}, fenced {fenced}, timeline {timeline}, written up to {} ms, proxy open \
                 {proxy_open}",
                last_write / 1_000
            ));
        }
        lines
    }

    pub fn record_health(&mut self, active: Option<(HealthStatus, FailurePattern)>) {
        self.checker.last_health = active;
        match active.map(|(health, _)| health) {
            Some(HealthStatus::Down) => self.record_coverage("the active region was down"),
            Some(HealthStatus::Suspect) => self.record_coverage("the active region was suspect"),
            Some(HealthStatus::Healthy | HealthStatus::Unknown) | None => {}
        }
    }

    pub fn record_probe_result(&mut self, agent: usize, region: usize, result: &ProbeResult) {
        let passed = match result {
            ProbeResult::Passed => true,
            ProbeResult::Failed => false,
            ProbeResult::Unknown => return,
        };
        self.record_isolation(agent);
        let now = self.now;
        let streaks = &mut self.checker.streaks[agent * self.checker.workloads + region];
        if passed {
            streaks.previous = streaks.current.take().or(streaks.previous);
        } else {
            if streaks.current.is_none() {
                let [last, before, _] = streaks.started_at;
                streaks.started_at = [Some(now), last, before];
            }
            streaks.current = Some((streaks.current.map_or(now, |(first, _)| first), now));
        }
    }
}
