//! The rows of docs/concepts/failure-model.md: a fault, the allowed health of the primary's region, and whether the service
//! fails over.

use mesh_core::health::HealthStatus;

use crate::checker::Violation;
use crate::config::{AGENTS_PER_REGION, SimConfig};
use crate::consensus::coordinator;
use crate::event::Process;
use crate::fault::{Fault, RECOVERY_TIME, ScheduledFault};
use crate::net::{Component, Direction, both_ways, component_links, one_way, region_links};
use crate::plant::Bug;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

pub const PRIMARY: usize = 0;
pub const STANDBY: usize = 1;
pub const WITNESS: usize = 2;
const REGIONS: usize = 3;

/// Before the fault begins: sessions, leases, first answers.
const WARM_UP: Micros = 30 * SECOND;

pub struct FailureMode {
    pub name: &'static str,
    pub faults: fn() -> Vec<Fault>,
    pub expected_health: &'static [HealthStatus],
    pub moves: bool,
    /// Who leads when it begins; `None`: each in turn.
    pub leader: Option<usize>,
    pub sustained_s: u64,
    /// There is no quorum, so no health is reported.
    pub no_quorum: bool,
    pub duration: Micros,
    /// Do those in the primary's region write at the end of it? `None`: as it happens.
    pub writes: Option<bool>,
    /// The region on the other side: a leader there is out of reach for the primary's agents, and their lease ends.
    pub partitioned_from: Option<usize>,
}

const HEALTHY: &[HealthStatus] = &[HealthStatus::Healthy];
const SUSPECT: &[HealthStatus] = &[HealthStatus::Suspect];
const HEALTHY_OR_SUSPECT: &[HealthStatus] = &[HealthStatus::Healthy, HealthStatus::Suspect];
const NOT_DOWN: &[HealthStatus] = &[HealthStatus::Healthy, HealthStatus::Suspect, HealthStatus::Unknown];
const DOWN: &[HealthStatus] = &[HealthStatus::Down];

const fn mode(name: &'static str, faults: fn() -> Vec<Fault>) -> FailureMode {
    FailureMode {
        name,
        faults,
        expected_health: HEALTHY,
        moves: false,
        leader: None,
        sustained_s: 15,
        no_quorum: false,
        duration: 60 * SECOND,
        writes: Some(true),
        partitioned_from: None,
    }
}

impl FailureMode {
    const fn expect_health(mut self, expected_health: &'static [HealthStatus]) -> Self {
        self.expected_health = expected_health;
        self
    }

    const fn moves(mut self) -> Self {
        self.moves = true;
        self.expected_health = DOWN;
        self.writes = None;
        self
    }

    const fn partitioned_from(mut self, other: usize) -> Self {
        self.partitioned_from = Some(other);
        self.expected_health = SUSPECT;
        self
    }

    const fn writes(mut self, writes: Option<bool>) -> Self {
        self.writes = writes;
        self
    }

    const fn led_by(mut self, leader: usize) -> Self {
        self.leader = Some(leader);
        self
    }

    const fn sustained(mut self, seconds: u64) -> Self {
        self.sustained_s = seconds;
        self.duration = (3 * seconds + 30) * SECOND;
        self
    }

    const fn no_quorum(mut self) -> Self {
        self.no_quorum = true;
        self.writes = None;
        self
    }
}

fn cut(directions: Vec<Direction>) -> Vec<Fault> {
    vec![Fault::Cut(directions)]
}

fn between_coordinators() -> Vec<Direction> {
    let all = (0..REGIONS).flat_map(|one| (0..REGIONS).map(move |other| (one, other)));
    all.filter(|(one, other)| one != other).map(|(one, other)| (coordinator(one), coordinator(other))).collect()
}

fn region_outage(region: usize) -> Vec<Fault> {
    let agents = (0..AGENTS_PER_REGION).map(|index| Fault::Crash(Process::Agent(region * AGENTS_PER_REGION + index)));
    let workload = (region < WITNESS).then_some(Fault::Down(region));
    agents.chain([Fault::Crash(Process::Node(region))]).chain(workload).collect()
}

fn agents_stop(stop: fn(Process) -> Fault) -> Vec<Fault> {
    (0..AGENTS_PER_REGION).map(|index| stop(Process::Agent(PRIMARY * AGENTS_PER_REGION + index))).collect()
}

fn clock_steps(by_ms: i64) -> Vec<Fault> {
    let agents = (0..REGIONS * AGENTS_PER_REGION).step_by(2).map(Process::Agent);
    agents.chain((0..REGIONS).map(Process::Node)).map(|process| Fault::ClockStep(process, by_ms)).collect()
}

