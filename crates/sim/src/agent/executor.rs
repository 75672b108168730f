//! The shell around the core's gate, journal book and executor, as `agent/src/executor` is in production: it waits for the disk,
//! looks, calls and sleeps by events.

use std::time::Duration;

use mesh_core::agent::execute::{Next, POLL_MIN};
use mesh_core::agent::executor::{Checks, Offered, Work};
use mesh_core::agent::gate::CallId;
use mesh_core::agent::journal::{self, Entry, IntentId};
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::lease::Stamp;
use mesh_core::model::ids::{IntentSeq, RunId};
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::run::{Outcome, OutcomeResult};

use crate::event::{Call, Event, Report, Say, Written};
use crate::fault::Point;
use crate::plant::Bug;
use crate::setting::is_light;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

/// The outcome of a call is unknown after this long without an answer.
const CALL_DEADLINE: Duration = Duration::from_secs(5);
const OBSERVE_DEADLINE: Micros = 5 * SECOND;
/// A provider that refuses says so.
const ERROR_AFTER: Micros = 50 * MILLI;
const REPORT_AGAIN: Duration = Duration::from_secs(5);
/// A statement names the time of the server's clock after which it does nothing.
const STATEMENT_LIFETIME: Micros = 2 * SECOND;
/// How long a signed request stays valid.
const SIGNATURE_LIFETIME: Micros = 300 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Accepting,
    Looking,
    Waiting,
    Starting,
    Calling,
    Ending,
}

/// The task of one intent.
pub struct Task {
    stage: Stage,
    /// None until the journal has the intent.
    work: Option<Work>,
    call: Option<CallId>,
    calls: u32,
    reported: Option<Stamp>,
}

impl Task {
    const fn new(stage: Stage) -> Self {
        Self { stage, work: None, call: None, calls: 0, reported: None }
    }

    /// Of its last call.
    pub const fn number(&self) -> u32 {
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
        let (it, now) = (&self.agents[agent], self.stamp(agent));
        let at_gate = if self.bug(Bug::PermitTooLong) { earlier(now, Duration::from_secs(55)) } else { now };
        let has_right = || it.holder.permits_call(job.token.generation, deadline(self.lease()), now).is_ok();
        self.bug(Bug::CallWithoutPermission)
            || it.gate.permits(job, at_gate) && (!self.needs_right(job) || self.bug(Bug::RightUnasked) || has_right())
    }

    fn needs_right(&self, job: &Job) -> bool {
        job.action.lets_write() && self.set.is_leased()
    }

    /// The intent's entry, and what the gate and the journal say about it now.
    fn check(&self, agent: usize, seq: IntentSeq) -> Option<(Entry, Checks)> {
        let it = &self.agents[agent];
        let (entry, work) = (it.disk.entry(seq)?, it.works.get(&seq)?.work.as_ref()?);
        let stale = work.is_stale(entry, &it.disk.book) && !self.bug(Bug::StaleGoesOn);
        Some((entry.clone(), Checks { permitted: self.permits(agent, &entry.job), stale }))
    }

    fn task(&mut self, agent: usize, seq: IntentSeq) -> &mut Task {
        self.agents[agent].works.get_mut(&seq).expect("the intent has a task")
    }

    fn work_mut(&mut self, agent: usize, seq: IntentSeq) -> &mut Work {
        self.task(agent, seq).work.as_mut().expect("the journal has the intent")
    }

    /// Is this event for a task of the present process, and does the task wait for it?
    fn is_at(&self, agent: usize, epoch: u32, seq: IntentSeq, stage: Stage) -> bool {
        let it = &self.agents[agent];
        it.epoch == epoch && it.works.get(&seq).is_some_and(|task| task.stage == stage)
    }

    fn journal(&mut self, agent: usize, seq: IntentSeq, event: journal::Event) {
        let at = self.stamp(agent).unix();
        self.write(agent, Written::Work(seq, journal::Record { at, event }));
    }

