//! What a group that is founded from a backup must assume: that everything went on after the backup was made.
//!
//! Runs, grants and calls that followed it are unknown. So no run goes on, nothing is armed, and the numbers by which
//! providers and agents tell newer from older jump beyond whatever can have been given out.

use std::collections::BTreeMap;

use super::steps::calls_left_open;
use super::{CALL_LIFETIME, Change, Outcome, invalid, not_found, precondition};
use crate::drill;
use crate::fleet::{Authority, AuthorityState, Entity, Fleet, NewerHeard, OpenCall, Reply, Service};
use crate::ids::{AgentId, Generation, Hash32, IntentSeq, NameError, RegionId, RunId, ServiceId};
use crate::lease::Proof;
use crate::manifest::WriterMode;
use crate::plan::{Plan, PlanKind};
use crate::run::{Direction, Outcome as StepOutcome, OutcomeResult, Run, RunState};
use crate::steer;
use crate::time::Timestamp;

/// More generations than a service can go through between two backups: each is at least one run.
pub const GENERATION_MARGIN: u64 = 1_000;
/// As many intents as these can have: 64 steps, two directions, and rarely more than a few attempts of each.
pub const INTENT_MARGIN: u64 = 1_000_000;
/// The same backup may be restored once more. The group of the first time has given out numbers of its own since, and agents
/// remember them: an intent whose number they know as settled is not carried out.
const GENERATIONS_A_SECOND: u64 = 1;
const INTENTS_A_SECOND: u64 = 1_000;

impl Fleet {
    pub(super) fn restored(&mut self, backup: Hash32, made_at: Timestamp, lost_at: Timestamp) -> Outcome {
        let now = self.now;
        let until = lost_at.min(now).plus(CALL_LIFETIME);
        let passed = now.since(made_at).as_secs();
        let beyond = |generation: Generation, intent: IntentSeq| {
            let generations = passed.saturating_mul(GENERATIONS_A_SECOND).saturating_add(GENERATION_MARGIN);
            let intents = passed.saturating_mul(INTENTS_A_SECOND).saturating_add(INTENT_MARGIN);
            (Generation(generation.0.saturating_add(generations)), IntentSeq(intent.0.saturating_add(intents)))
        };
        let mut touched = Vec::new();
        let mut ended = Vec::new();
        for (id, service) in &mut self.services {
            ended.extend(service.begin_unconfirmed("the mesh was restored from a backup", now));
            service.newer = None;
            (service.generation, service.intent) = beyond(service.generation, service.intent);
            // Whatever the old group had sent, known or not, is covered by the one that stands for anything.
            service.open_calls.clear();
            if until > now {
                let resource = OpenCall::ANYTHING.to_owned();
                service.open_calls.push(OpenCall { resource, generation: service.generation, until });
            }
            touched.push(Entity::Service(id.clone()));
        }
        (self.removed.generation, self.removed.intent) = beyond(self.removed.generation, self.removed.intent);
        // The new group's coordinators have new ids, and often the certificates of the old ones.
        self.coordinators.clear();
        let reason =
            format!("the mesh was restored from a backup of {made_at}: what this run did after that is unknown");
        for id in &ended {
            self.end_unknown(id, &reason);
            touched.push(Entity::Run(id.clone()));
        }
        let text = format!(
            "restored from backup {} made at {made_at}: {} services are not armed, {} runs ended",
            backup.short(),
            self.services.len(),
            ended.len()
        );
        Ok(Change { reply: Reply::Ok, touched, text })
    }

    pub(super) fn end_unknown(&mut self, id: &RunId, reason: &str) {
        let now = self.now;
        let Some(run) = self.runs.get_mut(id) else { return };
        close_intents(run, reason, now);
        run.state = RunState::Refused { reason: reason.to_owned() };
        run.paused = None;
        run.ended_at = Some(now);
        super::runs::note(run, now, None, reason.to_owned());
    }
}

