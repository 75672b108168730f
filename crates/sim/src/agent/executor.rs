//! The shell around the core's gate, journal and executor, like `agent/src/executor` in production. Disk writes,
//! observations, calls and sleeps are events.

use std::time::Duration;

use mesh_core::agent::execute::{NextAction, POLL_MIN};
use mesh_core::agent::executor::{CallConditions, IntentExecutor, OfferResult};
use mesh_core::agent::gate::CallId;
use mesh_core::agent::journal::{self, IntentId, JournalEntry};
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::lease::ClockReading;
use mesh_core::model::ids::{IntentSeq, RunId};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::run::{Outcome, OutcomeResult};

use crate::config::is_stateless;
use crate::event::{AgentMessage, Call, DiskWrite, Event, OutcomeReport};
use crate::fault::CrashPoint;
use crate::plant::Bug;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

/// The outcome of a call is unknown after this long without an answer.
const CALL_DEADLINE: Duration = Duration::from_secs(5);
const OBSERVE_DEADLINE: Micros = 5 * SECOND;
/// The latency of a provider's error response.
const ERROR_LATENCY: Micros = 50 * MILLI;
const REPORT_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// A statement names the time of the server's clock after which it does nothing.
const STATEMENT_LIFETIME: Micros = 2 * SECOND;
/// How long a signed request stays valid.
const SIGNATURE_LIFETIME: Micros = 300 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Accepting,
    Observing,
    Waiting,
    Starting,
    Calling,
    Ending,
}

/// The task of one intent.
pub struct Task {
    stage: Stage,
    /// None until the journal has the intent.
    work: Option<IntentExecutor>,
    call: Option<CallId>,
    calls: u32,
    reported: Option<ClockReading>,
}

impl Task {
    const fn new(stage: Stage) -> Self {
        Self { stage, work: None, call: None, calls: 0, reported: None }
    }

    /// Of its last call.
    pub const fn call_number(&self) -> u32 {
        self.calls
    }
}

fn deadline(lease: Duration) -> Duration {
    CALL_DEADLINE.min(lease / 2)
}

impl World {
    fn lease(&self) -> Duration {
        Duration::from_secs(self.lease_s())
    }

    fn permits(&self, agent: usize, job: &Job) -> bool {
        let (state, now) = (&self.agents[agent], self.stamp(agent));
        let at_gate = if self.bug(Bug::PermitTooLong) { earlier(now, Duration::from_secs(55)) } else { now };
        let has_lease = || state.holder.permits_call(job.token.generation, deadline(self.lease()), now).is_ok();
        self.bug(Bug::CallWithoutPermission)
            || state.gate.permits(job, at_gate)
                && (!self.needs_lease(job) || self.bug(Bug::RightUnasked) || has_lease())
    }

    fn needs_lease(&self, job: &Job) -> bool {
        job.action.enables_writes() && self.config.is_leased()
    }

    /// The intent's entry, and its current state in the gate and the journal.
    fn check(&self, agent: usize, seq: IntentSeq) -> Option<(JournalEntry, CallConditions)> {
        let state = &self.agents[agent];
        let (entry, work) = (state.disk.entry(seq)?, state.tasks.get(&seq)?.work.as_ref()?);
        let stale = work.is_stale(entry, &state.disk.state) && !self.bug(Bug::StaleGoesOn);
        Some((entry.clone(), CallConditions { permitted: self.permits(agent, &entry.job), stale }))
    }

    fn task(&mut self, agent: usize, seq: IntentSeq) -> &mut Task {
        self.agents[agent].tasks.get_mut(&seq).expect("the intent has a task")
    }

    fn work_mut(&mut self, agent: usize, seq: IntentSeq) -> &mut IntentExecutor {
        self.task(agent, seq).work.as_mut().expect("the journal has the intent")
    }

    /// Is this event for a task of the present process, and does the task wait for it?
    fn is_at(&self, agent: usize, epoch: u32, seq: IntentSeq, stage: Stage) -> bool {
        let state = &self.agents[agent];
        state.epoch == epoch && state.tasks.get(&seq).is_some_and(|task| task.stage == stage)
    }

    fn journal(&mut self, agent: usize, seq: IntentSeq, event: journal::JournalEvent) {
        let at = self.stamp(agent).unix();
        self.write(agent, DiskWrite::Work(seq, journal::JournalRecord { at, event }));
    }

