//! Arguments of the commands that a new user runs first.

use std::path::PathBuf;

use clap::Args;
use mesh_core::model::ids::{RegionId, ServiceId};

#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Only this service.
    pub service: Option<ServiceId>,
    /// Check this manifest, before it is applied.
    #[arg(short, long, value_name = "FILE", conflicts_with = "service")]
    pub file: Option<PathBuf>,
    /// Also show the checks that passed.
    #[arg(short, long)]
    pub verbose: bool,
}

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Name of the service. The draft has all resources with this name or tag, and lists the others in comments.
    #[arg(long)]
    pub service: ServiceId,
    /// The region that is active now.
    #[arg(long, value_name = "REGION", requires = "standby")]
    pub primary: Option<RegionId>,
    /// The region to fail over to.
    #[arg(long, value_name = "REGION", requires = "primary")]
    pub standby: Option<RegionId>,
    /// A resource that belongs to the service although its name does not show it; can be given several times.
    #[arg(long, value_name = "NAME")]
    pub resource: Vec<String>,
    /// Where to write the draft; without it, standard output.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub output: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct EnableArgs {
    pub service: ServiceId,
    /// The region whose database accepts writes now. Only needed after a restore, or if `status` asks for it.
    #[arg(long, value_name = "REGION")]
    pub writer: Option<RegionId>,
    /// Enable the service although `doctor` finds problems that would block a failover. With --writer: name it although
    /// another region may accept writes, which needs two approvals.
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub approvals: super::admin::ApprovalArgs,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

/// For `service disable` and `service delete`.
#[derive(Debug, Args)]
pub struct ServiceArgs {
    pub service: ServiceId,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}
