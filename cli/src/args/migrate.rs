//! `migrate`: a permanent move to another region.

use clap::{Args, Subcommand};
use mesh_core::model::ids::{RegionId, ServiceId};

use super::SigningArgs;

#[derive(Debug, Subcommand)]
pub enum MigrateCommand {
    /// Start the migration: shows the plan and asks for confirmation. It continues for weeks, even if this command ends.
    Start {
        #[command(flatten)]
        target: MigrationTarget,
        /// Also show the commands, and the precondition, verification and rollback of each step.
        #[arg(short, long)]
        verbose: bool,
        /// Only show the steps and run their preflight checks. Exit code 3 if one would block the migration.
        #[arg(long, conflicts_with = "yes")]
        dry_run: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Approve the cutover: the service moves now. Shows the progress.
    Cutover {
        service: ServiceId,
        #[command(flatten)]
        signing: SigningArgs,
        /// Sign and return; `meshctl status SERVICE --migration` shows the progress.
        #[arg(long)]
        no_wait: bool,
    },
    /// Undo the migration: the service returns to its old region, with all writes of the new one.
    ///
    /// Possible until two people have run `finish`.
    Rollback {
        service: ServiceId,
        /// Why; it is kept in the run and in the audit log.
        #[arg(long)]
        reason: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        /// Start it and return; `meshctl status SERVICE --migration` shows the progress.
        #[arg(long)]
        no_wait: bool,
    },
    /// Approve the removal of the old region; two people must do so. After that a rollback is impossible.
    Finish {
        service: ServiceId,
        #[command(flatten)]
        signing: SigningArgs,
    },
}

#[derive(Debug, Args)]
pub struct MigrationTarget {
    pub service: ServiceId,
    /// The region to move to; only needed if there are several.
    #[arg(long, value_name = "REGION")]
    pub to: Option<RegionId>,
}
