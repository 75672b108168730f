//! Removes a service from the mesh. No external resource is changed, and its runs move to the history.

use super::{ApplyResult, StateChange, conflict, not_found, precondition};
use crate::controller::routing;
use crate::kinds::dns::RoutingMechanism;
use crate::manifest::TrafficRecord;
use crate::model::ids::{Generation, ServiceId};
use crate::model::time::Timestamp;
use crate::state::run::Run;
use crate::state::{ClusterState, Entity, Refusal, Reply, Service};

impl ClusterState {
    pub(super) fn remove_service(&mut self, id: &ServiceId) -> ApplyResult {
        let service =
            self.services.get(id).ok_or_else(|| not_found(format!("no service {id}: see `meshctl status`")))?;
        check_removable(service, self.now)?;
        self.removed.version = self.removed.version.max(service.version);
        self.removed.generation = self.removed.generation.max(Generation(service.generation.0.saturating_add(1)));
        self.removed.intent = self.removed.intent.max(service.intent);
        self.end_workflows(id, "its service was removed", |_| true);
        self.services.remove(id);
        let text = format!("{id} is removed");
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    /// Removes the runs of a removed service from the state.
    pub(super) fn retire_all_runs(&mut self, service: &ServiceId) -> Vec<Run> {
        self.runs.extract_if(.., |_, run| run.plan.service == *service).map(|(_, run)| run).collect()
    }
}

/// A service stays while the mesh still has something to finish or to watch for it.
fn check_removable(service: &Service, now: Timestamp) -> Result<(), Refusal> {
    let id = &service.manifest.service;
    if let Some(run) = service.current_run.as_ref().or(service.procedure.as_ref()) {
        return Err(conflict(format!("run {run} of {id} has not ended: let it end, or abort it, then remove {id}")));
    }
    if let Some((region, _)) = service.unfenced_regions().next() {
        return Err(precondition(format!(
            "{region} may still accept writes of {id}, and the mesh has yet to fence it: `meshctl status {id}` \
             shows what it waits for"
        )));
    }
    if let Some(lost) = service.unresolved_lost_writes().next() {
        return Err(precondition(format!(
            "the record of the lost writes of {} in {} would be deleted: review them, resolve the entry with \
             `meshctl run resolve {}`, then remove {id}",
            lost.run, lost.region, lost.run
        )));
    }
    if service.manifest.fence.is_leased() {
        return Err(precondition(format!(
            "{} accepts writes of {id} only while the mesh renews its lease: take the fence off their path, apply a \
             manifest without `fence`, then remove {id}",
            service.active
        )));
    }
    let uses_agent_dns = |record: &&TrafficRecord| record.routing.mechanism() == RoutingMechanism::AgentAnswers;
    if let Some(TrafficRecord { name, record, .. }) = service.manifest.traffic.iter().find(uses_agent_dns) {
        return Err(precondition(format!(
            "clients could no longer resolve {record}, since only the agents answer it: let another name server answer \
             it, apply a manifest without {name} under `traffic`, then remove {id}"
        )));
    }
    if let Some(reason) = routing::needs_agents(service, None) {
        return Err(precondition(reason));
    }
    if let Some(call) = service.open_calls.iter().find(|call| call.until > now) {
        let remaining_secs = call.until.since(now).as_secs().saturating_add(1);
        return Err(precondition(format!(
            "a call of an earlier run of {id} to {} may still arrive: remove {id} after {remaining_secs} s",
            call.resource
        )));
    }
    Ok(())
}
