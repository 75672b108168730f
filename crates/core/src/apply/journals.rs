//! Binds an agent's name to its journal, which records its promises and the calls that it may have sent. Another
//! journal under the same name would know of neither.

use super::{ApplyResult, StateChange, not_found, precondition};
use crate::model::ids::{AgentId, JournalId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::{ClusterState, Entity, Refusal, Reply};

impl ClusterState {
    /// Checks that `journal` is the one bound to the agent's name. Returns `Ok(false)` if no journal is bound yet.
    pub fn check_journal(&self, agent: &AgentId, journal: Option<JournalId>) -> Result<bool, Refusal> {
        let bound = self.agents.get(agent).and_then(|record| record.journal);
        match (bound, journal) {
            (None, _) => Ok(false),
            (Some(bound), Some(journal)) if bound == journal => Ok(true),
            (Some(bound), _) => Err(precondition(format!(
                "agent {agent} is registered with another journal ({bound}). If the agent with that journal \
                 still runs, stop this one, or give it a name of its own. If its data directory is lost: \
                 `meshctl admin cluster replace-agent {agent}` lets this one replace it, or reports that only a \
                 new name is safe"
            ))),
        }
    }

    /// Refuses an agent whose data directory was used in another mesh: its generations and promises mean nothing here.
    /// `origin` is the [`ClusterState::instance`] that the directory records.
    pub fn check_origin(
        &self,
        agent: &AgentId,
        journal: Option<JournalId>,
        origin: Option<Timestamp>,
    ) -> Result<(), Refusal> {
        let is_bound = self.check_journal(agent, journal) == Ok(true);
        match origin.filter(|origin| !is_bound && Some(*origin) != self.instance()) {
            None => Ok(()),
            Some(origin) => Err(precondition(format!(
                "the data directory of agent {agent} belongs to another mesh, whose first agent joined at {origin}. If \
                 the host was cloned, or that mesh is gone permanently, start the agent with an empty `data_dir`"
            ))),
        }
    }

    pub(super) fn bind_journal(&mut self, agent: &AgentId, journal: JournalId) -> ApplyResult {
        let is_bound = self.check_journal(agent, Some(journal))?;
        let record = self.agents.get_mut(agent).ok_or_else(|| not_found(format!("no agent {agent}")))?;
        record.journal = Some(journal);
        let touched = if is_bound { Vec::new() } else { vec![Entity::Agent(agent.clone())] };
        Ok(StateChange { reply: Reply::Ok, touched, text: format!("agent {agent} has the journal {journal}") })
    }

    pub(super) fn forget_journal(&mut self, agent: &AgentId) -> ApplyResult {
        if !self.agents.contains_key(agent) {
            return Err(not_found(format!("no agent {agent}: see `meshctl status`")));
        }
        self.check_has_no_step(agent)?;
        if let Some(service) = self.service_with_lease_peer(agent) {
            return Err(precondition(format!(
                "agent {agent} may have promised that no other region writes {service}, and the promise is lost with \
                 its journal. Give the new agent another name, with a certificate of its own, and then \
                 `meshctl admin cluster retire-agent {agent}`"
            )));
        }
        if let Some(record) = self.agents.get_mut(agent) {
            record.journal = None;
        }
        let text = format!("the next agent that connects as {agent} takes its place");
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Agent(agent.clone())], text })
    }

    /// A service whose regions may ask this agent for promises. A region that was abandoned may use an older list than
    /// those in the state.
    fn service_with_lease_peer(&self, agent: &AgentId) -> Option<&ServiceId> {
        let listed = |id: &&ServiceId| {
            self.services.get(*id).is_some_and(|service| {
                let merged = service.merged_lease_peers.as_ref();
                service.lease_peers.iter().any(|list| list.members.contains(agent))
                    || merged.is_some_and(|merged| merged.peers_unknown || merged.members.contains(agent))
                    || service.manifest.fence.is_leased() && service.unfenced_regions().next().is_some()
            })
        };
        self.services.keys().find(listed)
    }
}
