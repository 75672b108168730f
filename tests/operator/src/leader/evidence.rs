//! What the connected agents observe. Probes are not modelled one by one: each agent reports the present state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::drift;
use mesh_core::health::signal::{FenceState, RECORDS_PREFIX, Reading, Signal};
use mesh_core::health::{Evidence, Observation, Observer};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;

use crate::agent::Agent;
use crate::providers::answers;
use crate::setup::{FRONT, ORDERS, region_id, region_in, region_of, service_of};
use crate::simulation::Simulation;
use crate::world::{DnsName, Gate, Membership, Resource, SECOND};

impl Simulation {
    pub fn evidence(&self) -> Evidence {
        let leader = self.leader.as_ref().expect("it leads");
        let observer = |agent: &Agent| {
            let last_seen_at = (agent.last_seen >= leader.since).then_some(Timestamp::from_millis(agent.last_seen));
            (agent.id.clone(), Observer { region: region_id(agent.region), last_seen_at, degradation: None })
        };
        let observers: BTreeMap<_, _> = self.agents.iter().map(observer).collect();
        let mut observations = Vec::new();
        for agent in (0..self.agents.len()).filter(|agent| self.is_connected(*agent)) {
            for service in self.cluster.services.values() {
                for region in service.manifest.regions.keys() {
                    self.observe(&self.agents[agent], service, region_of(region), &mut observations);
                }
            }
        }
        self.plant_in_evidence(&mut observations);
        let evidence = Evidence::new(self.now(), Timestamp::from_millis(leader.since), observers, observations);
        Evidence { readiness_checks: leader.timers.preflights(), ..evidence }
    }

    /// What the probes of one agent show about `orders`.
    pub fn own_signals(&self, agent: usize) -> Vec<Signal> {
        let (agent, mut observations) = (&self.agents[agent], Vec::new());
        for region in self.orders().manifest.regions.keys().map(region_of) {
            self.observe(agent, self.orders(), region, &mut observations);
        }
        // `observe` has the view from outside, which an agent in a region that is cut off lacks.
        let is_visible =
            |signal: &Signal| self.world.is_up(agent.region) || matches!(signal.reading, Reading::Fence { .. });
        observations.iter().map(|observation| Signal::clone(&observation.signal)).filter(is_visible).collect()
    }