impl Fleet {
    /// Somebody else has decided about the service. Until a person has said which region writes, none gets a lease, and
    /// nothing is done for it: not by a run that goes on either, since it began from a state that is no longer so.
    pub(super) fn note_newer(&mut self, id: &ServiceId, agent: &AgentId, generation: Generation) -> Outcome {
        let now = self.now;
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        let known = service.generation;
        let newest = service.newer.as_ref().map_or(known, |newer| newer.generation.max(known));
        if generation <= newest {
            return Err(precondition(format!("generation {generation} of {id} is not newer than {newest}")));
        }
        service.newer = Some(NewerHeard { agent: agent.clone(), generation, known });
        let until = match service.manifest.fence.is_leased() {
            true => "no region gets a lease",
            false => "nothing is changed for it until a person says which region writes",
        };
        let text = format!(
            "agent {agent} has seen generation {generation} of {id}, but this mesh knows only {known}: {until}"
        );
        let mut touched = vec![Entity::Service(id.clone())];
        let ended = service.begin_unconfirmed(&text, now);
        // Where every region writes, too: its next run has to begin where its clients are, and above what agents have heard of.
        service.unconfirmed = true;
        for run in ended {
            self.end_unknown(&run, &text);
            let open = self.runs.get(&run).map(|run| calls_left_open(run, Direction::Forward, now));
            let mut open = open.unwrap_or_default();
            open.extend(self.runs.get(&run).into_iter().flat_map(|run| calls_left_open(run, Direction::Undo, now)));
            self.keep_open_calls(id, open);
            touched.push(Entity::Run(run));
        }
        Ok(Change { reply: Reply::Ok, touched, text })
    }

