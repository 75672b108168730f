//! A mesh and its faults, drawn from one seed: which kinds occur at all is drawn first, so that each seed has a mix of its
//! own (Groce et al., "Swarm Testing", ISSTA 2012).

use crate::config::{AGENTS_PER_REGION, MARGIN, SimConfig};
use crate::event::Process;
use crate::fault::{CRASH_POINTS, Fault, RECOVERY_TIME, ScheduledFault};
use crate::features::Features;
use crate::net::{COMPONENTS, Component, Direction, both_ways, component_links, one_way, region_links};
use crate::plant::Bug;
use crate::rng::Rng;
use crate::world::World;
use crate::{MILLI, MINUTE, Micros, SECOND};

/// Long-term lifecycle activity has draws of its own, so that the rest of a seed stays as it is.
const LIFECYCLE_SALT: u64 = 0x6c69_6665;
const KINDS: usize = 22;
/// Fault kinds from this number on can fire only during a run.
const FIRST_RUN_KIND: usize = 17;
const SLOW_DISK: usize = 14;
const FAULTS_MIN: u64 = 20;
const FAULTS_MAX: u64 = 36;
/// Draws of a fault that found no room.
const MISSES_MAX: u32 = 64;
const WARM_UP: Micros = 20 * SECOND;

/// Everything that is generated from a seed.
#[derive(Clone, Debug)]
pub struct TestCase {
    pub config: SimConfig,
    pub seed: u64,
    /// What the mix is drawn from.
    pub features_seed: u64,
    pub leader: usize,
    pub faults: Vec<ScheduledFault>,
}

/// `biased`: for a planted bug, where few regions expose as much as many.
fn sample_config(rng: &mut Rng, minutes: u64, biased: bool) -> SimConfig {
    let regions = if biased { rng.pick(&[3, 3, 3, 5]) } else { rng.pick(&[5, 5, 5, 5, 5, 5, 5, 3]) };
    let workloads = rng.pick(&[2, 2, 3, 4]);
    SimConfig {
        regions,
        workloads: if regions == 5 { workloads } else { 2 },
        latency: rng.pick(&[30, 50, 75]) * MILLI,
        interval: rng.pick(&[1, 1, 2, 5]) * SECOND,
        failure_threshold: rng.pick(&[1, 2, 3]),
        success_threshold: rng.pick(&[1, 2]),
        sustained: rng.pick(&[3, 10, 15, 30]) * SECOND,
        cooldown_s: rng.pick(&[60, 300, 600]),
        lease_s: rng.pick(&[5, 8, 15]),
        reaction_s: 3,
        rpo_s: rng.pick(&[None, None, Some(20)]),
        drift_ppm: rng.pick(&[0, 200, 3_000]),
        fsync: rng.pick(&[1, 5, 20]) * MILLI,
        promises: rng.pick(&[true, true, false]),
        // Longer where there is more to evaluate.
        evaluation_delay: rng.pick(&[20, 20, 100, 400]) * MILLI,
        duration: minutes * MINUTE,
        features: Features::sample(rng),
        ..SimConfig::default()
    }
}

impl TestCase {
    /// `lifecycle`: adds lifecycle events. `bias_for`: biases the seed towards exposing this bug.
    pub fn from_seed(seed: u64, minutes: u64, lifecycle: bool, bias_for: Option<Bug>) -> Self {
        let mut rng = Rng::new(seed ^ 0x6d65_7368);
        let mut config = sample_config(&mut rng, minutes, bias_for.is_some());
        if lifecycle || bias_for.is_some() {
            config.features.sample_lifecycle(&mut Rng::new(seed ^ LIFECYCLE_SALT));
        }
        if let Some(bug) = bias_for {
            bug.apply_bias(&mut config);
        }
        let leader = rng.index(config.regions);
        let (world, features_seed) = (rng.next_u64(), rng.next_u64());
        let faults = faults(&config, &mut rng);
        Self { config, seed: world, features_seed, leader, faults }
    }

    pub fn world(&self, planted_bug: Option<Bug>) -> World {
        let mut world = World::new(self.config.clone(), self.seed, planted_bug);
        world.begin(self.leader);
        self.faults.iter().for_each(|fault| world.schedule_fault(fault.clone()));
        world.schedule_features(&mut Rng::new(self.features_seed), faults_end(&self.config));
        world
    }

