//! `mesh-demo`: a whole mesh on one machine, as real processes, against the AWS double; and scenarios that are
//! judged from outside. The whole-mesh tests and the benchmarks start their meshes with this library, too.

pub mod args;
pub mod checklist;
pub mod child;
pub mod configs;
pub mod control;
pub mod dialler;
pub mod double;
pub mod floor;
pub mod host;
pub mod incident;
pub mod keep;
pub mod lookup;
pub mod maip;
pub mod network;
pub mod no_failover;
pub mod ports;
pub mod region_loss;
pub mod scenario;
pub mod stage;
pub mod stand;
pub mod verdict;
mod way_home;
pub mod writers;

use meshctl::commands::Context;
use meshctl::failure::{Failure, Outcome};

use crate::args::{Cli, Command, Scenario};

pub async fn dispatch(context: &Context, cli: Cli) -> Outcome {
    let Some(command) = cli.command else {
        return scenario::run(context, cli.scenario.unwrap_or(Scenario::Incident)).await;
    };
    if cli.scenario.is_some() {
        return Err(Failure::usage("--scenario cannot be used with a command: a scenario starts its own mesh"));
    }
    match command {
        Command::Up(up) => keep::up(context, &up).await,
        Command::Down(place) => keep::down(context, place.dir.as_deref()).await,
        Command::Status(place) => keep::status(context, place.dir.as_deref()).await,
        Command::Kill(kill) => keep::kill(context, kill).await,
        Command::Revive(revive) => keep::revive(context, revive).await,
        Command::Partition(partition) => keep::partition(context, partition).await,
        Command::Heal(place) => keep::heal(context, place.dir.as_deref()).await,
        Command::Host { dir, empty } => host::run(context, &dir, empty).await,
        Command::Child { command } => child::become_child(&command),
    }
}
