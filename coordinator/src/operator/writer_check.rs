//! Checks which region's database accepts writes before a person names the writer. After a restore, naming the wrong
//! one loses data.

use std::time::Duration;

use futures::future::join_all;
use mesh_core::auth::writer_subject;
use mesh_core::manifest::WriterMode;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::{Plan, Step};
use mesh_core::planner::plan_fence;
use mesh_core::state::Service;
use mesh_proto::v1;
use serde::Deserialize;
use tonic::Status;
use v1::CheckResult;

use super::agent_query::wait_for_reconnects;
use super::check;
use crate::node::Node;

/// The time limit for waiting for the agents and then asking them concurrently.
pub const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const RECONNECT_WAIT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq)]
enum WriteState {
    Writable,
    /// A replica, or fenced.
    NotWritable,
    Unknown(String),
}

/// Whether naming `writer` decides which region writes. Repeating a name that was accepted decides nothing.
pub fn is_required(node: &Node, id: &ServiceId, writer: &RegionId) -> bool {
    let is_required = |service: &Service| {
        let is_decided = match service.unconfirmed {
            true => service.is_writer_designated() && service.active == *writer,
            // The core refuses any other region.
            false => service.active != *writer,
        };
        service.awaits_writer()
            && !is_decided
            && service.manifest.writer == WriterMode::Single
            && service.manifest.regions.contains_key(writer)
    };
    node.replica.with_cluster(|cluster| cluster.services.get(id).is_some_and(is_required))
}

/// Refuses to name `writer` unless its databases accept writes, and those of no other region do. The end of the leases
/// is no proof here: an emergency order, or agents that the backup does not contain, can extend a region's write lease.
pub async fn verify_writer(node: &Node, id: &ServiceId, writer: &RegionId) -> Result<(), Status> {
    let Some(service) = node.replica.with_cluster(|cluster| cluster.services.get(id).cloned()) else { return Ok(()) };
    wait_for_reconnects(node, RECONNECT_WAIT).await;
    let plans: Vec<Plan> = service.manifest.regions.keys().filter_map(|region| plan_fence(&service, region)).collect();
    let fences = plans.iter().flat_map(|plan| plan.steps.iter().map(move |step| (plan, step)));
    let checks: Vec<(&Plan, &Step)> = fences.filter(|(_, step)| step.action.detects_writer()).collect();
    let is_unchecked = |region: &&RegionId| {
        *region != writer
            && service.manifest.fence.is_leased()
            && !checks.iter().any(|(_, step)| step.region == **region)
    };
    let unchecked = service.manifest.regions.keys().filter(is_unchecked);
    let mut problems: Vec<String> = unchecked
        .map(|region| format!("it is unknown whether {region} accepts writes (agents can check no database there)"))
        .collect();
    let results = checks
        .into_iter()
        .map(|(plan, step)| async move { (step, write_state(&check::check_step(node, plan, step, 0).await)) });
    problems.extend(join_all(results).await.into_iter().filter_map(|(step, state)| problem(step, &state, writer)));
    if problems.is_empty() {
        return Ok(());
    }
    let subject = writer_subject(id, writer);
    Err(Status::failed_precondition(format!(
        "{writer} was not named as the writer of {id}: {}. First fence the databases that do not have the newest \
         writes. Or two people accept that another region may still write: each runs `meshctl admin key sign \
         --subject {subject:?} --key FILE --file APPROVAL`, then `meshctl service enable {id} --writer {writer} \
         --force --approval FILE --approval FILE`. The writes that only the other regions have will be missing \
         in {writer}",
        problems.join("; ")
    )))
}

fn write_state(check: &v1::StepCheck) -> WriteState {
    /// The state of the database before the fence, as far as PostgreSQL reports it.
    #[derive(Deserialize)]
    struct PreFenceState {
        state: Option<String>,
        databases_admitting: Option<u64>,
    }
    let unknown = || WriteState::Unknown(check.detail.clone());
    match check.result() {
        CheckResult::Satisfied => WriteState::NotWritable,
        // A database that was fenced at an older generation is reported as ready to be fenced again, although it is
        // not writable.
        CheckResult::Ready => match serde_json::from_str::<PreFenceState>(&check.detail) {
            Ok(before) if before.state.as_deref() == Some("fenced") && before.databases_admitting == Some(0) => {
                WriteState::NotWritable
            }
            Ok(_) => WriteState::Writable,
            Err(_) => unknown(),
        },
        CheckResult::Blocked | CheckResult::Denied | CheckResult::Unknown | CheckResult::Unspecified => unknown(),
    }
}

fn problem(step: &Step, state: &WriteState, writer: &RegionId) -> Option<String> {
    let mut database = step.action.resource(&step.region);
    // The regions share the name of a global cluster.
    if !database.contains(step.region.as_str()) {
        database = format!("{database} in {}", step.region);
    }
    match (step.region == *writer, state) {
        (true, WriteState::Writable) | (false, WriteState::NotWritable) => None,
        (true, WriteState::NotWritable) => Some(format!("{database} accepts no writes")),
        (false, WriteState::Writable) => Some(format!("{database} accepts writes")),
        (_, WriteState::Unknown(reason)) => Some(format!("it is unknown whether {database} accepts writes ({reason})")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state_of(result: CheckResult, detail: &str) -> WriteState {
        write_state(&v1::StepCheck { result: result.into(), detail: detail.to_owned(), ..Default::default() })
    }

    #[test]
    fn a_fenceable_database_accepts_writes_unless_already_fenced() {
        let fenced = r#"{"state":"fenced","token":"3/7","databases_admitting":0}"#;
        let partly_fenced = r#"{"state":"fenced","token":"3/7","databases_admitting":2}"#;
        for (result, detail, expected) in [
            (CheckResult::Satisfied, r#"{"replica_of":"primary"}"#, WriteState::NotWritable),
            (CheckResult::Ready, r#"{"security_groups":["sg-open"]}"#, WriteState::Writable),
            (CheckResult::Ready, r#"{"state":"unfenced","read_only":false}"#, WriteState::Writable),
            (CheckResult::Ready, fenced, WriteState::NotWritable),
            (CheckResult::Ready, partly_fenced, WriteState::Writable),
            (CheckResult::Ready, "a change is under way", WriteState::Unknown("a change is under way".to_owned())),
            (CheckResult::Unknown, "no agent", WriteState::Unknown("no agent".to_owned())),
        ] {
            assert_eq!(state_of(result, detail), expected, "{detail}");
        }
    }
}
