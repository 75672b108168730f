//! One question, asked turn by turn.

use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::routing::follows_agents;
use mesh_core::health::hysteresis::{Hysteresis, Seen};
use mesh_core::health::signal::{FenceState, NameDrift, Reading, Signal};
use mesh_core::manifest::TrafficRecord;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Step;
use mesh_core::policy::safety::ITEMS_FRESH;
use mesh_provider_api::probe::Answer;
use mesh_provider_api::{Lag, Probes, Replica};
use rand::rngs::StdRng;

use super::board::Board;
use super::schedule::{Schedule, Turn};
use super::slip::Slip;
use super::slots::{Slot, Slots};
use super::watched::{Ask, Question};
use crate::clock::{Clock, Stamp};

/// If a failure took this much longer than its timeout, the agent's own process was stalled.
const HELD_UP: Duration = Duration::from_secs(1);
/// The pause after a count, as a multiple of the time that the count took.
const COUNT_REST: u32 = 10;
/// The slip that is recorded when a turn finds no slot. It costs this agent its vote (`core/health`).
const LOST_TURN: Duration = Duration::from_secs(1);

pub(super) struct Asker {
    pub signal: Signal,
    pub question: Question,
    pub probes: Arc<dyn Probes>,
    pub board: Arc<Board>,
    pub clock: Arc<dyn Clock>,
    pub slots: Arc<Slots>,
    pub slip: Arc<Slip>,
    pub rng: StdRng,
    /// Why the lag could not be read, as it was last logged.
    pub trouble: String,
    pub count: Counting,
    /// When a fence was first seen open, or a name different, in the current series. By the monotonic clock.
    pub found_at: Option<Duration>,
}

/// The times of a table's counts, by the monotonic clock.
#[derive(Default)]
pub(super) struct Counting {
    rest_until: Duration,
    last: Option<Duration>,
}

impl Asker {
    pub async fn run(mut self) {
        let gap_max = self.question.interval.saturating_mul(3).saturating_add(self.question.timeout);
        let mut hysteresis = Hysteresis::new(self.question.fail_after, self.question.pass_after, gap_max);
        let mut schedule = Schedule::new(self.now(), self.question.interval, &mut self.rng);
        loop {
            let (turn, lost) = schedule.next(self.now(), &mut self.rng);
            if lost > 0 {
                tracing::debug!(subject = self.signal.subject, region = %self.signal.region, lost, "probes were skipped");
            }
            self.clock.sleep(turn.at.saturating_sub(self.now())).await;
            let Some(slot) = self.slot(turn).await else { continue };
            let seen = self.ask(&mut hysteresis).await;
            drop(slot);
            if let Some((reading, at, seen)) = seen {
                self.board.publish(Signal { reading, at, ..self.signal.clone() }, seen);
            }
        }
    }

    fn now(&self) -> Duration {
        self.clock.stamp().monotonic
    }

    /// Waits for a slot. A turn without one is lost: its signal ages, and that check loses this agent's vote. A late
    /// start, or a lack of slots although the region's share has room, counts against the agent as a whole.
    async fn slot(&self, turn: Turn) -> Option<Slot> {
        let begins = self.clock.stamp();
        self.slip.note(begins.monotonic.saturating_sub(turn.at), begins);
        let share = self.while_it_lasts(turn, self.slots.share(&self.signal.region)).await?;
        let waiting = self.clock.stamp();
        let slot = self.while_it_lasts(turn, self.slots.slot(share)).await;
        let now = self.clock.stamp();
        let waited = now.monotonic.saturating_sub(waiting.monotonic);
        self.slip.note(if slot.is_some() { waited } else { waited.max(LOST_TURN) }, now);
        slot
    }

    async fn while_it_lasts<T>(&self, turn: Turn, wanted: impl Future<Output = Option<T>>) -> Option<T> {
        let left = turn.over.saturating_sub(self.now());
        tokio::select! {
            biased;
            given = wanted => given,
            () = self.clock.sleep(left) => None,
        }
    }

    async fn ask(&mut self, hysteresis: &mut Hysteresis) -> Option<(Reading, Timestamp, Seen)> {
        match self.question.ask.clone() {
            Ask::Health(question) => {
                let began = self.clock.stamp();
                let asking = self.probes.ask(&question, &self.signal.region, self.question.timeout);
                let answer = match self.bounded(asking).await {
                    Some(answer) => self.trusted(answer, began),
                    None => Answer::Unknown { reason: "the probe did not end".into() },
                };
                Some(self.health(answer, hysteresis))
            }
            Ask::Lag { replica } => {
                let answer = self.bounded(self.probes.lag(&replica, self.question.timeout)).await;
                self.lag(answer)
            }
            Ask::Records { traffic } => Some(self.records(&traffic).await),
            Ask::Fence { step } => Some(self.fence(&step).await),
            Ask::Items { replica, table } => self.count(&replica, table.as_deref()).await,
        }
    }

    /// Dated at its start, so that the leader can tell whether it is from before a change.
    async fn records(&mut self, traffic: &TrafficRecord) -> (Reading, Timestamp, Seen) {
        let began = self.clock.stamp();
        let answer = self.bounded(self.probes.records_astray(traffic, &self.signal.region)).await;
        let now = self.clock.stamp();
        let differed = self.found_at.is_some();
        self.found_at = matches!(answer, Some(Ok(Some(_)))).then_some(now.monotonic);
        let reading = match answer {
            Some(Ok(None)) => Reading::Passing { latency: now.since(began) },
            // An agent that has just restarted answers differently for a moment.
            Some(Ok(Some(NameDrift { reason, .. }))) if follows_agents(traffic) && !differed => {
                Reading::Unknown { reason }
            }
            Some(Ok(Some(NameDrift { reason, leads_to }))) => Reading::Drift { reason, leads_to },
            Some(Err(reason)) => Reading::Unknown { reason },
            None => Reading::Unknown { reason: "the DNS provider did not answer".to_owned() },
        };
        (reading, began.unix(), Seen::measured(began, began.unix()))
    }

