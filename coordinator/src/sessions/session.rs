//! One agent's session: the messages that can be sent to it, and the answers that it still owes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::model::ids::{AgentId, Generation, IntentSeq, RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::StallKind;
use mesh_proto::v1;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use v1::to_agent::Message;

/// Messages that an agent may leave unread before its session is closed: it gets a pong a second and a few offers.
pub const OUTBOUND_MAX: usize = 256;
/// An agent that was seen within this time is alive: it sends a message every second.
const LIVENESS_WINDOW: Duration = Duration::from_millis(2_500);
/// Maximum number of outstanding answers of each kind from one agent.
const PENDING_MAX: usize = 256;
/// Maximum number of outstanding diagnostics requests for one agent. Each makes hundreds of reads at the provider.
const DIAGNOSTICS_MAX: usize = 4;
/// An agent abandons a diagnostics request after 40 s. Until then the request occupies it, even if the caller has left.
const DIAGNOSTICS_TIMEOUT: Duration = Duration::from_secs(60);

pub type Outbound = mpsc::Sender<Result<v1::ToAgent, Status>>;

pub struct Session {
    pub agent: AgentId,
    pub region: RegionId,
    pub version: String,
    /// The coordinator that forwards this session, if any.
    pub via: Option<String>,
    pub listeners: Listeners,
    /// A random id that changes with each start of the agent. 0 if the agent reported no id.
    process: u64,
    outbound: Outbound,
    ended: CancellationToken,
    state: Mutex<State>,
}

/// The kinds of external queries that an agent answers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Listeners {
    pub dns: bool,
    pub health_checks: bool,
}

/// Intents that make no progress, and when each stalled.
pub type Stalls = BTreeMap<(ServiceId, IntentSeq), StalledIntent>;

#[derive(Clone, Debug)]
pub struct StalledIntent {
    pub kind: StallKind,
    pub reason: String,
    pub since: Instant,
}

/// A diagnostics request that the agent has not answered yet.
struct PendingDiagnostics {
    report: oneshot::Sender<v1::DiagnosticsReport>,
    requested_at: Instant,
    by_viewer: bool,
}

struct State {
    last_seen: Instant,
    /// When permission was last given: the agent may start mutating calls until `PERMIT_FOR` after it.
    last_pong: Option<Instant>,
    /// Why the session ended.
    end_reason: Option<&'static str>,
    offered: BTreeSet<(ServiceId, IntentSeq)>,
    withdrawn: BTreeSet<(ServiceId, IntentSeq)>,
    /// `None` until the agent reports its stalls; until then the report of an earlier session may still be valid.
    stalls: Option<Stalls>,
    /// When the agent's certificate expires, if its renewal is overdue.
    overdue_expiry: Option<Timestamp>,
    /// The names that the agent was last instructed to answer for.
    served: Option<v1::ServedNames>,
    /// The agent was sent `PingNow` and has not been sent a pong since.
    is_ping_requested: bool,
    /// The revoked write leases that were already reported to the agent.
    announced: BTreeSet<(ServiceId, Generation)>,
    halts: BTreeMap<RunId, Vec<oneshot::Sender<()>>>,
    checks: BTreeMap<u64, oneshot::Sender<v1::CheckReport>>,
    diagnostics: BTreeMap<u64, PendingDiagnostics>,
    /// Number of the next check or diagnostics request.
    next_check: u64,
}

impl State {
    fn served_if_changed(&mut self, served: &v1::ServedNames) -> Option<v1::ServedNames> {
        let is_new = self.served.as_ref() != Some(served);
        is_new.then(|| self.served.insert(served.clone()).clone())
    }
}

impl Session {
    pub fn new(agent: AgentId, region: RegionId, version: String, outbound: Outbound) -> Self {
        let state = State {
            last_seen: Instant::now(),
            last_pong: None,
            end_reason: None,
            offered: BTreeSet::new(),
            withdrawn: BTreeSet::new(),
            stalls: None,
            overdue_expiry: None,
            served: None,
            is_ping_requested: false,
            announced: BTreeSet::new(),
            halts: BTreeMap::new(),
            checks: BTreeMap::new(),
            diagnostics: BTreeMap::new(),
            next_check: 1,
        };
        Self {
            agent,
            region,
            version,
            via: None,
            listeners: Listeners::default(),
            process: 0,
            outbound,
            ended: CancellationToken::new(),
            state: Mutex::new(state),
        }
    }

    #[must_use]
    pub fn forwarded_by(mut self, via: Option<String>) -> Self {
        self.via = via;
        self
    }

