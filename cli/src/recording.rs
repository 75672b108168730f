//! A recording of one service's signals and state over time: JSON lines that `record` writes and `replay` reads.
//!
//! A leader keeps observations only in memory, so a recording contains one sample per second: the newest signals, when
//! each agent was last seen, and the evaluation, whose views show from when each observer's failures count.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use mesh_core::alerts::notification::Alerts;
use mesh_core::controller::drill::Drill;
use mesh_core::controller::evaluation::EvaluationRecord;
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{Degradation, Evidence, Observation, ObservedResult, Observer, ObserverReport};
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{AgentId, Generation, IntentSeq, RegionId, RunId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::shift::Shares;
use mesh_core::state::{ClusterState, Freeze, Service};
use serde::{Deserialize, Serialize};

pub const FORMAT: &str = "mesh-recording/1";
/// Maximum size of one sample. Only 8,192 signals with the longest text would exceed it, which one service does not
/// have.
pub const LINE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Earlier measurements of lag that are kept of one observer, as a coordinator does.
const LAGS_MAX: usize = 64;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sample {
    pub format: String,
    /// The leader's time.
    pub at: Timestamp,
    /// Present only if it differs from the previous sample's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RecordedState>,
    pub agents: Vec<AgentLastSeen>,
    pub signals: Vec<Signal>,
    pub evaluation: EvaluationRecord,
}

/// The part of a service's replicated state that an evaluation depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedState {
    pub manifest: Manifest,
    pub applied_at: Timestamp,
    /// The Unix epoch in older recordings, which lack this field.
    #[serde(default)]
    pub checks_since: Timestamp,
    pub active: RegionId,
    pub enabled: bool,
    pub run: Option<RunId>,
    pub automatic_at: Option<Timestamp>,
    pub acknowledged_at: Option<Timestamp>,
    pub freeze: Option<Freeze>,
    /// The freeze of the whole mesh.
    pub mesh_freeze: Option<Freeze>,
    /// The notifications that people had received.
    #[serde(default)]
    pub alerts: Alerts,
    #[serde(default)]
    pub drills: Vec<Drill>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentLastSeen {
    pub agent: AgentId,
    pub region: RegionId,
    pub ms_ago: Option<u64>,
}

impl RecordedState {
    pub fn from_service(service: &Service, mesh_freeze: Option<Freeze>) -> Self {
        Self {
            manifest: service.manifest.clone(),
            applied_at: service.applied_at,
            checks_since: service.checks_since,
            active: service.active.clone(),
            enabled: service.enabled,
            run: service.current_run.clone(),
            automatic_at: service.last_automatic_at,
            acknowledged_at: service.acknowledged_at,
            freeze: service.freeze.clone(),
            mesh_freeze,
            alerts: service.alerts.clone(),
            drills: service.drills.clone(),
        }
    }

    /// Builds a cluster state with the given manifest and alerts.
    pub fn to_cluster_state(&self, manifest: &Manifest, alerts: Alerts) -> ClusterState {
        let service = Service {
            manifest: manifest.clone(),
            version: 1,
            source: String::new(),
            applied_by: String::new(),
            applied_at: self.applied_at,
            checks_since: self.checks_since,
            generation: Generation(1),
            intent: IntentSeq(0),
            active: self.active.clone(),
            authority: BTreeMap::new(),
            current_run: None,
            procedure: None,
            workflows: Default::default(),
            fence_runs: BTreeMap::new(),
            lost_writes: Vec::new(),
            unconfirmed: false,
            missing_reports: None,
            writer_designated: false,
            newer_generation: None,
            open_calls: Vec::new(),
            enabled: self.enabled,
            lease_peers: Vec::new(),
            merged_lease_peers: None,
            longest_lease: Duration::ZERO,
            unreplicated: Default::default(),
            rejoined: Default::default(),
            synchronous_standby: None,
            last_automatic_at: self.automatic_at,
            acknowledged_at: self.acknowledged_at,
            freeze: self.freeze.clone(),
            scheduled: None,
            alerts,
            shares: Shares::default(),
            rollout: None,
            drills: self.drills.clone(),
            ttls: Default::default(),
        };
        let services = BTreeMap::from([(manifest.service.clone(), service)]);
        ClusterState { services, freeze: self.mesh_freeze.clone(), ..ClusterState::default() }
    }
}

/// Builds the evidence for successive samples. Lags of earlier samples are kept, as a leader keeps them.
#[derive(Default)]
pub struct EvidenceBuilder {
    lags: BTreeMap<(AgentId, RegionId, String), VecDeque<Observation>>,
}

impl EvidenceBuilder {
    pub fn evidence(&mut self, sample: &Sample) -> Evidence {
        let at = sample.at;
        let observers: BTreeMap<AgentId, Observer> = sample
            .agents
            .iter()
            .map(|agent| {
                let last_seen_at = agent.ms_ago.map(|ago| at.minus(Duration::from_millis(ago)));
                let degradation = degradation(&sample.evaluation, &agent.agent);
                (agent.agent.clone(), Observer { region: agent.region.clone(), last_seen_at, degradation })
            })
            .collect();
        let mut observations = Vec::new();
        for signal in &sample.signals {
            let last_seen_at =
                observers.get(&signal.observer).and_then(|observer| observer.last_seen_at).unwrap_or_default();
            let observation = observation(signal, find_report(&sample.evaluation, signal), at, last_seen_at);
            match signal.reading {
                Reading::ReplicaLag { .. } => self.record_lag(observation),
                Reading::Passing { .. }
                | Reading::Failing { .. }
                | Reading::Items { .. }
                | Reading::Fence { .. }
                | Reading::Drift { .. }
                | Reading::Unknown { .. } => {
                    observations.push(observation);
                }
            }
        }
        observations.extend(self.lags.values().flatten().cloned());
        Evidence::new(at, Timestamp::default(), observers, observations)
    }

    fn record_lag(&mut self, observation: Observation) {
        let signal = &observation.signal;
        let key = (signal.observer.clone(), signal.region.clone(), signal.subject.clone());
        let history = self.lags.entry(key).or_default();
        if history.iter().all(|other| other.signal.at != signal.at) {
            if history.len() >= LAGS_MAX {
                history.pop_front();
            }
            history.push_back(observation);
        }
    }
}

fn observation(signal: &Signal, report: Option<&ObserverReport>, at: Timestamp, received_at: Timestamp) -> Observation {
    let failing_since = match (&signal.reading, report.map(|report| &report.result)) {
        (Reading::Failing { .. }, _) if report.is_some_and(ObserverReport::is_recovering) => None,
        (Reading::Failing { .. }, Some(ObservedResult::Failing { since, .. })) => Some(*since),
        (Reading::Failing { since, .. }, _) => Some(*since),
        _ => None,
    };
    // Use the observer's wall clock. The leader uses ages instead, but does not report them.
    let observed_at = signal.at.min(at);
    Observation { signal: std::sync::Arc::new(signal.clone()), observed_at, failing_since, received_at, flaps: 0 }
}

fn find_report<'a>(evaluation: &'a EvaluationRecord, signal: &Signal) -> Option<&'a ObserverReport> {
    let health = evaluation.regions.get(&signal.region)?;
    health.reports.iter().find(|report| report.observer == signal.observer && report.subject == signal.subject)
}

/// Reconstructs an observer's degradation from its views. The cause is not recorded and does not affect the votes.
fn degradation(evaluation: &EvaluationRecord, agent: &AgentId) -> Option<Degradation> {
    let mut reports = evaluation.regions.values().flat_map(|region| &region.reports);
    reports.any(|report| report.observer == *agent && report.is_degraded()).then_some(Degradation::TimersLate)
}
