//! The step of a drill that changes nothing: would anything stop a failover now?

use mesh_core::model::ids::RegionId;
use mesh_core::plan::{Action, Plan, Role};
use mesh_core::planner::{self, Evidence};
use mesh_core::state::Service;
use mesh_proto::v1::{CheckVerdict, StepCheck};
use serde_json::Value;

use crate::node::Node;
use crate::operator::check;

/// Bounds the text of an agent in the log.
const DETAIL_MAX: usize = 300;

/// Returns a remark on the steps that could not be confirmed, or the reason why the rehearsal fails.
pub async fn rehearse(node: &Node, service: &Service, to: &RegionId) -> Result<String, String> {
    let plan = planner::plan_failover(service, to, &Evidence::default()).map_err(|error| error.to_string())?;
    let checks = check::look_at(node, &plan, service).await;
    match checks.iter().find(|check| stops(&plan, check)) {
        Some(check) => {
            Err(format!("{}: {}", check.step, in_words(&check.detail).chars().take(DETAIL_MAX).collect::<String>()))
        }
        None => Ok(unconfirmed(&checks)),
    }
}

/// Names the steps that a failover does not need, and whose checks did not pass.
fn unconfirmed(checks: &[StepCheck]) -> String {
    let open = checks.iter().filter(|check| !matches!(check.verdict(), CheckVerdict::Ready | CheckVerdict::Satisfied));
    let steps: Vec<&str> = open.map(|check| check.step.as_str()).collect();
    match steps.is_empty() {
        true => String::new(),
        false => format!("except for {}, which could not be confirmed and would not stop a failover", steps.join(", ")),
    }
}

/// Whether this check fails the rehearsal. An unknown result does, because it proves nothing. Notices and resolver
/// checks do not, because a failover completes without them.
fn stops(plan: &Plan, check: &StepCheck) -> bool {
    let mut own = plan.steps.iter().filter(|step| step.id.as_str() == check.step);
    let is_needless =
        own.any(|step| step.action.role() == Role::Notify || matches!(step.action, Action::ResolversAnswer { .. }));
    match check.verdict() {
        CheckVerdict::Ready | CheckVerdict::Satisfied => false,
        CheckVerdict::Blocked | CheckVerdict::Denied | CheckVerdict::Unknown | CheckVerdict::Unspecified => {
            !is_needless
        }
    }
}

/// The note in an agent's evidence, if it has one.
fn in_words(detail: &str) -> String {
    let evidence = serde_json::from_str::<Value>(detail).ok();
    let note = evidence.as_ref().and_then(|evidence| evidence.get("note")).and_then(Value::as_str);
    note.unwrap_or(detail).to_owned()
}
