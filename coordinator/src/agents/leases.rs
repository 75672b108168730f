//! The leader's record of leases: what it granted, what agents acknowledged, and what is due. Each term has its own, so
//! a new leader starts with no knowledge and has to wait.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::agent::emergency;
use mesh_core::auth::APPROVALS_NEEDED;
use mesh_core::controller::engine;
use mesh_core::controller::evaluation::last_look;
use mesh_core::controller::leases::continuity::{Continuity, Limits};
use mesh_core::controller::leases::due::{self, Due};
use mesh_core::controller::leases::{Ledger, floor};
use mesh_core::lease::{Mono, News};
use mesh_core::model::ids::{AgentId, Generation, ServiceId};
use mesh_core::model::time::duration_millis;
use mesh_core::state::run::{Approval, run_id};
use mesh_core::state::{AuthorityState, Command, Fleet, Service};
use mesh_proto::v1;
use mesh_runtime::pki::approval::verify;
use tracing::{debug, info};
use v1::to_agent::Message;

use crate::evidence::Snapshot;
use crate::node::Node;
use crate::sessions::Session;

/// Maximum number of standings in one message: one for each service of a mesh.
const STANDINGS_MAX: usize = 1_000;
/// Bounds the signatures that one message has verified. The next ping repeats the other orders.
const ORDERS_VERIFIED_MAX: usize = 8;

fn term(node: &Node) -> Option<u64> {
    let leadership = node.replica.leadership();
    let leadership = leadership.borrow();
    leadership.is_self.then_some(leadership.term)
}

fn limits(node: &Node) -> Limits {
    Limits { outage: emergency::SILENCE_MIN, agent_silence: node.timing.agent_silence }
}

/// The part of a pong that is about leases.
#[derive(Clone, Default)]
pub struct Update {
    pub leases: Vec<v1::LeaseNews>,
    pub orders_ruled_out: bool,
}

/// The lease updates to send with each agent's pong. Call this after the ReadIndex for those pongs.
pub fn news<'a>(node: &Node, agents: impl Iterator<Item = &'a AgentId>) -> Vec<Update> {
    let agents: Vec<&AgentId> = agents.collect();
    let silence = node.timing.agent_silence;
    let updates = term(node).and_then(|term| {
        node.sessions.leases.with(term, |ledger, continuity, now| {
            node.replica.with_fleet(|fleet| {
                continuity.update(fleet, ledger, limits(node), now);
                // Filter once for all agents, because most services of a large mesh have no leases.
                let leased = fleet.services.iter().filter(|(_, service)| service.manifest.fence.is_leased());
                let leased: Vec<(&ServiceId, &Service)> = leased.collect();
                let update = |agent: &&AgentId| Update {
                    leases: of_agent(fleet, &leased, ledger, continuity, agent, silence, now),
                    orders_ruled_out: continuity.has_ruled_out_all(),
                };
                agents.iter().map(update).collect()
            })
        })
    });
    updates.unwrap_or_else(|| vec![Update::default(); agents.len()])
}

fn of_agent(
    fleet: &Fleet,
    leased: &[(&ServiceId, &Service)],
    ledger: &mut Ledger,
    continuity: &Continuity,
    agent: &AgentId,
    silence: Duration,
    now: Mono,
) -> Vec<v1::LeaseNews> {
    let record = fleet.agents.get(agent);
    let news = leased.iter().filter_map(|(id, service)| {
        let is_permitted = record.is_none_or(|record| continuity.permits_lease(id, &record.region));
        let news = match is_permitted && ledger.may_begin(id, agent, &fleet.agents, silence, now) {
            true => ledger.news(id, service, agent, &fleet.agents, now)?,
            false => News { floor: floor(service), lease: None },
        };
        Some(wire(fleet, id, news))
    });
    news.collect()
}

fn wire(fleet: &Fleet, service: &ServiceId, news: News) -> v1::LeaseNews {
    let asked = |agent: AgentId| v1::AskedAgent {
        address: fleet.agents.get(&agent).and_then(|record| record.address.clone()),
        agent: agent.to_string(),
    };
    v1::LeaseNews {
        service: service.to_string(),
        floor: news.floor.0,
        lease: news.lease.map(|lease| v1::LeaseOffer {
            generation: lease.generation.0,
            length_ms: duration_millis(lease.length),
            asks_version: lease.asks.version,
            asks: lease.asks.members.into_iter().map(asked).collect(),
        }),
    }
}

/// Records the write rights and promises that an agent reports.
pub fn record(node: &Node, session: &Session, standings: Vec<v1::LeaseStanding>) {
    let Some(term) = term(node).filter(|_| !standings.is_empty()) else { return };
    let orders = node.replica.with_fleet(|fleet| signed_orders(fleet, &node.mesh, &standings));
    let changed = node.sessions.leases.with(term, |ledger, _, now| {
        let mut changed = !orders.is_empty();
        for (service, generation) in &orders {
            ledger.corroborate(service, *generation);
        }
        for standing in standings.into_iter().take(STANDINGS_MAX) {
            let ack = mesh_proto::lease_ack(&standing);
            let Ok(service) = ServiceId::new(standing.service) else { continue };
            let known = ledger.acked(&service, &session.agent).map(|known| (known.ack.floor, known.ack.writes));
            changed |= known != Some((ack.floor, ack.writes));
            ledger.acknowledged(&service, &session.agent, ack, now);
        }
        changed
    });
    if changed == Some(true) {
        node.sessions.wake_driver();
    }
}

