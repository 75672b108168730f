//! The leader's record of leases: what it granted, what agents acknowledged, and what is due. Each term has its own, so
//! a new leader starts with no knowledge and has to wait.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::agent::emergency;
use mesh_core::auth::APPROVALS_NEEDED;
use mesh_core::controller::engine;
use mesh_core::controller::evaluation::loss_recheck;
use mesh_core::controller::leases::continuity::{ContinuityLimits, ContinuityTracker};
use mesh_core::controller::leases::due::{self, LeaseCommands};
use mesh_core::controller::leases::{LeaseTable, min_generation};
use mesh_core::lease::{LeaseUpdate, MonotonicTime};
use mesh_core::model::ids::{AgentId, Generation, ServiceId};
use mesh_core::model::time::duration_millis;
use mesh_core::state::run::{Approval, run_id};
use mesh_core::state::{AuthorityState, ClusterState, Command, Service};
use mesh_proto::v1;
use mesh_runtime::pki::approval::verify;
use tracing::{debug, info};
use v1::to_agent::Message;

use crate::evidence::ObserverSnapshot;
use crate::node::Node;
use crate::sessions::Session;

/// Maximum number of lease statuses in one message: one for each service of a mesh.
const STATUSES_MAX: usize = 1_000;
/// Bounds the signatures that one message has verified. The next ping repeats the other orders.
const ORDERS_VERIFIED_MAX: usize = 8;

fn term(node: &Node) -> Option<u64> {
    let leadership = node.replica.leadership();
    let leadership = leadership.borrow();
    leadership.is_self.then_some(leadership.term)
}

fn limits(node: &Node) -> ContinuityLimits {
    ContinuityLimits { outage: emergency::LEADERLESS_MIN, agent_timeout: node.timing.agent_silence }
}

/// The part of a pong that is about leases.
#[derive(Clone, Default)]
pub struct PongLeases {
    pub leases: Vec<v1::LeaseUpdate>,
    pub orders_ruled_out: bool,
}

/// The lease updates to send with each agent's pong. Call this after the ReadIndex for those pongs.
pub fn updates<'a>(node: &Node, agents: impl Iterator<Item = &'a AgentId>) -> Vec<PongLeases> {
    let agents: Vec<&AgentId> = agents.collect();
    let silence = node.timing.agent_silence;
    let updates = term(node).and_then(|term| {
        node.sessions.leases.with(term, |table, continuity, now| {
            node.replica.with_cluster(|cluster| {
                continuity.update(cluster, table, limits(node), now);
                // Filter once for all agents, because most services of a large mesh have no leases.
                let leased = cluster.services.iter().filter(|(_, service)| service.manifest.fence.is_leased());
                let leased: Vec<(&ServiceId, &Service)> = leased.collect();
                let update = |agent: &&AgentId| PongLeases {
                    leases: updates_for_agent(cluster, &leased, table, continuity, agent, silence, now),
                    orders_ruled_out: continuity.has_ruled_out_all(),
                };
                agents.iter().map(update).collect()
            })
        })
    });
    updates.unwrap_or_else(|| vec![PongLeases::default(); agents.len()])
}

fn updates_for_agent(
    cluster: &ClusterState,
    leased: &[(&ServiceId, &Service)],
    table: &mut LeaseTable,
    continuity: &ContinuityTracker,
    agent: &AgentId,
    silence: Duration,
    now: MonotonicTime,
) -> Vec<v1::LeaseUpdate> {
    let record = cluster.agents.get(agent);
    let updates = leased.iter().filter_map(|(id, service)| {
        let is_permitted = record.is_none_or(|record| continuity.permits_lease(id, &record.region));
        let update = match is_permitted && table.may_start_writing(id, agent, &cluster.agents, silence, now) {
            true => table.lease_update(id, service, agent, &cluster.agents, now)?,
            false => LeaseUpdate { min_generation: min_generation(service), lease: None },
        };
        Some(encode_update(cluster, id, update))
    });
    updates.collect()
}

fn encode_update(cluster: &ClusterState, service: &ServiceId, update: LeaseUpdate) -> v1::LeaseUpdate {
    let to_peer = |agent: AgentId| v1::LeasePeer {
        address: cluster.agents.get(&agent).and_then(|record| record.address.clone()),
        agent: agent.to_string(),
    };
    v1::LeaseUpdate {
        service: service.to_string(),
        min_generation: update.min_generation.0,
        lease: update.lease.map(|lease| v1::LeaseOffer {
            generation: lease.generation.0,
            length_ms: duration_millis(lease.length),
            peers_version: lease.peers.version,
            peers: lease.peers.members.into_iter().map(to_peer).collect(),
        }),
    }
}

/// Records the write leases and promises that an agent reports.
pub fn record(node: &Node, session: &Session, statuses: Vec<v1::LeaseStatus>) {
    let Some(term) = term(node).filter(|_| !statuses.is_empty()) else { return };
    let orders = node.replica.with_cluster(|cluster| signed_orders(cluster, &node.mesh, &statuses));
    let changed = node.sessions.leases.with(term, |table, _, now| {
        let mut changed = !orders.is_empty();
        for (service, generation) in &orders {
            table.corroborate(service, *generation);
        }
        for status in statuses.into_iter().take(STATUSES_MAX) {
            let ack = mesh_proto::lease_ack(&status);
            let Ok(service) = ServiceId::new(status.service) else { continue };
            let previous = table
                .last_ack(&service, &session.agent)
                .map(|previous| (previous.ack.min_generation, previous.ack.writes));
            changed |= previous != Some((ack.min_generation, ack.writes));
            table.record_ack(&service, &session.agent, ack, now);
        }
        changed
    });
    if changed == Some(true) {
        node.sessions.wake_driver();
    }
}

