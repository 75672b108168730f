//! `tools check`: buckets and tables against the manifest.

use std::time::Duration;

use clap::Args;

use super::parse_duration;

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// A manifest, or a service of the mesh.
    #[arg(value_name = "FILE|SERVICE")]
    pub file_or_service: String,
    /// Only this environment; can be given several times.
    #[arg(short, long, value_name = "NAME")]
    pub environment: Vec<String>,
    /// Use your own credentials directly, not the `role` of the environment.
    #[arg(long)]
    pub no_assume_role: bool,
    /// Write nothing: skip the tests that the manifest allows with `probe`.
    #[arg(long)]
    pub read_only: bool,
    /// How long to wait until a test object is replicated.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_duration)]
    pub within: Duration,
    /// Your MFA device, for roles that require its code: `arn:aws:iam::…:mfa/ann`.
    #[arg(long, value_name = "ARN")]
    pub mfa: Option<String>,
    /// The current code of that device. Without it you are asked.
    #[arg(long, value_name = "CODE", requires = "mfa")]
    pub mfa_code: Option<String>,
}
