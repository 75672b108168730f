//! `meshctl simulate record` and `meshctl simulate replay`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use mesh_core::model::ids::ServiceId;

#[derive(Debug, Args)]
pub struct RecordArgs {
    pub service: ServiceId,
    /// Where to write. A full file is renamed to FILE.1 and replaces the previous one.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub out: PathBuf,
    /// For how long: `90s`, `30m`, `2h`, `1d`. Without it: until Ctrl-C.
    #[arg(long = "for", value_name = "TIME", value_parser = super::parse_duration)]
    pub duration: Option<Duration>,
    /// Size of a full file. An hour takes about 40 MB.
    #[arg(long, value_name = "MB", default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..=65_536))]
    pub megabytes: u64,
}

#[derive(Debug, Args)]
pub struct ReplayArgs {
    /// A file from `meshctl simulate record`.
    pub recording: PathBuf,
    /// The manifest with the changed policy. Default: the recorded policy.
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
}