    /// A person says which region writes. It may do so once all others are closed ([`Self::confirm_writer`]).
    pub(super) fn name_writer(&mut self, id: &ServiceId, writer: Option<&RegionId>) -> Outcome {
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        let Some(writer) = writer else {
            return Err(precondition(format!(
                "the mesh does not know which region writes {id}, since it was restored or somebody else changed the \
                 service: find out, then run `meshctl arm {id} --writer REGION`"
            )));
        };
        if !service.manifest.regions.contains_key(writer) {
            return Err(invalid(format!("{id} has no region {writer}")));
        }
        if service.is_named() && service.active == *writer {
            let text = format!("{writer} is already named as the writer of {id}");
            return Ok(Change { reply: Reply::Ok, touched: Vec::new(), text });
        }
        // What is granted next is newer than anything that was heard of, and than what an earlier word may have ended.
        let heard = service.newer.as_ref().map_or(service.generation, |newer| newer.generation);
        service.generation = service.generation.max(heard).next();
        if service.active != *writer {
            service.shares = Default::default();
        }
        service.active = writer.clone();
        let text = match service.manifest.writer {
            WriterMode::Single => {
                service.named = true;
                format!("{writer} is named as the writer of {id}: it may write once all other regions are closed")
            }
            WriterMode::Multi => {
                (service.unconfirmed, service.newer, service.armed) = (false, None, true);
                format!("{id} is armed, and {writer} is its active region")
            }
        };
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    /// What other regions than the named one may have of a right to write ends. `wanted` is what that one writes at, or newer
    /// than all that was given out.
    pub(super) fn end_others(&mut self, id: &ServiceId, wanted: Generation) -> Outcome {
        let service = self.leased(id)?;
        if !service.is_named() || wanted > service.generation || service.others_end_at() == Some(wanted) {
            return Err(precondition(format!("no other region of {id} has a right to write that must end")));
        }
        for region in service.others() {
            let generation = service.authority.get(&region).map_or(Generation::default(), |known| known.generation);
            service.authority.insert(region, Authority { generation, state: AuthorityState::Ending { wanted } });
        }
        let writer = &service.active;
        let text = format!("every right to write {id} that is older than generation {wanted} ends, except in {writer}");
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    /// The region that a person has named gets its right to write, and what only steps can close is closed in the others.
    pub(super) fn confirm_writer(
        &mut self,
        id: &ServiceId,
        closed: &BTreeMap<RegionId, Proof>,
        closing: &[Plan],
    ) -> Outcome {
        let service = self.services.get(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        if !service.is_named() {
            return Err(precondition(format!("nobody has named the region of {id} that writes")));
        }
        let (leased, generation, others) = (service.manifest.fence.is_leased(), service.generation, service.others());
        if let Some(open) = others.iter().find(|region| leased && !is_proven(closed, region)) {
            return Err(precondition(format!("{open} may still have a right to write {id}")));
        }
        let mut runs = BTreeMap::new();
        for plan in closing {
            plan.check().map_err(invalid)?;
            let closes = plan.kind == PlanKind::Fence && plan.service == *id && plan.generation == generation;
            if !closes || !others.contains(&plan.from) || runs.contains_key(&plan.from) {
                return Err(invalid(format!("this plan closes no other region of {id} than {}", service.active)));
            }
            let run = closing_id(id, generation, runs.len()).map_err(|error| invalid(error.to_string()))?;
            runs.insert(plan.from.clone(), (run, plan));
        }
        let before = RunId::new(format!("{id}-restored")).map_err(|error| invalid(error.to_string()))?;
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        for region in others {
            let state = match (runs.get(&region), closed.get(&region)) {
                (None, Some(proof)) => AuthorityState::Proven { run: before.clone(), proof: proof.clone() },
                (run, _) => {
                    let run = run.map_or(&before, |(run, _)| run).clone();
                    AuthorityState::ClosedByConsent { run, keys: Vec::new() }
                }
            };
            service.authority.insert(region, Authority { generation, state });
        }
        let writer = service.active.clone();
        service.authority.insert(writer.clone(), Authority { generation, state: AuthorityState::Granted });
        if leased {
            service.asks_are_unknown();
        }
        (service.unconfirmed, service.named, service.newer, service.armed) = (false, false, None, true);
        let mut touched = vec![Entity::Service(id.clone())];
        for (run, plan) in runs.into_values() {
            touched.extend(self.begin_closing(&run, plan, Hash32::default()));
        }
        let text = format!("{id} is armed: {writer} has write authority at generation {generation}");
        Ok(Change { reply: Reply::Ok, touched, text })
    }
}

impl Service {
    /// Nobody knows any more which region writes. Returns the runs that cannot go on.
    fn begin_unconfirmed(&mut self, reason: &str, now: Timestamp) -> Vec<RunId> {
        self.armed = false;
        // Agents lead clients where this state says, and it may have moved since.
        self.unconfirmed = self.manifest.writer == WriterMode::Single || steer::follows_health(&self.manifest);
        self.named = false;
        // It may have been cancelled since, or have taken place.
        self.scheduled = None;
        // How far it went is not known.
        self.end_rollout(reason.to_owned(), now);
        self.end_drill(drill::Outcome::EndedEarly, reason.to_owned(), now);
        let mut ended: Vec<RunId> = self.current_run.take().into_iter().chain(self.procedure.take()).collect();
        // That region may have become the writer again.
        ended.extend(std::mem::take(&mut self.closing).into_values().map(|closing| closing.run));
        ended
    }
}

/// Does what closes the region show that nobody there can write, whatever the manifest accepts?
fn is_proven(closed: &BTreeMap<RegionId, Proof>, region: &RegionId) -> bool {
    closed.get(region).is_some_and(|proof| *proof != Proof::Accepted)
}

/// No run that moves a service has such a name: this generation has none.
fn closing_id(service: &ServiceId, generation: Generation, nth: usize) -> Result<RunId, NameError> {
    match nth {
        0 => RunId::new(format!("{service}-g{generation}-fence")),
        nth => RunId::new(format!("{service}-g{generation}-{nth}-fence")),
    }
}

fn close_intents(run: &mut Run, reason: &str, now: Timestamp) {
    let open: Vec<_> = run.open_intents().map(|(step, direction, _)| (step.id.clone(), direction)).collect();
    for (id, direction) in open {
        let step = run.steps.get_mut(&id);
        let work = step.and_then(|step| match direction {
            Direction::Forward => Some(&mut step.forward),
            Direction::Undo => step.undo.as_mut(),
        });
        let Some(intent) = work.and_then(|work| work.intents.last_mut()) else { continue };
        intent.closed_at = Some(now);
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
