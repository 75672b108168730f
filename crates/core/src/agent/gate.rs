//! May an agent start a mutating call now?
//!
//! A call may start only if the leader was seen recently, the intent was offered in the current session, its run is
//! neither paused nor halted, and no older call of the same service is in flight. Notifications sent outside of runs
//! neither wait for other calls nor delay them.
//!
//! A run that two people ordered while no coordinator answers may make calls until a leader is seen.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::agent::journal::IntentId;
use crate::alerts::notification;
use crate::lease::ClockReading;
use crate::model::ids::{RunId, ServiceId, Token};
use crate::plan::TargetSystem;
use crate::plan::job::Job;

/// How long an answered ping permits calls, counted from when it was sent. The leader relies on this value: see Ping in
/// `agent.proto`.
pub const PERMIT_FOR: Duration = Duration::from_secs(5);
/// The most unanswered pings that are tracked. A session ends before it has this many.
const PINGS_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub struct CallGate {
    /// When the newest answered ping was sent.
    last_acked_ping: Option<ClockReading>,
    /// Pings of this session without an answer, and when they were sent.
    pings: BTreeMap<u64, ClockReading>,
    last_nonce: u64,
    /// Runs that the newest answer reported as paused.
    paused: BTreeSet<RunId>,
    /// Halted runs, with the last nonce before the halt: only a later ping's answer can lift it.
    halted: BTreeMap<RunId, u64>,
    /// Intents offered in this session. Others may have been finished while the agent was disconnected.
    offered: BTreeSet<IntentId>,
    /// Runs that two people ordered since a leader last answered.
    emergency_runs: BTreeSet<RunId>,
    /// When a leader last answered in any session, or else when this process started.
    leader_last_seen: ClockReading,
    has_seen_leader: bool,
    calls: BTreeMap<CallId, Call>,
    last_call: u64,
    draining: bool,
}

/// Identifies a call in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(u64);

#[derive(Clone, Debug)]
struct Call {
    run: RunId,
    service: ServiceId,
    token: Token,
    /// A program may take hours, and a failover does not wait for it.
    is_program: bool,
    /// The receiver of a notification may hang, and a failover does not wait for it.
    is_notification: bool,
}

impl CallGate {
    /// `now`: the start of the process.
    pub fn new(now: ClockReading) -> Self {
        Self { leader_last_seen: now, ..Self::default() }
    }

    /// Starts a new session. Before any call, its leader must answer a ping and offer the intent again.
    pub fn session_started(&mut self) {
        self.last_acked_ping = None;
        self.offered.clear();
        self.pings.clear();
    }

    /// The nonce of a ping that is sent now.
    pub fn ping(&mut self, now: ClockReading) -> u64 {
        self.last_nonce = self.last_nonce.saturating_add(1);
        self.pings.insert(self.last_nonce, now);
        while self.pings.len() > PINGS_MAX {
            self.pings.pop_first();
        }
        self.last_nonce
    }

    /// When the ping of this session was sent, if it has not been answered.
    pub fn ping_sent_at(&self, nonce: u64) -> Option<ClockReading> {
        self.pings.get(&nonce).copied()
    }

    pub fn unanswered_pings(&self) -> usize {
        self.pings.len()
    }

    /// Returns false, and changes nothing, if this session sent no such ping.
    pub fn pong(&mut self, nonce: u64, paused: BTreeSet<RunId>, now: ClockReading) -> bool {
        let Some(sent_at) = self.pings.remove(&nonce) else { return false };
        self.pings.retain(|other, _| *other > nonce);
        self.last_acked_ping = Some(sent_at);
        (self.leader_last_seen, self.has_seen_leader) = (now, true);
        // A leader has answered, so emergency orders no longer apply.
        self.emergency_runs.clear();
        self.halted.retain(|run, halt_nonce| nonce <= *halt_nonce || paused.contains(run));
        self.paused = paused;
        true
    }

    /// Has a leader answered a ping that was sent within [`PERMIT_FOR`]?
    pub fn has_leader_contact(&self, now: ClockReading) -> bool {
        self.last_acked_ping.is_some_and(|sent| now.since(sent) < PERMIT_FOR)
    }

