//! What must hold of the whole, checked after every step of the simulation, and at its end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesh_coordinator::consensus::Consensus;
use mesh_core::model::ids::{Hash32, RunId, ServiceId};
use mesh_core::state::ClusterState;

use crate::effects::Effects;
use crate::harness::true_time;
use crate::outages::Outages;
use crate::trace::Trace;

/// As much of the history as a simulation can have.
pub const AUDIT_MAX: usize = 100_000;
/// The mesh's time may be ahead by this: clocks are set by half a minute, and a clock that is hours ahead is followed slowly.
const AHEAD_MAX: Duration = Duration::from_secs(300);
/// A leader counts a coordinator as one that answers for a second after its last word.
const LONG_POWER_OFF: Duration = Duration::from_secs(5);
/// Of each rule.
const VIOLATIONS_REPORTED_MAX: u64 = 3;

#[derive(Default)]
pub struct Checker {
    pub trace: Trace,
    /// Who led each term last.
    leaders: BTreeMap<u64, u64>,
    current_terms: BTreeMap<u64, u64>,
    /// The state after each index, as the first replica had it.
    states: BTreeMap<u64, Hash32>,
    applied: BTreeMap<u64, u64>,
    /// The version of each service whose commit was acknowledged.
    acknowledged: BTreeMap<String, u64>,
    /// Runs whose start was acknowledged.
    started: BTreeSet<String>,
    pub effects: Effects,
    pub outages: Outages,
    /// The highest index that a read has shown.
    read: u64,
    pub counts: BTreeMap<&'static str, u64>,
    pub violations: Vec<String>,
    violation_counts: BTreeMap<String, u64>,
    /// The first time that a commit was acknowledged after everything had healed.
    pub first_commit_after_heal: Option<Duration>,
    /// The coordinator with a divergent state, until the mesh has detected it.
    pub divergent_node: Option<u64>,
    /// The coordinator whose clock is hours ahead.
    pub wrong_clock: Option<u64>,
    /// Hosts without power, and since when.
    powered_off: BTreeMap<u64, Duration>,
    /// What the version of each member can apply.
    pub supported_versions: BTreeMap<u64, u32>,
    version: u32,
}

/// What a read must not fall behind.
pub struct ReadBound {
    index: u64,
    acknowledged: BTreeMap<String, u64>,
}

impl Checker {
    pub fn count(&mut self, label: &'static str) {
        *self.counts.entry(label).or_default() += 1;
    }

    pub fn violation(&mut self, at: Duration, rule: &str, detail: impl AsRef<str>) {
        let text = format!("{rule}: {}", detail.as_ref());
        self.trace.line(at, format!("VIOLATION {text}"));
        let times = self.violation_counts.entry(rule.to_owned()).or_default();
        *times += 1;
        if *times <= VIOLATIONS_REPORTED_MAX {
            self.violations.push(format!("{:.3} s: {text}", at.as_secs_f64()));
        }
    }

    pub fn on_exit(&mut self, at: Duration, node: u64, reason: &str) {
        self.violation(at, "Starts", format!("coordinator {node} ends: {reason}"));
    }

    pub fn set_powered_off(&mut self, at: Duration, hosts: &BTreeSet<u64>) {
        self.powered_off.retain(|id, _| hosts.contains(id));
        for id in hosts {
            self.powered_off.entry(*id).or_insert(at);
        }
    }

    /// Hosts that no leader can have seen recently, and since when.
    pub fn long_powered_off(&self, at: Duration) -> BTreeSet<(u64, Duration)> {
        let powered_off = self.powered_off.iter().filter(|(_, since)| **since + LONG_POWER_OFF <= at);
        powered_off.map(|(id, since)| (*id, *since)).collect()
    }

    /// Every replica as it is now.
    pub fn check_replicas(&mut self, at: Duration, replicas: &[(u64, Arc<Consensus>)]) {
        for (id, replica) in replicas {
            self.check_leader(at, *id, replica);
            self.check_state(at, *id, replica);
        }
    }

