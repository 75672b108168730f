//! What goes wrong in a seed, and when. Which kinds occur is sampled first; every fault is taken back automatically, and all of
//! them when the time of faults is over.

use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use crate::harness::{AGENT_ID_BASE, AGENTS};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// Messages between two coordinators are lost in both directions.
    Partition,
    /// As [`FaultKind::Partition`], in one direction.
    OneWay,
    /// Messages wait, and arrive when it is over.
    Hold,
    /// One coordinator is partitioned from everybody, people included.
    Isolate,
    /// A link becomes slow.
    Slow,
    /// One coordinator loses its power.
    Crash,
    /// Most of them do.
    CrashMajority,
    /// A disk takes long to sync.
    Stall,
    /// A wall clock is set.
    Clock,
    /// An agent's machine loses its power.
    AgentCrash,
    /// An agent is partitioned from every coordinator.
    AgentCut,
    /// An agent is cut off from the current leader only, so another coordinator forwards its session.
    LeaderCut,
    /// An agent's disk takes long to sync.
    AgentStall,
    /// All of a region is partitioned from all others, people included.
    RegionCut,
    /// All of a region loses its power, its database included.
    RegionLost,
    /// A coordinator loses its power and its disk.
    LostDisk,
    /// A coordinator is stopped, and a newer version started.
    Upgrade,
    /// A coordinator's wall clock is hours ahead from then on.
    ClockJump,
    /// A coordinator loses its power, and what it finds then is another state.
    DivergentState,
    /// The providers of a region lose answers and calls, are late, and turn away.
    Provider,
}

/// What [`crate::lifecycle`] brings.
pub const LIFECYCLE_KINDS: [FaultKind; 4] =
    [FaultKind::LostDisk, FaultKind::Upgrade, FaultKind::ClockJump, FaultKind::DivergentState];
/// What any seed may have.
pub const KINDS: [FaultKind; 15] = [
    FaultKind::Partition,
    FaultKind::OneWay,
    FaultKind::Hold,
    FaultKind::Isolate,
    FaultKind::Slow,
    FaultKind::Crash,
    FaultKind::CrashMajority,
    FaultKind::Stall,
    FaultKind::Clock,
    FaultKind::AgentCrash,
    FaultKind::AgentCut,
    FaultKind::AgentStall,
    FaultKind::RegionCut,
    FaultKind::RegionLost,
    FaultKind::Provider,
];

impl FaultKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Partition => "partition",
            Self::OneWay => "one-way",
            Self::Hold => "hold",
            Self::Isolate => "isolate",
            Self::Slow => "slow",
            Self::Crash => "crash",
            Self::CrashMajority => "crash-majority",
            Self::Stall => "stall",
            Self::Clock => "clock",
            Self::AgentCrash => "agent-crash",
            Self::AgentCut => "agent-cut",
            Self::LeaderCut => "leader-cut",
            Self::AgentStall => "agent-stall",
            Self::RegionCut => "region-cut",
            Self::RegionLost => "region-lost",
            Self::LostDisk => "lost-disk",
            Self::Upgrade => "upgrade",
            Self::ClockJump => "clock-jump",
            Self::DivergentState => "divergent-state",
            Self::Provider => "provider",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Fault {
    pub kind: FaultKind,
    pub at: Duration,
    pub duration: Duration,
    /// Which coordinators or regions, which agent, and a number for what else there is to choose.
    pub node: u64,
    pub peer: u64,
    pub agent: u64,
    pub magnitude: u64,
}

impl Fault {
    /// Of one coordinator.
    pub const fn on_node(kind: FaultKind, at: Duration, duration: Duration, node: u64) -> Self {
        Self { kind, at, duration, node, peer: node, agent: AGENT_ID_BASE + 1, magnitude: 0 }
    }
}

/// The region that is active first is out of reach of all others, for longer than a move automatically needs.
pub fn region_loss(rng: &mut StdRng, to: Duration) -> Fault {
    let kind = if rng.random() { FaultKind::RegionLost } else { FaultKind::RegionCut };
    let at = Duration::from_millis(rng.random_range(4_500..6_500));
    Fault { kind, at, duration: to - at, node: 1, peer: 2, agent: AGENT_ID_BASE + 1, magnitude: 0 }
}

/// In one seed of five. It lasts long enough for the agent to give up its session and a direct attempt.
pub fn leader_cut(rng: &mut StdRng, from: Duration, to: Duration) -> Option<Fault> {
    let at = from + Duration::from_millis(rng.random_range(0..3_000));
    let agent = AGENT_ID_BASE + rng.random_range(1..=AGENTS.len() as u64);
    rng.random_ratio(1, 5).then_some(Fault { agent, ..Fault::on_node(FaultKind::LeaderCut, at, to - at, 1) })
}

/// Of `count` coordinators, between `from` and `to`.
pub fn sample(rng: &mut StdRng, count: u64, from: Duration, to: Duration) -> Vec<Fault> {
    let mut kinds = KINDS;
    kinds.shuffle(rng);
    let kinds = &kinds[..rng.random_range(1..=6)];
    let faults = (0..rng.random_range(3..=7)).map(|_| {
        let kind = kinds[rng.random_range(0..kinds.len())];
        let node = rng.random_range(1..=count);
        let peer = (node + rng.random_range(1..count) - 1) % count + 1;
        let at = rng.random_range(from..to);
        // A lease has run out, and its region is taken as fenced, after eight seconds.
        let longest = if matches!(kind, FaultKind::AgentCut | FaultKind::RegionCut | FaultKind::RegionLost) {
            12_000
        } else {
            5_000
        };
        let duration = Duration::from_millis(rng.random_range(200..longest)).min(to - at);
        let agent = AGENT_ID_BASE + rng.random_range(1..=AGENTS.len() as u64);
        Fault { kind, at, duration, node, peer, agent, magnitude: rng.random_range(0..1_000) }
    });
    let mut faults: Vec<Fault> = faults.collect();
    faults.sort_by_key(|fault| fault.at);
    faults
}
