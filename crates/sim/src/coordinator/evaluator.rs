//! A leader's check of the reports about the active region, and the commands that become due. The core evaluates the
//! reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::engine::first_change;
use mesh_core::controller::evaluation::{self, FailoverEvaluation};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{
    self, Evidence, FailurePattern, HealthStatus, Observation, Observer, Observers, RegionHealth, SelfReport,
};
use mesh_core::model::ids::{AgentId, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::PlanKind;
use mesh_core::policy::guard::GuardHealth;
use mesh_core::state::run::Run;
use mesh_core::state::{Command, Service};

use super::{FORCED_CHECK_PERIOD, LeaderState};
use crate::SECOND;
use crate::config::{AGENTS_PER_REGION, REGIONS_MAX};
use crate::plant::Bug;
use crate::signals::CheckSignal;
use crate::world::World;

/// One in this many evaluations is made even though it could be skipped.
const FORCED_EVALUATION_PERIOD: u64 = 127;

/// The possible results of a check of the active region.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Triage {
    /// A run is under way: nothing.
    Moving,
    /// A run waits for people, who are notified of changes.
    Blocked,
    /// Too few see it fail.
    Quiet,
    Failing,
}

impl World {
    pub(super) fn evaluate_failovers(&mut self, node: usize, now: Timestamp, leader_since: Timestamp) {
        if self.bug(Bug::SlowLook) && self.now % (200 * SECOND) > SECOND {
            return;
        }
        let triage = self.triage(node);
        if triage == Triage::Moving {
            return;
        }
        let leader_state = &mut self.nodes[node].leader_state;
        leader_state.check_count += 1;
        if triage == Triage::Quiet && !leader_state.check_count.is_multiple_of(FORCED_CHECK_PERIOD) {
            return;
        }
        let Some((evidence, evaluations)) = self.evaluate_services(node, now, leader_since, triage) else { return };
        let quiet = triage == Triage::Quiet;
        let evaluations: Vec<&FailoverEvaluation> = evaluations.iter().collect();
        let due = evaluation::commands(&self.nodes[node].cluster, &evaluations, &evidence, &|plan| {
            mesh_proto::plan_hash(plan)
        });
        let moves = due.iter().any(|command| matches!(command, Command::StartRun { .. }));
        assert!(!quiet || !moves, "what cannot be down was moved");
        for command in due {
            self.propose_once(node, command);
        }
    }

    /// The services that are checked now.
    fn services_to_evaluate(&self, node: usize) -> impl Iterator<Item = &Service> {
        let cluster = &self.nodes[node].cluster;
        cluster.services.values().filter(|service| evaluation::next::needs_evaluation(cluster, service))
    }

    fn triage(&self, node: usize) -> Triage {
        let checks = &self.nodes[node].leader_state.checks;
        // Less than any rule asks for: in two other regions it was seen to fail for most of the time.
        let sustained = Duration::from_micros(self.config.sustained);
        let min_streak = if self.planted_bug.is_some() { sustained / 64 } else { sustained * 3 / 4 };
        let fails = |service: &Service| {
            let active = self.names.region(&service.active);
            let active_checks = checks.iter().skip(active).step_by(REGIONS_MAX).enumerate();
            let long = active_checks
                .filter(|(_, latest)| latest.as_ref().is_some_and(|check| check.latest.failed_for() > min_streak));
            let mut regions = long.map(|(agent, _)| agent / AGENTS_PER_REGION);
            let first = regions.next();
            self.planted_bug.is_some() && first.is_some() || regions.any(|region| Some(region) != first)
        };
        let mut triage = Triage::Moving;
        for service in self.services_to_evaluate(node) {
            match (service.current_run.is_some(), triage) {
                (true, _) => return Triage::Blocked,
                (false, Triage::Moving | Triage::Quiet) if fails(service) => triage = Triage::Failing,
                (false, Triage::Moving) => triage = Triage::Quiet,
                (false, _) => {}
            }
        }
        triage
    }

    /// Whether this round evaluates the signals of all agents.
    pub(super) fn will_evaluate(&self, node: usize) -> bool {
        let forced = (self.nodes[node].leader_state.check_count + 1).is_multiple_of(FORCED_CHECK_PERIOD);
        forced || self.triage(node) != Triage::Quiet
    }