    pub fn handle_offer(&mut self, agent: usize, mut job: Job) {
        if self.bug(Bug::WrongServer) {
            retarget_to_wrong_server(&mut job.action);
        }
        let (seq, now) = (job.token.intent, self.stamp(agent));
        let state = &mut self.agents[agent];
        let conn = state.conn.as_ref().expect("an offer comes in a session").conn;
        let offered =
            OfferResult::precheck(&job, &state.disk.state, &self.names.regions[state.region]).unwrap_or_else(|| {
                state.mesh_time.record_offer(&job, now);
                state.gate.record_offer(IntentId::from(&job));
                // The other services have no leases.
                if job.action.mutates() && !is_stateless(&job.service) {
                    state.holder.revoke(job.token.generation);
                }
                OfferResult::admit(
                    &job,
                    state.tasks.contains_key(&seq),
                    state.tasks.len(),
                    state.disk.state.entries().count(),
                )
            });
        if job.action.enables_writes() && matches!(offered, OfferResult::Accepted | OfferResult::InProgress) {
            self.ping(agent, conn);
        }
        match offered {
            OfferResult::Acknowledged => {}
            OfferResult::Finished(_) => self.report_outcomes(agent, true),
            OfferResult::Refused(refused) => self.send_to_node(conn, report(&job, refused.outcome)),
            OfferResult::InProgress => self.wake_tasks(agent),
            OfferResult::Accepted => {
                self.agents[agent].tasks.insert(seq, Task::new(Stage::Accepting));
                self.journal(agent, seq, journal::JournalEvent::Accepted(Box::new(job)));
            }
        }
    }

    /// After a restart, from the journal.
    pub fn resume_work(&mut self, agent: usize) {
        let unfinished = self.agents[agent].disk.state.entries().filter(|(_, entry)| entry.outcome.is_none());
        for seq in unfinished.map(|(intent, _)| intent.seq).collect::<Vec<_>>() {
            self.begin_work(agent, seq);
            self.schedule_work(agent, seq, MILLI);
        }
    }

    fn begin_work(&mut self, agent: usize, seq: IntentSeq) {
        let entry = self.agents[agent].disk.entry(seq).expect("the journal has the intent");
        let work = Some(IntentExecutor::new(entry.job.clone(), entry, self.stamp(agent)));
        let task = Task { work, calls: entry.progress.calls, ..Task::new(Stage::Waiting) };
        self.agents[agent].tasks.insert(seq, task);
    }

    fn wait(&mut self, agent: usize, seq: IntentSeq, pause: Duration) {
        self.task(agent, seq).stage = Stage::Waiting;
        self.schedule_work(agent, seq, u64::try_from(pause.as_micros()).unwrap_or(SECOND));
    }

    fn schedule_work(&mut self, agent: usize, seq: IntentSeq, delay: Micros) {
        let epoch = self.agents[agent].epoch;
        self.after(delay.max(1), Event::Work { agent, epoch, seq });
    }

    /// Permission may have come.
    pub fn wake_tasks(&mut self, agent: usize) {
        let waiting = self.agents[agent].tasks.iter().filter(|(_, work)| work.stage == Stage::Waiting);
        let waiting: Vec<IntentSeq> = waiting.map(|(seq, _)| *seq).collect();
        for seq in waiting {
            self.schedule_work(agent, seq, 1);
        }
    }

    /// Observes the resource.
    pub fn work(&mut self, agent: usize, epoch: u32, seq: IntentSeq) {
        if !self.is_at(agent, epoch, seq, Stage::Waiting) {
            return;
        }
        let Some((entry, checks)) = self.check(agent, seq) else { return };
        if let Some(outcome) = self.work_mut(agent, seq).abandon(&entry, checks.stale, false) {
            return self.finish(agent, seq, outcome);
        }
        let now = self.stamp(agent);
        self.work_mut(agent, seq).start_observation(checks.permitted, now);
        self.task(agent, seq).stage = Stage::Observing;
        let (job, accepted) = (self.agents[agent].mesh_time.for_provider(&entry, now), entry.progress.accepted);
        let (observation, elapsed) = if matches!(job.action, Action::Resource(ResourceStep::Postgresql(_))) {
            self.observe(agent, &job, accepted.is_some())
        } else {
            self.observe_zone(agent, &job, accepted.as_deref())
        };
        self.after(
            elapsed.min(OBSERVE_DEADLINE),
            Event::Observed { agent, epoch, seq, observation: Box::new(observation) },
        );
    }

    pub fn handle_observation(&mut self, agent: usize, epoch: u32, seq: IntentSeq, observation: ResourceObservation) {
        if !self.is_at(agent, epoch, seq, Stage::Observing) {
            return;
        }
        let Some((mut entry, checks)) = self.check(agent, seq) else { return };
        entry.progress.maybe_applied &= !self.bug(Bug::ForgetsDoubt);
        let now = self.stamp(agent);
        match self.work_mut(agent, seq).next(&entry, &observation, checks, now) {
            NextAction::Finish(outcome) => self.finish(agent, seq, outcome),
            NextAction::Wait(pause) => self.wait(agent, seq, pause),
            NextAction::Call { before } => self.begin_call(agent, &entry.job, before),
        }
    }

