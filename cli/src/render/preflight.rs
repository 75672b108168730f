//! Renders the preflight checks of a plan.

use mesh_core::kinds::dns::RoutingMechanism;
use mesh_core::plan::{Action, Plan, PlanKind, Step, StepRole};
use mesh_proto::v1::CheckResult;
use serde_json::Value;

use crate::mesh::StepCheck;
use crate::output::TextStyle;
use crate::render::{plan, text};

/// Whether a result fails the preflight. An unknown result does, because it proves nothing.
pub const fn is_blocking(result: CheckResult) -> bool {
    match result {
        CheckResult::Ready | CheckResult::Satisfied => false,
        CheckResult::Blocked | CheckResult::Denied | CheckResult::Unknown | CheckResult::Unspecified => true,
    }
}

/// The outcome of a failover, as predicted by its preflight checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PreflightOutcome {
    Passes,
    /// Only the source region is unreachable. The run fences it by lease expiry, or requests a data-loss approval.
    SourceUnreachable,
    Blocked,
}

pub fn forecast(plan: &Plan, checks: &[StepCheck]) -> PreflightOutcome {
    let step = |check: &StepCheck| plan.steps.iter().find(|step| step.id.as_str() == check.step);
    let is_unknown = |check: &&StepCheck| check.result == CheckResult::Unknown;
    let is_in_source = |check: &&StepCheck| {
        check.agent.is_empty()
            && plan.kind == PlanKind::Failover
            && step(check).is_some_and(|step| step.region == plan.from)
    };
    let source_unreachable = checks.iter().filter(is_unknown).any(|check| is_in_source(&check));
    // A replica of a lost primary cannot catch up, and nobody waits for that once the region is given up.
    let is_irrelevant = |check: &StepCheck| {
        let action = step(check).map(|step| &step.action);
        let waits = action.is_some_and(|action| action.role() == StepRole::CatchUp);
        source_unreachable && waits && check.result == CheckResult::Blocked
    };
    // Route 53's control plane, or a zone's server, may be lost with the region. The records are then changed later.
    let is_deferred = |check: &&StepCheck| {
        let changes = |action: &Action| {
            action.record().is_some_and(|name| name.routing.mechanism() == RoutingMechanism::ZoneUpdate)
        };
        source_unreachable && step(check).is_some_and(|step| changes(&step.action))
    };
    let caused_by_outage =
        |check: &StepCheck| is_irrelevant(check) || is_unknown(&check) && (is_in_source(&check) || is_deferred(&check));
    let worst = checks
        .iter()
        .filter(|check| {
            is_blocking(check.result)
                && !step(check)
                    .is_some_and(|step| is_notification(step) || queries_resolvers(step) || plan.is_remote_pool(step))
        })
        .map(
            |check| {
                if caused_by_outage(check) { PreflightOutcome::SourceUnreachable } else { PreflightOutcome::Blocked }
            },
        );
    worst.max().unwrap_or(PreflightOutcome::Passes)
}

/// The steps that could stop the run, and cannot be checked in advance.
pub fn unchecked(plan: &Plan) -> Vec<&str> {
    plan.steps.iter().filter(|step| is_unchecked(step)).map(|step| step.id.as_str()).collect()
}

/// The steps of a reprotect whose failed check proves nothing, because they need the result of a step that has not run.
pub fn premature<'p>(plan: &'p Plan, checks: &[StepCheck]) -> Vec<&'p str> {
    if plan.kind != PlanKind::Reprotect {
        return Vec::new();
    }
    let (mut pending, mut found) = (Vec::new(), Vec::new());
    for step in &plan.steps {
        let Some(check) = checks.iter().find(|check| step.id.as_str() == check.step) else { continue };
        let waits = step.after.iter().any(|id| pending.contains(&id));
        if waits || check.result != CheckResult::Satisfied {
            pending.push(&step.id);
        }
        if waits && is_blocking(check.result) && !check.agent.is_empty() {
            found.push(step.id.as_str());
        }
    }
    found
}

/// A run that a step starts is planned only when it is due, and gates are evaluated only during their wait.
fn is_unchecked(step: &Step) -> bool {
    matches!(&step.action, Action::ChildRun { .. })
        || matches!(&step.action, Action::Wait { gates, .. } if !gates.is_empty())
}

/// Whether the step queries resolvers, which it also does in regions that the move does not need.
const fn queries_resolvers(step: &Step) -> bool {
    matches!(step.action, Action::AwaitDnsPropagation { .. })
}

/// A run is done without its notifications: the service has moved by then.
fn is_notification(step: &Step) -> bool {
    matches!(step.action, Action::SnsNotify { .. })
}

pub const fn result_name(result: CheckResult) -> &'static str {
    match result {
        CheckResult::Ready => "ready",
        CheckResult::Satisfied => "done already",
        CheckResult::Blocked | CheckResult::Denied => "BLOCKED",
        CheckResult::Unknown | CheckResult::Unspecified => "UNKNOWN",
    }
}

/// A line for each step, with the agent's full report for a blocked one.
pub fn render(plan: &Plan, checks: &[StepCheck], verbose: bool, style: TextStyle) -> String {
    let mut out = format!("{}\n", plan::heading(plan, style));
    for check in checks {
        let step = plan.steps.iter().find(|step| step.id.as_str() == check.step);
        let undeliverable = is_blocking(check.result) && step.is_some_and(is_notification);
        let icon = match check.result {
            _ if undeliverable => style.yellow("!"),
            _ if step.is_some_and(is_unchecked) => style.yellow("?"),
            CheckResult::Ready => style.green("✓"),
            CheckResult::Satisfied => style.dim("="),
            CheckResult::Blocked | CheckResult::Denied => style.red("✗"),
            CheckResult::Unknown | CheckResult::Unspecified => style.yellow("?"),
        };
        match step {
            Some(step) => out.push_str(&plan::line(icon, plan, step, style)),
            None => out.push_str(&format!("  {icon} {}\n", check.step)),
        }
        if undeliverable {
            let reason = describe(&check.detail);
            out.push_str(&format!("      {}: nobody would be notified: {reason}\n", style.yellow("WARNING")));
        } else if verbose || is_blocking(check.result) {
            let by = if check.agent.is_empty() { String::new() } else { format!(" ({})", check.agent) };
            out.push_str(&format!("      {}: {}{by}\n", result_name(check.result), describe(&check.detail)));
        }
        for warning in text::warnings(&check.detail) {
            out.push_str(&format!("      {}: {warning}\n", style.yellow("WARNING")));
        }
    }
    out.push_str(&format!("  {}\n", style.dim("(✓ ready, = done already, ✗ blocked, ? could not be checked)")));
    out
}

/// What an agent saw: the note in its evidence, if it has one.
fn describe(detail: &str) -> String {
    let evidence = serde_json::from_str::<Value>(detail).ok();
    let note = evidence.as_ref().and_then(|evidence| evidence.get("note")).and_then(Value::as_str);
    note.unwrap_or(detail).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_preflight_result_is_blocking() {
        assert!(!is_blocking(CheckResult::Ready) && !is_blocking(CheckResult::Satisfied));
        assert!(is_blocking(CheckResult::Blocked) && is_blocking(CheckResult::Unknown));
    }
}
