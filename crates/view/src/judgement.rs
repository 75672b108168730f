//! The mesh's judgement of a service.

use std::collections::BTreeMap;

use mesh_core::alerts::Item;
use mesh_core::alerts::notification::Episodes;
use mesh_core::controller::evaluation::{Conclusion, JudgementRecord};
use mesh_core::health::{RegionVerdict, Sees, View};
use mesh_core::state::run::{Cause, Run};
use serde_json::{Value, json as value};

use crate::json as shapes;

/// The judgement that started a run; `None` if a person started it.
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

/// What `why-not --json` shows beside the judgement.
#[derive(Clone, Debug, Default)]
pub struct Beside {
    pub attention: Vec<Item>,
    pub episodes: Episodes,
    pub aws_health: Vec<String>,
    /// Agents that reach the leader via another coordinator, and which.
    pub passed_on: BTreeMap<String, String>,
}

/// The shape of `why-not --json`.
pub fn why_not(judged: &JudgementRecord, beside: &Beside) -> Value {
    let mut shown = json(judged);
    if let Some(members) = shown.as_object_mut() {
        members.insert("attention".to_owned(), value!(beside.attention));
        members.insert("episodes".to_owned(), value!(beside.episodes));
        members.insert("aws_health".to_owned(), value!(beside.aws_health));
        if !beside.passed_on.is_empty() {
            members.insert("passed_on".to_owned(), value!(beside.passed_on));
        }
    }
    shown
}

/// A judgement. Times are Unix milliseconds.
pub fn json(judged: &JudgementRecord) -> Value {
    let (kind, to, said) = match &judged.conclusion {
        Conclusion::Nothing { text } => ("nothing", None, text.as_str()),
        Conclusion::Blocked { text } => ("blocked", None, text.as_str()),
        Conclusion::Notify { to, text } => ("notify", Some(to), text.as_str()),
        Conclusion::Act { to, .. } => ("act", Some(to), ""),
    };
    let regions: serde_json::Map<String, Value> =
        judged.regions.iter().map(|(region, verdict)| (region.to_string(), region_json(verdict))).collect();
    value!({
        "service": judged.service,
        "at": judged.at,
        "conclusion": kind,
        "to": to,
        "text": said,
        "regions": regions,
        "rules": judged.rules.iter().map(|rule| value!({
            "rule": rule.rule, "state": rule.state, "text": rule.text,
        })).collect::<Vec<_>>(),
        "next_look": judged.next_look,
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