    fn check_leader(&mut self, at: Duration, id: u64, replica: &Consensus) {
        let leadership = replica.leadership();
        let leadership = leadership.borrow();
        if !leadership.is_self {
            self.current_terms.remove(&id);
            return;
        }
        let term = leadership.term;
        if self.current_terms.insert(id, term) == Some(term) {
            return;
        }
        self.trace.line(at, format!("c{id} leads term {term}"));
        self.count("leader");
        if self.wrong_clock == Some(id) {
            self.count("a wrong clock leads");
        }
        // A vote is a term and a node: within a term a greater node may still follow on a lesser one, never the reverse.
        let last = self.leaders.entry(term).or_insert(id);
        let before = std::mem::replace(last, id.max(*last));
        if before > id {
            self.violation(at, "OneLeader", format!("coordinator {id} leads term {term} after {before}"));
        }
    }

    fn check_state(&mut self, at: Duration, id: u64, replica: &Consensus) {
        let (index, hash) = replica.store().with_machine(|machine| {
            (machine.summary.applied.map_or(0, |position| position.index), machine.summary.state_hash)
        });
        if self.applied.insert(id, index) == Some(index) {
            return;
        }
        self.trace.line(at, format!("c{id} applied {index} {hash}"));
        if self.divergent_node == Some(id) {
            return;
        }
        let first = *self.states.entry(index).or_insert(hash);
        if first != hash {
            self.violation(at, "ReplicaAgreement", format!("coordinator {id} has {hash} at {index}, another {first}"));
        }
        replica.with_cluster(|cluster| self.check_cluster(at, index, cluster));
        replica.with_cluster(|cluster| self.check_time_and_version(at, cluster));
        let mut active_runs: BTreeMap<ServiceId, u64> = BTreeMap::new();
        replica.with_cluster(|cluster| {
            for run in cluster.runs.values().filter(|run| !run.state.is_terminal()) {
                *active_runs.entry(run.plan.service.clone()).or_default() += 1;
            }
        });
        for (service, runs) in active_runs.into_iter().filter(|(_, runs)| *runs > 1) {
            self.violation(at, "BlastCap", format!("{service} has {runs} runs at {index}"));
        }
    }

    /// The mesh's time, and what its coordinators can apply.
    fn check_time_and_version(&mut self, at: Duration, cluster: &ClusterState) {
        let ahead = cluster.now.since(true_time(at));
        if ahead > AHEAD_MAX {
            self.violation(at, "Time", format!("a command is dated {} s ahead of the time", ahead.as_secs()));
        }
        if cluster.cluster_version > self.version {
            self.version = cluster.cluster_version;
            self.count("the cluster version was raised");
            let older: Vec<u64> = self
                .supported_versions
                .iter()
                .filter(|(_, supported)| **supported < cluster.cluster_version)
                .map(|(id, _)| *id)
                .collect();
            if !older.is_empty() {
                let text = format!(
                    "the mesh has cluster version {}, and coordinators {older:?} are older",
                    cluster.cluster_version
                );
                self.violation(at, "ReplicaAgreement", text);
            }
        }
    }

    /// A coordinator ends. True: that is how it has to be, since its state was another one.
    pub fn detects_divergence(&mut self, at: Duration, id: u64, reason: &str) -> bool {
        let detected = self.divergent_node == Some(id) && reason.contains("differs from that of the majority");
        if detected {
            self.trace.line(at, format!("c{id} ends: {reason}"));
            self.count("divergence was detected");
            self.divergent_node = None;
        }
        detected
    }

    /// It was acknowledged that this version of a service is committed.
    pub fn record_ack(&mut self, at: Duration, service: &str, version: u64) {
        self.trace.line(at, format!("acknowledged: {service} has version {version}"));
        self.count("acknowledged");
        self.first_commit_after_heal.get_or_insert(at);
        let recorded = self.acknowledged.entry(service.to_owned()).or_default();
        *recorded = version.max(*recorded);
    }

