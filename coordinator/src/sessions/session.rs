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
/// An agent that was heard within this time is alive: it sends a message every second.
const LIVES_WITHIN: Duration = Duration::from_millis(2_500);
/// Maximum number of outstanding answers of each kind from one agent.
const AWAITED_MAX: usize = 256;
/// Maximum number of outstanding surveys for one agent. Each makes hundreds of reads at the provider.
const SURVEYS_MAX: usize = 4;
/// An agent gives up a survey after 40 s. Until then the survey occupies it, even if the caller has left.
const SURVEY_OCCUPIES_MAX: Duration = Duration::from_secs(60);

pub type Outbound = mpsc::Sender<Result<v1::ToAgent, Status>>;

pub struct Session {
    pub agent: AgentId,
    pub region: RegionId,
    pub version: String,
    /// The coordinator that passes this session on, if any.
    pub via: Option<String>,
    pub listens: Listens,
    /// A random id that changes with each start of the agent. 0 if the agent reported no id.
    process: u64,
    outbound: Outbound,
    ended: CancellationToken,
    state: Mutex<State>,
}

/// The kinds of external queries that an agent answers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Listens {
    pub names: bool,
    pub health_checks: bool,
}

/// Intents that make no progress, and when each stalled.
pub type Stalls = BTreeMap<(ServiceId, IntentSeq), Stalled>;

#[derive(Clone, Debug)]
pub struct Stalled {
    pub kind: StallKind,
    pub reason: String,
    pub since: Instant,
}

/// A survey that the agent has not answered yet.
struct Survey {
    report: oneshot::Sender<v1::SurveyReport>,
    asked: Instant,
    by_viewer: bool,
}

