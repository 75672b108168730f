//! The leader's soft state, in the form that the engine takes.

use std::collections::BTreeMap;

use mesh_core::controller::engine::{self, AgentPresence, first_change};
use mesh_core::model::ids::AgentId;
use mesh_core::model::time::Timestamp;
use mesh_core::policy::guard::GuardHealth;
use mesh_core::state::{ClusterState, Command};

use crate::node::Node;

/// Two views. An agent whose connection broke a moment ago may still act, so its intents are not lost yet: `all` has
/// it. But it must not be given new ones: `connected` leaves it out.
pub struct LeaderView {
    pub all: engine::LeaderView,
    pub connected: engine::LeaderView,
}

pub fn build(node: &Node, leader_since: Timestamp) -> LeaderView {
    let now = node.now();
    let presence = node.sessions.presence();
    let (mut all, mut connected, mut active) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    let mut health = BTreeMap::new();
    node.replica.with_cluster(|cluster| {
        health.extend(cluster.live_runs().filter_map(|(_, run)| {
            let evaluation = node.evaluations.for_service(&run.plan.service)?;
            Some((run.plan.service.clone(), GuardHealth::from_evaluation(&evaluation)))
        }));
        let before_first_change = cluster.live_runs().filter(|(service, run)| first_change::is_pending(service, run));
        active.extend(before_first_change.filter_map(|(service, run)| {
            let evaluation = node.evaluations.for_service(&run.plan.service)?;
            Some((run.plan.service.clone(), evaluation.regions.get(&service.active)?.health))
        }));
        let open = open_intents(cluster);
        for (agent, entry) in presence {
            let since = mesh_core::model::time::duration_millis(entry.last_seen.elapsed());
            let agent_presence = AgentPresence {
                region: entry.region,
                last_seen: Timestamp::from_millis(now.as_millis().saturating_sub(since)),
                load: open.get(&agent).copied().unwrap_or_default(),
            };
            if entry.connected {
                connected.insert(agent.clone(), agent_presence.clone());
            }
            all.insert(agent, agent_presence);
        }
    });
    let agent_timeout = node.timing.agent_silence;
    let view = |agents: BTreeMap<AgentId, AgentPresence>| {
        let (active_health, health) = (active.clone(), health.clone());
        engine::LeaderView { now, agents, agent_timeout, leader_since, active_health, health }
    };
    LeaderView { all: view(all), connected: view(connected) }
}

impl LeaderView {
    pub fn due(&self, cluster: &ClusterState) -> Vec<Command> {
        let opens_intent = |command: &Command| matches!(command, Command::OpenIntent { .. });
        let mut due: Vec<Command> =
            engine::next(cluster, &self.all).into_iter().filter(|command| !opens_intent(command)).collect();
        due.extend(engine::next(cluster, &self.connected).into_iter().filter(opens_intent));
        due
    }
}

/// The number of open intents of each agent that has any. Only runs that have not ended can have open intents.
pub fn open_intents(cluster: &ClusterState) -> BTreeMap<&AgentId, u32> {
    let mut open: BTreeMap<&AgentId, u32> = BTreeMap::new();
    for (_, _, intent) in cluster.live_runs().flat_map(|(_, run)| run.open_intents()) {
        let count = open.entry(&intent.agent).or_default();
        *count = count.saturating_add(1);
    }
    open
}
