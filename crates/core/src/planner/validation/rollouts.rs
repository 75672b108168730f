//! Finds rollouts that cannot be carried out as written.

use std::time::Duration;

use super::{ITEMS_MAX, Problems};
use crate::manifest::Manifest;
use crate::manifest::rollouts::RolloutSpec;
use crate::plan::shift;

/// Longest soak time of one step.
const SOAK_MAX: Duration = Duration::from_secs(90 * 24 * 3600);

pub(super) fn check_rollout(manifest: &Manifest, spec: &RolloutSpec, path: &str, problems: &mut Problems) {
    let region = manifest.region_of(&spec.to);
    problems.require(
        region.is_some(),
        &format!("{path}.to"),
        format!("{:?} is neither a region nor a variant of this service", spec.to),
        "name a region, or a variant of `traffic`",
    );
    problems.require(
        (1..=ITEMS_MAX).contains(&spec.steps.len()),
        &format!("{path}.steps"),
        format!("{} steps", spec.steps.len()),
        format!("1 to {ITEMS_MAX}"),
    );
    for (i, stage) in spec.steps.iter().enumerate() {
        let soak = &format!("{path}.steps[{i}].soak");
        problems.require(stage.soak <= SOAK_MAX, soak, "longer than 90 days", "0s to 90d");
    }
    for (list, checks) in [("gates", &spec.gates), ("rollback", &spec.rollback)] {
        for (i, name) in checks.iter().enumerate() {
            let at = format!("{path}.{list}[{i}]");
            let Some(check) = manifest.checks.iter().find(|check| check.name == *name) else {
                problems.add(&at, format!("there is no check {name:?}"), "name one of `checks`");
                continue;
            };
            let is_covered = region.is_none_or(|region| check.regions(manifest).contains(&region));
            let to = region.map(ToString::to_string).unwrap_or_default();
            problems.require(is_covered, &at, format!("{name:?} does not cover {to}"), "add that region to the check");
        }
    }
    // The shift is checked as if the primary were active, whichever region is active now.
    if let Some(primary) = manifest.primary().filter(|_| region.is_some()) {
        let shares = shift::Shares::split(&spec.to, 50, primary.as_str());
        if let Err(reason) = shift::check(manifest, primary, &shares) {
            problems.add(format!("{path}.to"), "traffic cannot be shifted there", reason);
        }
    }
}
