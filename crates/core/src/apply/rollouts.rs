//! The orders that people and the leader give to a rollout. Each is checked against the state when it is committed.

use std::time::Duration;

use super::{Change, Outcome, conflict, invalid, not_found, precondition};
use crate::controller::rollout::{Order, Phase, Rollout};
use crate::model::ids::{RunId, ServiceId};
use crate::model::text::quoted;
use crate::model::time::Timestamp;
use crate::plan::{Plan, PlanKind, shift};
use crate::state::run::{Pause, Run, RunState};
use crate::state::soak::{GateResult, SoakTimer};
use crate::state::{Entity, Fleet, Reply, Service};

/// Longest text of an order: a reason, or what a gate says.
const TEXT_MAX: usize = 1024;

impl Fleet {
    pub(super) fn rollout(&mut self, id: &ServiceId, order: Order, by: &str, text: &str) -> Outcome {
        let now = self.now;
        let text: String = text.chars().take(TEXT_MAX).collect();
        let service =
            self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}: see `meshctl status`")))?;
        let said = match order {
            Order::Start => service.start_rollout(&text, by, now)?,
            Order::Pause | Order::Resume | Order::Abort => service.order_rollout(order, by, &text, now)?,
            Order::GatesPass
            | Order::GatesFail
            | Order::GatesUnknown
            | Order::GatesUnobserved
            | Order::Next
            | Order::RollBack => service.advance_rollout(order, &text, now)?,
        };
        if let Some(rollout) = service.rollout.clone().filter(|_| matches!(order, Order::Abort | Order::RollBack)) {
            let Rollout { name, before, note, .. } = &rollout;
            let text = format!("Rollout {name} of {id} is being rolled back to {before}. Reason: {}.", quoted(note));
            service.note_traffic_reverted(before, &text, order == Order::RollBack, now);
        }
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text: format!("{id}: {said}") })
    }
}

type Said = Result<String, crate::state::Refusal>;

impl Service {
    fn start_rollout(&mut self, name: &str, by: &str, now: Timestamp) -> Said {
        let id = &self.manifest.service;
        if let Some((rollout, _)) = self.rolling() {
            return Err(conflict(format!(
                "rollout {} of {id} is still in progress (`meshctl rollout status {id}`): wait for it to end, or abort it first",
                rollout.name
            )));
        }
        if !self.armed {
            return Err(precondition(format!(
                "{id} is not armed, so the mesh only observes it: check `meshctl doctor {id}`, then run `meshctl arm \
                 {id}`"
            )));
        }
        if let Some(run) = &self.current_run {
            return Err(conflict(format!("run {run} of {id} has not ended: `meshctl watch {run}`")));
        }
        let Some(spec) = self.manifest.rollout(name) else {
            let known: Vec<&str> = self.manifest.rollouts.iter().map(|spec| spec.name.as_str()).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(invalid(format!("{id} has no rollout {name:?}: its manifest has {known} under `rollouts`")));
        };
        let before = self.shares_now();
        if before.sole() == Some(spec.to.as_str()) {
            return Err(precondition(format!("all traffic of {id} goes to {} already: nothing to do", spec.to)));
        }
        if before.weights().keys().filter(|destination| **destination != spec.to).count() > 1 {
            return Err(precondition(format!(
                "the traffic of {id} goes to {before}, and a rollout can start from one destination only: send all \
                 traffic to one region first, with `meshctl shift {id} {}=100`",
                self.active
            )));
        }
        let mut rollout = Rollout {
            name: name.to_owned(),
            by: by.to_owned(),
            started_at: now,
            before,
            stage: 0,
            phase: Phase::Shifting,
            since: now,
            soak: SoakTimer::default(),
            paused: None,
            note: String::new(),
        };
        let wanted = rollout.wanted(spec).ok_or_else(|| invalid(format!("rollout {name} has no steps")))?;
        shift::check(&self.manifest, &self.active, &wanted).map_err(precondition)?;
        if wanted == rollout.before {
            rollout.phase = Phase::Soaking;
        }
        self.rollout = Some(rollout);
        Ok(format!("rollout {name} begins"))
    }

    fn going(&mut self) -> Result<&mut Rollout, crate::state::Refusal> {
        let id = self.manifest.service.clone();
        let rollout = self.rollout.as_mut().filter(|rollout| !rollout.phase.has_ended());
        rollout.ok_or_else(|| precondition(format!("no rollout of {id} is in progress")))
    }

    fn order_rollout(&mut self, order: Order, by: &str, text: &str, now: Timestamp) -> Said {
        let shares = self.shares_now();
        let idle = self.current_run.is_none();
        let rollout = self.going()?;
        let name = rollout.name.clone();
        match order {
            Order::Pause => {
                rollout.paused.get_or_insert(Pause { by: by.to_owned(), at: now });
                Ok(format!("rollout {name} is paused"))
            }
            Order::Resume => match rollout.paused.take() {
                Some(_) => Ok(format!("rollout {name} continues")),
                None => Err(precondition(format!("rollout {name} is not paused"))),
            },
            Order::Start
            | Order::Abort
            | Order::GatesPass
            | Order::GatesFail
            | Order::GatesUnknown
            | Order::GatesUnobserved
            | Order::Next
            | Order::RollBack => {
                rollout.paused = None;
                rollout.go_back(format!("aborted by {by}: {text}"), idle && shares == rollout.before, now);
                Ok(format!("rollout {name} is aborted: {text}"))
            }
        }
    }