    pub fn hear_offer(&mut self, agent: usize, mut job: Job) {
        if self.bug(Bug::WrongServer) {
            to_another(&mut job.action);
        }
        let (seq, now) = (job.token.intent, self.stamp(agent));
        let it = &mut self.agents[agent];
        let conn = it.conn.as_ref().expect("an offer comes in a session").conn;
        let offered = Offered::without_work(&job, &it.disk.book, &self.names.regions[it.region]).unwrap_or_else(|| {
            it.mesh_time.record_offer(&job, now);
            it.gate.offered(IntentId::from(&job));
            // The other services have no leases.
            if job.action.mutates() && !is_light(&job.service) {
                it.holder.end(job.token.generation);
            }
            Offered::by_load(&job, it.works.contains_key(&seq), it.works.len(), it.disk.book.entries().count())
        });
        if job.action.lets_write() && matches!(offered, Offered::Taken | Offered::Known) {
            self.ping(agent, conn);
        }
        match offered {
            Offered::Settled => {}
            Offered::Finished(_) => self.report_outcomes(agent, true),
            Offered::Refused(refused) => self.say_to_node(conn, report(&job, refused.outcome)),
            Offered::Known => self.wake_works(agent),
            Offered::Taken => {
                self.agents[agent].works.insert(seq, Task::new(Stage::Accepting));
                self.journal(agent, seq, journal::Event::Accepted(Box::new(job)));
            }
        }
    }

    /// After a restart, from the journal.
    pub fn resume_work(&mut self, agent: usize) {
        let unfinished = self.agents[agent].disk.book.entries().filter(|(_, entry)| entry.outcome.is_none());
        for seq in unfinished.map(|(intent, _)| intent.seq).collect::<Vec<_>>() {
            self.begin_work(agent, seq);
            self.work_after(agent, seq, MILLI);
        }
    }

    fn begin_work(&mut self, agent: usize, seq: IntentSeq) {
        let entry = self.agents[agent].disk.entry(seq).expect("the journal has the intent");
        let work = Some(Work::new(entry.job.clone(), entry, self.stamp(agent)));
        let task = Task { work, calls: entry.progress.calls, ..Task::new(Stage::Waiting) };
        self.agents[agent].works.insert(seq, task);
    }

    fn wait(&mut self, agent: usize, seq: IntentSeq, pause: Duration) {
        self.task(agent, seq).stage = Stage::Waiting;
        self.work_after(agent, seq, u64::try_from(pause.as_micros()).unwrap_or(SECOND));
    }

    fn work_after(&mut self, agent: usize, seq: IntentSeq, delay: Micros) {
        let epoch = self.agents[agent].epoch;
        self.after(delay.max(1), Event::Work { agent, epoch, seq });
    }

    /// Permission may have come.
    pub fn wake_works(&mut self, agent: usize) {
        let waiting = self.agents[agent].works.iter().filter(|(_, work)| work.stage == Stage::Waiting);
        let waiting: Vec<IntentSeq> = waiting.map(|(seq, _)| *seq).collect();
        for seq in waiting {
            self.work_after(agent, seq, 1);
        }
    }

    /// It looks.
    pub fn work(&mut self, agent: usize, epoch: u32, seq: IntentSeq) {
        if !self.is_at(agent, epoch, seq, Stage::Waiting) {
            return;
        }
        let Some((entry, checks)) = self.check(agent, seq) else { return };
        if let Some(outcome) = self.work_mut(agent, seq).give_up(&entry, checks.stale, false) {
            return self.finish(agent, seq, outcome);
        }
        let now = self.stamp(agent);
        self.work_mut(agent, seq).record_look(checks.permitted, now);
        self.task(agent, seq).stage = Stage::Looking;
        let (job, accepted) = (self.agents[agent].mesh_time.for_provider(&entry, now), entry.progress.accepted);
        let (observation, took) = if matches!(job.action, Action::Resource(ResourceStep::Postgresql(_))) {
            self.observe(agent, &job, accepted.is_some())
        } else {
            self.observe_zone(agent, &job, accepted.as_deref())
        };
        self.after(
            took.min(OBSERVE_DEADLINE),
            Event::Observed { agent, epoch, seq, observation: Box::new(observation) },
        );
    }

    pub fn observed(&mut self, agent: usize, epoch: u32, seq: IntentSeq, observation: Observation) {
        if !self.is_at(agent, epoch, seq, Stage::Looking) {
            return;
        }
        let Some((mut entry, checks)) = self.check(agent, seq) else { return };
        entry.progress.in_doubt &= !self.bug(Bug::ForgetsDoubt);
        let now = self.stamp(agent);
        match self.work_mut(agent, seq).next(&entry, &observation, checks, now) {
            Next::Finish(outcome) => self.finish(agent, seq, outcome),
            Next::Wait(pause) => self.wait(agent, seq, pause),
            Next::Call { before } => self.begin_call(agent, &entry.job, before),
        }
    }

