//! Write authority that is held by leases: revoking it, proving that it has ended, and maintaining the ask lists.

use std::collections::BTreeSet;

use super::runs::note;
use super::{Change, Outcome, invalid, not_found, precondition};
use crate::lease::{ASK_LISTS_MAX, ASK_MEMBERS_MAX, AskList, MergedAsks, Proof};
use crate::manifest::LossPolicy;
use crate::model::ids::{AgentId, Generation, RegionId, RunId, ServiceId, StepId};
use crate::plan::{Action, Direction, Plan, PlanKind, PredictedLoss, Step};
use crate::policy::progress::fence::{closes_old_region, declared_fences_seen, fence_seen, looks_done, stops_requests};
use crate::policy::progress::write_pause;
use crate::state::run::{Need, Run, RunState, WorkState};
use crate::state::{Authority, AuthorityState, Entity, Fleet, Refusal, Reply, Service};

/// Longest address of an agent: a DNS name and a port.
const ADDRESS_MAX: usize = 262;

impl Fleet {
    /// Revokes the old region's write authority: from now on, none of its leases is renewed.
    pub(super) fn revoke(&mut self, id: &RunId) -> Outcome {
        let now = self.now;
        if let Some(why) = self.runs.get(id).and_then(|run| self.halted(run, now)) {
            return Err(precondition(why));
        }
        if let Some(run) = self.runs.get(id)
            && let Some(service) = self.services.get(&run.plan.service)
            && let Some(call) = write_pause::awaited_call(service, run, now).filter(|call| call.until > now)
        {
            return Err(precondition(format!("a call to {} may still arrive until {}", call.resource, call.until)));
        }
        let run = self.live_run(id)?;
        if run.state != RunState::Running || !looks_done(run) {
            return Err(precondition(format!("run {id} has not finished its checks, or is not moving forward")));
        }
        let (service_id, from, to, wanted) =
            (run.plan.service.clone(), run.plan.from.clone(), run.plan.to.clone(), run.plan.generation);
        let service = self.leased(&service_id)?;
        let authority = service.authority.get_mut(&from).filter(|authority| authority.state.may_write() && from != to);
        let Some(authority) = authority.filter(|old| old.state != AuthorityState::Ending { wanted }) else {
            return Err(precondition(format!("{from} has no write authority that run {id} could end")));
        };
        authority.state = AuthorityState::Ending { wanted };
        let text = format!("the write authority of {from} ends, generation {wanted} is wanted");
        let run = self.live_run(id)?;
        note(run, now, None, text.clone());
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Run(id.clone()), Entity::Service(service_id)], text })
    }

    /// Records that the region is closed. The run's target may then be granted authority or, if the run is unwinding,
    /// the old region gets it back.
    pub(super) fn prove_closed(&mut self, id: &RunId, region: &RegionId, proof: &Proof) -> Outcome {
        let now = self.now;
        let run = self.live_run(id)?;
        if run.is_endless(Direction::Forward) {
            return self.prove_returned(id, region, proof);
        }
        let (service_id, plan, wanted) = (run.plan.service.clone(), run.plan.clone(), run.generation());
        let unwinding = run.unwind.is_some();
        if *region != *(if unwinding { &plan.to } else { &plan.from }) {
            return Err(invalid(format!("run {id} does not close {region}")));
        }
        if !unwinding && matches!(proof, Proof::Fenced { .. }) && !fence_seen(run) {
            return Err(precondition(format!("the fence of {region} was not seen closed")));
        }
        if !unwinding && matches!(proof, Proof::LeaseEnded { .. }) && self.needs_agent_to_close(id) {
            return Err(precondition(format!(
                "{region} has a fence that does not close automatically and was not seen closed"
            )));
        }
        let service = self.leased(&service_id)?;
        if *proof == Proof::Accepted && !service.manifest.fence.accepts_unfenced() {
            return Err(precondition(format!("the manifest does not accept that {region} is not fenced")));
        }
        let authority = service.authority.get_mut(region);
        let Some(authority) = authority.filter(|old| old.state == AuthorityState::Ending { wanted }) else {
            return Err(precondition(format!("the write authority of {region} does not end for generation {wanted}")));
        };
        authority.state = AuthorityState::Proven { run: id.clone(), proof: proof.clone() };
        if unwinding {
            let regained = Authority { generation: wanted, state: AuthorityState::Granted };
            match service.authority.insert(plan.from.clone(), regained) {
                // Its agents may have kept writing, using ask lists that the grant to the other region dropped.
                Some(old) if old.state.is_unproven() => service.asks_are_unknown(),
                Some(_) | None => service.reset_leases(),
            }
        }
        let objective = service.manifest.objectives.rpo;
        let accepts_loss = service.manifest.policy.loss == LossPolicy::Accept;
        let text = format!("{region} is closed: {proof}");
        let run = self.live_run(id)?;
        note(run, now, None, text.clone());
        if unwinding {
            note(run, now, None, format!("{} has write authority again at generation {wanted}", plan.from));
        } else {
            // A switchover continues only if no write is lost.
            let bearable = plan.kind != PlanKind::Switchover && (accepts_loss || is_within(&run.loss, objective));
            go_on_without_fence(run, matches!(proof, Proof::Fenced { .. }), bearable, &text, now);
        }
        let mut touched = self.settle(id);
        if unwinding {
            touched.extend(self.reopen(id, wanted));
        }
        touched.push(Entity::Service(service_id));
        Ok(Change { reply: Reply::Ok, touched, text })
    }

    pub(super) fn set_ask_list(&mut self, id: &ServiceId, members: &BTreeSet<AgentId>) -> Outcome {
        if members.len() > ASK_MEMBERS_MAX {
            return Err(invalid(format!("an ask list has at most {ASK_MEMBERS_MAX} agents")));
        }
        if let Some(unknown) = members.iter().find(|agent| !self.agents.contains_key(*agent)) {
            return Err(not_found(format!("no agent {unknown}")));
        }
        let service = self.leased(id)?;
        if service.asks.last().is_some_and(|list| list.members == *members) {
            let text = format!("{id}: the ask list already has these agents");
            return Ok(Change { reply: Reply::Ok, touched: Vec::new(), text });
        }
        let mut version = service.next_ask_version();
        if service.asks.len() >= ASK_LISTS_MAX {
            let AskList { members: oldest, .. } = service.asks.remove(0);
            service.merged_asks = Some(MergedAsks::with(service.merged_asks.take(), oldest, version));
            version = version.saturating_add(1);
        }
        service.asks.push(AskList { version, members: members.clone() });
        let text = format!("{id}: ask list {version} has {} agents", members.len());
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    pub(super) fn retire_ask_lists(&mut self, id: &ServiceId, version: u64) -> Outcome {
        let service = self.leased(id)?;
        let newest = service.asks.last().map(|list| list.version);
        service.asks.retain(|list| list.version != version || Some(list.version) == newest);
        service.merged_asks.take_if(|merged| merged.version == version);
        let text = format!("{id}: ask list {version} is not in use any more");
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    pub(super) fn note_address(&mut self, id: &AgentId, address: Option<&str>) -> Outcome {
        if address.is_some_and(|address| address.len() > ADDRESS_MAX) {
            return Err(invalid(format!("an address has at most {ADDRESS_MAX} characters")));
        }
        let agent = self.agents.get_mut(id).ok_or_else(|| not_found(format!("no agent {id}")))?;
        agent.address = address.map(str::to_owned);
        let text = format!("agent {id} is asked for promises at {}", address.unwrap_or("no address"));
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Agent(id.clone())], text })
    }

    /// Refuses a move if no agent in the target can get a lease, so that the old region's right is not ended in vain.
    pub(super) fn check_target(&self, service: &Service, plan: &Plan) -> Result<(), Refusal> {
        let mut there = self.agents.iter().filter(|(_, record)| record.region == plan.to);
        let moves = plan.kind.moves() && service.manifest.fence.is_leased();
        if !moves || there.any(|(agent, _)| service.may_lease(agent)) {
            return Ok(());
        }
        Err(precondition(format!(
            "no agent in {to} can get a lease of {id}, so none may promote its database: start an agent there. If \
             agents run there, wait until the mesh has included them",
            to = plan.to,
            id = plan.service
        )))
    }

    fn needs_agent_to_close(&self, id: &RunId) -> bool {
        let run = self.runs.get(id);
        let service = run.and_then(|run| self.services.get(&run.plan.service));
        run.zip(service).is_some_and(|(run, service)| !declared_fences_seen(run, &service.manifest.fence))
    }

    pub(super) fn leased(&mut self, id: &ServiceId) -> Result<&mut Service, Refusal> {
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        if !service.manifest.fence.is_leased() {
            return Err(precondition(format!("{id} has no leases: its manifest declares no fence")));
        }
        Ok(service)
    }
}

