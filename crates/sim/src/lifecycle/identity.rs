//! Who is let in under an agent's name, as `coordinator/src/agents/service.rs` decides it; and what an intruder can do
//! with an agent's key, its disk or its name.

use std::time::Duration;

use mesh_core::auth::{AccessRole, Identity, denied};
use mesh_core::lease::{LEASE_MAX, PromiseRequest};
use mesh_core::model::ids::{AgentId, Generation, JournalId};
use mesh_core::state::Command;

use crate::config::AGENTS_PER_REGION;
use crate::event::{Event, PeerMessage};
use crate::plant::Bug;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

/// For a registration to be committed.
const REGISTERED_WITHIN: Micros = 200 * MILLI;
/// An agent is retired after this much silence, as in the coordinators.
const RETIRE_SILENCE: Duration = LEASE_MAX.saturating_mul(2);
/// Beyond all that a mesh gives out.
const FORGED: Generation = Generation(1 << 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admission {
    Welcome,
    /// Its name or its journal is being committed.
    Pending,
    Refused,
}

/// The journal that an agent's place has had as the `nth`.
pub fn journal_of(agent: usize, index: u32) -> JournalId {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&(agent as u64 + 1).to_be_bytes());
    id[8..12].copy_from_slice(&index.to_be_bytes());
    JournalId(id)
}

impl World {
    /// Is the certificate refused, as this coordinator knows it?
    pub fn refuses(&self, node: usize, role: AccessRole, name: &str) -> bool {
        let denied = &self.nodes[node].cluster.denied;
        if denied.is_empty() || self.bug(Bug::DeniedStillSpeak) {
            return false;
        }
        let identity =
            Identity { mesh: String::new(), region: self.names.regions[0].clone(), role, name: name.to_owned() };
        denied::refusal(denied, &identity).is_some()
    }

    pub fn refuses_agent(&self, node: usize, agent: usize) -> bool {
        self.refuses(node, AccessRole::Agent, self.names.agents[agent].as_str())
    }

    fn admission(&mut self, node: usize, agent: usize, journal: JournalId) -> Admission {
        let name = self.names.agents[agent].clone();
        if self.refuses_agent(node, agent) {
            return Admission::Refused;
        }
        let cluster = &self.nodes[node].cluster;
        if !cluster.agents.contains_key(&name) {
            let region = self.names.regions[agent / AGENTS_PER_REGION].clone();
            self.propose_about(node, format!("{name}/registration"), Command::RegisterAgent { agent: name, region });
            return Admission::Pending;
        }
        if self.bug(Bug::AnybodyIsTheAgent) {
            return Admission::Welcome;
        }
        match cluster.check_journal(&name, Some(journal)) {
            Ok(true) => Admission::Welcome,
            Ok(false) => {
                self.propose_about(node, format!("{name}/registration"), Command::BindJournal { agent: name, journal });
                Admission::Pending
            }
            Err(_) => Admission::Refused,
        }
    }

    /// After confirming its quorum, the leader admits, defers or rejects the agent. Returns true if it is admitted.
    pub fn admit(&mut self, node: usize, conn: usize) -> bool {
        let agent = self.conns[conn].agent;
        match self.admission(node, agent, self.agents[agent].disk.journal) {
            Admission::Welcome => {
                self.check_welcome(node, agent, self.agents[agent].disk.journal);
                true
            }
            Admission::Pending => {
                let (epoch, term) = (self.nodes[node].epoch, self.nodes[node].term);
                if !self.conns[conn].ended {
                    self.after(REGISTERED_WITHIN, Event::ReadIndexed { node, epoch, term, conn, nonce: None });
                }
                false
            }
            Admission::Refused => {
                self.record_coverage("an agent was refused");
                self.send_to_agent(conn, crate::event::CoordinatorMessage::NotLeader { leader: None });
                false
            }
        }
    }

    /// A process that is not the agent comes under its name. `copied`: it has the agent's certificate and disk.
    pub fn start_second_process(&mut self, agent: usize, copied: bool) {
        let Some(leader) = self.leader() else { return };
        let (name, state) = (&self.names.agents[agent], &self.nodes[leader]);
        let is_bound = state.cluster.agents.get(name).is_some_and(|record| record.journal.is_some());
        if !is_bound || state.leader_state.sessions[agent].is_none() || !self.agents[agent].alive {
            return;
        }
        let own = self.agents[agent].disk.journal;
        let journal = if copied { own } else { journal_of(agent, u32::MAX) };
        let admission = self.admission(leader, agent, journal);
        // A copy is distinguished from the agent by its process, as long as that has a session.
        let is_admitted = admission == Admission::Welcome && (!copied || self.bug(Bug::AnybodyIsTheAgent));
        *self.counts.faults.entry("second-process").or_default() += 1;
        if is_admitted {
            let text = format!("two processes have a session as {}", self.names.agents[agent]);
            self.record_violation("DurableAck", text);
        } else {
            self.record_coverage("a second process was refused");
        }
    }

    /// An intruder with the key of an agent asks all others to promise at a generation that nobody gave out.
    pub fn forge_promise_request(&mut self, agent: usize) {
        *self.counts.faults.entry("stolen-key").or_default() += 1;
        let request = PromiseRequest { generation: FORGED, length: Duration::from_secs(self.lease_s()), round: 0 };
        for other in (0..self.agents.len()).filter(|other| *other != agent) {
            self.send_to_peer(agent, other, PeerMessage::PromiseRequest(request.clone()), SECOND);
        }
    }

    /// Anything but the retirement of an agent that may still hold something.
    pub fn may_retire(&mut self, node: usize, command: &Command) -> bool {
        match command {
            Command::RetireAgent { agent, .. } => self.is_gone(node, agent),
            _ => true,
        }
    }

    /// Has the agent been silent long enough that no lease and no promise of it lasts?
    fn is_gone(&mut self, node: usize, agent: &AgentId) -> bool {
        let now = self.nodes[node].mesh_time(self.now);
        let monotonic = self.monotonic(node);
        let leader_state = &self.nodes[node].leader_state;
        let leader_for = leader_state.leader_since.map_or(Duration::ZERO, |since| now.since(since));
        let last_seen = match self.names.agent(agent) {
            Some(index) => leader_state.last_seen(index),
            None => leader_state.replaced_last_seen(agent),
        };
        last_seen.map_or(leader_for, |last_seen| monotonic.saturating_sub(last_seen)) >= RETIRE_SILENCE
    }
}
