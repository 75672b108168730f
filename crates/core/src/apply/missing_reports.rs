//! A region that the mesh cannot check may still write: by an emergency order, or by promises of agents that joined
//! after a backup. Another region may then write only if two people accept that.

use std::collections::BTreeSet;

use super::{ApplyResult, StateChange, not_found, precondition};
use crate::auth;
use crate::model::ids::{AgentId, RegionId, ServiceId};
use crate::state::run::Approval;
use crate::state::{ClusterState, Entity, MissingReports, Reply};

impl ClusterState {
    pub(super) fn record_missing_reports(&mut self, id: &ServiceId, agents: &BTreeSet<AgentId>) -> ApplyResult {
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        let ruled_out = service.missing_reports.as_ref().is_some_and(|missing| missing.ruled_out);
        service.missing_reports = (!agents.is_empty()).then(|| MissingReports { agents: agents.clone(), ruled_out });
        let text = match &service.missing_reports {
            Some(missing) => format!("{id} gets no lease: {}", missing.describe()),
            None => format!("{id}: the leader no longer waits for reports from agents"),
        };
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    /// Records that the active region is still the writer. The leader has checked the other regions' databases, or two
    /// people have accepted that it could not.
    pub(super) fn rule_out_emergency_failover(&mut self, id: &ServiceId, writer: &RegionId) -> ApplyResult {
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        if *writer != service.active {
            return Err(precondition(format!(
                "no agent has reported that an emergency order moved {id} to {writer}. Let the agents of {writer} \
                 reach the coordinators, then run `meshctl service enable {id} --writer {writer}` again"
            )));
        }
        if let Some(missing) = &mut service.missing_reports {
            missing.ruled_out = true;
        }
        service.enabled = true;
        let text = format!("{writer} is confirmed as the writer of {id}");
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    pub(super) fn accept_writer(&mut self, id: &ServiceId, writer: &RegionId, approvals: &[Approval]) -> ApplyResult {
        let subject = auth::writer_subject(id, writer);
        let counted = self.check_two_approvals(&subject, approvals)?;
        let change = self.set_enabled(id, true, Some(writer))?;
        self.spent.record(counted);
        Ok(StateChange { text: format!("{}; the other regions are not proven fenced", change.text), ..change })
    }
}

impl MissingReports {
    pub fn describe(&self) -> String {
        let agents: Vec<&str> = self.agents.iter().map(AgentId::as_str).collect();
        format!(
            "two people may have moved it with `meshctl emergency` while no coordinator answered, and these agents \
             have not reported since: {}",
            agents.join(", ")
        )
    }
}
