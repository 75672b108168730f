//! Names that agents answer themselves. No call is made: the committed intent changes what each agent answers, and the
//! step is done when every reachable name server of the zone shows it.
//!
//! `TXT _mesh.NAME` contains a fingerprint of the records, since weighted answers do not reveal the weights in effect.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::health::signal::DnsDrift;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::{Routing, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{Job, ResourceObservation, WARNINGS};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::config::validate::NAME_SERVERS_MAX;
use mesh_provider_api::records::{fingerprint, token_name};
use mesh_providers::aws::error::ReadError;
use mesh_providers::diagnostics::{DiagnosticContext, preflight};
use mesh_providers::dns;
use mesh_providers::kind::{ProviderContext, ResourceProvider};
use serde_json::json;

/// The answers of a zone's name servers for one name.
struct ServerAnswers {
    fingerprints: BTreeMap<String, Option<String>>,
    unreachable: Vec<String>,
}

/// By the zone's name: its name servers, each with the address at which its agent answers.
pub(crate) struct MeshDnsProvider(BTreeMap<String, BTreeMap<String, SocketAddr>>);

#[async_trait]
impl ResourceProvider for MeshDnsProvider {
    type Resource = TrafficRecord;
    type Step = DnsStep;

    const CALLS_AWS: bool = false;

    async fn new(context: &ProviderContext) -> Self {
        Self(context.config.name_servers.clone())
    }

    async fn observe(&self, job: &Job, _: &Self::Step, _: Option<&str>) -> Result<ResourceObservation, ReadError> {
        Ok(self.observe_step(job).await)
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        let mut diagnostics = Vec::new();
        for traffic in &request.manifest.traffic {
            if traffic.routing == Routing::MeshDns {
                let subject = format!("{} dns {}", context.region, traffic.record);
                let check = DnsStep::MeshDnsCheck {
                    zone: traffic.zone_id.clone(),
                    record: traffic.record.clone(),
                    sets: Vec::new(),
                };
                diagnostics.extend(
                    preflight::run(context, request, &subject, Action::Resource(ResourceStep::Dns(check))).await.0,
                );
            }
        }
        diagnostics
    }

    async fn drift(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<DnsDrift>, ReadError> {
        self.detect_drift(traffic, active).await.map_err(ReadError::Unreadable)
    }
}

impl MeshDnsProvider {
    async fn observe_step(&self, job: &Job) -> ResourceObservation {
        let Action::Resource(ResourceStep::Dns(
            DnsStep::MeshDnsCheck { zone, record, sets } | DnsStep::MeshDnsAnswer { zone, record, sets },
        )) = &job.action
        else {
            return ResourceObservation::blocked(format!("{} is not a mesh-dns step", job.action.name()));
        };
        let expected = job.action.mutates().then(|| fingerprint(sets));
        let ServerAnswers { fingerprints, unreachable } = match self.query(zone, record).await {
            Ok(served) => served,
            Err(reason) => return ResourceObservation::blocked(reason),
        };
        if fingerprints.is_empty() {
            return ResourceObservation::Unreadable { reason: unreachable.join("; ") };
        }
        let differs = |served: &Option<String>| match &expected {
            Some(expected) => served.as_ref() != Some(expected),
            None => served.is_none(),
        };
        if let Some((server, _)) = fingerprints.iter().find(|(_, served)| differs(served)) {
            return ResourceObservation::Pending {
                note: format!(
                    "name server {server} does not answer {record} as committed yet; if this persists, its agent \
                     has no contact with a leader: block its port 53, so that resolvers query the other name \
                     servers"
                ),
            };
        }
        let impact = match expected {
            Some(_) => "if clients still reach it, it may route them to the old region: block its port 53",
            None => "clients wait for it before they query another name server",
        };
        let warnings = unreachable.iter().map(|failure| Problem::new(format!("name server {failure}"), impact));
        let answered_by: Vec<&String> = fingerprints.keys().collect();
        let read_back = json!({ "answered_by": answered_by, WARNINGS: warnings.collect::<Vec<_>>() });
        ResourceObservation::Satisfied { read_back: read_back.to_string() }
    }

    pub(crate) async fn detect_drift(
        &self,
        traffic: &TrafficRecord,
        active: &RegionId,
    ) -> Result<Option<DnsDrift>, String> {
        let expected = traffic.active.get(active).map(|sets| fingerprint(sets));
        let ServerAnswers { fingerprints, unreachable } =
            self.query(&traffic.zone_id, &traffic.record).await.map_err(|problem| problem.to_string())?;
        if fingerprints.is_empty() {
            return Err(unreachable.join("; "));
        }
        let other = fingerprints.iter().find(|(_, served)| **served != expected);
        Ok(other
            .map(|(server, _)| format!("{server} does not answer {} as committed for {active}", traffic.record).into()))
    }

    async fn query(&self, zone: &str, record: &str) -> Result<ServerAnswers, Problem> {
        let Some(servers) = self.0.get(zone) else {
            return Err(Problem::new(
                format!("this agent's configuration has no name servers for zone {zone}"),
                format!("add [name_server.zones.\"{zone}\"], and restart it"),
            ));
        };
        let name = &token_name(record);
        let queries = join_all(
            servers
                .iter()
                .take(NAME_SERVERS_MAX)
                .map(|(server, address)| async move { (server, dns::txt(*address, name).await) }),
        );
        let mut served = ServerAnswers { fingerprints: BTreeMap::new(), unreachable: Vec::new() };
        for (server, answer) in queries.await {
            match answer {
                Ok(values) => drop(served.fingerprints.insert(server.clone(), values.into_iter().next())),
                Err(reason) => served.unreachable.push(format!("{server} does not answer: {reason}")),
            }
        }
        Ok(served)
    }
}
