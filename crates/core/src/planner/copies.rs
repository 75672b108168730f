//! Data without replication. A switchover copies it twice: first while clients write, which may take hours, then after
//! the fence, for the writes made in between.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::custom::{Ends, step};
use super::{Builder, PlanError};
use crate::manifest::Manifest;
use crate::manifest::migration::Copied;
use crate::manifest::steps::{OnFailure, Side, Task};
use crate::model::ids::{RegionId, StepId};
use crate::plan::{Action, Again, LAST_COPY, Reversibility, Step};
use crate::policy::migration::BEGINS_COPY_BACK;

/// DynamoDB keeps the changes of a table for 24 hours. Several copies fit into that time, in case one fails.
const AGAIN_EVERY: Duration = Duration::from_secs(6 * 3600);

/// One copy from `from` to `to`, under this name.
pub(super) fn copy(
    name: &str,
    of: &Copied,
    manifest: &Manifest,
    (from, to): (&RegionId, &RegionId),
    timeout: Duration,
    after: BTreeSet<StepId>,
) -> Result<Step, PlanError> {
    command(name, of.to(manifest, to), (from, to), timeout, after)
}

/// Repeats the copy until `until` is done, so that little is left to copy at any time.
pub(super) fn copy_again(
    name: &str,
    of: &Copied,
    manifest: &Manifest,
    ends: (&RegionId, &RegionId),
    after: BTreeSet<StepId>,
    until: &StepId,
) -> Result<Step, PlanError> {
    let mut step = copy(name, of, manifest, ends, of.timeout, after)?;
    if let Action::RunProgram { program } = &mut step.action {
        program.again = Some(Again { every: AGAIN_EVERY, until: until.clone() });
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
        region: Side::Target,
        run: Some(run.to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: true,
        save: None,
        timeout,
        on_failure: OnFailure::Hold,
    };
    step(name, &task, Ends { source: from, target: Some(to) }, &BTreeMap::new(), after)
}

impl Builder<'_> {
    /// What the fence waits for, so that only little is left to copy after it.
    pub(super) fn copy_data(&mut self, near: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        let ends = (self.from, self.to);
        let mut copied = near.clone();
        for of in self.manifest.copied() {
            let name = format!("copy-{}", of.name);
            let step = copy(&name, of, self.manifest, ends, of.timeout, near.clone())?;
            copied.insert(step.id.clone());
            self.steps.push(step);
        }
        Ok(copied)
    }

    /// The target may write only when it has all data, and when its writes can be copied back.
    pub(super) fn copy_the_rest(&mut self) -> Result<(), PlanError> {
        if !self.manifest.copies_data() {
            return Ok(());
        }
        let grant = self.steps.iter().position(|step| step.action == Action::Grant);
        let Some((at, closed)) = grant.and_then(|at| Some((at, self.steps.get(at)?.after.clone()))) else {
            let reason =
                "its `migration.data` can be copied only while nobody writes, and no step closes a region".to_owned();
            return Err(PlanError::Unfit { reason });
        };
        let (from, to, timeout) = (self.from, self.to, self.manifest.policy.catch_up_timeout);
        let mut rest: Vec<Step> = Vec::new();
        for of in self.manifest.copied() {
            let name = |what: &str| format!("{what}-{}", of.name);
            let last = copy(&name(LAST_COPY), of, self.manifest, (from, to), timeout, closed.clone())?;
            let mut after = BTreeSet::from([last.id.clone()]);
            rest.push(last);
            if let Some(verify) = &of.verify {
                let equal = command(&name("verify"), verify, (from, to), timeout, after)?;
                after = BTreeSet::from([equal.id.clone()]);
                rest.push(equal);
            }
            if of.back.is_some() && self.manifest.primary() == Some(from) {
                rest.push(copy(
                    &format!("{BEGINS_COPY_BACK}{}", of.name),
                    of,
                    self.manifest,
                    (to, from),
                    timeout,
                    after,
                )?);
            }
        }
        if let Some(grant) = self.steps.get_mut(at) {
            grant.after.extend(rest.iter().map(|step| step.id.clone()));
        }
        self.steps.splice(at..at, rest);
        // Like a promotion: an undo would leave behind what the target has accepted. Only a move back copies that.
        for step in self.steps.iter_mut().filter(|step| step.action.lets_write() && step.region == *to) {
            (step.reversibility, step.undo) = (Reversibility::OneWay, None);
        }
        Ok(())
    }
}

/// A failover cannot copy what a lost region has.
pub(super) fn warning(manifest: &Manifest, from: &RegionId, to: &RegionId) -> Option<String> {
    let names: Vec<&str> = manifest.copied().iter().map(|of| of.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "{} are copied, not replicated: {to} lacks what {from} has accepted since the last copy. A switchover \
             would copy the rest first",
            names.join(", ")
        )
    })
}
