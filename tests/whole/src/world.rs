//! One simulation from beginning to end: hosts, faults as they fall due, checkers after every step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::anyhow;
use mesh_coordinator::consensus::Consensus;
use mesh_core::auth::AccessRole;
use mesh_runtime::blocking;
use mesh_runtime::client::MeshClient;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use turmoil::Sim;

use crate::agent::Agent;
use crate::checker::Checker;
use crate::cloud::{Cloud, RegionFaults};
use crate::coordinator::Coordinator;
use crate::faults::{self, Fault, FaultKind};
use crate::harness::{AGENT_ID_BASE, AGENTS, Harness, REGIONS, SPARE, address, name, region};
use crate::lifecycle::{self, LifecycleEvent};
use crate::people::Person;
use crate::planted::PlantedBug;

/// Messages are delivered and checkers run at this interval.
const TICK: Duration = Duration::from_millis(5);
const FAULTS_FROM: Duration = Duration::from_secs(3);
const FAULTS_TO: Duration = Duration::from_secs(16);
/// The time to converge after healing: dead connections are detected within ten seconds, and runs have to finish.
const CONVERGES_WITHIN: Duration = Duration::from_secs(90);
/// They must stay converged for this long.
const STABLE_FOR: Duration = Duration::from_secs(1);
/// In so many seeds nobody moves the service but the mesh itself.
const AUTOMATIC_ONE_IN: u32 = 4;
const COUNT: u64 = REGIONS.len() as u64;
const PEOPLE: [&str; 4] = ["ann", "ben", "cem", FAILOVER_OPERATOR];
/// Who moves a service; the others do not touch it.
const FAILOVER_OPERATOR: &str = "mia";
/// The operator who maintains the coordinators.
const ADMIN: &str = "kim";
/// The initial member that loses its disk.
const LOST: u64 = 1;
const OPERATOR_HOST: &str = "people";

#[derive(Clone, Copy, Debug, Default)]
pub struct RunOptions {
    pub seed: u64,
    /// Print each event.
    pub verbose: bool,
    pub planted: PlantedBug,
}

pub struct Report {
    pub trace: String,
    pub violations: Vec<String>,
    pub counts: BTreeMap<&'static str, u64>,
    pub simulated: Duration,
}

struct World<'s> {
    sim: Sim<'s>,
    harness: Arc<Harness>,
    cloud: Cloud,
    faults: Vec<Fault>,
    injected: usize,
    links: BTreeMap<(u64, u64), Link>,
    slow: BTreeMap<(u64, u64), Duration>,
    stalled: BTreeSet<u64>,
    down: BTreeSet<u64>,
    /// Faults that have changed a disk.
    changed: BTreeSet<(&'static str, Duration)>,
    /// The longest that a message takes when nothing is wrong.
    longest: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Link {
    #[default]
    Up,
    Held,
    OneWay,
    Partitioned,
}

/// A task that panics is gone, and nobody else may miss it.
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn record_panics() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        PANICS.lock().unwrap_or_else(PoisonError::into_inner).push(info.to_string());
        default_hook(info);
    }));
}

/// On a thread of its own, whose randomness is the seed's.
pub fn run(options: RunOptions) -> anyhow::Result<Report> {
    record_panics();
    let builder = std::thread::Builder::new().name(format!("sim:{}", options.seed));
    let thread = builder.stack_size(16 << 20).spawn(move || simulate(options))?;
    thread.join().map_err(|_| anyhow!("seed {}: a panic", options.seed))?
}

