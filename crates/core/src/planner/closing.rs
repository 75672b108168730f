//! The plan that closes a region which returns after a failover without its fence.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::kinds::{Draft, FenceUse};
use crate::manifest::Manifest;
use crate::model::ids::{RegionId, StepId};
use crate::plan::{Plan, PlanKind, PredictedLoss, Retry, Reversibility, Role, Step};
use crate::policy::progress::fence::leaves_old_region;

/// How often a silent region is asked. After the region returns, its writer stays open for at most this pause plus the
/// time that the provider needs.
pub(crate) const LOOK: Retry =
    Retry { attempts_max: 8, backoff_min: Duration::from_millis(250), backoff_max: Duration::from_secs(1) };
/// A snapshot of a large database can take this long.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(4 * 3600);

/// The steps that close the old region, and that keep a copy of the data that only it has.
pub(crate) fn closing_plan(failover: &Plan) -> Plan {
    let given_up = |step: &&Step| leaves_old_region(failover, step) && step.region == failover.from;
    let mut steps = detached(failover.steps.iter().filter(given_up).cloned().collect());
    for step in &mut steps {
        step.action.adapt_fence(FenceUse::ReturnedRegion);
    }
    steps.extend(steps.clone().iter().filter_map(|step| copy(failover, step)));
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
    let mut steps = others.find_map(|other| super::built_in(manifest, region, other).ok()).unwrap_or_default();
    steps.retain(|step| step.region == *region && matches!(step.action.role(), Role::Fence | Role::StopRequests));
    steps.iter_mut().for_each(|step| step.action.adapt_fence(FenceUse::Standby));
    detached(steps)
}

/// Makes steps of a failover independent of its other steps.
fn detached(mut steps: Vec<Step>) -> Vec<Step> {
    let kept: BTreeSet<StepId> = steps.iter().map(|step| step.id.clone()).collect();
    for step in &mut steps {
        step.after.retain(|id| kept.contains(id));
        step.retry = LOOK;
    }
    steps
}

/// The step that keeps the lost writes after this fence, if its kind has one.
fn copy(failover: &Plan, fence: &Step) -> Option<Step> {
    let Draft { title, action, .. } =
        fence.action.as_resource()?.keep_lost_writes(failover.generation, &failover.to)?;
    let resource = fence.id.as_str().strip_prefix(fence.action.name())?;
    Some(Step {
        id: StepId::new(format!("{}{resource}", action.name())).ok()?,
        title,
        region: fence.region.clone(),
        action: action.into(),
        after: BTreeSet::from([fence.id.clone()]),
        timeout: SNAPSHOT_TIMEOUT,
        retry: LOOK,
        reversibility: Reversibility::NothingToUndo,
        undo: None,
    })
}
