//! `tools terraform`: infrastructure as code as a step of a runbook.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum TerraformCommand {
    /// Plan, save the old state, and apply exactly this plan.
    ///
    /// Does nothing if there are no differences. Refuses a plan that deletes resources, unless --delete is given. Can
    /// be killed at any moment: the same command continues.
    Apply {
        #[command(flatten)]
        location: WorkspaceArgs,
        #[command(flatten)]
        plan_args: PlanArgs,
        /// Allow a plan that deletes or replaces resources.
        #[arg(long)]
        delete: bool,
        /// Delete all resources of the workspace.
        #[arg(long)]
        destroy: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Compare the infrastructure with its configuration. Changes nothing. Exit code 1 if there are differences.
    Check {
        #[command(flatten)]
        location: WorkspaceArgs,
        #[command(flatten)]
        plan_args: PlanArgs,
    },
    /// Print an output.
    Output {
        #[command(flatten)]
        location: WorkspaceArgs,
        name: String,
    },
    /// Remove the lock on the state that a killed Terraform has left.
    Unlock {
        #[command(flatten)]
        location: WorkspaceArgs,
        /// The id of the lock, as `apply` shows it.
        lock: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub struct WorkspaceArgs {
    /// The directory of the configuration.
    #[arg(short = 'C', long, value_name = "DIR", default_value = ".")]
    pub directory: PathBuf,
    /// The workspace. `apply` creates it if it does not exist. Default: the one that Terraform has selected.
    #[arg(short, long, value_name = "NAME")]
    pub workspace: Option<String>,
    /// Where plans and old states are kept. States contain secrets: do not share this directory. Default: below
    /// ~/.local/state/mesh-terraform.
    #[arg(long, value_name = "DIR")]
    pub state: Option<PathBuf>,
}

/// Selects resources of the configuration, and sets variables.
#[derive(Debug, Default, Args)]
pub struct PlanArgs {
    /// Only this resource or module, with its dependencies; can be given several times.
    #[arg(long, value_name = "ADDRESS")]
    pub target: Vec<String>,
    /// The value of a variable; can be given several times.
    #[arg(long, value_name = "NAME=VALUE")]
    pub var: Vec<String>,
}
