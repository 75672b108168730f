//! The rules for an automatic failover. Those in the first half need only the replicated state, and are evaluated again
//! when a run is committed.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{RuleResult, RuleState, order, target};
use crate::health::loss::Onset;
use crate::health::{self, Evidence};
use crate::manifest::{AutomaticMode, LossPolicy};
use crate::model::ids::RegionId;
use crate::model::text::{format_days, format_duration};
use crate::model::time::Timestamp;
use crate::plan::PredictedLoss;
use crate::planner;
use crate::policy::safety;
use crate::state::health::{FailurePattern, HealthStatus, RegionHealth};
use crate::state::{ClusterState, Service};

fn result(rule: &'static str, state: RuleState, text: impl Into<String>) -> RuleResult {
    RuleResult { rule, state, text: text.into() }
}

/// Evaluates the rules that need only the replicated state, at `now`.
pub(crate) fn replicated(cluster: &ClusterState, service: &Service, now: Timestamp) -> Vec<RuleResult> {
    vec![
        enabled(service),
        automatic(service, now),
        idle(cluster, service),
        freeze(cluster, service, now),
        window(service, now),
        cooldown(service, now),
        wave(cluster, service),
    ]
}

fn enabled(service: &Service) -> RuleResult {
    let id = &service.manifest.service;
    if service.enabled {
        return result("enabled", RuleState::Passed, format!("{id} is enabled"));
    }
    let text = format!(
        "{id} is not enabled, so the mesh only observes it: check `meshctl doctor {id}`, then run `meshctl \
         service enable {id}`"
    );
    result("enabled", RuleState::Blocking, text)
}

fn automatic(service: &Service, now: Timestamp) -> RuleResult {
    if let (AutomaticMode::Fence, Some(within)) = (service.automatic_mode(now), service.lacks_drill(now))
        && service.manifest.policy.automatic == AutomaticMode::Full
    {
        let text = format!(
            "`policy.automatic: full`, but no drill has passed within {}: the mesh does what can be undone, then a \
             person runs `meshctl run approve`. `meshctl drill {}` makes the next failover automatic again",
            format_days(within),
            service.manifest.service
        );
        return result("automatic", RuleState::Passed, text);
    }
    let mode = service.manifest.policy.automatic;
    let text = match mode {
        AutomaticMode::Off => {
            let text =
                "`policy.automatic: off`: a person starts every failover; `notify`, `fence` or `full` would change it";
            return result("automatic", RuleState::Blocking, text);
        }
        AutomaticMode::Notify => "`policy.automatic: notify`: people are notified, and nothing is done",
        AutomaticMode::Fence => {
            "`policy.automatic: fence`: the mesh does what can be undone, then a person runs `meshctl run approve`"
        }
        AutomaticMode::Full => "`policy.automatic: full`: the whole failover is carried out",
    };
    result("automatic", RuleState::Passed, text)
}

fn idle(cluster: &ClusterState, service: &Service) -> RuleResult {
    match service.current_run.as_ref().and_then(|run| cluster.runs.get(run)) {
        None => result("idle", RuleState::Passed, "no run of the service is in progress"),
        Some(run) if service.is_automatically_preemptible(run) => {
            let text = format!("run {} {}, and a failover ends it", run.id, run.describe_activity());
            result("idle", RuleState::Passed, text)
        }
        Some(run) => {
            let text = format!(
                "run {} ({} to {}) is {}: `meshctl run watch {}`",
                run.id,
                run.plan.kind,
                run.plan.to,
                run.state.name(),
                run.id
            );
            result("idle", RuleState::Blocking, text)
        }
    }
}

