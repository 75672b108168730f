//! A second fault during the response to the first.

use super::{Scenario, SimulationInput};
use crate::config::AGENTS_PER_REGION;
use crate::event::Process;
use crate::fault::Fault;
use crate::rng::Rng;
use crate::{MILLI, Micros};

/// Single-component faults. Every scenario can also be a second fault.
pub const KINDS: [(&str, &str); 7] = [
    ("agent-crash", "one agent stops"),
    ("agent-pause", "one agent is paused"),
    ("coordinator-crash", "one coordinator stops"),
    ("coordinator-disk-slow", "one coordinator's disk takes 0.5 s per write"),
    ("clock-jump", "one machine's clock jumps ten minutes ahead"),
    ("replies-lost", "half of all provider responses are lost"),
    ("name-servers-lost", "no agent can resolve DNS names"),
];

/// What else fails, and when after the first at the latest.
#[derive(Clone, Debug)]
pub struct SecondFault {
    /// The candidates; one is drawn.
    pub candidates: Vec<String>,
    pub within: Micros,
}

impl SecondFault {
    /// Every kind, and every scenario but the first.
    pub fn any(input: &SimulationInput, first: &str) -> Vec<String> {
        let kinds = KINDS.iter().map(|(name, _)| (*name).to_owned());
        kinds
            .chain(Scenario::all(input).into_iter().map(|scenario| scenario.name).filter(|name| name != first))
            .collect()
    }

    pub fn sample(&self, input: &SimulationInput, rng: &mut Rng) -> (String, Micros, Vec<Fault>) {
        let name = self.candidates[rng.index(self.candidates.len())].clone();
        let after = rng.below(self.within.max(1));
        let faults = faults(input, &name, rng);
        (name, after, faults)
    }
}

fn faults(input: &SimulationInput, name: &str, rng: &mut Rng) -> Vec<Fault> {
    let regions = input.regions.len();
    let agent = Process::Agent(rng.index(regions * AGENTS_PER_REGION));
    let node = Process::Node(rng.index(regions));
    let fault = match name {
        "agent-crash" => Fault::Crash(agent),
        "agent-pause" => Fault::Pause(agent),
        "coordinator-crash" => Fault::Crash(node),
        "coordinator-disk-slow" => Fault::SlowDisk(node, 500 * MILLI),
        "clock-jump" => Fault::ClockStep(if rng.per_mille(500) { agent } else { node }, 600_000),
        "replies-lost" => Fault::RepliesLost(500),
        "name-servers-lost" => return (0..regions).map(Fault::DnsOutage).collect(),
        scenario => return Scenario::find(input, scenario).map(|matching| matching.faults).unwrap_or_default(),
    };
    vec![fault]
}
