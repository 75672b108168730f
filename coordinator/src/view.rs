//! The leader's soft state, in the form that the engine takes.

use std::collections::BTreeMap;

use mesh_core::controller::engine::{self, AgentPresence, first_change};
use mesh_core::model::ids::AgentId;
use mesh_core::model::time::Timestamp;
use mesh_core::policy::guard::Health;
use mesh_core::state::{Command, Fleet};

use crate::node::Node;

/// Two views. An agent whose connection broke a moment ago may still act, so its intents are not lost yet: `all` has
/// it. But it must not be given new ones: `connected` leaves it out.
pub struct View {
    pub all: engine::View,
    pub connected: engine::View,
}

pub fn build(node: &Node, led_since: Timestamp) -> View {
    let now = node.now();
    let presence = node.sessions.presence();
    let (mut all, mut connected, mut active) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    let mut health = BTreeMap::new();
    node.replica.with_fleet(|fleet| {
        health.extend(fleet.live_runs().filter_map(|(_, run)| {
            let judgement = node.judgements.for_service(&run.plan.service)?;
            Some((run.plan.service.clone(), Health::from_judgement(&judgement)))
        }));
        let ahead = fleet.live_runs().filter(|(service, run)| first_change::is_ahead(service, run));
        active.extend(ahead.filter_map(|(service, run)| {
            let judgement = node.judgements.for_service(&run.plan.service)?;
            Some((run.plan.service.clone(), judgement.regions.get(&service.active)?.verdict))
        }));
        let open = open_intents(fleet);
        for (agent, present) in presence {
            let since = mesh_core::model::time::duration_millis(present.heard.elapsed());
            let seen = AgentPresence {
                region: present.region,
                last_heard: Timestamp::from_millis(now.as_millis().saturating_sub(since)),
                load: open.get(&agent).copied().unwrap_or_default(),
            };
            if present.connected {
                connected.insert(agent.clone(), seen.clone());
            }
            all.insert(agent, seen);
        }
    });
    let agent_silence = node.timing.agent_silence;
    let view = |agents: BTreeMap<AgentId, AgentPresence>| {
        let (active, health) = (active.clone(), health.clone());
        engine::View { now, agents, agent_silence, led_since, active, health }
    };
    View { all: view(all), connected: view(connected) }
}

impl View {
    pub fn due(&self, fleet: &Fleet) -> Vec<Command> {
        let opens = |command: &Command| matches!(command, Command::OpenIntent { .. });
        let mut due: Vec<Command> =
            engine::next(fleet, &self.all).into_iter().filter(|command| !opens(command)).collect();
        due.extend(engine::next(fleet, &self.connected).into_iter().filter(opens));
        due
    }
}

/// The number of open intents of each agent that has any. Only runs that have not ended can have open intents.
pub fn open_intents(fleet: &Fleet) -> BTreeMap<&AgentId, u32> {
    let mut open: BTreeMap<&AgentId, u32> = BTreeMap::new();
    for (_, _, intent) in fleet.live_runs().flat_map(|(_, run)| run.open_intents()) {
        let count = open.entry(&intent.agent).or_default();
        *count = count.saturating_add(1);
    }
    open
}
