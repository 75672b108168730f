//! `ApplyManifest`, `SetArmed`, `RemoveService`, `RetireAgent` and `ReplaceAgent`.

use std::time::Duration;

use mesh_core::auth::{Identity, writer_subject};
use mesh_core::lease::LEASE_MAX;
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{AgentId, RegionId, ServiceId};
use mesh_core::planner::validation::{self, SOURCE_BYTES_MAX};
use mesh_core::state::{Command, Fleet, Reply};
use mesh_proto::v1;
use tonic::Status;

use super::{approvals, naming};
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

pub async fn set_armed(
    node: &Node,
    caller: &Identity,
    request: v1::SetArmedRequest,
) -> Result<v1::SetArmedResponse, Status> {
    let service = ServiceId::new(request.service).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let writer = request.writer.map(RegionId::new).transpose();
    let writer = writer.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let by = caller.to_string();
    let command = match writer {
        Some(writer) if request.armed && naming::is_asked(node, &service, &writer) => {
            if request.despite_problems {
                let approvals = approvals::check_all(node, request.approvals, &writer_subject(&service, &writer))?;
                Command::AcceptWriter { service, writer, approvals, by }
            } else {
                naming::check_named(node, &service, &writer).await?;
                Command::SetArmed { service, armed: true, writer: Some(writer), by }
            }
        }
        writer => Command::SetArmed { service, armed: request.armed, writer, by },
    };
    refusal::commit(node, command).await?;
    Ok(v1::SetArmedResponse {})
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
    let is_known = |fleet: &Fleet| fleet.agents.contains_key(agent) || fleet.retired.contains_key(agent);
    if !node.replica.with_fleet(is_known) {
        return Err(Status::not_found(format!("no agent {agent}: see `meshctl status`")));
    }
    let heard = node.sessions.heard_of(std::iter::once(agent)).into_iter().flatten().next();
    let silent = heard.map(|heard| heard.elapsed());
    let led = node.judgements.led_since().map_or(Duration::ZERO, |since| node.now().since(since));
    if silent.unwrap_or(led) < RETIRE_SILENCE {
        let seen = silent.map_or_else(
            || "this leader has led for too short a time to know whether it is gone".to_owned(),
            |silent| format!("it was heard {} s ago", silent.as_secs()),
        );
        return Err(Status::failed_precondition(format!(
            "agent {agent} may still have a lease: {seen}. Stop it, and ask again {} s later",
            RETIRE_SILENCE.as_secs()
        )));
    }
    Ok(())
}

/// The error for a reply that does not match its command, which is a bug in the core.
pub fn unexpected(reply: &Reply) -> Status {
    Status::internal(format!("unexpected reply: {reply:?}"))
}
