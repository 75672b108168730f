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

use crate::cloud::{Published, Shown};
use crate::judge::Judge;
use crate::site::Right;

type Id = (ServiceId, IntentSeq);

#[derive(Default)]
pub struct Effects {
    /// What is committed: who may carry each intent out, and how it ended.
    intents: BTreeMap<Id, Known>,
    /// Calls that were sent, and the newest generation of each sender's.
    calls: BTreeMap<(AgentId, Id), u32>,
    floors: BTreeMap<(AgentId, ServiceId), Generation>,
    /// The last mutation of each thing, and which thing each intent changed.
    touched: BTreeMap<String, Token>,
    applied: BTreeMap<Id, String>,
    /// Promotions, batches and messages, by key.
    once: BTreeMap<String, u32>,
    servers: BTreeMap<RegionId, Shown>,
    names: BTreeMap<String, Published>,
    delivered: BTreeSet<String>,
    authority: BTreeMap<ServiceId, BTreeMap<RegionId, Authority>>,
    /// The state that it is of.
    authority_at: u64,
    rights: BTreeSet<RegionId>,
    /// The intent of each notification about what was decided automatically.
    asked: BTreeMap<String, Id>,
    /// Since when each region's write lease ends, for which generation.
    ending: BTreeMap<(RegionId, Generation), Duration>,
    /// Runs that granted once the old region's lease had run out.
    waited: BTreeSet<RunId>,
}

struct Known {
    agent: AgentId,
    closed: Option<OutcomeResult>,
}

fn id_of(job: &Job) -> Id {
    (job.service.clone(), job.token.intent)
}

impl Judge {
    /// What a replica has applied.
    pub fn look_at_cluster(&mut self, at: Duration, index: u64, cluster: &ClusterState) {
        if index > self.effects.authority_at {
            let authority = |(id, service): (&ServiceId, &Service)| (id.clone(), service.authority.clone());
            self.effects.authority = cluster.services.iter().map(authority).collect();
            self.effects.authority_at = index;
        }
        for (service, state) in &cluster.services {
            let writers = mesh_core::apply::writers(&state.authority);
            if writers.len() > 1 {
                self.violated(at, "OneWriter", format!("{service}: {writers:?} are granted at {index}"));
            }
            self.look_at_closed(at, state);
            self.look_at_notifications(at, service, state);
        }
        for run in cluster.runs.values() {
            self.look_at_automatic(at, run);
            for (step, carried) in &run.steps {
                let undo = carried.undo.iter().map(|work| (Direction::Undo, work));
                for (direction, work) in [(Direction::Forward, &carried.forward)].into_iter().chain(undo) {
                    let action = run.plan.step(step).and_then(|step| step.action_in(direction));
                    work.intents.iter().for_each(|intent| self.look_at_intent(at, run, intent, action));
                }
            }
        }
    }

    /// How the old region was fenced before another had its write lease.
    fn look_at_closed(&mut self, at: Duration, service: &Service) {
        for (region, authority) in &service.authority {
            if let AuthorityState::Revoking { next_generation } = authority.state {
                self.effects.ending.entry((region.clone(), next_generation)).or_insert(at);
            }
        }
        let granted = service.authority.values().find(|authority| authority.state == AuthorityState::Granted);
        let Some(wanted) = granted.map(|authority| authority.generation) else { return };
        for (region, authority) in &service.authority {
            let AuthorityState::Proven { run, proof: FenceProof::LeaseExpired { .. } } = &authority.state else {
                continue;
            };
            if self.effects.waited.insert(run.clone()) {
                self.count("lease ran out");
                let ended = self.effects.ending.get(&(region.clone(), wanted)).copied();
                if ended.is_some_and(|ended| self.outages.covers(region, ended, at)) {
                    self.count("lease ran out unheard");
                }
            }
        }
    }

    /// People are notified beside every run, by intents of the service.
    fn look_at_notifications(&mut self, at: Duration, id: &ServiceId, service: &Service) {
        for (kind, alert) in &service.alerts {
            for (step, telling) in &alert.deliveries {
                self.look_at_notification(at, id, &notification::key(id, *kind, step, alert), telling);
            }
        }
    }

    fn look_at_notification(&mut self, at: Duration, id: &ServiceId, key: &str, telling: &DeliveryState) {
        let closed = match telling {
            DeliveryState::Due => return,
            DeliveryState::Assigned { agent, seq, .. } => {
                // Again, if the topic of another region had refused it.
                self.effects.asked.insert(key.to_owned(), (id.clone(), *seq));
                let known = Known { agent: agent.clone(), closed: None };
                self.effects.intents.entry((id.clone(), *seq)).or_insert(known);
                return;
            }
            DeliveryState::Published { .. } => OutcomeResult::Done,
            DeliveryState::Refused { .. } => OutcomeResult::Refused { retry: false },
            DeliveryState::Failed { .. } => OutcomeResult::Unknown,
        };
        let intent = self.effects.asked.get(key).and_then(|intent| self.effects.intents.get_mut(intent));
        let Some(known) = intent.filter(|known| known.closed.is_none()) else { return };
        known.closed = Some(closed);
        self.trace.line(at, format!("{key} is {closed:?}"));
        if closed == OutcomeResult::Done && !self.effects.delivered.contains(key) {
            self.violated(
                at,
                "DoneMeansReadBack",
                format!("{key} was reported as done: no notification was delivered"),
            );
        }
    }

