//! The other agents that join an order. They stop older generations from writing, and those of the old region fence it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::controller::engine::AgentPresence;
use mesh_core::model::ids::{AgentId, IntentSeq, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::Job;
use mesh_core::state::run::{Outcome, Stall, StallKind};
use mesh_proto::v1;
use mesh_proto::v1::emergency_client::EmergencyClient;
use mesh_runtime::grpc;
use mesh_runtime::tls::Identities;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::Channel;

use crate::clock::Clock;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The most requests in flight: one to each agent, and one for each of its steps.
const IN_FLIGHT_MAX: usize = 128;

pub struct EmergencyPeers {
    clock: Arc<dyn Clock>,
    order: v1::EmergencyOrder,
    peers: BTreeMap<AgentId, Peer>,
    requests: JoinSet<()>,
    responses: Arc<Mutex<PeerResponses>>,
}

struct Peer {
    region: RegionId,
    channel: Channel,
}

#[derive(Default)]
struct PeerResponses {
    /// Requests in flight.
    in_flight: BTreeSet<(AgentId, Option<IntentSeq>)>,
    last_seen: BTreeMap<AgentId, Timestamp>,
    /// Why an agent rejected the order: it can reach a leader, or has newer state.
    refusal: Option<(AgentId, String)>,
    outcomes: BTreeMap<IntentSeq, Outcome>,
    stalls: BTreeMap<AgentId, BTreeMap<(ServiceId, IntentSeq), Stall>>,
}

impl EmergencyPeers {
    pub fn new(
        clock: Arc<dyn Clock>,
        identities: &Arc<Identities>,
        order: v1::EmergencyOrder,
        agents: &[v1::PeerAgent],
        own: &AgentId,
    ) -> Self {
        let peer = |peer: &v1::PeerAgent| {
            let agent = AgentId::new(peer.agent.as_str()).ok().filter(|agent| agent != own)?;
            let region = RegionId::new(peer.region.as_str()).ok()?;
            let channel = grpc::connect_to_agent(&peer.address, identities, &agent).ok()?;
            Some((agent, Peer { region, channel }))
        };
        let peers = agents.iter().filter_map(peer).collect();
        Self { clock, order, peers, requests: JoinSet::new(), responses: Arc::default() }
    }

    /// The agents that have answered since the order began, and those that have not.
    pub fn partition_by_response(&self) -> (Vec<String>, Vec<String>) {
        let responses = lock(&self.responses);
        let (joined, unresponsive): (Vec<_>, Vec<_>) =
            self.peers.keys().partition(|agent| responses.last_seen.contains_key(*agent));
        let text = |agents: Vec<&AgentId>| agents.into_iter().map(AgentId::to_string).collect();
        (text(joined), text(unresponsive))
    }

    /// The engine's view of the agents outside `own`. In that region, this agent does the work itself.
    pub fn presence(&self, own: &RegionId) -> BTreeMap<AgentId, AgentPresence> {
        let responses = lock(&self.responses);
        let others = self.peers.iter().filter(|(_, peer)| peer.region != *own);
        others
            .filter_map(|(agent, peer)| {
                let last_seen = *responses.last_seen.get(agent)?;
                Some((agent.clone(), AgentPresence { region: peer.region.clone(), last_seen, load: 0 }))
            })
            .collect()
    }

    pub fn refusal(&self) -> Option<(AgentId, String)> {
        lock(&self.responses).refusal.clone()
    }

    pub fn take_outcomes(&self) -> BTreeMap<IntentSeq, Outcome> {
        std::mem::take(&mut lock(&self.responses).outcomes)
    }

    pub fn stalls(&self) -> BTreeMap<AgentId, BTreeMap<(ServiceId, IntentSeq), Stall>> {
        lock(&self.responses).stalls.clone()
    }

    /// Asks every agent whether it would take part.
    pub fn preflight(&mut self) {
        self.send_to_all(&v1::EmergencyJoinRequest { dry_run: true, ..Default::default() });
    }

    /// Sends the order to every agent, including those that did not answer before.
    pub fn join(&mut self, granted: bool) {
        self.send_to_all(&v1::EmergencyJoinRequest { granted, ..Default::default() });
    }

    fn send_to_all(&mut self, request: &v1::EmergencyJoinRequest) {
        while self.requests.try_join_next().is_some() {}
        for (agent, peer) in &self.peers {
            if self.requests.len() >= IN_FLIGHT_MAX || !lock(&self.responses).in_flight.insert((agent.clone(), None)) {
                continue;
            }
            let request = v1::EmergencyJoinRequest { order: Some(self.order.clone()), ..request.clone() };
            let (mut client, agent) = (EmergencyClient::new(peer.channel.clone()), agent.clone());
            let (responses, clock) = (Arc::clone(&self.responses), Arc::clone(&self.clock));
            self.requests.spawn(async move {
                let response = timeout(RESPONSE_TIMEOUT, client.join(request)).await;
                let mut responses = lock(&responses);
                responses.in_flight.remove(&(agent.clone(), None));
                match response {
                    Ok(Ok(response)) => match response.into_inner().refused {
                        None => {
                            responses.last_seen.insert(agent, clock.stamp().unix());
                        }
                        Some(reason) => responses.refusal = Some((agent, reason)),
                    },
                    Ok(Err(status)) => {
                        tracing::info!(%agent, reason = status.message(), "an agent rejected the emergency order")
                    }
                    Err(_) => tracing::debug!(%agent, "an agent does not answer"),
                }
            });
        }
    }

    /// Asks the agent to execute a step, and to report its status.
    pub fn execute(&mut self, agent: &AgentId, job: &Job) {
        let seq = job.token.intent;
        let Some(peer) = self.peers.get(agent).filter(|_| self.requests.len() < IN_FLIGHT_MAX) else { return };
        if !lock(&self.responses).in_flight.insert((agent.clone(), Some(seq))) {
            return;
        }
        let request = v1::EmergencyExecuteRequest { order: Some(self.order.clone()), job: Some(job.into()) };
        let (mut client, agent, service) =
            (EmergencyClient::new(peer.channel.clone()), agent.clone(), job.service.clone());
        let (responses, clock) = (Arc::clone(&self.responses), Arc::clone(&self.clock));
        self.requests.spawn(async move {
            let response = timeout(RESPONSE_TIMEOUT, client.execute(request)).await;
            let now = clock.stamp().unix();
            let mut responses = lock(&responses);
            responses.in_flight.remove(&(agent.clone(), Some(seq)));
            let Ok(Ok(response)) = response else { return };
            let response = response.into_inner();
            responses.last_seen.insert(agent.clone(), now);
            if let Some(outcome) = response.outcome.and_then(|outcome| Outcome::try_from(outcome).ok()) {
                responses.outcomes.insert(seq, outcome);
            }
            let stalls = responses.stalls.entry(agent).or_default();
            match response.stall.and_then(|stall| read_stall(stall, now)) {
                Some(stall) => stalls.insert((service, seq), stall),
                None => stalls.remove(&(service, seq)),
            };
        });
    }
}

fn read_stall(stall: v1::StalledIntent, now: Timestamp) -> Option<Stall> {
    let kind = StallKind::try_from(v1::StallKind::try_from(stall.kind).ok()?).ok()?;
    Some(Stall { kind, reason: stall.reason, since: now.minus(Duration::from_millis(stall.for_ms)) })
}

fn lock(responses: &Mutex<PeerResponses>) -> MutexGuard<'_, PeerResponses> {
    responses.lock().unwrap_or_else(PoisonError::into_inner)
}
