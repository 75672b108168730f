//! The command line.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};

/// Runs a whole mesh on this machine, against a test double of AWS. Needs no cloud account.
#[derive(Debug, Parser)]
#[command(name = "mesh-demo", version, max_term_width = 110)]
pub struct Cli {
    /// Print one JSON value on standard output instead of text.
    #[arg(long, global = true)]
    pub json: bool,
    /// The scenario to run if no command is given. Default: incident.
    #[arg(long, value_enum)]
    pub scenario: Option<Scenario>,
    #[command(subcommand)]
    pub command: Option<Command>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// A region fails, two people approve a failover, the region returns and its old database is fenced. Clients write
    /// continuously to any database that accepts writes, and the result is checked from outside the mesh.
    Incident,
    /// Clients write to both regions while `meshctl failover --to us-west-2` moves the service; then everything is
    /// checked from outside.
    Failover,
    /// A whole region fails, including the leader of the mesh. The mesh fails the service over automatically.
    RegionLoss,
    /// us-east-1 fails, including Route 53's control plane, so no record can be changed. Health checks that the agents
    /// answer reroute the public DNS name.
    ControlPlaneLoss,
    /// A series of network partitions that must not cause a failover. After each, `meshctl why` shows the rule that
    /// blocked it.
    PartitionNoFailover,
}

impl Scenario {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Incident => "incident",
            Self::Failover => "failover",
            Self::RegionLoss => "region-loss",
            Self::ControlPlaneLoss => "control-plane-loss",
            Self::PartitionNoFailover => "partition-no-failover",
        }
    }
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start the mesh, the AWS double and the service, and leave them running.
    Up(Up),
    /// Stop what `up` started.
    Down(DirArgs),
    /// Show whether the demo is running, which regions are dead or partitioned, and where its files are.
    Status(DirArgs),
    /// Kill a region: its applications, databases and AWS APIs, its coordinator and its agents.
    Kill(Kill),
    /// Bring a dead region back. Its databases accept writes as before.
    Revive(Revive),
    /// Partition the network between two running regions.
    Partition(Partition),
    /// Remove all partitions. Dead regions stay dead.
    Heal(DirArgs),
    /// Keeps a demo alive between commands.
    #[command(hide = true)]
    Host {
        #[arg(long)]
        dir: PathBuf,
        #[arg(long)]
        empty: bool,
    },
    /// Runs a program that must not outlive the caller.
    #[command(hide = true)]
    Child {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        command: Vec<OsString>,
    },
}

#[derive(Debug, Args)]
pub struct Up {
    /// Start without a service and without approval keys, to try the setup yourself.
    #[arg(long)]
    pub empty: bool,
    #[command(flatten)]
    pub dir_args: DirArgs,
}

#[derive(Debug, Args)]
pub struct Kill {
    pub region: String,
    /// Leave the region's coordinator and agents alive.
    #[arg(long)]
    pub aws_only: bool,
    /// Refuse connections at once. By default they time out, as in a real outage.
    #[arg(long)]
    pub refuse: bool,
    #[command(flatten)]
    pub dir_args: DirArgs,
}

#[derive(Debug, Args)]
pub struct Revive {
    pub region: String,
    #[command(flatten)]
    pub dir_args: DirArgs,
}

#[derive(Debug, Args)]
pub struct Partition {
    pub first: String,
    pub second: String,
    #[command(flatten)]
    pub dir_args: DirArgs,
}

#[derive(Debug, Args)]
pub struct DirArgs {
    /// Directory for the demo's files. Default: ~/.local/state/mesh-demo
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_understood_before_and_after_a_command() {
        for line in ["mesh-demo --json", "mesh-demo --json up", "mesh-demo up --json"] {
            assert!(Cli::try_parse_from(line.split(' ')).expect(line).json, "{line}");
        }
    }

    #[test]
    fn the_options_of_a_child_are_its_own() {
        let cli = Cli::try_parse_from("mesh-demo child -- meshctl --json status".split(' ')).expect("a command");
        assert!(!cli.json);
        assert!(matches!(cli.command, Some(Command::Child { command }) if command == ["meshctl", "--json", "status"]));
    }
}
