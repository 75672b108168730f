//! What a seed's mix brings about: a region that is lost, a replica that is behind, a cold start, a last loss after
//! everything has healed; and faults that meet the critical points.

use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::model::ids::{RunId, StepId};
use mesh_core::plan::{Action, Direction, PlanKind, ResourceStep};
use mesh_core::state::Command;

use crate::config::AGENTS_PER_REGION;
use crate::consensus::coordinator;
use crate::event::{Event, Process};
use crate::fault::{Fault, ScheduledFault};
use crate::net::{self, Component, Endpoint, both_ways, component_links, region_links};
use crate::people::{self, OperatorAction};
use crate::rng::Rng;
use crate::world::World;
use crate::zone;
use crate::{MILLI, Micros, SECOND};

/// After a cold start everything is whole again within this.
const COLD_START_DURATION: Micros = 180 * SECOND;
/// After the last fault, before the power fails.
const QUIET_PERIOD: Micros = 40 * SECOND;
/// A leader and all sessions exist this long after the last process is back.
const COLD_START_DEADLINE: Micros = 25 * SECOND;
const FINAL_OUTAGE_DURATION: Micros = 240 * SECOND;
/// The part of the healing time that is reserved for people.
const OPERATOR_REPAIR_WINDOW: Micros = 75 * SECOND;
const ANN: usize = 0;

pub mod targeted_fault;

#[derive(Clone, Debug)]
pub enum NemesisEvent {
    /// The first process that lost its power is back; the last follows by `last`.
    ColdStartBegin {
        last: Micros,
    },
    ColdStartCheck,
    ColdStartEnd,
    SecondOutage {
        until: Micros,
    },
    FinalOutage,
    FinalOutageEnd,
}

impl NemesisEvent {
    pub const fn code(&self) -> u64 {
        match self {
            Self::ColdStartBegin { .. } => 0,
            Self::ColdStartCheck => 1,
            Self::ColdStartEnd => 2,
            Self::FinalOutage => 3,
            Self::FinalOutageEnd => 4,
            Self::SecondOutage { .. } => 5,
        }
    }
}

/// Who is at work at a critical point.
#[derive(Clone, Copy, Debug)]
pub enum Failpoint {
    Started,
    IntentOpened { agent: usize },
    Granted,
    Called { agent: usize },
}

impl World {
    /// After the faults of the seed are planned, which end at `last`.
    pub fn schedule_features(&mut self, rng: &mut Rng, faults_end: Micros) {
        self.heals_at = faults_end;
        let features = self.config.features.clone();
        if features.region_outage {
            self.schedule_region_outage(rng, faults_end, features.replica_lag);
        }
        if features.people.is_some() {
            // From here on operators resume what they have stopped.
            self.at(faults_end + 1, Event::People(Box::new(people::OperatorEvent::Act)));
        }
        if features.flaps {
            let from = rng.between(60, 300) * SECOND;
            let until = (from + rng.between(120, 400) * SECOND).min(faults_end);
            self.schedule_fault(ScheduledFault {
                fault: Fault::Flap(region_links(0, self.config.regions), SECOND),
                from,
                until,
            });
        }
        if features.isolated {
            self.isolate(rng, faults_end);
        }
        if features.late_reconnects {
            self.delay_observer_reconnects(rng, faults_end);
        }
        if features.late_calls {
            self.schedule_fault(ScheduledFault { fault: Fault::CallsLate(700), from: 20 * SECOND, until: faults_end });
        }
        if features.external_edits {
            for _ in 0..rng.between(1, 4) {
                let at = rng.between(20 * SECOND, faults_end);
                self.at(at, Event::Zone(zone::ZoneEvent::ExternalEdit));
            }
        }
        self.schedule_lifecycle(faults_end);
        if features.cold_start {
            let at = faults_end + QUIET_PERIOD;
            self.schedule_cold_start(rng, at);
            self.config.duration += COLD_START_DURATION;
        }
        if features.final_outage {
            let at = self.config.duration;
            self.at(at, Event::Nemesis(NemesisEvent::FinalOutage));
            self.config.duration += FINAL_OUTAGE_DURATION;
        }
    }

    /// People leave it alone from then on, so that what is under way ends.
    pub const fn operators_stop_at(&self) -> Micros {
        self.heals_at.saturating_add(OPERATOR_REPAIR_WINDOW)
    }