    /// Dated at its start, like [`Self::records`].
    async fn fence(&mut self, step: &Step) -> (Reading, Timestamp, Seen) {
        let began = self.clock.stamp();
        let answer = self.bounded(self.probes.fence_state(&self.signal.service, step)).await;
        let (state, trouble) = match answer {
            Some(Ok(state)) => (state, String::new()),
            Some(Err(reason)) => (FenceState::Unknown, reason),
            None => (FenceState::Unknown, format!("no answer within {:?}", self.question.timeout)),
        };
        if !trouble.is_empty() && trouble != self.trouble {
            tracing::info!(fence = %step.id, reason = trouble, "the state of a fence is not known");
        }
        self.trouble = trouble;
        self.found_at = state.admits().then(|| self.found_at.unwrap_or_else(|| self.now()));
        let open_for = self.found_at.map_or(Duration::ZERO, |at| began.monotonic.saturating_sub(at));
        (Reading::Fence { state, open_for }, began.unix(), Seen::measured(began, began.unix()))
    }

    /// Counts the items of a table. A full read costs the table's owner money, so it takes at most one part in
    /// [`COUNT_REST`] of the time. While the other region is unreachable, the last count stays in effect and ages.
    async fn count(&mut self, replica: &Replica, table: Option<&str>) -> Option<(Reading, Timestamp, Seen)> {
        let began = self.clock.stamp();
        if began.monotonic < self.count.rest_until {
            return None;
        }
        let answer = self.bounded(self.probes.count(replica, table)).await;
        let now = self.clock.stamp();
        let took = now.monotonic.saturating_sub(began.monotonic);
        self.count.rest_until = now.monotonic.saturating_add(took.saturating_mul(COUNT_REST));
        let reason = match answer {
            Some(Ok((there, here))) => {
                self.count.last = Some(began.monotonic);
                // Dated at the start of the count: later writes may be missing here.
                return Some((
                    Reading::Items { from: replica.active.clone(), there, here },
                    began.unix(),
                    Seen::measured(now, began.unix()),
                ));
            }
            Some(Err(reason)) => reason,
            None => format!("no count within {:?}", self.question.timeout),
        };
        let stands = self.count.last.is_some_and(|last| now.monotonic.saturating_sub(last) < ITEMS_FRESH);
        (!stands).then(|| (Reading::Unknown { reason }, now.unix(), Seen::measured(now, now.unix())))
    }

    /// A second timeout, for a probe that fails to enforce its own.
    async fn bounded<T>(&self, asked: impl Future<Output = T>) -> Option<T> {
        let most = self.question.timeout.saturating_mul(2);
        tokio::select! {
            biased;
            answer = asked => Some(answer),
            () = self.clock.sleep(most) => None,
        }
    }

    /// Turns a very late failure into unknown: a process that was suspended finds all its timeouts expired when it
    /// resumes.
    fn trusted(&self, answer: Answer, began: Stamp) -> Answer {
        let took = self.clock.stamp().since(began);
        match answer {
            Answer::Failed { reason, .. } if took > self.question.timeout.saturating_add(HELD_UP) => {
                let reason = format!("this agent was held up for {} ms; {reason}", took.as_millis());
                Answer::Unknown { reason: reason.into() }
            }
            other @ (Answer::Passed { .. } | Answer::Failed { .. } | Answer::Unknown { .. }) => other,
        }
    }

    fn health(&mut self, answer: Answer, hysteresis: &mut Hysteresis) -> (Reading, Timestamp, Seen) {
        let now = self.clock.stamp();
        let (reading, answered) = match answer {
            Answer::Passed { latency } => (hysteresis.record(Ok(latency), now), true),
            Answer::Failed { reason, answered } => (hysteresis.record(Err(reason), now), answered),
            Answer::Unknown { reason } => (hysteresis.record_unknown(reason.to_string(), now), false),
        };
        self.signal.answered = answered && matches!(reading, Reading::Failing { .. });
        (reading, now.unix(), hysteresis.seen(now))
    }

    /// The lag, dated at its measurement. If it cannot be read, the last measurement stays in effect and ages, since
    /// the expected loss is computed from it.
    fn lag(&mut self, answer: Option<Result<Option<Lag>, String>>) -> Option<(Reading, Timestamp, Seen)> {
        let trouble = match answer {
            Some(Ok(Some(lag))) => {
                let (lag, at) = match lag {
                    Lag::Current(lag) => (lag, self.clock.stamp().unix()),
                    Lag::Published(lag, at) => (lag, at),
                };
                self.trouble.clear();
                return Some((Reading::ReplicaLag { lag }, at, Seen::measured(self.clock.stamp(), at)));
            }
            Some(Ok(None)) => "no lag was measured recently".to_owned(),
            Some(Err(reason)) => reason,
            None => format!("no answer within {:?}", self.question.timeout),
        };
        if trouble != self.trouble {
            tracing::info!(service = %self.signal.service, replica = self.signal.subject, reason = trouble, "replica lag is not known");
            self.trouble = trouble;
        }
        None
    }
}
