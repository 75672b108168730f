//! The mesh's evaluation of a service.

use std::collections::BTreeMap;

use mesh_core::alerts::AlertCondition;
use mesh_core::alerts::notification::Alerts;
use mesh_core::controller::evaluation::{Conclusion, EvaluationRecord};
use mesh_core::health::{ObservedResult, ObserverReport, RegionHealth};
use mesh_core::state::run::{Run, RunCause};
use serde_json::{Value, json as value};

use crate::json as shapes;

/// The evaluation that started a run; `None` if a person started it.
pub fn cause(run: &Run) -> Option<&EvaluationRecord> {
    match &run.cause {
        RunCause::Manual | RunCause::OverrideFreeze { .. } => None,
        RunCause::Automatic { evaluation } => Some(evaluation),
    }
}

/// The shape of `why --json`.
pub fn run_json(run: &Run, omitted: u32, alert_conditions: &[AlertCondition], aws_health: &[String]) -> Value {
    value!({
        "run": shapes::run(run),
        "evaluation": cause(run).map(json),
        "left_out": omitted,
        "alert_conditions": alert_conditions,
        "aws_health": aws_health,
    })
}

/// What `why --json` shows beside the evaluation.
#[derive(Clone, Debug, Default)]
pub struct EvaluationContext {
    pub alert_conditions: Vec<AlertCondition>,
    pub alerts: Alerts,
    pub aws_health: Vec<String>,
    /// Agents that reach the leader via another coordinator, and which.
    pub forwarded: BTreeMap<String, String>,
}

/// The shape of `why --json`.
pub fn service_json(evaluation: &EvaluationRecord, context: &EvaluationContext) -> Value {
    let mut output = json(evaluation);
    if let Some(members) = output.as_object_mut() {
        members.insert("alert_conditions".to_owned(), value!(context.alert_conditions));
        members.insert("alerts".to_owned(), value!(context.alerts));
        members.insert("aws_health".to_owned(), value!(context.aws_health));
        if !context.forwarded.is_empty() {
            members.insert("forwarded".to_owned(), value!(context.forwarded));
        }
    }
    output
}

/// An evaluation. Times are Unix milliseconds.
pub fn json(evaluation: &EvaluationRecord) -> Value {
    let (kind, to, message) = match &evaluation.conclusion {
        Conclusion::NoAction { text } => ("no-action", None, text.as_str()),
        Conclusion::Blocked { text } => ("blocked", None, text.as_str()),
        Conclusion::Notify { to, text } => ("notify", Some(to), text.as_str()),
        Conclusion::Failover { to, .. } => ("failover", Some(to), ""),
    };
    let regions: serde_json::Map<String, Value> =
        evaluation.regions.iter().map(|(region, health)| (region.to_string(), region_json(health))).collect();
    value!({
        "service": evaluation.service,
        "at": evaluation.at,
        "conclusion": kind,
        "to": to,
        "text": message,
        "regions": regions,
        "rules": evaluation.rules.iter().map(|rule| value!({
            "rule": rule.rule, "state": rule.state, "text": rule.text,
        })).collect::<Vec<_>>(),
        "next_evaluation_at": evaluation.next_evaluation_at,
    })
}

fn region_json(health: &RegionHealth) -> Value {
    value!({
        "health": health.health,
        "pattern": health.pattern,
        "since": health.since,
        "quorum": health.quorum,
        "missing": health.missing,
        "reports": health.reports.iter().map(report_json).collect::<Vec<_>>(),
    })
}

fn report_json(report: &ObserverReport) -> Value {
    let (result, since, reason) = match &report.result {
        ObservedResult::Passing => ("passing", None, None),
        ObservedResult::Failing { since, reason } => ("failing", Some(*since), Some(reason)),
        ObservedResult::Unknown { reason } => ("unknown", None, Some(reason)),
    };
    value!({
        "observer": report.observer, "region": report.region, "subject": report.subject, "result": result, "since": since,
        "reason": reason, "has_vote": report.has_vote, "vote_reason": report.reason,
    })
}
