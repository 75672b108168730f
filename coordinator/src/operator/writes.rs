//! `ApplyManifest`, `SetEnabled`, `RemoveService`, `RetireAgent` and `ReplaceAgent`.

use std::time::Duration;

use mesh_core::auth::{Identity, writer_subject};
use mesh_core::lease::LEASE_MAX;
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{AgentId, RegionId, ServiceId};
use mesh_core::planner::validation::{self, SOURCE_BYTES_MAX};
use mesh_core::state::{ClusterState, Command, Reply};
use mesh_proto::v1;
use tonic::Status;

use super::{approvals, writer_check};
use crate::node::Node;
use crate::refusal;

/// An agent that was silent for this long has no lease: the longest lasts half as long.
const RETIRE_SILENCE: Duration = LEASE_MAX.saturating_mul(2);

pub async fn apply_manifest(
    node: &Node,
    caller: &Identity,
    request: v1::ApplyManifestRequest,
) -> Result<v1::ApplyManifestResponse, Status> {
    if request.source.len() > SOURCE_BYTES_MAX {
        return Err(Status::invalid_argument(format!("the manifest is longer than {SOURCE_BYTES_MAX} bytes")));
    }
    let manifest = request.manifest.ok_or_else(|| Status::invalid_argument("manifest is missing"))?;
    let manifest = Manifest::try_from(manifest).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let problems = validation::check(&manifest);
    if !problems.is_empty() {
        let lines: Vec<String> = problems
            .iter()
            .map(|problem| format!("{}: {} ({})", problem.path, problem.message, problem.hint))
            .collect();
        return Err(Status::invalid_argument(lines.join("\n")));
    }
    let command = Command::ApplyManifest {
        manifest: Box::new(manifest),
        source: request.source,
        by: caller.to_string(),
        expected_version: request.expected_version,
    };
    match refusal::commit(node, command).await? {
        Reply::ManifestApplied { version } => Ok(v1::ApplyManifestResponse { version }),
        other @ (Reply::Ok | Reply::RunStarted { .. } | Reply::IntentOpened { .. } | Reply::Refused(_)) => {
            Err(unexpected(&other))
        }
    }
}

pub async fn set_enabled(
    node: &Node,
    caller: &Identity,
    request: v1::SetEnabledRequest,
) -> Result<v1::SetEnabledResponse, Status> {
    let service = ServiceId::new(request.service).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let writer = request.writer.map(RegionId::new).transpose();
    let writer = writer.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let by = caller.to_string();
    let command = match writer {
        Some(writer) if request.enabled && writer_check::is_required(node, &service, &writer) => {
            if request.force {
                let approvals = approvals::check_all(node, request.approvals, &writer_subject(&service, &writer))?;
                Command::AcceptWriter { service, writer, approvals, by }
            } else {
                writer_check::verify_writer(node, &service, &writer).await?;
                Command::SetEnabled { service, enabled: true, writer: Some(writer), by }
            }
        }
        writer => Command::SetEnabled { service, enabled: request.enabled, writer, by },
    };
    refusal::commit(node, command).await?;
    Ok(v1::SetEnabledResponse {})
}

pub async fn remove_service(
    node: &Node,
    caller: &Identity,
    request: v1::RemoveServiceRequest,
) -> Result<v1::RemoveServiceResponse, Status> {
    let service = ServiceId::new(request.service).map_err(|error| Status::invalid_argument(error.to_string()))?;
    refusal::commit(node, Command::RemoveService { service, by: caller.to_string() }).await?;
    Ok(v1::RemoveServiceResponse {})
}

pub async fn retire_agent(
    node: &Node,
    caller: &Identity,
    request: v1::RetireAgentRequest,
) -> Result<v1::RetireAgentResponse, Status> {
    let agent = AgentId::new(request.agent).map_err(|error| Status::invalid_argument(error.to_string()))?;
    check_is_gone(node, &agent)?;
    refusal::commit(node, Command::RetireAgent { agent, by: caller.to_string() }).await?;
    Ok(v1::RetireAgentResponse {})
}

/// Lets an agent whose data directory was lost come back under its name.
pub async fn replace_agent(
    node: &Node,
    caller: &Identity,
    request: v1::ReplaceAgentRequest,
) -> Result<v1::ReplaceAgentResponse, Status> {
    let agent = AgentId::new(request.agent).map_err(|error| Status::invalid_argument(error.to_string()))?;
    check_is_gone(node, &agent)?;
    refusal::commit(node, Command::ForgetJournal { agent, by: caller.to_string() }).await?;
    Ok(v1::ReplaceAgentResponse {})
}

/// Checks that the agent has been silent long enough for all its leases and promises to have ended.
fn check_is_gone(node: &Node, agent: &AgentId) -> Result<(), Status> {
    let is_known = |cluster: &ClusterState| cluster.agents.contains_key(agent) || cluster.retired.contains_key(agent);
    if !node.replica.with_cluster(is_known) {
        return Err(Status::not_found(format!("no agent {agent}: see `meshctl status`")));
    }
    let last_seen = node.sessions.last_seen_times(std::iter::once(agent)).into_iter().flatten().next();
    let silence = last_seen.map(|last_seen| last_seen.elapsed());
    let leader_for = node.evaluations.leader_since().map_or(Duration::ZERO, |since| node.now().since(since));
    if silence.unwrap_or(leader_for) < RETIRE_SILENCE {
        let reason = silence.map_or_else(
            || "this leader has led for too short a time to know whether it is gone".to_owned(),
            |silence| format!("it was last seen {} s ago", silence.as_secs()),
        );
        return Err(Status::failed_precondition(format!(
            "agent {agent} may still have a lease: {reason}. Stop it, and try again {} s later",
            RETIRE_SILENCE.as_secs()
        )));
    }
    Ok(())
}

/// The error for a reply that does not match its command, which is a bug in the core.
pub fn unexpected(reply: &Reply) -> Status {
    Status::internal(format!("unexpected reply: {reply:?}"))
}
