//! The decision to act: replicated state, health statuses and evidence in; an evaluation, rule by rule, and commands
//! out.
//!
//! Every rule is evaluated every time, even while nothing is wrong, so that `why` can report what would block a
//! failover. A leader's decision is checked again when it is committed ([`crate::apply`]), as far as the replicated
//! state allows. Every blocking condition is either in that state and expires, or is evidence that a new leader gathers
//! itself. So a leader that fails together with the primary does not block the failover.

use std::collections::BTreeMap;

use crate::controller::drift;
use crate::health::loss::Onset;
use crate::health::{Evidence, loss};
use crate::manifest::AutomaticMode;
use crate::model::ids::{RegionId, ServiceId};
use crate::model::text;
use crate::model::time::Timestamp;
use crate::plan::PredictedLoss;
use crate::policy::progress::standby;
use crate::policy::safety;
use crate::state::alert::{Alert, AlertKind};
use crate::state::health::{HealthStatus, RegionHealth};
use crate::state::{ClusterState, Service};

pub mod loss_recheck;
pub mod next;
pub(crate) mod next_standby;
pub mod order;
pub(crate) mod rules;
mod target;
#[cfg(test)]
pub(crate) mod tests;

pub use crate::state::evaluation::record::{EvaluationRecord, RuleRecord};
pub use crate::state::evaluation::{Conclusion, FailoverEvaluation, RuleResult, RuleState};
pub use next::{commands, may_command, next};
pub use target::{recommended, suggest_target};

/// Decides what to do about one service, based on its current health statuses. Pure.
pub fn evaluate(
    cluster: &ClusterState,
    service: &ServiceId,
    region_health: &BTreeMap<RegionId, RegionHealth>,
    evidence: &Evidence,
) -> FailoverEvaluation {
    evaluate_target(cluster, service, None, region_health, evidence)
}

/// Like [`evaluate`], for a given target.
pub fn evaluate_target(
    cluster: &ClusterState,
    id: &ServiceId,
    to: Option<&RegionId>,
    region_health: &BTreeMap<RegionId, RegionHealth>,
    evidence: &Evidence,
) -> FailoverEvaluation {
    let now = evidence.now;
    let evaluation = |rules, conclusion, next_evaluation_at| FailoverEvaluation {
        service: id.clone(),
        at: now,
        regions: region_health.clone(),
        readings: cluster
            .services
            .get(id)
            .map(|service| drift::readings(cluster, service, evidence))
            .unwrap_or_default(),
        rules,
        conclusion,
        next_evaluation_at,
    };
    let Some(service) = cluster.services.get(id) else {
        let text = format!("no service {id}: see `meshctl status`");
        return evaluation(Vec::new(), Conclusion::NoAction { text }, None);
    };
    let evaluator = Evaluator::new(cluster, service, to, region_health, evidence);
    let rules = evaluator.rules();
    let conclusion = evaluator.conclude(&rules);
    evaluation(rules, conclusion, evaluator.next_evaluation_at())
}

/// One service, the evidence about it, and its failover target.
struct Evaluator<'a> {
    cluster: &'a ClusterState,
    service: &'a Service,
    region_health: &'a BTreeMap<RegionId, RegionHealth>,
    evidence: &'a Evidence,
    active: Option<&'a RegionHealth>,
    to: Option<RegionId>,
    onset: Onset,
    loss: PredictedLoss,
}

impl<'a> Evaluator<'a> {
    fn new(
        cluster: &'a ClusterState,
        service: &'a Service,
        to: Option<&RegionId>,
        region_health: &'a BTreeMap<RegionId, RegionHealth>,
        evidence: &'a Evidence,
    ) -> Self {
        let active = region_health.get(&service.active);
        let onset = active.map_or(Onset::now(evidence.now), |active| loss::onset(service, active, evidence.now));
        let requested = to.filter(|to| **to != service.active && service.manifest.regions.contains_key(*to)).cloned();
        let samples = loss::samples(service, evidence, onset);
        let others = standby::targets(service);
        let to =
            requested.or_else(|| target::choose(cluster, service, onset, region_health, evidence, &samples, others));
        let loss = match &to {
            Some(to) => loss::expected(service, to, onset, &samples),
            None => PredictedLoss::Unknown,
        };
        Self { cluster, service, region_health, evidence, active, to, onset, loss }
    }

