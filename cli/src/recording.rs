//! A recording of one service's signals and state over time: JSON lines that `record` writes and `replay` reads.
//!
//! A leader keeps observations only in memory, so a recording holds its answers to a request each second: the newest
//! signals, when each agent was heard, and its judgement, whose views show from when each observer's failures count.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use mesh_core::alerts::notification::Episodes;
use mesh_core::controller::drill::Drill;
use mesh_core::controller::evaluation::JudgementRecord;
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{Doubt, Evidence, Observer, Sees, Sight, View};
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{AgentId, Generation, IntentSeq, RegionId, RunId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::shift::Shares;
use mesh_core::state::{Fleet, Freeze, Service};
use serde::{Deserialize, Serialize};

pub const FORMAT: &str = "mesh-recording/1";
/// Maximum size of one moment. Only 8,192 signals with the longest text would exceed it, which one service does not
/// have.
pub const LINE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Earlier measurements of lag that are kept of one observer, as a coordinator does.
const LAGS_MAX: usize = 64;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Moment {
    pub format: String,
    /// The leader's time.
    pub at: Timestamp,
    /// Present only if it differs from the previous moment's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<State>,
    pub agents: Vec<Heard>,
    pub signals: Vec<Signal>,
    pub judgement: JudgementRecord,
}

/// The part of a service's replicated state that a judgement depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub manifest: Manifest,
    pub applied_at: Timestamp,
    /// The Unix epoch in older recordings, which lack this field.
    #[serde(default)]
    pub checks_since: Timestamp,
    pub active: RegionId,
    pub armed: bool,
    pub run: Option<RunId>,
    pub automatic_at: Option<Timestamp>,
    pub acknowledged_at: Option<Timestamp>,
    pub freeze: Option<Freeze>,
    /// The freeze of the whole mesh.
    pub mesh_freeze: Option<Freeze>,
    /// The notices that people had received.
    #[serde(default)]
    pub episodes: Episodes,
    #[serde(default)]
    pub drills: Vec<Drill>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heard {
    pub agent: AgentId,
    pub region: RegionId,
    pub ms_ago: Option<u64>,
}

impl State {
    pub fn from_service(service: &Service, mesh_freeze: Option<Freeze>) -> Self {
        Self {
            manifest: service.manifest.clone(),
            applied_at: service.applied_at,
            checks_since: service.checks_since,
            active: service.active.clone(),
            armed: service.armed,
            run: service.current_run.clone(),
            automatic_at: service.automatic_at,
            acknowledged_at: service.acknowledged_at,
            freeze: service.freeze.clone(),
            mesh_freeze,
            episodes: service.episodes.clone(),
            drills: service.drills.clone(),
        }
    }

    /// With this policy, the recorded one or another, and what people have been notified of by then.
    pub fn fleet(&self, manifest: &Manifest, episodes: Episodes) -> Fleet {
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
            closing: BTreeMap::new(),
            left_behind: Vec::new(),
            unconfirmed: false,
            unheard: None,
            named: false,
            newer: None,
            open_calls: Vec::new(),
            armed: self.armed,
            asks: Vec::new(),
            merged_asks: None,
            lease_longest: Duration::ZERO,
            unreplicated: Default::default(),
            rejoined: Default::default(),
            automatic_at: self.automatic_at,
            acknowledged_at: self.acknowledged_at,
            freeze: self.freeze.clone(),
            scheduled: None,
            episodes,
            shares: Shares::default(),
            rollout: None,
            drills: self.drills.clone(),
            ttls: Default::default(),
        };
        let services = BTreeMap::from([(manifest.service.clone(), service)]);
        Fleet { services, freeze: self.mesh_freeze.clone(), ..Fleet::default() }
    }
}

/// Builds the evidence for successive moments. Lags of earlier moments are kept, as a leader keeps them.
#[derive(Default)]
pub struct Eyes {
    lags: BTreeMap<(AgentId, RegionId, String), VecDeque<Sight>>,
}

impl Eyes {
    pub fn evidence(&mut self, moment: &Moment) -> Evidence {
        let at = moment.at;
        let observers: BTreeMap<AgentId, Observer> = moment
            .agents
            .iter()
            .map(|heard| {
                let heard_at = heard.ms_ago.map(|ago| at.minus(Duration::from_millis(ago)));
                let doubt = doubt(&moment.judgement, &heard.agent);
                (heard.agent.clone(), Observer { region: heard.region.clone(), heard_at, doubt })
            })
            .collect();
        let mut sights = Vec::new();
        for signal in &moment.signals {
            let heard_at = observers.get(&signal.observer).and_then(|observer| observer.heard_at).unwrap_or_default();
            let sight = sight(signal, view(&moment.judgement, signal), at, heard_at);
            match signal.reading {
                Reading::ReplicaLag { .. } => self.keep(sight),
                Reading::Passing { .. }
                | Reading::Failing { .. }
                | Reading::Items { .. }
                | Reading::Fence { .. }
                | Reading::Drift { .. }
                | Reading::Unknown { .. } => {
                    sights.push(sight);
                }
            }
        }
        sights.extend(self.lags.values().flatten().cloned());
        Evidence::new(at, Timestamp::default(), observers, sights)
    }

    fn keep(&mut self, sight: Sight) {
        let signal = &sight.signal;
        let key = (signal.observer.clone(), signal.region.clone(), signal.subject.clone());
        let known = self.lags.entry(key).or_default();
        if known.iter().all(|other| other.signal.at != signal.at) {
            if known.len() >= LAGS_MAX {
                known.pop_front();
            }
            known.push_back(sight);
        }
    }
}

fn sight(signal: &Signal, view: Option<&View>, at: Timestamp, heard_at: Timestamp) -> Sight {
    let failing_since = match (&signal.reading, view.map(|view| &view.sees)) {
        (Reading::Failing { .. }, _) if view.is_some_and(View::is_recovering) => None,
        (Reading::Failing { .. }, Some(Sees::Failing { since, .. })) => Some(*since),
        (Reading::Failing { since, .. }, _) => Some(*since),
        _ => None,
    };
    // Use the observer's wall clock. The leader uses ages instead, but does not report them.
    let observed_at = signal.at.min(at);
    Sight { signal: std::sync::Arc::new(signal.clone()), observed_at, failing_since, heard_at, alternations: 0 }
}

fn view<'a>(judgement: &'a JudgementRecord, signal: &Signal) -> Option<&'a View> {
    let of_region = judgement.regions.get(&signal.region)?;
    of_region.views.iter().find(|view| view.observer == signal.observer && view.subject == signal.subject)
}

/// Reconstructs an observer's self-doubt from its views. The kind of doubt is not recorded and does not affect the
/// votes.
fn doubt(judgement: &JudgementRecord, agent: &AgentId) -> Option<Doubt> {
    let mut views = judgement.regions.values().flat_map(|region| &region.views);
    views.any(|view| view.observer == *agent && view.doubts_itself()).then_some(Doubt::TimersSlip)
}
