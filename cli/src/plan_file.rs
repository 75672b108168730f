//! A plan kept in a file, so that what two people sign is what is started: its hash covers all of it.

use std::io::Read;
use std::path::Path;

use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::{Plan, PlanKind};
use mesh_proto::{plan_hash, v1};
use prost::Message;

use crate::failure::Failure;
use crate::mesh::{Plans, ServicePlan};

/// Larger than any plan that a message can carry.
const PLAN_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Saves the plan. There must be exactly one.
pub fn save(path: &Path, plans: &Plans) -> Result<(), Failure> {
    let [planned] = plans.planned.as_slice() else {
        return Err(Failure::usage(format!("{} services would move: name one with --service", plans.planned.len())));
    };
    if let Some(run) = &planned.existing_run {
        return Err(Failure::refused(format!("run {run} does this already")));
    }
    let bytes = v1::Plan::from(&planned.plan).encode_to_vec();
    std::fs::write(path, bytes).map_err(|error| Failure::file(path, "write", &error))
}

/// Refuses a plan of another kind, so that a switchover never starts a failover.
pub fn load_of_kind(
    path: &Path,
    kind: PlanKind,
    to: Option<&RegionId>,
    services: &[ServiceId],
) -> Result<Plans, Failure> {
    let plans = load(path, to, services)?;
    if let Some(other) = plans.planned.iter().map(|planned| planned.plan.kind).find(|found| *found != kind) {
        return Err(Failure::usage(format!("{} contains the plan of a {other}, not of a {kind}", path.display())));
    }
    Ok(plans)
}

/// `to`: the region that the person named, if any.
pub fn load(path: &Path, to: Option<&RegionId>, services: &[ServiceId]) -> Result<Plans, Failure> {
    let to_failure = |error: std::io::Error| Failure::file(path, "read", &error);
    let mut bytes = Vec::new();
    std::fs::File::open(path).map_err(to_failure)?.take(PLAN_BYTES_MAX).read_to_end(&mut bytes).map_err(to_failure)?;
    let no_plan = |reason: String| Failure::usage(format!("{} contains no plan: {reason}", path.display()));
    let wire = v1::Plan::decode(bytes.as_slice()).map_err(|error| no_plan(error.to_string()))?;
    let plan = Plan::try_from(wire).map_err(|error| no_plan(error.to_string()))?;
    if to.is_some_and(|to| plan.to != *to) || services.iter().any(|service| *service != plan.service) {
        return Err(Failure::usage(format!("{} is a plan to move {} to {}", path.display(), plan.service, plan.to)));
    }
    let hash = plan_hash(&plan);
    Ok(Plans { planned: vec![ServicePlan { plan, hash, wave: 0, existing_run: None }], skipped: Vec::new() })
}
