//! The emergency RPCs that people and other agents call on this agent.

use std::sync::Arc;

use mesh_core::agent::emergency::{self, Order};
use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::model::time::duration_millis;
use mesh_core::plan::job::Job;
use mesh_core::state::run::Outcome;
use mesh_proto::v1;
use mesh_proto::v1::emergency_server::{Emergency as Rpc, EmergencyServer};
use mesh_runtime::identity;
use tonic::{Request, Response, Status};

use super::conduct::Conductor;
use super::{Emergency, refusal};
use crate::executor::Offered;
use crate::journal::IntentId;

pub struct Served(Arc<Emergency>);

pub fn service(emergency: Arc<Emergency>) -> EmergencyServer<Served> {
    EmergencyServer::new(Served(emergency))
}

#[tonic::async_trait]
impl Rpc for Served {
    async fn look(
        &self,
        request: Request<v1::EmergencyLookRequest>,
    ) -> Result<Response<v1::EmergencyLookResponse>, Status> {
        let service = ServiceId::new(request.into_inner().service);
        let service = service.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let known = self.0.known_of(&service)?;
        Ok(Response::new(v1::EmergencyLookResponse {
            agent: self.0.agent.to_string(),
            region: self.0.region.to_string(),
            known: Some(v1::WatchedService {
                manifest: Some((&known.manifest).into()),
                active: known.active.to_string(),
                version: known.version,
                generation: known.generation.0,
                moving_to: known.moving_to.as_ref().map(RegionId::to_string),
            }),
            peers: self
                .0
                .known
                .list()
                .peers
                .iter()
                .filter(|peer| peer.agent != self.0.agent.as_str())
                .cloned()
                .collect(),
            silent_ms: duration_millis(self.0.gate.silent_for()),
        }))
    }

    async fn run(
        &self,
        request: Request<v1::EmergencyRunRequest>,
    ) -> Result<Response<v1::EmergencyRunResponse>, Status> {
        let caller = identity::caller(&request)?;
        let asked = request.into_inner();
        let signed = self.0.verify(asked.order.unwrap_or_default())?;
        let (plan, run) = (&signed.order.plan, signed.order.run().map_err(|refused| refusal(&refused))?);
        if plan.to != self.0.region {
            return Err(Status::failed_precondition(format!(
                "agent {} is in {}: give the order to an agent of {}",
                self.0.agent, self.0.region, plan.to
            )));
        }
        // Two people may submit the order at once. The second request attaches to the run that the first has started.
        let _beginning = self.0.beginning.lock().await;
        if let Some(shown) = self.0.in_hand(&plan.service, &run, asked.again)? {
            return Ok(Response::new(shown));
        }
        let begun = self.0.has_begun(&signed.order);
        if let Some(why) = self.0.hears_leader(begun) {
            return Err(Status::failed_precondition(why));
        }
        let known = self.0.known_of(&plan.service)?;
        emergency::check(&known, &signed.order, begun, self.0.now()).map_err(|refused| refusal(&refused))?;
        tracing::warn!(%run, by = %caller.name, "this agent received an order signed by two people");
        let service = plan.service.clone();
        let conductor = Conductor::begin(&self.0, signed).await?;
        let shown = conductor.shown();
        self.0.lock().conductors.insert(service, conductor);
        Ok(Response::new(shown))
    }

