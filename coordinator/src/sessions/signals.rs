//! The newest signal of each (observer, service, region, subject), dated by this node: soft state, in memory only.
//!
//! An observer reports only ages, never times of its own clock. All times here come from this node's monotonic clock
//! and are converted to the mesh's time when they are read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::health::latest_signal::{LatestSignal, SignalAge};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{Degradation, Observation, SelfReport};
use mesh_core::lease::MonotonicTime;
use mesh_core::model::ids::{AgentId, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use tokio::sync::watch;
use tokio::time::Instant;

pub mod pending_quorum;
mod sample;

use pending_quorum::PendingQuorum;

/// Maximum number of signals kept for one agent: 64 services with 8 subjects.
pub const SIGNALS_PER_AGENT_MAX: usize = 512;
/// Maximum number of signals kept for all agents: 10,000 agents with 12 each.
pub const SIGNALS_MAX: usize = 131_072;
/// Longest reason and subject that is kept; the rest is cut off.
pub const TEXT_MAX: usize = 256;
/// When the table is full, signals not repeated for this long are dropped. Lags from an hour ago are still needed.
const RETENTION: Duration = Duration::from_secs(2 * 3600);
/// Minimum time between two sweeps for old signals, because each sweep reads all signals.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
enum RecordResult {
    Changed,
    /// Healthy, as before. Evaluating once a second is enough, however many observers report this.
    Unchanged,
    Full,
}

pub struct Signals {
    origin: Instant,
    state: Mutex<State>,
    changes: watch::Sender<u64>,
    /// Counts the reports that may complete a quorum.
    pub pending_quorum: PendingQuorum,
}

type Subjects = BTreeMap<RegionId, BTreeMap<String, Subject>>;

#[derive(Default)]
struct State {
    /// Grouped in the order of evaluation: all observers' signals for one subject are together.
    services: BTreeMap<ServiceId, Subjects>,
    by_observer: BTreeMap<AgentId, ObserverState>,
    total: usize,
    changed: BTreeSet<ServiceId>,
    last_sweep: Option<MonotonicTime>,
}

struct Subject {
    key: Arc<SubjectKey>,
    by_observer: BTreeMap<AgentId, LatestSignal>,
}

/// The key under which the signals of one subject are stored.
struct SubjectKey {
    service: ServiceId,
    region: RegionId,
    subject: String,
}

#[derive(Default)]
struct ObserverState {
    /// The subjects that this observer has reported on.
    keys: Vec<Arc<SubjectKey>>,
    report: Option<SelfReport>,
}

impl Default for Signals {
    fn default() -> Self {
        let (state, changes, pending_quorum) = Default::default();
        Self { origin: Instant::now(), state, changes, pending_quorum }
    }
}

impl Signals {
    /// Records a signal. Signals must be recorded in the order in which the observer sent them.
    pub fn record(&self, mut signal: Signal, age: SignalAge, now: Instant) {
        shorten(&mut signal.subject);
        if let Reading::Failing { reason, .. } | Reading::Drift { reason, .. } | Reading::Unknown { reason } =
            &mut signal.reading
        {
            shorten(reason);
        }
        let service = signal.service.clone();
        self.pending_quorum.record(&signal, age);
        let mut state = self.lock();
        if state.record(signal, age, now.saturating_duration_since(self.origin)) != RecordResult::Changed {
            return;
        }
        if !state.changed.contains(&service) {
            state.changed.insert(service);
        }
        drop(state);
        self.changes.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Stores an observer's report about itself. It is valid until the next report.
    pub fn record_self_report(&self, observer: &AgentId, report: SelfReport) {
        let mut state = self.lock();
        match state.by_observer.get_mut(observer) {
            Some(entry) => entry.report = Some(report),
            None => state.by_observer.entry(observer.clone()).or_default().report = Some(report),
        }
    }

    /// The observers that report being degraded, each with its reason.
    pub fn degraded_observers(&self) -> BTreeMap<AgentId, Degradation> {
        let state = self.lock();
        let degraded_observers = state
            .by_observer
            .iter()
            .map(|(agent, entry)| (agent, entry.report.and_then(|report| report.degradation())));
        degraded_observers.filter_map(|(agent, degradation)| Some((agent.clone(), degradation?))).collect()
    }

    /// Changes with every signal that may change a region's health at once.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Returns the services with a signal that may change a region's health since the last call.
    pub fn take_changed(&self) -> BTreeSet<ServiceId> {
        std::mem::take(&mut self.lock().changed)
    }

    /// All observations of a service, earlier lags too. `at` is the mesh's time of `now`.
    pub fn observations(&self, service: &ServiceId, at: Timestamp, now: Instant) -> Vec<Observation> {
        let now = now.saturating_duration_since(self.origin);
        let state = self.lock();
        let subjects = state.services.get(service).into_iter().flat_map(BTreeMap::values).flat_map(BTreeMap::values);
        subjects
            .flat_map(|subject| subject.by_observer.values())
            .flat_map(|latest| latest.observations(at, now))
            .collect()
    }

    pub fn all(&self) -> Vec<Signal> {
        let state = self.lock();
        state
            .subjects()
            .flat_map(|subject| subject.by_observer.values())
            .map(|latest| latest.signal().clone())
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.services.values().flat_map(BTreeMap::values).flat_map(BTreeMap::values)
    }

    fn subject_mut(&mut self, key: &SubjectKey) -> Option<&mut Subject> {
        self.services.get_mut(&key.service)?.get_mut(&key.region)?.get_mut(&key.subject)
    }

    fn record(&mut self, signal: Signal, age: SignalAge, now: MonotonicTime) -> RecordResult {
        let entry = self.services.get_mut(&signal.service).and_then(|entry| entry.get_mut(&signal.region));
        let entry = entry.and_then(|entry| entry.get_mut(&signal.subject));
        if let Some(latest) = entry.and_then(|entry| entry.by_observer.get_mut(&signal.observer)) {
            return if latest.update(Arc::new(signal), age, now) {
                RecordResult::Changed
            } else {
                RecordResult::Unchanged
            };
        }
        if self.total >= SIGNALS_MAX {
            self.sweep(now);
        }
        let count = self.by_observer.get(&signal.observer).map_or(0, |entry| entry.keys.len());
        if count > 0 && (count >= SIGNALS_PER_AGENT_MAX || self.total >= SIGNALS_MAX) {
            self.drop_oldest(&signal.observer);
        }
        if self.total >= SIGNALS_MAX {
            return RecordResult::Full;
        }
        let entry = self.services.entry(signal.service.clone()).or_default().entry(signal.region.clone()).or_default();
        let subject = entry.entry(signal.subject.clone()).or_insert_with(|| Subject::for_signal(&signal));
        self.by_observer.entry(signal.observer.clone()).or_default().keys.push(Arc::clone(&subject.key));
        subject.by_observer.insert(signal.observer.clone(), LatestSignal::new(Arc::new(signal), age, now));
        self.total += 1;
        RecordResult::Changed
    }

    fn drop_oldest(&mut self, observer: &AgentId) {
        let Some(entry) = self.by_observer.get(observer) else { return };
        let last_seen = |key: &SubjectKey| {
            let subject = self.services.get(&key.service)?.get(&key.region)?.get(&key.subject)?;
            subject.by_observer.get(observer).map(LatestSignal::received_at)
        };
        let oldest = (0..).zip(&entry.keys).min_by_key(|(_, key)| last_seen(key)).map(|(index, _)| index);
        let Some(index) = oldest else { return };
        let Some(key) = self.by_observer.get_mut(observer).map(|entry| entry.keys.swap_remove(index)) else { return };
        if let Some(subject) = self.subject_mut(&key) {
            subject.by_observer.remove(observer);
        }
        self.total -= 1;
        self.remove_empty(&key);
    }

    /// Removes empty entries, so that an agent that keeps inventing subjects does not leak memory.
    fn remove_empty(&mut self, key: &SubjectKey) {
        let Some(regions) = self.services.get_mut(&key.service) else { return };
        let Some(subjects) = regions.get_mut(&key.region) else { return };
        if subjects.get(&key.subject).is_some_and(|subject| subject.by_observer.is_empty()) {
            subjects.remove(&key.subject);
        }
        if subjects.is_empty() {
            regions.remove(&key.region);
        }
        if regions.is_empty() {
            self.services.remove(&key.service);
        }
    }

    fn sweep(&mut self, now: MonotonicTime) {
        if self.last_sweep.is_some_and(|last_sweep| now.saturating_sub(last_sweep) < SWEEP_INTERVAL) {
            return;
        }
        self.last_sweep = Some(now);
        for subject in self.services.values_mut().flat_map(BTreeMap::values_mut).flat_map(BTreeMap::values_mut) {
            subject.by_observer.retain(|_, latest| now.saturating_sub(latest.received_at()) < RETENTION);
        }
        self.services.retain(|_, regions| {
            regions.retain(|_, subjects| {
                subjects.retain(|_, subject| !subject.by_observer.is_empty());
                !subjects.is_empty()
            });
            !regions.is_empty()
        });
        self.by_observer.values_mut().for_each(|entry| entry.keys.clear());
        self.total = 0;
        let subjects = self.services.values().flat_map(BTreeMap::values).flat_map(BTreeMap::values);
        for (subject, observer) in
            subjects.flat_map(|stored| stored.by_observer.keys().map(move |observer| (stored, observer)))
        {
            self.by_observer.entry(observer.clone()).or_default().keys.push(Arc::clone(&subject.key));
            self.total += 1;
        }
        self.by_observer.retain(|_, entry| !entry.keys.is_empty());
    }
}

impl Subject {
    fn for_signal(signal: &Signal) -> Self {
        let (service, region) = (signal.service.clone(), signal.region.clone());
        let key = SubjectKey { service, region, subject: signal.subject.clone() };
        Self { key: Arc::new(key), by_observer: BTreeMap::new() }
    }
}

fn shorten(text: &mut String) {
    if text.len() > TEXT_MAX {
        *text = text.chars().take(TEXT_MAX / 4).collect();
    }
}

#[cfg(test)]
mod tests;
