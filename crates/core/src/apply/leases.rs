//! Lease-based write authority: revoking it, proving that it has ended, and maintaining the lease peers.

use std::collections::BTreeSet;

use super::runs::log_event;
use super::{ApplyResult, StateChange, invalid, not_found, precondition};
use crate::lease::{FenceProof, LEASE_PEERS_MAX, LeasePeers, MergedLeasePeers, PEER_LISTS_MAX};
use crate::manifest::LossPolicy;
use crate::model::ids::{AgentId, Generation, RegionId, RunId, ServiceId, StepId};
use crate::plan::{Action, Direction, Plan, PlanKind, PredictedLoss, Step};
use crate::policy::progress::fence::{
    are_declared_fences_confirmed, fences_source, is_fence_confirmed, is_preflight_done, stops_requests,
};
use crate::policy::progress::write_pause;
use crate::state::run::{ExecutionState, RequiredAction, Run, RunState};
use crate::state::{Authority, AuthorityState, ClusterState, Entity, Refusal, Reply, Service};

/// Longest address of an agent: a DNS name and a port.
const ADDRESS_MAX: usize = 262;

impl ClusterState {
    /// Revokes the old region's write authority: from now on, none of its leases is renewed.
    pub(super) fn revoke(&mut self, id: &RunId) -> ApplyResult {
        let now = self.now;
        if let Some(reason) = self.runs.get(id).and_then(|run| self.halt_reason(run, now)) {
            return Err(precondition(reason));
        }
        if let Some(run) = self.runs.get(id)
            && let Some(service) = self.services.get(&run.plan.service)
            && let Some(call) = write_pause::awaited_call(service, run, now).filter(|call| call.until > now)
        {
            return Err(precondition(format!("a call to {} may still arrive until {}", call.resource, call.until)));
        }
        let run = self.live_run(id)?;
        if run.state != RunState::Running || !is_preflight_done(run) {
            return Err(precondition(format!(
                "run {id} has not finished its preflight checks, or is not moving forward"
            )));
        }
        let (service_id, from, to, next_generation) =
            (run.plan.service.clone(), run.plan.from.clone(), run.plan.to.clone(), run.plan.generation);
        let service = self.leased_service_mut(&service_id)?;
        let authority = service.authority.get_mut(&from).filter(|authority| authority.state.may_write() && from != to);
        let Some(authority) = authority.filter(|old| old.state != AuthorityState::Revoking { next_generation }) else {
            return Err(precondition(format!("{from} has no write authority that run {id} could revoke")));
        };
        authority.state = AuthorityState::Revoking { next_generation };
        let text = format!("the write authority of {from} is revoked for generation {next_generation}");
        let run = self.live_run(id)?;
        log_event(run, now, None, text.clone());
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Run(id.clone()), Entity::Service(service_id)], text })
    }

    /// Records that the region is fenced. The run's target may then be granted authority or, if the run is rolling
    /// back, the old region gets it back.
    pub(super) fn prove_fenced(&mut self, id: &RunId, region: &RegionId, proof: &FenceProof) -> ApplyResult {
        if *proof == FenceProof::Synchronous {
            return self.defer_fence(id, region);
        }
        let now = self.now;
        let run = self.live_run(id)?;
        if run.retries_forever(Direction::Forward) {
            return self.prove_deferred_fence(id, region, proof);
        }
        let (service_id, plan, next_generation) = (run.plan.service.clone(), run.plan.clone(), run.generation());
        let is_rolling_back = run.rollback.is_some();
        if *region != *(if is_rolling_back { &plan.to } else { &plan.from }) {
            return Err(invalid(format!("run {id} does not fence {region}")));
        }
        if !is_rolling_back && matches!(proof, FenceProof::Fenced { .. }) && !is_fence_confirmed(run) {
            return Err(precondition(format!("the fence of {region} is not confirmed")));
        }
        if !is_rolling_back && matches!(proof, FenceProof::LeaseExpired { .. }) && self.needs_agent_to_fence(id) {
            return Err(precondition(format!(
                "{region} has a fence that does not engage automatically and is not confirmed"
            )));
        }
        let service = self.leased_service_mut(&service_id)?;
        if *proof == FenceProof::Accepted && !service.manifest.fence.accepts_unfenced() {
            return Err(precondition(format!("the manifest does not accept that {region} is not fenced")));
        }
        let authority = service.authority.get_mut(region);
        let Some(authority) = authority.filter(|old| old.state == AuthorityState::Revoking { next_generation }) else {
            return Err(precondition(format!(
                "the write authority of {region} is not being revoked for generation {next_generation}"
            )));
        };
        authority.state = AuthorityState::Proven { run: id.clone(), proof: proof.clone() };
        if is_rolling_back {
            let regained = Authority { generation: next_generation, state: AuthorityState::Granted };
            match service.authority.insert(plan.from.clone(), regained) {
                // Its agents may have kept writing, using lease peer lists that the grant to the other region dropped.
                Some(old) if old.state.is_unproven() => service.mark_lease_peers_unknown(),
                Some(_) | None => service.reset_leases(),
            }
        }
        let objective = service.manifest.objectives.rpo;
        let accepts_loss = service.manifest.policy.loss == LossPolicy::Accept;
        let text = format!("{region} is fenced: {proof}");
        let run = self.live_run(id)?;
        log_event(run, now, None, text.clone());
        if is_rolling_back {
            log_event(
                run,
                now,
                None,
                format!("{} has write authority again at generation {next_generation}", plan.from),
            );
        } else {
            // A switchover continues only if no write is lost.
            let is_loss_acceptable =
                plan.kind != PlanKind::Switchover && (accepts_loss || is_within(&run.loss, objective));
            skip_remaining_fence_steps(run, matches!(proof, FenceProof::Fenced { .. }), is_loss_acceptable, &text, now);
        }
        let mut touched = self.advance_run(id);
        if is_rolling_back {
            touched.extend(self.roll_back_deferred_fence(id, next_generation));
        }
        touched.push(Entity::Service(service_id));
        Ok(StateChange { reply: Reply::Ok, touched, text })
    }

    pub(super) fn set_lease_peers(&mut self, id: &ServiceId, members: &BTreeSet<AgentId>) -> ApplyResult {
        if members.len() > LEASE_PEERS_MAX {
            return Err(invalid(format!("a service has at most {LEASE_PEERS_MAX} lease peers")));
        }
        if let Some(unknown) = members.iter().find(|agent| !self.agents.contains_key(*agent)) {
            return Err(not_found(format!("no agent {unknown}")));
        }
        let service = self.leased_service_mut(id)?;
        if service.lease_peers.last().is_some_and(|list| list.members == *members) {
            let text = format!("{id}: these agents are the lease peers already");
            return Ok(StateChange { reply: Reply::Ok, touched: Vec::new(), text });
        }
        let mut version = service.next_lease_peers_version();
        if service.lease_peers.len() >= PEER_LISTS_MAX {
            let LeasePeers { members: oldest, .. } = service.lease_peers.remove(0);
            service.merged_lease_peers =
                Some(MergedLeasePeers::merge(service.merged_lease_peers.take(), oldest, version));
            version = version.saturating_add(1);
        }
        service.lease_peers.push(LeasePeers { version, members: members.clone() });
        let text = format!("{id}: version {version} of the lease peers has {} agents", members.len());
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    pub(super) fn retire_lease_peers(&mut self, id: &ServiceId, version: u64) -> ApplyResult {
        let service = self.leased_service_mut(id)?;
        let newest = service.lease_peers.last().map(|list| list.version);
        service.lease_peers.retain(|list| list.version != version || Some(list.version) == newest);
        service.merged_lease_peers.take_if(|merged| merged.version == version);
        let text = format!("{id}: version {version} of the lease peers is no longer in use");
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    pub(super) fn record_address(&mut self, id: &AgentId, address: Option<&str>) -> ApplyResult {
        if address.is_some_and(|address| address.len() > ADDRESS_MAX) {
            return Err(invalid(format!("an address has at most {ADDRESS_MAX} characters")));
        }
        let agent = self.agents.get_mut(id).ok_or_else(|| not_found(format!("no agent {id}")))?;
        agent.address = address.map(str::to_owned);
        let text = format!("agent {id} receives promise requests at {}", address.unwrap_or("no address"));
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Agent(id.clone())], text })
    }

    /// Refuses a move if no agent in the target can get a lease, so that the old region's write lease is not revoked
    /// needlessly.
    pub(super) fn check_target(&self, service: &Service, plan: &Plan) -> Result<(), Refusal> {
        let mut target_agents = self.agents.iter().filter(|(_, record)| record.region == plan.to);
        let moves = plan.kind.moves() && service.manifest.fence.is_leased();
        if !moves || target_agents.any(|(agent, _)| service.may_lease(agent)) {
            return Ok(());
        }
        Err(precondition(format!(
            "no agent in {to} can get a lease of {id}, so none may promote its database: start an agent there. If \
             agents run there, wait until the mesh has included them",
            to = plan.to,
            id = plan.service
        )))
    }

    fn needs_agent_to_fence(&self, id: &RunId) -> bool {
        let run = self.runs.get(id);
        let service = run.and_then(|run| self.services.get(&run.plan.service));
        run.zip(service).is_some_and(|(run, service)| !are_declared_fences_confirmed(run, &service.manifest.fence))
    }

    pub(super) fn leased_service_mut(&mut self, id: &ServiceId) -> Result<&mut Service, Refusal> {
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        if !service.manifest.fence.is_leased() {
            return Err(precondition(format!("{id} has no leases: its manifest declares no fence")));
        }
        Ok(service)
    }
}

