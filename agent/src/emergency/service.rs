//! The emergency RPCs that people and other agents call on this agent.

use std::sync::Arc;

use mesh_core::agent::emergency::{self, EmergencyOrder};
use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::model::time::duration_millis;
use mesh_core::plan::job::Job;
use mesh_core::state::run::Outcome;
use mesh_proto::v1;
use mesh_proto::v1::emergency_server::{Emergency as Rpc, EmergencyServer};
use mesh_runtime::identity;
use tonic::{Request, Response, Status};

use super::runner::OrderHandle;
use super::{Emergency, refusal};
use crate::executor::OfferResult;
use crate::journal::IntentId;

pub struct EmergencyService(Arc<Emergency>);

pub fn service(emergency: Arc<Emergency>) -> EmergencyServer<EmergencyService> {
    EmergencyServer::new(EmergencyService(emergency))
}

#[tonic::async_trait]
impl Rpc for EmergencyService {
    async fn inspect(
        &self,
        request: Request<v1::EmergencyInspectRequest>,
    ) -> Result<Response<v1::EmergencyInspectResponse>, Status> {
        let service = ServiceId::new(request.into_inner().service);
        let service = service.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let snapshot = self.0.service_snapshot(&service)?;
        Ok(Response::new(v1::EmergencyInspectResponse {
            agent: self.0.agent.to_string(),
            region: self.0.region.to_string(),
            service_state: Some(v1::WatchedService {
                manifest: Some((&snapshot.manifest).into()),
                active: snapshot.active.to_string(),
                version: snapshot.version,
                generation: snapshot.generation.0,
                moving_to: snapshot.moving_to.as_ref().map(RegionId::to_string),
                second_writer: snapshot.second_writer.as_ref().map(RegionId::to_string),
            }),
            peers: self
                .0
                .watchlist_store
                .list()
                .peers
                .iter()
                .filter(|peer| peer.agent != self.0.agent.as_str())
                .cloned()
                .collect(),
            silent_ms: duration_millis(self.0.gate.time_since_leader_contact()),
        }))
    }

    async fn run(
        &self,
        request: Request<v1::EmergencyRunRequest>,
    ) -> Result<Response<v1::EmergencyRunResponse>, Status> {
        let caller = identity::caller(&request)?;
        let message = request.into_inner();
        let signed = self.0.verify(message.order.unwrap_or_default())?;
        let (plan, run) = (&signed.order.plan, signed.order.run().map_err(|refused| refusal(&refused))?);
        if plan.to != self.0.region {
            return Err(Status::failed_precondition(format!(
                "agent {} is in {}: submit the order to an agent of {}",
                self.0.agent, self.0.region, plan.to
            )));
        }
        // Two people may submit the order at once. The second request attaches to the run that the first has started.
        let _start_guard = self.0.start_lock.lock().await;
        if let Some(status) = self.0.active_order_status(&plan.service, &run, message.retry)? {
            return Ok(Response::new(status));
        }
        let started = self.0.has_started(&signed.order);
        if let Some(reason) = self.0.leader_contact_reason(started) {
            return Err(Status::failed_precondition(reason));
        }
        let snapshot = self.0.service_snapshot(&plan.service)?;
        emergency::check(&snapshot, &signed.order, started, self.0.now()).map_err(|refused| refusal(&refused))?;
        tracing::warn!(%run, by = %caller.name, "this agent received an order signed by two people");
        let service = plan.service.clone();
        let handle = OrderHandle::start(&self.0, signed).await?;
        let status = handle.status();
        self.0.lock().orders.insert(service, handle);
        Ok(Response::new(status))
    }

