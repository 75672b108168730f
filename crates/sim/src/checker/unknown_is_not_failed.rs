//! UnknownIsNotFailed, DoneMeansReadBack: what is committed of an intent is what became of it outside.

use mesh_core::model::ids::{IntentSeq, RunId, StepId, Token};
use mesh_core::plan::Direction;
use mesh_core::state::run::{Outcome, OutcomeResult};

use crate::event::Call;
use crate::world::World;

impl World {
    pub fn check_finished_intent(
        &mut self,
        run: &RunId,
        step: &StepId,
        direction: Direction,
        seq: IntentSeq,
        outcome: &Outcome,
    ) {
        let effect = self.checker.effects.get(&seq).copied();
        let action =
            self.checker.cluster.runs.get(run).and_then(|run| run.plan.step(step)).map(|step| step.action.clone());
        // Something newer is there: of a later run, or another agent's of this one, where somebody had removed the token.
        let superseded = |token| action.as_ref().is_some_and(|action| self.is_superseded(action, token));
        let applied = effect.is_some_and(|generation| !superseded(Token { generation, intent: seq }));
        match outcome.result {
            OutcomeResult::Refused { .. } if applied => {
                self.record_violation(
                    "UnknownIsNotFailed",
                    format!("{run}/{step}: reported as refused, and it was applied"),
                );
            }
            OutcomeResult::Unknown => self.record_coverage("an intent was closed as unknown"),
            // An outcome may be reported again, when others have gone on since.
            OutcomeResult::Done if self.checker.done.insert(seq) => self.check_done(run, step, direction),
            OutcomeResult::Done => {}
            OutcomeResult::Refused { .. } => {
                self.checker.refused.insert(seq);
            }
        }
    }

    /// A call is carried out.
    pub fn check_not_refused(&mut self, call: &Call) {
        if self.checker.refused.contains(&call.job.token.intent) {
            let text = format!("{} is carried out, and was reported as refused", call.job.key);
            self.record_violation("UnknownIsNotFailed", text);
        }
    }
}