    /// Nothing comes of an evaluation while the active region is not down, unless a run waits for an approval. One in
    /// many is still made.
    fn evaluate_services(
        &mut self,
        node: usize,
        now: Timestamp,
        leader_since: Timestamp,
        triage: Triage,
    ) -> Option<(Evidence, Vec<FailoverEvaluation>)> {
        let services: Vec<ServiceId> =
            self.services_to_evaluate(node).map(|service| service.manifest.service.clone()).collect();
        let observers = self.observers(node, now);
        let mut evidence_without_lags = None;
        let mut relevant = Vec::new();
        for service in services {
            self.counts.evaluations += 1;
            let forced = triage == Triage::Blocked || self.counts.evaluations.is_multiple_of(FORCED_EVALUATION_PERIOD);
            let quick_health = self.quick_health(node, &service, now, leader_since, &observers);
            let mut full_health = None;
            if quick_health.is_none_or(|(health, _)| forced || health == HealthStatus::Down) {
                // Health does not depend on measured lag.
                let evidence =
                    evidence_without_lags.get_or_insert_with(|| self.evidence_of(node, now, leader_since, false));
                full_health = Some(self.region_health(node, &service, evidence));
            }
            let active = &self.nodes[node].cluster.services[&service].active;
            let active_health = match &full_health {
                Some(region_health) => region_health.get(active).map(|health| (health.health, health.pattern)),
                None => quick_health,
            };
            assert!(
                quick_health.is_none() || quick_health == active_health,
                "the quick evaluation agrees with the full one"
            );
            if service == self.names.service {
                self.record_health(active_health);
                // The timing of a skippable check depends on which sessions are idle.
                let at = if triage == Triage::Quiet { 0 } else { self.now };
                self.health_trace.record(at);
                self.health_trace
                    .record(active_health.map_or(0, |(health, pattern)| health as u64 * 16 + pattern as u64 + 1));
            }
            let down = active_health.is_some_and(|(health, _)| health == HealthStatus::Down);
            if let Some(region_health) = full_health.filter(|_| down || forced) {
                relevant.push((service, region_health));
            }
        }
        if relevant.is_empty() {
            return None;
        }
        let evidence = self.evidence(node, now, leader_since);
        let evaluate = |(service, region_health): &(ServiceId, _)| {
            evaluation::evaluate(&self.nodes[node].cluster, service, region_health, &evidence)
        };
        let evaluations = relevant.iter().map(evaluate).collect();
        Some((evidence, evaluations))
    }

    /// The reports about the active region alone usually show that it is not down.
    fn quick_health(
        &self,
        node: usize,
        service: &ServiceId,
        now: Timestamp,
        leader_since: Timestamp,
        observers: &Observers,
    ) -> Option<(HealthStatus, FailurePattern)> {
        if self.planted_bug.is_some() {
            return None;
        }
        let monotonic = self.monotonic(node);
        let (state, service) = (&self.nodes[node], &self.nodes[node].cluster.services[service]);
        let index = self.names.services.iter().position(|existing| *existing == service.manifest.service)?;
        let region = self.names.region(&service.active);
        let observations: Vec<Observation> = self
            .checks_of_region(&state.leader_state, region)
            .map(|latest| latest.observation_of(index, &self.names.services, now, monotonic))
            .collect();
        health::assess_status(
            service,
            &service.active,
            &Evidence::new(now, leader_since, observers.clone(), observations),
        )
    }

