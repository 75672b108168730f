//! DoneMeansReadBack: a promotion that is done has made a primary, and a rebuild that is done a replica.

use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::manifest::RecordSet;
use mesh_core::model::ids::{Generation, IntentSeq, RunId, StepId, Token};
use mesh_core::plan::job::CallResult;
use mesh_core::plan::{Action, Direction, ResourceStep};
use mesh_core::state::run::{Outcome, OutcomeResult};

use crate::world::World;
use crate::zone::{TokenRecord, same_sets};
use crate::{Micros, SECOND};

/// From the last check to the commit, at most.
const EXTERNAL_EDIT_WINDOW: Micros = 900 * SECOND;

impl World {
    pub fn check_done(&mut self, run: &RunId, step: &StepId, direction: Direction) {
        let Some(state) = self.checker.cluster.runs.get(run) else { return };
        let Some(step) = state.plan.step(step) else { return };
        let (action, generation) = match direction {
            Direction::Forward => (Some(step.action.clone()), state.plan.generation),
            Direction::Undo => (step.undo.clone(), state.generation()),
        };
        // The report of an agent that was silent for long may come after the next run's call.
        let newest = Token { generation, intent: IntentSeq(u64::MAX) };
        if action.as_ref().is_some_and(|action| self.is_superseded(action, newest)) {
            self.record_coverage("a DNS change was reported late");
            return;
        }
        if let Some(Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { record, sets, .. }))) = action {
            self.check_published(run, &record, &sets);
            return;
        }
        if matches!(action, Some(Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { .. })))) {
            self.check_rebuilt(run, self.names.region(&step.region), generation);
            return;
        }
        if direction == Direction::Forward && step.action.is_promotion() {
            let region = self.names.region(&step.region);
            if !self.cloud.servers[region].primary {
                self.record_violation(
                    "DoneMeansReadBack",
                    format!("{run}: promoted, and region {region} has a replica"),
                );
            }
        }
    }

    fn check_rebuilt(&mut self, run: &RunId, region: usize, generation: Generation) {
        let server = &self.cloud.servers[region];
        // The outcome may be reported after a later run has promoted the server again.
        let is_former = self.cloud.servers.iter().any(|other| other.timeline > server.timeline);
        if server.primary && is_former && server.last_generation < generation {
            self.record_violation(
                "DoneMeansReadBack",
                format!("{run}: rebuilt, and region {region} has its former primary"),
            );
        }
    }

    fn check_published(&mut self, run: &RunId, record: &str, expected: &[RecordSet]) {
        // What somebody else edits in between is no mistake of the step.
        if self.checker.names.edited_at.get(record).is_some_and(|at| self.now - at < EXTERNAL_EDIT_WINDOW) {
            return;
        }
        let published = &self.zone.names[record];
        let text = if !same_sets(&published.sets, expected) {
            format!("{run}: {record} is done, and shows something else")
        } else if published.in_sync_at > self.now {
            format!("{run}: {record} is done, and not in sync")
        } else {
            return;
        };
        self.record_violation("DoneMeansReadBack", text);
    }

    /// Checked before the outcome is reported: a refusal must not hide a call that may be out.
    pub fn check_outcome(&mut self, agent: usize, seq: IntentSeq, outcome: &Outcome) {
        let Some(entry) = self.agents[agent].disk.entry(seq) else { return };
        let outcome_unknown = matches!(entry.progress.last_call, Some(CallResult::Unknown { .. }));
        // A later token than its own: it was not applied, or something newer was since.
        let later = match &entry.job.action {
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { record, .. })) => {
                matches!(self.zone.names[record].token_record, TokenRecord::Valid(token) if token > entry.job.token)
            }
            _ => false,
        };
        let outcome_unknown = outcome_unknown && !later;
        if outcome_unknown && matches!(outcome.result, OutcomeResult::Refused { .. }) {
            self.record_violation(
                "UnknownIsNotFailed",
                format!("intent {seq:?} is refused after a call with an unknown outcome"),
            );
        }
    }

    /// A newer batch is there, which no older one can follow.
    pub fn is_superseded(&self, action: &Action, baseline: Token) -> bool {
        let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { record, .. })) = action else { return false };
        matches!(self.zone.names[record].token_record, TokenRecord::Valid(token) if token > baseline)
    }
}
