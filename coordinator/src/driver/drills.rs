//! While this node leads: carries out the drills of the state. Each round starts from the state, so the next leader
//! continues where this one stopped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::alerts::drills::unnoted;
use mesh_core::controller::drill::{self, Drill, Due, Kind, Outcome};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::{Action, Plan, PlanKind, Role};
use mesh_core::planner::{self, Evidence};
use mesh_core::state::Command;
use mesh_core::state::run::BY_MESH;
use mesh_proto::v1::{CheckVerdict, StepCheck};
use serde_json::Value;
use tokio::time::sleep;
use tonic::Status;
use tracing::{info, warn};

use crate::node::Node;
use crate::operator::drills::{Obstacle, begin, failing, obstacle};
use crate::operator::{check, plans, reads};
use crate::refusal;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a refusal. An obstacle, such as another run, seldom goes away at once.
const RETRY_EVERY: Duration = Duration::from_secs(5);
/// The reason given when nothing refused the drill, but there was no leader or it could not commit.
const NO_LEADER: &str = "no coordinator could continue it in time";

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>) {
    // For each service, why its drill is blocked.
    let mut reasons: BTreeMap<ServiceId, String> = BTreeMap::new();
    loop {
        let now = node.now();
        let mut ended = Vec::new();
        for (service, kind, until) in node.replica.with_fleet(|fleet| drill::scheduled(fleet, now)) {
            if kind == Kind::Switchover && !node.replica.with_fleet(drill::has_room) {
                continue;
            }
            let begun = begin(&node, &service, kind, None, until, BY_MESH.to_owned()).await;
            ended.push((service, begun));
        }
        for (service, drill, due) in node.replica.with_fleet(|fleet| drill::due(fleet, now)) {
            let reason = reasons.get(&service).map_or(NO_LEADER, String::as_str);
            let done = carry_out(&node, &service, &drill, due, reason).await;
            ended.push((service, done));
        }
        for service in node.replica.with_fleet(|fleet| unnoted(fleet, now)) {
            let noted = refusal::commit(&node, Command::NoteOverdueDrill { service: service.clone() }).await;
            ended.push((service, noted.map(drop)));
        }
        let refused = ended.iter().any(|(_, ended)| ended.is_err());
        for (service, ended) in ended {
            let Err(status) = ended else {
                reasons.remove(&service);
                continue;
            };
            let reason = status.message().to_owned();
            if reasons.get(&service) != Some(&reason) {
                info!(%service, reason, "the drill cannot continue yet");
                reasons.insert(service, reason);
            }
        }
        sleep(if refused { RETRY_EVERY } else { LOOK_EVERY }).await;
    }
}

async fn carry_out(node: &Node, id: &ServiceId, drill: &Drill, due: Due, reason: &str) -> Result<(), Status> {
    match due {
        Due::Start { kind, to } => {
            let in_the_way = match kind == PlanKind::Switchover {
                true if drill.stage.is_first() => obstacle(node, id),
                true => failing(node, id),
                false => None,
            };
            if let Some(Obstacle::Stands(why) | Obstacle::NotKnown(why)) = in_the_way {
                return Err(Status::failed_precondition(why));
            }
            info!(service = %id, %kind, %to, "starts the next run of a drill");
            plans::start_due(node, id, kind, &to, &drill.by).await
        }
        Due::Look { to } => {
            let (result, reason) = rehearse(node, id, &to).await?;
            end(node, id, result, reason).await
        }
        Due::GiveUp => {
            warn!(service = %id, reason, "a drill could not continue in time");
            end(node, id, Outcome::Failed, format!("it could not continue in time: {reason}")).await
        }
    }
}

async fn end(node: &Node, service: &ServiceId, result: Outcome, reason: String) -> Result<(), Status> {
    let command = Command::EndDrill { service: service.clone(), result, reason, by: BY_MESH.to_owned() };
    refusal::commit(node, command).await.map(drop)
}

/// Would anything stop a failover now? Nothing is changed.
async fn rehearse(node: &Node, id: &ServiceId, to: &RegionId) -> Result<(Outcome, String), Status> {
    let service = node.replica.with_fleet(|fleet| fleet.services.get(id).cloned());
    let service = service.ok_or_else(|| reads::no_service(id))?;
    let plan = match planner::plan_failover(&service, to, &Evidence::default()) {
        Ok(plan) => plan,
        Err(error) => return Ok((Outcome::Failed, error.to_string())),
    };
    let checks = check::look_at(node, &plan, &service).await;
    Ok(match checks.iter().find(|check| stops(&plan, check)) {
        Some(check) => (Outcome::Failed, format!("{}: {}", check.step, in_words(&check.detail))),
        None => (Outcome::Passed, unconfirmed(&checks)),
    })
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
