//! Converges: with the faults over, every agent has a session, every node the same log, and no run is under way.

use std::time::Duration;

use mesh_core::model::ids::AgentId;
use mesh_core::state::run::RunState;

use crate::world::World;

/// What waited for a call that might still have arrived has its own time from then on.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// A commit, and the leader's next message.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(2);

impl World {
    pub fn check_end(&mut self) {
        self.check_states();
        self.check_audits();
        if !self.config.features.final_outage {
            self.check_converged();
        }
    }

    /// With the faults over, or before the last loss.
    pub fn check_converged(&mut self) {
        let Some(leader) = self.leader() else {
            self.record_violation("Converges", "there is no leader".to_owned());
            return;
        };
        let (settled, newest) = (self.settled(leader), self.nodes[leader].applied);
        for node in 0..self.nodes.len() {
            let applied = self.nodes[node].applied;
            if self.nodes[node].alive && !(settled..=newest).contains(&applied) {
                let text = format!("node {node} has applied {applied}, the leader {newest}, and {settled} a while ago");
                self.record_violation("Converges", text);
            }
        }
        for agent in 0..self.agents.len() {
            if self.agents[agent].alive && self.agents[agent].conn.as_ref().is_none_or(|conn| !conn.welcomed) {
                let (name, leader_region) = (&self.names.agents[agent], &self.names.regions[leader]);
                let refused = self.refuses_agent(leader, agent);
                let text =
                    format!("{name} runs, and has no session with the leader in {leader_region}: refused is {refused}");
                self.record_violation("Converges", text);
            }
        }
        self.check_fence_on_return();
        let now = self.nodes[leader].latest_time(self.now);
        let service = &self.checker.cluster.services[&self.names.service];
        let run = service.current_run.as_ref().and_then(|run| self.checker.cluster.runs.get(run));
        match run.map(|run| (&run.state, run.id.clone())) {
            Some((RunState::Running | RunState::RollingBack, _))
                if service.open_calls.iter().any(|call| call.until.plus(STEP_TIMEOUT) > now) =>
            {
                self.record_coverage("a run waits at the end for a call that may still arrive");
            }
            Some((RunState::Running | RunState::RollingBack, id)) => {
                let lines: Vec<String> = self.checker.cluster.runs[&id]
                    .timeline
                    .iter()
                    .rev()
                    .take(6)
                    .map(|line| line.text.clone())
                    .collect();
                self.record_violation("Converges", format!("{id} has not ended: {lines:?}"));
            }
            Some((RunState::Blocked { .. }, _)) => self.record_coverage("a run is blocked at the end"),
            _ => {}
        }
        let may_write =
            (0..self.agents.len()).any(|agent| self.agents[agent].holder.active_lease(self.stamp(agent)).is_some());
        if self.config.is_leased() && !may_write && run_is_over(self) {
            self.report_no_lease_holder();
        }
    }

    /// No agent has a write lease, and nothing is under way that could give it one.
    fn report_no_lease_holder(&mut self) {
        let service = &self.checker.cluster.services[&self.names.service];
        let active = self.names.region(&service.active);
        let is_lease_peer =
            |agent: &AgentId| service.lease_peers.last().is_some_and(|list| list.members.contains(agent));
        let agents = self.agents_in(active).into_iter().map(|agent| &self.names.agents[agent]);
        let agents: Vec<String> = agents.map(|agent| format!("{agent} (listed: {})", is_lease_peer(agent))).collect();
        let text = format!(
            "{} is active in {} ({:?}), and no agent there has a lease: {}. {} lease peer lists are in use, \
             unconfirmed is {}",
            self.names.service,
            service.active,
            service.authority.get(&service.active).map(|authority| &authority.state),
            agents.join(", "),
            service.lease_peers.len(),
            service.unconfirmed,
        );
        self.record_violation("Converges", text);
    }

    /// What the leader has applied, but for what it proposed a moment ago.
    fn settled(&self, leader: usize) -> usize {
        let state = &self.nodes[leader];
        let before = state.latest_time(self.now).minus(ANNOUNCED_WITHIN);
        state.log.iter().take(state.applied).filter(|entry| entry.at <= before).count()
    }
}

fn run_is_over(world: &World) -> bool {
    world.checker.cluster.services[&world.names.service].current_run.is_none()
}
