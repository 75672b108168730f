//! A seeded chaos test across distant regions: links are cut or lossy, and processes are killed or paused, several at a
//! time. The hits of each fault are counted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

use crate::ctl::{CommandOutput, meshctl};
use crate::processes::Signal;
use crate::wan_harness::{
    COMPONENTS, Component, Direction, PRIMARY, REGIONS, STANDBY, WITNESS, WanHarness, bidirectional, component_links,
    directions, region_links,
};

const INTERVAL_MS: std::ops::Range<u64> = 1_000..8_000;
/// Long enough that something wants to pass, short enough that an election or an evaluation may be half done.
const DURATION_MS: std::ops::Range<u64> = 3_000..15_000;
/// Of the primary's loss, which is to be decided upon.
const LOSS_MS: std::ops::Range<u64> = 15_000..30_000;
const LOSS_PERMILLE: std::ops::Range<u16> = 100..500;
/// How likely the primary's region is lost for longer, and somebody asks for a failover.
const REGION_LOSS_PROBABILITY: f64 = 0.6;
const MANUAL_FAILOVER_PROBABILITY: f64 = 0.4;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A fault to inject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChaosFault {
    Cut(Vec<Direction>),
    Lossy(Vec<Direction>, u16),
    Kill(String),
    Stop(String),
}

impl ChaosFault {
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Cut(_) => "cut",
            Self::Lossy(..) => "lossy",
            Self::Kill(_) => "kill",
            Self::Stop(_) => "stop",
        }
    }
}

/// A fault, and its time relative to the start of the round.
#[derive(Clone, Debug)]
pub struct ScheduledFault {
    pub from: Duration,
    pub until: Duration,
    pub description: String,
    pub fault: ChaosFault,
}

/// The schedule that is generated from a seed.
pub struct ChaosSchedule {
    pub scheduled: Vec<ScheduledFault>,
    /// When somebody asks for a failover, if anybody does.
    pub failover_at: Option<Duration>,
    pub leader: &'static str,
}

fn ms(rng: &mut StdRng, range: std::ops::Range<u64>) -> Duration {
    Duration::from_millis(rng.random_range(range))
}

fn random_time_before(rng: &mut StdRng, end: Duration) -> Duration {
    end.mul_f64(rng.random_range(0.0..1.0))
}

fn choose<'a, T>(rng: &mut StdRng, choices: &'a [T]) -> &'a T {
    choices.choose(rng).unwrap_or_else(|| panic!("nothing to choose from"))
}

/// Something of the mesh on which something passes all the time.
fn links(rng: &mut StdRng) -> (String, Vec<Direction>) {
    let region = *choose(rng, &REGIONS);
    let others: Vec<&str> = REGIONS.into_iter().filter(|other| *other != region).collect();
    let other = *choose(rng, &others);
    match rng.random_range(0..4) {
        0 => (format!("around {region}"), region_links(region)),
        1 => (format!("between {region} and {other}"), bidirectional(directions(region, other))),
        2 => (format!("from {region} to {other}"), directions(region, other)),
        _ => {
            let parts: Vec<Component> =
                COMPONENTS.into_iter().filter(|part| region != WITNESS || *part != Component::Workload).collect();
            let part = *choose(rng, &parts);
            (format!("around the {part:?} of {region}"), component_links(region, part))
        }
    }
}