    fn advance_rollout(&mut self, order: Order, text: &str, now: Timestamp) -> Said {
        let shares = self.shares_now();
        let idle = self.current_run.is_none();
        let Some((known, spec)) = self.rolling() else {
            return Err(conflict("no rollout is in progress"));
        };
        // The gates are also recorded during a pause, so that its time counts only if they pass.
        if let Some(pause) = known.paused.as_ref().filter(|_| matches!(order, Order::Next | Order::RollBack)) {
            return Err(precondition(format!("rollout {} is paused by {}", known.name, pause.by)));
        }
        let (spec, soak_left) = (spec.clone(), known.soak_left(spec, now));
        let required = known.soak_time(&spec).unwrap_or_default();
        let rollout = self.going()?;
        let soaks = matches!(rollout.phase, Phase::Soaking | Phase::Failing | Phase::Unknown);
        let name = rollout.name.clone();
        let refused =
            || conflict(format!("rollout {name} is {}: {} is not possible now", rollout.phase.name(), order.name()));
        match order {
            Order::RollBack if rollout.phase != Phase::RollingBack => {
                rollout.go_back(text.to_owned(), idle && shares == rollout.before, now);
                Ok(format!("rollout {name} is rolled back: {text}"))
            }
            Order::GatesFail if soaks => Ok(rollout.record_gates(GateResult::Failing, text, required, now)),
            Order::GatesUnknown if soaks => Ok(rollout.record_gates(GateResult::Unknown, text, required, now)),
            Order::GatesUnobserved if soaks => Ok(rollout.record_gates(GateResult::Unobserved, text, required, now)),
            Order::GatesPass if soaks => Ok(rollout.record_gates(GateResult::Passing, text, required, now)),
            Order::Next if rollout.phase == Phase::Soaking && soak_left.is_some_and(|left| left.is_zero()) => {
                (rollout.since, rollout.soak) = (now, SoakTimer::default());
                if usize::try_from(rollout.stage).unwrap_or(usize::MAX) + 1 >= spec.steps.len() {
                    rollout.phase = Phase::Done;
                    return Ok(format!("rollout {name} is done"));
                }
                rollout.stage += 1;
                rollout.phase = Phase::Shifting;
                Ok(format!("rollout {name}: stage {} begins", rollout.stage + 1))
            }
            Order::Start
            | Order::Pause
            | Order::Resume
            | Order::Abort
            | Order::GatesPass
            | Order::GatesFail
            | Order::GatesUnknown
            | Order::GatesUnobserved
            | Order::Next
            | Order::RollBack => Err(refused()),
        }
    }

    /// A run of this service has ended, or a move of the whole service has begun.
    pub(super) fn rollout_after(&mut self, run: &Run, now: Timestamp) {
        let shares = self.shares_now();
        let Some((known, spec)) = self.rolling() else { return };
        let wanted = known.wanted(spec);
        let whole = wanted.as_ref() == Some(&run.plan.shares);
        let Some(rollout) = self.rollout.as_mut() else { return };
        let ours = run.plan.kind == PlanKind::Shift && whole;
        match (&run.state, rollout.phase) {
            (RunState::Done, Phase::Shifting) if ours => {
                (rollout.phase, rollout.since, rollout.note) = (Phase::Soaking, now, String::new());
            }
            (RunState::Done, Phase::RollingBack) if ours || shares == rollout.before => {
                (rollout.phase, rollout.since) = (Phase::RolledBack, now);
            }
            // The shift was aborted. Pause the rollout, or the leader would restart the shift at once.
            (RunState::Compensated | RunState::Refused { .. }, Phase::Shifting | Phase::RollingBack) if ours => {
                rollout.paused = Some(Pause { by: run.id.to_string(), at: now });
                rollout.note = format!("run {} was aborted", run.id);
            }
            _ => {}
        }
    }

    /// A move of the whole service replaces every record: there is nothing left to roll out, or back.
    pub(super) fn override_rollout(&mut self, run: &RunId, plan: &Plan, now: Timestamp) {
        if plan.kind.moves() {
            self.end_rollout(format!("the {} {run} overrode it", plan.kind), now);
        }
    }

    /// Ends the rollout and leaves traffic as it is.
    pub(super) fn end_rollout(&mut self, why: String, now: Timestamp) {
        let Some(rollout) = self.rollout.as_mut().filter(|rollout| !rollout.phase.has_ended()) else { return };
        (rollout.phase, rollout.since, rollout.paused, rollout.note) = (Phase::Ended, now, None, why);
    }
}

impl Rollout {
    fn record_gates(&mut self, result: GateResult, note: &str, required: Duration, now: Timestamp) -> String {
        let phase = match result {
            GateResult::Passing => Phase::Soaking,
            GateResult::Failing => Phase::Failing,
            GateResult::Unknown | GateResult::Unobserved => Phase::Unknown,
        };
        if phase != self.phase {
            (self.phase, self.since) = (phase, now);
        }
        self.soak.record(result, required, now);
        note.clone_into(&mut self.note);
        let detail = if note.is_empty() { String::new() } else { format!(" ({note})") };
        format!("rollout {}: {}{detail}", self.name, result.consequence())
    }

    fn go_back(&mut self, why: String, is_there: bool, now: Timestamp) {
        self.phase = if is_there { Phase::RolledBack } else { Phase::RollingBack };
        (self.since, self.note) = (now, why);
    }
}