    pub const fn healing_from(&self) -> Micros {
        self.heals_at
    }

    fn schedule_region_outage(&mut self, rng: &mut Rng, faults_end: Micros, replica_lags: bool) {
        let duration = rng.between(60, 200) * SECOND + self.config.sustained;
        let latest = faults_end.saturating_sub(duration);
        if latest < 120 * SECOND {
            return;
        }
        let from = rng.between(90 * SECOND, latest);
        if replica_lags {
            let workload = |region| Endpoint { region, component: Component::Workload };
            let links: Vec<net::Direction> = (1..self.config.workloads)
                .flat_map(|to| [(workload(0), workload(to)), (workload(to), workload(0))])
                .collect();
            let stalled = rng.between(5, 60) * SECOND;
            self.schedule_fault(ScheduledFault {
                fault: Fault::Cut(links),
                from: from - stalled,
                until: from + duration,
            });
        }
        if self.config.features.agent_pauses {
            // Each pause is too short to be detected. They repeat for as long as the region appears down.
            let mut at = from;
            while at + 8 * SECOND < from + duration {
                for agent in AGENTS_PER_REGION..self.agents.len() {
                    let begins = at + rng.below(SECOND);
                    let until = begins + rng.between(2_200, 3_500) * MILLI;
                    self.schedule_fault(ScheduledFault {
                        fault: Fault::Pause(Process::Agent(agent)),
                        from: begins,
                        until,
                    });
                }
                at += 7 * SECOND;
            }
        }
        if self.config.features.second_outage {
            let second_at = from + duration + rng.between(10, 60) * SECOND;
            if second_at + 90 * SECOND < faults_end {
                self.schedule_fault(ScheduledFault {
                    fault: Fault::Crash(Process::Node(1)),
                    from: second_at - 8 * SECOND,
                    until: second_at,
                });
                self.at(second_at, Event::Nemesis(NemesisEvent::SecondOutage { until: second_at + 80 * SECOND }));
            }
        }
        if self.config.features.lease_faults {
            self.partition_agents_from_leader(rng, from, from + duration);
            return;
        }
        for fault in self.outage_faults(0, rng.below(3)) {
            self.schedule_fault(ScheduledFault { fault, from, until: from + duration });
        }
    }

    /// Observers outside lose everybody but the primary's region, one region after the other, and the leader's region too.
    fn isolate(&mut self, rng: &mut Rng, faults_end: Micros) {
        let mut at = 60 * SECOND;
        while at + 60 * SECOND < faults_end {
            let region = 1 + rng.index(self.config.regions - 1);
            let duration = rng.between(8, 25) * SECOND;
            let until = at + duration;
            let fault = match rng.below(if self.config.features.workloads_unreachable { 4 } else { 3 }) {
                3 => Fault::Cut(self.observer_workload_links()),
                0 => Fault::Cut(region_links(region, self.config.regions)),
                1 => Fault::Cut(component_links(region, Component::Agents, self.config.regions)),
                _ => Fault::Crash(Process::Node(rng.index(self.nodes.len()))),
            };
            self.schedule_fault(ScheduledFault { fault, from: at, until });
            at += rng.between(5, 30) * SECOND;
        }
    }

    /// Agents of every region but the first reach no workload, and everything else.
    fn observer_workload_links(&self) -> Vec<net::Direction> {
        let from = (1..self.config.regions).map(|region| Endpoint { region, component: Component::Agents });
        let to = |from| {
            (0..self.config.workloads).map(move |region| (from, Endpoint { region, component: Component::Workload }))
        };
        from.flat_map(to).flat_map(|(from, to)| [(from, to), (to, from)]).collect()
    }

