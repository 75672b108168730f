//! Arguments of `traffic rollout`.

use clap::Args;
use mesh_core::model::ids::ServiceId;

#[derive(Debug, Args)]
pub struct RolloutArgs {
    pub service: ServiceId,
    /// Name of the rollout in the manifest; only needed if there are several.
    pub name: Option<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}