    /// How long ago a leader last answered this agent, in this process.
    pub fn leaderless_for(&self, now: ClockReading) -> Duration {
        now.min_elapsed_since(self.leader_last_seen)
    }

    /// Has a leader answered this process?
    pub const fn has_seen_leader(&self) -> bool {
        self.has_seen_leader
    }

    /// Two people ordered this run. Returns false if a leader is seen.
    pub fn permit_emergency_run(&mut self, run: &RunId, now: ClockReading) -> bool {
        if self.has_leader_contact(now) {
            return false;
        }
        self.emergency_runs.insert(run.clone());
        true
    }

    pub fn record_offer(&mut self, intent: IntentId) {
        self.offered.insert(intent);
    }

    /// Forgets an intent that has ended, so that it can start no more calls.
    pub fn forget(&mut self, intent: &IntentId) {
        self.offered.remove(intent);
    }

    /// Has the leader offered the intent in this session? None if no leader was seen a moment ago. A paused run's
    /// intents are not offered again, so they count as offered.
    pub fn is_offered(&self, job: &Job, now: ClockReading) -> Option<bool> {
        if self.emergency_runs.contains(&job.run) {
            return Some(true);
        }
        self.has_leader_contact(now).then(|| self.is_stopped(&job.run) || self.offered.contains(&IntentId::from(job)))
    }

    /// No call of `run` starts from here on.
    pub fn halt(&mut self, run: &RunId) {
        self.halted.insert(run.clone(), self.last_nonce);
    }

    /// No call of any run starts from here on.
    pub const fn drain(&mut self) {
        self.draining = true;
    }

    pub fn permits(&self, job: &Job, now: ClockReading) -> bool {
        let stopped = self.draining || self.is_stopped(&job.run);
        let older_in_flight = self
            .calls
            .values()
            .filter(|call| call.service == job.service && !call.is_program && !call.is_notification)
            .any(|call| call.token.generation < job.token.generation);
        let waits = older_in_flight && !notification::is_standalone(job);
        let is_authorized = self.has_leader_contact(now) && self.offered.contains(&IntentId::from(job));
        (is_authorized || self.emergency_runs.contains(&job.run)) && !stopped && !waits
    }

    /// Records a call as in flight until [`Self::end_call`]. Check [`Self::permits`] first, under the same lock.
    pub fn record_call(&mut self, job: &Job) -> CallId {
        self.last_call = self.last_call.saturating_add(1);
        let id = CallId(self.last_call);
        let is_program = job.action.system() == TargetSystem::Program;
        let is_notification = notification::is_standalone(job);
        let (run, service) = (job.run.clone(), job.service.clone());
        self.calls.insert(id, Call { run, service, token: job.token, is_program, is_notification });
        id
    }

    /// Removes a call whose end is in the journal, or that was never sent.
    pub fn end_call(&mut self, call: CallId) {
        self.calls.remove(&call);
    }

    pub fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    pub fn has_call_in(&self, run: &RunId) -> bool {
        self.calls.values().any(|call| call.run == *run)
    }

    pub fn has_call_for(&self, service: &ServiceId) -> bool {
        self.calls.values().any(|call| call.service == *service)
    }

