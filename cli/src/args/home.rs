//! `reprotect`, `switchover` and `failback`.

use clap::Args;
use mesh_core::model::ids::{RegionId, ServiceId};

use super::Target;
use crate::when::When;

#[derive(Debug, Args)]
pub struct Protect {
    /// The service. With --postgresql-only: any number, and by default all.
    #[arg(value_name = "SERVICE", required_unless_present = "postgresql_only")]
    pub services: Vec<ServiceId>,
    /// The region that becomes the standby. Default: the one that the service left last.
    #[arg(long = "in", alias = "region", value_name = "REGION")]
    pub region: Option<RegionId>,
    /// Rebuild only the region's PostgreSQL servers, and no other database.
    #[arg(long, requires = "region")]
    pub postgresql_only: bool,
    /// Also show the precondition, verification and rollback of each step.
    #[arg(short, long)]
    pub verbose: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// Start the run and return; `meshctl run watch` follows it.
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, Args)]
pub struct Switchover {
    #[command(flatten)]
    pub target: Target,
    /// Also show the precondition, verification and rollback of each step.
    #[arg(short, long)]
    pub verbose: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// Start the runs and return; `meshctl run watch` follows them. Services that must move after others are not started.
    #[arg(long)]
    pub no_wait: bool,
    /// Start although the service is frozen. The reason is kept in the audit log. A new freeze stops the run.
    #[arg(long, value_name = "REASON")]
    pub override_freeze: Option<String>,
    /// Schedule the switchover for this time in UTC: `04:00`, `sun 04:00`, `2026-12-27 04:00`. `never` cancels it.
    ///
    /// The mesh starts it at that time, up to 15 minutes late. If it cannot, it raises an alert.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["no_wait", "override_freeze"])]
    pub at: Option<When>,
}

#[derive(Debug, Args)]
pub struct Failback {
    pub service: ServiceId,
    /// Do not ask for confirmation, even if the old region has writes that the active one lacks.
    #[arg(long)]
    pub yes: bool,
    /// Schedule the switchover for this time in UTC: `04:00`, `sun 04:00`, `2026-12-27 04:00`. `never` cancels it.
    ///
    /// The mesh starts it at that time, up to 15 minutes late. If it cannot, it raises an alert.
    #[arg(long, value_name = "TIME")]
    pub at: Option<When>,
}
