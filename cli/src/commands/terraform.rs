//! `tools terraform`: a configuration is compared and applied, without a mesh.

use std::io::IsTerminal as _;

use serde_json::json;

use super::Context;
use crate::args::terraform::{Place, TerraformCommand};
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::prompt::confirm;
use crate::terraform::{Allowed, Terraform};

/// The variable that names the Terraform program. It is not an option, since a manifest chooses a step's arguments, and
/// only the agent's configuration chooses its environment.
const PROGRAM: &str = "TERRAFORM_PROGRAM";

pub async fn terraform(context: &Context, command: TerraformCommand) -> Outcome {
    match command {
        TerraformCommand::Apply { place, part, delete, destroy, yes } => {
            let terraform = at(context, place)?;
            let ask = async |resources: usize| {
                let question = format!("Type yes to change these resources ({resources}):");
                let answer = tokio::task::spawn_blocking(move || confirm(&question, &["yes"], yes, "apply a plan"));
                tokio::select! {
                    answer = answer => answer.unwrap_or_else(|_| Err(unconfirmed())),
                    // Ctrl-C was left to Terraform while it ran, and no longer ends this program.
                    Ok(()) = tokio::signal::ctrl_c() => Err(unconfirmed()),
                }
            };
            let applied = terraform.apply(&part, Allowed { delete, destroy }, ask).await?;
            let state = applied.as_ref().and_then(|applied| applied.state.as_ref());
            let resources = applied.as_ref().map_or(0, |applied| applied.resources);
            let value = json!({ "changed": applied.is_some(), "resources": resources, "state_before": state });
            context.output.either(&value, || match (&applied, state) {
                (None, _) => "nothing differs from the configuration".to_owned(),
                (Some(_), None) => format!("{resources} resources changed"),
                (Some(_), Some(state)) => {
                    format!("{resources} resources changed. The state before it: {}", state.display())
                }
            })?;
            Ok(Exit::Ok)
        }
        TerraformCommand::Check { place, part } => {
            let differs = at(context, place)?.differs(&part).await?;
            context.output.either(&json!({ "differs": differs }), || match differs {
                true => "the infrastructure differs from the configuration".to_owned(),
                false => "nothing differs from the configuration".to_owned(),
            })?;
            Ok(if differs { Exit::Failed } else { Exit::Ok })
        }
        TerraformCommand::Output { place, name } => {
            at(context, place)?.output(&name, context.output.json).await?;
            Ok(Exit::Ok)
        }
        TerraformCommand::Unlock { place, lock, yes } => {
            let question = format!("Type yes if the Terraform that holds lock {lock} no longer runs:");
            confirm(&question, &["yes"], yes, "remove a lock")?;
            at(context, place)?.unlock(&lock).await?;
            context.output.either(&json!({ "removed": lock }), || format!("lock {lock} is removed"))?;
            Ok(Exit::Ok)
        }
    }
}

fn unconfirmed() -> Failure {
    Failure::refused("not confirmed; nothing was changed")
}

fn at(context: &Context, place: Place) -> Result<Terraform, Failure> {
    let Place { directory, workspace, state } = place;
    let program = std::env::var_os(PROGRAM).unwrap_or_else(|| "terraform".into()).into();
    let directory = directory.canonicalize().map_err(|error| Failure::file(&directory, "open", &error))?;
    let named = format!("{}-{}", directory.display(), workspace.as_deref().unwrap_or("default"));
    let named: String = named.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).collect();
    let named = named.trim_matches('-');
    let home = match state {
        Some(state) => std::path::absolute(&state).map_err(|error| Failure::file(&state, "open", &error))?.join(named),
        None => super::state_dir("mesh-terraform", named)?,
    };
    let shows = !context.output.json && std::io::stdout().is_terminal();
    Ok(Terraform { program, directory, workspace, home, shows })
}
