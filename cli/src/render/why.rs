//! Explains an evaluation: region health, signals and rules.

use std::collections::BTreeMap;

use mesh_core::controller::evaluation::{Conclusion, EvaluationRecord, RuleState};
use mesh_core::health::{HealthStatus, ObservedResult, ObserverReport, RegionHealth};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::{Run, RunCause};
pub use mesh_view::evaluation::{cause, json};
use mesh_view::status;

use crate::output::TextStyle;
use crate::render::table::Table;
use crate::render::{document, text};

/// Widest reason of one observer.
const REASON_LEN_MAX: usize = 80;

/// Explains why an automatic run was started.
pub fn automatic_cause(record: &EvaluationRecord, style: TextStyle) -> String {
    format!("The mesh acted automatically at {}, because:\n\n{}", text::time(record.at), evaluation(record, style))
}

pub fn manual_cause(run: &Run) -> String {
    let freeze_override = match &run.cause {
        RunCause::OverrideFreeze { reason } => format!(" despite a freeze ({reason})"),
        RunCause::Manual | RunCause::Automatic { .. } => String::new(),
    };
    format!(
        "{} was started by {} at {}{freeze_override}, not by the mesh",
        run.id,
        text::person(&run.requested_by),
        text::time(run.started_at)
    )
}

pub fn evaluation(record: &EvaluationRecord, style: TextStyle) -> String {
    let mut out = format!("{}  {}\n", style.bold(record.service.as_str()), conclusion(&record.conclusion, style));
    for (region, health) in &record.regions {
        out.push_str(&region_section(region, health, record.at, style));
    }
    out.push_str("\nRules\n");
    for rule in &record.rules {
        out.push_str(&format!("  {} {:<14} {}\n", styled_symbol(rule.state, style), rule.rule, rule.text));
    }
    if let Some(next) = record.next_evaluation_at {
        out.push_str(&format!("\nNext check in {}\n", text::duration(next.since(record.at))));
    }
    out
}

fn conclusion(conclusion: &Conclusion, style: TextStyle) -> String {
    let line = document::line(&status::conclusion(conclusion).unwrap_or_default(), style);
    match conclusion {
        Conclusion::NoAction { text } => format!("nothing to do: {text}"),
        Conclusion::Blocked { .. } | Conclusion::Notify { .. } => line,
        Conclusion::Failover { mode, .. } => format!("{line} (automatic: {})", mode.name()),
    }
}

const fn symbol(state: RuleState) -> &'static str {
    match state {
        RuleState::Passed => "✓",
        RuleState::Blocking => "✗",
        RuleState::Missing => "?",
        RuleState::NotApplicable => "–",
    }
}

fn styled_symbol(state: RuleState, style: TextStyle) -> String {
    match state {
        RuleState::Passed => style.green(symbol(state)),
        RuleState::Blocking => style.red(symbol(state)),
        RuleState::Missing => style.yellow(symbol(state)),
        RuleState::NotApplicable => style.dim(symbol(state)),
    }
}

fn region_section(region: &RegionId, health: &RegionHealth, at: Timestamp, style: TextStyle) -> String {
    let mut out = format!("\n{region}  {}\n", health_line(health, at, style));
    out.push_str(&reports(&health.reports, at, style));
    for missing in &health.missing {
        out.push_str(&format!("  to count as down it also needs: {missing}\n"));
    }
    out
}

/// `use1-a is connected via c2 of us-west-2: it cannot reach the leader directly`, a line for each.
pub fn forwarded(agents: &BTreeMap<String, String>) -> String {
    let lines = agents
        .iter()
        .map(|(agent, via)| format!("{agent} is connected via {via}: it cannot reach the leader directly\n"));
    lines.collect()
}

pub fn health_line(health: &RegionHealth, at: Timestamp, style: TextStyle) -> String {
    document::line(&status::health(health, at), style)
}

fn reports(reports: &[ObserverReport], at: Timestamp, style: TextStyle) -> String {
    let mut table = Table::new(&["observer", "region", "check", "result", "counts"]);
    for report in reports {
        let result = match &report.result {
            ObservedResult::Passing => "passing".to_owned(),
            ObservedResult::Failing { since, reason } => {
                let reason = text::truncate(reason, REASON_LEN_MAX);
                format!("FAILING for {}: {reason}", text::duration(at.since(*since)))
            }
            ObservedResult::Unknown { reason } => format!("unknown: {}", text::truncate(reason, REASON_LEN_MAX)),
        };
        let counts = if report.has_vote { "yes" } else { "no" };
        let explanation = if report.reason.is_empty() { String::new() } else { format!(": {}", report.reason) };
        table.row(vec![
            report.observer.to_string(),
            report.region.to_string(),
            report.subject.clone(),
            result,
            format!("{counts}{explanation}"),
        ]);
    }
    if table.is_empty() { String::new() } else { table.render("  ", style.width) }
}

/// A summary line that changes only when the evaluation changes.
pub fn headline(record: &EvaluationRecord) -> String {
    let unhealthy = record.regions.iter().filter(|(_, region)| region.health != HealthStatus::Healthy);
    let unhealthy: Vec<String> = unhealthy
        .map(|(region, health)| format!("{region} {} ({})", health.health.name(), health.pattern.name()))
        .collect();
    let regions = if unhealthy.is_empty() { "every region healthy".to_owned() } else { unhealthy.join(", ") };
    let blocking: Vec<&str> = record
        .rules
        .iter()
        .filter(|rule| matches!(rule.state, RuleState::Blocking | RuleState::Missing))
        .map(|rule| rule.rule.as_str())
        .collect();
    let action = match &record.conclusion {
        Conclusion::NoAction { .. } => String::new(),
        Conclusion::Blocked { .. } => format!("; does not act: {}", blocking.join(", ")),
        Conclusion::Notify { to, .. } => format!("; an operator should move it to {to}"),
        Conclusion::Failover { to, .. } => format!("; moves to {to}"),
    };
    format!("{}: {regions}{action}", record.service)
}
