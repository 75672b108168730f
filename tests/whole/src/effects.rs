//! What must hold of what is done outside. The checker knows what is committed from the replicas, what was sent and
//! applied from the cloud, what is on disk from the agents' journals, and who may write from their leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_agent::journal::{IntentId, JournalState};
use mesh_core::alerts::notification::{self, DeliveryState};
use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::lease::FenceProof;
use mesh_core::manifest::{RecordSet, RoutingPolicy};
use mesh_core::model::ids::{AgentId, Generation, IntentSeq, RegionId, RunId, ServiceId, Token};
use mesh_core::plan::job::Job;
use mesh_core::plan::{Action, Direction, ResourceStep};
use mesh_core::state::run::{Intent, OutcomeResult, Run};
use mesh_core::state::{Authority, AuthorityState, ClusterState, Service};

use crate::checker::Checker;
use crate::cloud::{PublishedRecord, ServerStatus};
use crate::harness::LeaseHolder;

type ServiceIntent = (ServiceId, IntentSeq);

#[derive(Default)]
pub struct Effects {
    /// What is committed: who may carry each intent out, and how it ended.
    intents: BTreeMap<ServiceIntent, CommittedIntent>,
    /// Calls that were sent, and the newest generation of each sender's.
    calls: BTreeMap<(AgentId, ServiceIntent), u32>,
    min_generations: BTreeMap<(AgentId, ServiceId), Generation>,
    /// The last mutation of each thing, and which thing each intent changed.
    last_mutation: BTreeMap<String, Token>,
    applied: BTreeMap<ServiceIntent, String>,
    /// Promotions, batches and messages, by key.
    effect_counts: BTreeMap<String, u32>,
    servers: BTreeMap<RegionId, ServerStatus>,
    records: BTreeMap<String, PublishedRecord>,
    delivered: BTreeSet<String>,
    authority: BTreeMap<ServiceId, BTreeMap<RegionId, Authority>>,
    /// The state that it is of.
    authority_at: u64,
    lease_holders: BTreeSet<RegionId>,
    /// The intent of each notification about what was decided automatically.
    notification_intents: BTreeMap<String, ServiceIntent>,
    /// Since when each region's write lease ends, for which generation.
    revoking_since: BTreeMap<(RegionId, Generation), Duration>,
    /// Runs that granted once the old region's lease had run out.
    lease_expiry_runs: BTreeSet<RunId>,
}

struct CommittedIntent {
    agent: AgentId,
    finished: Option<OutcomeResult>,
}

fn id_of(job: &Job) -> ServiceIntent {
    (job.service.clone(), job.token.intent)
}

impl Checker {
    /// What a replica has applied.
    pub fn check_cluster(&mut self, at: Duration, index: u64, cluster: &ClusterState) {
        if index > self.effects.authority_at {
            let authority = |(id, service): (&ServiceId, &Service)| (id.clone(), service.authority.clone());
            self.effects.authority = cluster.services.iter().map(authority).collect();
            self.effects.authority_at = index;
        }
        for (service, state) in &cluster.services {
            let writers = mesh_core::apply::writers(&state.authority);
            if writers.len() > 1 {
                self.violation(at, "OneWriter", format!("{service}: {writers:?} are granted at {index}"));
            }
            self.check_fence_proofs(at, state);
            self.check_notifications(at, service, state);
        }
        for run in cluster.runs.values() {
            self.check_automatic(at, run);
            for (step, progress) in &run.steps {
                let undo = progress.undo.iter().map(|work| (Direction::Undo, work));
                for (direction, work) in [(Direction::Forward, &progress.forward)].into_iter().chain(undo) {
                    let action = run.plan.step(step).and_then(|step| step.action_in(direction));
                    work.intents.iter().for_each(|intent| self.check_intent(at, run, intent, action));
                }
            }
        }
    }

