//! `reprotect`, `switchover` and `failback`.

use std::path::PathBuf;

use clap::Args;
use mesh_core::model::ids::{RegionId, ServiceId};

use super::{START_OPTIONS, SwitchoverTarget};
use crate::schedule::ScheduleTime;

#[derive(Debug, Args)]
pub struct ReprotectArgs {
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
pub struct SwitchoverArgs {
    #[command(flatten)]
    pub target: SwitchoverTarget,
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
    #[arg(long, value_name = "TIME")]
    #[arg(conflicts_with_all = ["no_wait", "override_freeze", "plan", "approvals", "dry_run", "save_plan"])]
    pub at: Option<ScheduleTime>,
    /// Only run the preflight checks of each step. Exit code 3 if one would block the switchover.
    #[arg(long, conflicts_with_all = START_OPTIONS)]
    pub dry_run: bool,
    /// Only print the plan of one service and save it, for --plan. Two people can then sign this exact plan.
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run", conflicts_with_all = START_OPTIONS)]
    pub save_plan: Option<PathBuf>,
    /// Start exactly this plan, which --save-plan has written.
    #[arg(long, value_name = "FILE")]
    pub plan: Option<PathBuf>,
    /// An approval that overrides a safety rule for this plan. Each rule needs two, from different people.
    #[arg(long = "approval", value_name = "FILE", requires = "plan")]
    pub approvals: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub struct FailbackArgs {
    pub service: ServiceId,
    /// Only run the preflight checks, and list what cannot be checked yet. Exit code 3 if one would block the failback.
    #[arg(long, conflicts_with_all = ["yes", "at"])]
    pub dry_run: bool,
    /// Only print and save the plan of the switchover, for `switchover --plan`. Reprotect the primary region first.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["yes", "at", "dry_run"])]
    pub save_plan: Option<PathBuf>,
    /// Do not ask for confirmation, even if the old region has writes that the active one lacks.
    #[arg(long)]
    pub yes: bool,
    /// Schedule the switchover for this time in UTC: `04:00`, `sun 04:00`, `2026-12-27 04:00`. `never` cancels it.
    ///
    /// The mesh starts it at that time, up to 15 minutes late. If it cannot, it raises an alert.
    #[arg(long, value_name = "TIME")]
    pub at: Option<ScheduleTime>,
}
