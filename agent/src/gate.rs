//! [`mesh_core::agent::gate`] under one lock, so that a halt cannot race with the start of a call. A call that lets the region
//! write also needs this agent's lease.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::agent::gate::{self, CallId};
use mesh_core::alerts::notification;
use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::plan::job::Job;
use tokio::sync::watch;

use crate::clock::{Clock, ClockReading};
use crate::journal::IntentId;
use crate::lease::Leases;

pub struct CallGate {
    clock: Arc<dyn Clock>,
    leases: Option<Arc<Leases>>,
    state: Mutex<gate::CallGate>,
    changed: watch::Sender<()>,
}

/// A call that may be in flight. Drop it once the call has ended and its end is in the journal.
pub struct InFlightCall {
    gate: Arc<CallGate>,
    id: CallId,
    /// The service whose writes the call enables, if any.
    enables_writes: Option<ServiceId>,
}

impl Drop for InFlightCall {
    fn drop(&mut self) {
        self.gate.lock().end_call(self.id);
        if let (Some(leases), Some(service)) = (&self.gate.leases, &self.enables_writes) {
            leases.end_call(service);
        }
        self.gate.changed.send_replace(());
    }
}

impl CallGate {
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Self::with(clock, None)
    }

    /// A gate that permits calls which enable writes only while this agent holds the write lease.
    pub fn with_leases(clock: Arc<dyn Clock>, leases: Arc<Leases>) -> Arc<Self> {
        Self::with(clock, Some(leases))
    }

    fn with(clock: Arc<dyn Clock>, leases: Option<Arc<Leases>>) -> Arc<Self> {
        let state = Mutex::new(gate::CallGate::new(clock.stamp()));
        Arc::new(Self { clock, leases, state, changed: watch::Sender::new(()) })
    }

    pub fn time_since_leader_contact(&self) -> Duration {
        let now = self.clock.stamp();
        self.lock().leaderless_for(now)
    }

    pub fn has_seen_leader(&self) -> bool {
        self.lock().has_seen_leader()
    }

    pub fn permit_order(&self, run: &RunId) -> bool {
        let now = self.clock.stamp();
        let ordered = self.lock().permit_emergency_run(run, now);
        if ordered {
            self.changed.send_replace(());
        }
        ordered
    }

    /// Records that the job was accepted: ends older write leases and, if the job enables writes, requests a lease at
    /// once.
    pub fn record_accepted(&self, job: &Job) {
        let Some(leases) = &self.leases else { return };
        if job.action.mutates() && !notification::is_standalone(job) {
            leases.raise_min_generation(&job.service, job.token.generation);
        }
        if job.action.enables_writes() {
            leases.request_renewal();
        }
    }

    /// How long a call for this job may take.
    pub fn call_deadline(&self, job: &Job) -> Option<Duration> {
        self.leases.as_ref().filter(|_| job.action.enables_writes()).map(|leases| leases.call_deadline(&job.service))
    }

    pub fn session_started(&self) {
        self.lock().session_started();
    }

    pub fn ping(&self) -> u64 {
        let now = self.clock.stamp();
        self.lock().ping(now)
    }

    pub fn ping_sent_at(&self, nonce: u64) -> Option<ClockReading> {
        self.lock().ping_sent_at(nonce)
    }

    pub fn pong(&self, nonce: u64, paused: BTreeSet<RunId>) -> bool {
        let now = self.clock.stamp();
        let is_ours = self.lock().pong(nonce, paused, now);
        if is_ours {
            self.changed.send_replace(());
        }
        is_ours
    }

    pub fn record_offer(&self, intent: IntentId) {
        self.lock().record_offer(intent);
        self.changed.send_replace(());
    }

    pub fn forget(&self, intent: &IntentId) {
        self.lock().forget(intent);
    }

    /// Blocks new calls of `run`, and returns when none is in flight.
    pub async fn halt(&self, run: &RunId) {
        let mut changed = self.changed.subscribe();
        self.lock().halt(run);
        while self.lock().has_call_in(run) {
            // The sender lives in self.
            let _ = changed.changed().await;
        }
    }

    /// Blocks new calls of all runs, and returns when none is in flight.
    pub async fn drain(&self) {
        let mut changed = self.changed.subscribe();
        self.lock().drain();
        while self.lock().has_calls() {
            let _ = changed.changed().await;
        }
    }

    pub fn has_leader_contact(&self) -> bool {
        let now = self.clock.stamp();
        self.lock().has_leader_contact(now)
    }

    pub fn is_offered(&self, job: &Job) -> Option<bool> {
        let now = self.clock.stamp();
        self.lock().is_offered(job, now)
    }

    pub fn permits(&self, job: &Job) -> bool {
        let now = self.clock.stamp();
        self.lock().permits(job, now) && self.has_write_lease(job)
    }

    fn has_write_lease(&self, job: &Job) -> bool {
        let Some(leases) = self.leases.as_ref().filter(|_| job.action.enables_writes()) else { return true };
        leases.permits_call(&job.service, job.token.generation).is_ok()
    }

    /// Returns once the job may call, whatever else happens.
    pub async fn until_permitted(&self, job: &Job) {
        let mut changed = self.changed.subscribe();
        let mut lease_changes = self.leases.as_ref().map(|leases| leases.changes());
        while !self.permits(job) {
            match &mut lease_changes {
                Some(lease_changes) => tokio::select! {
                    _ = changed.changed() => {}
                    _ = lease_changes.changed() => {}
                },
                None => {
                    let _ = changed.changed().await;
                }
            }
        }
    }

    /// Takes the permission to send one call, if it is available now.
    pub fn begin_call(self: &Arc<Self>, job: &Job) -> Option<InFlightCall> {
        let now = self.clock.stamp();
        let mut state = self.lock();
        if !state.permits(job, now) {
            return None;
        }
        let enables_writes = self.leases.as_ref().filter(|_| job.action.enables_writes());
        if enables_writes.is_some_and(|leases| !leases.begin_call(&job.service, job.token.generation)) {
            return None;
        }
        let enables_writes = enables_writes.map(|_| job.service.clone());
        Some(InFlightCall { gate: Arc::clone(self), id: state.record_call(job), enables_writes })
    }

    /// The job's outcome is in the journal.
    pub fn record_finished(&self, job: &Job) {
        let Some(leases) = self.leases.as_ref().filter(|_| job.action.enables_writes()) else { return };
        let is_in_flight = self.lock().has_call_for(&job.service);
        if !is_in_flight {
            leases.end_earlier_call(&job.service);
        }
    }

    fn lock(&self) -> MutexGuard<'_, gate::CallGate> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{FakeClock, job};

    fn heartbeat(gate: &CallGate, paused: &[&RunId]) -> bool {
        let nonce = gate.ping();
        gate.pong(nonce, paused.iter().map(|run| (*run).clone()).collect())
    }

    fn open_gate(clock: &Arc<FakeClock>, job: &Job) -> Arc<CallGate> {
        let gate = CallGate::new(Arc::clone(clock) as Arc<dyn Clock>);
        gate.session_started();
        gate.record_offer(IntentId::from(job));
        heartbeat(&gate, &[]);
        gate
    }

    #[tokio::test]
    async fn a_halt_waits_for_the_call_and_only_a_later_pong_lifts_it() {
        let (clock, job) = (FakeClock::new(), job(3, 7));
        let gate = open_gate(&clock, &job);
        let call = gate.begin_call(&job).expect("permitted");
        let earlier_nonce = gate.ping();
        let halting = tokio::spawn({
            let (gate, run) = (Arc::clone(&gate), job.run.clone());
            async move { gate.halt(&run).await }
        });
        while gate.permits(&job) {
            tokio::task::yield_now().await;
        }
        assert!(!halting.is_finished(), "a call is out");
        drop(call);
        halting.await.expect("the halt ends");
        gate.pong(earlier_nonce, BTreeSet::new());
        assert!(!gate.permits(&job), "that answer may be older than the pause");
        heartbeat(&gate, &[&job.run]);
        assert!(!gate.permits(&job), "still paused");
        heartbeat(&gate, &[]);
        assert!(gate.permits(&job));
    }

    #[test]
    fn a_newer_generation_waits_for_the_older_call() {
        let (clock, old, new) = (FakeClock::new(), job(3, 7), job(4, 8));
        let gate = open_gate(&clock, &old);
        gate.record_offer(IntentId::from(&new));
        let call = gate.begin_call(&old).expect("permitted");
        assert!(gate.begin_call(&new).is_none());
        drop(call);
        assert!(gate.begin_call(&new).is_some());
    }

    #[tokio::test]
    async fn a_draining_agent_starts_no_call() {
        let (clock, job) = (FakeClock::new(), job(3, 7));
        let gate = open_gate(&clock, &job);
        gate.drain().await;
        assert!(gate.begin_call(&job).is_none());
    }
}