impl Service {
    /// Called once all older regions are closed: from now on, the writer uses the newest ask list and the current
    /// terms.
    pub(super) fn reset_leases(&mut self) {
        let older = self.asks.len().saturating_sub(1);
        self.asks.drain(..older);
        self.merged_asks = None;
        self.lease_longest = self.manifest.fence.length;
    }

    /// Records that agents of the writing region may use unknown ask lists until they receive the newest one.
    pub(super) fn asks_are_unknown(&mut self) {
        let version = self.next_ask_version();
        let newest = self.asks.pop().map(|list| AskList { version: version.saturating_add(1), ..list });
        self.asks = newest.into_iter().collect();
        self.merged_asks = Some(MergedAsks::of_anybody(version));
    }

    /// A version higher than that of any earlier ask list.
    pub(super) fn next_ask_version(&self) -> u64 {
        let merged = self.merged_asks.as_ref().map_or(0, |merged| merged.version);
        self.asks.last().map_or(0, |list| list.version).max(merged).saturating_add(1)
    }

    /// Advances the writing region to the generation of a run that moves no authority. This is needed because agents
    /// that act for the run then refuse leases and promise requests of older generations.
    pub(super) fn write_on_at(&mut self, generation: Generation) {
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
pub(super) fn go_on_without_fence(
    run: &mut Run,
    fenced: bool,
    bearable: bool,
    reason: &str,
    now: crate::model::time::Timestamp,
) {
    // The agents that fenced the region can also stop its requests.
    let stopped = fenced || !skip(run, reason, now, stops_requests);
    if fence_seen(run) && stopped {
        return;
    }
    if !fence_seen(run) {
        skip(run, reason, now, |plan, step| closes_old_region(plan, step) && (bearable || step.region == plan.from));
    }
    retry_grant(run);
    let still_failed = run.steps.values().any(|step| matches!(step.forward.state, WorkState::Failed { .. }));
    let is_throttle = |id| run.plan.step(id).is_some_and(|step| stops_requests(&run.plan, step));
    let waits = match &run.state {
        RunState::Held { need: Need::Consent { .. }, .. } => true,
        RunState::Held { need: Need::Decision { step }, .. } => is_throttle(step),
        RunState::Running
        | RunState::Unwinding
        | RunState::Held { .. }
        | RunState::Done
        | RunState::Compensated
        | RunState::Refused { .. } => false,
    };
    if waits && !still_failed {
        run.state = RunState::Running;
    }
}

/// Skips the selected steps that are not done. Returns true if there were any.
fn skip(run: &mut Run, reason: &str, now: crate::model::time::Timestamp, which: impl Fn(&Plan, &Step) -> bool) -> bool {
    let mut any = false;
    let skipped = run.plan.steps.iter().filter(|step| which(&run.plan, step)).map(|step| step.id.clone());
    for id in skipped.collect::<Vec<StepId>>() {
        let Some(work) = run.steps.get_mut(&id).map(|step| &mut step.forward) else { continue };
        if work.state != WorkState::Done {
            work.state = WorkState::Skipped { reason: reason.to_owned() };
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
        if matches!(work.state, WorkState::Failed { .. }) {
            work.state = WorkState::Waiting;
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
