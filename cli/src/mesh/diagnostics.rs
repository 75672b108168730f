//! Discovery and diagnostics requests, which agents execute.

use std::time::Duration;

use mesh_core::diagnostics::DiagnosticResponse;
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_proto::v1;
use mesh_runtime::client::CallLimits;
use v1::agent_diagnostics::Result as WireResult;
use v1::diagnose_request::Scope;

use super::Mesh;
use crate::failure::Failure;

/// An agent may search for up to 40 s, and its leader waits a little longer.
const DIAGNOSTICS_LIMITS: CallLimits = CallLimits { per_try: Duration::from_secs(60), total: Duration::from_secs(90) };
/// Short, because a person waits for this as part of another command.
const MEASURE_LIMITS: CallLimits = CallLimits { per_try: Duration::from_secs(15), total: Duration::from_secs(20) };

/// What one agent answered, or why there is no answer.
pub struct AgentResponse {
    pub region: String,
    /// Empty if the region has no reachable agent.
    pub agent: String,
    pub result: Result<DiagnosticResponse, String>,
}

impl Mesh {
    /// Discovers the resources in these regions, or in all regions with an agent if `regions` is empty.
    pub async fn discover(&self, regions: &[RegionId], service: &ServiceId) -> Result<Vec<AgentResponse>, Failure> {
        let regions = regions.iter().map(RegionId::to_string).collect();
        self.query_agents(Scope::Discover(v1::DiscoveryScope { regions, service: service.to_string() })).await
    }

    /// Checks whether this stored service could fail over now.
    pub async fn diagnose(&self, service: &ServiceId) -> Result<Vec<AgentResponse>, Failure> {
        self.query_agents(Scope::Service(service.to_string())).await
    }

    /// Checks whether a service with this manifest could fail over now.
    pub async fn diagnose_draft(&self, manifest: &Manifest) -> Result<Vec<AgentResponse>, Failure> {
        self.query_agents(Scope::Draft(manifest.into())).await
    }

    /// Which part of its requests does each destination of a stored service get?
    pub async fn measure_traffic(&self, service: &ServiceId) -> Result<Vec<AgentResponse>, Failure> {
        self.query_agents_with_limits(MEASURE_LIMITS, Scope::Traffic(service.to_string())).await
    }

    async fn query_agents(&self, scope: Scope) -> Result<Vec<AgentResponse>, Failure> {
        self.query_agents_with_limits(DIAGNOSTICS_LIMITS, scope).await
    }

    async fn query_agents_with_limits(&self, limits: CallLimits, scope: Scope) -> Result<Vec<AgentResponse>, Failure> {
        let request = v1::DiagnoseRequest { scope: Some(scope) };
        let slow = self.with_limits(limits);
        let response = slow.call(|mut client| {
            let request = request.clone();
            async move { client.diagnose(request).await }
        });
        Ok(response.await?.agents.into_iter().map(decode_response).collect())
    }
}

fn decode_response(wire: v1::AgentDiagnostics) -> AgentResponse {
    let result = match wire.result {
        Some(WireResult::Completed(response)) => {
            DiagnosticResponse::try_from(response).map_err(|error| format!("the answer cannot be read: {error}"))
        }
        Some(WireResult::Failed(reason)) => Err(reason),
        None => Err("there was no answer".to_owned()),
    };
    AgentResponse { region: wire.region, agent: wire.agent, result }
}
