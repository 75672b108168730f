//! RepairsAny: after any external change, the mesh repairs the drift or blocks the run. It never takes over a resource
//! that it does not guard, and never retries without bound.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::kinds::dns::DnsStep;
use mesh_core::model::ids::{IntentSeq, RunId, StepId};
use mesh_core::plan::{Action, Direction, ResourceStep};
use mesh_core::state::run::{Outcome, OutcomeResult, StepExecution};

use crate::event::Call;
use crate::world::World;
use crate::zone::TokenRecord;

/// Consecutive attempts that all failed before their call.
const ATTEMPTS_MAX: usize = 5;
/// Intents of one step, whatever came of them.
const INTENTS_MAX: usize = 64;

#[derive(Default)]
pub struct Attempts(BTreeMap<(RunId, StepId, Direction), BTreeSet<IntentSeq>>);

impl World {
    pub fn record_external_edit(&mut self, name: String) {
        self.record_coverage("somebody else edited a name");
        self.checker.names.edited_at.insert(name, self.now);
        self.reset_dns_effects();
    }

    pub fn check_guarded(&mut self, call: &Call, name: &str) {
        let unguarded = !matches!(self.zone.names[name].token_record, TokenRecord::Valid(_));
        if unguarded && !call.job.retried_by_person && !self.accepted_by_person(call, name) {
            self.record_violation(
                "RepairsAny",
                format!("{name} has no token, and was changed without a person's approval"),
            );
        }
        if unguarded {
            self.record_coverage("a person had an unguarded name taken over");
        }
    }

    /// A person approved the check of the name that had found it unguarded.
    fn accepted_by_person(&self, call: &Call, name: &str) -> bool {
        let Some(run) = self.checker.cluster.runs.get(&call.job.run) else { return false };
        let is_check = |action: &Action| matches!(action, Action::Resource(ResourceStep::Dns(DnsStep::Route53Check { record, .. })) if record == name);
        let check = run.plan.steps.iter().find(|step| is_check(&step.action));
        check.and_then(|check| run.work(&check.id, Direction::Forward)).is_some_and(StepExecution::retried_by_person)
    }

    pub fn check_attempts(
        &mut self,
        run: &RunId,
        step: &StepId,
        direction: Direction,
        seq: IntentSeq,
        outcome: &Outcome,
    ) {
        let key = (run.clone(), step.clone(), direction);
        let futile = outcome.result == OutcomeResult::Refused { retry: true } && outcome.calls == 0;
        if !futile {
            self.checker.attempts.0.remove(&key);
            return;
        }
        // An outcome that is reported twice is of one attempt.
        let attempts = self.checker.attempts.0.entry(key).or_default();
        attempts.insert(seq);
        if attempts.len() > ATTEMPTS_MAX {
            let text = format!("{run}/{step} was tried {} times: {}", attempts.len(), outcome.detail);
            self.record_violation("RepairsAny", text);
        }
    }

    pub fn check_intents(&mut self, run: &RunId, step: &StepId) {
        let intents = self.checker.cluster.runs.get(run).and_then(|run| run.steps.get(step));
        let count = intents.map_or(0, |step| step.forward.intents.len());
        if count > INTENTS_MAX {
            self.record_violation("RepairsAny", format!("{run}/{step} has had {count} intents"));
        }
    }
}
