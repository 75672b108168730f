//! Regions that lost their write authority without proof, and may still accept writes.

use std::cmp::Reverse;

use super::{AlertCondition, AlertKind, Remediation};
use crate::model::ids::RegionId;
use crate::model::text::excerpt;
use crate::model::time::Timestamp;
use crate::plan::Direction;
use crate::state::run::ExecutionState;
use crate::state::{ClusterState, FenceRun, Service};

/// The newest first: it is the one that people are notified of.
pub(super) fn conditions(cluster: &ClusterState, service: &Service, now: Timestamp) -> Vec<AlertCondition> {
    let mut regions: Vec<(&RegionId, &FenceRun)> = service.unfenced_regions().collect();
    regions.sort_by_key(|(_, fence_run)| Reverse(fence_run.since));
    regions.into_iter().map(|(region, fence_run)| condition(cluster, service, region, fence_run, now)).collect()
}

fn condition(
    cluster: &ClusterState,
    service: &Service,
    region: &RegionId,
    fence_run: &FenceRun,
    now: Timestamp,
) -> AlertCondition {
    let failure =
        last_failure(cluster, fence_run).map(|reason| format!(" The last attempt failed: {}.", excerpt(reason)));
    AlertCondition {
        kind: AlertKind::Unfenced,
        service: service.manifest.service.clone(),
        subject: fence_run.run.to_string(),
        to: service.active.clone(),
        since: now,
        text: format!(
            "{region} may still accept writes (not proven fenced since {}). The mesh fences it as soon as it is \
             reachable. Until then, keep clients away from it.{}",
            fence_run.since,
            failure.unwrap_or_default()
        ),
        remediations: vec![Remediation::new(
            "See why it is not fenced yet",
            format!("meshctl run watch {}", fence_run.run),
        )],
    }
}

/// Why a step that fences the region has to be tried again.
fn last_failure<'a>(cluster: &'a ClusterState, fence_run: &FenceRun) -> Option<&'a str> {
    let run = cluster.runs.get(&fence_run.run)?;
    run.plan.steps.iter().find_map(|step| match &run.work(&step.id, Direction::Forward)?.state {
        ExecutionState::Backoff { reason, .. } => Some(reason.as_str()),
        ExecutionState::Waiting
        | ExecutionState::Open
        | ExecutionState::Done
        | ExecutionState::Skipped { .. }
        | ExecutionState::Failed { .. } => None,
    })
}
