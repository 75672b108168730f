//! `ControlRun`: pause, resume, abort, retry. A pause also waits for the agents to confirm that they have stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use mesh_core::agent::gate::PERMIT_FOR;
use mesh_core::auth::Identity;
use mesh_core::controller::engine;
use mesh_core::model::ids::{AgentId, RunId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::TargetSystem;
use mesh_core::state::run::Run;
use mesh_core::state::{ClusterState, Command};
use mesh_proto::v1;
use tokio::time::{Instant, timeout};
use tonic::Status;
use v1::control_run_request::Operation;

use super::reads;
use crate::node::Node;
use crate::refusal;

/// How long a pause waits for acknowledgements. An agent that has not answered by then stops when its permission ends.
const HALT_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest reason of an abort.
const REASON_LEN_MAX: usize = 1024;

pub async fn control_run(
    node: &Node,
    caller: &Identity,
    request: v1::ControlRunRequest,
) -> Result<v1::ControlRunResponse, Status> {
    let run = reads::run_id(&request.run)?;
    let by = caller.to_string();
    let order = request.operation.ok_or_else(|| Status::invalid_argument("order is missing"))?;
    let mut halted = HaltResult::default();
    match order {
        Operation::Pause(_) => halted = pause(node, &run, by).await?,
        Operation::Resume(_) => drop(refusal::commit(node, Command::Resume { run: run.clone(), by }).await?),
        Operation::Retry(_) => drop(refusal::commit(node, Command::Retry { run: run.clone(), by }).await?),
        Operation::Abort(reason) if reason.len() > REASON_LEN_MAX => {
            return Err(Status::invalid_argument(format!("the reason is longer than {REASON_LEN_MAX} bytes")));
        }
        Operation::Abort(reason) => drop(refusal::commit(node, Command::Abort { run: run.clone(), by, reason }).await?),
    }
    Ok(v1::ControlRunResponse {
        run: Some(reads::current_run(node, &run)?),
        unacknowledged: halted.unacknowledged,
        silent_after_ms: duration_millis(halted.stops_within),
    })
}

pub async fn resolve_lost_writes(
    node: &Node,
    caller: &Identity,
    request: v1::ResolveLostWritesRequest,
) -> Result<v1::ResolveLostWritesResponse, Status> {
    let (run, by) = (reads::run_id(&request.run)?, caller.to_string());
    refusal::commit(node, Command::ResolveLostWrites { run, note: request.note, by }).await?;
    Ok(v1::ResolveLostWritesResponse {})
}

pub async fn test_notifications(
    node: &Node,
    caller: &Identity,
    request: v1::TestNotificationsRequest,
) -> Result<v1::TestNotificationsResponse, Status> {
    let (service, by) = (reads::service_id(&request.service)?, caller.to_string());
    refusal::commit(node, Command::TestNotifications { service, by }).await?;
    Ok(v1::TestNotificationsResponse {})
}

pub async fn acknowledge_notifications(
    node: &Node,
    caller: &Identity,
    request: v1::AcknowledgeNotificationsRequest,
) -> Result<v1::AcknowledgeNotificationsResponse, Status> {
    let (service, by) = (reads::service_id(&request.service)?, caller.to_string());
    refusal::commit(node, Command::AcknowledgeNotifications { service, by }).await?;
    Ok(v1::AcknowledgeNotificationsResponse {})
}

/// The agents that have not confirmed that they stopped, and the time after which they can no longer send changes.
#[derive(Default)]
pub struct HaltResult {
    pub unacknowledged: Vec<String>,
    pub stops_within: Duration,
}

async fn pause(node: &Node, run: &RunId, by: String) -> Result<HaltResult, Status> {
    refusal::commit(node, Command::Pause { run: run.clone(), by }).await?;
    // A procedure pauses the runs that it waits for, too.
    let runs: Vec<RunId> = node.replica.with_cluster(|cluster| {
        cluster.runs.get(run).into_iter().flat_map(Run::children).chain([run]).cloned().collect()
    });
    Ok(halt_agents(node, &runs, Instant::now()).await)
}

/// After the commit of a pause or a freeze: notifies every agent with an open intent of these runs. Pongs that follow
/// the commit carry it, so an agent that does not answer may act until the permission of its last earlier pong has run
/// out. An agent that is running a command answers only when the command has ended; nothing interrupts it.
pub async fn halt_agents(node: &Node, runs: &[RunId], committed: Instant) -> HaltResult {
    let mesh_now = node.now();
    let executors = node.replica.with_cluster(|cluster| executors(cluster, runs, mesh_now));
    let halts = executors.into_iter().map(|((agent, run), command)| async move {
        let session = node.sessions.for_agent(&agent);
        // An agent without a session here may hold a permission of the leader before this one.
        let permitted_until =
            session.as_ref().and_then(|session| session.last_pong()).unwrap_or(committed).min(committed) + PERMIT_FOR;
        let permitted_until = permitted_until.max(committed + command);
        let acknowledged = match session {
            None => false,
            Some(session) => timeout(HALT_TIMEOUT, session.halt(&run)).await.is_ok_and(|response| response.is_ok()),
        };
        (agent, acknowledged, permitted_until)
    });
    let silent: Vec<_> = join_all(halts).await.into_iter().filter(|(_, acknowledged, _)| !acknowledged).collect();
    let now = Instant::now();
    let left = silent.iter().map(|(_, _, until)| until.saturating_duration_since(now));
    let stops_within = left.max().unwrap_or_default();
    let unacknowledged: BTreeSet<String> = silent.into_iter().map(|(agent, _, _)| agent.to_string()).collect();
    HaltResult { unacknowledged: unacknowledged.into_iter().collect(), stops_within }
}

/// The agents with an open intent of these runs, and how long a command that each may be running can still last.
fn executors(cluster: &ClusterState, runs: &[RunId], now: Timestamp) -> BTreeMap<(AgentId, RunId), Duration> {
    let mut executors = BTreeMap::new();
    for run in runs.iter().filter_map(|run| cluster.runs.get(run)) {
        for (step, direction, intent) in run.open_intents() {
            let command = if step.action.system() == TargetSystem::Program && step.action.mutates() {
                engine::job(cluster, &run.id, &step.id, direction, now).map(|job| job.time_left)
            } else {
                None
            };
            let longest: &mut Duration = executors.entry((intent.agent.clone(), run.id.clone())).or_default();
            *longest = command.unwrap_or_default().max(*longest);
        }
    }
    executors
}