    fn rules(&self) -> Vec<RuleResult> {
        let now = self.evidence.now;
        let mut rules = vec![
            rules::active_health(self.service, self.active, now),
            rules::quorum(self.service, self.active),
            rules::most_regions(self.region_health),
        ];
        rules.extend(rules::replicated(self.cluster, self.service, now));
        rules.push(rules::readiness(self.cluster, self.service, self.to.as_ref(), self.region_health, self.evidence));
        rules.push(rules::rpo(self.service, &self.loss, self.onset, now));
        rules.push(rules::dependencies(self.cluster, self.service, self.active, self.evidence));
        rules.extend(self.to.as_ref().map(|to| rules::plan(self.cluster, self.service, to)));
        if let Some(to) = &self.to {
            let safety =
                safety::evaluate(self.cluster, self.service, to, self.onset, self.region_health, self.evidence)
                    .into_iter();
            rules.extend(safety.map(|record| RuleResult {
                rule: "safety",
                state: record.state,
                text: format!("{}: {}", record.rule, record.text),
            }));
        }
        rules
    }

    fn conclude(&self, rules: &[RuleResult]) -> Conclusion {
        let is_blocking = |rule: &&RuleResult| matches!(rule.state, RuleState::Blocking | RuleState::Missing);
        let detection_rules = ["health", "quorum", "most-regions"];
        if let Some(rule) = rules.iter().filter(|rule| detection_rules.contains(&rule.rule)).find(is_blocking) {
            let text = rule.text.clone();
            // A "down" health status that cannot be trusted is reported as blocked, not as healthy.
            let down = self.active.is_some_and(|active| active.health == HealthStatus::Down);
            return if down { Conclusion::Blocked { text } } else { Conclusion::NoAction { text } };
        }
        let blocking: Vec<String> =
            rules.iter().filter(is_blocking).map(|rule| format!("{}: {}", rule.rule, rule.text)).collect();
        let mode = self.service.automatic_mode(self.evidence.now);
        match &self.to {
            Some(to) if mode == AutomaticMode::Notify => self.notify(to, &blocking),
            Some(to) if blocking.is_empty() => Conclusion::Failover { to: to.clone(), mode },
            Some(_) | None => Conclusion::Blocked { text: blocking.join(". ") },
        }
    }

    fn notify(&self, to: &RegionId, blocking: &[String]) -> Conclusion {
        let (service, now) = (self.service, self.evidence.now);
        let id = &service.manifest.service;
        if let Some(run) = self.cluster.moving_run(service) {
            return Conclusion::NoAction { text: format!("run {} of {id} is already in progress", run.id) };
        }
        let notified =
            service.alerts.get(&AlertKind::FailoverRecommended).filter(|alert| alert.is_active_or_recent(now));
        if let Some(alert) = notified {
            let ago = text::format_duration(now.since(alert.at));
            let text = format!("people were notified {ago} ago: {}. {}", alert.text, alert.describe_deliveries());
            return Conclusion::NoAction { text };
        }
        let mut text = format!(
            "{} is down: `meshctl failover {id} --to {to}` would move {id}, and lose {}",
            service.active,
            self.loss.describe()
        );
        if !blocking.is_empty() {
            text.push_str(&format!(". Blocked by: {}", blocking.join(". ")));
        }
        Conclusion::Notify { to: to.clone(), text }
    }

    fn next_evaluation_at(&self) -> Option<Timestamp> {
        let (service, policy, now) = (self.service, &self.service.manifest.policy, self.evidence.now);
        let id = &service.manifest.service;
        let mut times: Vec<Timestamp> = policy.windows.iter().filter_map(|window| window.next_opening(now)).collect();
        times.extend(service.last_automatic_at.map(|at| at.plus(policy.cooldown)));
        times.extend(service.alerts.values().filter_map(Alert::flap_window_end));
        times.extend(self.cluster.active_freeze(id, now).map(|freeze| freeze.until));
        times.extend(self.active.and_then(|active| active.since).map(|since| since.plus(policy.sustained)));
        times.into_iter().filter(|time| *time > now).min()
    }
}