impl Service {
    /// Called once all older regions are fenced: from now on, the writer uses the newest lease peer list and the
    /// current terms.
    pub(super) fn reset_leases(&mut self) {
        let older = self.lease_peers.len().saturating_sub(1);
        self.lease_peers.drain(..older);
        self.merged_lease_peers = None;
        self.longest_lease = self.manifest.fence.length;
    }

    /// Records that agents of the writing region may use unknown lease peer lists until they receive the newest one.
    pub(super) fn mark_lease_peers_unknown(&mut self) {
        let version = self.next_lease_peers_version();
        let newest = self.lease_peers.pop().map(|list| LeasePeers { version: version.saturating_add(1), ..list });
        self.lease_peers = newest.into_iter().collect();
        self.merged_lease_peers = Some(MergedLeasePeers::unknown(version));
    }

    /// A version higher than that of any earlier lease peer list.
    pub(super) fn next_lease_peers_version(&self) -> u64 {
        let merged = self.merged_lease_peers.as_ref().map_or(0, |merged| merged.version);
        self.lease_peers.last().map_or(0, |list| list.version).max(merged).saturating_add(1)
    }

    /// Advances the writing region to the generation of a run that moves no authority. This is needed because agents
    /// that act for the run then refuse leases and promise requests of older generations.
    pub(super) fn advance_writer_generation(&mut self, generation: Generation) {
        if self.manifest.fence.is_leased()
            && let Some(authority) = self.authority.get_mut(&self.active)
            && authority.state == AuthorityState::Granted
        {
            authority.generation = generation;
        }
    }
}