    #[must_use]
    pub fn with_process(mut self, process: u64) -> Self {
        self.process = process;
        self
    }

    #[must_use]
    pub fn with_listeners(mut self, listeners: Listeners) -> Self {
        self.listeners = listeners;
        self
    }

    /// Whether this session belongs to a different process than `newer`, and that process is still alive: the session
    /// has not ended and was seen recently.
    pub fn is_other_live_process(&self, newer: &Self) -> bool {
        let has_ids = self.process != 0 && newer.process != 0;
        has_ids && self.process != newer.process && !self.has_ended() && self.last_seen().elapsed() < LIVENESS_WINDOW
    }

    /// Queues a message. An agent that leaves too many unread loses its session; the sender never blocks.
    pub fn send(&self, message: Message) -> bool {
        let sent = self.outbound.try_send(Ok(v1::ToAgent { message: Some(message) })).is_ok();
        if !sent {
            self.end("the agent does not read its messages");
        }
        sent
    }

    /// Sends the final status of an ended session, if the queue has room.
    pub fn send_last(&self, status: Status) {
        // A full queue means a dead or stuck reader: it sees the stream end instead.
        let _ = self.outbound.try_send(Err(status));
    }

    /// Ends the session. Callers that wait for a check or a diagnostics request from it fail at once.
    pub fn end(&self, reason: &'static str) {
        {
            let mut state = self.lock();
            state.end_reason.get_or_insert(reason);
            state.checks.clear();
            state.diagnostics.clear();
        }
        self.ended.cancel();
    }

    pub fn has_ended(&self) -> bool {
        self.lock().end_reason.is_some()
    }