    fn is_stopped(&self, run: &RunId) -> bool {
        self.paused.contains(run) || self.halted.contains_key(run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{job, notification_job, stamp};

    fn ping_pong(gate: &mut CallGate, paused: &[&RunId], now: ClockReading) {
        let nonce = gate.ping(now);
        assert!(gate.pong(nonce, paused.iter().map(|run| (*run).clone()).collect(), now));
    }

    /// A leader has offered the jobs and answered a ping of time 0.
    fn open_gate(jobs: &[&Job]) -> CallGate {
        let mut gate = CallGate::new(stamp(0));
        jobs.iter().for_each(|job| gate.record_offer(IntentId::from(*job)));
        ping_pong(&mut gate, &[], stamp(0));
        gate
    }

    #[test]
    fn permission_counts_from_the_sending_of_the_ping() {
        let job = job(3, 7);
        let mut gate = open_gate(&[&job]);
        let nonce = gate.ping(stamp(0));
        assert!(gate.permits(&job, stamp(4_999)));
        assert!(gate.pong(nonce, BTreeSet::new(), stamp(4_999)), "the answer came late");
        assert!(!gate.permits(&job, stamp(5_000)), "the answer's own lateness is not permission");
    }

    #[test]
    fn a_pause_of_the_machine_ends_permission() {
        let job = job(3, 7);
        assert!(!open_gate(&[&job]).permits(&job, ClockReading { boottime: PERMIT_FOR, ..stamp(0) }));
    }

    #[test]
    fn a_pong_with_an_unknown_nonce_permits_nothing() {
        let (job, now) = (job(3, 7), stamp(5_000));
        let mut gate = open_gate(&[&job]);
        let nonce = gate.ping(now);
        gate.session_started();
        gate.record_offer(IntentId::from(&job));
        assert!(!gate.pong(nonce, BTreeSet::new(), now), "it was asked in an earlier session");
        assert!(!gate.permits(&job, now));
    }

    #[test]
    fn a_new_session_must_offer_again() {
        let (job, now) = (job(3, 7), stamp(0));
        let mut gate = open_gate(&[&job]);
        gate.session_started();
        ping_pong(&mut gate, &[], now);
        assert!(!gate.permits(&job, now), "the intent may have been closed meanwhile");
        assert_eq!(gate.is_offered(&job, now), Some(false));
        gate.record_offer(IntentId::from(&job));
        assert!(gate.permits(&job, now));
        gate.session_started();
        gate.record_offer(IntentId::from(&job));
        assert!(!gate.permits(&job, now), "the new leader has not answered yet: it may know of a pause");
        assert_eq!(gate.is_offered(&job, now), None);
    }

    #[test]
    fn only_the_answer_to_a_later_ping_lifts_a_halt() {
        let (job, now) = (job(3, 7), stamp(0));
        let mut gate = open_gate(&[&job]);
        let earlier_nonce = gate.ping(now);
        gate.halt(&job.run);
        gate.pong(earlier_nonce, BTreeSet::new(), now);
        assert!(!gate.permits(&job, now), "that answer may be older than the pause");
        ping_pong(&mut gate, &[&job.run], now);
        assert!(!gate.permits(&job, now), "still paused");
        ping_pong(&mut gate, &[], now);
        assert!(gate.permits(&job, now));
    }

    #[test]
    fn a_standalone_notification_neither_waits_for_a_call_nor_blocks_one() {
        let (old, new, hanging, later) = (job(3, 7), job(5, 9), notification_job(3, 6), notification_job(4, 8));
        let (mut gate, now) = (open_gate(&[&old, &new, &hanging, &later]), stamp(0));
        gate.record_call(&hanging);
        assert!(gate.permits(&old, now));
        let step = gate.record_call(&old);
        assert!(gate.permits(&later, now), "people are notified while a step's call is out");
        assert!(!gate.permits(&new, now), "a newer generation waits for the step");
        gate.end_call(step);
        assert!(gate.permits(&new, now), "a failover does not wait for a receiver that hangs");
    }

    #[test]
    fn an_emergency_run_is_permitted_until_a_leader_responds() {
        let (job, now) = (job(3, 7), stamp(5_000));
        let mut gate = open_gate(&[&job]);
        assert!(!gate.permit_emergency_run(&job.run, stamp(0)), "a leader answers");
        assert!(!gate.permits(&job, now));
        assert!(gate.permit_emergency_run(&job.run, now) && gate.permits(&job, now));
        gate.session_started();
        assert!(gate.permits(&job, now), "a session alone is no leader with a quorum");
        assert_eq!(gate.leaderless_for(now), PERMIT_FOR);
        ping_pong(&mut gate, &[], now);
        assert!(!gate.permits(&job, now), "the leader has not offered it");
        assert_eq!(gate.leaderless_for(now), Duration::ZERO);
    }
}
