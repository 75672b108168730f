//! This node's observations of the outside world, in the form in which the core evaluates them.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::controller::evaluation::{self, FailoverEvaluation};
use mesh_core::health::{self, Evidence, Observation, Observer, Observers};
use mesh_core::model::ids::{AgentId, RegionId, ServiceId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::state::{ClusterState, Service};
use tokio::time::Instant;

use crate::node::Node;

/// A snapshot of all observers, shared by the evaluation of many services.
pub struct ObserverSnapshot {
    now: Timestamp,
    leader_since: Timestamp,
    /// The same moment as `now`.
    instant: Instant,
    observers: Observers,
}

impl ObserverSnapshot {
    /// Do not call this while reading the replicated state: it reads the mesh's time from that state too.
    pub fn take(node: &Node, leader_since: Timestamp) -> Self {
        // Read the instant before the mesh's time, so that ages are rounded up.
        let (instant, now) = (Instant::now(), node.now());
        let observers = node.replica.with_cluster(|cluster| observers(node, cluster, now, instant));
        Self { now, leader_since, instant, observers: observers.into() }
    }

    /// The evidence that agents reported about `services`, without the flaps that the mesh has caused.
    pub fn evidence<'a>(&self, node: &Node, services: impl IntoIterator<Item = &'a ServiceId>) -> Evidence {
        node.evaluations.discount_restarts(self.reported(node, services))
    }

    fn reported<'a>(&self, node: &Node, services: impl IntoIterator<Item = &'a ServiceId>) -> Evidence {
        let (mut observations, mut readiness_checks) = (Vec::<Observation>::new(), BTreeMap::new());
        for service in services {
            observations.extend(node.signals.observations(service, self.now, self.instant));
            readiness_checks.extend(node.evaluations.readiness_checks(service).map(|checks| (service.clone(), checks)));
        }
        Evidence {
            readiness_checks,
            ..Evidence::new(self.now, self.leader_since, self.observers.clone(), observations)
        }
    }
}

/// Every registered observer. This runs for every snapshot, so it copies only what it returns.
fn observers(node: &Node, cluster: &ClusterState, now: Timestamp, instant: Instant) -> BTreeMap<AgentId, Observer> {
    let (last_seen, degradations) =
        (node.sessions.last_seen_times(cluster.agents.keys()), node.signals.degraded_observers());
    let registered = cluster.agents.iter().zip(last_seen).map(|((agent, record), last_seen)| {
        let last_seen_at = last_seen.map(|last_seen| {
            let ago = duration_millis(instant.saturating_duration_since(last_seen));
            Timestamp::from_millis(now.as_millis().saturating_sub(ago))
        });
        let degradation = degradations.get(agent).copied();
        (agent.clone(), Observer { region: record.region.clone(), last_seen_at, degradation })
    });
    registered.collect()
}

/// Evaluates the service, optionally for a target that a person asks about. Returns `None` if there is no such service.
pub fn evaluate(
    node: &Node,
    snapshot: &ObserverSnapshot,
    service: &ServiceId,
    to: Option<&RegionId>,
) -> Option<FailoverEvaluation> {
    node.replica
        .with_cluster(|cluster| Some(evaluate_in(node, snapshot, cluster, cluster.services.get(service)?, to).0))
}

/// The evaluation of a service of `cluster`, and the evidence for it.
pub fn evaluate_in(
    node: &Node,
    snapshot: &ObserverSnapshot,
    cluster: &ClusterState,
    service: &Service,
    to: Option<&RegionId>,
) -> (FailoverEvaluation, Evidence) {
    let reported = snapshot.reported(node, &with_dependencies(cluster, service));
    node.evaluations.record_restarts(cluster, &service.manifest.service, &reported);
    let evidence = node.evaluations.discount_restarts(reported);
    let region_health = health::assess(service, &evidence);
    (evaluation::evaluate_target(cluster, &service.manifest.service, to, &region_health, &evidence), evidence)
}

/// The service, and its direct and indirect dependencies in the same region. One rule checks their health.
pub(crate) fn with_dependencies(cluster: &ClusterState, service: &Service) -> BTreeSet<ServiceId> {
    let mut services = evaluation::order::dependencies_in(cluster, service, &service.active);
    services.insert(service.manifest.service.clone());
    services
}
