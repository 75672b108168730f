//! Why the mesh acted, or does not: verdicts, who saw what since when, and every rule.

use std::collections::BTreeMap;

use mesh_core::controller::evaluation::{Conclusion, JudgementRecord, RuleState};
use mesh_core::health::{RegionVerdict, Sees, Verdict, View};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::{Cause, Run};
pub use mesh_view::evaluation::{cause, json};
use mesh_view::status;

use crate::output::Paint;
use crate::render::table::Table;
use crate::render::{document, text};

/// Widest reason of one observer.
const REASON_LEN_MAX: usize = 80;

/// Explains why an automatic run was started.
pub fn acted(judged: &JudgementRecord, paint: Paint) -> String {
    format!("The mesh acted automatically at {}, because:\n\n{}", text::time(judged.at), judgement(judged, paint))
}

pub fn asked(run: &Run) -> String {
    let despite = match &run.cause {
        Cause::DespiteFreeze { reason } => format!(" despite a freeze ({reason})"),
        Cause::Asked | Cause::Automatic { .. } => String::new(),
    };
    format!(
        "{} was started by {} at {}{despite}, not by the mesh",
        run.id,
        text::person(&run.requested_by),
        text::time(run.started_at)
    )
}

pub fn judgement(judged: &JudgementRecord, paint: Paint) -> String {
    let mut out = format!("{}  {}\n", paint.bold(judged.service.as_str()), conclusion(&judged.conclusion, paint));
    for (region, verdict) in &judged.regions {
        out.push_str(&of_region(region, verdict, judged.at, paint));
    }
    out.push_str("\nRules\n");
    for rule in &judged.rules {
        out.push_str(&format!("  {} {:<14} {}\n", mark(rule.state, paint), rule.rule, rule.text));
    }
    if let Some(next) = judged.next_look {
        out.push_str(&format!("\nNext check in {}\n", text::duration(next.since(judged.at))));
    }
    out
}

fn conclusion(conclusion: &Conclusion, paint: Paint) -> String {
    let line = document::line(&status::conclusion(conclusion).unwrap_or_default(), paint);
    match conclusion {
        Conclusion::Nothing { text } => format!("nothing to do: {text}"),
        Conclusion::Blocked { .. } | Conclusion::Notify { .. } => line,
        Conclusion::Act { mode, .. } => format!("{line} (automatic: {})", mode.name()),
    }
}

const fn sign(state: RuleState) -> &'static str {
    match state {
        RuleState::Held => "✓",
        RuleState::Blocks => "✗",
        RuleState::Missing => "?",
        RuleState::NotApplicable => "–",
    }
}

fn mark(state: RuleState, paint: Paint) -> String {
    match state {
        RuleState::Held => paint.green(sign(state)),
        RuleState::Blocks => paint.red(sign(state)),
        RuleState::Missing => paint.yellow(sign(state)),
        RuleState::NotApplicable => paint.dim(sign(state)),
    }
}

fn of_region(region: &RegionId, verdict: &RegionVerdict, at: Timestamp, paint: Paint) -> String {
    let mut out = format!("\n{region}  {}\n", in_a_line(verdict, at, paint));
    out.push_str(&views(&verdict.views, at, paint));
    for missing in &verdict.missing {
        out.push_str(&format!("  to count as down it also needs: {missing}\n"));
    }
    out
}

/// `use1-a is connected via c2 of us-west-2: it cannot reach the leader directly`, a line for each.
pub fn passed_on(agents: &BTreeMap<String, String>) -> String {
    let lines = agents
        .iter()
        .map(|(agent, via)| format!("{agent} is connected via {via}: it cannot reach the leader directly\n"));
    lines.collect()
}

pub fn in_a_line(health: &RegionVerdict, at: Timestamp, paint: Paint) -> String {
    document::line(&status::health(health, at), paint)
}

fn views(views: &[View], at: Timestamp, paint: Paint) -> String {
    let mut table = Table::new(&["observer", "region", "check", "sees", "counts"]);
    for view in views {
        let sees = match &view.sees {
            Sees::Passing => "passing".to_owned(),
            Sees::Failing { since, reason } => {
                let reason = text::clip(reason, REASON_LEN_MAX);
                format!("FAILING for {}: {reason}", text::duration(at.since(*since)))
            }
            Sees::Unknown { reason } => format!("unknown: {}", text::clip(reason, REASON_LEN_MAX)),
        };
        let counts = if view.counts { "yes" } else { "no" };
        let because = if view.because.is_empty() { String::new() } else { format!(": {}", view.because) };
        table.row(vec![
            view.observer.to_string(),
            view.region.to_string(),
            view.subject.clone(),
            sees,
            format!("{counts}{because}"),
        ]);
    }
    if table.is_empty() { String::new() } else { table.render("  ", paint.width) }
}

/// A summary line that changes only when the judgement changes.
pub fn headline(judged: &JudgementRecord) -> String {
    let ill = judged.regions.iter().filter(|(_, region)| region.verdict != Verdict::Healthy);
    let ill: Vec<String> = ill
        .map(|(region, verdict)| format!("{region} {} ({})", verdict.verdict.name(), verdict.pattern.name()))
        .collect();
    let regions = if ill.is_empty() { "every region healthy".to_owned() } else { ill.join(", ") };
    let blocking: Vec<&str> = judged
        .rules
        .iter()
        .filter(|rule| matches!(rule.state, RuleState::Blocks | RuleState::Missing))
        .map(|rule| rule.rule.as_str())
        .collect();
    let then = match &judged.conclusion {
        Conclusion::Nothing { .. } => String::new(),
        Conclusion::Blocked { .. } => format!("; does not act: {}", blocking.join(", ")),
        Conclusion::Notify { to, .. } => format!("; a person should move it to {to}"),
        Conclusion::Act { to, .. } => format!("; moves to {to}"),
    };
    format!("{}: {regions}{then}", judged.service)
}