fn simulate(options: RunOptions) -> anyhow::Result<Report> {
    blocking::run_inline_on_this_thread();
    let mut rng = StdRng::seed_from_u64(options.seed);
    let mut checker = Checker::default();
    checker.trace.verbose = options.verbose;
    checker.supported_versions = (1..=COUNT).map(|id| (id, 0)).collect();
    // Sampled separately, so that all others are as they were.
    let mut extra_rng = StdRng::seed_from_u64(!options.seed);
    let automatic = extra_rng.random_ratio(1, AUTOMATIC_ONE_IN);
    let (lifecycle, lifecycle_faults) = lifecycle::sample(options.seed, options.planted, COUNT);
    let harness = Arc::new(Harness::new(options.seed, options.planted, lifecycle, automatic, checker)?);
    let shortest = Duration::from_millis(rng.random_range(1..40));
    let longest = shortest + Duration::from_millis(rng.random_range(5..60));
    let mut sim = turmoil::Builder::new()
        .rng_seed(options.seed)
        .tick_duration(TICK)
        .simulation_duration(Duration::from_secs(3600))
        .min_message_latency(shortest)
        .max_message_latency(longest)
        .tcp_capacity(4096)
        .enable_random_order()
        .build();
    for id in 1..=COUNT {
        let coordinator = Coordinator::new(&harness, id)?;
        sim.host(name(id), move || coordinator.clone().run_host());
    }
    if lifecycle == LifecycleEvent::LostDisk {
        let spare = Coordinator::new(&harness, SPARE)?;
        sim.host(name(SPARE), move || spare.clone().run_host());
        // Until it is needed.
        sim.crash(name(SPARE));
    }
    let cloud = Cloud::new(&harness, rng.random());
    for ((principal, region_index), number) in AGENTS.into_iter().zip(AGENT_ID_BASE + 1..) {
        let agent = Agent::new(&harness, &cloud, number, REGIONS[region_index], principal)?;
        sim.host(principal, move || agent.clone().run_host());
    }
    let mut operators = Vec::new();
    for principal in PEOPLE {
        let identities = harness.identities(AccessRole::Admin, REGIONS[0], principal)?;
        operators.push((principal, identities, rng.random()));
    }
    let admin = match lifecycle {
        LifecycleEvent::LostDisk | LifecycleEvent::UnsafeRemovals => {
            Some(harness.identities(AccessRole::Admin, REGIONS[0], ADMIN)?)
        }
        LifecycleEvent::Nothing
        | LifecycleEvent::WrongClock
        | LifecycleEvent::Upgrade
        | LifecycleEvent::DivergentState => None,
    };
    let shared = Arc::clone(&harness);
    sim.host(OPERATOR_HOST, move || {
        let (operators, admin, shared) = (operators.clone(), admin.clone(), Arc::clone(&shared));
        async move {
            let addresses: Vec<String> = (1..=COUNT).map(address).collect();
            for (principal, identities, seed) in operators {
                let client = MeshClient::new(&addresses, &identities)?;
                let person = Person::new(&shared, client, principal, seed);
                match principal == FAILOVER_OPERATOR {
                    true if shared.automatic => tokio::spawn(person.supervise_automatic()),
                    true => tokio::spawn(person.fail_over_repeatedly()),
                    false => tokio::spawn(person.work()),
                };
            }
            if let Some(identities) = admin {
                let admin = Person::new(&shared, MeshClient::new(&addresses, &identities)?, ADMIN, options.seed);
                match shared.lifecycle {
                    LifecycleEvent::LostDisk => tokio::spawn(admin.replace_coordinator(LOST)),
                    _ => tokio::spawn(admin.request_unsafe_removals()),
                };
            }
            std::future::pending().await
        }
    });
    let mut faults = faults::sample(&mut rng, COUNT, FAULTS_FROM, FAULTS_TO);
    if automatic && options.planted != PlantedBug::FalseAlarms {
        faults.push(faults::region_loss(&mut extra_rng, FAULTS_TO));
    }
    faults.extend(lifecycle_faults);
    faults.extend(faults::leader_cut(&mut extra_rng, FAULTS_FROM, FAULTS_TO));
    faults.sort_by_key(|fault| fault.at);
    let mut world = World {
        sim,
        harness,
        cloud,
        faults,
        injected: 0,
        links: BTreeMap::new(),
        slow: BTreeMap::new(),
        stalled: BTreeSet::new(),
        down: BTreeSet::new(),
        changed: BTreeSet::new(),
        longest,
    };
    world.run_until(FAULTS_TO)?;
    world.converge()?;
    Ok(world.report())
}

