//! The plans that change the synchronous standby, and the steps that agents read to watch it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Builder, PlanError, RETRY, finish, invalid};
use crate::kinds::StepDraft;
use crate::kinds::writer::SynchronousSteps;
use crate::manifest::Manifest;
use crate::model::ids::{RegionId, StepId};
use crate::plan::{Plan, PlanKind, PredictedLoss, Reversibility, Step};
use crate::state::Service;

/// If the standby is lost during a step, commits wait until the step has failed.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// Makes `to` the synchronous standby. If it is the active region, that commits alone.
pub(crate) fn plan(service: &Service, to: &RegionId) -> Result<Plan, PlanError> {
    let (manifest, from) = (&service.manifest, &service.active);
    let steps = steps(manifest, from, to).ok_or_else(|| invalid("the manifest has no `synchronous`"))?;
    let drafts = match from == to {
        true if !steps.may_release => return Err(invalid("the manifest lets no commit continue without a standby")),
        true => vec![(steps.release, from)],
        false => vec![(steps.prepare, to), (steps.require, from)],
    };
    let mut builder = Builder { manifest, from, to, target_is_new: false, steps: Vec::new() };
    let (name, mut after) = (manifest.promoted().next().unwrap_or_default(), BTreeSet::new());
    for (draft, region) in drafts {
        after = [builder.add_step(name, draft, region, after, STEP_TIMEOUT)?].into();
    }
    finish(service, PlanKind::Replication, to, builder.steps, Vec::new(), PredictedLoss::Nothing)
}

/// Open if a commit can succeed without `standby`.
pub(crate) fn standby_watch(manifest: &Manifest, active: &RegionId, standby: &RegionId) -> Option<Step> {
    watch(steps(manifest, active, standby)?.require, &format!("commits-without-{standby}"), active)
}

/// Partial while commits wait for a lost standby.
pub(crate) fn stall_watch(manifest: &Manifest, active: &RegionId) -> Option<Step> {
    watch(steps(manifest, active, active)?.release, "commit-stalls", active)
}

pub(super) fn adapt_checks(steps: &mut [Step]) {
    for step in steps {
        if let Some(adapted) = step.action.as_resource().and_then(|action| action.for_synchronous_target()) {
            step.action = adapted.into();
        }
    }
}

fn steps(manifest: &Manifest, from: &RegionId, to: &RegionId) -> Option<SynchronousSteps> {
    manifest.writers(from, to).flatten().find_map(|writer| writer.synchronous())
}

fn watch(draft: StepDraft, id: &str, region: &RegionId) -> Option<Step> {
    Some(Step {
        id: StepId::new(id).ok()?,
        title: draft.title,
        region: region.clone(),
        action: draft.action.into(),
        after: BTreeSet::new(),
        timeout: STEP_TIMEOUT,
        retry: RETRY,
        reversibility: Reversibility::NothingToUndo,
        undo: None,
    })
}
