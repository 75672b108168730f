//! One mesh in one world, advanced in rounds.
//!
//! In each round the agents renew their leases, clients write, the leader proposes what is due, and each agent takes one
//! step of each intent. A round is a second after the previous one while anything happens. Idle rounds are further and
//! further apart, so that an hour costs a dozen of them.

use mesh_core::controller::drift;
use mesh_core::model::ids::{JournalId, RunId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{ClusterState, Command, Reply, Service};

use crate::agent::{Agent, CallFault};
use crate::checker::{Checkers, Round};
use crate::coverage::Coverage;
use crate::emergency::Emergency;
use crate::leader::Leader;
use crate::people::People;
use crate::plant::Bug;
use crate::setup::{ORDERS, REGIONS, Setup, region_id, region_of, service_id};
use crate::world::{Link, Notification, SECOND, World};

/// A wait has at most this many rounds. A fence that is retried for hours would otherwise take thousands.
const ROUNDS_MAX: u32 = 120;

pub struct Simulation {
    pub world: World,
    pub cluster: ClusterState,
    pub leader: Option<Leader>,
    pub coordinators_stopped: bool,
    pub agents: Vec<Agent>,
    pub emergency: Option<Emergency>,
    pub people: People,
    pub notifications: Vec<Notification>,
    /// The subjects under which agents report the fences of `orders`.
    pub fences: Vec<String>,
    pub call_fault: Option<CallFault>,
    pub bug: Option<Bug>,
    pub checkers: Checkers,
    pub coverage: Coverage,
    /// Something was committed or called since the last round began.
    pub is_busy: bool,
    is_traced: bool,
    step: u64,
}

impl Simulation {
    /// A mesh in which `orders` is enabled and healthy.
    pub fn new(setup: Setup, bug: Option<Bug>, is_traced: bool) -> Self {
        let mut simulation = Self {
            world: World::new(setup),
            cluster: ClusterState::default(),
            leader: None,
            coordinators_stopped: false,
            agents: Vec::new(),
            emergency: None,
            people: People::new(setup),
            notifications: Vec::new(),
            fences: Vec::new(),
            call_fault: None,
            bug,
            checkers: Checkers::default(),
            coverage: Coverage::default(),
            is_busy: false,
            is_traced,
            step: SECOND,
        };
        simulation.elect();
        simulation.propose(Command::NameMesh { mesh: "model".to_owned() });
        for (region, name) in REGIONS.iter().enumerate() {
            for suffix in ["a", "b"].iter().take(if setup.has("two-agents") && region < 2 { 2 } else { 1 }) {
                simulation.agents.push(Agent::new(&format!("{name}-{suffix}"), region));
                simulation.register(simulation.agents.len() - 1);
            }
        }
        simulation.prepare(&["admin key enroll ann", "admin key enroll bob", "apply orders"]);
        let fences = drift::watched_fences(&simulation.orders().manifest, &region_id(0));
        simulation.fences = fences.iter().map(drift::subject).collect();
        simulation.prepare(&["service enable orders", "traffic init orders"]);
        simulation.wait(10 * SECOND);
        simulation
    }

    fn prepare(&mut self, commands: &[&str]) {
        for line in commands {
            self.command(line).unwrap_or_else(|refusal| panic!("{line}: {refusal}"));
        }
    }

    pub fn register(&mut self, agent: usize) {
        let (id, region) = (self.agents[agent].id.clone(), region_id(self.agents[agent].region));
        self.propose(Command::RegisterAgent { agent: id.clone(), region });
        self.propose(Command::BindJournal { agent: id.clone(), journal: JournalId([1; 16]) });
        self.propose(Command::RecordAddress { address: Some(format!("{id}:7101")), agent: id });
    }

    /// Plays one line of a script.
    pub fn play(&mut self, line: &str) {
        self.trace(|| format!("> {line}"));
        let result = match line.strip_prefix("meshctl ") {
            Some(command) => self.command(command),
            None => self.fault(line),
        };
        match result {
            Ok(()) => {
                self.coverage.record_line(line);
                self.checkers.record_line(line);
            }
            Err(refusal) => {
                self.trace(|| format!("  refused: {refusal}"));
                self.people.refusal = refusal;
            }
        }
    }

    pub fn wait(&mut self, duration: u64) {
        let until = self.world.now + duration;
        self.is_busy = true;
        for round in 1.. {
            let left = until - self.world.now;
            if left == 0 {
                return;
            }
            self.step = if self.is_busy { SECOND } else { self.step * 2 };
            self.round(if round < ROUNDS_MAX { self.step.min(left) } else { left });
        }
    }

    fn round(&mut self, step: u64) {
        let was_idle = !std::mem::take(&mut self.is_busy);
        let previous = self.world.now;
        self.world.now += step;
        self.checkers.record_time(step, &self.cluster, &self.world);
        self.elect();
        self.renew_leases(previous);
        for region in 0..3 {
            let has_lease = |agent: usize| self.is_running(agent) && self.agents[agent].has_lease(self.world.now);
            let has_lease = self.agents_of(region).any(has_lease);
            self.world.regions[region].has_lease = has_lease;
        }
        self.world.advance();
        self.lead();
        self.publish_name();
        self.run_emergency();
        self.run_agents();
        self.coverage.record_round(&self.cluster, &self.world, self.emergency.is_some());
        let has_agent = [0, 1, 2].map(|region| self.agents_of(region).any(|agent| self.is_connected(agent)));
        let runs_agent =
            |region| self.world.is_up(region) && self.agents_of(region).any(|agent| self.is_running(agent));
        let is_observed = if self.leader.is_some() { has_agent } else { [0, 1, 2].map(runs_agent) };
        self.checkers.record_round(&Round {
            world: &self.world,
            cluster: &self.cluster,
            notifications: &self.notifications,
            has_agent,
            is_observed,
            has_emergency: self.emergency.is_some(),
            previous,
            is_idle: was_idle && !self.is_busy,
        });
    }

    /// Commits a command, and returns the text of its refusal.
    pub fn commit(&mut self, command: Command) -> Result<(), String> {
        if self.leader.is_none() {
            return Err("no coordinator answers".to_owned());
        }
        if self.plant_drops(&command) {
            return Ok(());
        }
        let was_active = self.service(ORDERS).map(|orders| region_of(&orders.active));
        let applied = self.cluster.apply(self.now(), &command);
        if let Reply::Refused(refusal) = applied.reply {
            return Err(refusal.message);
        }
        self.plant_in_state();
        // The checkpoints of a soak time would otherwise keep the rounds a second apart.
        self.is_busy |= !matches!(command, Command::RecordGates { .. });
        self.trace(|| format!("{}: {}", applied.summary.kind, applied.summary.text));
        self.coverage.record_command(&command);
        if let Some(active) = self.service(ORDERS).map(|orders| region_of(&orders.active)) {
            // The mesh has adopted the region.
            self.world.regions[active].manually_unfenced &= was_active == Some(active);
        }
        if let Command::Grant { run, .. } = &command {
            self.record_grant(run);
        }
        self.checkers.record_commit(&command, &applied.touched, &self.cluster, &self.world);
        Ok(())
    }

    fn record_grant(&mut self, run: &RunId) {
        let plan = &self.cluster.runs[run].plan;
        let (from, to) = (region_of(&plan.from), region_of(&plan.to));
        // The signers of an order that is still carried out somewhere have given up what these coordinators do.
        self.world.regions[to].loss_approved &= self.emergency.is_some();
        let migrates = self.orders().procedure.as_ref().is_some_and(|run| self.cluster.runs[run].plan.is_migration());
        if self.orders().manifest.migration.is_none() && !migrates {
            self.world.discarded = self.world.discarded | self.world.regions[from].table.unwrap_or_default();
        }
    }

    /// Commits a command of the leader, which does nothing about a refusal.
    pub fn propose(&mut self, command: Command) {
        if let Err(refusal) = self.commit(command) {
            self.trace(|| format!("the leader's command is refused: {refusal}"));
        }
    }

    pub const fn now(&self) -> Timestamp {
        Timestamp::from_millis(self.world.now)
    }

    pub fn service(&self, service: usize) -> Option<&Service> {
        self.cluster.services.get(&service_id(service))
    }

    pub fn orders(&self) -> &Service {
        self.service(ORDERS).expect("orders is never removed")
    }

    pub fn agents_of(&self, region: usize) -> impl Iterator<Item = usize> {
        (0..self.agents.len()).filter(move |agent| self.agents[*agent].region == region)
    }

    /// The last agent of a region runs on the host of its server and pool. The leader tries the first one first.
    pub fn has_host(&self, agent: usize) -> bool {
        self.agents_of(self.agents[agent].region).last() == Some(agent)
    }

    pub fn is_running(&self, agent: usize) -> bool {
        let agent = &self.agents[agent];
        !agent.killed && self.world.regions[agent.region].link != Link::Lost
    }

    pub fn is_connected(&self, agent: usize) -> bool {
        let Agent { id, region, killed, .. } = &self.agents[agent];
        self.leader.is_some() && !killed && self.world.is_up(*region) && self.cluster.agents.contains_key(id)
    }

    /// Whether `agent` runs, and `from` reaches it.
    pub fn is_peer(&self, from: usize, agent: usize) -> bool {
        self.is_running(agent) && self.world.reaches(self.agents[from].region, self.agents[agent].region)
    }

    pub fn trace(&self, text: impl FnOnce() -> String) {
        if self.is_traced {
            println!("{} {}", self.now(), text());
        }
    }
}
