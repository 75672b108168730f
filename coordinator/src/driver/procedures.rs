//! While this node leads: carries out the steps of procedures that start another run or a preflight drill. Each round
//! starts from the state, so the next leader continues where this one stopped.

use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::engine::child_runs::{self, ChildRunRequest, ChildRunStarter, StartPrecondition};
use mesh_core::plan::Direction;
use mesh_core::state::Command;
use mesh_core::state::soak::GateResult;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::node::Node;
use crate::operator::drills::{self, DrillBlocker};
use crate::operator::plans;
use crate::refusal;

mod preflight_drill;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>) {
    // A preflight drill takes some seconds, and must not delay a move.
    tokio::join!(start_runs(&node), run_preflight_drills(&node));
}

async fn start_runs(node: &Node) {
    let mut starter = ChildRunStarter::default();
    loop {
        let now = node.now();
        for failure in node.replica.with_cluster(|cluster| starter.failures(cluster, now)) {
            warn!(?failure, "a step of a procedure cannot start");
            commit(node, failure).await;
        }
        for due in node.replica.with_cluster(|cluster| starter.due(cluster, now)) {
            // People may have paused or aborted this procedure during the starts before it.
            let now = node.now();
            if !node.replica.with_cluster(|cluster| child_runs::startable(cluster, now).contains(&due)) {
                continue;
            }
            let ChildRunRequest { procedure, step, kind, to, .. } = &due;
            match start(node, &due).await {
                Ok(()) => info!(%procedure, %step, %kind, %to, "started the run of a step"),
                Err(reason) => {
                    info!(%procedure, %step, %kind, %to, reason, "the run of a step cannot start yet");
                    starter.record_refusal(&due, &reason, now);
                }
            }
        }
        sleep(ROUND_INTERVAL).await;
    }
}

async fn start(node: &Node, due: &ChildRunRequest) -> Result<(), String> {
    let blocker = match due.requires {
        StartPrecondition::Nothing => None,
        StartPrecondition::Health => drills::health_blocker(node, &due.service),
        StartPrecondition::Readiness => drills::blocker(node, &due.service),
    };
    if let Some(DrillBlocker::Confirmed(reason) | DrillBlocker::Unknown(reason)) = blocker {
        return Err(reason);
    }
    plans::start_child(node, due).await.map_err(|status| status.message().to_owned())
}

async fn run_preflight_drills(node: &Node) {
    loop {
        let now = node.now();
        let due = node.replica.with_cluster(|cluster| {
            child_runs::next_preflight_drill(cluster, now)
                .map(|(service, run, step)| (service.clone(), run.id.clone(), step.clone()))
        });
        if let Some((service, run, step)) = due {
            let result = match preflight_drill::run(node, &service, &step.region).await {
                Ok(detail) => Command::RecordGates { run, step: step.id, result: GateResult::Passing, detail },
                Err(reason) => Command::FailStep { run, step: step.id, direction: Direction::Forward, reason },
            };
            commit(node, result).await;
        }
        sleep(ROUND_INTERVAL).await;
    }
}

pub(super) async fn commit(node: &Node, command: Command) {
    if let Err(status) = refusal::commit(node, command).await {
        info!(reason = status.message(), "the command was not committed, or its outcome is unknown");
    }
}
