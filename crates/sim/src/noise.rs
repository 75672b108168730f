//! Noise that must move nothing: alerts of the kinds of docs/concepts/failure-model.md, several at a time, drawn from the seed.
//!
//! What must not happen is known from the faults, not from what anybody saw: the primary's workload lives all the time, and
//! no two other regions have lost their way to it, nor does one flap or fail questions, for as long as `sustained`.
//!
//! With [`Preset::Fastest`] a probe times out after half a second. So noise that affects all links to the primary
//! stays mild enough for a probe to finish in that time. A single link can still be arbitrarily bad.

use std::collections::BTreeMap;

use mesh_core::diagnostics::preset::Preset;

use crate::checker::Violation;
use crate::config::{AGENTS_PER_REGION, SimConfig};
use crate::event::Process;
use crate::fault::{Fault, ScheduledFault};
use crate::net::{Component, both_ways, component_links, one_way, region_links};
use crate::plant::Bug;
use crate::rng::Rng;
use crate::scenario::input::micros;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

const PRIMARY: usize = 0;
/// Alerts of one world.
pub const EPISODES: u64 = 40;
const WARM_UP: Micros = 20 * SECOND;
/// From the last alert's end: a decision that is in flight falls.
const SETTLE_TIME: Micros = 20 * SECOND;

#[derive(Debug, Default)]
pub struct Noise {
    pub preset: Preset,
    pub worlds: u64,
    pub episodes: u64,
    pub by_kind: BTreeMap<&'static str, u64>,
    pub failovers: u64,
    pub evaluations: u64,
    pub suspected: u64,
    pub simulated: Micros,
    /// Seed and what was wrong.
    pub violations: Vec<(u64, Violation)>,
    pub false_failovers: Vec<u64>,
}

impl Noise {
    pub fn simulate(&mut self, seed: u64, planted_bug: Option<Bug>) {
        let (mut world, kinds) = build(seed, self.preset);
        world.planted_bug = planted_bug;
        let duration = world.config.duration;
        world.run(duration);
        self.worlds += 1;
        for kind in kinds {
            *self.by_kind.entry(kind).or_default() += 1;
            self.episodes += 1;
        }
        self.simulated += duration;
        self.evaluations += world.counts.evaluations;
        self.suspected += world.checker.sometimes.get("the active region was suspect").copied().unwrap_or_default();
        self.failovers += world.counts.failovers;
        if world.counts.failovers > 0 {
            self.false_failovers.push(seed);
        }
        self.violations.extend(world.checker.violations.into_iter().map(|violation| (seed, violation)));
    }
}

pub fn sample_config(rng: &mut Rng) -> SimConfig {
    let regions = rng.pick(&[3, 3, 3, 5]);
    SimConfig {
        regions,
        workloads: 2,
        latency: rng.pick(&[30, 50, 75]) * MILLI,
        interval: rng.pick(&[1, 2, 5]) * SECOND,
        failure_threshold: rng.pick(&[1, 2, 3]),
        success_threshold: rng.pick(&[1, 2]),
        sustained: rng.pick(&[15, 20, 30, 60]) * SECOND,
        lease_s: rng.pick(&[5, 15]),
        drift_ppm: rng.pick(&[0, 200, 4_000]),
        ..SimConfig::default()
    }
}

/// With the times that a manifest of that profile has.
fn fastest(config: SimConfig) -> SimConfig {
    let mut manifest = config.manifest();
    Preset::Fastest.apply_defaults(&mut manifest, |_| false);
    let (check, fence) = (&manifest.checks[0], &manifest.fence);
    SimConfig {
        interval: micros(check.interval),
        timeout: micros(check.timeout),
        sustained: micros(manifest.policy.sustained),
        lease_s: fence.length.as_secs(),
        margin: micros(fence.margin),
        reaction_s: 1,
        ..config
    }
}

/// A world with its alerts, and their kinds.
pub fn build(seed: u64, preset: Preset) -> (World, Vec<&'static str>) {
    let mut rng = Rng::new(seed ^ 0x6e6f_6973);
    let mut config = sample_config(&mut rng);
    match preset {
        Preset::Standard => {}
        Preset::Fastest => config = fastest(config),
    }
    let mut planned = Vec::new();
    let mut kinds = Vec::new();
    let mut allowed: Vec<usize> = (0..KINDS).filter(|_| rng.per_mille(500)).collect();
    if allowed.is_empty() {
        allowed.push(rng.index(KINDS));
    }
    // Of those that touch the way to the primary, one at a time: together two can be a real outage.
    let mut free_at = WARM_UP;
    let mut background = WARM_UP;
    while kinds.len() < usize::try_from(EPISODES).unwrap_or(usize::MAX) {
        let kind = rng.pick(&allowed);
        let (name, affects_primary, faults) = episode(kind, &config, &mut rng);
        let at = if affects_primary { &mut free_at } else { &mut background };
        let from = *at + rng.between(0, 4_000) * MILLI;
        let mut until = from + rng.between(1_000, 45_000) * MILLI;
        for (fault, longest) in faults {
            let ends = until.min(from + longest);
            planned.push(ScheduledFault { fault, from, until: ends });
            until = until.max(ends);
        }
        // A view of it may be as old as a probe's turn.
        *at = until + if affects_primary { config.interval + 2 * SECOND } else { 0 };
        kinds.push(name);
    }
    config.duration = planned.iter().map(|scheduled| scheduled.until).max().unwrap_or_default() + SETTLE_TIME;
    let leader = rng.index(config.regions);
    let mut world = World::new(config, rng.next_u64(), None);
    world.begin(leader);
    for scheduled in planned {
        world.schedule_fault(scheduled);
    }
    (world, kinds)
}

