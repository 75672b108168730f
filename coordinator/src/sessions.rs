//! The agents that have a session with this node. Each agent has at most one: a newer session replaces the older.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::alerts::stall::Reported;
use mesh_core::health::roll::Roll;
use mesh_core::model::ids::{AgentId, IntentSeq, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::Stall;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::flights::Ahead;

pub mod lease_book;
pub mod pongs;
pub mod session;
pub mod signals;
pub mod watchlists;

pub use session::Session;

/// Maximum number of agents in one mesh. A few dozen bytes are kept for each.
pub const AGENTS_MAX: usize = 10_000;
/// Each agent needs its own connection, and people and coordinators need some more.
const _: () = assert!(AGENTS_MAX < mesh_runtime::grpc::CONNECTIONS_MAX, "every agent must be able to connect");

pub struct Sessions {
    known: Mutex<Known>,
    changed: watch::Sender<u64>,
    pub ahead: Ahead,
    pub leases: lease_book::LeaseBook,
    pub watchlists: watchlists::Watchlists,
}

#[derive(Default)]
struct Known {
    live: BTreeMap<AgentId, Arc<Session>>,
    /// Agents whose session has ended, and when each was last heard.
    gone: BTreeMap<AgentId, Gone>,
}

#[derive(Clone, Debug)]
struct Gone {
    region: RegionId,
    heard: Instant,
}

/// What is known of an agent's presence at this node.
#[derive(Clone, Debug)]
pub struct Presence {
    pub region: RegionId,
    pub heard: Instant,
    pub connected: bool,
    /// The coordinator that passes its session on.
    pub via: Option<String>,
}

impl Default for Sessions {
    fn default() -> Self {
        let leases = lease_book::LeaseBook::default();
        let changed = watch::channel(0).0;
        Self { known: Mutex::default(), changed, ahead: Ahead::default(), leases, watchlists: Default::default() }
    }
}

impl Sessions {
    /// Registers `session` as the agent's current session. Returns false if there are too many agents.
    pub fn enter(&self, session: &Arc<Session>) -> bool {
        let replaced = {
            let mut known = self.lock();
            if known.live.len() >= AGENTS_MAX && !known.live.contains_key(&session.agent) {
                return false;
            }
            known.gone.remove(&session.agent);
            known.live.insert(session.agent.clone(), Arc::clone(session))
        };
        if let Some(older) = replaced {
            older.end("a newer session of this agent has begun");
        }
        self.wake_driver();
        true
    }

    /// Forgets `session`, unless a newer one has taken its place.
    pub fn leave(&self, session: &Arc<Session>) {
        {
            let mut known = self.lock();
            if !known.live.get(&session.agent).is_some_and(|live| Arc::ptr_eq(live, session)) {
                return;
            }
            known.live.remove(&session.agent);
            if known.gone.len() >= AGENTS_MAX {
                let oldest = known.gone.iter().min_by_key(|(_, gone)| gone.heard).map(|(agent, _)| agent.clone());
                oldest.map(|agent| known.gone.remove(&agent));
            }
            let gone = Gone { region: session.region.clone(), heard: session.heard() };
            known.gone.insert(session.agent.clone(), gone);
        }
        self.wake_driver();
    }

    pub fn for_agent(&self, agent: &AgentId) -> Option<Arc<Session>> {
        self.lock().live.get(agent).cloned()
    }

    /// Waits for the agent's next session after `ended`.
    pub async fn after(&self, ended: &Arc<Session>) -> Arc<Session> {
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

    /// Regions in which an agent was heard within `within`, but no agent has a session now.
    pub fn lately_silent(&self, within: Duration) -> Vec<RegionId> {
        let known = self.lock();
        let mut gone: Vec<RegionId> = known
            .gone
            .values()
            .filter(|gone| gone.heard.elapsed() <= within)
            .map(|gone| gone.region.clone())
            .filter(|region| known.live.values().all(|session| session.region != *region))
            .collect();
        gone.sort();
        gone.dedup();
        gone
    }

    pub fn in_region(&self, region: &RegionId) -> Vec<Arc<Session>> {
        self.lock().live.values().filter(|session| session.region == *region).cloned().collect()
    }

    pub fn live(&self) -> Vec<Arc<Session>> {
        self.lock().live.values().cloned().collect()
    }

    /// The number of agents that are connected via another coordinator.
    pub fn passed_on(&self) -> usize {
        self.lock().live.values().filter(|session| session.via.is_some()).count()
    }

    /// When each of these agents was last heard, if ever. `agents` must be sorted by name.
    pub fn heard_of<'a>(&self, agents: impl Iterator<Item = &'a AgentId>) -> Vec<Option<Instant>> {
        let known = self.lock();
        let (mut live, mut gone) = (Roll::new(&known.live), Roll::new(&known.gone));
        let heard = |agent| match live.find(agent) {
            Some(session) => Some(session.heard()),
            None => gone.find(agent).map(|gone| gone.heard),
        };
        agents.map(heard).collect()
    }

    /// Every agent that has or had a session here.
    pub fn presence(&self) -> BTreeMap<AgentId, Presence> {
        let known = self.lock();
        let gone = known.gone.iter().map(|(agent, gone)| {
            (agent.clone(), Presence { region: gone.region.clone(), heard: gone.heard, connected: false, via: None })
        });
        let live = known.live.values().map(|session| {
            let (region, via) = (session.region.clone(), session.via.clone());
            let presence = Presence { region, heard: session.heard(), connected: true, via };
            (session.agent.clone(), presence)
        });
        gone.chain(live).collect()
    }

    /// The intents that agents report as stalled, with times converted to the mesh's time.
    pub fn stalls(&self, now: Timestamp) -> Reported {
        let reported = self.live().into_iter().filter_map(|session| Some((session.agent.clone(), session.stalls()?)));
        let stall = |(intent, one): ((ServiceId, IntentSeq), session::Stalled)| {
            let since = now.minus(one.since.elapsed());
            (intent, Stall { kind: one.kind, reason: one.reason, since })
        };
        reported.map(|(agent, stalls)| (agent, stalls.into_iter().map(stall).collect())).collect()
    }

    /// Changes whenever an agent's session begins or ends, or held steps are released.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Wakes the driver.
    pub(crate) fn wake_driver(&self) {
        self.changed.send_modify(|count| *count = count.wrapping_add(1));
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
