//! A mesh whose first region is lost, with all that a leader would know of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::controller::evaluation::{Conclusion, FailoverEvaluation, RuleState, evaluate, next};
use crate::fixtures::{EAST, HASH, WEST, agent, at, cluster, region, service};
use crate::health::signal::{Reading, Signal};
use crate::health::{Evidence, FailurePattern, HealthStatus, Observation, Observer, Quorum, RegionHealth};
use crate::kinds::ResourceSpec;
use crate::kinds::rds::Rds;
use crate::manifest::{AutomaticMode, RegionRole};
use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::PredictedLoss;
use crate::state::{ClusterState, Command, Service};

/// When the outage began, and when it is evaluated.
pub const OUTAGE_START: u64 = 1_000;
pub const NOW: u64 = 1_060;

/// A second standby, where a test wants one.
pub const EU: &str = "eu-west-1";

pub struct Harness {
    pub cluster: ClusterState,
    pub now: Timestamp,
    pub region_health: BTreeMap<RegionId, RegionHealth>,
    pub observers: BTreeMap<crate::model::ids::AgentId, Observer>,
    pub observations: Vec<Observation>,
}

pub fn health(health: HealthStatus, pattern: FailurePattern, since: Option<u64>) -> RegionHealth {
    let failing = if health == HealthStatus::Down { 4 } else { 0 };
    RegionHealth {
        health,
        pattern,
        since: since.map(at),
        quorum: Quorum { needed: 3, fresh: 4, failing, regions_failing: failing.min(2), regions_needed: 2 },
        observers_missing: None,
        reports: Vec::new(),
        missing: Vec::new(),
    }
}

pub fn down() -> RegionHealth {
    health(HealthStatus::Down, FailurePattern::Outage, Some(OUTAGE_START))
}

pub fn healthy() -> RegionHealth {
    health(HealthStatus::Healthy, FailurePattern::Healthy, None)
}

/// A lag of the service's database as its replica's region measured it.
pub fn lag(name: &str, at_s: u64, lag: Duration) -> Observation {
    let signal = Signal {
        observer: agent("west-a"),
        observer_region: region(WEST),
        service: service(name),
        region: region(WEST),
        subject: "database".to_owned(),
        reading: Reading::ReplicaLag { lag },
        at: at(at_s),
        answered: false,
    };
    let signal = Arc::new(signal);
    Observation { signal, observed_at: at(at_s), failing_since: None, received_at: at(at_s), flaps: 0 }
}

impl Harness {
    /// `shop` of the fixtures, mode `full`: down in the east for a minute, its replica two seconds behind until then.
    pub fn outage() -> Self {
        let mut cluster = cluster();
        cluster.now = at(NOW);
        cluster.services.get_mut(&service("shop")).expect("the fixture's").manifest.policy.automatic =
            AutomaticMode::Full;
        let observers = cluster.agents.iter().map(|(id, record)| {
            let last_seen_at = (record.region.as_str() != EAST).then(|| at(NOW));
            (id.clone(), Observer { region: record.region.clone(), last_seen_at, degradation: None })
        });
        Self {
            now: at(NOW),
            region_health: BTreeMap::from([(region(EAST), down()), (region(WEST), healthy())]),
            observers: observers.collect(),
            observations: vec![lag("shop", OUTAGE_START - 1, Duration::from_secs(2))],
            cluster,
        }
    }

    /// `shop` has a second standby, whose replica was `lag` behind.
    pub fn with_europe(mut self, behind: Duration) -> Self {
        let (eu, west) = (region(EU), region(WEST));
        let manifest = &mut self.shop().manifest;
        manifest.regions.insert(eu.clone(), RegionRole::Standby);
        if let Some(ResourceSpec::Rds(Rds { instances, .. })) =
            manifest.resources.first_mut().map(|resource| &mut resource.kind)
        {
            let replica = instances[&west].clone();
            instances.insert(eu.clone(), replica);
        }
        let sets = manifest.traffic[0].active[&west].clone();
        manifest.traffic[0].active.insert(eu.clone(), sets);
        manifest.notifications[0].topics_mut().insert(eu.clone(), "arn:aws:sns:eu-west-1:1:alerts".to_owned());
        self.region_health.insert(eu.clone(), healthy());
        self.cluster.apply(self.now, &Command::RegisterAgent { agent: agent("eu-a"), region: eu.clone() });
        let observer = Observer { region: eu.clone(), last_seen_at: Some(self.now), degradation: None };
        self.observers.insert(agent("eu-a"), observer);
        let mut observation = lag("shop", OUTAGE_START - 1, behind);
        let signal = Signal { region: eu, ..(*observation.signal).clone() };
        observation.signal = Arc::new(signal);
        self.observations.push(observation);
        self
    }

    /// Further services like `shop`, by name.
    pub fn with_services(mut self, names: &[&str]) -> Self {
        let model = self.shop().clone();
        for name in names {
            let mut another = model.clone();
            another.manifest.service = service(name);
            self.cluster.services.insert(service(name), another);
            self.observations.push(lag(name, OUTAGE_START - 1, Duration::from_secs(2)));
        }
        self
    }

    pub fn shop(&mut self) -> &mut Service {
        self.cluster.services.get_mut(&service("shop")).expect("the fixture's")
    }

    pub fn service_mut(&mut self, name: &str) -> &mut Service {
        self.cluster.services.get_mut(&service(name)).expect("a service of the stand")
    }

    pub fn evidence(&self) -> Evidence {
        let mut observers = self.observers.clone();
        for observer in observers.values_mut().filter(|observer| observer.last_seen_at.is_some()) {
            observer.last_seen_at = Some(self.now);
        }
        Evidence::new(self.now, at(0), observers, self.observations.clone())
    }

    pub fn evaluate(&self) -> FailoverEvaluation {
        self.evaluate_service("shop")
    }

    pub fn evaluate_service(&self, name: &str) -> FailoverEvaluation {
        evaluate(&self.cluster, &service(name), &self.region_health, &self.evidence())
    }

    /// State and text of a rule.
    pub fn rule(&self, name: &str) -> (RuleState, String) {
        let evaluation = self.evaluate();
        let rule = evaluation.rules.iter().find(|rule| rule.rule == name);
        rule.map(|rule| (rule.state, rule.text.clone())).unwrap_or_else(|| panic!("no rule {name}"))
    }

    pub fn fails_over(&self) -> bool {
        matches!(self.evaluate().conclusion, Conclusion::Failover { .. })
    }

    /// The commands that are due for all services, given the harness's region health.
    pub fn due(&self) -> Vec<Command> {
        let evaluations: Vec<FailoverEvaluation> =
            self.cluster.services.keys().map(|id: &ServiceId| self.evaluate_service(id.as_str())).collect();
        next::commands(&self.cluster, &evaluations.iter().collect::<Vec<_>>(), &self.evidence(), &|_| HASH)
    }

    pub fn starts(&self) -> Vec<Command> {
        self.due().into_iter().filter(|command| matches!(command, Command::StartRun { .. })).collect()
    }
}

pub fn started(commands: &[Command]) -> Vec<String> {
    let service_name = |command: &Command| match command {
        Command::StartRun { plan, .. } => Some(plan.service.to_string()),
        _ => None,
    };
    commands.iter().filter_map(service_name).collect()
}

/// The loss that the plan of a start expects.
pub fn loss_of(command: &Command) -> PredictedLoss {
    match command {
        Command::StartRun { plan, .. } => plan.loss.clone(),
        other => panic!("{other:?} is no start"),
    }
}