    async fn join(
        &self,
        request: Request<v1::EmergencyJoinRequest>,
    ) -> Result<Response<v1::EmergencyJoinResponse>, Status> {
        let message = request.into_inner();
        let refused = |reason: String| Ok(Response::new(v1::EmergencyJoinResponse { refused: Some(reason) }));
        let signed = match self.0.verify(message.order.unwrap_or_default()) {
            // The conducting agent may have missed the revocation of a key.
            Err(status) if message.dry_run && !self.0.keys().is_empty() => {
                return refused(format!(
                    "the order is not valid under this agent's enrolled keys: {}",
                    status.message()
                ));
            }
            verified => verified?,
        };
        let (plan, started) = (&signed.order.plan, self.0.has_started(&signed.order));
        let current = match self.0.service_snapshot(&plan.service) {
            Ok(snapshot) if !message.granted => emergency::check_current(&snapshot, plan, started).and_then(|()| {
                emergency::check_own_region(&snapshot, &signed.order, &self.0.region, &self.0.signal_cache.current())
            }),
            // Once the target writes, ending the older write leases is the safe answer.
            Ok(_) | Err(_) => {
                emergency::check_generation(self.0.leases.latest_generation(&plan.service).0, plan, started)
            }
        };
        if let Err(reason) = current {
            return refused(format!("it refuses the order: {reason}"));
        }
        match self.0.leader_contact_reason(started) {
            // This agent has not tried to reach a leader yet. The caller retries.
            Some(reason) if !self.0.gate.has_seen_leader() => return Err(Status::unavailable(reason)),
            Some(reason) => return refused(reason),
            None => {}
        }
        if !message.dry_run {
            self.0.join(&signed.order, &signed.approvals, message.granted).await?;
        }
        Ok(Response::new(v1::EmergencyJoinResponse { refused: None }))
    }

    async fn execute(
        &self,
        request: Request<v1::EmergencyExecuteRequest>,
    ) -> Result<Response<v1::EmergencyExecuteResponse>, Status> {
        let message = request.into_inner();
        let signed = self.0.verify(message.order.unwrap_or_default())?;
        let job = message.job.ok_or_else(|| Status::invalid_argument("the request names no step"))?;
        let job = Job::try_from(job).map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.0.check_step(&signed.order, &job)?;
        if !self.0.has_started(&signed.order) || !self.0.gate.permit_order(&job.run) {
            return Err(Status::failed_precondition(format!("agent {} has not joined {}", self.0.agent, job.run)));
        }
        let intent = IntentId::from(&job);
        let outcome = match self.0.executor.offer(job) {
            OfferResult::Accepted | OfferResult::InProgress | OfferResult::Acknowledged => None,
            OfferResult::Finished(report) | OfferResult::Refused(report) => Some(report.outcome),
        };
        Ok(Response::new(v1::EmergencyExecuteResponse {
            outcome: outcome.as_ref().map(<v1::Outcome as From<&Outcome>>::from),
            stall: self.0.stall_of(&intent),
        }))
    }
}

impl Emergency {
    /// The status of the order, if this agent is conducting it. `retry`: a person has just submitted it.
    fn active_order_status(
        &self,
        service: &ServiceId,
        run: &RunId,
        retry: bool,
    ) -> Result<Option<v1::EmergencyRunResponse>, Status> {
        let state = self.lock();
        let Some(handle) = state.orders.get(service) else { return Ok(None) };
        match (handle.run == *run, handle.has_ended()) {
            (true, true) if retry => Ok(None),
            (true, ended) => {
                if retry && !ended {
                    handle.request_retry();
                }
                Ok(Some(handle.status()))
            }
            (false, true) => Ok(None),
            (false, false) => Err(Status::failed_precondition(format!(
                "agent {} is already executing {}: submit that order again",
                self.agent, handle.run
            ))),
        }
    }

    /// Accepts only a step that two people have signed and that belongs to this region.
    fn check_step(&self, order: &EmergencyOrder, job: &Job) -> Result<(), Status> {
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
            false => {
                Err(Status::permission_denied(format!("{} of {} does not match the signed plan", job.step, job.run)))
            }
        }
    }

    fn stall_of(&self, intent: &IntentId) -> Option<v1::StalledIntent> {
        let (_, stall) = self.executor.stalls().into_iter().find(|(id, _)| id == intent)?;
        Some(v1::StalledIntent {
            service: intent.service.to_string(),
            intent: intent.seq.0,
            kind: v1::StallKind::from(stall.kind).into(),
            reason: stall.reason,
            for_ms: duration_millis(stall.duration),
        })
    }
}