struct State {
    heard: Instant,
    /// When permission was last given: the agent may start mutating calls until `PERMIT_FOR` after it.
    ponged: Option<Instant>,
    /// Why the session ended.
    ending: Option<&'static str>,
    offered: BTreeSet<(ServiceId, IntentSeq)>,
    withdrawn: BTreeSet<(ServiceId, IntentSeq)>,
    /// `None` until the agent reports its stalls; until then the report of an earlier session may still be valid.
    stalls: Option<Stalls>,
    /// When the agent's certificate expires, if its renewal is overdue.
    overdue_until: Option<Timestamp>,
    /// The names that the agent was last instructed to answer for.
    served: Option<v1::ServedNames>,
    /// The agent was sent `PingNow` and has not been sent a pong since.
    is_nudged: bool,
    /// The ended write rights that were already reported to the agent.
    announced: BTreeSet<(ServiceId, Generation)>,
    halts: BTreeMap<RunId, Vec<oneshot::Sender<()>>>,
    checks: BTreeMap<u64, oneshot::Sender<v1::CheckReport>>,
    surveys: BTreeMap<u64, Survey>,
    /// Number of the next check or survey.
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
            heard: Instant::now(),
            ponged: None,
            ending: None,
            offered: BTreeSet::new(),
            withdrawn: BTreeSet::new(),
            stalls: None,
            overdue_until: None,
            served: None,
            is_nudged: false,
            announced: BTreeSet::new(),
            halts: BTreeMap::new(),
            checks: BTreeMap::new(),
            surveys: BTreeMap::new(),
            next_check: 1,
        };
        Self {
            agent,
            region,
            version,
            via: None,
            listens: Listens::default(),
            process: 0,
            outbound,
            ended: CancellationToken::new(),
            state: Mutex::new(state),
        }
    }

    #[must_use]
    pub fn passed_on_by(mut self, via: Option<String>) -> Self {
        self.via = via;
        self
    }

    #[must_use]
    pub fn of_process(mut self, process: u64) -> Self {
        self.process = process;
        self
    }

    #[must_use]
    pub fn listening(mut self, listens: Listens) -> Self {
        self.listens = listens;
        self
    }

    /// Whether this session belongs to a different process than `newer`, and that process is still alive: the session
    /// has not ended and was heard recently.
    pub fn is_of_another(&self, newer: &Self) -> bool {
        let known = self.process != 0 && newer.process != 0;
        known && self.process != newer.process && !self.has_ended() && self.heard().elapsed() < LIVES_WITHIN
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

    /// Ends the session. Callers that wait for a check or a survey from it fail at once.
    pub fn end(&self, reason: &'static str) {
        {
            let mut state = self.lock();
            state.ending.get_or_insert(reason);
            state.checks.clear();
            state.surveys.clear();
        }
        self.ended.cancel();
    }

    pub fn has_ended(&self) -> bool {
        self.lock().ending.is_some()
    }

    pub async fn ended(&self) -> &'static str {
        self.ended.cancelled().await;
        self.lock().ending.unwrap_or("ended")
    }

    /// Records that the agent was heard. Returns false if it was silent for `silence_max`, so that its intents may
    /// already be closed. It then needs a new session, in which it is offered the intents that are still open.
    pub fn note_heard(&self, silence_max: Duration) -> bool {
        let mut state = self.lock();
        if state.ending.is_some() || state.heard.elapsed() >= silence_max {
            return false;
        }
        state.heard = Instant::now();
        true
    }

    /// Ends the session if the agent has been silent for `silence_max`; its later messages are ignored and its pings
    /// get no answer. Returns false if the agent was heard in time.
    pub fn end_if_silent(&self, silence_max: Duration) -> bool {
        let silent = self.lock().heard.elapsed() >= silence_max;
        if silent {
            self.end("the agent was silent for too long");
        }
        silent
    }

    pub fn heard(&self) -> Instant {
        self.lock().heard
    }

    /// Records that a pong is about to be sent. Call this before reading the state for the pong, so that a pause
    /// committed later sees the time of this permission.
    pub fn note_permission(&self) {
        let mut state = self.lock();
        state.ponged = Some(Instant::now());
        state.is_nudged = false;
    }

    /// Asks the agent for a ping, at most once between two pongs: the agent remembers few pings, and a burst of changes
    /// must not push out the one whose pong is on its way.
    pub fn nudge(&self) {
        let was_nudged = std::mem::replace(&mut self.lock().is_nudged, true);
        if !was_nudged {
            self.send(Message::PingNow(v1::PingNow {}));
        }
    }

    /// Like [`Session::nudge`], but sends nothing, because the agent will ping without being asked.
    pub fn expect_ping(&self) {
        self.lock().is_nudged = true;
    }

    pub fn is_nudged(&self) -> bool {
        self.lock().is_nudged
    }

    pub fn pong(
        &self,
        nonce: u64,
        paused_runs: &[String],
        leases: Vec<v1::LeaseNews>,
        steered: Vec<v1::Steered>,
        served: &v1::ServedNames,
        orders_ruled_out: bool,
    ) {
        let served = self.lock().served_if_changed(served);
        self.send(Message::Pong(v1::Pong {
            nonce,
            paused_runs: paused_runs.to_vec(),
            leases,
            steered,
            served,
            orders_ruled_out,
        }));
    }

    pub fn ponged(&self) -> Option<Instant> {
        self.lock().ponged
    }

    /// Returns true on the first call for an intent. Forgets intents that are not in `open`.
    pub fn first_offer(&self, intent: &(ServiceId, IntentSeq), open: &BTreeSet<(ServiceId, IntentSeq)>) -> bool {
        let mut state = self.lock();
        state.offered.retain(|offered| open.contains(offered));
        state.offered.insert(intent.clone())
    }

    /// Returns true on the first call for an intent. Forgets intents that are not in `open`.
    pub fn first_withdrawal(&self, intent: &(ServiceId, IntentSeq), open: &BTreeSet<(ServiceId, IntentSeq)>) -> bool {
        let mut state = self.lock();
        state.withdrawn.retain(|withdrawn| open.contains(withdrawn));
        state.withdrawn.insert(intent.clone())
    }

    pub fn note_overdue_until(&self, until: Option<Timestamp>) {
        self.lock().overdue_until = until;
    }

    /// When the agent's certificate ends, if its last ping said that the renewal is overdue.
    pub fn overdue_until(&self) -> Option<Timestamp> {
        self.lock().overdue_until
    }

    /// Stores the agent's stalls. Returns true if the set of stalled intents or the kind of a stall has changed.
    pub fn note_stalls(&self, stalls: Stalls) -> bool {
        let kinds = |stalls: &Stalls| stalls.iter().map(|(intent, one)| (intent.clone(), one.kind)).collect::<Vec<_>>();
        let mut state = self.lock();
        let news = state.stalls.as_ref().map(kinds) != Some(kinds(&stalls));
        state.stalls = Some(stalls);
        news
    }

    pub fn stalls(&self) -> Option<Stalls> {
        self.lock().stalls.clone()
    }

    /// Returns the entries of `ended` that were not yet reported in this session, and marks them as reported.
    pub fn mark_announced(&self, ended: &BTreeSet<(ServiceId, Generation)>) -> Vec<(ServiceId, Generation)> {
        let mut state = self.lock();
        state.announced.retain(|announced| ended.contains(announced));
        ended.iter().filter(|one| state.announced.insert((*one).clone())).cloned().collect()
    }

    /// Asks the agent to start no mutating call of `run` any more; resolves with its acknowledgement.
    pub fn halt(&self, run: &RunId) -> oneshot::Receiver<()> {
        let (acknowledge, acknowledged) = oneshot::channel();
        {
            let mut state = self.lock();
            state.halts.retain(|_, waiting| {
                waiting.retain(|one| !one.is_closed());
                !waiting.is_empty()
            });
            if state.halts.len() < AWAITED_MAX {
                state.halts.entry(run.clone()).or_default().push(acknowledge);
            }
        }
        self.send(Message::Halt(v1::Halt { run: run.to_string() }));
        acknowledged
    }

    pub fn note_halted(&self, run: &RunId) {
        let waiting = self.lock().halts.remove(run);
        for one in waiting.into_iter().flatten() {
            // Sending fails only if the caller has stopped waiting.
            let _ = one.send(());
        }
    }

    /// Has the agent evaluate a job's precondition, read-only.
    pub fn check(&self, job: v1::Job) -> oneshot::Receiver<v1::CheckReport> {
        let (report, reported) = oneshot::channel();
        let id = {
            let mut state = self.lock();
            state.checks.retain(|_, waiting| !waiting.is_closed());
            let id = state.next_check;
            state.next_check = id.wrapping_add(1);
            if state.checks.len() >= AWAITED_MAX || state.ending.is_some() {
                return reported;
            }
            state.checks.insert(id, report);
            id
        };
        self.send(Message::Check(v1::CheckRequest { id, job: Some(job) }));
        reported
    }

    pub fn note_checked(&self, report: v1::CheckReport) {
        let waiting = self.lock().checks.remove(&report.id);
        if let Some(waiting) = waiting {
            // Sending fails only if the caller has stopped waiting.
            let _ = waiting.send(report);
        }
    }

    /// Asks the agent for a read-only survey. If [`SURVEYS_MAX`] surveys are outstanding, the request is not sent.
    /// All viewers together get one at a time, which leaves the agent's second turn to the other roles.
    pub fn survey(&self, question: v1::SurveyQuestion, by_viewer: bool) -> oneshot::Receiver<v1::SurveyReport> {
        let (report, reported) = oneshot::channel();
        let id = {
            let mut state = self.lock();
            state.surveys.retain(|_, survey| survey.asked.elapsed() < SURVEY_OCCUPIES_MAX);
            let is_taken = by_viewer && state.surveys.values().any(|survey| survey.by_viewer);
            if is_taken || state.surveys.len() >= SURVEYS_MAX || state.ending.is_some() {
                return reported;
            }
            let id = state.next_check;
            state.next_check = id.wrapping_add(1);
            state.surveys.insert(id, Survey { report, asked: Instant::now(), by_viewer });
            id
        };
        self.send(Message::Survey(v1::SurveyDemand { id, question: Some(question) }));
        reported
    }

    pub fn note_surveyed(&self, report: v1::SurveyReport) {
        let waiting = self.lock().surveys.remove(&report.id).map(|survey| survey.report);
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

    fn session(room: usize) -> (Session, mpsc::Receiver<Result<v1::ToAgent, Status>>) {
        let (outbound, inbound) = mpsc::channel(room);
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
    fn an_agent_that_was_silent_for_too_long_is_heard_in_a_new_session_only() {
        let (session, _inbound) = session(8);
        let long = Duration::from_secs(3600);
        assert!(session.note_heard(long));
        assert!(!session.end_if_silent(long), "it was heard a moment ago");
        assert!(!session.note_heard(Duration::ZERO), "its intents may be closed");
        assert!(session.end_if_silent(Duration::ZERO));
        assert!(!session.note_heard(long), "the session is over");
    }

    #[tokio::test]
    async fn viewers_occupy_an_agent_with_one_survey_at_most_also_if_they_leave() {
        let (session, mut inbound) = session(8);
        for _ in 0..300 {
            drop(session.survey(v1::SurveyQuestion::default(), true));
        }
        assert_eq!(inbound.len(), 1);
        let _of_admin = session.survey(v1::SurveyQuestion::default(), false);
        assert_eq!(inbound.len(), 2, "an admin does not wait for viewers");
        let first = inbound.recv().await.and_then(|sent| sent.ok()?.message);
        let Some(Message::Survey(demand)) = first else { panic!("a survey: {first:?}") };
        session.note_surveyed(v1::SurveyReport { id: demand.id, result: None });
        drop(session.survey(v1::SurveyQuestion::default(), true));
        assert_eq!(inbound.len(), 2, "the answer frees the viewers' turn");
    }

    #[tokio::test]
    async fn who_awaits_a_look_learns_that_the_session_has_ended() {
        let (session, _inbound) = session(8);
        let (check, survey) = (session.check(v1::Job::default()), session.survey(v1::SurveyQuestion::default(), false));
        session.end("it moved");
        assert!(check.await.is_err() && survey.await.is_err());
        assert!(session.survey(v1::SurveyQuestion::default(), false).await.is_err(), "nobody is asked after the end");
        assert!(session.check(v1::Job::default()).await.is_err(), "nobody is asked after the end");
    }

    #[test]
    fn an_agent_is_asked_for_one_ping_between_two_pongs() {
        let (session, inbound) = session(8);
        session.nudge();
        session.nudge();
        assert_eq!(inbound.len(), 1);
        session.note_permission();
        session.nudge();
        assert_eq!(inbound.len(), 2);
    }

    #[test]
    fn an_intent_is_offered_once_a_session() {
        let (session, _inbound) = session(8);
        let intent = ("maip".parse().expect("a service"), IntentSeq(3));
        let open = BTreeSet::from([intent.clone()]);
        assert!(session.first_offer(&intent, &open));
        assert!(!session.first_offer(&intent, &open));
    }

    #[tokio::test]
    async fn a_halt_is_acknowledged_by_its_own_run_only() {
        let (session, _inbound) = session(8);
        let (one, other): (RunId, RunId) = ("maip-g1".parse().expect("a run"), "maip-g2".parse().expect("a run"));
        let mut acknowledged = session.halt(&one);
        session.note_halted(&other);
        assert!(acknowledged.try_recv().is_err());
        session.note_halted(&one);
        assert!(acknowledged.await.is_ok());
    }
}
