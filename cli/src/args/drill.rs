//! `drill` and `run list --drills`.

use std::time::Duration;

use clap::Args;
use mesh_core::model::ids::{RegionId, ServiceId};

#[derive(Debug, Args)]
pub struct DrillArgs {
    pub service: ServiceId,
    /// The region to test; only needed if there are several.
    #[arg(long, value_name = "REGION")]
    pub to: Option<RegionId>,
    /// Change nothing: only run the preflight checks of a failover.
    #[arg(long)]
    pub preflight: bool,
    /// How long the drill may wait until the service can move back safely. After that the service stays where it is.
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = super::parse_duration)]
    pub within: Duration,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// Start the drill and return; the same command shows it again.
    #[arg(long)]
    pub no_wait: bool,
}
