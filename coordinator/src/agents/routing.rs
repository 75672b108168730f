//! The answers that agents give to DNS queries and to Route 53's health checks.
//!
//! Only pongs carry the answers, so agents follow only a leader that has its quorum. When a commit changes them, the leader asks
//! the agents concerned for a ping. If that request is lost, the regular ping brings the answers within a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::routing;
use mesh_core::model::ids::RegionId;
use mesh_core::state::ClusterState;
use mesh_proto::v1;
use tokio::time::{Instant, sleep};

use crate::node::Node;
use crate::sessions::Session;

/// A comparison reads every service. A pause of this many times its duration keeps it at a tenth of a core.
const PAUSE_FACTOR: u32 = 9;
/// A comparison that was slow because the machine was busy delays the next one by this at most.
const PAUSE_MAX: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct RoutingState {
    pub routing: BTreeMap<RegionId, Vec<v1::RoutingUpdate>>,
    pub served: v1::ServedNames,
}

impl RoutingState {
    pub(super) fn committed(cluster: &ClusterState) -> Self {
        Self { routing: routing_by_region(cluster), served: served_names(cluster) }
    }
}

/// Runs until the node drains. Started once per node.
pub async fn run(node: Arc<Node>) {
    let (mut applied, leadership) = (node.replica.applied(), node.replica.leadership());
    let mut previous = RoutingState::default();
    loop {
        tokio::select! {
            () = node.draining.cancelled() => return,
            changed = applied.changed() => if changed.is_err() { return },
        }
        if !leadership.borrow().is_self {
            previous = RoutingState::default();
            continue;
        }
        let started_at = Instant::now();
        let committed = node.replica.with_cluster(RoutingState::committed);
        request_pings(&previous, &committed, || node.sessions.live());
        previous = committed;
        sleep(started_at.elapsed().saturating_mul(PAUSE_FACTOR).min(PAUSE_MAX)).await;
    }
}

/// `sessions` is called only if an answer has changed: there may be ten thousand.
fn request_pings(before: &RoutingState, after: &RoutingState, sessions: impl FnOnce() -> Vec<Arc<Session>>) {
    let names_changed = before.served != after.served;
    if !names_changed && before.routing == after.routing {
        return;
    }
    let checks_changed = |region: &RegionId| before.routing.get(region) != after.routing.get(region);
    for session in &sessions() {
        let listeners = session.listeners;
        if (listeners.dns && names_changed) || (listeners.health_checks && checks_changed(&session.region)) {
            session.request_ping();
        }
    }
}

/// For the agents of each region: the routing of the services whose DNS records follow health checks.
fn routing_by_region(cluster: &ClusterState) -> BTreeMap<RegionId, Vec<v1::RoutingUpdate>> {
    let mut updates: BTreeMap<RegionId, Vec<v1::RoutingUpdate>> = BTreeMap::new();
    for (id, service) in cluster.services.iter().filter(|(_, service)| routing::is_health_routed(&service.manifest)) {
        let run = service.current_run.as_ref().and_then(|run| cluster.runs.get(run));
        let mut update = v1::RoutingUpdate { service: id.to_string(), ..v1::RoutingUpdate::default() };
        if let Some(routing::RoutingUpdate { to, primary, leased }) = routing::routing_update(service, run) {
            (update.to, update.primary, update.leased) = (to.to_string(), primary.to_string(), leased);
        }
        for region in service.manifest.regions.keys() {
            updates.entry(region.clone()).or_default().push(update.clone());
        }
    }
    updates
}

/// The records that agents in all regions serve for names with `routing: mesh-dns`.
fn served_names(cluster: &ClusterState) -> v1::ServedNames {
    let names = cluster.services.values().flat_map(|service| {
        let run = service.current_run.as_ref().and_then(|run| cluster.runs.get(run));
        routing::served_names(service, run)
    });
    let mut served = v1::ServedNames::default();
    for routing::ServedName { zone, record, sets, writer } in names {
        served.writers.extend(writer.map(|routing::WriterRegion { service, region }| v1::NameWriter {
            record: record.clone(),
            service: service.to_string(),
            region: region.to_string(),
        }));
        served.names.push(v1::DnsName { zone, record, sets: sets.iter().map(Into::into).collect() });
    }
    served
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::sessions::session::Listeners;

    const EAST: &str = "us-east-1";

    #[test]
    fn a_ping_is_requested_only_from_agents_whose_routing_changed() {
        let served = v1::ServedNames { names: vec![v1::DnsName::default()], writers: Vec::new() };
        assert_eq!(agents_with_ping_request(&RoutingState { served, ..RoutingState::default() }), ["name-server"]);
        let routing = [(EAST.parse().expect("a region"), vec![v1::RoutingUpdate::default()])].into();
        assert_eq!(agents_with_ping_request(&RoutingState { routing, ..RoutingState::default() }), ["checked-east"]);
        assert_eq!(agents_with_ping_request(&RoutingState::default()), [""; 0]);
    }

    fn agents_with_ping_request(after: &RoutingState) -> Vec<String> {
        let (outbound, _inbound) = mpsc::channel(8);
        let agents = [
            ("plain", EAST, Listeners::default()),
            ("name-server", EAST, Listeners { dns: true, health_checks: false }),
            ("checked-east", EAST, Listeners { dns: false, health_checks: true }),
            ("checked-west", "us-west-2", Listeners { dns: false, health_checks: true }),
        ];
        let sessions = agents.map(|(agent, region, listeners)| {
            let (agent, region) = (agent.parse().expect("a name"), region.parse().expect("a region"));
            Arc::new(Session::new(agent, region, String::new(), outbound.clone()).with_listeners(listeners))
        });
        request_pings(&RoutingState::default(), after, || sessions.to_vec());
        sessions.iter().filter(|session| session.is_ping_requested()).map(|session| session.agent.to_string()).collect()
    }
}
