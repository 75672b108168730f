//! `ControlRun`: pause, resume, abort, retry. A pause also waits for the agents to say that they have stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use mesh_core::agent::gate::PERMIT_FOR;
use mesh_core::auth::Identity;
use mesh_core::controller::engine;
use mesh_core::model::ids::{AgentId, RunId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::System;
use mesh_core::state::run::Run;
use mesh_core::state::{Command, Fleet};
use mesh_proto::v1;
use tokio::time::{Instant, timeout};
use tonic::Status;
use v1::control_run_request::Order;

use super::reads;
use crate::node::Node;
use crate::refusal;

/// How long a pause waits for acknowledgements. An agent that has not answered by then stops when its permission ends.
const HALT_WITHIN: Duration = Duration::from_secs(3);
/// Longest reason of an abort.
const REASON_LEN_MAX: usize = 1024;

pub async fn control_run(
    node: &Node,
    caller: &Identity,
    request: v1::ControlRunRequest,
) -> Result<v1::ControlRunResponse, Status> {
    let run = reads::run_id(&request.run)?;
    let by = caller.to_string();
    let order = request.order.ok_or_else(|| Status::invalid_argument("order is missing"))?;
    let mut halted = Halted::default();
    match order {
        Order::Pause(_) => halted = pause(node, &run, by).await?,
        Order::Resume(_) => drop(refusal::commit(node, Command::Resume { run: run.clone(), by }).await?),
        Order::Retry(_) => drop(refusal::commit(node, Command::Retry { run: run.clone(), by }).await?),
        Order::Abort(reason) if reason.len() > REASON_LEN_MAX => {
            return Err(Status::invalid_argument(format!("the reason is longer than {REASON_LEN_MAX} bytes")));
        }
        Order::Abort(reason) => drop(refusal::commit(node, Command::Abort { run: run.clone(), by, reason }).await?),
    }
    Ok(v1::ControlRunResponse {
        run: Some(reads::run_now(node, &run)?),
        unacknowledged: halted.unacknowledged,
        silent_after_ms: duration_millis(halted.silent_after),
    })
}

pub async fn reconcile(
    node: &Node,
    caller: &Identity,
    request: v1::ReconcileRequest,
) -> Result<v1::ReconcileResponse, Status> {
    let (run, by) = (reads::run_id(&request.run)?, caller.to_string());
    refusal::commit(node, Command::Reconcile { run, note: request.note, by }).await?;
    Ok(v1::ReconcileResponse {})
}

pub async fn test_notices(
    node: &Node,
    caller: &Identity,
    request: v1::TestNoticesRequest,
) -> Result<v1::TestNoticesResponse, Status> {
    let (service, by) = (reads::service_id(&request.service)?, caller.to_string());
    refusal::commit(node, Command::TestNotices { service, by }).await?;
    Ok(v1::TestNoticesResponse {})
}

pub async fn acknowledge_notices(
    node: &Node,
    caller: &Identity,
    request: v1::AcknowledgeNoticesRequest,
) -> Result<v1::AcknowledgeNoticesResponse, Status> {
    let (service, by) = (reads::service_id(&request.service)?, caller.to_string());
    refusal::commit(node, Command::AcknowledgeNotices { service, by }).await?;
    Ok(v1::AcknowledgeNoticesResponse {})
}

/// The agents that have not confirmed that they stopped, and the time after which they can no longer send changes.
#[derive(Default)]
pub struct Halted {
    pub unacknowledged: Vec<String>,
    pub silent_after: Duration,
}

async fn pause(node: &Node, run: &RunId, by: String) -> Result<Halted, Status> {
    refusal::commit(node, Command::Pause { run: run.clone(), by }).await?;
    // A procedure pauses the runs that it waits for, too.
    let runs: Vec<RunId> = node
        .replica
        .with_fleet(|fleet| fleet.runs.get(run).into_iter().flat_map(Run::children).chain([run]).cloned().collect());
    Ok(halted(node, &runs, Instant::now()).await)
}

/// After the commit of a pause or a freeze: notifies every agent with an open intent of these runs. Pongs that follow
/// the commit carry it, so an agent that does not answer may act until the permission of its last earlier pong has run
/// out. An agent that is running a command answers only when the command has ended; nothing interrupts it.
pub async fn halted(node: &Node, runs: &[RunId], committed: Instant) -> Halted {
    let mesh_now = node.now();
    let executors = node.replica.with_fleet(|fleet| executors(fleet, runs, mesh_now));
    let halts = executors.into_iter().map(|((agent, run), command)| async move {
        let session = node.sessions.for_agent(&agent);
        // An agent without a session here may hold a permission of the leader before this one.
        let permitted_until =
            session.as_ref().and_then(|session| session.ponged()).unwrap_or(committed).min(committed) + PERMIT_FOR;
        let permitted_until = permitted_until.max(committed + command);
        let acknowledged = match session {
            None => false,
            Some(session) => timeout(HALT_WITHIN, session.halt(&run)).await.is_ok_and(|answer| answer.is_ok()),
        };
        (agent, acknowledged, permitted_until)
    });
    let silent: Vec<_> = join_all(halts).await.into_iter().filter(|(_, acknowledged, _)| !acknowledged).collect();
    let now = Instant::now();
    let left = silent.iter().map(|(_, _, until)| until.saturating_duration_since(now));
    let silent_after = left.max().unwrap_or_default();
    let unacknowledged: BTreeSet<String> = silent.into_iter().map(|(agent, _, _)| agent.to_string()).collect();
    Halted { unacknowledged: unacknowledged.into_iter().collect(), silent_after }
}

/// The agents with an open intent of these runs, and how long a command that each may be running can still last.
fn executors(fleet: &Fleet, runs: &[RunId], now: Timestamp) -> BTreeMap<(AgentId, RunId), Duration> {
    let mut executors = BTreeMap::new();
    for run in runs.iter().filter_map(|run| fleet.runs.get(run)) {
        for (step, direction, intent) in run.open_intents() {
            let command = if step.action.system() == System::Program && step.action.mutates() {
                engine::job(fleet, &run.id, &step.id, direction, now).map(|job| job.time_left)
            } else {
                None
            };
            let longest: &mut Duration = executors.entry((intent.agent.clone(), run.id.clone())).or_default();
            *longest = command.unwrap_or_default().max(*longest);
        }
    }
    executors
}
