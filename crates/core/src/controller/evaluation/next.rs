//! The commands that follow from evaluations: starts of runs (as many as fit in the wave, out of one region at a time),
//! notes of what a person should do, and updates to blocked runs that people need before they approve.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::next_standby;
use super::{Conclusion, EvaluationRecord, FailoverEvaluation, RuleResult, RuleState, evaluate, order, suggest_target};
use crate::health::loss::{Onset, expected, onset, samples};
use crate::health::{self, Evidence};
use crate::manifest::AutomaticMode;
use crate::model::ids::{Hash32, RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::{Plan, PlanKind, PredictedLoss};
use crate::planner;
use crate::policy::progress::approvals::loss_approvals_missing;
use crate::policy::progress::fence::{is_fence_confirmed, unanswered_fence, was_fence_skipped};
use crate::policy::progress::standby::{has_next_standby, targets};
use crate::policy::safety;
use crate::state::alert::AlertKind;
use crate::state::evaluation::record::truncate_text;
use crate::state::health::HealthStatus;
use crate::state::run::{BY_MESH, RequiredAction, Run, RunCause, RunState};
use crate::state::{ClusterState, Command, Service, WAVE_SIZE};

/// People are notified of a blocked failover only after this multiple of `sustained`. Short blocks are normal: a full
/// wave, a dependency, a new leader.
const BLOCKED_ALERT_FACTOR: u32 = 2;
/// A growth of the expected loss below this is not worth an entry of the log.
const GROWTH_MIN: Duration = Duration::from_secs(1);

/// The commands that are due now. `hash` identifies a plan, as in approvals and in the log.
pub fn next(cluster: &ClusterState, evidence: &Evidence, hash: &dyn Fn(&Plan) -> Hash32) -> Vec<Command> {
    let evaluations: Vec<FailoverEvaluation> = cluster
        .services
        .values()
        .filter(|service| needs_evaluation(cluster, service))
        .map(|service| {
            let region_health = health::assess(service, evidence);
            evaluate(cluster, &service.manifest.service, &region_health, evidence)
        })
        .collect();
    commands(cluster, &evaluations.iter().collect::<Vec<_>>(), evidence, hash)
}

/// Whether evaluating the service can result in a command.
pub fn needs_evaluation(cluster: &ClusterState, service: &Service) -> bool {
    match service.current_run.as_ref().and_then(|run| cluster.runs.get(run)) {
        // No run starts while another is in progress, but that run's loss may still matter, and its target may fail.
        Some(run) if !service.is_automatically_preemptible(run) => {
            is_loss_relevant(run, cluster.now) || has_next_standby(service, run)
        }
        Some(_) | None => service.manifest.policy.automatic != AutomaticMode::Off,
    }
}

/// Whether this evaluation can result in a command.
pub fn may_command(cluster: &ClusterState, evaluation: &FailoverEvaluation) -> bool {
    let moving = || {
        let service = cluster.services.get(&evaluation.service)?;
        let run = cluster.runs.get(service.current_run.as_ref()?)?;
        Some(is_loss_relevant(run, cluster.now) || has_next_standby(service, run))
    };
    match evaluation.conclusion {
        Conclusion::Failover { .. } | Conclusion::Notify { .. } => true,
        Conclusion::NoAction { .. } | Conclusion::Blocked { .. } => {
            moving() == Some(true)
                || blocked_alert(cluster, evaluation).is_some()
                || !resolve_outage_alerts(cluster, evaluation).is_empty()
        }
    }
}

/// Like [`next`], for evaluations that were already made.
pub fn commands(
    cluster: &ClusterState,
    evaluations: &[&FailoverEvaluation],
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Vec<Command> {
    let mut commands: Vec<Command> =
        evaluations.iter().filter_map(|evaluation| record_increased_loss(cluster, evaluation, evidence)).collect();
    commands.extend(evaluations.iter().filter_map(|evaluation| next_standby::due(cluster, evaluation, evidence, hash)));
    commands.extend(evaluations.iter().filter_map(|evaluation| match &evaluation.conclusion {
        Conclusion::Notify { to, text } => Some(Command::RecordFailoverNeeded {
            service: evaluation.service.clone(),
            to: to.clone(),
            text: truncate_text(text),
        }),
        Conclusion::Blocked { .. } => blocked_alert(cluster, evaluation),
        Conclusion::NoAction { .. } | Conclusion::Failover { .. } => None,
    }));
    commands.extend(evaluations.iter().flat_map(|evaluation| resolve_outage_alerts(cluster, evaluation)));
    commands.extend(starts(cluster, evaluations, evidence, hash));
    commands
}

/// Ends the outage alerts of a service whose active region is healthy again.
fn resolve_outage_alerts(cluster: &ClusterState, evaluation: &FailoverEvaluation) -> Vec<Command> {
    let Some(service) = cluster.services.get(&evaluation.service) else { return Vec::new() };
    let is_healthy =
        evaluation.regions.get(&service.active).is_some_and(|active| active.health == HealthStatus::Healthy);
    let open = |kind: &AlertKind| service.alerts.get(kind).is_some_and(|alert| alert.resolved_at.is_none());
    let ended = AlertKind::REGION_DOWN.into_iter().filter(|kind| is_healthy && open(kind));
    ended.map(|kind| Command::ResolveAlert { service: evaluation.service.clone(), kind }).collect()
}

/// Reports a service that is down and is not moved, because a rule blocks that or the mode is `off`, unless people were
/// already notified.
fn blocked_alert(cluster: &ClusterState, evaluation: &FailoverEvaluation) -> Option<Command> {
    let Conclusion::Blocked { text } = &evaluation.conclusion else { return None };
    let service = cluster.services.get(&evaluation.service)?;
    let policy = &service.manifest.policy;
    if !service.enabled || cluster.moving_run(service).is_some() {
        return None;
    }
    let (kind, after, text) = match policy.automatic {
        AutomaticMode::Fence | AutomaticMode::Full => {
            (AlertKind::FailoverBlocked, policy.sustained.saturating_mul(BLOCKED_ALERT_FACTOR), text.clone())
        }
        AutomaticMode::Off => (AlertKind::Down, policy.sustained, manual_failover_text(service, evaluation)),
        AutomaticMode::Notify => return None,
    };
    let active = evaluation.regions.get(&service.active).filter(|active| active.health == HealthStatus::Down)?;
    if evaluation.at.since(active.since?) < after {
        return None;
    }
    if service.alerts.get(&kind).is_some_and(|alert| alert.is_active_or_recent(evaluation.at)) {
        return None;
    }
    let to = suggest_target(service, &evaluation.regions).or_else(|| targets(service).next())?.clone();
    Some(Command::RecordFailoverNeeded { service: evaluation.service.clone(), to, text: truncate_text(&text) })
}

fn manual_failover_text(service: &Service, evaluation: &FailoverEvaluation) -> String {
    let is_blocking = |rule: &&RuleResult| matches!(rule.state, RuleState::Blocking | RuleState::Missing);
    let others = evaluation.rules.iter().filter(is_blocking).filter(|rule| rule.rule != "automatic");
    let others: Vec<&str> = others.map(|rule| rule.text.as_str()).collect();
    let id = &service.manifest.service;
    let text =
        format!("{} is down. With `automatic: off`, {id} moves only if a person starts a failover", service.active);
    if others.is_empty() { text } else { format!("{text}. Blocked by: {}", others.join(". ")) }
}

fn starts(
    cluster: &ClusterState,
    evaluations: &[&FailoverEvaluation],
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Vec<Command> {
    let moving = order::moving_runs(cluster);
    let slots = WAVE_SIZE.saturating_sub(moving.len());
    let mut due: BTreeMap<&RegionId, Vec<Command>> = BTreeMap::new();
    let acting: BTreeSet<&ServiceId> = evaluations
        .iter()
        .filter(|candidate| should_fail_over(candidate))
        .map(|candidate| &candidate.service)
        .collect();
    for evaluation in evaluations {
        let Some(service) = cluster.services.get(&evaluation.service) else { continue };
        // The service's dependencies start first, and their runs block it until they are done.
        if order::dependencies_in(cluster, service, &service.active).iter().any(|other| acting.contains(other)) {
            continue;
        }
        if let Some(command) = start(cluster, service, evaluation, evidence, hash) {
            due.entry(&service.active).or_default().push(command);
        }
    }
    let event = match moving.first() {
        Some(run) => due.remove(&run.plan.from),
        // One region at a time, starting with the one that affects the most services.
        None => due.into_values().rev().max_by_key(Vec::len),
    };
    event.into_iter().flatten().take(slots).collect()
}

fn should_fail_over(evaluation: &FailoverEvaluation) -> bool {
    match evaluation.conclusion {
        Conclusion::Failover { .. } => true,
        Conclusion::NoAction { .. } | Conclusion::Blocked { .. } | Conclusion::Notify { .. } => false,
    }
}

fn start(
    cluster: &ClusterState,
    service: &Service,
    evaluation: &FailoverEvaluation,
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Option<Command> {
    let Conclusion::Failover { to, .. } = &evaluation.conclusion else { return None };
    let active = evaluation.regions.get(&service.active)?;
    let onset = onset(service, active, evidence.now);
    let loss_evidence = planner::LossEvidence { onset, lag: samples(service, evidence, onset) };
    let plan = planner::plan_failover(service, to, &loss_evidence).ok()?;
    Some(Command::StartRun {
        plan_hash: hash(&plan),
        plan: Box::new(plan),
        by: BY_MESH.to_owned(),
        cause: RunCause::Automatic { evaluation: Box::new(EvaluationRecord::from(evaluation)) },
        loss: None,
        safety: safety::evaluate(cluster, service, to, onset, &evaluation.regions, evidence),
        approvals: Vec::new(),
        parent: None,
    })
}

/// Updates the run's expected loss if it has grown beyond what an approver would be shown, or beyond what may be lost
/// without approval.
fn record_increased_loss(
    cluster: &ClusterState,
    evaluation: &FailoverEvaluation,
    evidence: &Evidence,
) -> Option<Command> {
    let service = cluster.services.get(&evaluation.service)?;
    let run = cluster.runs.get(service.current_run.as_ref()?)?;
    if !is_loss_relevant(run, cluster.now) {
        return None;
    }
    let from = evaluation.regions.get(&run.plan.from)?;
    let onset = match from.health {
        HealthStatus::Down => onset(service, from, evidence.now),
        // The region may keep accepting writes while people decide.
        HealthStatus::Healthy | HealthStatus::Suspect => Onset::now(evidence.now),
        HealthStatus::Unknown => return None,
    };
    let loss = expected(service, &run.plan.to, onset, &samples(service, evidence, onset));
    let (recorded, now) = (run.loss.total()?, loss.total()?);
    let objective = service.manifest.objectives.rpo;
    let has_increased = match awaits_approval(run) {
        true => now > recorded.saturating_add(GROWTH_MIN.max(recorded / 10)),
        false => recorded <= objective && now > objective,
    };
    has_increased.then(|| Command::RecordLoss { run: run.id.clone(), loss })
}

/// Whether the expected loss still affects how the run continues. A loss that people have accepted is not changed.
pub(crate) fn is_loss_relevant(run: &Run, now: Timestamp) -> bool {
    awaits_approval(run) || may_lose_without_approval(run, now)
}

/// Whether the run may still give up writes without approval: the old region is not fenced yet, and if its lease ends
/// before the fence is done, the expected loss decides whether people are asked. Leases also end while a run is
/// blocked.
pub(super) fn may_lose_without_approval(run: &Run, now: Timestamp) -> bool {
    let accepted = run.promotion_approval.is_some() || was_fence_skipped(run) || loss_approvals_missing(run, now) == 0;
    let moves = run.plan.kind == PlanKind::Failover && run.loss != PredictedLoss::Nothing;
    let goes_forward = run.rollback.is_none() && !run.state.is_terminal();
    moves && goes_forward && !accepted && !is_fence_confirmed(run)
}

/// Whether the run waits for an approval. Only then does the loss that is shown to people matter.
fn awaits_approval(run: &Run) -> bool {
    let is_approval = |need: &RequiredAction| match need {
        RequiredAction::LossApproval { .. } | RequiredAction::Approval { .. } => true,
        RequiredAction::Decision { .. } | RequiredAction::Discard { .. } => false,
    };
    let waits = match &run.state {
        RunState::Blocked { need, .. } => is_approval(need),
        RunState::Running => unanswered_fence(run).is_some(),
        RunState::RollingBack | RunState::Done | RunState::Compensated | RunState::Refused { .. } => false,
    };
    run.plan.kind == PlanKind::Failover && run.loss != PredictedLoss::Nothing && waits
}
