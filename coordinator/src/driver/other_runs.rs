//! While this node leads: starts the runs that steps of procedures consist of, such as the switchover of a migration.
//!
//! A run that cannot start in time fails its step, so that a person is notified: the procedure may have waited for
//! weeks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::engine::procedures::{self, Start};
use mesh_core::model::ids::{RunId, StepId};
use mesh_core::state::Command;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::node::Node;
use crate::operator::plans;
use crate::refusal;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Temporary obstacles clear within this time: a new leader's missing signals, a pending verdict, a lag that is
/// falling.
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>) {
    // For each step, when its run was first refused.
    let mut refused: BTreeMap<(RunId, StepId), Instant> = BTreeMap::new();
    loop {
        let now = node.now();
        let due = node.replica.with_fleet(|fleet| procedures::to_start(fleet, now));
        refused.retain(|(run, step), _| due.iter().any(|start| (&start.procedure, &start.step) == (run, step)));
        for start in due {
            let Start { procedure, step, direction, service, kind, to, by } = start;
            let Err(status) = plans::start_due(&node, &service, kind, &to, &by).await else {
                info!(%procedure, %step, %kind, %to, "started the run of a step");
                continue;
            };
            let since = *refused.entry((procedure.clone(), step.clone())).or_insert_with(Instant::now);
            info!(%procedure, %step, %kind, %to, reason = status.message(), "the run of a step cannot start yet");
            if since.elapsed() < PATIENCE {
                continue;
            }
            let reason = format!("the {kind} to {to} cannot start: {}", status.message());
            warn!(%procedure, %step, reason, "a step fails");
            let failed = Command::FailStep { run: procedure, step, direction, reason };
            if let Err(status) = refusal::commit(&node, failed).await {
                info!(
                    reason = status.message(),
                    "the command was not committed, or its outcome is unknown: the next round proposes it again"
                );
            }
        }
        sleep(LOOK_EVERY).await;
    }
}
