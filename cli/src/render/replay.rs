//! Renders the result of a replay.

use mesh_core::model::time::Timestamp;
use serde_json::{Value, json};

use super::{text as words, why};
use crate::output::TextStyle;
use crate::replay::{Difference, PolicyDecision, ReplayResult};

/// Differences that are shown with every rule and view; the others in a line each.
const DETAILED_MAX: usize = 3;

pub fn text(result: &ReplayResult, style: TextStyle) -> String {
    let duration = words::duration(result.until.since(result.from));
    let mut out = format!(
        "{} samples over {duration}, from {}\nthe recorded policy, replayed, decides as the mesh did at {} of \
         them\n",
        result.samples,
        words::time(result.from),
        result.matching_samples
    );
    for check in &result.unrecorded_checks {
        out.push_str(&format!("nothing was recorded of check {check}: it counts as unknown\n"));
    }
    out.push_str(&format!("would act: recorded policy {}", failover_time(result.recorded_failover_at, result.from)));
    out.push_str(&format!(", changed policy {}\n", failover_time(result.changed_failover_at, result.from)));
    if let Some(end_reason) = &result.end_reason {
        out.push_str(&format!("it ends there: {end_reason}\n"));
    }
    if result.differences.is_empty() {
        out.push_str("\nNo decision differs\n");
    }
    for (nth, difference) in result.differences.iter().enumerate() {
        out.push_str(&describe_difference(difference, result.from, nth < DETAILED_MAX, style));
    }
    out
}

fn failover_time(at: Option<Timestamp>, from: Timestamp) -> String {
    at.map_or_else(|| "never".to_owned(), |at| format!("at {}", words::offset(at.since(from))))
}

fn describe_difference(difference: &Difference, from: Timestamp, detailed: bool, style: TextStyle) -> String {
    let at = words::offset(difference.from.since(from));
    let until = match difference.until == difference.from {
        true => String::new(),
        false => format!(" to {}", words::offset(difference.until.since(from))),
    };
    let decision_text = |evaluation| describe(&PolicyDecision::from_evaluation(evaluation));
    let (recorded, changed) = (decision_text(&difference.recorded), decision_text(&difference.changed));
    let mut out = format!(
        "\n{}\n  recorded policy  {recorded}\n  changed policy   {changed}\n",
        style.bold(&format!("From {at}{until}"))
    );
    if detailed {
        let evaluation = why::evaluation(&difference.changed, style);
        let lines = evaluation.lines().map(|line| format!("    {line}").trim_end().to_owned() + "\n");
        out.push_str(&format!("  by the changed policy at {at}:\n{}", lines.collect::<String>()));
    }
    out
}

fn describe(decision: &PolicyDecision) -> String {
    match decision {
        PolicyDecision::NoAction => "nothing to do".to_owned(),
        PolicyDecision::Blocked(rules) => format!("does not act: {}", rules.join(", ")),
        PolicyDecision::Notify(to) => format!("recommends a failover to {to}"),
        PolicyDecision::Failover(to) => format!("moves it to {to}"),
    }
}

/// docs/guides/simulation.md has the shape. Times are Unix milliseconds.
pub fn json(result: &ReplayResult) -> Value {
    json!({
        "moments": result.samples,
        "from": result.from,
        "until": result.until,
        "agree": result.matching_samples,
        "acts": result.recorded_failover_at,
        "acts_changed": result.changed_failover_at,
        "ends": result.end_reason,
        "unseen": result.unrecorded_checks,
        "differences": result.differences.iter().map(|difference| json!({
            "from": difference.from,
            "until": difference.until,
            "recorded": why::json(&difference.recorded),
            "changed": why::json(&difference.changed),
        })).collect::<Vec<_>>(),
    })
}
