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

use crate::clock::{Clock, Stamp};
use crate::journal::IntentId;
use crate::lease::Leases;

pub struct Gate {
    clock: Arc<dyn Clock>,
    leases: Option<Arc<Leases>>,
    state: Mutex<gate::Gate>,
    changed: watch::Sender<()>,
}

/// A call that may be in flight. Drop it once the call has ended and its end is in the journal.
pub struct OpenCall {
    gate: Arc<Gate>,
    id: CallId,
    /// The service whose writes the call enables, if any.
    opens: Option<ServiceId>,
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.gate.lock().end_call(self.id);
        if let (Some(leases), Some(service)) = (&self.gate.leases, &self.opens) {
            leases.end_call(service);
        }
        self.gate.changed.send_replace(());
    }
}

impl Gate {
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Self::with(clock, None)
    }

    /// A gate that permits calls which enable writes only while this agent holds the right to write.
    pub fn with_leases(clock: Arc<dyn Clock>, leases: Arc<Leases>) -> Arc<Self> {
        Self::with(clock, Some(leases))
    }

    fn with(clock: Arc<dyn Clock>, leases: Option<Arc<Leases>>) -> Arc<Self> {
        let state = Mutex::new(gate::Gate::new(clock.stamp()));
        Arc::new(Self { clock, leases, state, changed: watch::Sender::new(()) })
    }

    pub fn silent_for(&self) -> Duration {
        let now = self.clock.stamp();
        self.lock().silent_for(now)
    }

    pub fn was_led(&self) -> bool {
        self.lock().was_led()
    }

    pub fn order(&self, run: &RunId) -> bool {
        let now = self.clock.stamp();
        let ordered = self.lock().order(run, now);
        if ordered {
            self.changed.send_replace(());
        }
        ordered
    }

    /// Records that the job was accepted: ends older rights and, if the job enables writes, requests a lease at once.
    pub fn acting(&self, job: &Job) {
        let Some(leases) = &self.leases else { return };
        if job.action.mutates() && !notification::is_beside_runs(job) {
            leases.raise(&job.service, job.token.generation);
        }
        if job.action.lets_write() {
            leases.want_renewal();
        }
    }

    /// How long a call for this job may take.
    pub fn call_deadline(&self, job: &Job) -> Option<Duration> {
        self.leases.as_ref().filter(|_| job.action.lets_write()).map(|leases| leases.call_deadline(&job.service))
    }

    pub fn session_started(&self) {
        self.lock().session_started();
    }

    pub fn ping(&self) -> u64 {
        let now = self.clock.stamp();
        self.lock().ping(now)
    }

    pub fn sent(&self, nonce: u64) -> Option<Stamp> {
        self.lock().sent(nonce)
    }

    pub fn pong(&self, nonce: u64, paused: BTreeSet<RunId>) -> bool {
        let now = self.clock.stamp();
        let is_ours = self.lock().pong(nonce, paused, now);
        if is_ours {
            self.changed.send_replace(());
        }
        is_ours
    }

    pub fn offered(&self, intent: IntentId) {
        self.lock().offered(intent);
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

    pub fn hears_leader(&self) -> bool {
        let now = self.clock.stamp();
        self.lock().hears_leader(now)
    }

    pub fn is_offered(&self, job: &Job) -> Option<bool> {
        let now = self.clock.stamp();
        self.lock().is_offered(job, now)
    }

    pub fn permits(&self, job: &Job) -> bool {
        let now = self.clock.stamp();
        self.lock().permits(job, now) && self.has_right(job)
    }

    fn has_right(&self, job: &Job) -> bool {
        let Some(leases) = self.leases.as_ref().filter(|_| job.action.lets_write()) else { return true };
        leases.permits_call(&job.service, job.token.generation).is_ok()
    }

    /// Returns once the job may call, whatever else happens.
    pub async fn until_permitted(&self, job: &Job) {
        let mut changed = self.changed.subscribe();
        let mut rights = self.leases.as_ref().map(|leases| leases.changes());
        while !self.permits(job) {
            match &mut rights {
                Some(rights) => tokio::select! {
                    _ = changed.changed() => {}
                    _ = rights.changed() => {}
                },
                None => {
                    let _ = changed.changed().await;
                }
            }
        }
    }

    /// Takes the permission to send one call, if it is available now.
    pub fn begin(self: &Arc<Self>, job: &Job) -> Option<OpenCall> {
        let now = self.clock.stamp();
        let mut state = self.lock();
        if !state.permits(job, now) {
            return None;
        }
        let opens = self.leases.as_ref().filter(|_| job.action.lets_write());
        if opens.is_some_and(|leases| !leases.begin_call(&job.service, job.token.generation)) {
            return None;
        }
        let opens = opens.map(|_| job.service.clone());
        Some(OpenCall { gate: Arc::clone(self), id: state.record_call(job), opens })
    }

    /// The job's outcome is in the journal.
    pub fn ended(&self, job: &Job) {
        let Some(leases) = self.leases.as_ref().filter(|_| job.action.lets_write()) else { return };
        let is_out = self.lock().has_call_for(&job.service);
        if !is_out {
            leases.end_earlier_call(&job.service);
        }
    }

    fn lock(&self) -> MutexGuard<'_, gate::Gate> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{FakeClock, job};

    fn heard(gate: &Gate, paused: &[&RunId]) -> bool {
        let nonce = gate.ping();
        gate.pong(nonce, paused.iter().map(|run| (*run).clone()).collect())
    }

    fn open_gate(clock: &Arc<FakeClock>, job: &Job) -> Arc<Gate> {
        let gate = Gate::new(Arc::clone(clock) as Arc<dyn Clock>);
        gate.session_started();
        gate.offered(IntentId::from(job));
        heard(&gate, &[]);
        gate
    }

    #[tokio::test]
    async fn a_halt_waits_for_the_call_and_only_a_later_answer_lifts_it() {
        let (clock, job) = (FakeClock::new(), job(3, 7));
        let gate = open_gate(&clock, &job);
        let call = gate.begin(&job).expect("permitted");
        let asked_before = gate.ping();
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
        gate.pong(asked_before, BTreeSet::new());
        assert!(!gate.permits(&job), "that answer may be older than the pause");
        heard(&gate, &[&job.run]);
        assert!(!gate.permits(&job), "still paused");
        heard(&gate, &[]);
        assert!(gate.permits(&job));
    }

    #[test]
    fn a_newer_generation_waits_for_the_older_call() {
        let (clock, old, new) = (FakeClock::new(), job(3, 7), job(4, 8));
        let gate = open_gate(&clock, &old);
        gate.offered(IntentId::from(&new));
        let call = gate.begin(&old).expect("permitted");
        assert!(gate.begin(&new).is_none());
        drop(call);
        assert!(gate.begin(&new).is_some());
    }

    #[tokio::test]
    async fn a_draining_agent_starts_no_call() {
        let (clock, job) = (FakeClock::new(), job(3, 7));
        let gate = open_gate(&clock, &job);
        gate.drain().await;
        assert!(gate.begin(&job).is_none());
    }
}