    /// The first region appears down, and its agents reach no leader, but each other and the agents of other regions;
    /// those die now and then.
    fn partition_agents_from_leader(&mut self, rng: &mut Rng, from: Micros, until: Micros) {
        let agents = Endpoint { region: 0, component: Component::Agents };
        let nodes = 0..self.nodes.len();
        let links: Vec<net::Direction> =
            nodes.flat_map(|node| [(agents, coordinator(node)), (coordinator(node), agents)]).collect();
        self.schedule_fault(ScheduledFault {
            fault: Fault::Slow(links.clone(), 600 * MILLI),
            from: from - 40 * SECOND,
            until,
        });
        self.schedule_fault(ScheduledFault {
            fault: Fault::Lossy(links.clone(), 500),
            from: from - 40 * SECOND,
            until,
        });
        // Early enough that they have promises of others when the region is left, or as late as can be.
        let loses_promises = self.config.features.lost_promises;
        let cut = if loses_promises || rng.per_mille(500) {
            from - rng.between(8, 14) * SECOND
        } else {
            from + rng.below(4 * SECOND)
        };
        if loses_promises {
            // The region gets no new promises until its lease peers have lost their earlier ones.
            self.schedule_fault(ScheduledFault { fault: Fault::Cut(self.lease_peer_links()), from: cut, until });
        }
        if !loses_promises && rng.per_mille(300) {
            self.schedule_fault(ScheduledFault {
                fault: Fault::Cut(region_links(0, self.config.regions)),
                from: cut,
                until,
            });
        } else {
            self.schedule_fault(ScheduledFault { fault: Fault::Cut(links), from: cut, until });
            self.schedule_fault(ScheduledFault { fault: Fault::Down(0), from, until });
        }
        if rng.per_mille(400) {
            for agent in 0..AGENTS_PER_REGION {
                let begins = cut - rng.between(50, 900) * MILLI;
                let until = begins + rng.between(9, 14) * SECOND;
                self.schedule_fault(ScheduledFault { fault: Fault::Pause(Process::Agent(agent)), from: begins, until });
            }
        }
        let lease_peers = if self.config.promises && !self.config.features.lost_promises {
            AGENTS_PER_REGION..self.agents.len()
        } else {
            0..0
        };
        for agent in lease_peers {
            self.schedule_fault(ScheduledFault {
                fault: Fault::SlowDisk(Process::Agent(agent), 1_500 * MILLI),
                from,
                until,
            });
        }
        let first = if rng.per_mille(700) { AGENTS_PER_REGION } else { 0 };
        let mut at = cut;
        while at + 5 * SECOND < until.min(cut + 60 * SECOND) {
            let agent = first + rng.index(self.agents.len() - first);
            let restart_at = at + rng.between(100, 900) * MILLI;
            self.schedule_fault(ScheduledFault {
                fault: Fault::Crash(Process::Agent(agent)),
                from: at,
                until: restart_at,
            });
            at += rng.between(1_000, 5_000) * MILLI;
        }
    }

    /// Coordinators crash in turn. Each new leader first gets reports from the agents that cannot reach the first
    /// region.
    fn delay_observer_reconnects(&mut self, rng: &mut Rng, faults_end: Micros) {
        let from = 40 * SECOND;
        let links = [both_ways(0, 1), both_ways(0, 2)].concat();
        self.schedule_fault(ScheduledFault { fault: Fault::Cut(links), from, until: faults_end });
        let distant_agents = [0, 3, 4].map(|region| Endpoint { region, component: Component::Agents });
        self.schedule_fault(ScheduledFault {
            fault: Fault::Slow(self.links_to_coordinators(&distant_agents), 450 * MILLI),
            from,
            until: faults_end,
        });
        let (mut at, mut node) = (from + 20 * SECOND, 0);
        while at + 10 * SECOND < faults_end {
            let until = at + rng.between(4, 8) * SECOND;
            self.schedule_fault(ScheduledFault { fault: Fault::Crash(Process::Node(node)), from: at, until });
            (at, node) = (at + 12 * SECOND, (node + 1) % self.nodes.len());
        }
    }

    fn lease_peer_links(&self) -> Vec<net::Direction> {
        let agents = |region| Endpoint { region, component: Component::Agents };
        let others = (1..self.config.regions).map(agents);
        others.flat_map(|other| [(agents(0), other), (other, agents(0))]).collect()
    }

    pub fn links_to_coordinators(&self, endpoints: &[Endpoint]) -> Vec<net::Direction> {
        let nodes = 0..self.nodes.len();
        let links = nodes.flat_map(|node| endpoints.iter().map(move |endpoint| (*endpoint, coordinator(node))));
        links.flat_map(|(one, other)| [(one, other), (other, one)]).collect()
    }

