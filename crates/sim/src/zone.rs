//! What is published: a zone whose control plane takes batches, all or nothing, and shows them later everywhere; and
//! topics that drop a repeated notification for five minutes. What the agents make of it is modelled after
//! `crates/kinds/route53` and `crates/providers/src/sns.rs`.

use std::collections::BTreeMap;

use mesh_core::agent::execute::repeat;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::RecordSet;
use mesh_core::model::ids::Token;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::ClusterState;

use crate::event::{Call, Event};
use crate::plant::Bug;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

const LATENCY_MIN: Micros = 30 * MILLI;
const LATENCY_MAX: Micros = 200 * MILLI;
const SYNC_MIN: Micros = SECOND;
const SYNC_MAX: Micros = 40 * SECOND;
/// How long a topic drops duplicates.
const DEDUPLICATION_WINDOW: Micros = 300 * SECOND;
/// Reads and calls that are refused, per thousand.
const THROTTLED: u64 = 10;

/// The read-back of a preflight check that an operator allowed to continue without a token.
const WITHOUT_TOKEN: &str = r#"{"without_token":true}"#;

/// The fencing token of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenRecord {
    Missing,
    /// Somebody else wrote there.
    Invalid,
    Valid(Token),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsName {
    pub token_record: TokenRecord,
    pub sets: Vec<RecordSet>,
    /// From then on every name server shows it.
    pub in_sync_at: Micros,
    /// Since then nothing guards the name, so that no batch may change it.
    pub unguarded_since: Option<Micros>,
}

#[derive(Clone, Debug, Default)]
pub struct Zone {
    pub names: BTreeMap<String, DnsName>,
    /// Observations that a call may refer to.
    snapshots: Vec<DnsName>,
    /// When each accepted batch is in sync.
    changes: Vec<Micros>,
    /// First arrival of each notification, by its key, and the messages that came of it.
    pub notifications: BTreeMap<String, (Micros, u32)>,
}

#[derive(Clone, Debug)]
pub enum ZoneEvent {
    ExternalEdit,
    /// The second half of a batch that somebody made in two.
    SecondHalf {
        name: String,
        token_record: TokenRecord,
        sets: Vec<RecordSet>,
    },
}

impl ZoneEvent {
    pub const fn code(&self) -> u64 {
        match self {
            Self::ExternalEdit => 0,
            Self::SecondHalf { .. } => 1,
        }
    }
}

impl Zone {
    /// As the services were taken over: what the primary answers, and a token.
    pub fn from_cluster(cluster: &ClusterState) -> Self {
        let records = cluster.services.values().flat_map(|service| {
            let active = service.active.clone();
            service.manifest.traffic.iter().map(move |record| (record.record.clone(), record.active[&active].clone()))
        });
        let token =
            Token { generation: mesh_core::model::ids::Generation(0), intent: mesh_core::model::ids::IntentSeq(0) };
        let published =
            |sets| DnsName { token_record: TokenRecord::Valid(token), sets, in_sync_at: 0, unguarded_since: None };
        Self { names: records.map(|(name, sets)| (name, published(sets))).collect(), ..Self::default() }
    }
}

