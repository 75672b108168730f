//! The plan that fences a region which returns after a failover without its fence.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Builder, PlanError};
use crate::kinds::{FencePurpose, StepDraft};
use crate::manifest::Manifest;
use crate::model::ids::{RegionId, StepId};
use crate::plan::{Plan, PlanKind, PredictedLoss, RetryPolicy, Reversibility, Step, StepRole};
use crate::policy::progress::fence::isolates_source;

/// How often a silent region is polled. After the region returns, its writer stays unfenced for at most this pause plus
/// the time that the provider needs.
pub(crate) const RETRY_FENCE: RetryPolicy =
    RetryPolicy { attempts_max: 8, backoff_min: Duration::from_millis(250), backoff_max: Duration::from_secs(1) };
/// A snapshot of a large database can take this long.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(4 * 3600);

/// The steps that fence the old region, and that keep a copy of the data that only it has.
pub(crate) fn deferred_fence_plan(failover: &Plan) -> Plan {
    let isolates = |step: &&Step| isolates_source(failover, step) && step.region == failover.from;
    let mut steps = detached(failover.steps.iter().filter(isolates).cloned().collect());
    for step in &mut steps {
        step.action.adapt_fence(FencePurpose::ReturnedRegion);
    }
    steps.extend(steps.clone().iter().filter_map(|step| snapshot_step(failover, step)));
    Plan {
        kind: PlanKind::Fence,
        to: failover.from.clone(),
        steps,
        warnings: Vec::new(),
        loss: PredictedLoss::Nothing,
        ..failover.clone()
    }
}

/// The steps that fence `region` in a failover, changed so that they leave a replica as it is. A step has the same id in
/// every region.
pub fn fence_steps(manifest: &Manifest, region: &RegionId) -> Vec<Step> {
    let mut others = manifest.regions.keys().filter(|other| *other != region && manifest.regions.contains_key(region));
    let mut steps = others.find_map(|other| writer_steps(manifest, region, other).ok()).unwrap_or_default();
    steps.retain(|step| {
        step.region == *region && matches!(step.action.role(), StepRole::Fence | StepRole::StopRequests)
    });
    steps.iter_mut().for_each(|step| step.action.adapt_fence(FencePurpose::Standby));
    detached(steps)
}

/// The part of a failover that contains its fences. The leader needs them in every round, so it omits checks and traffic.
fn writer_steps(manifest: &Manifest, from: &RegionId, to: &RegionId) -> Result<Vec<Step>, PlanError> {
    let mut builder = Builder { manifest, from, to, target_is_new: true, steps: Vec::new() };
    let writable = builder.move_writer(&BTreeSet::new(), BTreeSet::new())?.writable;
    builder.move_single_region_resources(&writable)?;
    Ok(builder.steps)
}

/// Makes steps of a failover independent of its other steps.
fn detached(mut steps: Vec<Step>) -> Vec<Step> {
    let kept: BTreeSet<StepId> = steps.iter().map(|step| step.id.clone()).collect();
    for step in &mut steps {
        step.after.retain(|id| kept.contains(id));
        step.retry = RETRY_FENCE;
    }
    steps
}

/// The step that keeps the lost writes after this fence, if its kind has one.
fn snapshot_step(failover: &Plan, fence: &Step) -> Option<Step> {
    let StepDraft { title, action, .. } =
        fence.action.as_resource()?.retain_lost_writes(failover.generation, &failover.to)?;
    let resource = fence.id.as_str().strip_prefix(fence.action.name())?;
    Some(Step {
        id: StepId::new(format!("{}{resource}", action.name())).ok()?,
        title,
        region: fence.region.clone(),
        action: action.into(),
        after: BTreeSet::from([fence.id.clone()]),
        timeout: SNAPSHOT_TIMEOUT,
        retry: RETRY_FENCE,
        reversibility: Reversibility::NothingToUndo,
        undo: None,
    })
}