    /// No time has passed since the gate permitted it.
    fn begin_call(&mut self, agent: usize, job: &Job, before: String) {
        let (seq, now, longest) = (job.token.intent, self.stamp(agent), deadline(self.lease()));
        let no_right =
            self.needs_right(job) && self.agents[agent].holder.begin_call(job.token.generation, longest, now).is_err();
        if no_right && !matches!(self.plant, Some(Bug::CallWithoutPermission | Bug::RightUnasked)) {
            return self.wait(agent, seq, POLL_MIN);
        }
        let call = self.agents[agent].gate.record_call(job);
        let task = self.task(agent, seq);
        (task.stage, task.call) = (Stage::Starting, Some(call));
        if self.bug(Bug::CallBeforeJournal) {
            self.send_call(agent, seq, before.clone());
        }
        self.journal(agent, seq, journal::Event::CallStarted { intent: job.into(), before });
    }

    pub fn written_work(&mut self, agent: usize, seq: IntentSeq, record: journal::Record) {
        let event = record.event.clone();
        self.agents[agent].disk.book.apply(record);
        if !self.agents[agent].works.contains_key(&seq) {
            return;
        }
        match event {
            journal::Event::Accepted(_) => {
                self.begin_work(agent, seq);
                if !self.crashes_here(agent, Point::Accepted) {
                    self.work_after(agent, seq, 1);
                }
            }
            journal::Event::CallStarted { before, .. } => {
                if self.crashes_here(agent, Point::Journalled) {
                    return;
                }
                if !self.bug(Bug::CallBeforeJournal) {
                    self.send_call(agent, seq, before);
                }
                self.crashes_here(agent, Point::Sent);
            }
            journal::Event::CallEnded { .. } => {
                self.end_call(agent, seq);
                self.wait(agent, seq, Duration::ZERO);
                self.crashes_here(agent, Point::Ended);
            }
            journal::Event::Outcome { intent, .. } => {
                let it = &mut self.agents[agent];
                // A call from before a restart is open until the journal has what came of it.
                let lets_write = it.disk.entry(seq).is_some_and(|entry| entry.job.action.lets_write());
                if lets_write && !it.gate.has_call_for(&intent.service) && it.disk.lease_record().open_call.is_none() {
                    it.holder.end_call();
                }
                if !self.crashes_here(agent, Point::Finished) {
                    self.report_outcomes(agent, false);
                }
            }
            journal::Event::Acknowledged { .. } => {
                self.end_call(agent, seq);
                self.agents[agent].works.remove(&seq);
            }
            journal::Event::Named(_)
            | journal::Event::Floor { .. }
            | journal::Event::Promised { .. }
            | journal::Event::Writers { .. }
            | journal::Event::Ordered { .. } => {}
        }
    }

    fn send_call(&mut self, agent: usize, seq: IntentSeq, before: String) {
        let Some((Entry { job, .. }, checks)) = self.check(agent, seq) else { return };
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
        self.judge_call(agent, &job);
        if self.rng.per_mille(self.cloud.errors) {
            self.counts.provider_errors += 1;
            let reason = "the provider's error".to_owned();
            let again = self.rng.per_mille(700);
            let result = if again { CallResult::NotApplied { reason } } else { CallResult::Rejected { reason } };
            self.after(ERROR_AFTER, Event::CallEnded { agent, epoch, seq, call, result: Box::new(result) });
            return;
        }
        let (arrives, reply_lost) = if matches!(job.action, Action::Resource(ResourceStep::Postgresql(_))) {
            self.way_of_call(agent, &job)
        } else {
            self.way_to_zone(agent, &job)
        };
        if let Some(arrives) = arrives {
            let lifetime = if matches!(job.action, Action::Resource(ResourceStep::Postgresql(_))) {
                STATEMENT_LIFETIME
            } else {
                SIGNATURE_LIFETIME
            };
            let until = self.now + lifetime;
            let sent = Call { agent, epoch, job: job.clone(), until, reply_lost, before };
            self.after(arrives, Event::Effect(Box::new(sent)));
        }
        let longest = if job.action.lets_write() { deadline(self.lease()) } else { CALL_DEADLINE };
        let result = Box::new(CallResult::Unknown { reason: "no answer in time".to_owned() });
        let longest = u64::try_from(longest.as_micros()).unwrap_or(SECOND);
        self.after(longest, Event::CallEnded { agent, epoch, seq, call, result });
    }

