//! Data without replication. A switchover copies it twice: first while clients write, which may take hours, then after
//! the fence, for the writes made in between.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::custom::{PlanRegions, step};
use super::{Builder, PlanError};
use crate::manifest::Manifest;
use crate::manifest::migration::DataCopy;
use crate::manifest::steps::{OnFailure, Task, TaskRegion};
use crate::model::ids::{RegionId, StepId};
use crate::plan::{Action, FINAL_COPY, Repeat, Reversibility, Step};
use crate::policy::migration::REVERSE_COPY_PREFIX;

/// DynamoDB keeps the changes of a table for 24 hours. Several copies fit into that time, in case one fails.
const REPEAT_INTERVAL: Duration = Duration::from_secs(6 * 3600);

/// One copy from `from` to `to`, under this name.
pub(super) fn copy(
    name: &str,
    data: &DataCopy,
    manifest: &Manifest,
    (from, to): (&RegionId, &RegionId),
    timeout: Duration,
    after: BTreeSet<StepId>,
) -> Result<Step, PlanError> {
    command(name, data.command_for(manifest, to), (from, to), timeout, after)
}

/// Repeats the copy until `until` is done, so that little is left to copy at any time.
pub(super) fn periodic_copy(
    name: &str,
    data: &DataCopy,
    manifest: &Manifest,
    regions: (&RegionId, &RegionId),
    after: BTreeSet<StepId>,
    until: &StepId,
) -> Result<Step, PlanError> {
    let mut step = copy(name, data, manifest, regions, data.timeout, after)?;
    if let Action::RunProgram { program } = &mut step.action {
        program.repeat = Some(Repeat { every: REPEAT_INTERVAL, until: until.clone() });
    }
    Ok(step)
}

/// A copy keeps its notes where its command runs, which is always the region that receives the data.
fn command(
    name: &str,
    run: &str,
    (from, to): (&RegionId, &RegionId),
    timeout: Duration,
    after: BTreeSet<StepId>,
) -> Result<Step, PlanError> {
    let task = Task {
        region: TaskRegion::Target,
        run: Some(run.to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: true,
        save: None,
        timeout,
        on_failure: OnFailure::Block,
    };
    step(name, &task, PlanRegions { source: from, target: Some(to) }, &BTreeMap::new(), after)
}

impl Builder<'_> {
    /// What the fence waits for, so that only little is left to copy after it.
    pub(super) fn copy_data(&mut self, caught_up: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        let regions = (self.from, self.to);
        let mut copied = caught_up.clone();
        for data in self.manifest.data_copies() {
            let name = format!("copy-{}", data.name);
            let step = copy(&name, data, self.manifest, regions, data.timeout, caught_up.clone())?;
            copied.insert(step.id.clone());
            self.steps.push(step);
        }
        Ok(copied)
    }

    /// The target may write only when it has all data, and when its writes can be copied back.
    pub(super) fn add_final_copy(&mut self) -> Result<(), PlanError> {
        if !self.manifest.copies_data() {
            return Ok(());
        }
        let grant = self.steps.iter().position(|step| step.action == Action::Grant);
        let Some((at, fenced)) = grant.and_then(|at| Some((at, self.steps.get(at)?.after.clone()))) else {
            let reason =
                "its `migration.data` can be copied only while nobody writes, and no step fences a region".to_owned();
            return Err(PlanError::Invalid { reason });
        };
        let (from, to, timeout) = (self.from, self.to, self.manifest.policy.catch_up_timeout);
        let mut final_steps: Vec<Step> = Vec::new();
        for data in self.manifest.data_copies() {
            let name = |prefix: &str| format!("{prefix}-{}", data.name);
            let last = copy(&name(FINAL_COPY), data, self.manifest, (from, to), timeout, fenced.clone())?;
            let mut after = BTreeSet::from([last.id.clone()]);
            final_steps.push(last);
            if let Some(verify) = &data.verify {
                let verify_step = command(&name("verify"), verify, (from, to), timeout, after)?;
                after = BTreeSet::from([verify_step.id.clone()]);
                final_steps.push(verify_step);
            }
            if data.reverse_copy.is_some() && self.manifest.primary() == Some(from) {
                final_steps.push(copy(
                    &format!("{REVERSE_COPY_PREFIX}{}", data.name),
                    data,
                    self.manifest,
                    (to, from),
                    timeout,
                    after,
                )?);
            }
        }
        if let Some(grant) = self.steps.get_mut(at) {
            grant.after.extend(final_steps.iter().map(|step| step.id.clone()));
        }
        self.steps.splice(at..at, final_steps);
        // Like a promotion: an undo would leave behind what the target has accepted. Only a move back copies that.
        for step in self.steps.iter_mut().filter(|step| step.action.enables_writes() && step.region == *to) {
            (step.reversibility, step.undo) = (Reversibility::OneWay, None);
        }
        Ok(())
    }
}

/// A failover cannot copy what a lost region has.
pub(super) fn warning(manifest: &Manifest, from: &RegionId, to: &RegionId) -> Option<String> {
    let names: Vec<&str> = manifest.data_copies().iter().map(|data| data.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "{} are copied, not replicated: {to} lacks what {from} has accepted since the last copy. A switchover \
             would copy the rest first",
            names.join(", ")
        )
    })
}