    /// A region's write lease ends: those who may have promised it something die before it is on their disks.
    pub fn crash_lease_peers(&mut self) {
        let loses_promises = self.config.features.lost_promises;
        if !self.config.features.lease_faults || !loses_promises && !self.rng.per_mille(500) {
            return;
        }
        let now = self.now;
        let from = now + self.rng.between(if loses_promises { 1_100 } else { 700 }, 1_500) * MILLI;
        let restart_at = from + self.rng.between(100, 600) * MILLI;
        for agent in AGENTS_PER_REGION..self.agents.len() {
            let until = restart_at + self.rng.below(100) * MILLI;
            self.schedule_fault(ScheduledFault { fault: Fault::Crash(Process::Agent(agent)), from, until });
            if loses_promises {
                let fault = Fault::SlowDisk(Process::Agent(agent), 1_700 * MILLI);
                self.schedule_fault(ScheduledFault { fault, from: now, until: from });
            }
        }
        if loses_promises {
            let partition = Fault::Cut(self.lease_peer_links());
            if let Some(index) =
                self.faults.iter().position(|scheduled| scheduled.fault == partition && scheduled.until > from)
            {
                self.faults[index].until = from;
                self.at(from, Event::Fault { index, begins: false });
            }
            // After their restart, they learn of it late.
            let agents: Vec<Endpoint> =
                (1..self.config.regions).map(|region| Endpoint { region, component: Component::Agents }).collect();
            let fault = Fault::Slow(self.links_to_coordinators(&agents), 500 * MILLI);
            self.schedule_fault(ScheduledFault { fault, from, until: restart_at + 8 * SECOND });
        }
    }

    /// The workload alone, or everything.
    fn outage_faults(&self, region: usize, kind: u64) -> Vec<Fault> {
        let agents =
            (0..AGENTS_PER_REGION).map(|index| Fault::Crash(Process::Agent(region * AGENTS_PER_REGION + index)));
        match kind {
            0 => vec![Fault::Down(region)],
            1 => vec![Fault::Cut(region_links(region, self.config.regions))],
            _ => agents.chain([Fault::Crash(Process::Node(region)), Fault::Down(region)]).collect(),
        }
    }

    fn schedule_cold_start(&mut self, rng: &mut Rng, at: Micros) {
        let (restart_at, spread) = (at + rng.between(2, 30) * SECOND, 200 * MILLI);
        let agents = (0..self.agents.len()).map(Process::Agent);
        let all: Vec<Process> = agents.chain((0..self.nodes.len()).map(Process::Node)).collect();
        for process in all {
            let until = restart_at + rng.below(spread);
            self.schedule_fault(ScheduledFault { fault: Fault::Crash(process), from: at, until });
        }
        self.at(restart_at, Event::Nemesis(NemesisEvent::ColdStartBegin { last: restart_at + spread }));
        self.at(restart_at + COLD_START_DEADLINE, Event::Nemesis(NemesisEvent::ColdStartCheck));
        self.at(restart_at + COLD_START_DURATION - QUIET_PERIOD, Event::Nemesis(NemesisEvent::ColdStartEnd));
    }

    pub fn handle_nemesis_event(&mut self, step: NemesisEvent) {
        match step {
            NemesisEvent::ColdStartBegin { last } => self.record_cold_start(last),
            NemesisEvent::ColdStartCheck => self.check_cold_start_recovery(),
            NemesisEvent::ColdStartEnd => self.record_cold_start_end(),
            NemesisEvent::FinalOutage => {
                self.check_converged();
                let active = self.checker.cluster.services[&self.names.service].active.clone();
                let (region, now) = (self.names.region(&active), self.now);
                self.record_final_outage(region);
                for fault in self.outage_faults(region, 2) {
                    self.schedule_fault(ScheduledFault { fault, from: now, until: now + 2 * FINAL_OUTAGE_DURATION });
                }
                self.at(now + FINAL_OUTAGE_DURATION - SECOND, Event::Nemesis(NemesisEvent::FinalOutageEnd));
            }
            NemesisEvent::FinalOutageEnd => self.check_failover_deadline(),
            NemesisEvent::SecondOutage { until } => {
                let active = self.checker.cluster.services[&self.names.service].active.clone();
                let (region, from) = (self.names.region(&active), self.now);
                self.schedule_fault(ScheduledFault { fault: Fault::Down(region), from, until });
            }
        }
    }