    /// The reports about a region, in the order in which they are checked.
    fn checks_of_region<'a>(
        &'a self,
        leader_state: &'a LeaderState,
        region: usize,
    ) -> impl Iterator<Item = &'a CheckSignal> {
        let agents = self.names.agents_by_name.iter();
        agents.filter_map(move |agent| leader_state.checks[agent * REGIONS_MAX + region].as_ref())
    }

    pub fn region_health(
        &self,
        node: usize,
        service: &ServiceId,
        evidence: &Evidence,
    ) -> BTreeMap<RegionId, RegionHealth> {
        let service = &self.nodes[node].cluster.services[service];
        if self.bug(Bug::NotSustained) {
            let mut service = service.clone();
            service.manifest.policy.sustained = Duration::from_secs(1);
            return health::assess(&service, evidence);
        }
        if self.bug(Bug::SustainedLonger) {
            let mut service = service.clone();
            service.manifest.policy.sustained = service.manifest.policy.sustained * 5 + Duration::from_secs(60);
            return health::assess(&service, evidence);
        }
        health::assess(service, evidence)
    }

    /// What this leader makes of the regions that automatic runs are about to leave.
    pub(super) fn active_health(
        &self,
        node: usize,
        now: Timestamp,
        leader_since: Timestamp,
    ) -> BTreeMap<ServiceId, HealthStatus> {
        let session = self.nodes[node].cluster.live_runs();
        let mut before_first_change =
            session.filter(|(service, run)| first_change::is_pending(service, run)).peekable();
        if before_first_change.peek().is_none() {
            return BTreeMap::new();
        }
        let evidence = self.evidence_of(node, now, leader_since, false);
        let entry = |(service, run): (&Service, &Run)| {
            let region_health = self.region_health(node, &run.plan.service, &evidence);
            Some((run.plan.service.clone(), region_health.get(&service.active)?.health))
        };
        before_first_change.filter_map(entry).collect()
    }

    /// Of the runs that are simulated here, only a repair of names and an undo depend on it.
    pub(super) fn health(
        &self,
        node: usize,
        now: Timestamp,
        leader_since: Timestamp,
    ) -> BTreeMap<ServiceId, GuardHealth> {
        let runs = self.nodes[node].cluster.live_runs().map(|(_, run)| run);
        let mut guarded =
            runs.filter(|run| run.rollback.is_some() || run.plan.kind == PlanKind::TrafficRepair).peekable();
        if guarded.peek().is_none() {
            return BTreeMap::new();
        }
        let evidence = self.evidence_of(node, now, leader_since, false);
        let entry = |service: &ServiceId| {
            (service.clone(), GuardHealth::from_region_health(&self.region_health(node, service, &evidence)))
        };
        guarded.map(|run| entry(&run.plan.service)).collect()
    }

    pub fn evidence(&self, node: usize, now: Timestamp, leader_since: Timestamp) -> Evidence {
        self.evidence_of(node, now, leader_since, true)
    }

    fn evidence_of(&self, node: usize, now: Timestamp, leader_since: Timestamp, lags: bool) -> Evidence {
        let monotonic = self.monotonic(node);
        let leader_state = &self.nodes[node].leader_state;
        let mut observations = self.observations(leader_state, now, monotonic, lags);
        if self.bug(Bug::BestLagCounts) {
            best_lag(&mut observations);
        }
        if self.bug(Bug::LagIsZero) {
            observations.iter_mut().for_each(without_lag);
        }
        // One question is asked for all services: those without a database have no answers of their own.
        let services = &self.names.services;
        for index in 1..services.len() {
            let checks = self.names.by_name.iter().flat_map(|region| self.checks_of_region(leader_state, *region));
            observations.extend(checks.map(|latest| latest.observation_of(index, services, now, monotonic)));
        }
        let leader_since = if self.bug(Bug::NoSettling) { Timestamp::default() } else { leader_since };
        Evidence::new(now, leader_since, self.observers(node, now), observations)
    }

    fn observers(&self, node: usize, now: Timestamp) -> Observers {
        let monotonic = self.monotonic(node);
        let leader_state = &self.nodes[node].leader_state;
        let to_timestamp = |last_seen: Duration| now.minus(monotonic.saturating_sub(last_seen));
        let detects_degraded = !self.bug(Bug::NoSelfDoubt);
        let observers: BTreeMap<AgentId, Observer> = (0..self.agents.len())
            .map(|agent| {
                let session = leader_state.session(agent).map(|session| session.last_seen);
                let last_seen_at = session.or(leader_state.disconnected[agent]).map(to_timestamp);
                let degraded =
                    leader_state.reports[agent].as_ref().and_then(SelfReport::degradation).filter(|_| detects_degraded);
                let region_index = if self.bug(Bug::OneRegionIsEnough) { agent } else { agent / AGENTS_PER_REGION };
                let region = self.names.regions[region_index % self.config.regions].clone();
                (self.names.agents[agent].clone(), Observer { region, last_seen_at, degradation: degraded })
            })
            .collect();
        Observers::from(observers)
    }

    /// In evaluation order, so that no sorting is needed.
    fn observations(
        &self,
        leader_state: &LeaderState,
        now: Timestamp,
        monotonic: Duration,
        lags: bool,
    ) -> Vec<Observation> {
        let mut observations = Vec::new();
        for region in &self.names.by_name {
            observations.extend(
                self.checks_of_region(leader_state, *region)
                    .flat_map(|check| check.latest.observations(now, monotonic)),
            );
            let agents = self.names.agents_by_name.iter().filter(|_| lags);
            for latest in agents.filter_map(|agent| leader_state.lags[agent * REGIONS_MAX + region].as_ref()) {
                observations.extend(latest.observations(now, monotonic));
            }
        }
        observations
    }
}

/// Every measurement reports the minimum.
fn best_lag(observations: &mut [Observation]) {
    let lag = |observation: &Observation| match observation.signal.reading {
        Reading::ReplicaLag { lag } => Some(lag),
        _ => None,
    };
    let Some(best) = observations.iter().filter_map(lag).min() else { return };
    for observation in observations.iter_mut().filter(|observation| lag(observation).is_some()) {
        observation.signal =
            Arc::new(Signal { reading: Reading::ReplicaLag { lag: best }, ..(*observation.signal).clone() });
    }
}

fn without_lag(observation: &mut Observation) {
    if matches!(observation.signal.reading, Reading::ReplicaLag { .. }) {
        let reading = Reading::ReplicaLag { lag: Duration::ZERO };
        observation.signal = Arc::new(Signal { reading, ..(*observation.signal).clone() });
    }
}
