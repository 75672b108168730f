//! `migrate`: a move for good to another region.

use clap::{Args, Subcommand};
use mesh_core::model::ids::{RegionId, ServiceId};

use super::Signing;

#[derive(Debug, Subcommand)]
pub enum Migrate {
    /// Show every step, and what would stop the migration now. Changes nothing. Exit code 3 if something would.
    Plan {
        #[command(flatten)]
        target: MigrateTo,
        /// Also show the commands, and for each step what it needs, what proves it, and what undoes it.
        #[arg(short, long)]
        verbose: bool,
    },
    /// Start the migration: shows the plan and asks. It continues for weeks, even if this command ends.
    Start {
        #[command(flatten)]
        target: MigrateTo,
        /// Also show the commands, and for each step what it needs, what proves it, and what undoes it.
        #[arg(short, long)]
        verbose: bool,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
    /// Show what is done, what the migration waits for, who must act, and what comes next.
    Status { service: ServiceId },
    /// Approve the cutover: the service moves now. Shows the progress.
    Cutover {
        service: ServiceId,
        #[command(flatten)]
        signing: Signing,
        /// Sign and return; `meshctl migrate status` shows the progress.
        #[arg(long)]
        no_wait: bool,
    },
    /// Undo the migration: the service returns to its old region, with all writes of the new one.
    ///
    /// Possible until two people have run `finish`.
    Rollback {
        service: ServiceId,
        /// Why; it is kept in the run and in the audit.
        #[arg(long)]
        reason: String,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
        /// Start it and return; `meshctl migrate status` shows the progress.
        #[arg(long)]
        no_wait: bool,
    },
    /// Approve the removal of the old region; two people must do so. After that there is no way back.
    Finish {
        service: ServiceId,
        #[command(flatten)]
        signing: Signing,
    },
}

#[derive(Debug, Args)]
pub struct MigrateTo {
    pub service: ServiceId,
    /// The region to move to; only needed if there are several.
    #[arg(long, value_name = "REGION")]
    pub to: Option<RegionId>,
}