pub const FAILURE_MODES: &[FailureMode] = &[
    mode("only distance", Vec::new),
    mode("the standby's region is isolated", || cut(region_links(STANDBY, REGIONS))),
    mode("the witness's region is isolated", || cut(region_links(WITNESS, REGIONS))),
    mode("primary and standby are parted", || cut(both_ways(PRIMARY, STANDBY))).partitioned_from(STANDBY),
    mode("primary and witness are parted", || cut(both_ways(PRIMARY, WITNESS))).partitioned_from(WITNESS),
    mode("standby and witness are parted", || cut(both_ways(STANDBY, WITNESS))),
    mode("primary to standby is cut", || cut(one_way(PRIMARY, STANDBY))).partitioned_from(STANDBY),
    mode("standby to primary is cut", || cut(one_way(STANDBY, PRIMARY))).partitioned_from(STANDBY),
    mode("primary to witness is cut", || cut(one_way(PRIMARY, WITNESS))).partitioned_from(WITNESS),
    mode("witness to primary is cut", || cut(one_way(WITNESS, PRIMARY))).partitioned_from(WITNESS),
    mode("standby to witness is cut", || cut(one_way(STANDBY, WITNESS))),
    mode("witness to standby is cut", || cut(one_way(WITNESS, STANDBY))),
    mode("the primary's coordinator is cut off", || cut(component_links(PRIMARY, Component::Coordinator, REGIONS))),
    mode("the standby's coordinator is cut off", || cut(component_links(STANDBY, Component::Coordinator, REGIONS))),
    mode("the witness's coordinator is cut off", || cut(component_links(WITNESS, Component::Coordinator, REGIONS))),
    mode("the primary's agents are cut off", || cut(component_links(PRIMARY, Component::Agents, REGIONS)))
        .writes(Some(false)),
    mode("the primary's coordinator and agents are cut off", || {
        cut([Component::Coordinator, Component::Agents]
            .into_iter()
            .flat_map(|part| component_links(PRIMARY, part, REGIONS))
            .collect())
    })
    .writes(Some(false)),
    mode("the standby's agents are cut off", || cut(component_links(STANDBY, Component::Agents, REGIONS))),
    mode("the standby's workload is cut off", || cut(component_links(STANDBY, Component::Workload, REGIONS))),
    mode("the primary flaps at 1 s", || vec![Fault::Flap(region_links(PRIMARY, REGIONS), SECOND)])
        .expect_health(HEALTHY_OR_SUSPECT)
        .writes(None),
    mode("the primary flaps at 10 s", || vec![Fault::Flap(region_links(PRIMARY, REGIONS), 10 * SECOND)])
        .expect_health(HEALTHY_OR_SUSPECT)
        .writes(None),
    mode("the primary flaps at 43 s, and 60 s are asked", || {
        vec![Fault::Flap(region_links(PRIMARY, REGIONS), 43 * SECOND)]
    })
    .expect_health(HEALTHY_OR_SUSPECT)
    .sustained(60)
    .writes(None),
    mode("one link of the primary flaps at 43 s", || vec![Fault::Flap(both_ways(PRIMARY, STANDBY), 43 * SECOND)])
        .expect_health(HEALTHY_OR_SUSPECT)
        .writes(None)
        .sustained(30),
    mode("the primary's links are slow", || vec![Fault::Slow(region_links(PRIMARY, REGIONS), 100 * MILLI)]),
    mode("the primary's links lose a tenth", || vec![Fault::Lossy(region_links(PRIMARY, REGIONS), 100)])
        .expect_health(HEALTHY_OR_SUSPECT)
        .writes(None),
    mode("the primary's agents have no name server", || vec![Fault::DnsOutage(PRIMARY)]),
    mode("no agent has a name server", || (0..REGIONS).map(Fault::DnsOutage).collect()).expect_health(NOT_DOWN),
    mode("the primary's agents are paused", || agents_stop(Fault::Pause)).writes(Some(false)),
    mode("the primary's machines are suspended", || agents_stop(Fault::Suspend)).writes(Some(false)),
    mode("the leader is paused", || vec![Fault::Pause(Process::Node(WITNESS))]).led_by(WITNESS),
    mode("clocks jump ahead by ten minutes", || clock_steps(600_000)),
    mode("clocks jump back by ten minutes", || clock_steps(-600_000)),
    mode("the primary's coordinator is lost, which leads", || vec![Fault::Crash(Process::Node(PRIMARY))])
        .led_by(PRIMARY),
    mode("primary and witness are lost", || [region_outage(PRIMARY), region_outage(WITNESS)].concat()).no_quorum(),
    mode("standby and witness are lost", || [region_outage(STANDBY), region_outage(WITNESS)].concat()).no_quorum(),
    mode("no coordinator reaches another", || cut(between_coordinators())).no_quorum(),
    mode("nothing leaves the primary's region", || cut((1..REGIONS).flat_map(|to| one_way(PRIMARY, to)).collect()))
        .moves(),
    mode("nothing comes to the primary's region", || {
        cut((1..REGIONS).flat_map(|from| one_way(from, PRIMARY)).collect())
    })
    .moves(),
    mode("the primary's region is isolated", || cut(region_links(PRIMARY, REGIONS))).moves(),
    mode("the primary's region is isolated, with the leader in it", || cut(region_links(PRIMARY, REGIONS)))
        .moves()
        .led_by(PRIMARY),
    mode("the primary's workload is cut off", || cut(component_links(PRIMARY, Component::Workload, REGIONS))).moves(),
    mode("the primary's workload is down", || vec![Fault::Down(PRIMARY)]).moves(),
    mode("the primary's region is lost", || region_outage(PRIMARY)).moves(),
    mode("the leader's region is lost with the primary", || region_outage(PRIMARY)).moves().led_by(PRIMARY),
    mode("the primary flaps at 43 s, and 30 s are asked", || {
        vec![Fault::Flap(region_links(PRIMARY, REGIONS), 43 * SECOND)]
    })
    .moves()
    .sustained(30),
];

