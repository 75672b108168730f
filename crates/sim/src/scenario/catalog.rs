//! Faults by name, for the regions of a manifest.

use super::SimulationInput;
use crate::config::AGENTS_PER_REGION;
use crate::event::Process;
use crate::fault::Fault;
use crate::net::{both_ways, region_links};
use crate::{MILLI, SECOND};

const FLAPS_EVERY: u64 = 10 * SECOND;
const EXTRA_DELAY: u64 = 300 * MILLI;
const LOSSY_PER_MILLE: u64 = 200;

#[derive(Clone, Debug)]
pub struct Scenario {
    pub name: String,
    /// What happens, in a sentence.
    pub description: String,
    pub faults: Vec<Fault>,
}

impl Scenario {
    /// All that can happen to these regions.
    pub fn all(input: &SimulationInput) -> Vec<Self> {
        let mut all = Vec::new();
        let regions = input.regions.len();
        for at in 0..regions {
            add_region_scenarios(input, at, &mut all);
        }
        for (one, other) in (0..regions).flat_map(|one| (one + 1..regions).map(move |other| (one, other))) {
            let (a, b) = (&input.regions[one], &input.regions[other]);
            all.push(scenario(
                format!("{a}-{b}-cut"),
                "the network between them is partitioned",
                vec![Fault::Cut(both_ways(one, other))],
            ));
            let both = [region_outage(input, one), region_outage(input, other)].concat();
            all.push(scenario(format!("{a}-and-{b}-lost"), "both regions fail completely", both));
        }
        all
    }

    /// # Errors
    /// The nearest names there are.
    pub fn find(input: &SimulationInput, name: &str) -> Result<Self, Vec<String>> {
        let all = Self::all(input);
        match all.iter().find(|scenario| scenario.name == name) {
            Some(matching) => Ok(matching.clone()),
            None => Err(nearest(name, all.iter().map(|scenario| scenario.name.as_str()), 3)),
        }
    }
}

fn scenario(name: String, description: &str, faults: Vec<Fault>) -> Scenario {
    Scenario { name, description: description.to_owned(), faults }
}

fn add_region_scenarios(input: &SimulationInput, at: usize, all: &mut Vec<Scenario>) {
    let (region, regions) = (&input.regions[at], input.regions.len());
    let mut push =
        |name: &str, description: &str, faults| all.push(scenario(format!("{region}-{name}"), description, faults));
    let outage_description = match at < input.workloads {
        true => "its coordinator, agents, workload and database are gone",
        false => "its coordinator and agents are gone",
    };
    push("lost", outage_description, region_outage(input, at));
    push(
        "isolated",
        "it is partitioned from all other regions, and keeps running",
        vec![Fault::Cut(region_links(at, regions))],
    );
    push(
        "flapping",
        "it alternates: 10 s partitioned, 10 s connected",
        vec![Fault::Flap(region_links(at, regions), FLAPS_EVERY)],
    );
    push(
        "slow",
        "its links are slower by 300 to 600 ms each way",
        vec![Fault::Slow(region_links(at, regions), EXTRA_DELAY)],
    );
    push(
        "lossy",
        "its links lose a fifth of all packets",
        vec![Fault::Lossy(region_links(at, regions), LOSSY_PER_MILLE)],
    );
    push("agents-lost", "only its agents fail", agents(at));
    push("coordinator-lost", "only its coordinator fails", vec![Fault::Crash(Process::Node(at))]);
    push("no-name-server", "its agents cannot resolve DNS names", vec![Fault::DnsOutage(at)]);
    if at < input.workloads {
        push("database-down", "its database is unresponsive, and its checks fail", vec![Fault::Down(at)]);
        push("service-down", "its checks fail, but its database is healthy", vec![Fault::Flaky(at, 1_000)]);
    }
}

fn agents(region: usize) -> Vec<Fault> {
    (0..AGENTS_PER_REGION).map(|index| Fault::Crash(Process::Agent(region * AGENTS_PER_REGION + index))).collect()
}

/// Nobody refuses a connection there: nothing answers at all.
fn region_outage(input: &SimulationInput, region: usize) -> Vec<Fault> {
    let mut faults = agents(region);
    faults.push(Fault::Crash(Process::Node(region)));
    faults.push(Fault::Cut(region_links(region, input.regions.len())));
    faults.extend((region < input.workloads).then_some(Fault::Down(region)));
    faults
}

/// The candidates with the most similar spelling.
pub fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>, limit: usize) -> Vec<String> {
    let mut ranked: Vec<(usize, &str)> = candidates.map(|other| (distance(name, other), other)).collect();
    ranked.sort_unstable();
    ranked.into_iter().take(limit).map(|(_, other)| other.to_owned()).collect()
}

/// Letters to insert, remove or replace (Levenshtein, 1965).
fn distance(one: &str, other: &str) -> usize {
    let other: Vec<char> = other.chars().collect();
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (at, letter) in one.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = at + 1;
        for (to, expected) in other.iter().enumerate() {
            let replaced = diagonal + usize::from(letter != *expected);
            diagonal = row[to + 1];
            row[to + 1] = replaced.min(row[to] + 1).min(diagonal + 1);
        }
    }
    row[other.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_name_is_the_one_with_the_fewest_wrong_letters() {
        let names = ["us-east-1-lost", "us-west-2-lost", "us-east-1-slow"];
        assert_eq!(nearest("us-east1-lost", names.into_iter(), 1), ["us-east-1-lost"]);
        assert_eq!(distance("", "abc"), 3);
        assert_eq!(distance("kitten", "sitting"), 3);
    }
}
