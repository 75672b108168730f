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

/// Returns a remark on the steps that could not be confirmed, or the reason why the preflight drill fails.
pub async fn run(node: &Node, service: &Service, to: &RegionId) -> Result<String, String> {
    let plan = planner::plan_failover(service, to, &LossEvidence::default()).map_err(|error| error.to_string())?;
    let checks = check::check_steps(node, &plan, service).await;
    match checks.iter().find(|check| is_blocking(&plan, check)) {
        Some(check) => {
            Err(format!("{}: {}", check.step, extract_note(&check.detail).chars().take(DETAIL_MAX).collect::<String>()))
        }
        None => Ok(unconfirmed(&checks)),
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

/// Whether this check fails the preflight drill. An unknown result does, because it proves nothing. Notifications and
/// resolver checks do not, because a failover completes without them.
fn is_blocking(plan: &Plan, check: &StepCheck) -> bool {
    let mut steps = plan.steps.iter().filter(|step| step.id.as_str() == check.step);
    let is_optional = steps.any(|step| {
        step.action.role() == StepRole::Notify || matches!(step.action, Action::AwaitDnsPropagation { .. })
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
