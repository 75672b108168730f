//! The mesh's evaluation of a service.

use std::collections::BTreeMap;

use mesh_core::alerts::Item;
use mesh_core::alerts::notification::Episodes;
use mesh_core::controller::evaluation::{Conclusion, JudgementRecord};
use mesh_core::health::{RegionVerdict, Sees, View};
use mesh_core::state::run::{Cause, Run};
use serde_json::{Value, json as value};

use crate::json as shapes;

/// The evaluation that started a run; `None` if a person started it.
pub fn cause(run: &Run) -> Option<&JudgementRecord> {
    match &run.cause {
        Cause::Asked | Cause::DespiteFreeze { .. } => None,
        Cause::Automatic { judgement } => Some(judgement),
    }
}

/// The shape of `why --json`.
pub fn why(run: &Run, left_out: u32, attention: &[Item], aws_health: &[String]) -> Value {
    value!({
        "run": shapes::run(run),
        "judgement": cause(run).map(json),
        "left_out": left_out,
        "attention": attention,
        "aws_health": aws_health,
    })
}

/// What `why --json` shows beside the evaluation.
#[derive(Clone, Debug, Default)]
pub struct WhyNotContext {
    pub attention: Vec<Item>,
    pub episodes: Episodes,
    pub aws_health: Vec<String>,
    /// Agents that reach the leader via another coordinator, and which.
    pub passed_on: BTreeMap<String, String>,
}

/// The shape of `why --json`.
pub fn why_not(evaluation: &JudgementRecord, context: &WhyNotContext) -> Value {
    let mut shown = json(evaluation);
    if let Some(members) = shown.as_object_mut() {
        members.insert("attention".to_owned(), value!(context.attention));
        members.insert("episodes".to_owned(), value!(context.episodes));
        members.insert("aws_health".to_owned(), value!(context.aws_health));
        if !context.passed_on.is_empty() {
            members.insert("passed_on".to_owned(), value!(context.passed_on));
        }
    }
    shown
}

/// An evaluation. Times are Unix milliseconds.
pub fn json(evaluation: &JudgementRecord) -> Value {
    let (kind, to, said) = match &evaluation.conclusion {
        Conclusion::Nothing { text } => ("nothing", None, text.as_str()),
        Conclusion::Blocked { text } => ("blocked", None, text.as_str()),
        Conclusion::Notify { to, text } => ("notify", Some(to), text.as_str()),
        Conclusion::Act { to, .. } => ("act", Some(to), ""),
    };
    let regions: serde_json::Map<String, Value> =
        evaluation.regions.iter().map(|(region, verdict)| (region.to_string(), region_json(verdict))).collect();
    value!({
        "service": evaluation.service,
        "at": evaluation.at,
        "conclusion": kind,
        "to": to,
        "text": said,
        "regions": regions,
        "rules": evaluation.rules.iter().map(|rule| value!({
            "rule": rule.rule, "state": rule.state, "text": rule.text,
        })).collect::<Vec<_>>(),
        "next_look": evaluation.next_look,
    })
}

fn region_json(verdict: &RegionVerdict) -> Value {
    value!({
        "verdict": verdict.verdict,
        "pattern": verdict.pattern,
        "since": verdict.since,
        "quorum": verdict.quorum,
        "missing": verdict.missing,
        "views": verdict.views.iter().map(view_json).collect::<Vec<_>>(),
    })
}

fn view_json(view: &View) -> Value {
    let (sees, since, reason) = match &view.sees {
        Sees::Passing => ("passing", None, None),
        Sees::Failing { since, reason } => ("failing", Some(*since), Some(reason)),
        Sees::Unknown { reason } => ("unknown", None, Some(reason)),
    };
    value!({
        "observer": view.observer, "region": view.region, "subject": view.subject, "sees": sees, "since": since,
        "reason": reason, "counts": view.counts, "because": view.because,
    })
}
