//! `protect`, `switchover` and `failback`.

use clap::Args;
use mesh_core::model::ids::{RegionId, ServiceId};

use super::Target;
use crate::when::When;

#[derive(Debug, Args)]
pub struct Protect {
    pub service: ServiceId,
    /// The region that becomes the standby. Default: the one that the service left last.
    #[arg(long = "in", alias = "region", value_name = "REGION")]
    pub region: Option<RegionId>,
    /// Also show for each step what it needs, what proves it, and what undoes it.
    #[arg(short, long)]
    pub verbose: bool,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
    /// Start the run and return; `meshctl watch` follows it.
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, Args)]
pub struct Switchover {
    #[command(flatten)]
    pub target: Target,
    /// Also show for each step what it needs, what proves it, and what undoes it.
    #[arg(short, long)]
    pub verbose: bool,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
    /// Start the runs and return; `meshctl watch` follows them. With several waves only the first is started.
    #[arg(long)]
    pub no_wait: bool,
    /// Start although the service is frozen. The reason is kept in the audit. A new freeze stops the run.
    #[arg(long, value_name = "REASON")]
    pub despite_freeze: Option<String>,
    /// Schedule the switchover for this time in UTC: `04:00`, `sun 04:00`, `2026-12-27 04:00`. `never` cancels it.
    ///
    /// The mesh starts it at that time, up to 15 minutes late. If it cannot, people are notified.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["no_wait", "despite_freeze"])]
    pub at: Option<When>,
}

#[derive(Debug, Args)]
pub struct Failback {
    pub service: ServiceId,
    /// Do not ask, also if the old region has writes that the active one lacks.
    #[arg(long)]
    pub yes: bool,
    /// Schedule the switchover for this time in UTC: `04:00`, `sun 04:00`, `2026-12-27 04:00`. `never` cancels it.
    ///
    /// The mesh starts it at that time, up to 15 minutes late. If it cannot, people are notified.
    #[arg(long, value_name = "TIME")]
    pub at: Option<When>,
}