    /// Plays it to the end.
    pub fn simulate(&self, planted_bug: Option<Bug>) -> World {
        let mut world = self.world(planted_bug);
        world.run(world.config.duration);
        world.check_end();
        world
    }
}

pub fn build(seed: u64, minutes: u64, planted_bug: Option<Bug>) -> World {
    TestCase::from_seed(seed, minutes, false, planted_bug).world(planted_bug)
}

/// A seed in which the bug can show, with it or without it.
pub fn biased(seed: u64, minutes: u64, bug: Bug, planted: bool) -> World {
    TestCase::from_seed(seed, minutes, false, Some(bug)).world(Some(bug).filter(|_| planted))
}

/// The faults are over.
fn faults_end(config: &SimConfig) -> Micros {
    config.duration.saturating_sub(RECOVERY_TIME + config.sustained)
}

fn faults(config: &SimConfig, rng: &mut Rng) -> Vec<ScheduledFault> {
    let needs_run = |kind: usize| kind >= FIRST_RUN_KIND || kind == SLOW_DISK;
    let mut kinds: Vec<usize> = (0..KINDS).filter(|_| rng.per_mille(450)).collect();
    kinds.retain(|kind| config.features.people.is_some() || !needs_run(*kind));
    if kinds.is_empty() {
        kinds.push(rng.index(SLOW_DISK));
    }
    let faults_end = faults_end(config);
    let count = rng.between(FAULTS_MIN, FAULTS_MAX) * config.duration / (30 * MINUTE) + 1;
    let (mut faults, mut slots, mut misses): (Vec<ScheduledFault>, _, _) = (Vec::new(), Slots::default(), 0);
    while (faults.len() as u64) < count && misses < MISSES_MAX {
        let kind = rng.pick(&kinds);
        // What needs a run has time for another.
        let latest = if needs_run(kind) { faults_end * 6 / 10 } else { faults_end - 60 * SECOND };
        let from = rng.between(WARM_UP, latest);
        let duration = if needs_run(kind) { rng.between(120, 400) * SECOND } else { length(rng) };
        let until = (from + duration).min(faults_end);
        let fault = sample_fault(kind, config, until - from, rng);
        if slots.take(&fault, from, until) {
            faults.push(ScheduledFault { fault, from, until });
        } else {
            misses += 1;
        }
    }
    faults
}

fn length(rng: &mut Rng) -> Micros {
    match rng.below(4) {
        0 => rng.between(2_500, 6_000) * MILLI,
        1 => rng.between(3, 20) * SECOND,
        2 => rng.between(10, 40) * SECOND,
        _ => rng.between(30, 100) * SECOND,
    }
}

/// Some links of the mesh on which something passes: every region asks those with a workload.
fn links(config: &SimConfig, rng: &mut Rng) -> Vec<Direction> {
    let (any, target) = (rng.index(config.regions), rng.index(config.workloads));
    let other = (target + 1 + rng.index(config.regions - 1)) % config.regions;
    match rng.below(4) {
        0 => region_links(any, config.regions),
        1 => both_ways(target, other),
        2 => one_way(other, target),
        _ => match COMPONENTS[rng.index(3)] {
            Component::Workload => component_links(target, Component::Workload, config.regions),
            component => component_links(any, component, config.regions),
        },
    }
}

/// The leader is at one end of some of them.
fn links_of_coordinators(config: &SimConfig, rng: &mut Rng) -> Vec<Direction> {
    let any = rng.index(config.regions);
    if rng.per_mille(500) {
        region_links(any, config.regions)
    } else {
        component_links(any, Component::Coordinator, config.regions)
    }
}

