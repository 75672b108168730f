//! `traffic rollout`: shares one after the other, by the manifest.

use clap::{Args, Subcommand};
use mesh_core::model::ids::ServiceId;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Rollout {
    #[command(subcommand)]
    pub order: Option<RolloutCommand>,
    #[arg(required = true)]
    pub service: Option<ServiceId>,
    /// Name of the rollout in the manifest; only needed if there are several.
    pub name: Option<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
    /// Pause the rollout: traffic stays as it is, even if a check fails. The soak time continues while the gates pass.
    Pause { service: ServiceId },
    /// Continue a paused rollout.
    Resume { service: ServiceId },
    /// End the rollout, and send all traffic back to where it was before.
    Abort {
        service: ServiceId,
        /// Why; it is kept in the audit log.
        #[arg(long)]
        reason: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}
