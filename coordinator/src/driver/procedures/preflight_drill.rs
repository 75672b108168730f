//! The step of a drill that changes nothing: would anything stop a failover now?

use mesh_core::model::ids::RegionId;
use mesh_core::plan::{Action, Plan, StepRole};
use mesh_core::planner::{self, LossEvidence};
use mesh_core::state::Service;
use mesh_proto::v1::{CheckResult, StepCheck};
use serde_json::Value;

use crate::node::Node;
use crate::operator::check;

/// Bounds the text of an agent in the log.
const DETAIL_MAX: usize = 300;

/// Returns a remark on the steps that are unconfirmed or have warnings, or the reason why the drill fails.
pub async fn run(node: &Node, service: &Service, to: &RegionId) -> Result<String, String> {
    let plan = planner::plan_failover(service, to, &LossEvidence::default()).map_err(|error| error.to_string())?;
    let checks = check::check_steps(node, &plan, service).await;
    match checks.iter().find(|check| is_blocking(&plan, check)) {
        Some(check) => {
            Err(format!("{}: {}", check.step, extract_note(&check.detail).chars().take(DETAIL_MAX).collect::<String>()))
        }
        None => Ok(remark(&checks)),
    }
}

fn remark(checks: &[StepCheck]) -> String {
    let mut parts = vec![unconfirmed(checks), warned(checks)];
    parts.retain(|part| !part.is_empty());
    parts.join(", and ")
}

/// Names the steps whose checks have warnings.
fn warned(checks: &[StepCheck]) -> String {
    let warned = checks.iter().filter(|check| !mesh_view::text::warnings(&check.detail).is_empty());
    let steps: Vec<&str> = warned.map(|check| check.step.as_str()).collect();
    match steps.is_empty() {
        true => String::new(),
        false => format!("with warnings from {}, which `meshctl failover --dry-run` shows", steps.join(", ")),
    }
}

/// Names the steps that a failover does not need, and whose checks did not pass.
fn unconfirmed(checks: &[StepCheck]) -> String {
    let failed = checks.iter().filter(|check| !matches!(check.result(), CheckResult::Ready | CheckResult::Satisfied));
    let steps: Vec<&str> = failed.map(|check| check.step.as_str()).collect();
    match steps.is_empty() {
        true => String::new(),
        false => format!("except for {}, which could not be confirmed and would not stop a failover", steps.join(", ")),
    }
}

/// Whether this check fails the preflight drill. An unknown result does, because it proves nothing. Notifications,
/// pools outside the target and resolver checks do not, because a failover completes without them.
fn is_blocking(plan: &Plan, check: &StepCheck) -> bool {
    let mut steps = plan.steps.iter().filter(|step| step.id.as_str() == check.step);
    let is_optional = steps.any(|step| {
        step.action.role() == StepRole::Notify
            || plan.is_remote_pool(step)
            || matches!(step.action, Action::AwaitDnsPropagation { .. })
    });
    match check.result() {
        CheckResult::Ready | CheckResult::Satisfied => false,
        CheckResult::Blocked | CheckResult::Denied | CheckResult::Unknown | CheckResult::Unspecified => !is_optional,
    }
}

/// The note in an agent's evidence, if it has one.
fn extract_note(detail: &str) -> String {
    let evidence = serde_json::from_str::<Value>(detail).ok();
    let note = evidence.as_ref().and_then(|evidence| evidence.get("note")).and_then(Value::as_str);
    note.unwrap_or(detail).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_that_passes_names_the_steps_with_warnings() {
        let passed = |step: &str, detail: &str| StepCheck {
            step: step.to_owned(),
            result: CheckResult::Satisfied.into(),
            detail: detail.to_owned(),
            agent: String::new(),
        };
        assert_eq!(remark(&[passed("dns", r#"{"warnings":[]}"#)]), "");
        let text = remark(&[passed("dns", "{}"), passed("database", r#"{"warnings":[{"message":"no backups"}]}"#)]);
        assert!(text.starts_with("with warnings from database, which"), "{text}");
    }
}
