//! Logs each change of a region's health or of a conclusion once.

use mesh_core::controller::evaluation::{Conclusion, FailoverEvaluation, RuleState};
use mesh_core::health::{HealthStatus, RegionHealth};
use mesh_core::model::ids::{RegionId, ServiceId};
use tracing::{info, warn};

use super::metrics;
use crate::node::Node;

pub fn log_changes(before: Option<&FailoverEvaluation>, node: &Node, service: &ServiceId) {
    let Some(current) = node.evaluations.for_service(service) else { return };
    for (region, health) in &current.regions {
        let previous = before.and_then(|before| before.regions.get(region));
        if should_log(previous, health) {
            log_health(&current, region, previous, health);
            metrics::record_health_change(service, region, health);
        }
    }
    let key = conclusion_key(&current);
    if before.map(self::conclusion_key).as_ref() != Some(&key) {
        log_conclusion(&current);
        metrics::record_conclusion_change(&current, key.kind);
    }
}

/// Whether to log a region's health. A new leader's first result is logged only if it is not healthy.
fn should_log(previous: Option<&RegionHealth>, current: &RegionHealth) -> bool {
    match previous {
        Some(previous) => (previous.health, previous.pattern) != (current.health, current.pattern),
        None => current.health != HealthStatus::Healthy,
    }
}

fn log_health(
    evaluation: &FailoverEvaluation,
    region: &RegionId,
    previous: Option<&RegionHealth>,
    current: &RegionHealth,
) {
    let before = previous.map_or("none", |previous| previous.health.name());
    let (service, health, pattern) = (&evaluation.service, current.health.name(), current.pattern.name());
    let (failing, needed, fresh) = (current.quorum.failing, current.quorum.needed, current.quorum.fresh);
    let since_ms = current.since.map(|since| evaluation.at.since(since).as_millis());
    match current.health {
        HealthStatus::Down => {
            warn!(%service, %region, health, pattern, before, failing, needed, fresh, since_ms, "health");
        }
        HealthStatus::Healthy | HealthStatus::Suspect | HealthStatus::Unknown => {
            info!(%service, %region, health, pattern, before, failing, needed, fresh, since_ms, "health");
        }
    }
}

/// The part of a conclusion that stays the same from one pass to the next.
#[derive(Debug, PartialEq, Eq)]
struct ConclusionKey {
    kind: &'static str,
    blocking: Vec<&'static str>,
}

fn conclusion_key(evaluation: &FailoverEvaluation) -> ConclusionKey {
    let kind = match evaluation.conclusion {
        Conclusion::NoAction { .. } => "no-action",
        Conclusion::Blocked { .. } => "blocked",
        Conclusion::Notify { .. } => "notify",
        Conclusion::Failover { .. } => "failover",
    };
    let blocking = match evaluation.conclusion {
        Conclusion::Blocked { .. } => evaluation
            .rules
            .iter()
            .filter(|rule| matches!(rule.state, RuleState::Blocking | RuleState::Missing))
            .map(|rule| rule.rule)
            .collect(),
        Conclusion::NoAction { .. } | Conclusion::Notify { .. } | Conclusion::Failover { .. } => Vec::new(),
    };
    ConclusionKey { kind, blocking }
}

fn log_conclusion(evaluation: &FailoverEvaluation) {
    let service = &evaluation.service;
    match &evaluation.conclusion {
        Conclusion::NoAction { text } => info!(%service, reason = text, "nothing to do"),
        Conclusion::Blocked { text } => {
            warn!(%service, reason = text, blocking = ?conclusion_key(evaluation).blocking, "automatic failover is due, but blocked");
        }
        Conclusion::Notify { to, text } => warn!(%service, %to, reason = text, "operator action is required"),
        Conclusion::Failover { to, mode } => warn!(%service, %to, ?mode, "starting an automatic failover"),
    }
}
