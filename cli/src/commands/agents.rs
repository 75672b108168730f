//! `admin cluster retire-agent` stops the mesh from waiting for an agent that is gone permanently. `admin cluster replace-agent` lets a new agent
//! take its name.

use mesh_core::model::ids::AgentId;
use serde_json::json;

use super::Context;
use crate::exit::Exit;
use crate::failure::CommandResult;
use crate::prompt::confirm;

pub async fn retire(context: &Context, agent: &AgentId, yes: bool) -> CommandResult {
    let mesh = context.mesh()?;
    context.output.note(&format!(
        "Retire {agent} only if it is gone permanently: no failover waits for it any more, and its name can never be used \
         again."
    ));
    confirm(&format!("Type {agent} to retire it:"), &[agent.as_str()], yes, "retire an agent")?;
    mesh.retire_agent(agent).await?;
    context.output.emit(&json!({ "agent": agent, "retired": true }), || format!("{agent} is retired."))?;
    Ok(Exit::Ok)
}

pub async fn replace(context: &Context, agent: &AgentId, yes: bool) -> CommandResult {
    let mesh = context.mesh()?;
    context.output.note(&format!(
        "Replace {agent} only if its data directory is lost and its old process has ended. The next agent that \
         connects as {agent} takes its place."
    ));
    confirm(&format!("Type {agent} to replace it:"), &[agent.as_str()], yes, "replace an agent")?;
    mesh.replace_agent(agent).await?;
    context.output.emit(&json!({ "agent": agent, "replaced": true }), || format!("{agent} can be started again."))?;
    Ok(Exit::Ok)
}