    pub fn call_ended(&mut self, agent: usize, epoch: u32, seq: IntentSeq, call: u32, result: CallResult) {
        if !self.is_at(agent, epoch, seq, Stage::Calling) || self.task(agent, seq).calls != call {
            return;
        }
        self.task(agent, seq).stage = Stage::Ending;
        self.counts.unknown_calls += u64::from(matches!(result, CallResult::Unknown { .. }));
        let now = self.stamp(agent);
        let work = self.work_mut(agent, seq);
        work.record_call_ended(&result, now);
        let intent = work.job().into();
        self.journal(agent, seq, journal::Event::CallEnded { intent, result });
    }

    fn end_call(&mut self, agent: usize, seq: IntentSeq) {
        let Some(call) = self.task(agent, seq).call.take() else { return };
        self.agents[agent].gate.end_call(call);
        if self.work_mut(agent, seq).job().action.lets_write() {
            self.agents[agent].holder.end_call();
        }
        self.tell_halted(agent);
    }

    fn finish(&mut self, agent: usize, seq: IntentSeq, mut outcome: Outcome) {
        if self.bug(Bug::BlockedIsRetried) && outcome.result == (OutcomeResult::Refused { retry: false }) {
            outcome.result = OutcomeResult::Refused { retry: true };
        }
        self.task(agent, seq).stage = Stage::Ending;
        self.judge_outcome(agent, seq, &outcome);
        let now = self.stamp(agent);
        let work = self.work_mut(agent, seq);
        let event = journal::Event::Outcome { intent: work.job().into(), outcome: work.finish(outcome, now) };
        self.journal(agent, seq, event);
    }

    /// `again`: those too that were reported a while ago.
    pub fn report_outcomes(&mut self, agent: usize, again: bool) {
        let (now, once) = (self.stamp(agent), self.bug(Bug::OutcomeToldOnce));
        let it = &mut self.agents[agent];
        let Some(conn) = it.conn.as_ref().filter(|conn| conn.welcomed).map(|conn| conn.conn) else { return };
        let mut reports = Vec::new();
        for (intent, entry) in it.disk.book.entries() {
            let Some(outcome) = &entry.outcome else { continue };
            let work = it.works.get_mut(&intent.seq);
            let reported = work.as_ref().and_then(|work| work.reported);
            if reported.is_some_and(|at| once || !again || now.certainly_since(at) < REPORT_AGAIN) {
                continue;
            }
            if let Some(work) = work {
                work.reported = Some(now);
            }
            reports.push(report(&entry.job, outcome.clone()));
        }
        for report in reports {
            self.say_to_node(conn, report);
        }
    }

    pub fn hear_halt(&mut self, agent: usize, asking: u64, run: RunId) {
        self.agents[agent].gate.halt(&run);
        self.agents[agent].halting.push((asking, run));
        self.tell_halted(agent);
    }

    fn tell_halted(&mut self, agent: usize) {
        let it = &mut self.agents[agent];
        let (out, halted): (Vec<_>, _) =
            std::mem::take(&mut it.halting).into_iter().partition(|(_, run)| it.gate.has_call_in(run));
        it.halting = out;
        let Some(conn) = self.agents[agent].conn.as_ref().map(|conn| conn.conn) else { return };
        for (asking, run) in halted {
            self.say_to_node(conn, Say::Halted { asking, run });
        }
    }

    pub fn hear_outcome_ack(&mut self, agent: usize, seq: IntentSeq) {
        let Some(intent) = self.agents[agent].disk.entry(seq).map(|entry| IntentId::from(&entry.job)) else { return };
        self.agents[agent].gate.forget(&intent);
        self.journal(agent, seq, journal::Event::Acknowledged { intent });
    }
}

fn to_another(action: &mut Action) {
    if let Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { instance }))
    | Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { instance, .. })) = action
    {
        instance.host = "pg9.example.com".to_owned();
    }
}

fn report(job: &Job, outcome: Outcome) -> Say {
    let (run, step, direction) = (job.run.clone(), job.step.clone(), job.direction);
    Say::Outcome(Box::new(Report { run, step, direction, seq: job.token.intent, outcome }))
}

fn earlier(now: Stamp, by: Duration) -> Stamp {
    Stamp { boottime: now.boottime - by, monotonic: now.monotonic - by, realtime: now.realtime - by }
}
