//! `meshctl simulate`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use mesh_core::manifest::AutomaticMode;

use super::parser::ManifestFile;

/// Use `make simulate` for millions of runs.
const RUNS_MAX: u64 = 1_000_000;

#[derive(Debug, Args)]
pub struct ScenarioArgs {
    #[command(flatten)]
    pub manifest: ManifestFile,
    /// The outage to simulate, for instance `us-east-1-lost`; `--list-scenarios` shows all.
    #[arg(long, value_name = "NAME", required_unless_present_any = ["list_scenarios", "print_assumptions"])]
    pub scenario: Option<String>,
    /// List the scenarios for the regions of the manifest, and exit.
    #[arg(long)]
    pub list_scenarios: bool,
    /// How many times to simulate it (1 to 1000000).
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=RUNS_MAX))]
    pub runs: u64,
    /// Seed of the first run. The same seed gives the same output.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seed: u64,
    /// A second failure at a random moment: a scenario, a single fault, `any`, or `none`. Default: some additional runs
    /// with `any`.
    #[arg(long, value_name = "FAULT")]
    pub second: Option<String>,
    /// Simulate with this value of `policy.automatic`.
    #[arg(long, value_name = "MODE")]
    pub automatic: Option<AutomaticModeArg>,
    /// Assumed values that the manifest does not contain: a TOML file of `name = "value"`, as `--print-assumptions`
    /// writes it.
    #[arg(long, value_name = "FILE")]
    pub assumptions: Option<PathBuf>,
    /// A single assumption, like `--assume round-trip=90ms`; can be given several times.
    #[arg(long = "assume", value_name = "NAME=VALUE")]
    pub assume: Vec<String>,
    /// Print all assumptions, as a file for `--assumptions`, and exit.
    #[arg(long)]
    pub print_assumptions: bool,
    /// Number of threads. Default: one for each core.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1024))]
    pub threads: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AutomaticModeArg {
    Off,
    Notify,
    Fence,
    Full,
}

impl From<AutomaticModeArg> for AutomaticMode {
    fn from(mode: AutomaticModeArg) -> Self {
        match mode {
            AutomaticModeArg::Off => Self::Off,
            AutomaticModeArg::Notify => Self::Notify,
            AutomaticModeArg::Fence => Self::Fence,
            AutomaticModeArg::Full => Self::Full,
        }
    }
}
