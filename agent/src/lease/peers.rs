//! Gives promises to agents of other regions.

use std::sync::Arc;
use std::time::Duration;

use mesh_core::auth::AccessRole;
use mesh_core::lease::PromiseRequest;
use mesh_core::model::ids::{Generation, RegionId, ServiceId};
use mesh_proto::v1;
use mesh_proto::v1::agent_peer_server::{AgentPeer, AgentPeerServer};
use mesh_runtime::identity;
use tonic::{Request, Response, Status};

use super::Leases;

/// Longest promise: that of the longest lease that a manifest may declare.
const DURATION_MAX: Duration = Duration::from_secs(60);

pub struct PromiseService {
    leases: Arc<Leases>,
    region: RegionId,
}

pub fn service(leases: Arc<Leases>, region: RegionId) -> AgentPeerServer<PromiseService> {
    AgentPeerServer::new(PromiseService { leases, region })
}

#[tonic::async_trait]
impl AgentPeer for PromiseService {
    async fn promise(&self, request: Request<v1::PromiseRequest>) -> Result<Response<v1::PromiseReply>, Status> {
        let caller = identity::caller(&request)?;
        if caller.role != AccessRole::Agent {
            return Err(Status::permission_denied(format!(
                "only agents may request promises, and {caller} is not an agent"
            )));
        }
        if caller.region == self.region {
            return Err(Status::permission_denied("promises are given only to agents of other regions"));
        }
        let message = request.into_inner();
        let service = ServiceId::new(message.service).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let length = Duration::from_millis(message.length_ms);
        if length > DURATION_MAX {
            return Err(Status::invalid_argument(format!("a promise lasts at most {DURATION_MAX:?}")));
        }
        let promise_request =
            PromiseRequest { generation: Generation(message.generation), length, round: message.round };
        let result = self.leases.promise(&service, &caller.region, &promise_request).await;
        let result = result.map_err(|error| Status::unavailable(format!("the promise cannot be given: {error}")))?;
        let refused = result.err().map(|refused| refused.to_string());
        tracing::debug!(%service, asker = %caller.name, generation = message.generation, ?refused, "promise requested");
        Ok(Response::new(v1::PromiseReply { refused }))
    }
}
