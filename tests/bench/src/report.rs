//! The lines on stdout.

use serde_json::{Value, json};

use crate::stats::{median, rounded};

/// The most that a change may add to the time of a move.
const BASELINE_RATIO_GOAL: f64 = 1.1;

/// A figure beside its peer's of the same run; `more` is an object of further fields.
pub fn line(bench: &str, unit: &str, value: f64, peer: &str, peer_value: Option<f64>, extra: Value) {
    let ratio = peer_value.filter(|peer| *peer > 0.0).map(|peer| rounded(value / peer, 3));
    let mut line = json!({
        "bench": bench, "value": rounded(value, 3), "unit": unit,
        "peer": peer, "peer_value": peer_value.map(|value| rounded(value, 3)), "ratio": ratio,
    });
    if let (Value::Object(line), Value::Object(extra)) = (&mut line, extra) {
        line.extend(extra);
    }
    println!("{line}");
}

/// The median of the programs under test beside that of the baseline, in milliseconds.
pub fn compare_with_baseline(bench: &str, own: &[f64], baseline: &[f64], mut extra: Value) {
    if let Value::Object(extra) = &mut extra {
        extra.insert("goal_ratio".to_owned(), json!(BASELINE_RATIO_GOAL));
        extra.insert("all".to_owned(), rounded_list(own));
        extra.insert("peer_all".to_owned(), rounded_list(baseline));
    }
    let [own, baseline] = [own, baseline].map(|all| median(all.iter().copied()));
    line(&format!("{bench}_beside_baseline"), "ms", own, "the baseline's programs", Some(baseline), extra);
}

/// Milliseconds until something happened, beside the goal: for the programs under test, and for the baseline if there is one.
/// `None`: it did not happen within the bench's time.
pub fn time_to_event(bench: &str, goal_ms: f64, builds: &[Vec<Option<f64>>]) {
    let happened = |build: &[Option<f64>]| build.iter().flatten().copied().collect::<Vec<f64>>();
    let details = |build: &Vec<Option<f64>>| {
        let all = happened(build);
        json!({ "runs": build.len(), "never": build.len() - all.len(), "all": rounded_list(&all) })
    };
    let Some(own) = builds.first() else { return };
    let mut extra = details(own);
    if let Value::Object(extra) = &mut extra {
        extra.insert("baseline".to_owned(), builds.get(1).map(details).unwrap_or_default());
    }
    line(bench, "ms", median(happened(own)), "the goal", Some(goal_ms), extra);
}

fn rounded_list(values: &[f64]) -> Value {
    values.iter().map(|value| rounded(*value, 0)).collect()
}
