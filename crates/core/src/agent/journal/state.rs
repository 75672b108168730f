//! What the journal's records add up to: the minimum generation of each service and the intents that are not forgotten
//! yet.

use std::collections::btree_map::Entry::Vacant;
use std::collections::{BTreeMap, BTreeSet};

use super::{EmergencyRecord, IntentId, JournalEvent, JournalRecord};
use crate::agent::emergency::INTENT_SEQ_BASE;
use crate::agent::execute::IntentProgress;
use crate::alerts::notification;
use crate::lease;
use crate::lease::holder::Promise;
use crate::model::ids::{Generation, IntentSeq, RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::job::{CallResult, Job};
use crate::state::run::Outcome;

/// Acknowledged intents that are remembered for each service, so that an offer that comes late is not run again. A
/// leader offers only open intents, and a run has at most a few open at once.
pub const ACKNOWLEDGED_KEPT: usize = 64;

/// One intent that this agent has taken and whose outcome is not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalEntry {
    pub job: Job,
    pub accepted_at: Timestamp,
    /// The progress without its durations, which the caller computes from the current time.
    pub progress: IntentProgress,
    /// When the last call started or ended.
    pub last_call_at: Option<Timestamp>,
    /// The start of a call that may have been applied. It is passed to the provider.
    pub unknown_since: Option<Timestamp>,
    /// When the first call was accepted.
    pub provider_since: Option<Timestamp>,
    pub outcome: Option<Outcome>,
    /// The records that made this entry: at most two a call, and calls are bounded by the step's attempts.
    records: Vec<JournalRecord>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalState {
    min_generations: BTreeMap<ServiceId, Generation>,
    promises: BTreeMap<ServiceId, Promise>,
    writers: BTreeMap<ServiceId, BTreeSet<RegionId>>,
    emergency_orders: BTreeMap<ServiceId, EmergencyRecord>,
    entries: BTreeMap<IntentId, JournalEntry>,
    acknowledged: BTreeMap<ServiceId, BTreeSet<IntentSeq>>,
}

impl JournalEntry {
    fn new(job: Job, at: Timestamp) -> Self {
        Self {
            job,
            accepted_at: at,
            progress: IntentProgress::default(),
            last_call_at: None,
            unknown_since: None,
            provider_since: None,
            outcome: None,
            records: Vec::new(),
        }
    }

    fn apply(&mut self, record: JournalRecord) {
        match &record.event {
            JournalEvent::CallStarted { before, .. } => self.record_call_started(record.at, before),
            JournalEvent::CallEnded { result, .. } => self.record_call_ended(record.at, result),
            JournalEvent::Outcome { outcome, .. } => self.outcome = Some(outcome.clone()),
            JournalEvent::Identity(_)
            | JournalEvent::Accepted(_)
            | JournalEvent::Acknowledged { .. }
            | JournalEvent::MinGeneration { .. }
            | JournalEvent::Promised { .. }
            | JournalEvent::Writers { .. }
            | JournalEvent::EmergencyAccepted { .. } => {}
        }
        self.records.push(record);
    }

    fn record_call_started(&mut self, at: Timestamp, before: &str) {
        self.progress.record_call_started(before);
        self.last_call_at = Some(at);
        // Until the end is recorded it may have been applied.
        self.unknown_since.get_or_insert(at);
    }

    fn record_call_ended(&mut self, at: Timestamp, result: &CallResult) {
        if matches!(result, CallResult::Accepted { .. }) {
            self.provider_since.get_or_insert(at);
        }
        self.progress.record_call_ended(result.clone());
        self.last_call_at = Some(at);
        if !self.progress.maybe_applied {
            self.unknown_since = None;
        }
    }
}

impl JournalState {
    /// Nothing older than this is carried out for the service.
    pub fn min_generation(&self, service: &ServiceId) -> Generation {
        self.min_generations.get(service).copied().unwrap_or_default()
    }

    /// The part of the lease state that must survive a restart: minimum generation, promise, and any open call that
    /// enables writes.
    pub fn lease_record(&self, service: &ServiceId) -> lease::LeaseRecord {
        let writes = |entry: &&JournalEntry| {
            let undecided = entry.outcome.is_none() && entry.progress.calls > 0;
            entry.job.service == *service && entry.job.action.enables_writes() && undecided
        };
        lease::LeaseRecord {
            min_generation: self.min_generation(service),
            promise: self.promises.get(service).cloned(),
            open_call: self.entries.values().filter(writes).map(|entry| entry.job.token.generation).max(),
        }
    }

    /// The regions that may write a service with leases, as the leader last reported them.
    pub fn writers(&self, service: &ServiceId) -> Option<&BTreeSet<RegionId>> {
        self.writers.get(service)
    }

    /// The last emergency order of two people, unless the agent has since learned of a newer generation.
    pub fn emergency_order(&self, service: &ServiceId) -> Option<EmergencyRecord> {
        self.emergency_orders.get(service).filter(|order| order.generation >= self.min_generation(service)).cloned()
    }

    /// The services that have a minimum generation.
    pub fn services(&self) -> impl Iterator<Item = &ServiceId> {
        self.min_generations.keys()
    }

    pub fn entry(&self, intent: &IntentId) -> Option<&JournalEntry> {
        self.entries.get(intent)
    }

    pub fn entries(&self) -> impl Iterator<Item = (&IntentId, &JournalEntry)> {
        self.entries.iter()
    }

    /// Whether the intent was finished and acknowledged. One that is older than all remembered ones counts as settled,
    /// unless it is open: many notifications can end during one step of a run.
    pub fn is_acknowledged(&self, intent: &IntentId) -> bool {
        if self.entries.contains_key(intent) {
            return false;
        }
        self.acknowledged.get(&intent.service).is_some_and(|seqs| {
            let forgotten = seqs.len() >= ACKNOWLEDGED_KEPT && seqs.first().is_some_and(|first| intent.seq < *first);
            forgotten || seqs.contains(&intent.seq)
        })
    }

    /// A newer intent at the same effect was taken.
    pub fn is_replaced(&self, job: &Job) -> bool {
        self.entries.values().any(|entry| entry.job.key == job.key && entry.job.token > job.token)
    }

    /// Records about an intent that is not in the journal state (acknowledged already) change nothing.
    pub fn apply(&mut self, record: JournalRecord) {
        match &record.event {
            // The id belongs to the journal and is not part of the journal state.
            JournalEvent::Identity(_) => {}
            JournalEvent::Accepted(job) => {
                if !notification::is_standalone(job) {
                    self.raise_min_generation(&job.service, job.token.generation);
                }
                if let Vacant(slot) = self.entries.entry(IntentId::from(&**job)) {
                    let mut entry = JournalEntry::new((**job).clone(), record.at);
                    entry.apply(record);
                    slot.insert(entry);
                }
            }
            JournalEvent::CallStarted { intent, .. }
            | JournalEvent::CallEnded { intent, .. }
            | JournalEvent::Outcome { intent, .. } => {
                if let Some(entry) = self.entries.get_mut(intent) {
                    entry.apply(record);
                }
            }
            // The intent is never offered again, and its number would make all of a leader's intents look old.
            JournalEvent::Acknowledged { intent } if intent.seq >= INTENT_SEQ_BASE => {
                self.entries.remove(intent);
            }
            JournalEvent::Acknowledged { intent } => {
                self.entries.remove(intent);
                let seqs = self.acknowledged.entry(intent.service.clone()).or_default();
                seqs.insert(intent.seq);
                while seqs.len() > ACKNOWLEDGED_KEPT {
                    seqs.pop_first();
                }
            }
            JournalEvent::MinGeneration { service, generation } => self.raise_min_generation(service, *generation),
            JournalEvent::Promised { service, promise } => {
                self.raise_min_generation(service, promise.generation);
                // Two promises may reach the disk in either order. The longer one at the same generation counts.
                let current = self.promises.entry(service.clone()).or_insert_with(|| promise.clone());
                if (promise.generation, promise.length) > (current.generation, current.length) {
                    *current = promise.clone();
                }
            }
            JournalEvent::Writers { service, regions } => {
                self.writers.insert(service.clone(), regions.clone());
            }
            JournalEvent::EmergencyAccepted { service, order } => {
                self.raise_min_generation(service, order.generation);
                if order.supersedes(self.emergency_orders.get(service)) {
                    self.emergency_orders.insert(service.clone(), order.clone());
                }
            }
        }
    }

    fn raise_min_generation(&mut self, service: &ServiceId, generation: Generation) {
        let min_generation = self.min_generations.entry(service.clone()).or_default();
        *min_generation = generation.max(*min_generation);
    }

    /// The fewest records that make an equal journal state: what compaction writes.
    pub fn records(&self, now: Timestamp) -> Vec<JournalRecord> {
        let min_generations = self.min_generations.iter().map(|(service, generation)| JournalRecord {
            at: now,
            event: JournalEvent::MinGeneration { service: service.clone(), generation: *generation },
        });
        let promises = self.promises.iter().map(|(service, promise)| JournalRecord {
            at: now,
            event: JournalEvent::Promised { service: service.clone(), promise: promise.clone() },
        });
        let writers = self.writers.iter().map(|(service, regions)| JournalRecord {
            at: now,
            event: JournalEvent::Writers { service: service.clone(), regions: regions.clone() },
        });
        let emergency_orders = self.emergency_orders.iter().map(|(service, order)| JournalRecord {
            at: now,
            event: JournalEvent::EmergencyAccepted { service: service.clone(), order: order.clone() },
        });
        let acknowledged = self.acknowledged.iter().flat_map(|(service, seqs)| {
            seqs.iter().map(move |seq| JournalRecord {
                at: now,
                event: JournalEvent::Acknowledged { intent: IntentId { service: service.clone(), seq: *seq } },
            })
        });
        let entries = self.entries.values().flat_map(|entry| entry.records.iter().cloned());
        min_generations
            .chain(promises)
            .chain(writers)
            .chain(emergency_orders)
            .chain(acknowledged)
            .chain(entries)
            .collect()
    }
}
