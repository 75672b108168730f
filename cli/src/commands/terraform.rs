//! `tools terraform`: a configuration is compared and applied, and its plans are checked against the services.

use std::io::IsTerminal as _;

use serde_json::json;

use super::Context;
use crate::args::terraform::{TerraformCommand, WorkspaceArgs};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::prompt::confirm;
use crate::terraform::plan::Plan;
use crate::terraform::{AllowedChanges, Terraform};

mod protection;

/// The variable that names the Terraform program. It is not an option, since a manifest chooses a step's arguments, and
/// only the agent's configuration chooses its environment.
const PROGRAM_VARIABLE: &str = "TERRAFORM_PROGRAM";

pub async fn terraform(context: &Context, command: TerraformCommand) -> CommandResult {
    match command {
        TerraformCommand::Apply { location, plan_args, rules, delete, destroy, yes } => {
            let terraform = open_workspace(context, location)?;
            let is_checked = protection::is_configured(context, &rules.source);
            if !is_checked {
                context.output.note("warning: without a profile or --file, the plan may undo a failover");
            }
            let check = async |plan: &Plan| match is_checked {
                true => protection::require_safe(context, plan, &rules).await,
                false => Ok(()),
            };
            let confirm_changes = async |resources: usize| {
                let question = format!("Type yes to change these resources ({resources}):");
                let answer = tokio::task::spawn_blocking(move || confirm(&question, &["yes"], yes, "apply a plan"));
                tokio::select! {
                    answer = answer => answer.unwrap_or_else(|_| Err(unconfirmed())),
                    // Ctrl-C was left to Terraform while it ran, and no longer ends this program.
                    Ok(()) = tokio::signal::ctrl_c() => Err(unconfirmed()),
                }
            };
            let applied =
                terraform.apply(&plan_args, AllowedChanges { delete, destroy }, check, confirm_changes).await?;
            let state = applied.as_ref().and_then(|applied| applied.state.as_ref());
            let resources = applied.as_ref().map_or(0, |applied| applied.resources);
            let value = json!({
                "changed": applied.is_some(),
                "checked": is_checked,
                "resources": resources,
                "state_before": state,
            });
            context.output.emit(&value, || match (&applied, state) {
                (None, _) => "nothing differs from the configuration".to_owned(),
                (Some(_), None) => format!("{resources} resources changed"),
                (Some(_), Some(state)) => {
                    format!("{resources} resources changed. The state before it: {}", state.display())
                }
            })?;
            Ok(Exit::Ok)
        }
        TerraformCommand::Check { location, plan_args } => {
            let has_changes = open_workspace(context, location)?.has_changes(&plan_args).await?;
            context.output.emit(&json!({ "differs": has_changes }), || match has_changes {
                true => "the infrastructure differs from the configuration".to_owned(),
                false => "nothing differs from the configuration".to_owned(),
            })?;
            Ok(if has_changes { Exit::Failed } else { Exit::Ok })
        }
        TerraformCommand::CheckPlan { plan, rules } => protection::check_plan(context, &plan, &rules).await,
        TerraformCommand::Blocks { plan, source } => protection::print_blocks(context, plan.as_deref(), &source).await,
        TerraformCommand::Output { location, name } => {
            open_workspace(context, location)?.output(&name, context.output.json).await?;
            Ok(Exit::Ok)
        }
        TerraformCommand::Unlock { location, lock, yes } => {
            let question = format!("Type yes if the Terraform that holds lock {lock} no longer runs:");
            confirm(&question, &["yes"], yes, "remove a lock")?;
            open_workspace(context, location)?.unlock(&lock).await?;
            context.output.emit(&json!({ "removed": lock }), || format!("lock {lock} is removed"))?;
            Ok(Exit::Ok)
        }
    }
}

fn unconfirmed() -> Failure {
    Failure::refused("not confirmed; nothing was changed")
}

fn open_workspace(context: &Context, location: WorkspaceArgs) -> Result<Terraform, Failure> {
    let WorkspaceArgs { directory, workspace, state } = location;
    let program = std::env::var_os(PROGRAM_VARIABLE).unwrap_or_else(|| "terraform".into()).into();
    let directory = directory.canonicalize().map_err(|error| Failure::file(&directory, "open", &error))?;
    let state_name = format!("{}-{}", directory.display(), workspace.as_deref().unwrap_or("default"));
    let state_name: String =
        state_name.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).collect();
    let state_name = state_name.trim_matches('-');
    let state_dir = match state {
        Some(state) => {
            std::path::absolute(&state).map_err(|error| Failure::file(&state, "open", &error))?.join(state_name)
        }
        None => super::state_dir("mesh-terraform", state_name)?,
    };
    let show_output = !context.output.json && std::io::stdout().is_terminal();
    Ok(Terraform { program, directory, workspace, state_dir, show_output })
}
