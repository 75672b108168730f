//! `mesh-demo`: a whole mesh on one machine, as real processes, against the AWS double; and scenarios that are checked
//! from outside. The whole-mesh tests and the benchmarks start their meshes with this library, too.

pub mod args;
pub mod checklist;
pub mod child;
pub mod commands;
pub mod configs;
pub mod control;
pub mod critical_path;
pub mod deployment;
pub mod dialer;
pub mod double;
mod failback;
pub mod failover_report;
pub mod host;
pub mod incident;
pub mod lookup;
pub mod network;
pub mod no_failover;
pub mod ports;
pub mod region_loss;
pub mod runner;
pub mod scenario;
pub mod shop;
pub mod writers;

use meshctl::commands::Context;
use meshctl::failure::{CommandResult, Failure};

use crate::args::{Cli, Command, Scenario};

pub async fn dispatch(context: &Context, cli: Cli) -> CommandResult {
    let Some(command) = cli.command else {
        return scenario::run(context, cli.scenario.unwrap_or(Scenario::Incident)).await;
    };
    if cli.scenario.is_some() {
        return Err(Failure::usage("--scenario cannot be used with a command: a scenario starts its own mesh"));
    }
    match command {
        Command::Up(up) => commands::up(context, &up).await,
        Command::Down(location) => commands::down(context, location.dir.as_deref()).await,
        Command::Status(location) => commands::status(context, location.dir.as_deref()).await,
        Command::Kill(kill) => commands::kill(context, kill).await,
        Command::Revive(revive) => commands::revive(context, revive).await,
        Command::Partition(partition) => commands::partition(context, partition).await,
        Command::Heal(location) => commands::heal(context, location.dir.as_deref()).await,
        Command::Host { dir, empty } => host::run(context, &dir, empty).await,
        Command::Child { command } => child::exec_attached(&command),
    }
}