    /// How the old region was fenced before another had its write lease.
    fn check_fence_proofs(&mut self, at: Duration, service: &Service) {
        for (region, authority) in &service.authority {
            if let AuthorityState::Revoking { next_generation } = authority.state {
                self.effects.revoking_since.entry((region.clone(), next_generation)).or_insert(at);
            }
        }
        let granted = service.authority.values().find(|authority| authority.state == AuthorityState::Granted);
        let Some(desired) = granted.map(|authority| authority.generation) else { return };
        for (region, authority) in &service.authority {
            let AuthorityState::Proven { run, proof: FenceProof::LeaseExpired { .. } } = &authority.state else {
                continue;
            };
            if self.effects.lease_expiry_runs.insert(run.clone()) {
                self.count("lease expired");
                let revoked_at = self.effects.revoking_since.get(&(region.clone(), desired)).copied();
                if revoked_at.is_some_and(|revoked_at| self.outages.covers(region, revoked_at, at)) {
                    self.count("lease expired while unreachable");
                }
            }
        }
    }

    /// People are notified beside every run, by intents of the service.
    fn check_notifications(&mut self, at: Duration, id: &ServiceId, service: &Service) {
        for (kind, alert) in &service.alerts {
            for (step, delivery) in &alert.deliveries {
                self.check_notification(at, id, &notification::key(id, *kind, step, alert), delivery);
            }
        }
    }

    fn check_notification(&mut self, at: Duration, id: &ServiceId, key: &str, delivery: &DeliveryState) {
        let finished = match delivery {
            DeliveryState::Due => return,
            DeliveryState::Assigned { agent, seq, .. } => {
                // Again, if the topic of another region had refused it.
                self.effects.notification_intents.insert(key.to_owned(), (id.clone(), *seq));
                let committed = CommittedIntent { agent: agent.clone(), finished: None };
                self.effects.intents.entry((id.clone(), *seq)).or_insert(committed);
                return;
            }
            DeliveryState::Published { .. } => OutcomeResult::Done,
            DeliveryState::Refused { .. } => OutcomeResult::Refused { retry: false },
            DeliveryState::Failed { .. } => OutcomeResult::Unknown,
        };
        let intent = self.effects.notification_intents.get(key).and_then(|intent| self.effects.intents.get_mut(intent));
        let Some(committed) = intent.filter(|committed| committed.finished.is_none()) else { return };
        committed.finished = Some(finished);
        self.trace.line(at, format!("{key} is {finished:?}"));
        if finished == OutcomeResult::Done && !self.effects.delivered.contains(key) {
            self.violation(
                at,
                "DoneMeansReadBack",
                format!("{key} was reported as done: no notification was delivered"),
            );
        }
    }

    fn check_intent(&mut self, at: Duration, run: &Run, intent: &Intent, action: Option<&Action>) {
        let id = (run.plan.service.clone(), intent.seq);
        let committed = self.effects.intents.entry(id.clone());
        let committed = committed.or_insert_with(|| CommittedIntent { agent: intent.agent.clone(), finished: None });
        let (Some(outcome), None) = (&intent.outcome, committed.finished) else { return };
        committed.finished = Some(outcome.result);
        self.trace.line(at, format!("{} {} is {:?}: {}", intent.key, intent.seq, outcome.result, outcome.detail));
        match outcome.result {
            OutcomeResult::Refused { .. } => {
                self.count("refused intent");
                let resource = self.effects.applied.get(&id);
                let replaced = |resource: &String| self.effects.last_mutation[resource].intent != intent.seq;
                if resource.is_some_and(|resource| !replaced(resource)) {
                    let text = format!("{} {} was reported as refused, and it was applied", intent.key, intent.seq);
                    self.violation(at, "UnknownIsNotFailed", text);
                }
            }
            OutcomeResult::Unknown => self.count("unknown intent"),
            OutcomeResult::Done => {
                self.count("done intent");
                if let Some(action) = action {
                    self.check_done(at, intent, action);
                }
            }
        }
    }