/// A world whose links to the primary flap at the beat of the questions, and whose primary has no agents.
pub fn flapping(seed: u64) -> World {
    let mut rng = Rng::new(seed ^ 0x666c_6170);
    let mut config = SimConfig { interval: 2 * SECOND, failure_threshold: 1, ..sample_config(&mut rng) };
    config.duration = WARM_UP + 4 * LONG;
    let mut world = World::new(config, rng.next_u64(), None);
    world.begin(rng.index(3));
    let fault = Fault::Flap(region_links(PRIMARY, world.config.regions), SECOND);
    let until = WARM_UP + 3 * LONG;
    world.schedule_fault(ScheduledFault { fault, from: WARM_UP + rng.below(SECOND), until });
    // Those beside it would see that it is healthy.
    for agent in 0..AGENTS_PER_REGION {
        world.schedule_fault(ScheduledFault {
            fault: Fault::Crash(Process::Agent(agent)),
            from: WARM_UP - SECOND,
            until,
        });
    }
    world
}

const KINDS: usize = 21;
const LONG: Micros = 45 * SECOND;

/// Its name, whether it touches the way to the primary's workload, and the faults with the longest time for each.
fn episode(kind: usize, config: &SimConfig, rng: &mut Rng) -> (&'static str, bool, Vec<(Fault, Micros)>) {
    let regions = config.regions;
    let other = 1 + rng.index(regions - 1);
    let third = 1 + (other + rng.index(regions - 2)) % (regions - 1);
    let third = if third == other { 1 + other % (regions - 1) } else { third };
    let agent = Process::Agent(rng.index(regions * AGENTS_PER_REGION));
    let node = Process::Node(rng.index(regions));
    // Less than `sustained`, with an interval and a time-out to spare.
    let brief = config.sustained.saturating_sub(config.interval + (config.sustained / 4).min(2 * SECOND));
    let quick = config.sustained < 10 * SECOND;
    let single = |fault: Fault| vec![(fault, LONG)];
    match kind {
        0 => ("isolated-other", false, single(Fault::Cut(links_except_primary(other, regions)))),
        1 => ("partitioned", true, single(Fault::Cut(both_ways(PRIMARY, other)))),
        2 => ("one-way-out", true, single(Fault::Cut(one_way(PRIMARY, other)))),
        3 => ("one-way-in", true, single(Fault::Cut(one_way(other, PRIMARY)))),
        4 => ("parted-others", false, single(Fault::Cut(both_ways(other, third)))),
        5 => (
            "coordinator-cut-off",
            false,
            single(Fault::Cut(component_links(rng.index(regions), Component::Coordinator, regions))),
        ),
        6 => (
            "agents-cut-off",
            false,
            single(Fault::Cut(component_links(rng.index(regions), Component::Agents, regions))),
        ),
        7 => ("standby-workload-cut-off", false, single(Fault::Cut(component_links(1, Component::Workload, regions)))),
        8 => ("flap-1s", true, single(Fault::Flap(region_links(PRIMARY, regions), SECOND))),
        9 if quick => ("flap-10s-one-link", true, single(Fault::Flap(both_ways(PRIMARY, other), 10 * SECOND))),
        9 => ("flap-10s", true, single(Fault::Flap(region_links(PRIMARY, regions), 10 * SECOND))),
        10 if config.sustained >= 60 * SECOND => {
            ("flap-43s", true, single(Fault::Flap(region_links(PRIMARY, regions), 43 * SECOND)))
        }
        10 => ("flap-43s-one-link", true, single(Fault::Flap(both_ways(PRIMARY, other), 43 * SECOND))),
        11 if quick => {
            // A question takes four packets, each late by up to twice as much, beside its way and an eighth of that.
            let most = config.timeout.saturating_sub(config.latency * 9 / 2) / 8 / MILLI;
            ("slow-links", true, single(Fault::Slow(region_links(PRIMARY, regions), rng.between(1, most) * MILLI)))
        }
        11 => ("slow-links", true, single(Fault::Slow(region_links(PRIMARY, regions), rng.between(20, 120) * MILLI))),
        12 if quick => ("lossy-links", true, single(Fault::Lossy(region_links(PRIMARY, regions), rng.between(5, 60)))),
        12 => ("lossy-links", true, single(Fault::Lossy(region_links(PRIMARY, regions), rng.between(20, 250)))),
        13 => ("no-name-server", false, single(Fault::DnsOutage(rng.index(regions)))),
        14 => ("agent-paused", false, single(Fault::Pause(agent))),
        15 => ("leader-paused", false, vec![(Fault::Pause(node), 15 * SECOND)]),
        16 => ("clock-step", false, single(Fault::ClockStep(if rng.per_mille(500) { agent } else { node }, step(rng)))),
        17 if quick => ("probe-failures", true, single(Fault::Flaky(PRIMARY, rng.between(50, 200)))),
        17 => ("probe-failures", true, single(Fault::Flaky(PRIMARY, rng.between(50, 400)))),
        18 => ("late-answers", true, vec![(Fault::SlowResponses(PRIMARY, rng.between(300, 3_000) * MILLI), brief)]),
        19 => ("short-outage", true, vec![(Fault::Down(PRIMARY), brief)]),
        _ => ("crash-of-agent", false, vec![(Fault::Crash(agent), 20 * SECOND)]),
    }
}

fn step(rng: &mut Rng) -> i64 {
    rng.pick(&[-3_600_000, -20_000, -1_500, 1_500, 20_000, 3_600_000])
}

/// Between it and all others but the primary, so that its way to the primary is whole.
fn links_except_primary(region: usize, regions: usize) -> Vec<crate::net::Direction> {
    (1..regions).filter(|other| *other != region).flat_map(|other| both_ways(region, other)).collect()
}