    /// A critical point: some of them are met by a fault.
    pub fn inject_at(&mut self, point: Failpoint, run: &RunId) {
        if self.config.features.targeted_fault_rate == 0
            || self.now + 60 * SECOND > self.heals_at
            || !self.rng.per_mille(self.config.features.targeted_fault_rate)
        {
            return;
        }
        if let Some(targeted) = self.config.features.targeted_fault {
            return self.targeted_fault(targeted, point);
        }
        let leader = self.leader().unwrap_or_default();
        let agent = match point {
            Failpoint::IntentOpened { agent } | Failpoint::Called { agent } => agent,
            Failpoint::Started | Failpoint::Granted => self.rng.index(self.agents.len()),
        };
        let (regions, region) = (self.config.regions, agent / AGENTS_PER_REGION);
        let (node, process) = (Process::Node(leader), Process::Agent(agent));
        let short = self.rng.between(300, 4_000) * MILLI;
        let long = self.rng.between(4, 40) * SECOND;
        let (fault, duration) = match self.rng.below(16) {
            0 => (Fault::Crash(node), long),
            1 => (Fault::Pause(node), short * 3),
            2 => (Fault::Crash(process), short),
            3 => (Fault::Crash(process), long),
            4 => (Fault::Pause(process), short * 4),
            5 => (Fault::Suspend(process), long),
            6 => (Fault::Cut(region_links(region, regions)), long),
            7 => (Fault::Cut(component_links(leader, Component::Coordinator, regions)), long),
            8 => (Fault::Cut(component_links(region, Component::Agents, regions)), long),
            9 => (Fault::Cut(self.coordinator_links()), long),
            10 => (Fault::RepliesLost(1_000), long),
            11 => (Fault::CallsLate(800), long),
            12 => (Fault::Down(self.rng.index(self.config.workloads)), short),
            13 => return self.crash_all_coordinators(short),
            _ => return self.intervene(run, leader),
        };
        let from = self.now + self.rng.below(300 * MILLI);
        *self.counts.faults.entry("aimed").or_default() += 1;
        self.schedule_fault(ScheduledFault { fault, from, until: from + duration });
    }

    /// A planned move fences the old writer: its replica loses it for a moment, and has not got the last writes.
    pub fn partition_databases(&mut self, run: &RunId, step: &StepId, direction: Direction) {
        if !self.config.features.lifecycle.switchovers
            || self.now + 60 * SECOND > self.heals_at
            || direction == Direction::Undo
        {
            return;
        }
        let Some(plan) = self.checker.cluster.runs.get(run).map(|run| &run.plan) else { return };
        let fences = plan.step(step).is_some_and(|step| {
            matches!(step.action, Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })))
        });
        if plan.kind != PlanKind::Switchover || !fences {
            return;
        }
        let database = |region| Endpoint { region: self.names.region(region), component: Component::Workload };
        let (from, to) = (database(&plan.from), database(&plan.to));
        if self.rng.per_mille(500) {
            let until = self.now + self.rng.between(2, 25) * SECOND;
            let fault = Fault::Cut(vec![(from, to), (to, from)]);
            self.schedule_fault(ScheduledFault { fault, from: self.now, until });
        }
    }

    fn coordinator_links(&self) -> Vec<net::Direction> {
        let all = (0..self.nodes.len()).flat_map(|one| (0..self.nodes.len()).map(move |other| (one, other)));
        all.filter(|(one, other)| one != other).map(|(one, other)| (coordinator(one), coordinator(other))).collect()
    }

    /// Every coordinator loses its power.
    pub fn crash_all_coordinators(&mut self, duration: Micros) {
        let from = self.now + self.rng.below(50 * MILLI);
        for node in 0..self.nodes.len() {
            let until = from + duration + self.rng.below(SECOND);
            self.schedule_fault(ScheduledFault { fault: Fault::Crash(Process::Node(node)), from, until });
        }
        *self.counts.faults.entry("power-cut").or_default() += 1;
    }

    fn intervene(&mut self, run: &RunId, leader: usize) {
        if self.config.features.people.is_none() {
            return;
        }
        let by = "ann".to_owned();
        let command = match self.rng.below(3) {
            0 => Command::Abort { run: run.clone(), by, reason: "not now".to_owned() },
            _ => Command::Pause { run: run.clone(), by },
        };
        *self.counts.faults.entry("person-steps-in").or_default() += 1;
        self.send_request(ANN, "/mesh.v1.Operator/ControlRun", OperatorAction::Commit(Box::new(command)), leader);
    }
}
