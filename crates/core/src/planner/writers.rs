//! Places the steps of databases that have one writer. What a step does is in the database's module of [`crate::kinds`].

use std::collections::BTreeSet;

use super::{Builder, PlanError, RETRY, step_id};
use crate::kinds::StepDraft;
use crate::kinds::writer::{RebuildStep, Writer};
use crate::manifest::WriterMode;
use crate::model::ids::StepId;
use crate::plan::RetryPolicy;

impl<'m> Builder<'m> {
    /// Nothing is fenced for a target that could not take over.
    pub(super) fn preflight_writers(&mut self) -> Result<BTreeSet<StepId>, PlanError> {
        let mut preflight = BTreeSet::new();
        for writer in self.writers()? {
            let (draft, timeout) = (writer.preflight(self.target_is_new), self.manifest.policy.fence_timeout);
            preflight.insert(self.add_step(writer.name(), draft, self.to, BTreeSet::new(), timeout)?);
        }
        Ok(preflight)
    }

    pub(super) fn check_sources(&mut self) -> Result<BTreeSet<StepId>, PlanError> {
        let writers = self.writers()?;
        let checks = writers.iter().filter_map(|writer| Some((writer.name(), writer.check_source()?)));
        self.add_steps(checks, self.from, &BTreeSet::new(), self.manifest.policy.fence_timeout)
    }

    /// Returns the new steps together with `after`.
    pub(super) fn prepare_sources(&mut self, after: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        let writers = self.writers()?;
        let drafts = writers.iter().filter_map(|writer| Some((writer.name(), writer.prepare_source()?)));
        Ok(after | &self.add_steps(drafts, self.from, after, self.manifest.policy.catch_up_timeout)?)
    }

    /// Returns the steps after which the old region writes no more and the new one has all of its writes.
    pub(super) fn fence_writers(&mut self, preflight: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        let policy = &self.manifest.policy;
        let mut fenced = BTreeSet::new();
        for writer in self.writers()? {
            let mut after = preflight.clone();
            for fence in writer.fence() {
                after =
                    BTreeSet::from([self.add_step(writer.name(), fence, self.from, after, policy.fence_timeout)?]);
            }
            fenced.insert(self.add_step(writer.name(), writer.catch_up(), self.to, after, policy.catch_up_timeout)?);
        }
        Ok(fenced)
    }

    pub(super) fn promote_writers(&mut self, grant: &StepId) -> Result<PromotionSteps, PlanError> {
        let timeout = self.manifest.policy.promote_timeout;
        let mut steps = PromotionSteps::default();
        for writer in self.writers()? {
            let promoted =
                self.add_step(writer.name(), writer.promote(), self.to, BTreeSet::from([grant.clone()]), timeout)?;
            if let Some(followups) = writer.after_promotion() {
                steps.followups.insert(self.add_step(
                    writer.name(),
                    followups,
                    self.to,
                    BTreeSet::from([promoted.clone()]),
                    timeout,
                )?);
            }
            steps.writable.insert(promoted);
        }
        Ok(steps)
    }

    pub(super) fn rebuild(
        &mut self,
        writer: &dyn Writer,
        steps: impl IntoIterator<Item = RebuildStep>,
    ) -> Result<(), PlanError> {
        for RebuildStep { draft: StepDraft { title, action, undo }, at_source, after, timeout, attempts_max } in steps {
            let id = step_id(action.name(), writer.name())?;
            let region = if at_source { self.from } else { self.to };
            let after = after.into_iter().map(|name| step_id(name, writer.name())).collect::<Result<_, _>>()?;
            let retry = RetryPolicy { attempts_max: attempts_max.unwrap_or(RETRY.attempts_max), ..RETRY };
            self.push(id, title, region.clone(), action.into(), after, timeout, retry, undo.map(Into::into));
        }
        Ok(())
    }

    /// The databases that a move fences and promotes.
    pub(super) fn writers(&self) -> Result<Vec<Box<dyn Writer + 'm>>, PlanError> {
        if self.manifest.writer == WriterMode::Multi {
            return Ok(Vec::new());
        }
        self.manifest
            .writers(self.from, self.to)
            .map(|result| result.map_err(|reason| PlanError::Invalid { reason }))
            .collect()
    }
}

/// The last steps of moving the writer.
#[derive(Default)]
pub(super) struct PromotionSteps {
    /// After these the new region accepts writes.
    pub(super) writable: BTreeSet<StepId>,
    /// Only the last notification waits for these.
    pub(super) followups: BTreeSet<StepId>,
}

#[cfg(test)]
mod tests;