impl ChaosSchedule {
    pub fn generate(seed: u64, faults: usize, wan_harness: &WanHarness) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let processes: Vec<String> = REGIONS.iter().flat_map(|region| wan_harness.processes(region)).collect();
        let mut from = Duration::ZERO;
        let mut scheduled = Vec::new();
        for _ in 0..faults {
            from += ms(&mut rng, INTERVAL_MS);
            let until = from + ms(&mut rng, DURATION_MS);
            let (description, fault) = match rng.random_range(0..8) {
                0..3 => {
                    let (description, links) = links(&mut rng);
                    (description, ChaosFault::Cut(links))
                }
                3 => {
                    let (description, links) = links(&mut rng);
                    (description, ChaosFault::Lossy(links, rng.random_range(LOSS_PERMILLE)))
                }
                4..6 => {
                    let name = choose(&mut rng, &processes).clone();
                    (name.clone(), ChaosFault::Kill(name))
                }
                _ => {
                    let name = choose(&mut rng, &processes).clone();
                    (name.clone(), ChaosFault::Stop(name))
                }
            };
            scheduled.push(ScheduledFault { from, until, description, fault });
        }
        if rng.random_bool(REGION_LOSS_PROBABILITY) {
            let from = random_time_before(&mut rng, from);
            let until = from + ms(&mut rng, LOSS_MS);
            let description = format!("around {PRIMARY}, lost");
            scheduled.push(ScheduledFault { from, until, description, fault: ChaosFault::Cut(region_links(PRIMARY)) });
        }
        let failover_at = rng.random_bool(MANUAL_FAILOVER_PROBABILITY).then(|| random_time_before(&mut rng, from));
        let leader = *choose(&mut rng, &REGIONS);
        Self { scheduled, failover_at, leader }
    }

    fn duration(&self) -> Duration {
        self.scheduled.iter().map(|scheduled| scheduled.until).chain(self.failover_at).max().unwrap_or_default()
    }

    /// Runs the schedule, then heals all faults. Returns each fault's hit count, and the response to the failover
    /// request.
    pub async fn run(&self, wan_harness: &mut WanHarness) -> (Vec<u64>, Option<CommandOutput>) {
        let started_at = Instant::now();
        let mut active = ActiveFaults { hits: vec![0; self.scheduled.len()], ..ActiveFaults::default() };
        let mut failover_task = None;
        while started_at.elapsed() < self.duration() {
            let now = started_at.elapsed();
            active.advance_to(self, wan_harness, Some(now));
            if failover_task.is_none() && self.failover_at.is_some_and(|at| at <= now) {
                let profile = wan_harness.harness.deployment.layout.profile();
                let failover = ["--json", "failover", "--to", STANDBY, "--yes", "--no-wait"];
                failover_task = Some(tokio::spawn(async move { meshctl(&profile, &failover).await }));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        active.advance_to(self, wan_harness, None);
        let output = match failover_task {
            Some(failover_task) => Some(failover_task.await.unwrap_or_else(|error| panic!("{error}"))),
            None => None,
        };
        (active.hits, output)
    }
}

/// What is going on just now.
#[derive(Default)]
struct ActiveFaults {
    /// The counter of each active fault before it began.
    baselines: BTreeMap<usize, u64>,
    hits: Vec<u64>,
    dead: BTreeSet<String>,
    stopped: BTreeSet<String>,
    kills: BTreeMap<String, u64>,
}

impl ActiveFaults {
    /// If `now` is `None`, all faults end.
    fn advance_to(&mut self, schedule: &ChaosSchedule, wan_harness: &mut WanHarness, now: Option<Duration>) {
        let before = self.baselines.len();
        let mut result = false;
        for (nth, scheduled) in schedule.scheduled.iter().enumerate() {
            let is_on = now.is_some_and(|now| scheduled.from <= now && now < scheduled.until);
            match self.baselines.get(&nth).copied() {
                None if is_on => {
                    self.baselines.insert(nth, self.hit_count(wan_harness, &scheduled.fault));
                }
                Some(hit_count) if !is_on => {
                    self.hits[nth] = self.hit_count(wan_harness, &scheduled.fault).saturating_sub(hit_count);
                    self.baselines.remove(&nth);
                    result = true;
                }
                Some(_) | None => {}
            }
        }
        if result || self.baselines.len() != before {
            self.set_links(schedule, wan_harness);
            self.set_processes(schedule, wan_harness);
        }
    }

    fn faults<'a>(&self, schedule: &'a ChaosSchedule) -> Vec<&'a ChaosFault> {
        self.baselines.keys().filter_map(|nth| schedule.scheduled.get(*nth)).map(|scheduled| &scheduled.fault).collect()
    }

    /// A link is cut for as long as any fault cuts it.
    fn set_links(&self, schedule: &ChaosSchedule, wan_harness: &WanHarness) {
        let mut desired: BTreeMap<&Direction, (bool, u16)> = BTreeMap::new();
        for scheduled in &schedule.scheduled {
            if let ChaosFault::Cut(links) | ChaosFault::Lossy(links, _) = &scheduled.fault {
                desired.extend(links.iter().map(|link| (link, (false, 0))));
            }
        }
        for fault in self.faults(schedule) {
            match fault {
                ChaosFault::Cut(links) => links.iter().for_each(|link| desired.entry(link).or_default().0 = true),
                ChaosFault::Lossy(links, permille) => {
                    for link in links {
                        let lost = &mut desired.entry(link).or_default().1;
                        *lost = (*lost).max(*permille);
                    }
                }
                ChaosFault::Kill(_) | ChaosFault::Stop(_) => {}
            }
        }
        for ((from, to), (cut, permille)) in desired {
            wan_harness.wan.set(from, to, |link| (link.cut, link.loss_permille) = (cut, permille));
        }
    }

    /// Who is dead does not pause.
    fn set_processes(&mut self, schedule: &ChaosSchedule, wan_harness: &mut WanHarness) {
        let (mut dead, mut stopped) = (BTreeSet::new(), BTreeSet::new());
        for fault in self.faults(schedule) {
            match fault {
                ChaosFault::Kill(name) => drop(dead.insert(name.clone())),
                ChaosFault::Stop(name) => drop(stopped.insert(name.clone())),
                ChaosFault::Cut(_) | ChaosFault::Lossy(..) => {}
            }
        }
        for name in dead.difference(&self.dead) {
            wan_harness.harness.kill(name);
            *self.kills.entry(name.clone()).or_default() += 1;
            self.stopped.remove(name);
        }
        for name in self.dead.difference(&dead) {
            wan_harness.harness.restart(name);
        }
        let stopped: BTreeSet<String> = stopped.difference(&dead).cloned().collect();
        stopped.difference(&self.stopped).for_each(|name| wan_harness.harness.signal(name, Signal::STOP));
        self.stopped.difference(&stopped).for_each(|name| wan_harness.harness.signal(name, Signal::CONT));
        (self.dead, self.stopped) = (dead, stopped);
    }

    /// Packets that it met until now, deaths, or whether the process is paused.
    fn hit_count(&self, wan_harness: &WanHarness, fault: &ChaosFault) -> u64 {
        match fault {
            ChaosFault::Cut(links) => wan_harness.sum(links, |counters| counters.cut),
            ChaosFault::Lossy(links, _) => wan_harness.sum(links, |counters| counters.lost),
            ChaosFault::Stop(name) => u64::from(wan_harness.harness.is_stopped(name)),
            ChaosFault::Kill(name) => self.kills.get(name).copied().unwrap_or_default(),
        }
    }
}
