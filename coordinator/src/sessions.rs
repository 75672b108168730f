//! The agents that have a session with this node. Each agent has at most one: a newer session replaces the older.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::alerts::stall::StallReports;
use mesh_core::health::sorted_cursor::SortedCursor;
use mesh_core::model::ids::{AgentId, IntentSeq, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::Stall;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::in_flight::InFlightProposals;

pub mod pongs;
pub mod session;
pub mod signals;
pub mod term_leases;
pub mod watchlists;

pub use session::Session;

/// Maximum number of agents in one mesh. A few dozen bytes are kept for each.
pub const AGENTS_MAX: usize = 10_000;
/// Each agent needs its own connection, and people and coordinators need some more.
const _: () = assert!(AGENTS_MAX < mesh_runtime::grpc::CONNECTIONS_MAX, "every agent must be able to connect");

pub struct Sessions {
    registry: Mutex<Registry>,
    changed: watch::Sender<u64>,
    pub in_flight: InFlightProposals,
    pub leases: term_leases::TermLeases,
    pub watchlists: watchlists::Watchlists,
}

#[derive(Default)]
struct Registry {
    live: BTreeMap<AgentId, Arc<Session>>,
    /// Agents whose session has ended, and when each was last seen.
    disconnected: BTreeMap<AgentId, DisconnectedAgent>,
}

#[derive(Clone, Debug)]
struct DisconnectedAgent {
    region: RegionId,
    last_seen: Instant,
}

/// What is known of an agent's presence at this node.
#[derive(Clone, Debug)]
pub struct Presence {
    pub region: RegionId,
    pub last_seen: Instant,
    pub connected: bool,
    /// The coordinator that forwards its session.
    pub via: Option<String>,
}

impl Default for Sessions {
    fn default() -> Self {
        let leases = term_leases::TermLeases::default();
        let changed = watch::channel(0).0;
        Self {
            registry: Mutex::default(),
            changed,
            in_flight: InFlightProposals::default(),
            leases,
            watchlists: Default::default(),
        }
    }
}

impl Sessions {
    /// Registers `session` as the agent's current session. Returns false if there are too many agents.
    pub fn register(&self, session: &Arc<Session>) -> bool {
        let replaced = {
            let mut registry = self.lock();
            if registry.live.len() >= AGENTS_MAX && !registry.live.contains_key(&session.agent) {
                return false;
            }
            registry.disconnected.remove(&session.agent);
            registry.live.insert(session.agent.clone(), Arc::clone(session))
        };
        if let Some(older) = replaced {
            older.end("a newer session of this agent has begun");
        }
        self.wake_driver();
        true
    }

    /// Forgets `session`, unless a newer one has taken its place.
    pub fn unregister(&self, session: &Arc<Session>) {
        {
            let mut registry = self.lock();
            if !registry.live.get(&session.agent).is_some_and(|live| Arc::ptr_eq(live, session)) {
                return;
            }
            registry.live.remove(&session.agent);
            if registry.disconnected.len() >= AGENTS_MAX {
                let oldest = registry
                    .disconnected
                    .iter()
                    .min_by_key(|(_, disconnected)| disconnected.last_seen)
                    .map(|(agent, _)| agent.clone());
                oldest.map(|agent| registry.disconnected.remove(&agent));
            }
            let disconnected = DisconnectedAgent { region: session.region.clone(), last_seen: session.last_seen() };
            registry.disconnected.insert(session.agent.clone(), disconnected);
        }
        self.wake_driver();
    }

    pub fn for_agent(&self, agent: &AgentId) -> Option<Arc<Session>> {
        self.lock().live.get(agent).cloned()
    }

    /// Waits for the agent's next session after `ended`.
    pub async fn wait_for_next(&self, ended: &Arc<Session>) -> Arc<Session> {
        let mut changes = self.changed.subscribe();
        loop {
            match self.for_agent(&ended.agent) {
                Some(newer) if !Arc::ptr_eq(&newer, ended) => return newer,
                Some(_) | None => {}
            }
            if changes.changed().await.is_err() {
                // Unreachable in practice: `self` owns the sender.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Regions in which an agent was seen within `within`, but no agent has a session now.
    pub fn recently_disconnected_regions(&self, within: Duration) -> Vec<RegionId> {
        let registry = self.lock();
        let mut disconnected: Vec<RegionId> = registry
            .disconnected
            .values()
            .filter(|disconnected| disconnected.last_seen.elapsed() <= within)
            .map(|disconnected| disconnected.region.clone())
            .filter(|region| registry.live.values().all(|session| session.region != *region))
            .collect();
        disconnected.sort();
        disconnected.dedup();
        disconnected
    }

    pub fn in_region(&self, region: &RegionId) -> Vec<Arc<Session>> {
        self.lock().live.values().filter(|session| session.region == *region).cloned().collect()
    }

    pub fn live(&self) -> Vec<Arc<Session>> {
        self.lock().live.values().cloned().collect()
    }

    /// The number of agents that are connected via another coordinator.
    pub fn forwarded_count(&self) -> usize {
        self.lock().live.values().filter(|session| session.via.is_some()).count()
    }

    /// When each of these agents was last seen, if ever. `agents` must be sorted by name.
    pub fn last_seen_times<'a>(&self, agents: impl Iterator<Item = &'a AgentId>) -> Vec<Option<Instant>> {
        let registry = self.lock();
        let (mut live, mut disconnected) =
            (SortedCursor::new(&registry.live), SortedCursor::new(&registry.disconnected));
        let last_seen = |agent| match live.find(agent) {
            Some(session) => Some(session.last_seen()),
            None => disconnected.find(agent).map(|disconnected| disconnected.last_seen),
        };
        agents.map(last_seen).collect()
    }

    /// Every agent that has or had a session here.
    pub fn presence(&self) -> BTreeMap<AgentId, Presence> {
        let registry = self.lock();
        let disconnected = registry.disconnected.iter().map(|(agent, disconnected)| {
            (
                agent.clone(),
                Presence {
                    region: disconnected.region.clone(),
                    last_seen: disconnected.last_seen,
                    connected: false,
                    via: None,
                },
            )
        });
        let live = registry.live.values().map(|session| {
            let (region, via) = (session.region.clone(), session.via.clone());
            let presence = Presence { region, last_seen: session.last_seen(), connected: true, via };
            (session.agent.clone(), presence)
        });
        disconnected.chain(live).collect()
    }

    /// The intents that agents report as stalled, with times converted to the mesh's time.
    pub fn stalls(&self, now: Timestamp) -> StallReports {
        let reported = self.live().into_iter().filter_map(|session| Some((session.agent.clone(), session.stalls()?)));
        let stall = |(intent, stalled): ((ServiceId, IntentSeq), session::StalledIntent)| {
            let since = now.minus(stalled.since.elapsed());
            (intent, Stall { kind: stalled.kind, reason: stalled.reason, since })
        };
        reported.map(|(agent, stalls)| (agent, stalls.into_iter().map(stall).collect())).collect()
    }

    /// Changes whenever an agent's session begins or ends, or reserved steps are released.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Wakes the driver.
    pub(crate) fn wake_driver(&self) {
        self.changed.send_modify(|count| *count = count.wrapping_add(1));
    }

    fn lock(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
