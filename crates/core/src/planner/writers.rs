//! Places the steps of databases that have one writer. What a step does is in the database's module of [`crate::kinds`].

use std::collections::BTreeSet;

use super::{Builder, PlanError, RETRY, step_id};
use crate::kinds::Draft;
use crate::kinds::writer::{Rebuild, Writer};
use crate::manifest::WriterMode;
use crate::model::ids::StepId;
use crate::plan::Retry;

impl<'m> Builder<'m> {
    /// Nothing is fenced for a target that could not take over.
    pub(super) fn look_at_writers(&mut self) -> Result<BTreeSet<StepId>, PlanError> {
        let mut looks = BTreeSet::new();
        for writer in self.writers()? {
            let (look, timeout) = (writer.look(self.target_is_new), self.manifest.policy.fence_timeout);
            looks.insert(self.place(writer.name(), look, self.to, BTreeSet::new(), timeout)?);
        }
        Ok(looks)
    }

    /// Returns the steps after which the old region writes no more and the new one has all of its writes.
    pub(super) fn close_writers(&mut self, looks: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        let policy = &self.manifest.policy;
        let mut closed = BTreeSet::new();
        for writer in self.writers()? {
            let mut after = looks.clone();
            for fence in writer.fence() {
                after = BTreeSet::from([self.place(writer.name(), fence, self.from, after, policy.fence_timeout)?]);
            }
            closed.insert(self.place(writer.name(), writer.catch_up(), self.to, after, policy.catch_up_timeout)?);
        }
        Ok(closed)
    }

    pub(super) fn promote_writers(&mut self, grant: &StepId) -> Result<Moved, PlanError> {
        let timeout = self.manifest.policy.promote_timeout;
        let mut moved = Moved::default();
        for writer in self.writers()? {
            let promoted =
                self.place(writer.name(), writer.promote(), self.to, BTreeSet::from([grant.clone()]), timeout)?;
            if let Some(rest) = writer.after_promotion() {
                moved.rest.insert(self.place(
                    writer.name(),
                    rest,
                    self.to,
                    BTreeSet::from([promoted.clone()]),
                    timeout,
                )?);
            }
            moved.writable.insert(promoted);
        }
        Ok(moved)
    }

    pub(super) fn rebuild(
        &mut self,
        writer: &dyn Writer,
        steps: impl IntoIterator<Item = Rebuild>,
    ) -> Result<(), PlanError> {
        for Rebuild { draft: Draft { title, action, undo }, at_source, after, timeout, attempts_max } in steps {
            let id = step_id(action.name(), writer.name())?;
            let region = if at_source { self.from } else { self.to };
            let after = after.into_iter().map(|name| step_id(name, writer.name())).collect::<Result<_, _>>()?;
            let retry = Retry { attempts_max: attempts_max.unwrap_or(RETRY.attempts_max), ..RETRY };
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
            .map(|found| found.map_err(|reason| PlanError::Unfit { reason }))
            .collect()
    }
}

/// The last steps of moving the writer.
#[derive(Default)]
pub(super) struct Moved {
    /// After these the new region accepts writes.
    pub(super) writable: BTreeSet<StepId>,
    /// Only the last notice waits for these.
    pub(super) rest: BTreeSet<StepId>,
}

#[cfg(test)]
mod tests;