    pub async fn ended(&self) -> &'static str {
        self.ended.cancelled().await;
        self.lock().end_reason.unwrap_or("ended")
    }

    /// Records that the agent was seen. Returns false if it was silent for `silence_max`, so that its intents may
    /// already be finished. It then needs a new session, in which it is offered the intents that are still open.
    pub fn record_activity(&self, silence_max: Duration) -> bool {
        let mut state = self.lock();
        if state.end_reason.is_some() || state.last_seen.elapsed() >= silence_max {
            return false;
        }
        state.last_seen = Instant::now();
        true
    }

    /// Ends the session if the agent has been silent for `silence_max`; its later messages are ignored and its pings
    /// get no answer. Returns false if the agent was seen in time.
    pub fn end_if_silent(&self, silence_max: Duration) -> bool {
        let silent = self.lock().last_seen.elapsed() >= silence_max;
        if silent {
            self.end("the agent was silent for too long");
        }
        silent
    }

    pub fn last_seen(&self) -> Instant {
        self.lock().last_seen
    }

    /// Records that a pong is about to be sent. Call this before reading the state for the pong, so that a pause
    /// committed later sees the time of this permission.
    pub fn record_pong(&self) {
        let mut state = self.lock();
        state.last_pong = Some(Instant::now());
        state.is_ping_requested = false;
    }

    /// Asks the agent for a ping, at most once between two pongs: the agent remembers few pings, and a burst of changes
    /// must not push out the one whose pong is on its way.
    pub fn request_ping(&self) {
        let was_requested = std::mem::replace(&mut self.lock().is_ping_requested, true);
        if !was_requested {
            self.send(Message::PingNow(v1::PingNow {}));
        }
    }

    /// Like [`Session::request_ping`], but sends nothing, because the agent will ping without being asked.
    pub fn expect_ping(&self) {
        self.lock().is_ping_requested = true;
    }

    pub fn is_ping_requested(&self) -> bool {
        self.lock().is_ping_requested
    }

    pub fn pong(
        &self,
        nonce: u64,
        paused_runs: &[String],
        leases: Vec<v1::LeaseUpdate>,
        routing: Vec<v1::RoutingUpdate>,
        served: &v1::ServedNames,
        orders_ruled_out: bool,
    ) {
        let served = self.lock().served_if_changed(served);
        self.send(Message::Pong(v1::Pong {
            nonce,
            paused_runs: paused_runs.to_vec(),
            leases,
            routing,
            served,
            orders_ruled_out,
        }));
    }

    pub fn last_pong(&self) -> Option<Instant> {
        self.lock().last_pong
    }

    /// Returns true on the first call for an intent. Forgets intents that are not in `open`.
    pub fn mark_offered(&self, intent: &(ServiceId, IntentSeq), open: &BTreeSet<(ServiceId, IntentSeq)>) -> bool {
        let mut state = self.lock();
        state.offered.retain(|offered| open.contains(offered));
        state.offered.insert(intent.clone())
    }

    /// Returns true on the first call for an intent. Forgets intents that are not in `open`.
    pub fn mark_withdrawn(&self, intent: &(ServiceId, IntentSeq), open: &BTreeSet<(ServiceId, IntentSeq)>) -> bool {
        let mut state = self.lock();
        state.withdrawn.retain(|withdrawn| open.contains(withdrawn));
        state.withdrawn.insert(intent.clone())
    }

    pub fn set_overdue_expiry(&self, until: Option<Timestamp>) {
        self.lock().overdue_expiry = until;
    }

    /// When the agent's certificate expires, if its last ping reported that the renewal is overdue.
    pub fn overdue_expiry(&self) -> Option<Timestamp> {
        self.lock().overdue_expiry
    }

    /// Stores the agent's stalls. Returns true if the set of stalled intents or the kind of a stall has changed.
    pub fn record_stalls(&self, stalls: Stalls) -> bool {
        let kinds =
            |stalls: &Stalls| stalls.iter().map(|(intent, stall)| (intent.clone(), stall.kind)).collect::<Vec<_>>();
        let mut state = self.lock();
        let changed = state.stalls.as_ref().map(kinds) != Some(kinds(&stalls));
        state.stalls = Some(stalls);
        changed
    }

    pub fn stalls(&self) -> Option<Stalls> {
        self.lock().stalls.clone()
    }

    /// Returns the entries of `ended` that were not yet reported in this session, and marks them as reported.
    pub fn mark_announced(&self, ended: &BTreeSet<(ServiceId, Generation)>) -> Vec<(ServiceId, Generation)> {
        let mut state = self.lock();
        state.announced.retain(|announced| ended.contains(announced));
        ended.iter().filter(|revocation| state.announced.insert((*revocation).clone())).cloned().collect()
    }

    /// Asks the agent to start no mutating call of `run` any more; resolves with its acknowledgement.
    pub fn halt(&self, run: &RunId) -> oneshot::Receiver<()> {
        let (acknowledge, acknowledged) = oneshot::channel();
        {
            let mut state = self.lock();
            state.halts.retain(|_, waiting| {
                waiting.retain(|waiter| !waiter.is_closed());
                !waiting.is_empty()
            });
            if state.halts.len() < PENDING_MAX {
                state.halts.entry(run.clone()).or_default().push(acknowledge);
            }
        }
        self.send(Message::Halt(v1::Halt { run: run.to_string() }));
        acknowledged
    }

    pub fn handle_halt_ack(&self, run: &RunId) {
        let waiting = self.lock().halts.remove(run);
        for waiter in waiting.into_iter().flatten() {
            // Sending fails only if the caller has stopped waiting.
            let _ = waiter.send(());
        }
    }

    /// Has the agent evaluate a job's precondition, read-only.
    pub fn check(&self, job: v1::Job) -> oneshot::Receiver<v1::CheckReport> {
        let (report, receiver) = oneshot::channel();
        let id = {
            let mut state = self.lock();
            state.checks.retain(|_, waiting| !waiting.is_closed());
            let id = state.next_check;
            state.next_check = id.wrapping_add(1);
            if state.checks.len() >= PENDING_MAX || state.end_reason.is_some() {
                return receiver;
            }
            state.checks.insert(id, report);
            id
        };
        self.send(Message::Check(v1::CheckRequest { id, job: Some(job) }));
        receiver
    }

    pub fn handle_check_report(&self, report: v1::CheckReport) {
        let waiting = self.lock().checks.remove(&report.id);
        if let Some(waiting) = waiting {
            // Sending fails only if the caller has stopped waiting.
            let _ = waiting.send(report);
        }
    }

    /// Requests read-only diagnostics from the agent, unless [`DIAGNOSTICS_MAX`] requests are outstanding. All viewers
    /// together get one at a time, which leaves the agent's second slot to the other roles.
    pub fn diagnose(&self, request: v1::DiagnosticsQuery, by_viewer: bool) -> oneshot::Receiver<v1::DiagnosticsReport> {
        let (report, receiver) = oneshot::channel();
        let id = {
            let mut state = self.lock();
            state.diagnostics.retain(|_, pending| pending.requested_at.elapsed() < DIAGNOSTICS_TIMEOUT);
            let is_taken = by_viewer && state.diagnostics.values().any(|pending| pending.by_viewer);
            if is_taken || state.diagnostics.len() >= DIAGNOSTICS_MAX || state.end_reason.is_some() {
                return receiver;
            }
            let id = state.next_check;
            state.next_check = id.wrapping_add(1);
            state.diagnostics.insert(id, PendingDiagnostics { report, requested_at: Instant::now(), by_viewer });
            id
        };
        self.send(Message::Diagnostics(v1::DiagnosticsRequest { id, query: Some(request) }));
        receiver
    }

    pub fn handle_diagnostics_report(&self, report: v1::DiagnosticsReport) {
        let waiting = self.lock().diagnostics.remove(&report.id).map(|pending| pending.report);
        if let Some(waiting) = waiting {
            // Sending fails only if the caller has stopped waiting.
            let _ = waiting.send(report);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(capacity: usize) -> (Session, mpsc::Receiver<Result<v1::ToAgent, Status>>) {
        let (outbound, inbound) = mpsc::channel(capacity);
        let name = |text: &str| text.parse().expect("a name");
        (Session::new(name("use1-a"), "us-east-1".parse().expect("a region"), "1".to_owned(), outbound), inbound)
    }

    #[tokio::test]
    async fn an_agent_that_does_not_read_loses_its_session() {
        let (session, _inbound) = session(1);
        assert!(session.send(Message::Halt(v1::Halt::default())));
        assert!(!session.send(Message::Halt(v1::Halt::default())), "a full queue must not be waited for");
        assert_eq!(session.ended().await, "the agent does not read its messages");
    }

    #[test]
    fn an_agent_that_timed_out_needs_a_new_session() {
        let (session, _inbound) = session(8);
        let long = Duration::from_secs(3600);
        assert!(session.record_activity(long));
        assert!(!session.end_if_silent(long), "it was seen a moment ago");
        assert!(!session.record_activity(Duration::ZERO), "its intents may be closed");
        assert!(session.end_if_silent(Duration::ZERO));
        assert!(!session.record_activity(long), "the session is over");
    }

    #[tokio::test]
    async fn viewers_share_one_diagnostics_slot_even_after_they_disconnect() {
        let (session, mut inbound) = session(8);
        for _ in 0..300 {
            drop(session.diagnose(v1::DiagnosticsQuery::default(), true));
        }
        assert_eq!(inbound.len(), 1);
        let _admin_request = session.diagnose(v1::DiagnosticsQuery::default(), false);
        assert_eq!(inbound.len(), 2, "an admin does not wait for viewers");
        let first = inbound.recv().await.and_then(|sent| sent.ok()?.message);
        let Some(Message::Diagnostics(request)) = first else { panic!("a diagnostics request: {first:?}") };
        session.handle_diagnostics_report(v1::DiagnosticsReport { id: request.id, result: None });
        drop(session.diagnose(v1::DiagnosticsQuery::default(), true));
        assert_eq!(inbound.len(), 2, "the answer frees the viewers' turn");
    }

    #[tokio::test]
    async fn pending_requests_fail_when_the_session_ends() {
        let (session, _inbound) = session(8);
        let (check, pending) =
            (session.check(v1::Job::default()), session.diagnose(v1::DiagnosticsQuery::default(), false));
        session.end("it moved");
        assert!(check.await.is_err() && pending.await.is_err());
        assert!(
            session.diagnose(v1::DiagnosticsQuery::default(), false).await.is_err(),
            "nobody is asked after the end"
        );
        assert!(session.check(v1::Job::default()).await.is_err(), "nobody is asked after the end");
    }

    #[test]
    fn at_most_one_ping_is_requested_between_two_pongs() {
        let (session, inbound) = session(8);
        session.request_ping();
        session.request_ping();
        assert_eq!(inbound.len(), 1);
        session.record_pong();
        session.request_ping();
        assert_eq!(inbound.len(), 2);
    }

    #[test]
    fn an_intent_is_offered_once_a_session() {
        let (session, _inbound) = session(8);
        let intent = ("shop".parse().expect("a service"), IntentSeq(3));
        let open = BTreeSet::from([intent.clone()]);
        assert!(session.mark_offered(&intent, &open));
        assert!(!session.mark_offered(&intent, &open));
    }

    #[tokio::test]
    async fn a_halt_is_acknowledged_by_its_own_run_only() {
        let (session, _inbound) = session(8);
        let (run, other): (RunId, RunId) = ("shop-g1".parse().expect("a run"), "shop-g2".parse().expect("a run"));
        let mut acknowledged = session.halt(&run);
        session.handle_halt_ack(&other);
        assert!(acknowledged.try_recv().is_err());
        session.handle_halt_ack(&run);
        assert!(acknowledged.await.is_ok());
    }
}