/// Records that the agent has reported all its lease statuses.
pub fn record_ping(node: &Node, session: &Session, orders_ruled_out_ago: Option<Duration>) {
    let Some(term) = term(node) else { return };
    node.sessions.leases.with(term, |_, continuity, now| {
        continuity.record_report(&session.agent, orders_ruled_out_ago, limits(node), now);
    });
}

/// The emergency orders in these lease statuses that the mesh does not know yet, and that two people have signed.
fn signed_orders(cluster: &ClusterState, mesh: &str, statuses: &[v1::LeaseStatus]) -> Vec<(ServiceId, Generation)> {
    let unknown = statuses.iter().filter(|status| !status.order.is_empty()).filter_map(|status| {
        let id = ServiceId::new(status.service.as_str()).ok()?;
        let service = cluster.services.get(&id)?;
        (!service.unconfirmed && status.min_generation > service.generation.0).then_some((id, status))
    });
    let is_authentic = |approval: &Approval| {
        let key = cluster.keys.get(&approval.key);
        key.is_some_and(|key| {
            verify(&key.public_key, mesh, &approval.subject, approval.expires_at, &approval.signature)
        })
    };
    let signed = unknown.take(ORDERS_VERIFIED_MAX).filter_map(|(id, status)| {
        let approvals = status.order.iter().take(APPROVALS_NEEDED).cloned();
        let approvals: Vec<Approval> = approvals.filter_map(|wire| wire.try_into().ok()).filter(is_authentic).collect();
        let generation = Generation(status.min_generation);
        emergency::evidence(&run_id(&id, generation).ok()?, &approvals, &cluster.keys).map(|_| (id, generation))
    });
    signed.collect()
}

/// Returns the lease commands that are due now, after notifying every connected agent of revoked write leases.
pub fn due_commands(node: &Node, view: &engine::LeaderView) -> LeaseCommands {
    announce_revocations(node);
    let due = term(node).and_then(|term| {
        node.sessions.leases.with(term, |table, continuity, now| {
            node.replica.with_cluster(|cluster| {
                table.take_over(cluster.services.iter());
                table.retain(|service| cluster.services.contains_key(service));
                let mut due = due::due(cluster, view, table, now);
                due.commands.extend(continuity.due(cluster, limits(node), now));
                due
            })
        })
    });
    let mut due = due.unwrap_or_default();
    remeasure_loss(node, view, &mut due);
    for (service, region, missing) in &due.missing {
        debug!(%service, %region, missing, "fence not confirmed yet");
    }
    due
}

/// Measures the loss again, so that no region counts as fenced on the basis of an old measurement.
fn remeasure_loss(node: &Node, view: &engine::LeaderView, due: &mut LeaseCommands) {
    let services = node.replica.with_cluster(|cluster| loss_recheck::services(cluster, due));
    if services.is_empty() {
        return;
    }
    let evidence = ObserverSnapshot::take(node, view.leader_since).evidence(node, &services);
    node.replica.with_cluster(|cluster| loss_recheck::check(cluster, &evidence, due));
}

fn announce_revocations(node: &Node) {
    let revocations = node.replica.with_cluster(revocations);
    if revocations.is_empty() {
        return;
    }
    for session in node.sessions.live() {
        for (service, min_generation) in session.mark_announced(&revocations) {
            info!(agent = %session.agent, %service, %min_generation, "notified an agent that write leases of older generations are revoked");
            session.send(Message::Revoked(v1::Revoked {
                service: service.to_string(),
                next_generation: min_generation.0,
            }));
        }
    }
}

fn revocations(cluster: &ClusterState) -> BTreeSet<(ServiceId, Generation)> {
    let revoking = cluster.services.iter().flat_map(|(id, service)| {
        service.authority.values().filter_map(move |authority| match authority.state {
            AuthorityState::Revoking { next_generation: min_generation } => Some((id.clone(), min_generation)),
            AuthorityState::Granted
            | AuthorityState::Fenced { .. }
            | AuthorityState::AssumedFenced { .. }
            | AuthorityState::Proven { .. } => None,
        })
    });
    revoking.collect()
}

/// Commits the agent's address for promises, if it has changed.
pub async fn record_address(node: &Arc<Node>, agent: &AgentId, address: Option<String>) {
    let previous = node.replica.with_cluster(|cluster| cluster.agents.get(agent).map(|record| record.address.clone()));
    if previous.is_none_or(|previous| previous == address) {
        return;
    }
    let command = Command::RecordAddress { agent: agent.clone(), address };
    // A failure does not end the session; the agent's next session tries again.
    if let Err(error) = node.replica.propose(command).await {
        info!(%agent, %error, "the agent's address for promises is not committed");
    }
}