/// What came of a row.
#[derive(Debug)]
pub struct FailureModeResult {
    pub health: Option<HealthStatus>,
    pub failovers: u64,
    /// From the fault to the first write in the other region.
    pub first_write: Option<Micros>,
    /// Those in the primary's region, at the end of the fault.
    pub writes: bool,
    pub violations: Vec<Violation>,
    pub trace: String,
    pub hits: u64,
    /// Kinds of faults that began.
    pub faults: Vec<&'static str>,
    pub sometimes: std::collections::BTreeMap<&'static str, u64>,
}

impl FailureMode {
    pub fn simulate(&self, seed: u64, leader: usize, latency: Micros, planted_bug: Option<Bug>) -> FailureModeResult {
        let fault_duration = if self.moves { self.duration.max(120 * SECOND) } else { self.duration };
        let (from, until) = (WARM_UP, WARM_UP + fault_duration);
        let config = SimConfig {
            latency,
            sustained: self.sustained_s * SECOND,
            duration: until + RECOVERY_TIME,
            ..SimConfig::default()
        };
        let duration = config.duration;
        let mut world = World::new(config, seed, planted_bug);
        world.begin(self.leader.unwrap_or(leader));
        for fault in (self.faults)() {
            world.schedule_fault(ScheduledFault { fault, from, until });
        }
        // Health is evaluated before any failover.
        let evaluated_at = if self.moves { from + (self.sustained_s + 10) * SECOND } else { until - SECOND };
        world.run(evaluated_at);
        let health = world.health_of(PRIMARY);
        world.run(until);
        let failovers = world.counts.failovers;
        let writes = world.cloud.primary_writes(PRIMARY);
        world.run(duration);
        world.check_end();
        FailureModeResult {
            health,
            failovers: if self.moves { failovers } else { world.counts.failovers },
            first_write: world.checker.first_write.map(|at| at.saturating_sub(from)),
            writes,
            trace: world.trace.to_string(),
            hits: world.net.hits,
            faults: world.counts.faults.keys().copied().collect(),
            sometimes: world.checker.sometimes.clone(),
            violations: world.checker.violations,
        }
    }
}

impl FailureMode {
    /// The deviations from the row's expectations.
    pub fn mismatches(&self, result: &FailureModeResult, leader: usize) -> Vec<String> {
        let mut problems: Vec<String> = result
            .violations
            .iter()
            .map(|violation| format!("{} at {} s: {}", violation.rule, violation.at / SECOND, violation.text))
            .collect();
        // A leader on the primary's side of a partition receives no failure reports.
        let expected_health = if self.expected_health == SUSPECT && leader == PRIMARY {
            HEALTHY_OR_SUSPECT
        } else {
            self.expected_health
        };
        let is_expected = result.health.is_some_and(|health| expected_health.contains(&health));
        if self.no_quorum && result.health.is_some() {
            problems.push(format!("a coordinator without a quorum reports {:?}", result.health));
        } else if !self.no_quorum && !is_expected {
            problems.push(format!("{:?}, not {expected_health:?}", result.health));
        }
        if result.failovers != u64::from(self.moves) {
            problems.push(format!("{} failovers", result.failovers));
        }
        let writes = self.writes.map(|writes| writes && self.partitioned_from != Some(leader));
        if writes.is_some_and(|writes| writes != result.writes) {
            problems.push(format!("clients in the primary's region can write: {}", result.writes));
        }
        if self.moves && result.first_write.is_none() {
            problems.push("no other region accepts writes".to_owned());
        }
        problems
    }
}

impl World {
    /// What the leader of a quorum makes of a region now.
    pub fn health_of(&mut self, region: usize) -> Option<HealthStatus> {
        let node = self.leader()?;
        let mut rng = self.rng.clone();
        self.read_index(node, &mut rng)?;
        let leader_since = self.nodes[node].leader_state.leader_since?;
        let now = self.nodes[node].mesh_time(self.now);
        let evidence = self.evidence(node, now, leader_since);
        self.region_health(node, &self.names.service, &evidence)
            .get(&self.names.regions[region])
            .map(|health| health.health)
    }
}
