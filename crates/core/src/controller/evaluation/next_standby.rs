//! Chooses the next standby when the target of a failover fails before it has write authority.

use std::time::Duration;

use super::{FailoverEvaluation, target};
use crate::controller::readiness::preflight_steps;
use crate::health::Evidence;
use crate::health::loss::{Onset, onset, samples};
use crate::model::ids::{Generation, Hash32, RegionId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Plan, StepRole};
use crate::planner;
use crate::policy::progress::standby::{has_next_standby, is_loss_acceptable, targets};
use crate::policy::safety;
use crate::state::evaluation::record::truncate_text;
use crate::state::health::HealthStatus;
use crate::state::readiness::NotReadyCause;
use crate::state::run::{RequiredAction, Run, RunState};
use crate::state::{ClusterState, Command, Service};

/// A target whose agents are silent for this long is given up, and the run cannot come back to it. An agent restarts,
/// or finds a new leader, within this time; the grant is delayed for longer.
const TARGET_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn due(
    cluster: &ClusterState,
    evaluation: &FailoverEvaluation,
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Option<Command> {
    let service = cluster.services.get(&evaluation.service)?;
    let run = cluster.runs.get(service.current_run.as_ref()?).filter(|run| has_next_standby(service, run))?;
    if cluster.halt_reason(run, evidence.now).is_some() {
        return None;
    }
    let reason = target_failure(service, run, evaluation, evidence)?;
    let region_health = &evaluation.regions;
    let is_down =
        |region: &RegionId| region_health.get(region).is_some_and(|status| status.health == HealthStatus::Down);
    let is_suspect = |region: &RegionId| {
        let mut lost = service.manifest.regions.keys().filter(|other| is_down(other));
        lost.any(|other| service.manifest.share_fate(region, other))
    };
    let active = region_health.get(&service.active);
    let onset = active.map_or(Onset::now(evidence.now), |active| onset(service, active, evidence.now));
    let lag = samples(service, evidence, onset);
    let others = targets(service)
        .filter(|region| **region != run.plan.to && !run.former_targets.contains_key(*region) && !is_suspect(region));
    let to = target::choose(cluster, service, onset, region_health, evidence, &lag, others)?;
    // The run cannot return to its current target, which may recover soon. The new target's lag is checked below.
    let is_not_ready =
        target::readiness_blocker(service, &to, evidence).is_some_and(|blocker| blocker.cause != NotReadyCause::Lag);
    if is_not_ready || !target::blockers(cluster, service, &to, region_health, evidence).is_empty() {
        return None;
    }
    // A plan names its run, by the generation after the service's.
    let before = Generation(run.plan.generation.0.saturating_sub(1));
    let original_service = Service { generation: before, ..service.clone() };
    let mut plan = planner::plan_failover(&original_service, &to, &planner::LossEvidence { onset, lag }).ok()?;
    require_preflight_before_grant(&mut plan);
    is_loss_acceptable(service, run, &plan.loss).then(|| Command::ChangeTarget {
        run: run.id.clone(),
        plan_hash: hash(&plan),
        plan: Box::new(plan),
        safety: safety::evaluate(cluster, service, &to, onset, region_health, evidence),
        reason: truncate_text(&reason),
    })
}

/// Makes the grant wait for the checks. In a new run the fence waits for them, but here it may be done already.
fn require_preflight_before_grant(plan: &mut Plan) {
    let preflight: Vec<StepId> = preflight_steps(plan).map(|check| check.id.clone()).collect();
    for grant in plan.steps.iter_mut().filter(|step| step.action == Action::Grant) {
        grant.after.extend(preflight.iter().cloned());
    }
}

/// How long this leader has not seen any agent of the region.
fn silence(region: &RegionId, evidence: &Evidence) -> Duration {
    let observers = evidence.observers.values().filter(|observer| observer.region == *region);
    let last = observers.filter_map(|observer| observer.last_seen_at).max().unwrap_or_default();
    evidence.now.since(last.max(evidence.leader_since))
}

/// Why the target cannot take over, if it cannot.
fn target_failure(
    service: &Service,
    run: &Run,
    evaluation: &FailoverEvaluation,
    evidence: &Evidence,
) -> Option<String> {
    let to = &run.plan.to;
    let sustained = service.manifest.policy.sustained;
    // An idle standby may not answer, and a person may have chosen it knowing that.
    let was_known = |since: Timestamp| run.cause.mode().is_none() && since.plus(sustained) <= run.started_at;
    let down = evaluation.regions.get(to).filter(|status| status.health == HealthStatus::Down);
    if down.is_some_and(|status| !status.since.is_some_and(was_known)) {
        return Some(format!("{to} is down"));
    }
    if silence(to, evidence) >= TARGET_TIMEOUT {
        return Some(format!("no agent of {to} answers"));
    }
    let RunState::Blocked { reason, need: RequiredAction::Decision { step } } = &run.state else { return None };
    let step = run.plan.step(step).filter(|step| step.region == *to)?;
    // Other failures, such as that of a user-defined command, may happen in any other target as well.
    let is_target_specific = match step.action.role() {
        StepRole::TargetPreflight | StepRole::Capacity => true,
        StepRole::Preflight => !step.action.is_dns_preflight(),
        StepRole::Fence
        | StepRole::StopRequests
        | StepRole::CatchUp
        | StepRole::AwaitLag
        | StepRole::Grant
        | StepRole::Promote
        | StepRole::Unfence
        | StepRole::Rebuild
        | StepRole::Traffic
        | StepRole::Verify
        | StepRole::Quiesce
        | StepRole::Reconfigure
        | StepRole::Drain
        | StepRole::Notify
        | StepRole::Custom
        | StepRole::CustomCheck
        | StepRole::Pause => false,
    };
    is_target_specific.then(|| format!("{} failed: {reason}", step.id))
}