fn freeze(cluster: &ClusterState, service: &Service, now: Timestamp) -> RuleResult {
    let id = &service.manifest.service;
    let Some(freeze) = cluster.active_freeze(id, now) else {
        return result("freeze", RuleState::Passed, "nothing is frozen");
    };
    let (scope, argument) = match &service.freeze {
        Some(own) if own == freeze => (id.to_string(), format!(" {id}")),
        Some(_) | None => ("the whole mesh".to_owned(), String::new()),
    };
    let text = format!(
        "{scope} is frozen for another {} by {}: {}. `meshctl unfreeze{argument}` ends it",
        format_duration(freeze.until.since(now)),
        freeze.by,
        freeze.reason
    );
    result("freeze", RuleState::Blocking, text)
}

fn window(service: &Service, now: Timestamp) -> RuleResult {
    let windows = &service.manifest.policy.windows;
    if windows.is_empty() {
        return result("window", RuleState::Passed, "the mesh may act at any time");
    }
    let listed = windows.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    if windows.iter().any(|window| window.contains(now)) {
        return result("window", RuleState::Passed, format!("now is within {listed} (UTC)"));
    }
    let opens = windows.iter().filter_map(|window| window.next_opening(now)).min();
    let when = opens.map_or_else(|| "never".to_owned(), |at| format!("in {}", format_duration(at.since(now))));
    result("window", RuleState::Blocking, format!("now is outside {listed} (UTC): the next window opens {when}"))
}

fn cooldown(service: &Service, now: Timestamp) -> RuleResult {
    let (id, period) = (&service.manifest.service, service.manifest.policy.cooldown);
    let Some(last) = service.last_automatic_at else {
        return result("cooldown", RuleState::Passed, "it has not been moved automatically yet");
    };
    if service.acknowledged_at.is_some_and(|at| at >= last) {
        return result("cooldown", RuleState::Passed, "a person has acknowledged the last automatic move");
    }
    let since = now.since(last);
    if since >= period {
        let text = format!(
            "the last automatic move began {} ago, and the cooldown of {} is over",
            format_duration(since),
            format_duration(period)
        );
        return result("cooldown", RuleState::Passed, text);
    }
    let text = format!(
        "an automatic move began {} ago, and the cooldown of {} has {} left. Check what happened, then run `meshctl \
         service reset-cooldown {id}`",
        format_duration(since),
        format_duration(period),
        format_duration(period.saturating_sub(since))
    );
    result("cooldown", RuleState::Blocking, text)
}

fn wave(cluster: &ClusterState, service: &Service) -> RuleResult {
    match order::wave_blocker(cluster, &service.active) {
        Some(text) => result("wave", RuleState::Blocking, text),
        None => {
            let text = format!(
                "{} of at most {} concurrent moves are in progress",
                order::moving_runs(cluster).len(),
                crate::state::WAVE_SIZE
            );
            result("wave", RuleState::Passed, text)
        }
    }
}

// ---- rules that need evidence ----

pub(super) fn active_health(service: &Service, active: Option<&RegionHealth>, now: Timestamp) -> RuleResult {
    let region = &service.active;
    let Some(status) = active else {
        let text = format!("no data about {region}: it needs a critical check, and agents that run it");
        return result("health", RuleState::Missing, text);
    };
    let since = status.since.map(|since| format!(" for {}", format_duration(now.since(since)))).unwrap_or_default();
    let required = format_duration(service.manifest.policy.sustained);
    let missing = match status.missing.as_slice() {
        [] => String::new(),
        several => format!("; for `down` it also needs: {}", several.join("; ")),
    };
    let pattern = status.pattern.name();
    match status.health {
        HealthStatus::Down => {
            result("health", RuleState::Passed, format!("{region} is down{since}; {required} are needed"))
        }
        HealthStatus::Healthy => result("health", RuleState::Blocking, format!("{region} is healthy")),
        HealthStatus::Suspect => {
            let text = format!("{region} is suspect{since} ({pattern}), which is not down{missing}");
            result("health", RuleState::Blocking, text)
        }
        HealthStatus::Unknown => {
            let text = format!("{region} is unknown ({pattern}), and unknown is never down{missing}");
            result("health", RuleState::Missing, text)
        }
    }
}

