//! `mesh-operator`: plays the random operator from the command line.

use std::process::ExitCode;
use std::time::Instant;

use mesh_operator::generate;
use mesh_operator::plant::Bug;
use mesh_operator::script::Script;
use mesh_operator::swarm::Swarm;

const USAGE: &str = "usage: mesh-operator COMMAND [--planted BUG]
  swarm COUNT [FIRST]   play COUNT seeds; print each violation shrunk, and how often each pair of features met
  seed SEED             print everything that happens in one seed
  replay SCRIPT         the same for a script, such as 'postgres off; lose us-east-1; wait 30s'";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Returns false if an invariant was violated.
fn run(arguments: &[&str]) -> Result<bool, String> {
    let (arguments, bug) = match arguments {
        [rest @ .., "--planted", name] => {
            let mut bugs = Bug::ALL.into_iter().map(|(bug, _)| bug);
            (rest, Some(bugs.find(|bug| format!("{bug:?}") == *name).ok_or(format!("no planted bug {name}"))?))
        }
        _ => (arguments, None),
    };
    let number = |text: &str| text.parse::<u64>().map_err(|_| USAGE.to_owned());
    match arguments {
        ["swarm", count] => Ok(swarm(1, number(count)?, bug)),
        ["swarm", count, first] => Ok(swarm(number(first)?, number(count)?, bug)),
        ["seed", seed] => Ok(generate::play(number(seed)?, bug).script.play(bug, true).is_empty()),
        ["replay", script] => Ok(script.parse::<Script>()?.play(bug, true).is_empty()),
        _ => Err(USAGE.to_owned()),
    }
}

fn swarm(first: u64, count: u64, bug: Option<Bug>) -> bool {
    let began = Instant::now();
    let swarm = Swarm::play(first..first + count, bug);
    let (seconds, rounds) = (began.elapsed().as_secs(), swarm.coverage.rounds);
    println!("Sequences in which two features met:\n{}\n", swarm.coverage);
    let reports = swarm.reports(bug);
    reports.iter().for_each(|report| println!("\n{report}"));
    println!("{count} sequences, {rounds} rounds, {seconds} s: {} classes of violations", reports.len());
    reports.is_empty()
}