    fn observe(&self, agent: &Agent, service: &Service, region: usize, observations: &mut Vec<Observation>) {
        let (world, index) = (&self.world, service_of(&service.manifest.service));
        let application = &world.applications[index];
        let mut report = |subject: &str, reading: Reading, at: u64| {
            let failing_since = if let Reading::Failing { since, .. } = reading { Some(since) } else { None };
            let observed_at = Timestamp::from_millis(at);
            let signal = Arc::new(Signal {
                observer: agent.id.clone(),
                observer_region: region_id(agent.region),
                service: service.manifest.service.clone(),
                region: region_id(region),
                subject: subject.to_owned(),
                reading,
                answered: world.is_up(region),
                at: observed_at,
            });
            observations.push(Observation { signal, observed_at, failing_since, received_at: self.now(), flaps: 0 });
        };
        let reading = |failing_since: Option<u64>| match failing_since {
            Some(since) => Reading::Failing { reason: "503".to_owned(), since: Timestamp::from_millis(since) },
            None => Reading::Passing { latency: Duration::ZERO },
        };
        report("api", reading(application.failing_since[region]), world.now);
        // Only rollouts and procedures read the other checks.
        if service.active_rollout().is_some() || service.procedure.is_some() {
            let gate = match application.gate {
                Gate::NoData => Reading::Unknown { reason: "no data".to_owned() },
                gate => reading((gate == Gate::Fails).then_some(world.now)),
            };
            report("gate", gate, world.now);
            report("errors", reading(application.has_errors.then_some(world.now)), world.now);
        }
        if agent.region == region && service.active == region_id(region) {
            report(&format!("{RECORDS_PREFIX}www"), self.read_name(service), world.now);
        }
        for fence in self.fences.iter().filter(|_| agent.region == region && index == ORDERS) {
            let reading = if fence.ends_with("api-gateway-fence-stage") {
                self.read_resource(Resource::Stage, region)
            } else if fence.ends_with("lambda-disable-events") {
                self.read_resource(Resource::EventSource, region)
            } else {
                self.read_fence(region)
            };
            report(fence, reading, world.now);
        }
        let has_global_table = index == ORDERS && world.setup.declares("global-table");
        if has_global_table && agent.region != region && agent.region == region_of(&service.active) {
            let lag = Duration::from_millis(world.global_table_lag(region));
            report("items", Reading::ReplicaLag { lag }, world.now);
        }
        let database = &world.regions[region].database;
        if agent.region == region && service.active == region_id(region) && database.accepts_writes() {
            for step in drift::watched_replication(&service.manifest, &service.active) {
                let state = match region_in(step.id.as_str()) {
                    Some(standby) if database.waits_for != Some(standby) => FenceState::Unfenced,
                    None if !world.can_confirm(region) => FenceState::Partial,
                    _ => FenceState::Fenced,
                };
                let unfenced_for = Duration::from_millis(world.now - database.confirmed_at);
                report(&drift::subject(&step), Reading::Fence { state, unfenced_for }, world.now);
            }
        }
        if index != FRONT && agent.region == region && database.source.is_some() && database.is_running() {
            let measured_at = if world.is_streaming(region) { world.now } else { database.caught_up_at };
            // The leader also keeps a measurement from before the outage.
            let outage = application.failing_since[region_of(&service.active)];
            for at in outage.map(|since| measured_at.min(since - 2 * SECOND)).into_iter().chain([measured_at]) {
                let lag = Duration::from_millis(at.saturating_sub(database.caught_up_at));
                report("database", Reading::ReplicaLag { lag }, at);
            }
        }
    }

    fn read_name(&self, service: &Service) -> Reading {
        let index = service_of(&service.manifest.service);
        let DnsName { shares, edited, .. } = self.world.applications[index].name;
        let committed = service.current_answers(&service.manifest.traffic[0]).expect("its shares were accepted");
        let is_committed = answers(&committed).0 == shares;
        if self.world.setup.follows_health_checks(index) && (edited || !is_committed) {
            return Reading::Drift { reason: "the name does not follow the agents".to_owned(), points_to: None };
        }
        if is_committed {
            return Reading::Passing { latency: Duration::ZERO };
        }
        // During a shift, agents know the mixture in place of the active region's own records.
        let is_known = |region: &RegionId| service.shares.is_empty() || *region != service.active;
        let points_to = shares.iter().position(|share| *share == 100).map(region_id).filter(is_known);
        Reading::Drift { reason: "the name has other records".to_owned(), points_to }
    }

    fn read_resource(&self, resource: Resource, region: usize) -> Reading {
        let current = self.world.resource(resource, region);
        let age = self.world.now - current.changed_at;
        let (state, open_for) = match current.size {
            _ if self.world.applications[ORDERS].destroyed[region] => (FenceState::Unknown, 0),
            _ if resource == Resource::EventSource && current.transition.is_some() => (FenceState::Unknown, 0),
            0 if !current.is_partial => (FenceState::Fenced, 0),
            0 if resource == Resource::Stage => (FenceState::Partial, age),
            _ => (FenceState::Unfenced, age),
        };
        Reading::Fence { state, unfenced_for: Duration::from_millis(open_for) }
    }

    fn read_fence(&self, region: usize) -> Reading {
        let local = &self.world.regions[region];
        let state = match local.writable_since {
            _ if self.world.setup.engine().is_some() && !local.database.is_running() => FenceState::Unknown,
            // AWS lists it as a reader.
            _ if local.database.membership == Membership::Deposed => FenceState::Fenced,
            // A security group does not show the sessions that have outlived it.
            Some(_) if !local.database.fenced => FenceState::Unfenced,
            _ => FenceState::Fenced,
        };
        Reading::Fence {
            state,
            unfenced_for: Duration::from_millis(local.writable_since.map_or(0, |since| self.world.now - since)),
        }
    }
}