    /// It was reported as done: is it so, unless something newer was done since?
    fn check_done(&mut self, at: Duration, intent: &Intent, action: &Action) {
        let mismatch = match action {
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { record, sets, .. })) => {
                let observed = &self.effects.records[record];
                let newer = observed.token.generation > intent.generation;
                (!newer && (observed.sets != *sets || observed.in_sync > at))
                    .then(|| format!("{record} is {observed:?}"))
            }
            Action::SnsNotify { .. } => {
                (!self.effects.delivered.contains(&intent.key)).then(|| "no notification was delivered".to_owned())
            }
            action if matches!(action, Action::Resource(ResourceStep::Postgresql(_))) && action.mutates() => {
                self.server_mismatch(intent, action)
            }
            _ => None,
        };
        if let Some(mismatch) = mismatch {
            self.violation(at, "DoneMeansReadBack", format!("{} was reported as done: {mismatch}", intent.key));
        }
    }

    fn server_mismatch(&self, intent: &Intent, action: &Action) -> Option<String> {
        let agents_region = |region: &&RegionId| {
            self.effects.last_mutation.get(&action.resource(region)).is_some_and(|token| token.intent == intent.seq)
        };
        // Only where this very intent was the last to change it is it known what must be there.
        let region = self.effects.servers.keys().find(agents_region)?;
        let observed = &self.effects.servers[region];
        let as_reported = match action {
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })) => observed.fenced,
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { .. })) => !observed.fenced,
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })) => observed.primary,
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { .. })) => !observed.primary,
            _ => true,
        };
        (!as_reported).then(|| format!("{region} is {observed:?}"))
    }

    /// An agent sends a mutating call. `journal` is what its disk has; `write_lease` the generation of its own write lease.
    pub fn on_call(
        &mut self,
        at: Duration,
        agent: &AgentId,
        job: &Job,
        journal: &JournalState,
        write_lease: Option<Generation>,
    ) {
        let id = id_of(job);
        self.trace.line(at, format!("{agent} sends {} {}", job.key, job.token));
        let sent = self.effects.calls.entry((agent.clone(), id.clone())).or_default();
        *sent += 1;
        let sent = *sent;
        if !notification::is_standalone(job) {
            let min_generation = self.effects.min_generations.entry((agent.clone(), job.service.clone())).or_default();
            *min_generation = job.token.generation.max(*min_generation);
        }
        match self.effects.intents.get(&id) {
            Some(committed) if committed.agent != *agent => {
                let text = format!("{agent} sends {}, whose intent is of {}", job.key, committed.agent);
                self.violation(at, "IntentBeforeEffect", text);
            }
            Some(CommittedIntent { finished: Some(finished), .. }) => {
                let text = format!("{agent} sends {} {}, which finished as {finished:?}", job.key, job.token);
                self.violation(at, "IntentBeforeEffect", text);
            }
            Some(_) => {}
            None => self.violation(at, "IntentBeforeEffect", format!("{}: no such intent is committed", job.key)),
        }
        let journaled = journal.entry(&IntentId::from(job)).map_or(0, |entry| entry.progress.calls);
        if journaled < sent {
            let text = format!("{agent} sends {} for the {sent}. time, its journal has {journaled} calls", job.key);
            self.violation(at, "IntentBeforeEffect", text);
        }
        if job.action.enables_writes() && write_lease != Some(job.token.generation) {
            self.violation(at, "OneWriter", format!("{agent} sends {} with the write lease {write_lease:?}", job.key));
        }
    }

    /// An agent starts, with what its disk has.
    pub fn on_agent_start(&mut self, at: Duration, agent: &AgentId, journal: &JournalState) {
        self.trace.line(at, format!("{agent} starts"));
        let mut forgotten = Vec::new();
        for ((_, service), min_generation) in
            self.effects.min_generations.iter().filter(|((owner, _), _)| owner == agent)
        {
            if journal.min_generation(service) < *min_generation {
                forgotten.push(format!("that it acted on {service} at {min_generation}"));
            }
        }
        for ((_, id), calls) in self.effects.calls.iter().filter(|((owner, _), _)| owner == agent) {
            let open = self.effects.intents.get(id).is_some_and(|committed| committed.finished.is_none());
            let intent = IntentId { service: id.0.clone(), seq: id.1 };
            if open && journal.entry(&intent).is_none_or(|entry| entry.progress.calls < *calls) {
                forgotten.push(format!("{calls} calls of {intent}"));
            }
            if open {
                *self.counts.entry("came back to an open call").or_default() += 1;
            }
        }
        for label in forgotten {
            self.violation(at, "DurableAck", format!("{agent} starts and has forgotten {label}"));
        }
    }

    /// A call has arrived and changes something.
    pub fn on_effect(&mut self, at: Duration, job: &Job) {
        let (id, resource) = (id_of(job), job.action.resource(&job.region));
        self.trace.line(at, format!("cloud: {} {} {}", job.action.name(), job.key, job.token));
        self.count("effect");
        if let Some(OutcomeResult::Refused { .. }) =
            self.effects.intents.get(&id).and_then(|committed| committed.finished)
        {
            let text = format!("{} {} is applied, and was reported as refused", job.key, job.token);
            self.violation(at, "UnknownIsNotFailed", text);
        }
        let newest = self.effects.last_mutation.get(&resource).copied();
        let guarded =
            matches!(job.action, Action::Resource(ResourceStep::Postgresql(_))) || job.action.is_provider_checked();
        if guarded && newest.is_some_and(|newest| newest.generation > job.token.generation) {
            self.violation(at, "FencedGeneration", format!("{resource}: {} after {newest:?}", job.token));
        }
        if job.action.enables_writes() {
            let authority = self.effects.authority.get(&job.service).and_then(|regions| regions.get(&job.region));
            let granted = authority.is_some_and(|entry| {
                entry.state == AuthorityState::Granted && entry.generation == job.token.generation
            });
            if !granted {
                self.violation(at, "OneWriter", format!("{} {} without authority", job.key, job.token));
            }
        }
        self.effects.last_mutation.insert(resource.clone(), newest.map_or(job.token, |newest| newest.max(job.token)));
        self.effects.applied.insert(id, resource);
    }

    /// What must happen once for a key.
    pub fn check_once(&mut self, at: Duration, job: &Job, label: &'static str) {
        self.count(label);
        if matches!(job.action, Action::SnsNotify { .. }) {
            self.effects.delivered.insert(job.key.clone());
        }
        let times = self.effects.effect_counts.entry(job.key.clone()).or_default();
        *times += 1;
        if *times > 1 {
            let text = format!("{label} for {}, {times} times", job.key);
            self.violation(at, "OneEffectPerKey", text);
        }
    }

    pub fn on_promotion(&mut self, at: Duration, region: &RegionId, timeline: u64) {
        self.trace.line(at, format!("cloud: {region} is promoted, timeline {timeline}"));
        self.count("promoted");
    }

    /// What a name answers from now on.
    pub fn check_dns_answer(&mut self, at: Duration, name: &str, sets: &[RecordSet], job: &Job) {
        if !sets.iter().any(|set| set.routing != RoutingPolicy::Weighted(0)) {
            self.violation(at, "NeverEmpty", format!("{name} answers nothing after {}", job.key));
        }
        if let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets: desired, .. })) = &job.action
            && !sets.is_empty()
            && let Some(set) = desired.iter().find(|set| !sets.contains(set))
        {
            self.violation(at, "NeverEmpty", format!("{name} lacks {set:?}"));
        }
    }

    /// The current state of the cloud.
    pub fn check_snapshot(
        &mut self,
        at: Duration,
        servers: BTreeMap<RegionId, ServerStatus>,
        records: &BTreeMap<String, PublishedRecord>,
    ) {
        if *records != self.effects.records {
            self.effects.records = records.clone();
        }
        if servers == self.effects.servers {
            return;
        }
        let writers: Vec<&RegionId> =
            servers.iter().filter(|(_, server)| server.writes).map(|(entry, _)| entry).collect();
        self.trace.line(at, format!("cloud: writes go to {writers:?}"));
        if writers.len() > 1 {
            self.violation(at, "OneWriter", format!("{writers:?} accept writes: {servers:?}"));
        }
        self.effects.servers = servers;
    }

    /// The agents that may let their region write now, each with its region.
    pub fn check_lease_holders(&mut self, at: Duration, holders: &[LeaseHolder]) {
        let regions: BTreeSet<RegionId> = holders.iter().map(|(_, region, _)| region.clone()).collect();
        if regions == self.effects.lease_holders {
            return;
        }
        self.trace.line(at, format!("lease holders: {regions:?}"));
        if regions.len() > 1 {
            self.violation(at, "OneWriter", format!("they may write: {holders:?}"));
        }
        self.effects.lease_holders = regions;
    }
}
