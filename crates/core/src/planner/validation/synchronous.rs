//! A synchronous standby proves something about one database only, so the service may have no other writer.

use super::Problems;
use crate::manifest::{Manifest, Risk};
use crate::planner::fence_steps;

pub(super) fn check_synchronous(manifest: &Manifest, problems: &mut Problems) {
    if !manifest.is_synchronous() {
        return;
    }
    let has_one_fence = manifest.regions.keys().all(|region| fence_steps(manifest, region).len() <= 1);
    problems.require(
        manifest.promoted().count() == 1 && has_one_fence,
        "resources",
        "`synchronous` protects one database, but a failover must also fence or promote something else",
        "move other databases, event sources, hooks and throttles to a service of their own",
    );
    problems.require(
        manifest.migration.is_none(),
        "migration",
        "a migration copies and removes data that `synchronous` does not account for",
        "remove `synchronous` for the migration",
    );
    let fencing = &manifest.fence;
    problems.require(
        fencing.fences.is_empty() || (fencing.is_self_fencing() && !fencing.accepts_unfenced()),
        "fence",
        "`synchronous` works only with fences that need no agent",
        "use `lease-endpoint` or `watchdog`, or remove `fence`",
    );
    let mut writers = manifest.primary().into_iter().flat_map(|region| manifest.writers(region, region)).flatten();
    let second_writer = match writers.any(|writer| writer.synchronous().is_some_and(|steps| steps.may_release)) {
        true => ". With `on-standby-loss: continue`, both servers commit if somebody promotes an unreachable standby",
        false => "",
    };
    problems.require(
        fencing.is_self_fencing() || manifest.accepts(Risk::UnconfirmedCommits),
        "accepted-risks",
        format!(
            "until it is fenced, an old primary reports success for commits whose wait is cancelled or turned \
             off{second_writer}"
        ),
        format!("add a `lease-endpoint` fence, or {}", Risk::UnconfirmedCommits.acceptance_hint()),
    );
}
