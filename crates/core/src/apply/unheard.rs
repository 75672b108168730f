//! A region that the mesh cannot check may still write: by an emergency order, or by promises of agents that joined
//! after a backup. Another region may then write only if two people accept that.

use std::collections::BTreeSet;

use super::{Change, Outcome, not_found, precondition};
use crate::auth;
use crate::model::ids::{AgentId, RegionId, ServiceId};
use crate::state::run::Approval;
use crate::state::{Entity, Fleet, Reply, Unheard};

impl Fleet {
    pub(super) fn note_unheard(&mut self, id: &ServiceId, agents: &BTreeSet<AgentId>) -> Outcome {
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        let ruled_out = service.unheard.as_ref().is_some_and(|unheard| unheard.ruled_out);
        service.unheard = (!agents.is_empty()).then(|| Unheard { agents: agents.clone(), ruled_out });
        let text = match &service.unheard {
            Some(unheard) => format!("{id} gets no lease: {}", unheard.in_words()),
            None => format!("{id}: the leader waits for no agent's report any more"),
        };
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    /// Records that the active region is still the writer. The leader has checked the other regions' databases, or two
    /// people have accepted that it could not.
    pub(super) fn rule_out_order(&mut self, id: &ServiceId, writer: &RegionId) -> Outcome {
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        if *writer != service.active {
            return Err(precondition(format!(
                "no agent has reported that an emergency order moved {id} to {writer}. Let the agents of {writer} \
                 reach the coordinators, then run `meshctl service enable {id} --writer {writer}` again"
            )));
        }
        if let Some(unheard) = &mut service.unheard {
            unheard.ruled_out = true;
        }
        service.armed = true;
        let text = format!("{writer} is confirmed as the writer of {id}");
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    pub(super) fn accept_writer(&mut self, id: &ServiceId, writer: &RegionId, approvals: &[Approval]) -> Outcome {
        let subject = auth::writer_subject(id, writer);
        let counted = self.check_two(&subject, approvals)?;
        let change = self.set_armed(id, true, Some(writer))?;
        self.spent.record(counted);
        Ok(Change { text: format!("{}; the other regions are not proven fenced", change.text), ..change })
    }
}

impl Unheard {
    pub fn in_words(&self) -> String {
        let agents: Vec<&str> = self.agents.iter().map(AgentId::as_str).collect();
        format!(
            "two people may have moved it with `meshctl emergency` while no coordinator answered, and these agents \
             have not reported since: {}",
            agents.join(", ")
        )
    }
}