impl World {
    pub fn observe_zone(&mut self, agent: usize, job: &Job, accepted: Option<&str>) -> (ResourceObservation, Micros) {
        if let Some(observed) = self.observe_provider(agent, job) {
            return observed;
        }
        let elapsed = self.rng.between(LATENCY_MIN, LATENCY_MAX);
        if self.rng.per_mille(THROTTLED) {
            return (ResourceObservation::Unreadable { reason: "throttled".to_owned() }, elapsed);
        }
        if accepted.is_some() && self.bug(Bug::AcceptedIsDone) {
            return (ResourceObservation::Satisfied { read_back: "{}".to_owned() }, elapsed);
        }
        let observed = match &job.action {
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Check { record, .. })) => self.check_name(job, record),
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { record, sets, .. })) => {
                self.observe_record(job, record, sets, accepted)
            }
            Action::SnsNotify { .. } => self.observe_topic(agent, job, accepted),
            other => panic!("the model has no {}", other.name()),
        };
        (observed, elapsed)
    }

    /// What would keep the records from being changed is found before anything is fenced.
    fn check_name(&self, job: &Job, record: &str) -> ResourceObservation {
        let blocked = |reason: &str| ResourceObservation::blocked(reason);
        match self.zone.names[record].token_record {
            _ if self.bug(Bug::NamesUnlooked) => ResourceObservation::Satisfied { read_back: "{}".to_owned() },
            TokenRecord::Missing if job.retried_by_person => {
                ResourceObservation::Satisfied { read_back: WITHOUT_TOKEN.to_owned() }
            }
            TokenRecord::Missing => blocked("no token guards it"),
            TokenRecord::Invalid => blocked("the token is not one"),
            TokenRecord::Valid(token) if token.generation > job.token.generation => {
                ResourceObservation::Superseded { current: format!("{token:?}") }
            }
            TokenRecord::Valid(_) => ResourceObservation::Satisfied { read_back: "{}".to_owned() },
        }
    }

    fn observe_record(
        &mut self,
        job: &Job,
        record: &str,
        desired: &[RecordSet],
        accepted: Option<&str>,
    ) -> ResourceObservation {
        let blocked = |reason: &str| ResourceObservation::blocked(reason);
        let pending = || ResourceObservation::Pending { note: "PENDING".to_owned() };
        if desired.is_empty() {
            return blocked("nothing would be published");
        }
        let change = accepted.and_then(|id| id.parse::<usize>().ok()).and_then(|id| self.zone.changes.get(id));
        if change.is_some_and(|in_sync| *in_sync > self.now) && !self.bug(Bug::PendingIsDone) {
            return pending();
        }
        let observed = self.zone.names[record].clone();
        let token = match observed.token_record {
            TokenRecord::Missing if !adopts(job) && !self.bug(Bug::TokenForgotten) => {
                return blocked("no token guards it");
            }
            TokenRecord::Invalid => return blocked("the token is not one"),
            TokenRecord::Missing => None,
            TokenRecord::Valid(token) => Some(token),
        };
        if token.is_some_and(|token| token > job.token) {
            return ResourceObservation::Superseded { current: format!("{token:?}") };
        }
        if token.is_some_and(|token| token.generation == job.token.generation) {
            return match same_sets(&observed.sets, desired) {
                true if observed.in_sync_at > self.now && !self.bug(Bug::PendingIsDone) => pending(),
                true => ResourceObservation::Satisfied { read_back: "{}".to_owned() },
                false => blocked("it was changed by someone after this run had moved it"),
            };
        }
        self.zone.snapshots.push(observed);
        ResourceObservation::Ready { before: (self.zone.snapshots.len() - 1).to_string() }
    }

    fn observe_topic(&self, agent: usize, job: &Job, accepted: Option<&str>) -> ResourceObservation {
        if accepted.is_some() {
            return ResourceObservation::Satisfied { read_back: "{}".to_owned() };
        }
        let sent = self.agents[agent].published_at.get(&job.key);
        let sent_ago = sent.map(|at| self.stamp(agent).min_elapsed_since(*at));
        let wall = self.stamp(agent).unix();
        let reach =
            if self.bug(Bug::DoubtIsYoung) { Ok(true) } else { repeat::check_dedup_window(job, sent_ago, wall) };
        match reach {
            Ok(_) => ResourceObservation::Ready { before: "{}".to_owned() },
            Err(reason) => ResourceObservation::Ambiguous { reason },
        }
    }

    pub fn sample_zone_delivery(&mut self, agent: usize, job: &Job) -> (Option<Micros>, bool) {
        if self.config.input.is_some() {
            return (Some(self.provider_latency(job)), self.rng.per_mille(self.cloud.replies_lost));
        }
        if matches!(job.action, Action::SnsNotify { .. }) {
            let now = self.stamp(agent);
            self.agents[agent].published_at.entry(job.key.clone()).or_insert(now);
        }
        let elapsed = self.rng.between(LATENCY_MIN, LATENCY_MAX);
        let lost = self.rng.per_mille(self.cloud.replies_lost);
        self.counts.replies_lost += u64::from(lost);
        if self.rng.per_mille(self.cloud.calls_late) {
            self.counts.calls_late += 1;
            let late = if matches!(job.action, Action::SnsNotify { .. }) { 40 } else { 90 };
            return (Some(elapsed + self.rng.below(late * SECOND)), lost);
        }
        (Some(elapsed), lost)
    }

    pub fn apply_external_call(&mut self, call: Call) {
        if self.config.input.is_some() {
            return self.apply_provider_call(&call);
        }
        let throttled = self.rng.per_mille(THROTTLED);
        let result = if throttled {
            CallResult::NotApplied { reason: "throttled".to_owned() }
        } else {
            match call.job.action.clone() {
                Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { record, sets, .. })) => {
                    self.apply_batch(&call, &record, &sets)
                }
                Action::SnsNotify { .. } => self.publish(&call),
                other => panic!("the model has no call {}", other.name()),
            }
        };
        if !call.reply_lost {
            let latency = self.rng.between(LATENCY_MIN, LATENCY_MAX);
            self.reply_to_call(&call, latency, result);
        }
    }

    /// All or nothing: the token goes as it was observed, so do the sets that are surplus; then ours come.
    fn apply_batch(&mut self, call: &Call, record: &str, desired: &[RecordSet]) -> CallResult {
        let observed = call.before.parse().ok().and_then(|index: usize| self.zone.snapshots.get(index).cloned());
        let Some(observed) = observed else {
            return CallResult::Rejected { reason: "nothing was observed".to_owned() };
        };
        let now = &self.zone.names[record];
        let exists = |set: &RecordSet| now.sets.contains(set);
        let stale = observed.token_record != now.token_record
            || observed.sets.iter().filter(|set| !desired.contains(set)).any(|set| !exists(set))
            || desired.iter().filter(|set| !observed.sets.contains(set)).any(exists);
        if stale && !self.bug(Bug::LaxDelete) {
            return CallResult::NotApplied { reason: "it was not found".to_owned() };
        }
        let token_record = TokenRecord::Valid(call.job.token);
        let desired = if self.bug(Bug::EmptyAnswers) { &[] } else { desired };
        let kept = now.sets.iter().filter(|set| !observed.sets.contains(set)).cloned();
        let mut sets: Vec<RecordSet> = desired.to_vec();
        sets.extend(kept.filter(|set| !desired.contains(set)));
        self.check_external_effect(call, record);
        let in_sync_at = self.now + self.rng.between(SYNC_MIN, SYNC_MAX);
        self.zone.changes.push(in_sync_at);
        if self.bug(Bug::BatchInTwo) {
            let name = record.to_owned();
            let pause = self.rng.between(20, 400) * MILLI;
            self.after(pause, Event::Zone(ZoneEvent::SecondHalf { name, token_record, sets }));
            sets = Vec::new();
        }
        self.zone.names.insert(record.to_owned(), DnsName { token_record, sets, in_sync_at, unguarded_since: None });
        self.check_never_empty(record, Some(&call.job));
        CallResult::Accepted { reference: (self.zone.changes.len() - 1).to_string() }
    }

    fn publish(&mut self, call: &Call) -> CallResult {
        let (now, mut key) = (self.now, call.job.key.clone());
        if self.bug(Bug::KeyOfIntent) {
            key = format!("{key}#{}", call.job.token.intent.0);
        }
        self.check_external_effect(call, &key);
        let existing = self.zone.notifications.entry(key.clone()).or_insert((now, 0));
        let repeated = existing.1 > 0 && now - existing.0 < DEDUPLICATION_WINDOW;
        if !repeated {
            *existing = (now, existing.1 + 1);
            self.check_notification(&call.job.key);
        }
        CallResult::Accepted { reference: "message".to_owned() }
    }

    // Others.

    pub fn handle_zone_event(&mut self, step: ZoneEvent) {
        match step {
            ZoneEvent::ExternalEdit => self.edit_externally(),
            ZoneEvent::SecondHalf { name, token_record, sets } => {
                let in_sync_at = self.zone.names[&name].in_sync_at;
                self.zone.names.insert(name, DnsName { token_record, sets, in_sync_at, unguarded_since: None });
            }
        }
    }

    /// Somebody edits what is published by hand.
    fn edit_externally(&mut self) {
        let names: Vec<String> = self.zone.names.keys().cloned().collect();
        let name = &names[self.rng.index(names.len())];
        let (kind, now) = (self.rng.below(5), self.now);
        let in_sync_at = self.now + self.rng.between(SYNC_MIN, SYNC_MAX);
        let Some(record) = self.zone.names.get_mut(name) else { return };
        match kind {
            0 => record.token_record = TokenRecord::Missing,
            1 => record.token_record = TokenRecord::Invalid,
            2 => record.sets.clear(),
            3 => {
                record.sets.pop();
            }
            _ => record.sets.reverse(),
        }
        record.in_sync_at = in_sync_at;
        if kind < 2 {
            record.unguarded_since = record.unguarded_since.or(Some(now));
        }
        *self.counts.faults.entry("foreign-edit").or_default() += 1;
        self.record_external_edit(name.clone());
    }
}

/// Has a person seen that the name has no token, and let this step, or the check before it, continue?
fn adopts(job: &Job) -> bool {
    let check_step = job.step.as_str().strip_prefix(job.action.name()).map(|name| format!("route53-check{name}"));
    let is_check = |step: &str| check_step.as_deref() == Some(step);
    job.retried_by_person
        || job.evidence.iter().any(|(step, read_back)| is_check(step.as_str()) && read_back == WITHOUT_TOKEN)
}

pub fn same_sets(one: &[RecordSet], other: &[RecordSet]) -> bool {
    one.len() == other.len() && one.iter().all(|set| other.contains(set))
}