/// Skips the steps that the proof makes unnecessary: the rest of the fence and, if the possible loss is acceptable, the
/// wait for the last writes. Otherwise that wait fails, and two people decide about the loss.
pub(super) fn skip_remaining_fence_steps(
    run: &mut Run,
    fenced: bool,
    is_loss_acceptable: bool,
    reason: &str,
    now: crate::model::time::Timestamp,
) {
    // The agents that fenced the region can also stop its requests.
    let stopped = fenced || !skip(run, reason, now, stops_requests);
    if is_fence_confirmed(run) && stopped {
        return;
    }
    if !is_fence_confirmed(run) {
        skip(run, reason, now, |plan, step| {
            fences_source(plan, step) && (is_loss_acceptable || step.region == plan.from)
        });
    }
    retry_grant(run);
    let still_failed = run.steps.values().any(|step| matches!(step.forward.state, ExecutionState::Failed { .. }));
    let is_throttle = |id| run.plan.step(id).is_some_and(|step| stops_requests(&run.plan, step));
    let is_waiting = match &run.state {
        RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. } => true,
        RunState::Blocked { need: RequiredAction::Decision { step }, .. } => is_throttle(step),
        RunState::Running
        | RunState::RollingBack
        | RunState::Blocked { .. }
        | RunState::Done
        | RunState::Compensated
        | RunState::Refused { .. } => false,
    };
    if is_waiting && !still_failed {
        run.state = RunState::Running;
    }
}

/// Skips the selected steps that are not done. Returns true if there were any.
fn skip(
    run: &mut Run,
    reason: &str,
    now: crate::model::time::Timestamp,
    predicate: impl Fn(&Plan, &Step) -> bool,
) -> bool {
    let mut any = false;
    let skipped = run.plan.steps.iter().filter(|step| predicate(&run.plan, step)).map(|step| step.id.clone());
    for id in skipped.collect::<Vec<StepId>>() {
        let Some(work) = run.steps.get_mut(&id).map(|step| &mut step.forward) else { continue };
        if work.state != ExecutionState::Done {
            work.state = ExecutionState::Skipped { reason: reason.to_owned() };
            work.ended_at = Some(now);
            any = true;
        }
    }
    any
}

/// Makes a grant that failed for lack of a proof due again.
pub(super) fn retry_grant(run: &mut Run) {
    let grants: Vec<StepId> =
        run.plan.steps.iter().filter(|step| step.action == Action::Grant).map(|step| step.id.clone()).collect();
    for id in grants {
        let Some(work) = run.steps.get_mut(&id).map(|step| &mut step.forward) else { continue };
        if matches!(work.state, ExecutionState::Failed { .. }) {
            work.state = ExecutionState::Waiting;
            work.started_at = None;
            work.ended_at = None;
        }
    }
}

fn is_within(loss: &PredictedLoss, objective: std::time::Duration) -> bool {
    match loss {
        PredictedLoss::Nothing => true,
        PredictedLoss::Lag { lag, age, .. } => lag.saturating_add(*age) <= objective,
        PredictedLoss::Unknown => false,
    }
}