pub(super) fn quorum(service: &Service, active: Option<&RegionHealth>) -> RuleResult {
    let Some(status) = active else { return result("quorum", RuleState::Missing, "no agent observes it") };
    let quorum = &status.quorum;
    let needed = format!("{} in {} other regions are needed", quorum.needed, quorum.regions_needed);
    if status.health == HealthStatus::Down {
        let text = format!(
            "{} of {} fresh observers in {} regions see {} fail; {needed}",
            quorum.failing, quorum.fresh, quorum.regions_failing, service.active
        );
        let enough = quorum.failing >= quorum.needed && quorum.regions_failing >= quorum.regions_needed;
        return result("quorum", if enough { RuleState::Passed } else { RuleState::Missing }, text);
    }
    let text = format!("{} observers of {} are fresh; {needed}", quorum.fresh, service.active);
    if quorum.fresh >= quorum.needed {
        result("quorum", RuleState::Passed, text)
    } else {
        result("quorum", RuleState::Missing, format!("{text}: start agents in the other regions"))
    }
}

pub(super) fn most_regions(region_health: &BTreeMap<RegionId, RegionHealth>) -> RuleResult {
    let lost = region_health.iter().find(|(_, status)| status.pattern == FailurePattern::MostRegionsDown);
    match lost {
        Some((region, _)) => {
            let text = format!(
                "most regions appear down, including {region}. The observers are probably partitioned, so the \
                 mesh does nothing until that ends"
            );
            result("most-regions", RuleState::Blocking, text)
        }
        None => result("most-regions", RuleState::Passed, "most regions answer"),
    }
}

pub(super) fn readiness(
    cluster: &ClusterState,
    service: &Service,
    to: Option<&RegionId>,
    region_health: &BTreeMap<RegionId, RegionHealth>,
    evidence: &Evidence,
) -> RuleResult {
    let Some(to) = to else {
        return result("target", RuleState::Blocking, "the service has no other region");
    };
    let blockers = target::blockers(cluster, service, to, region_health, evidence);
    if let Some(blocker) = target::readiness_blocker(service, to, evidence).filter(|_| blockers.is_empty()) {
        let text = format!(
            "{to} is healthy, but the last check found that it cannot take over: {}. The run checks again before it \
             changes anything",
            blocker.text
        );
        return result("target", RuleState::Passed, text);
    }
    if blockers.is_empty() {
        let text = format!(
            "{to} is healthy, and {} of its agents are connected. The first steps of the run check its capacity before \
             anything is changed",
            target::available_agents(to, evidence)
        );
        return result("target", RuleState::Passed, text);
    }
    result("target", RuleState::Blocking, format!("{to} cannot take over: {}", blockers.join("; ")))
}

/// Invariant RpoGate.
pub(super) fn rpo(service: &Service, loss: &PredictedLoss, onset: Onset, now: Timestamp) -> RuleResult {
    if let (PredictedLoss::Nothing, Some(standby)) = (loss, &service.synchronous_standby) {
        return result("rpo", RuleState::Passed, format!("{standby} has every confirmed commit"));
    }
    if *loss == PredictedLoss::Nothing {
        return result("rpo", RuleState::NotApplicable, "no database is promoted");
    }
    let policy = &service.manifest.policy;
    let objective = service.manifest.objectives.rpo;
    let counted =
        loss.total().map(|_| format!(", counted to {} ago", format_duration(now.since(onset.at)))).unwrap_or_default();
    let text = format!("expected loss: {}{counted}; the objective is {}", loss.describe(), format_duration(objective));
    if loss.is_within(objective) {
        return result("rpo", RuleState::Passed, text);
    }
    match (service.automatic_mode(now), policy.loss) {
        (_, LossPolicy::Accept) => {
            result("rpo", RuleState::Passed, format!("{text}. `policy.loss: accept` accepts it"))
        }
        (AutomaticMode::Fence, LossPolicy::Block) => {
            result("rpo", RuleState::Passed, format!("{text}. Two people must approve the promotion"))
        }
        (AutomaticMode::Off | AutomaticMode::Notify | AutomaticMode::Full, LossPolicy::Block) => {
            let state = if loss.total().is_none() { RuleState::Missing } else { RuleState::Blocking };
            let id = &service.manifest.service;
            let text = format!(
                "{text}. A person may accept it with `meshctl failover {id} --to REGION`; `policy.loss: accept` would do so always"
            );
            result("rpo", state, text)
        }
    }
}

