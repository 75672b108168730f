//! What replicas must agree on: the state without its wording.
//!
//! `apply` composes sentences for people (why a run is blocked, its timeline). Two versions may word them differently,
//! and still hold the same state. Text from people and agents is part of the commands, which are compared separately.

use super::Service;
use crate::state::alert::DeliveryState;
use crate::state::run::{ExecutionState, MeasuredLoss, Run, RunState, StepExecution};

impl Run {
    /// The run without the sentences that were composed about it.
    pub fn canonical(&self) -> Self {
        let mut run = Self { timeline: Vec::new(), events_omitted: 0, ..self.clone() };
        match &mut run.state {
            RunState::Blocked { reason, .. } | RunState::Refused { reason } => reason.clear(),
            RunState::Running | RunState::RollingBack | RunState::Done | RunState::Compensated => {}
        }
        match &mut run.measured_loss {
            Some(MeasuredLoss::Nothing { basis: text } | MeasuredLoss::Unknown { reason: text }) => text.clear(),
            Some(
                MeasuredLoss::Time { source, .. }
                | MeasuredLoss::Bytes { source, .. }
                | MeasuredLoss::After { source, .. },
            ) => source.clear(),
            None => {}
        }
        if let Some(rollback) = &mut run.rollback {
            rollback.reason.clear();
        }
        run.former_targets.values_mut().for_each(String::clear);
        run.plan.warnings.clear();
        run.plan.steps.iter_mut().for_each(|step| step.title.clear());
        for step in run.steps.values_mut() {
            strip(&mut step.forward);
            step.undo.as_mut().into_iter().for_each(strip);
        }
        run
    }
}

fn strip(work: &mut StepExecution) {
    match &mut work.state {
        ExecutionState::Backoff { reason, .. }
        | ExecutionState::Skipped { reason }
        | ExecutionState::Failed { reason } => reason.clear(),
        ExecutionState::Waiting | ExecutionState::Open | ExecutionState::Done => {}
    }
    if let Some(gates) = &mut work.gates {
        gates.detail.clear();
    }
    if let Some(stall) = &mut work.stall {
        stall.reason.clear();
    }
    work.intents.iter_mut().filter_map(|intent| intent.outcome.as_mut()).for_each(|outcome| outcome.detail.clear());
}

impl Service {
    /// The service without the sentences that were composed about it.
    pub fn canonical(&self) -> Self {
        let mut service = self.clone();
        for alert in service.alerts.values_mut() {
            alert.text.clear();
            for delivery in alert.deliveries.values_mut() {
                if let DeliveryState::Refused { reason } | DeliveryState::Failed { reason } = delivery {
                    reason.clear();
                }
            }
        }
        service.lost_writes.iter_mut().for_each(|lost| lost.copies.clear());
        if let Some(missed) = service.scheduled.as_mut().and_then(|scheduled| scheduled.missed.as_mut()) {
            missed.clear();
        }
        if let Some(rollout) = &mut service.rollout {
            rollout.note.clear();
        }
        for ended in service.drills.iter_mut().filter_map(|drill| drill.ended.as_mut()) {
            ended.reason.clear();
        }
        service
    }
}