    pub fn record_run_ack(&mut self, run: &str) {
        self.started.insert(run.to_owned());
    }

    pub fn begin_read(&self) -> ReadBound {
        ReadBound { index: self.read, acknowledged: self.acknowledged.clone() }
    }

    /// What a read showed that began at `bound`.
    pub fn end_read(&mut self, at: Duration, bound: &ReadBound, index: u64, versions: &BTreeMap<String, u64>) {
        self.count("read");
        if index < bound.index {
            self.violation(at, "Linearizable", format!("a read shows {index}, an earlier one {}", bound.index));
        }
        for (service, acknowledged) in &bound.acknowledged {
            let observed = versions.get(service).copied().unwrap_or_default();
            if observed < *acknowledged {
                let text = format!("a read shows {service} at version {observed}, {acknowledged} was reported before");
                self.violation(at, "Linearizable", text);
            }
        }
        self.read = self.read.max(index);
    }

    /// Everything has healed, and they have had their time.
    pub fn end(&mut self, at: Duration, replicas: &[(u64, Arc<Consensus>)], expected: usize) {
        if replicas.len() != expected {
            self.violation(at, "Converges", format!("{} of {expected} coordinators run", replicas.len()));
        }
        let applied_indexes: BTreeMap<u64, u64> =
            replicas.iter().map(|(id, replica)| (*id, *replica.applied().borrow())).collect();
        if applied_indexes.values().max() != applied_indexes.values().min() {
            self.violation(at, "Converges", format!("they have applied as far as {applied_indexes:?}"));
        }
        let mut first = None;
        for (id, replica) in replicas {
            self.check_durable_acks(at, *id, replica);
            let history = match replica.audit(0, AUDIT_MAX) {
                Ok(history) => history,
                Err(error) => {
                    self.violation(at, "AuditChain", format!("coordinator {id}: {error}"));
                    continue;
                }
            };
            if let Err(error) = mesh_proto::verify_chain(history.iter().cloned()) {
                self.violation(at, "AuditChain", format!("coordinator {id}: {error}"));
            }
            match &first {
                None => first = Some(history),
                Some(first) if *first != history => {
                    self.violation(at, "ReplicaAgreement", format!("coordinator {id} has another history"));
                }
                Some(_) => {}
            }
        }
        for record in first.unwrap_or_default() {
            self.trace.line(at, format!("commit {} at {} {}", record.index, record.at, hex(&record.hash)));
            self.count("committed");
        }
    }

    fn check_durable_acks(&mut self, at: Duration, id: u64, replica: &Consensus) {
        let versions = replica.with_cluster(|cluster| {
            let version = |service: &String| {
                let id = ServiceId::new(service.clone()).ok()?;
                cluster.services.get(&id).map(|service| service.version)
            };
            self.acknowledged.keys().map(|service| (service.clone(), version(service).unwrap_or_default())).collect()
        });
        let versions: BTreeMap<String, u64> = versions;
        for (service, acknowledged) in self.acknowledged.clone() {
            if versions[&service] < acknowledged {
                let actual = versions[&service];
                let text =
                    format!("{service} was reported to have version {acknowledged}, coordinator {id} has {actual}");
                self.violation(at, "DurableAck", text);
            }
        }
        for run in self.started.clone() {
            let recorded = RunId::new(run.clone()).is_ok_and(|run| {
                let retired = || replica.store().retired_run(&run).is_ok_and(|run| run.is_some());
                replica.with_cluster(|cluster| cluster.runs.contains_key(&run)) || retired()
            });
            if !recorded {
                self.violation(
                    at,
                    "DurableAck",
                    format!("run {run} was reported to have begun, coordinator {id} has none"),
                );
            }
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}
