//! Binds an agent's name to its journal, which records its promises and the calls that it may have sent. Another
//! journal under the same name would know of neither.

use super::{Change, Outcome, not_found, precondition};
use crate::model::ids::{AgentId, JournalId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::{Entity, Fleet, Refusal, Reply};

impl Fleet {
    /// Checks that `journal` is the one bound to the agent's name. Returns `Ok(false)` if no journal is bound yet.
    pub fn check_journal(&self, agent: &AgentId, journal: Option<JournalId>) -> Result<bool, Refusal> {
        let known = self.agents.get(agent).and_then(|record| record.journal);
        match (known, journal) {
            (None, _) => Ok(false),
            (Some(known), Some(journal)) if known == journal => Ok(true),
            (Some(known), _) => Err(precondition(format!(
                "agent {agent} is registered with another journal ({known}). If the agent with that journal still \
                 runs, stop this one, or give it a name of its own. If its data directory is lost: \
                 `meshctl admin cluster replace-agent {agent}` lets this one take its place, and says when only a new \
                 name is safe"
            ))),
        }
    }

    /// Refuses an agent whose data directory was used in another mesh: its generations and promises mean nothing here.
    /// `used_in` is the [`Fleet::instance`] that the directory records.
    pub fn check_origin(
        &self,
        agent: &AgentId,
        journal: Option<JournalId>,
        used_in: Option<Timestamp>,
    ) -> Result<(), Refusal> {
        let is_bound = self.check_journal(agent, journal) == Ok(true);
        match used_in.filter(|used_in| !is_bound && Some(*used_in) != self.instance()) {
            None => Ok(()),
            Some(used_in) => Err(precondition(format!(
                "the data directory of agent {agent} belongs to another mesh, whose first agent joined at {used_in}. If \
                 the host was cloned, or that mesh is gone for good, start the agent with an empty `data_dir`"
            ))),
        }
    }

    pub(super) fn bind_journal(&mut self, agent: &AgentId, journal: JournalId) -> Outcome {
        let is_known = self.check_journal(agent, Some(journal))?;
        let record = self.agents.get_mut(agent).ok_or_else(|| not_found(format!("no agent {agent}")))?;
        record.journal = Some(journal);
        let touched = if is_known { Vec::new() } else { vec![Entity::Agent(agent.clone())] };
        Ok(Change { reply: Reply::Ok, touched, text: format!("agent {agent} has the journal {journal}") })
    }

    pub(super) fn forget_journal(&mut self, agent: &AgentId) -> Outcome {
        if !self.agents.contains_key(agent) {
            return Err(not_found(format!("no agent {agent}: see `meshctl status`")));
        }
        self.check_has_no_step(agent)?;
        if let Some(service) = self.asks(agent) {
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
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Agent(agent.clone())], text })
    }

    /// A service whose regions may ask this agent for promises. A region that was given up may use an older list than
    /// those in the state.
    fn asks(&self, agent: &AgentId) -> Option<&ServiceId> {
        let listed = |id: &&ServiceId| {
            self.services.get(*id).is_some_and(|service| {
                let merged = service.merged_asks.as_ref();
                service.asks.iter().any(|list| list.members.contains(agent))
                    || merged.is_some_and(|merged| merged.anybody || merged.members.contains(agent))
                    || service.manifest.fence.is_leased() && service.unclosed().next().is_some()
            })
        };
        self.services.keys().find(listed)
    }
}
