//! The command line.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};

/// Runs a whole mesh on this machine, with a stand-in for AWS. Needs no cloud account.
#[derive(Debug, Parser)]
#[command(name = "mesh-demo", version, max_term_width = 110)]
pub struct Cli {
    /// Print one JSON value on standard output instead of text.
    #[arg(long, global = true)]
    pub json: bool,
    /// What to play if no command is given. Default: incident.
    #[arg(long, value_enum)]
    pub scenario: Option<Scenario>,
    #[command(subcommand)]
    pub command: Option<Command>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// A region dies, two people move its service, the region comes back and its old database is fenced. Clients write all the
    /// time, wherever a database accepts, and everything is checked from outside.
    Incident,
    /// Clients write to both regions while `meshctl failover --to us-west-2` moves the service; then everything is
    /// checked from outside.
    Failover,
    /// A region dies with everything in it, the leader of the mesh too, and nobody gives a command: the mesh moves the
    /// service automatically.
    RegionLoss,
    /// us-east-1 dies with every control plane in it, Route 53's too, so that nobody can change a record: health checks that
    /// the agents answer move the public name.
    ControlPlaneLoss,
    /// The network breaks in ways that must not move the service, one after another; each time `meshctl why` says
    /// why nothing happens.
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
    /// Show whether the demo runs, which regions are dead or cut off, and where its files are.
    Status(DirArgs),
    /// Kill a region: its applications, databases and AWS APIs, its coordinator and its agents.
    Kill(Kill),
    /// Bring a dead region back. Its databases accept writes as before.
    Revive(Revive),
    /// Cut the network between two regions that both run.
    Partition(Partition),
    /// Let all regions reach each other again. Dead regions stay dead.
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
    /// Refuse connections at once. Without it nobody gets an answer, as in a real loss.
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
    /// Where its files are kept. Default: ~/.local/state/mesh-demo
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