/// Records that the agent has reported all its standings.
pub fn note_ping(node: &Node, session: &Session, orders_ruled_out_ago: Option<Duration>) {
    let Some(term) = term(node) else { return };
    node.sessions.leases.with(term, |_, continuity, now| {
        continuity.note_report(&session.agent, orders_ruled_out_ago, limits(node), now);
    });
}

/// The emergency orders in these standings that the mesh does not know yet, and that two people have signed.
fn signed_orders(fleet: &Fleet, mesh: &str, standings: &[v1::LeaseStanding]) -> Vec<(ServiceId, Generation)> {
    let unknown = standings.iter().filter(|standing| !standing.order.is_empty()).filter_map(|standing| {
        let id = ServiceId::new(standing.service.as_str()).ok()?;
        let service = fleet.services.get(&id)?;
        (!service.unconfirmed && standing.floor > service.generation.0).then_some((id, standing))
    });
    let is_genuine = |approval: &Approval| {
        let key = fleet.keys.get(&approval.key);
        key.is_some_and(|key| {
            verify(&key.public_key, mesh, &approval.subject, approval.expires_at, &approval.signature)
        })
    };
    let signed = unknown.take(ORDERS_VERIFIED_MAX).filter_map(|(id, standing)| {
        let approvals = standing.order.iter().take(APPROVALS_NEEDED).cloned();
        let approvals: Vec<Approval> = approvals.filter_map(|wire| wire.try_into().ok()).filter(is_genuine).collect();
        let generation = Generation(standing.floor);
        emergency::evidence(&run_id(&id, generation).ok()?, &approvals, &fleet.keys).map(|_| (id, generation))
    });
    signed.collect()
}

/// Returns the lease commands that are due now, after notifying every connected agent of the rights that have ended.
pub fn due(node: &Node, view: &engine::View) -> Due {
    announce_ended(node);
    let due = term(node).and_then(|term| {
        node.sessions.leases.with(term, |ledger, continuity, now| {
            node.replica.with_fleet(|fleet| {
                ledger.take_over(fleet.services.iter());
                ledger.retain(|service| fleet.services.contains_key(service));
                let mut due = due::due(fleet, view, ledger, now);
                due.commands.extend(continuity.due(fleet, limits(node), now));
                due
            })
        })
    });
    let mut due = due.unwrap_or_default();
    measure_again(node, view, &mut due);
    for (service, region, missing) in &due.missing {
        debug!(%service, %region, missing, "not proven closed yet");
    }
    due
}

/// Measures the loss again, so that no region counts as closed on the basis of an old measurement.
fn measure_again(node: &Node, view: &engine::View, due: &mut Due) {
    let services = node.replica.with_fleet(|fleet| last_look::services(fleet, due));
    if services.is_empty() {
        return;
    }
    let evidence = Snapshot::take(node, view.led_since).evidence(node, &services);
    node.replica.with_fleet(|fleet| last_look::check(fleet, &evidence, due));
}

fn announce_ended(node: &Node) {
    let ended = node.replica.with_fleet(ended);
    if ended.is_empty() {
        return;
    }
    for session in node.sessions.live() {
        for (service, wanted) in session.mark_announced(&ended) {
            info!(agent = %session.agent, %service, %wanted, "notified an agent that write rights of older generations have ended");
            session.send(Message::Revoked(v1::Revoked { service: service.to_string(), wanted: wanted.0 }));
        }
    }
}

fn ended(fleet: &Fleet) -> BTreeSet<(ServiceId, Generation)> {
    let endings = fleet.services.iter().flat_map(|(id, service)| {
        service.authority.values().filter_map(move |authority| match authority.state {
            AuthorityState::Ending { wanted } => Some((id.clone(), wanted)),
            AuthorityState::Granted
            | AuthorityState::Closed { .. }
            | AuthorityState::ClosedByConsent { .. }
            | AuthorityState::Proven { .. } => None,
        })
    });
    endings.collect()
}

/// Commits the agent's address for promises, if it has changed.
pub async fn note_address(node: &Arc<Node>, agent: &AgentId, address: Option<String>) {
    let known = node.replica.with_fleet(|fleet| fleet.agents.get(agent).map(|record| record.address.clone()));
    if known.is_none_or(|known| known == address) {
        return;
    }
    let command = Command::NoteAddress { agent: agent.clone(), address };
    // A failure does not end the session; the agent's next session tries again.
    if let Err(error) = node.replica.propose(command).await {
        info!(%agent, %error, "the agent's address for promises is not committed");
    }
}