impl World<'_> {
    fn step(&mut self) -> anyhow::Result<()> {
        self.apply_faults();
        self.sim.step().map_err(|error| anyhow!("the simulation ended: {error}"))?;
        self.supervise();
        let now = self.sim.elapsed();
        self.harness.set_elapsed(now);
        self.harness.checker().check_replicas(now, &self.harness.coordinators());
        let lease_holders = self.harness.lease_holders();
        self.cloud.advance(now, &lease_holders);
        self.harness.checker().check_lease_holders(now, &lease_holders);
        Ok(())
    }

    /// A coordinator whose process has ended is started again.
    fn supervise(&mut self) {
        for id in self.harness.take_exited() {
            self.sim.crash(name(id));
            if !self.down.contains(&id) {
                self.sim.bounce(name(id));
            }
        }
    }

    fn run_until(&mut self, time: Duration) -> anyhow::Result<()> {
        while self.sim.elapsed() < time {
            self.step()?;
        }
        Ok(())
    }

    /// After healing: a commit is acknowledged, operators stop, and all nodes converge.
    fn converge(&mut self) -> anyhow::Result<()> {
        self.harness.checker().first_commit_after_heal = None;
        self.harness.heal();
        let deadline = self.sim.elapsed() + CONVERGES_WITHIN;
        let mut since = None;
        while self.sim.elapsed() < deadline {
            self.step()?;
            let now = self.sim.elapsed();
            if self.harness.checker().first_commit_after_heal.is_none() {
                continue;
            }
            self.harness.quiesce();
            let is_quiesced = self.replicas_agree()
                && !self.has_active_run()
                && self.cloud.has_single_writer()
                && self.pending_lifecycle_event().is_none();
            let since = *match is_quiesced {
                true => since.get_or_insert(now),
                false => since.insert(now),
            };
            if now >= since + STABLE_FOR {
                break;
            }
        }
        let first_commit = self.harness.checker().first_commit_after_heal;
        let now = self.sim.elapsed();
        if first_commit.is_none() {
            self.harness.checker().violation(
                now,
                "Converges",
                "no commit was acknowledged after everything had healed",
            );
        }
        if self.has_active_run() {
            self.harness.checker().violation(now, "Converges", "a run has not ended");
        } else if !self.cloud.has_single_writer() {
            self.harness.checker().violation(now, "Converges", "nobody can write, and nothing is under way");
        }
        if let Some(left) = self.pending_lifecycle_event() {
            self.harness.checker().violation(now, "Converges", left);
        }
        let (replicas, members) = self.members();
        self.harness.checker().end(now, &replicas, members);
        for panic in PANICS.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            self.harness.checker().violation(now, "Panics", panic);
        }
        Ok(())
    }

    fn has_active_run(&self) -> bool {
        let is_active = |replica: &Consensus| {
            replica.with_cluster(|cluster| cluster.services.values().any(|service| service.current_run.is_some()))
        };
        self.members().0.iter().any(|(_, replica)| is_active(replica))
    }

    /// The leader with the highest term.
    fn leader(&self) -> Option<(u64, Arc<Consensus>)> {
        let leaders =
            self.harness.coordinators().into_iter().filter(|(_, replica)| replica.leadership().borrow().is_self);
        leaders.max_by_key(|(_, replica)| replica.leadership().borrow().term)
    }

    /// The members that run, as the newest leader has it, and how many there are.
    fn members(&self) -> (Vec<(u64, Arc<Consensus>)>, usize) {
        let mut running = self.harness.coordinators();
        let voters: BTreeSet<u64> = match self.leader() {
            Some((_, leader)) => {
                let members = leader.membership().members;
                members.into_iter().filter(|member| member.voter).map(|member| member.id).collect()
            }
            None => (1..=COUNT).collect(),
        };
        running.retain(|(id, _)| voters.contains(id));
        (running, voters.len())
    }

    /// What the lifecycle event has not achieved yet.
    fn pending_lifecycle_event(&self) -> Option<&'static str> {
        let (members, _) = self.members();
        let upgraded = |replica: &Consensus| replica.with_cluster(|cluster| cluster.cluster_version > 0);
        match self.harness.lifecycle {
            LifecycleEvent::LostDisk
                if members.iter().any(|(id, _)| *id == LOST) || !members.iter().any(|(id, _)| *id == SPARE) =>
            {
                Some("the coordinator that lost its disk has no successor")
            }
            LifecycleEvent::Upgrade if !members.iter().all(|(_, replica)| upgraded(replica)) => {
                Some("all coordinators are of the new version, and the cluster version is the old one")
            }
            LifecycleEvent::DivergentState if self.harness.checker().divergent_node.is_some() => {
                Some("the divergence was not detected")
            }
            LifecycleEvent::Nothing
            | LifecycleEvent::LostDisk
            | LifecycleEvent::UnsafeRemovals
            | LifecycleEvent::WrongClock
            | LifecycleEvent::Upgrade
            | LifecycleEvent::DivergentState => None,
        }
    }

    fn replicas_agree(&self) -> bool {
        let applied_indexes: BTreeSet<u64> =
            self.members().0.iter().map(|(_, replica)| *replica.applied().borrow()).collect();
        applied_indexes.len() == 1
    }

    fn report(self) -> Report {
        let simulated = self.sim.elapsed();
        let syncs: u64 = (1..=COUNT).map(|id| self.harness.disk(id).syncs()).sum();
        let mut checker = self.harness.checker();
        *checker.counts.entry("syncs").or_default() += syncs;
        let lines = checker.trace.lines();
        *checker.counts.entry("trace lines").or_default() += lines;
        let (violations, counts) = (std::mem::take(&mut checker.violations), std::mem::take(&mut checker.counts));
        let trace = checker.trace.hash();
        drop(checker);
        Report { trace, violations, counts, simulated }
    }

    /// Makes the world as the faults that are under way want it.
    fn apply_faults(&mut self) {
        let now = self.sim.elapsed();
        while let Some(fault) = self.faults.get(self.injected).copied().filter(|fault| fault.at <= now) {
            self.injected += 1;
            let (kind, node, peer, duration) = (fault.kind, fault.node, fault.peer, fault.duration);
            let mut checker = self.harness.checker();
            let targets = format!("{node} {peer} {}", name(fault.agent));
            checker.trace.line(now, format!("fault {} {targets} for {} ms", kind.name(), duration.as_millis()));
            checker.count(kind.name());
            drop(checker);
            if kind == FaultKind::Clock {
                let step = i64::try_from(fault.magnitude).unwrap_or_default() * 60 - 30_000;
                self.harness.step_clock(node, step);
                self.harness.step_clock(fault.agent, step);
            }
            match kind {
                FaultKind::ClockJump => {
                    self.harness.step_clock(node, lifecycle::AHEAD_MS);
                    self.harness.checker().wrong_clock = Some(node);
                }
                FaultKind::Upgrade => {
                    self.harness.upgrade(node);
                    self.harness.checker().supported_versions.insert(node, 1);
                }
                FaultKind::LostDisk => self.sim.bounce(name(SPARE)),
                _ => {}
            }
        }
        let active: Vec<Fault> =
            self.faults[..self.injected].iter().filter(|fault| fault.at + fault.duration > now).copied().collect();
        self.update_links(&active);
        self.slow_down(&active);
        self.stall(&active);
        self.update_power(&active);
        let of_kind = |kind: FaultKind| active.iter().filter(move |fault| fault.kind == kind);
        let regions = |kind: FaultKind| of_kind(kind).map(|fault| region(REGIONS[fault.node as usize - 1])).collect();
        let region_faults = RegionFaults {
            degraded: regions(FaultKind::Provider),
            down: regions(FaultKind::RegionLost),
            cut: regions(FaultKind::RegionCut),
        };
        self.harness.checker().record_unreachable(now, region_faults.down.union(&region_faults.cut));
        self.cloud.set_faults(region_faults);
    }

    fn update_links(&mut self, active: &[Fault]) {
        let mut desired: BTreeMap<(u64, u64), Link> = BTreeMap::new();
        let mut set_link = |node: u64, peer: u64, link: Link| {
            let pair = if link == Link::OneWay { (node, peer) } else { (node.min(peer), node.max(peer)) };
            let now = desired.entry(pair).or_default();
            *now = link.max(*now);
        };
        for fault in active {
            match fault.kind {
                FaultKind::Partition => set_link(fault.node, fault.peer, Link::Partitioned),
                FaultKind::OneWay => set_link(fault.node, fault.peer, Link::OneWay),
                FaultKind::Hold => set_link(fault.node, fault.peer, Link::Held),
                // People have the number 0.
                FaultKind::Isolate => (0..=COUNT)
                    .filter(|id| *id != fault.node)
                    .for_each(|id| set_link(fault.node, id, Link::Partitioned)),
                FaultKind::AgentCut => (1..=COUNT).for_each(|id| set_link(id, fault.agent, Link::Partitioned)),
                FaultKind::LeaderCut => {
                    if let Some((leader, _)) = self.leader() {
                        set_link(leader, fault.agent, Link::Partitioned);
                    }
                }
                FaultKind::RegionCut => {
                    let inside = hosts_of(fault.node);
                    let outside = || [0].into_iter().chain(hosts()).filter(|host| !inside.contains(host));
                    inside.iter().for_each(|a| outside().for_each(|b| set_link(*a, b, Link::Partitioned)));
                }
                FaultKind::Slow | FaultKind::Crash | FaultKind::CrashMajority | FaultKind::Stall | FaultKind::Clock => {
                }
                FaultKind::LostDisk | FaultKind::Upgrade | FaultKind::ClockJump | FaultKind::DivergentState => {}
                FaultKind::AgentCrash | FaultKind::AgentStall | FaultKind::RegionLost | FaultKind::Provider => {}
            }
        }
        // Turmoil takes one state a link: what is partitioned is not also held.
        let partitioned: BTreeSet<(u64, u64)> =
            desired.iter().filter(|(_, link)| **link == Link::Partitioned).map(|(pair, _)| *pair).collect();
        let one_way: BTreeSet<(u64, u64)> = desired
            .iter()
            .filter(|(_, link)| **link == Link::OneWay)
            .map(|((a, b), _)| (*a.min(b), *a.max(b)))
            .collect();
        desired.retain(|(a, b), link| {
            let pair = (*a.min(b), *a.max(b));
            match link {
                Link::Partitioned => true,
                Link::OneWay => !partitioned.contains(&pair),
                Link::Held => !one_way.contains(&pair),
                Link::Up => false,
            }
        });
        let before = std::mem::replace(&mut self.links, desired.clone());
        for ((a, b), link) in &before {
            if desired.get(&(*a, *b)) != Some(link) {
                let (a, b) = (host(*a), host(*b));
                match link {
                    Link::Up => {}
                    Link::Held => self.sim.release(a, b),
                    Link::OneWay => self.sim.repair_oneway(a, b),
                    Link::Partitioned => self.sim.repair(a, b),
                }
            }
        }
        for ((a, b), link) in &desired {
            if before.get(&(*a, *b)) != Some(link) {
                let (a, b) = (host(*a), host(*b));
                match link {
                    Link::Up => {}
                    Link::Held => self.sim.hold(a, b),
                    Link::OneWay => self.sim.partition_oneway(a, b),
                    Link::Partitioned => self.sim.partition(a, b),
                }
            }
        }
    }

    fn slow_down(&mut self, active: &[Fault]) {
        let slow = active.iter().filter(|fault| fault.kind == FaultKind::Slow);
        let slow = slow.map(|fault| ((fault.node, fault.peer), Duration::from_millis(100 + fault.magnitude)));
        let slow: BTreeMap<(u64, u64), Duration> = slow.collect();
        let before = std::mem::replace(&mut self.slow, slow.clone());
        for (a, b) in before.keys().filter(|pair| !slow.contains_key(pair)) {
            self.sim.set_link_max_message_latency(host(*a), host(*b), self.longest);
        }
        for ((a, b), longest) in slow.iter().filter(|(pair, _)| !before.contains_key(pair)) {
            self.sim.set_link_max_message_latency(host(*a), host(*b), *longest);
        }
    }

    fn stall(&mut self, active: &[Fault]) {
        let stalled = active.iter().filter_map(|fault| match fault.kind {
            FaultKind::Stall => Some(fault.node),
            FaultKind::AgentStall => Some(fault.agent),
            _ => None,
        });
        let stalled: BTreeSet<u64> = stalled.collect();
        for id in hosts() {
            if stalled.contains(&id) != self.stalled.contains(&id) {
                self.harness.disk(id).stall(stalled.contains(&id));
            }
        }
        self.stalled = stalled;
    }

    fn update_power(&mut self, active: &[Fault]) {
        let powered_off = active.iter().flat_map(|fault| match fault.kind {
            FaultKind::Crash | FaultKind::LostDisk | FaultKind::Upgrade | FaultKind::DivergentState => vec![fault.node],
            FaultKind::CrashMajority if fault.magnitude < 500 => vec![fault.node, fault.peer],
            FaultKind::CrashMajority => (1..=COUNT).collect(),
            FaultKind::AgentCrash => vec![fault.agent],
            FaultKind::RegionLost => hosts_of(fault.node),
            _ => Vec::new(),
        });
        let powered_off: BTreeSet<u64> = powered_off.collect();
        for id in hosts() {
            match (self.down.contains(&id), powered_off.contains(&id)) {
                (false, true) => self.cut_power(id),
                (true, false) => {
                    self.sim.bounce(name(id));
                    self.harness.checker().trace.line(self.sim.elapsed(), format!("{} gets power", name(id)));
                }
                _ => {}
            }
        }
        self.harness.checker().set_powered_off(self.sim.elapsed(), &powered_off);
        self.down = powered_off;
        self.change_disks(active);
    }

    /// Of those that have no power.
    fn change_disks(&mut self, active: &[Fault]) {
        for fault in active.iter().filter(|fault| self.changed.insert((fault.kind.name(), fault.at))) {
            match fault.kind {
                FaultKind::LostDisk => self.harness.disk(fault.node).wipe().expect("the files are there"),
                FaultKind::DivergentState if self.harness.disk(fault.node).inject_divergence(fault.magnitude) => {
                    let expected = self.harness.planted != PlantedBug::StateUncompared;
                    self.harness.checker().divergent_node = Some(fault.node).filter(|_| expected);
                }
                _ => {}
            }
        }
    }

    fn cut_power(&mut self, id: u64) {
        self.sim.crash(name(id));
        let now = self.sim.elapsed();
        if id > AGENT_ID_BASE {
            assert!(self.harness.is_agent_stopped(&name(id)), "something of {} outlives it", name(id));
            self.harness.checker().trace.line(now, format!("{} is gone", name(id)));
            match self.harness.planted {
                PlantedBug::LostJournals => self.harness.disk(id).truncate_journal(true).expect("the files are there"),
                PlantedBug::LyingJournals => {
                    self.harness.disk(id).truncate_journal(false).expect("the files are there")
                }
                _ => {}
            }
            return;
        }
        assert!(self.harness.is_stopped(id), "something of coordinator {id} outlives it");
        let cut = self.harness.disk(id).cut().expect("the files are there");
        let mut checker = self.harness.checker();
        checker.trace.line(now, format!("c{id} is gone, with {} bytes of its log", cut.log_bytes));
        for (happened, label) in [(cut.log_bytes > 0, "log lost its end"), (cut.state, "state lost")] {
            if happened {
                checker.count(label);
            }
        }
    }
}

fn host(number: u64) -> String {
    if number == 0 { OPERATOR_HOST.to_owned() } else { name(number) }
}

/// Coordinators and agents.
fn hosts() -> impl Iterator<Item = u64> {
    (1..=COUNT).chain(AGENT_ID_BASE + 1..=AGENT_ID_BASE + AGENTS.len() as u64)
}

/// Those of the region with this coordinator.
fn hosts_of(coordinator: u64) -> Vec<u64> {
    let agents =
        AGENTS.iter().zip(AGENT_ID_BASE + 1..).filter(|((_, region_index), _)| *region_index as u64 + 1 == coordinator);
    [coordinator].into_iter().chain(agents.map(|(_, number)| number)).collect()
}
