//! Restoring from a backup. The new group must assume that the old one kept working after the backup was made.
//!
//! Later runs, grants and calls are unknown. So no run continues, no service is enabled, and the generation and intent
//! numbers jump beyond any that can have been issued.

use std::collections::BTreeMap;

use super::steps::outstanding_calls;
use super::{ApplyResult, CALL_LIFETIME, StateChange, invalid, not_found, precondition};
use crate::controller::routing;
use crate::lease::FenceProof;
use crate::manifest::WriterMode;
use crate::model::ids::{AgentId, Generation, Hash32, IntentSeq, NameError, RegionId, RunId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::{Direction, Plan, PlanKind};
use crate::state::alert::AlertKind;
use crate::state::run::{Outcome as StepOutcome, OutcomeResult, Run, RunState};
use crate::state::{Authority, AuthorityState, ClusterState, Entity, NewerGeneration, OpenCall, Reply, Service};

/// More generations than a service can go through between two backups: each is at least one run.
pub const GENERATION_MARGIN: u64 = 1_000;
/// As many intents as that many generations can have: 64 steps, two directions, and rarely more than a few attempts
/// each.
pub const INTENT_MARGIN: u64 = 1_000_000;
/// The margins grow with the backup's age, because the same backup may be restored twice. Agents remember the numbers
/// that the first restored group issued, and do not execute an intent whose number they know as settled.
const GENERATIONS_PER_SECOND: u64 = 1;
const INTENTS_PER_SECOND: u64 = 1_000;
/// The alerts that follow from current readings.
const OBSERVED_ALERTS: [AlertKind; 7] = [
    AlertKind::SecondWriter,
    AlertKind::FenceDrift,
    AlertKind::DnsDrift,
    AlertKind::Outage,
    AlertKind::NoHealthData,
    AlertKind::CommitsBlocked,
    AlertKind::NotSynchronous,
];

impl ClusterState {
    pub(super) fn restore(&mut self, backup: Hash32, made_at: Timestamp, lost_at: Timestamp) -> ApplyResult {
        let now = self.now;
        let until = lost_at.min(now).plus(CALL_LIFETIME);
        let elapsed_secs = now.since(made_at).as_secs();
        let add_margin = |generation: Generation, intent: IntentSeq| {
            let generations = elapsed_secs.saturating_mul(GENERATIONS_PER_SECOND).saturating_add(GENERATION_MARGIN);
            let intents = elapsed_secs.saturating_mul(INTENTS_PER_SECOND).saturating_add(INTENT_MARGIN);
            (Generation(generation.0.saturating_add(generations)), IntentSeq(intent.0.saturating_add(intents)))
        };
        let mut touched = Vec::new();
        let mut ended = Vec::new();
        for (id, service) in &mut self.services {
            ended.extend(service.mark_unconfirmed());
            service.newer_generation = None;
            // These may have been resolved at the receivers since the backup. The leader raises them again if they
            // persist.
            service.alerts.retain(|kind, _| !OBSERVED_ALERTS.contains(kind) && !AlertKind::REGION_DOWN.contains(kind));
            (service.generation, service.intent) = add_margin(service.generation, service.intent);
            // One wildcard entry covers all calls that the old group may have sent, known or not.
            service.open_calls.clear();
            if until > now {
                let resource = OpenCall::ANY_RESOURCE.to_owned();
                service.open_calls.push(OpenCall { resource, generation: service.generation, until });
            }
            touched.push(Entity::Service(id.clone()));
        }
        (self.removed.generation, self.removed.intent) = add_margin(self.removed.generation, self.removed.intent);
        // The new group's coordinators have new ids, and often the certificates of the old ones.
        self.coordinators.clear();
        let reason =
            format!("the mesh was restored from a backup of {made_at}: what this run did after that is unknown");
        for id in &ended {
            self.end_with_unknown_outcome(id, &reason);
            touched.push(Entity::Run(id.clone()));
        }
        let text = format!(
            "restored from backup {} made at {made_at}: {} services are not enabled, {} runs ended",
            backup.short(),
            self.services.len(),
            ended.len()
        );
        Ok(StateChange { reply: Reply::Ok, touched, text })
    }

    pub(super) fn end_with_unknown_outcome(&mut self, id: &RunId, reason: &str) {
        let now = self.now;
        let Some(run) = self.runs.get_mut(id) else { return };
        finish_intents(run, reason, now);
        run.state = RunState::Refused { reason: reason.to_owned() };
        run.paused = None;
        run.ended_at = Some(now);
        super::runs::log_event(run, now, None, reason.to_owned());
        self.summarize(id);
    }
}

impl ClusterState {
    /// Records that an agent knows a generation that this mesh never issued. Until a person designates the writer, no
    /// region gets a lease and nothing is changed. Unfinished runs end, since they started from a stale state.
    pub(super) fn record_newer_generation(
        &mut self,
        id: &ServiceId,
        agent: &AgentId,
        generation: Generation,
    ) -> ApplyResult {
        let now = self.now;
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        let local_generation = service.generation;
        let newest =
            service.newer_generation.as_ref().map_or(local_generation, |newer| newer.generation.max(local_generation));
        if generation <= newest {
            return Err(precondition(format!("generation {generation} of {id} is not newer than {newest}")));
        }
        service.newer_generation = Some(NewerGeneration { agent: agent.clone(), generation, local_generation });
        let until = match service.manifest.fence.is_leased() {
            true => "no region gets a lease",
            false => "nothing is changed for it until a person designates the writer",
        };
        let text = format!(
            "agent {agent} has seen generation {generation} of {id}, but this mesh knows only {local_generation}: {until}"
        );
        let mut touched = vec![Entity::Service(id.clone())];
        let ended = service.mark_unconfirmed();
        // Also for a `multi` service: its next run must start from where its clients are, at a generation above any
        // that agents know.
        service.unconfirmed = true;
        for run in ended {
            self.end_with_unknown_outcome(&run, &text);
            let open = self.runs.get(&run).map(|run| outstanding_calls(run, Direction::Forward, now));
            let mut open = open.unwrap_or_default();
            open.extend(self.runs.get(&run).into_iter().flat_map(|run| outstanding_calls(run, Direction::Undo, now)));
            self.track_open_calls(id, open);
            touched.push(Entity::Run(run));
        }
        Ok(StateChange { reply: Reply::Ok, touched, text })
    }

    /// A person designates the writer. It may write once all others are fenced ([`Self::confirm_writer`]).
    pub(super) fn designate_writer(&mut self, id: &ServiceId, writer: Option<&RegionId>) -> ApplyResult {
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        let Some(writer) = writer else {
            return Err(precondition(format!(
                "the mesh does not know which region writes {id}, since it was restored or somebody else changed the \
                 service: find out, then run `meshctl service enable {id} --writer REGION`"
            )));
        };
        if !service.manifest.regions.contains_key(writer) {
            return Err(invalid(format!("{id} has no region {writer}")));
        }
        if service.is_writer_designated() && service.active == *writer {
            let text = format!("{writer} is already designated as the writer of {id}");
            return Ok(StateChange { reply: Reply::Ok, touched: Vec::new(), text });
        }
        // The next grant must be newer than any reported generation, and than any that an earlier naming revoked.
        let reported = service.newer_generation.as_ref().map_or(service.generation, |newer| newer.generation);
        service.generation = service.generation.max(reported).next();
        if service.manifest.copies_data() {
            // The service may have been in any of them meanwhile.
            for region in service.manifest.regions.keys().filter(|region| *region != writer) {
                service.unreplicated.entry(region.clone()).or_insert(self.now);
            }
        }
        if service.active != *writer {
            service.record_external_move();
            service.activate(writer, service.manifest.copies_data(), self.now);
        }
        let text = match service.manifest.writer {
            WriterMode::Single => {
                service.writer_designated = true;
                format!("{writer} is designated as the writer of {id}: it may write once all other regions are fenced")
            }
            WriterMode::Multi => {
                (service.unconfirmed, service.newer_generation, service.enabled) = (false, None, true);
                format!("{id} is enabled, and {writer} is its active region")
            }
        };
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    /// Revokes the write leases of all regions but the designated writer. `next_generation` is the generation at which
    /// that region writes, or is newer than all that were issued.
    pub(super) fn revoke_others(&mut self, id: &ServiceId, next_generation: Generation) -> ApplyResult {
        let service = self.leased_service_mut(id)?;
        if !service.is_writer_designated()
            || next_generation > service.generation
            || service.others_revoked_at() == Some(next_generation)
        {
            return Err(precondition(format!("no other region of {id} has a write lease to revoke")));
        }
        for region in service.other_regions() {
            let generation =
                service.authority.get(&region).map_or(Generation::default(), |existing| existing.generation);
            service
                .authority
                .insert(region, Authority { generation, state: AuthorityState::Revoking { next_generation } });
        }
        let writer = &service.active;
        let text =
            format!("every write lease of {id} older than generation {next_generation} is revoked, except in {writer}");
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    /// Gives the designated region write authority, and starts the runs that fence other regions where only steps can.
    pub(super) fn confirm_writer(
        &mut self,
        id: &ServiceId,
        fence_proofs: &BTreeMap<RegionId, FenceProof>,
        fence_plans: &[Plan],
    ) -> ApplyResult {
        let service = self.services.get(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        if !service.is_writer_designated() {
            return Err(precondition(format!("no writer of {id} has been designated")));
        }
        let (leased, generation, others) =
            (service.manifest.fence.is_leased(), service.generation, service.other_regions());
        if let Some(unfenced) = others.iter().find(|region| leased && !is_proven(fence_proofs, region)) {
            return Err(precondition(format!("{unfenced} may still have a write lease of {id}")));
        }
        let mut runs = BTreeMap::new();
        for plan in fence_plans {
            plan.check().map_err(invalid)?;
            let is_fence_plan = plan.kind == PlanKind::Fence && plan.service == *id && plan.generation == generation;
            if !is_fence_plan || !others.contains(&plan.from) || runs.contains_key(&plan.from) {
                return Err(invalid(format!("this plan fences no region of {id} other than {}", service.active)));
            }
            let run = fence_run_id(id, generation, runs.len()).map_err(|error| invalid(error.to_string()))?;
            runs.insert(plan.from.clone(), (run, plan));
        }
        let before = RunId::new(format!("{id}-restored")).map_err(|error| invalid(error.to_string()))?;
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        for region in others {
            let state = match (runs.get(&region), fence_proofs.get(&region)) {
                (None, Some(proof)) => AuthorityState::Proven { run: before.clone(), proof: proof.clone() },
                (run, _) => {
                    let run = run.map_or(&before, |(run, _)| run).clone();
                    AuthorityState::AssumedFenced { run, keys: Vec::new() }
                }
            };
            service.authority.insert(region, Authority { generation, state });
        }
        service.rejoined.clear();
        let writer = service.active.clone();
        service.authority.insert(writer.clone(), Authority { generation, state: AuthorityState::Granted });
        if leased {
            service.mark_lease_peers_unknown();
        }
        (service.unconfirmed, service.writer_designated, service.newer_generation, service.enabled) =
            (false, false, None, true);
        let mut touched = vec![Entity::Service(id.clone())];
        for (run, plan) in runs.into_values() {
            touched.extend(self.start_fence_run(&run, plan, Hash32::default()));
        }
        let text = format!("{id} is enabled: {writer} has write authority at generation {generation}");
        Ok(StateChange { reply: Reply::Ok, touched, text })
    }
}

impl Service {
    /// Marks the writing region as unknown. Returns the runs that cannot continue.
    fn mark_unconfirmed(&mut self) -> Vec<RunId> {
        self.synchronous_standby = None;
        self.enabled = false;
        // Agents direct clients according to this state, and the service may have moved since.
        self.unconfirmed = self.manifest.writer == WriterMode::Single || routing::is_health_routed(&self.manifest);
        self.writer_designated = false;
        self.missing_reports = None;
        let mut ended: Vec<RunId> = self.current_run.take().into_iter().chain(self.procedure.take()).collect();
        // A workflow may have advanced or been cancelled since.
        ended.extend(std::mem::take(&mut self.workflows));
        // A region that was being fenced may have become the writer again.
        ended.extend(std::mem::take(&mut self.fence_runs).into_values().map(|fence_run| fence_run.run));
        ended
    }
}

/// Whether there is real proof that the region cannot write. `unfenced: accepted` does not count.
fn is_proven(fence_proofs: &BTreeMap<RegionId, FenceProof>, region: &RegionId) -> bool {
    fence_proofs.get(region).is_some_and(|proof| !matches!(proof, FenceProof::Accepted | FenceProof::Synchronous))
}

/// The id of a fence run. It cannot collide with that of a move, since this generation has no move.
fn fence_run_id(service: &ServiceId, generation: Generation, nth: usize) -> Result<RunId, NameError> {
    match nth {
        0 => RunId::new(format!("{service}-g{generation}-fence")),
        nth => RunId::new(format!("{service}-g{generation}-{nth}-fence")),
    }
}

fn finish_intents(run: &mut Run, reason: &str, now: Timestamp) {
    let open: Vec<_> = run.open_intents().map(|(step, direction, _)| (step.id.clone(), direction)).collect();
    for (id, direction) in open {
        let step = run.steps.get_mut(&id);
        let work = step.and_then(|step| match direction {
            Direction::Forward => Some(&mut step.forward),
            Direction::Undo => step.undo.as_mut(),
        });
        let Some(intent) = work.and_then(|work| work.intents.last_mut()) else { continue };
        intent.finished_at = Some(now);
        intent.outcome = Some(StepOutcome {
            result: OutcomeResult::Unknown,
            detail: reason.to_owned(),
            read_back: String::new(),
            before: String::new(),
            calls: 0,
            provider_wait: std::time::Duration::ZERO,
        });
    }
}
