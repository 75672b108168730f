//! `tools terraform`: infrastructure as code as a step of a runbook.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use mesh_core::model::ids::{RegionId, ServiceId};

#[derive(Debug, Subcommand)]
pub enum TerraformCommand {
    /// Plan, save the old state, and apply exactly this plan.
    ///
    /// Does nothing if there are no differences. Refuses a plan that deletes resources, unless --delete is given. Can
    /// be killed at any moment: the same command continues. With a profile or --file, it also refuses a plan that fails
    /// `check-plan`.
    Apply {
        #[command(flatten)]
        location: WorkspaceArgs,
        #[command(flatten)]
        plan_args: PlanArgs,
        #[command(flatten)]
        rules: RuleArgs,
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
    /// Check that a saved plan cannot undo a failover. Changes nothing.
    ///
    /// Exit code 1 if the plan could open a fence, move a name, promote a replica, or replace or delete the writer. Run it
    /// directly before `terraform apply PLAN`.
    CheckPlan {
        /// The output of `terraform show -json PLAN`; `-` reads standard input.
        plan: PathBuf,
        #[command(flatten)]
        rules: RuleArgs,
    },
    /// Print the `lifecycle` blocks that keep Terraform from undoing a failover.
    Blocks {
        /// The output of `terraform show -json PLAN` after a reprotect: also print `import` and `removed` blocks.
        #[arg(long, value_name = "FILE")]
        plan: Option<PathBuf>,
        #[command(flatten)]
        source: ManifestSource,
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

#[derive(Debug, Args)]
pub struct ManifestSource {
    /// Only this service; can be given several times. Default: all services of the mesh.
    #[arg(long, value_name = "SERVICE", conflicts_with = "file")]
    pub service: Vec<ServiceId>,
    /// Use this manifest instead of the mesh; can be given several times.
    #[arg(short, long, value_name = "FILE")]
    pub file: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub struct RuleArgs {
    #[command(flatten)]
    pub source: ManifestSource,
    /// With --file: the region that is active now. Without it, any region may have the writer.
    #[arg(long, value_name = "REGION", requires = "file", conflicts_with = "service")]
    pub active: Option<RegionId>,
    /// Accept the change of this resource, even if it could undo a failover; can be given several times.
    #[arg(long, value_name = "ADDRESS")]
    pub allow: Vec<String>,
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