    async fn join(
        &self,
        request: Request<v1::EmergencyJoinRequest>,
    ) -> Result<Response<v1::EmergencyJoinResponse>, Status> {
        let asked = request.into_inner();
        let refused = |why: String| Ok(Response::new(v1::EmergencyJoinResponse { refused: Some(why) }));
        let signed = match self.0.verify(asked.order.unwrap_or_default()) {
            // The conducting agent may have missed the revocation of a key.
            Err(status) if asked.only_asked && !self.0.keys().is_empty() => {
                return refused(format!("by the keys that it knows, the order is not valid: {}", status.message()));
            }
            verified => verified?,
        };
        let (plan, begun) = (&signed.order.plan, self.0.has_begun(&signed.order));
        let current = match self.0.known_of(&plan.service) {
            Ok(known) if !asked.granted => emergency::check_current(&known, plan, begun).and_then(|()| {
                emergency::check_own_region(&known.manifest, &signed.order, &self.0.region, &self.0.board.present())
            }),
            // Once the target writes, ending the older rights is the safe answer.
            Ok(_) | Err(_) => emergency::check_generation(self.0.leases.newest(&plan.service).0, plan, begun),
        };
        if let Err(why) = current {
            return refused(format!("it refuses the order: {why}"));
        }
        match self.0.hears_leader(begun) {
            // This agent has not looked for a leader yet. The caller retries.
            Some(why) if !self.0.gate.was_led() => return Err(Status::unavailable(why)),
            Some(why) => return refused(why),
            None => {}
        }
        if !asked.only_asked {
            self.0.join(&signed.order, &signed.approvals, asked.granted).await?;
        }
        Ok(Response::new(v1::EmergencyJoinResponse { refused: None }))
    }

    async fn carry(
        &self,
        request: Request<v1::EmergencyCarryRequest>,
    ) -> Result<Response<v1::EmergencyCarryResponse>, Status> {
        let asked = request.into_inner();
        let signed = self.0.verify(asked.order.unwrap_or_default())?;
        let job = asked.job.ok_or_else(|| Status::invalid_argument("the request names no step"))?;
        let job = Job::try_from(job).map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.0.check_step(&signed.order, &job)?;
        if !self.0.has_begun(&signed.order) || !self.0.gate.order(&job.run) {
            return Err(Status::failed_precondition(format!("agent {} takes no part in {}", self.0.agent, job.run)));
        }
        let intent = IntentId::from(&job);
        let outcome = match self.0.executor.offer(job) {
            Offered::Taken | Offered::Known | Offered::Settled => None,
            Offered::Finished(report) | Offered::Refused(report) => Some(report.outcome),
        };
        Ok(Response::new(v1::EmergencyCarryResponse {
            outcome: outcome.as_ref().map(<v1::Outcome as From<&Outcome>>::from),
            stall: self.0.stalled(&intent),
        }))
    }
}

impl Emergency {
    /// The status of the order, if this agent is conducting it. `again`: a person has just submitted it.
    fn in_hand(
        &self,
        service: &ServiceId,
        run: &RunId,
        again: bool,
    ) -> Result<Option<v1::EmergencyRunResponse>, Status> {
        let state = self.lock();
        let Some(conductor) = state.conductors.get(service) else { return Ok(None) };
        match (conductor.run == *run, conductor.has_ended()) {
            (true, true) if again => Ok(None),
            (true, ended) => {
                if again && !ended {
                    conductor.try_again();
                }
                Ok(Some(conductor.shown()))
            }
            (false, true) => Ok(None),
            (false, false) => Err(Status::failed_precondition(format!(
                "agent {} carries out {} already: give that order again",
                self.agent, conductor.run
            ))),
        }
    }

    /// Accepts only a step that two people have signed and that belongs to this region.
    fn check_step(&self, order: &Order, job: &Job) -> Result<(), Status> {
        let run = order.run().map_err(|refused| refusal(&refused))?;
        let step = order.plan.step(&job.step);
        let region: &RegionId = &self.region;
        let is_signed = step.is_some_and(|step| step.action == job.action && step.region == *region)
            && job.region == *region
            && job.run == run
            && job.service == order.plan.service
            && job.token.generation == order.plan.generation;
        match is_signed {
            true => Ok(()),
            false => Err(Status::permission_denied(format!("{} of {} is not what was signed", job.step, job.run))),
        }
    }

    fn stalled(&self, intent: &IntentId) -> Option<v1::StalledIntent> {
        let (_, stalled) = self.executor.stalls().into_iter().find(|(known, _)| known == intent)?;
        Some(v1::StalledIntent {
            service: intent.service.to_string(),
            intent: intent.seq.0,
            kind: v1::StallKind::from(stalled.kind).into(),
            reason: stalled.reason,
            for_ms: duration_millis(stalled.lasted),
        })
    }
}