    fn look_at_intent(&mut self, at: Duration, run: &Run, intent: &Intent, action: Option<&Action>) {
        let id = (run.plan.service.clone(), intent.seq);
        let known = self.effects.intents.entry(id.clone());
        let known = known.or_insert_with(|| Known { agent: intent.agent.clone(), closed: None });
        let (Some(outcome), None) = (&intent.outcome, known.closed) else { return };
        known.closed = Some(outcome.result);
        self.trace.line(at, format!("{} {} is {:?}: {}", intent.key, intent.seq, outcome.result, outcome.detail));
        match outcome.result {
            OutcomeResult::Refused { .. } => {
                self.count("refused intent");
                let thing = self.effects.applied.get(&id);
                let replaced = |thing: &String| self.effects.touched[thing].intent != intent.seq;
                if thing.is_some_and(|thing| !replaced(thing)) {
                    let text = format!("{} {} was verbose as refused, and it was applied", intent.key, intent.seq);
                    self.violated(at, "UnknownIsNotFailed", text);
                }
            }
            OutcomeResult::Unknown => self.count("unknown intent"),
            OutcomeResult::Done => {
                self.count("done intent");
                if let Some(action) = action {
                    self.look_at_done(at, intent, action);
                }
            }
        }
    }

    /// It was told as done: is it so, unless something newer was done since?
    fn look_at_done(&mut self, at: Duration, intent: &Intent, action: &Action) {
        let wrong = match action {
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { record, sets, .. })) => {
                let shown = &self.effects.names[record];
                let newer = shown.token.generation > intent.generation;
                (!newer && (shown.sets != *sets || shown.in_sync > at)).then(|| format!("{record} is {shown:?}"))
            }
            Action::SnsNotify { .. } => {
                (!self.effects.delivered.contains(&intent.key)).then(|| "no notification was delivered".to_owned())
            }
            action if matches!(action, Action::Resource(ResourceStep::Postgresql(_))) && action.mutates() => {
                self.server_lacks(intent, action)
            }
            _ => None,
        };
        if let Some(wrong) = wrong {
            self.violated(at, "DoneMeansReadBack", format!("{} was verbose as done: {wrong}", intent.key));
        }
    }

    fn server_lacks(&self, intent: &Intent, action: &Action) -> Option<String> {
        let agents_region = |region: &&RegionId| {
            self.effects.touched.get(&action.resource(region)).is_some_and(|token| token.intent == intent.seq)
        };
        // Only where this very intent was the last to change it is it known what must be there.
        let region = self.effects.servers.keys().find(agents_region)?;
        let shown = &self.effects.servers[region];
        let as_told = match action {
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })) => shown.fenced,
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { .. })) => !shown.fenced,
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })) => shown.primary,
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { .. })) => !shown.primary,
            _ => true,
        };
        (!as_told).then(|| format!("{region} is {shown:?}"))
    }

    /// An agent sends a mutating call. `journal` is what its disk has; `right` the generation of its own write lease.
    pub fn called(
        &mut self,
        at: Duration,
        agent: &AgentId,
        job: &Job,
        journal: &JournalState,
        right: Option<Generation>,
    ) {
        let id = id_of(job);
        self.trace.line(at, format!("{agent} sends {} {}", job.key, job.token));
        let sent = self.effects.calls.entry((agent.clone(), id.clone())).or_default();
        *sent += 1;
        let sent = *sent;
        if !notification::is_standalone(job) {
            let floor = self.effects.floors.entry((agent.clone(), job.service.clone())).or_default();
            *floor = job.token.generation.max(*floor);
        }
        match self.effects.intents.get(&id) {
            Some(known) if known.agent != *agent => {
                let text = format!("{agent} sends {}, whose intent is of {}", job.key, known.agent);
                self.violated(at, "IntentBeforeEffect", text);
            }
            Some(Known { closed: Some(closed), .. }) => {
                let text = format!("{agent} sends {} {}, which was closed as {closed:?}", job.key, job.token);
                self.violated(at, "IntentBeforeEffect", text);
            }
            Some(_) => {}
            None => self.violated(at, "IntentBeforeEffect", format!("{}: no such intent is committed", job.key)),
        }
        let noted = journal.entry(&IntentId::from(job)).map_or(0, |entry| entry.progress.calls);
        if noted < sent {
            let text = format!("{agent} sends {} for the {sent}. time, its journal has {noted} calls", job.key);
            self.violated(at, "IntentBeforeEffect", text);
        }
        if job.action.enables_writes() && right != Some(job.token.generation) {
            self.violated(at, "OneWriter", format!("{agent} sends {} with the right {right:?}", job.key));
        }
    }

    /// An agent starts, with what its disk has.
    pub fn comes_back(&mut self, at: Duration, agent: &AgentId, journal: &JournalState) {
        self.trace.line(at, format!("{agent} starts"));
        let mut forgotten = Vec::new();
        for ((_, service), floor) in self.effects.floors.iter().filter(|((of, _), _)| of == agent) {
            if journal.min_generation(service) < *floor {
                forgotten.push(format!("that it acted on {service} at {floor}"));
            }
        }
        for ((_, id), calls) in self.effects.calls.iter().filter(|((of, _), _)| of == agent) {
            let open = self.effects.intents.get(id).is_some_and(|known| known.closed.is_none());
            let intent = IntentId { service: id.0.clone(), seq: id.1 };
            if open && journal.entry(&intent).is_none_or(|entry| entry.progress.calls < *calls) {
                forgotten.push(format!("{calls} calls of {intent}"));
            }
            if open {
                *self.counts.entry("came back to an open call").or_default() += 1;
            }
        }
        for what in forgotten {
            self.violated(at, "DurableAck", format!("{agent} starts and has forgotten {what}"));
        }
    }

    /// A call has arrived and changes something.
    pub fn effect(&mut self, at: Duration, job: &Job) {
        let (id, thing) = (id_of(job), job.action.resource(&job.region));
        self.trace.line(at, format!("cloud: {} {} {}", job.action.name(), job.key, job.token));
        self.count("effect");
        if let Some(OutcomeResult::Refused { .. }) = self.effects.intents.get(&id).and_then(|known| known.closed) {
            let text = format!("{} {} is applied, and was verbose as refused", job.key, job.token);
            self.violated(at, "UnknownIsNotFailed", text);
        }
        let newest = self.effects.touched.get(&thing).copied();
        let guarded =
            matches!(job.action, Action::Resource(ResourceStep::Postgresql(_))) || job.action.is_provider_checked();
        if guarded && newest.is_some_and(|newest| newest.generation > job.token.generation) {
            self.violated(at, "FencedGeneration", format!("{thing}: {} after {newest:?}", job.token));
        }
        if job.action.enables_writes() {
            let authority = self.effects.authority.get(&job.service).and_then(|of| of.get(&job.region));
            let granted = authority
                .is_some_and(|it| it.state == AuthorityState::Granted && it.generation == job.token.generation);
            if !granted {
                self.violated(at, "OneWriter", format!("{} {} without authority", job.key, job.token));
            }
        }
        self.effects.touched.insert(thing.clone(), newest.map_or(job.token, |newest| newest.max(job.token)));
        self.effects.applied.insert(id, thing);
    }

    /// What must happen once for a key.
    pub fn happens(&mut self, at: Duration, job: &Job, what: &'static str) {
        self.count(what);
        if matches!(job.action, Action::SnsNotify { .. }) {
            self.effects.delivered.insert(job.key.clone());
        }
        let times = self.effects.once.entry(job.key.clone()).or_default();
        *times += 1;
        if *times > 1 {
            let text = format!("{what} for {}, {times} times", job.key);
            self.violated(at, "OneEffectPerKey", text);
        }
    }

    pub fn promoted(&mut self, at: Duration, region: &RegionId, timeline: u64) {
        self.trace.line(at, format!("cloud: {region} is promoted, timeline {timeline}"));
        self.count("promoted");
    }

    /// What a name answers from now on.
    pub fn answers(&mut self, at: Duration, name: &str, sets: &[RecordSet], job: &Job) {
        if !sets.iter().any(|set| set.routing != RoutingPolicy::Weighted(0)) {
            self.violated(at, "NeverEmpty", format!("{name} answers nothing after {}", job.key));
        }
        if let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets: wanted, .. })) = &job.action
            && !sets.is_empty()
            && let Some(set) = wanted.iter().find(|set| !sets.contains(set))
        {
            self.violated(at, "NeverEmpty", format!("{name} lacks {set:?}"));
        }
    }

    /// How the outside stands now.
    pub fn shown(&mut self, at: Duration, servers: BTreeMap<RegionId, Shown>, names: &BTreeMap<String, Published>) {
        if *names != self.effects.names {
            self.effects.names = names.clone();
        }
        if servers == self.effects.servers {
            return;
        }
        let writing: Vec<&RegionId> = servers.iter().filter(|(_, server)| server.writes).map(|(it, _)| it).collect();
        self.trace.line(at, format!("cloud: writes go to {writing:?}"));
        if writing.len() > 1 {
            self.violated(at, "OneWriter", format!("{writing:?} take writes: {servers:?}"));
        }
        self.effects.servers = servers;
    }

    /// The agents that may let their region write now, each with its region.
    pub fn rights(&mut self, at: Duration, held: &[Right]) {
        let regions: BTreeSet<RegionId> = held.iter().map(|(_, region, _)| region.clone()).collect();
        if regions == self.effects.rights {
            return;
        }
        self.trace.line(at, format!("rights: {regions:?}"));
        if regions.len() > 1 {
            self.violated(at, "OneWriter", format!("they may write: {held:?}"));
        }
        self.effects.rights = regions;
    }
}
