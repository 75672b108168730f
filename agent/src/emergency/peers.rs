//! The other agents that take part in an order. They stop older generations from writing, and those of the old region
//! close it.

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

const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The most requests in flight: one to each agent, and one for each of its steps.
const ASKED_MAX: usize = 128;

pub struct Peers {
    clock: Arc<dyn Clock>,
    order: v1::EmergencyOrder,
    peers: BTreeMap<AgentId, Peer>,
    asked: JoinSet<()>,
    heard: Arc<Mutex<Heard>>,
}

struct Peer {
    region: RegionId,
    channel: Channel,
}

#[derive(Default)]
struct Heard {
    /// Requests that are out.
    out: BTreeSet<(AgentId, Option<IntentSeq>)>,
    last: BTreeMap<AgentId, Timestamp>,
    /// Why an agent takes no part: it hears a leader, or knows something newer.
    refused: Option<(AgentId, String)>,
    outcomes: BTreeMap<IntentSeq, Outcome>,
    stalls: BTreeMap<AgentId, BTreeMap<(ServiceId, IntentSeq), Stall>>,
}

impl Peers {
    pub fn new(
        clock: Arc<dyn Clock>,
        identities: &Arc<Identities>,
        order: v1::EmergencyOrder,
        known: &[v1::PeerAgent],
        own: &AgentId,
    ) -> Self {
        let peer = |peer: &v1::PeerAgent| {
            let agent = AgentId::new(peer.agent.as_str()).ok().filter(|agent| agent != own)?;
            let region = RegionId::new(peer.region.as_str()).ok()?;
            let channel = grpc::connect_to_agent(&peer.address, identities, &agent).ok()?;
            Some((agent, Peer { region, channel }))
        };
        let peers = known.iter().filter_map(peer).collect();
        Self { clock, order, peers, asked: JoinSet::new(), heard: Arc::default() }
    }

    /// The agents that have answered since the order began, and those that have not.
    pub fn names(&self) -> (Vec<String>, Vec<String>) {
        let heard = lock(&self.heard);
        let (joined, silent): (Vec<_>, Vec<_>) = self.peers.keys().partition(|agent| heard.last.contains_key(*agent));
        let text = |agents: Vec<&AgentId>| agents.into_iter().map(AgentId::to_string).collect();
        (text(joined), text(silent))
    }

    /// The engine's view of the agents outside `own`. In that region, this agent does the work itself.
    pub fn presence(&self, own: &RegionId) -> BTreeMap<AgentId, AgentPresence> {
        let heard = lock(&self.heard);
        let others = self.peers.iter().filter(|(_, peer)| peer.region != *own);
        others
            .filter_map(|(agent, peer)| {
                let last_heard = *heard.last.get(agent)?;
                Some((agent.clone(), AgentPresence { region: peer.region.clone(), last_heard, load: 0 }))
            })
            .collect()
    }

    pub fn refused(&self) -> Option<(AgentId, String)> {
        lock(&self.heard).refused.clone()
    }

    pub fn take_outcomes(&self) -> BTreeMap<IntentSeq, Outcome> {
        std::mem::take(&mut lock(&self.heard).outcomes)
    }

    pub fn stalls(&self) -> BTreeMap<AgentId, BTreeMap<(ServiceId, IntentSeq), Stall>> {
        lock(&self.heard).stalls.clone()
    }

    /// Asks every agent whether it would take part.
    pub fn ask(&mut self) {
        self.send_to_all(&v1::EmergencyJoinRequest { only_asked: true, ..Default::default() });
    }

    /// Sends the order to every agent, including those that did not answer before.
    pub fn join(&mut self, granted: bool) {
        self.send_to_all(&v1::EmergencyJoinRequest { granted, ..Default::default() });
    }

    fn send_to_all(&mut self, request: &v1::EmergencyJoinRequest) {
        while self.asked.try_join_next().is_some() {}
        for (agent, peer) in &self.peers {
            if self.asked.len() >= ASKED_MAX || !lock(&self.heard).out.insert((agent.clone(), None)) {
                continue;
            }
            let request = v1::EmergencyJoinRequest { order: Some(self.order.clone()), ..request.clone() };
            let (mut client, agent) = (EmergencyClient::new(peer.channel.clone()), agent.clone());
            let (heard, clock) = (Arc::clone(&self.heard), Arc::clone(&self.clock));
            self.asked.spawn(async move {
                let answer = timeout(ANSWER_WITHIN, client.join(request)).await;
                let mut heard = lock(&heard);
                heard.out.remove(&(agent.clone(), None));
                match answer {
                    Ok(Ok(answer)) => match answer.into_inner().refused {
                        None => {
                            heard.last.insert(agent, clock.stamp().unix());
                        }
                        Some(why) => heard.refused = Some((agent, why)),
                    },
                    Ok(Err(status)) => {
                        tracing::info!(%agent, reason = status.message(), "an agent takes no part in the order")
                    }
                    Err(_) => tracing::debug!(%agent, "an agent does not answer"),
                }
            });
        }
    }

    /// Asks the agent to carry out a step, and to report its status.
    pub fn carry(&mut self, agent: &AgentId, job: &Job) {
        let seq = job.token.intent;
        let Some(peer) = self.peers.get(agent).filter(|_| self.asked.len() < ASKED_MAX) else { return };
        if !lock(&self.heard).out.insert((agent.clone(), Some(seq))) {
            return;
        }
        let request = v1::EmergencyCarryRequest { order: Some(self.order.clone()), job: Some(job.into()) };
        let (mut client, agent, service) =
            (EmergencyClient::new(peer.channel.clone()), agent.clone(), job.service.clone());
        let (heard, clock) = (Arc::clone(&self.heard), Arc::clone(&self.clock));
        self.asked.spawn(async move {
            let answer = timeout(ANSWER_WITHIN, client.carry(request)).await;
            let now = clock.stamp().unix();
            let mut heard = lock(&heard);
            heard.out.remove(&(agent.clone(), Some(seq)));
            let Ok(Ok(answer)) = answer else { return };
            let answer = answer.into_inner();
            heard.last.insert(agent.clone(), now);
            if let Some(outcome) = answer.outcome.and_then(|outcome| Outcome::try_from(outcome).ok()) {
                heard.outcomes.insert(seq, outcome);
            }
            let stalls = heard.stalls.entry(agent).or_default();
            match answer.stall.and_then(|stall| read_stall(stall, now)) {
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

fn lock(heard: &Mutex<Heard>) -> MutexGuard<'_, Heard> {
    heard.lock().unwrap_or_else(PoisonError::into_inner)
}
