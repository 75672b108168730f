//! `Freeze`, `Unfreeze` and `Acknowledge`: the requests with which people control the mesh's automatic actions.

use std::time::Duration;

use mesh_core::auth::Identity;
use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::model::time::duration_millis;
use mesh_core::state::run::Run;
use mesh_core::state::{ClusterState, Command};
use mesh_proto::v1;
use tokio::time::Instant;
use tonic::Status;

use crate::node::Node;
use crate::operator::control::{self, HaltResult};
use crate::operator::reads;
use crate::refusal;

/// A freeze is for an incident or a release; anything longer belongs in the manifest (`automatic: off`).
const DURATION_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
const REASON_LEN_MAX: usize = 1024;

/// Commits the freeze, then waits for the agents of active runs to stop. Those runs are halted until the freeze ends.
pub async fn freeze(node: &Node, caller: &Identity, request: v1::FreezeRequest) -> Result<v1::FreezeResponse, Status> {
    let service = optional_service(&request.service)?;
    let duration = Duration::from_millis(request.duration_ms);
    if duration.is_zero() || duration > DURATION_MAX {
        return Err(Status::invalid_argument("a freeze may last at most 30 days"));
    }
    if request.reason.trim().is_empty() || request.reason.len() > REASON_LEN_MAX {
        return Err(Status::invalid_argument(format!(
            "the reason of a freeze may have at most {REASON_LEN_MAX} bytes"
        )));
    }
    let until = node.now().plus(duration);
    let command = Command::Freeze { service: service.clone(), until, by: caller.to_string(), reason: request.reason };
    refusal::commit(node, command).await?;
    let committed = Instant::now();
    let runs = node.replica.with_cluster(|cluster| halted_runs(cluster, service.as_ref()));
    let HaltResult { unacknowledged, stops_within } = control::halt_agents(node, &runs, committed).await;
    Ok(v1::FreezeResponse {
        until: until.as_millis(),
        halted: runs.iter().map(ToString::to_string).collect(),
        unacknowledged,
        silent_after_ms: duration_millis(stops_within),
    })
}

pub async fn unfreeze(
    node: &Node,
    caller: &Identity,
    request: v1::UnfreezeRequest,
) -> Result<v1::UnfreezeResponse, Status> {
    let service = optional_service(&request.service)?;
    refusal::commit(node, Command::Unfreeze { service, by: caller.to_string() }).await?;
    Ok(v1::UnfreezeResponse {})
}

pub async fn acknowledge(
    node: &Node,
    caller: &Identity,
    request: v1::AcknowledgeRequest,
) -> Result<v1::AcknowledgeResponse, Status> {
    let service = reads::service_id(&request.service)?;
    refusal::commit(node, Command::Acknowledge { service, by: caller.to_string() }).await?;
    Ok(v1::AcknowledgeResponse {})
}

/// An empty name means all services.
fn optional_service(text: &str) -> Result<Option<ServiceId>, Status> {
    if text.is_empty() { Ok(None) } else { reads::service_id(text).map(Some) }
}

/// Runs that the freeze stops: not those that fence a region which may still accept writes.
fn halted_runs(cluster: &ClusterState, service: Option<&ServiceId>) -> Vec<RunId> {
    let is_in_scope = |run: &Run| service.is_none_or(|service| *service == run.plan.service);
    let stopped =
        cluster.live_runs().filter(|(_, run)| is_in_scope(run) && cluster.halt_reason(run, cluster.now).is_some());
    stopped.map(|(_, run)| run.id.clone()).collect()
}