/// The service's dependencies must leave a lost region first. One may stay only if its own checks show that it still
/// works there.
pub(super) fn dependencies(
    cluster: &ClusterState,
    service: &Service,
    active: Option<&RegionHealth>,
    evidence: &Evidence,
) -> RuleResult {
    let (id, from) = (&service.manifest.service, &service.active);
    if let Some((other, run)) = order::dependency_moving(cluster, service, from) {
        let text = format!("{other}, on which it depends, is still moving out of {from}: run {run}");
        return result("order", RuleState::Blocking, text);
    }
    let dependencies = order::dependencies_in(cluster, service, from);
    if dependencies.contains(id) {
        let text = format!("{id} depends on itself via other services: remove one `depends-on` from the cycle");
        return result("order", RuleState::Blocking, text);
    }
    for other in &dependencies {
        let Some(dependency) = cluster.services.get(other) else { continue };
        if let Some((state, problem)) = may_have_failed(dependency, from, active, evidence) {
            return result("order", state, format!("{other}, on which it depends, {problem}: `meshctl why {other}`"));
        }
    }
    if service.manifest.depends_on.is_empty() {
        return result("order", RuleState::Passed, "it depends on no other service");
    }
    result(
        "order",
        RuleState::Passed,
        format!("every service on which it depends has left {from}, or is healthy there"),
    )
}

/// Why `dependency` is not known to work in `region`, where the service that depends on it has the health status
/// `dependent`.
fn may_have_failed(
    dependency: &Service,
    region: &RegionId,
    dependent: Option<&RegionHealth>,
    evidence: &Evidence,
) -> Option<(RuleState, String)> {
    let status = health::assess(dependency, evidence).get(region).map_or(HealthStatus::Unknown, |health| health.health);
    let checks = health::decisive_checks(&dependency.manifest, region);
    let slowest = checks.into_iter().map(health::failure_reported_within).max().unwrap_or_default();
    let onset = dependent.and_then(|health| health.since);
    let remaining = onset.map_or(Duration::ZERO, |onset| onset.plus(slowest).since(evidence.now));
    Some(match status {
        HealthStatus::Down | HealthStatus::Suspect => {
            (RuleState::Blocking, format!("is {} in {region} too and has not moved", status.name()))
        }
        HealthStatus::Healthy | HealthStatus::Unknown if health::has_new_checks(dependency, evidence.now) => {
            (RuleState::Blocking, "has new checks, and not all of them have a result yet".to_owned())
        }
        HealthStatus::Unknown => (RuleState::Missing, format!("has not moved, and its health in {region} is unknown")),
        HealthStatus::Healthy if remaining.is_zero() => return None,
        HealthStatus::Healthy => (
            RuleState::Missing,
            format!("has not moved, and its checks need up to {} more to detect an outage", format_duration(remaining)),
        ),
    })
}

/// Checks that the failover can be planned, in an order that the safety rules allow.
pub(super) fn plan(cluster: &ClusterState, service: &Service, to: &RegionId) -> RuleResult {
    let plan = match planner::plan_failover(service, to, &planner::LossEvidence::default()) {
        Ok(plan) => plan,
        Err(error) => return result("plan", RuleState::Blocking, error.to_string()),
    };
    match safety::conflicting_rules(cluster, service, &plan).first() {
        Some((rule, reason)) => {
            let text = format!("safety rule {} (`{}`) cannot be met: {reason}", rule.name, rule.rule);
            result("plan", RuleState::Blocking, text)
        }
        None => result("plan", RuleState::Passed, format!("{} steps", plan.steps.len())),
    }
}