    /// No time has passed since the gate permitted it.
    fn begin_call(&mut self, agent: usize, job: &Job, before: String) {
        let (seq, now, timeout) = (job.token.intent, self.stamp(agent), deadline(self.lease()));
        let lacks_lease =
            self.needs_lease(job) && self.agents[agent].holder.begin_call(job.token.generation, timeout, now).is_err();
        if lacks_lease && !matches!(self.planted_bug, Some(Bug::CallWithoutPermission | Bug::RightUnasked)) {
            return self.wait(agent, seq, POLL_MIN);
        }
        let call = self.agents[agent].gate.record_call(job);
        let task = self.task(agent, seq);
        (task.stage, task.call) = (Stage::Starting, Some(call));
        if self.bug(Bug::CallBeforeJournal) {
            self.send_call(agent, seq, before.clone());
        }
        self.journal(agent, seq, journal::JournalEvent::CallStarted { intent: job.into(), before });
    }

    pub fn handle_journal_write(&mut self, agent: usize, seq: IntentSeq, record: journal::JournalRecord) {
        let event = record.event.clone();
        self.agents[agent].disk.state.apply(record);
        if !self.agents[agent].tasks.contains_key(&seq) {
            return;
        }
        match event {
            journal::JournalEvent::Accepted(_) => {
                self.begin_work(agent, seq);
                if !self.crashes_here(agent, CrashPoint::Accepted) {
                    self.schedule_work(agent, seq, 1);
                }
            }
            journal::JournalEvent::CallStarted { before, .. } => {
                if self.crashes_here(agent, CrashPoint::Journalled) {
                    return;
                }
                if !self.bug(Bug::CallBeforeJournal) {
                    self.send_call(agent, seq, before);
                }
                self.crashes_here(agent, CrashPoint::Sent);
            }
            journal::JournalEvent::CallEnded { .. } => {
                self.end_call(agent, seq);
                self.wait(agent, seq, Duration::ZERO);
                self.crashes_here(agent, CrashPoint::Ended);
            }
            journal::JournalEvent::Outcome { intent, .. } => {
                let state = &mut self.agents[agent];
                // A call from before a restart is open until the journal has what came of it.
                let lets_write = state.disk.entry(seq).is_some_and(|entry| entry.job.action.enables_writes());
                if lets_write
                    && !state.gate.has_call_for(&intent.service)
                    && state.disk.lease_record().open_call.is_none()
                {
                    state.holder.end_call();
                }
                if !self.crashes_here(agent, CrashPoint::Finished) {
                    self.report_outcomes(agent, false);
                }
            }
            journal::JournalEvent::Acknowledged { .. } => {
                self.end_call(agent, seq);
                self.agents[agent].tasks.remove(&seq);
            }
            journal::JournalEvent::Identity(_)
            | journal::JournalEvent::MinGeneration { .. }
            | journal::JournalEvent::Promised { .. }
            | journal::JournalEvent::Writers { .. }
            | journal::JournalEvent::EmergencyAccepted { .. } => {}
        }
    }

    fn send_call(&mut self, agent: usize, seq: IntentSeq, before: String) {
        let Some((JournalEntry { job, .. }, checks)) = self.check(agent, seq) else { return };
        let epoch = self.agents[agent].epoch;
        let task = self.task(agent, seq);
        task.stage = Stage::Calling;
        task.calls += 1;
        let call = task.calls;
        if checks.stale || !checks.permitted {
            let result = Box::new(CallResult::NotApplied { reason: "permission ended before it was sent".to_owned() });
            self.after(1, Event::CallEnded { agent, epoch, seq, call, result });
            return;
        }
        self.counts.calls += 1;
        self.check_call(agent, &job);
        if self.rng.per_mille(self.cloud.errors) {
            self.counts.provider_errors += 1;
            let reason = "the provider's error".to_owned();
            let retryable = self.rng.per_mille(700);
            let result = if retryable { CallResult::NotApplied { reason } } else { CallResult::Rejected { reason } };
            self.after(ERROR_LATENCY, Event::CallEnded { agent, epoch, seq, call, result: Box::new(result) });
            return;
        }
        let (latency, reply_lost) = if matches!(job.action, Action::Resource(ResourceStep::Postgresql(_))) {
            self.sample_call_delivery(agent, &job)
        } else {
            self.sample_zone_delivery(agent, &job)
        };
        if let Some(latency) = latency {
            let lifetime = if matches!(job.action, Action::Resource(ResourceStep::Postgresql(_))) {
                STATEMENT_LIFETIME
            } else {
                SIGNATURE_LIFETIME
            };
            let until = self.now + lifetime;
            let sent = Call { agent, epoch, job: job.clone(), until, reply_lost, before };
            self.after(latency, Event::Effect(Box::new(sent)));
        }
        let timeout = if job.action.enables_writes() { deadline(self.lease()) } else { CALL_DEADLINE };
        let result = Box::new(CallResult::Unknown { reason: "no answer in time".to_owned() });
        let timeout = u64::try_from(timeout.as_micros()).unwrap_or(SECOND);
        self.after(timeout, Event::CallEnded { agent, epoch, seq, call, result });
    }