fn sample_fault(kind: usize, config: &SimConfig, duration: Micros, rng: &mut Rng) -> Fault {
    let agent = Process::Agent(rng.index(config.regions * AGENTS_PER_REGION));
    let node = Process::Node(rng.index(config.regions));
    let process = if rng.per_mille(600) { agent } else { node };
    let workload = rng.index(config.workloads);
    match kind {
        0 | 1 => Fault::Cut(links(config, rng)),
        2 => Fault::Slow(links(config, rng), rng.between(20, 400) * MILLI),
        3 => Fault::Lossy(links(config, rng), rng.between(20, 500)),
        4 => Fault::Flap(links(config, rng), rng.pick(&[SECOND, 3 * SECOND, 10 * SECOND, 43 * SECOND])),
        5 => Fault::Down(workload),
        6 => Fault::Flaky(workload, rng.between(100, 900)),
        7 => Fault::SlowResponses(workload, rng.between(200, 3_000) * MILLI),
        8 => Fault::Pause(process),
        9 => Fault::Suspend(process),
        // A pause that no clock sees is assumed to be shorter than the margin of a lease.
        10 if duration <= 1_500 * MILLI && config.margin == MARGIN => Fault::Freeze(process),
        10 => Fault::Crash(node),
        11 => Fault::Crash(process),
        12 => Fault::ClockStep(process, rng.pick(&[-600_000, -3_000, 3_000, 600_000])),
        13 => Fault::DnsOutage(rng.index(config.regions)),
        // Witnesses write next to nothing.
        SLOW_DISK if rng.per_mille(600) => Fault::SlowDisk(
            Process::Agent(rng.index(config.workloads * AGENTS_PER_REGION)),
            rng.between(50, 1_500) * MILLI,
        ),
        SLOW_DISK => Fault::SlowDisk(node, rng.between(50, 1_500) * MILLI),
        // Two clocks run at most a hundredth apart: what leases allow for.
        15 => Fault::ClockDrift(process, rng.pick(&[-1_500, -500, 500, 1_500])),
        16 => Fault::DiskLost(rng.index(config.regions)),
        17 => Fault::Duplicates(links_of_coordinators(config, rng), rng.between(100, 900)),
        18 => Fault::CrashAt(rng.pick(&CRASH_POINTS), rng.between(500, 15_000) * MILLI),
        19 => Fault::RepliesLost(rng.between(500, 1_000)),
        20 => Fault::CallsLate(rng.between(500, 1_000)),
        _ => Fault::ProviderErrors(rng.between(400, 900)),
    }
}

/// Of faults that set one thing, one at a time.
#[derive(Default)]
struct Slots(Vec<(String, Micros, Micros)>);

impl Slots {
    fn take(&mut self, fault: &Fault, from: Micros, until: Micros) -> bool {
        let key = match fault {
            Fault::Cut(_) | Fault::Slow(..) | Fault::Lossy(..) | Fault::Flap(..) | Fault::Duplicates(..) => {
                return true;
            }
            Fault::Down(_) | Fault::DnsOutage(_) | Fault::CrashAt(..) => return true,
            Fault::Pause(process) | Fault::Suspend(process) | Fault::Freeze(process) | Fault::Crash(process) => {
                format!("{process:?}")
            }
            Fault::Replaced(agent) | Fault::Wiped(agent) => format!("{:?}", Process::Agent(*agent)),
            Fault::SilentClients(region) => format!("clients {region}"),
            Fault::DiskLost(node) => {
                let others = "disk lost".to_owned();
                if !self.is_free(&others, from, until) {
                    return false;
                }
                self.0.push((others, from, until));
                format!("{:?}", Process::Node(*node))
            }
            Fault::ClockStep(process, _) => format!("wall {process:?}"),
            Fault::ClockDrift(process, _) => format!("rate {process:?}"),
            Fault::SlowDisk(process, _) => format!("disk {process:?}"),
            Fault::Flaky(region, _) => format!("sick {region}"),
            Fault::SlowResponses(region, _) => format!("late {region}"),
            Fault::RepliesLost(_) => "replies".to_owned(),
            Fault::CallsLate(_) => "calls".to_owned(),
            Fault::ProviderErrors(_) => "errors".to_owned(),
        };
        let free = self.is_free(&key, from, until);
        if free {
            self.0.push((key, from, until));
        }
        free
    }

    fn is_free(&self, key: &str, from: Micros, until: Micros) -> bool {
        self.0.iter().all(|(other, begins, ends)| other != key || until < *begins || *ends < from)
    }
}