    pub fn handle_call_ended(&mut self, agent: usize, epoch: u32, seq: IntentSeq, call: u32, result: CallResult) {
        if !self.is_at(agent, epoch, seq, Stage::Calling) || self.task(agent, seq).calls != call {
            return;
        }
        self.task(agent, seq).stage = Stage::Ending;
        self.counts.unknown_calls += u64::from(matches!(result, CallResult::Unknown { .. }));
        let now = self.stamp(agent);
        let work = self.work_mut(agent, seq);
        work.record_call_ended(&result, now);
        let intent = work.job().into();
        self.journal(agent, seq, journal::JournalEvent::CallEnded { intent, result });
    }

    fn end_call(&mut self, agent: usize, seq: IntentSeq) {
        let Some(call) = self.task(agent, seq).call.take() else { return };
        self.agents[agent].gate.end_call(call);
        if self.work_mut(agent, seq).job().action.enables_writes() {
            self.agents[agent].holder.end_call();
        }
        self.report_halted(agent);
    }

    fn finish(&mut self, agent: usize, seq: IntentSeq, mut outcome: Outcome) {
        if self.bug(Bug::BlockedIsRetried) && outcome.result == (OutcomeResult::Refused { retry: false }) {
            outcome.result = OutcomeResult::Refused { retry: true };
        }
        self.task(agent, seq).stage = Stage::Ending;
        self.check_outcome(agent, seq, &outcome);
        let now = self.stamp(agent);
        let work = self.work_mut(agent, seq);
        let event = journal::JournalEvent::Outcome { intent: work.job().into(), outcome: work.finish(outcome, now) };
        self.journal(agent, seq, event);
    }

    /// `resend`: includes outcomes that were reported earlier.
    pub fn report_outcomes(&mut self, agent: usize, resend: bool) {
        let (now, once) = (self.stamp(agent), self.bug(Bug::OutcomeToldOnce));
        let state = &mut self.agents[agent];
        let Some(conn) = state.conn.as_ref().filter(|conn| conn.welcomed).map(|conn| conn.conn) else { return };
        let mut reports = Vec::new();
        for (intent, entry) in state.disk.state.entries() {
            let Some(outcome) = &entry.outcome else { continue };
            let work = state.tasks.get_mut(&intent.seq);
            let reported = work.as_ref().and_then(|work| work.reported);
            if reported.is_some_and(|at| once || !resend || now.min_elapsed_since(at) < REPORT_RETRY_INTERVAL) {
                continue;
            }
            if let Some(work) = work {
                work.reported = Some(now);
            }
            reports.push(report(&entry.job, outcome.clone()));
        }
        for report in reports {
            self.send_to_node(conn, report);
        }
    }

    pub fn handle_halt(&mut self, agent: usize, request_id: u64, run: RunId) {
        self.agents[agent].gate.halt(&run);
        self.agents[agent].pending_halts.push((request_id, run));
        self.report_halted(agent);
    }

    fn report_halted(&mut self, agent: usize) {
        let state = &mut self.agents[agent];
        let (in_flight, halted): (Vec<_>, _) =
            std::mem::take(&mut state.pending_halts).into_iter().partition(|(_, run)| state.gate.has_call_in(run));
        state.pending_halts = in_flight;
        let Some(conn) = self.agents[agent].conn.as_ref().map(|conn| conn.conn) else { return };
        for (request_id, run) in halted {
            self.send_to_node(conn, AgentMessage::Halted { request_id, run });
        }
    }

    pub fn handle_outcome_ack(&mut self, agent: usize, seq: IntentSeq) {
        let Some(intent) = self.agents[agent].disk.entry(seq).map(|entry| IntentId::from(&entry.job)) else { return };
        self.agents[agent].gate.forget(&intent);
        self.journal(agent, seq, journal::JournalEvent::Acknowledged { intent });
    }
}

fn retarget_to_wrong_server(action: &mut Action) {
    if let Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { instance, .. }))
    | Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { instance, .. })) = action
    {
        instance.host = "pg9.example.com".to_owned();
    }
}

fn report(job: &Job, outcome: Outcome) -> AgentMessage {
    let (run, step, direction) = (job.run.clone(), job.step.clone(), job.direction);
    AgentMessage::Outcome(Box::new(OutcomeReport { run, step, direction, seq: job.token.intent, outcome }))
}

fn earlier(now: ClockReading, by: Duration) -> ClockReading {
    ClockReading { boottime: now.boottime - by, monotonic: now.monotonic - by, realtime: now.realtime - by }
}
