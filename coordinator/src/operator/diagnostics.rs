//! `Diagnose`: has agents inspect their regions, read-only, and returns their responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use mesh_core::auth::{AccessRole, Identity, is_allowed};
use mesh_core::diagnostics::shares::MeasureParams;
use mesh_core::diagnostics::{DiagnoseParams, DiagnosticRequest, DiagnosticResponse, DiagnosticScope};
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{Generation, RegionId};
use mesh_core::plan::Plan;
use mesh_core::planner::{plan_host_checks, validation};
use mesh_core::state::Service;
use mesh_proto::v1;
use prost::Message;
use tokio::time::{Instant, sleep};
use tonic::Status;
use v1::agent_diagnostics::Result as AgentResult;
use v1::diagnose_request::Scope;
use v1::diagnostics_report::Result as ReportResult;

use super::agent_query::{QueryError, RECONNECT_TIMEOUT, query_agent, wait_for_reconnects};
use super::{host_check, reads};
use crate::node::Node;
use crate::sessions::Session;

/// An agent's diagnostics take at most 40 s; this adds time for the network.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(45);
/// The longest time that a diagnostics request takes. A forwarding coordinator and its client must wait at least this
/// long.
pub const DIAGNOSTICS_TIMEOUT: Duration = Duration::from_secs(50);
/// How often a viewer checks whether the diagnostics request of another viewer has ended.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Agents that are asked in one diagnostics request.
const AGENTS_MAX: usize = 64;
/// If a request names no regions, the answer also reports on regions whose agents were connected within this time.
const RECENT_WINDOW: Duration = Duration::from_secs(600);
/// Answers of this size together fit one message, of 4 MiB, with room.
const RESPONSES_BYTES_MAX: usize = 3 * 1024 * 1024;

struct AgentQuery {
    session: Arc<Session>,
    request: DiagnosticRequest,
}

/// The service that is examined.
struct Subject {
    manifest: Manifest,
    active: RegionId,
    enabled: bool,
    probe: bool,
}

struct QueryPlan {
    queries: Vec<AgentQuery>,
    /// Regions that have no agent to ask.
    unreachable: Vec<RegionId>,
    host_checks: Vec<Plan>,
}

pub async fn diagnose(
    node: &Node,
    caller: &Identity,
    request: v1::DiagnoseRequest,
) -> Result<v1::DiagnoseResponse, Status> {
    let scope = request.scope.ok_or_else(|| Status::invalid_argument("DiagnoseRequest.about: is missing"))?;
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    wait_for_reconnects(node, RECONNECT_TIMEOUT).await;
    let QueryPlan { mut queries, unreachable, host_checks } = match scope {
        Scope::Discover(regions) => discovery_queries(node, regions)?,
        Scope::Service(name) => {
            let id = reads::service_id(&name)?;
            // The watched manifest includes a current shift and changed TTLs, so these are not reported as wrong.
            let stored = node.replica.with_cluster(|cluster| {
                let service = cluster.services.get(&id)?;
                Some((service.effective_manifest(), service.active.clone(), service.enabled))
            });
            let (manifest, active, enabled) = stored.ok_or_else(|| reads::service_not_found(&id))?;
            diagnostic_queries(node, &Subject { manifest, active, enabled, probe: true })
        }
        Scope::Draft(draft) => {
            let manifest = Manifest::try_from(draft).map_err(|error| Status::invalid_argument(error.to_string()))?;
            if let Some(problem) = validation::check(&manifest).first() {
                let text = format!("{}: {} ({})", problem.path, problem.message, problem.hint);
                return Err(Status::invalid_argument(text));
            }
            let (active, enabled) = active_region_and_enabled(node, &manifest)?;
            diagnostic_queries(node, &Subject { manifest, active, enabled, probe: may_probe(caller.role) })
        }
        Scope::Traffic(name) => {
            let id = reads::service_id(&name)?;
            let stored = node.replica.with_cluster(|cluster| {
                let measure = |service: &Service| MeasureParams {
                    manifest: service.manifest.clone(),
                    shares: service.current_shares(),
                };
                cluster.services.get(&id).map(measure)
            });
            traffic_query(node, stored.ok_or_else(|| reads::service_not_found(&id))?)
        }
    };
    queries.truncate(AGENTS_MAX);
    let responses = join_all(queries.into_iter().map(|query| run_query(node, query, caller.role, deadline)));
    let (mut agents, hosts) = join(responses, host_check::diagnose(node, &host_checks)).await;
    agents.extend(hosts);
    agents.extend(unreachable.into_iter().map(|region| v1::AgentDiagnostics {
        result: Some(AgentResult::Failed(format!("no agent of {region} is connected to the leader"))),
        region: region.to_string(),
        agent: String::new(),
    }));
    limit_size(&mut agents);
    Ok(v1::DiagnoseResponse { agents })
}

/// Whether this role may have a draft probed. Agents connect from inside their network to any URL and database that a
/// draft names, so only roles that could apply it may ask.
fn may_probe(role: AccessRole) -> bool {
    is_allowed(role, "/mesh.v1.Operator/ApplyManifest")
}

/// The active region and whether the service is enabled. A stored service may have moved from its primary region.
fn active_region_and_enabled(node: &Node, manifest: &Manifest) -> Result<(RegionId, bool), Status> {
    let stored = node.replica.with_cluster(|cluster| {
        cluster.services.get(&manifest.service).map(|service| (service.active.clone(), service.enabled))
    });
    let existing = stored.filter(|(active, _)| manifest.regions.contains_key(active));
    let new = || manifest.primary().map(|primary| (primary.clone(), false));
    existing.or_else(new).ok_or_else(|| Status::invalid_argument("regions: none is primary"))
}

fn by_region(node: &Node) -> BTreeMap<RegionId, Vec<Arc<Session>>> {
    let mut regions: BTreeMap<RegionId, Vec<Arc<Session>>> = BTreeMap::new();
    for session in node.sessions.live() {
        regions.entry(session.region.clone()).or_default().push(session);
    }
    regions
}

fn discovery_queries(node: &Node, scope: v1::DiscoveryScope) -> Result<QueryPlan, Status> {
    let requested: Result<BTreeSet<RegionId>, _> = scope.regions.into_iter().map(RegionId::new).collect();
    let requested = requested.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let connected = by_region(node);
    let unreachable = match requested.is_empty() {
        true => node.sessions.recently_disconnected_regions(RECENT_WINDOW),
        false => requested.iter().filter(|region| !connected.contains_key(region)).cloned().collect(),
    };
    let selected = connected.iter().filter(|(region, _)| requested.is_empty() || requested.contains(region));
    let queries = selected.zip(0..).filter_map(|((_, sessions), index)| {
        let session = sessions.first().cloned()?;
        Some(AgentQuery {
            session,
            request: DiagnosticRequest::Discover { include_dns: index == 0, service: scope.service.clone() },
        })
    });
    Ok(QueryPlan { queries: queries.collect(), unreachable, host_checks: Vec::new() })
}

/// Every agent of the service's regions examines itself, and one agent per region examines the region. An agent in a
/// standby region also checks the names, because a failover is carried out from there.
fn diagnostic_queries(node: &Node, subject: &Subject) -> QueryPlan {
    let Subject { manifest, active, enabled, probe } = subject;
    let connected = by_region(node);
    let dns_region = connected
        .keys()
        .filter(|region| manifest.regions.contains_key(region))
        .min_by_key(|region| **region == *active)
        .cloned();
    let request = |region: &RegionId, first: bool| {
        DiagnosticRequest::Diagnose(Box::new(DiagnoseParams {
            manifest: manifest.clone(),
            active: active.clone(),
            scope: if first { DiagnosticScope::Region } else { DiagnosticScope::Agent },
            include_dns: first && dns_region.as_ref() == Some(region),
            enabled: *enabled,
            probe: *probe,
        }))
    };
    let queries = connected.iter().flat_map(|(region, sessions)| {
        let is_service_region = manifest.regions.contains_key(region);
        let selected = sessions.iter().zip(0..).filter(move |(_, index)| is_service_region || *index == 0);
        selected.map(move |(session, index)| (region, session, index == 0))
    });
    let queries = queries
        .map(|(region, session, first)| AgentQuery { session: Arc::clone(session), request: request(region, first) })
        .collect();
    let unreachable = manifest.regions.keys().filter(|region| !connected.contains_key(region)).cloned().collect();
    let stored = node.replica.with_cluster(|cluster| cluster.services.get(&manifest.service).map(|it| it.generation));
    let generation = stored.unwrap_or(Generation(0)).next();
    let host_checks = if *probe { plan_host_checks(manifest, active, generation) } else { Vec::new() };
    QueryPlan { queries, unreachable, host_checks }
}

/// One agent is enough, because each can read CloudWatch in every region.
fn traffic_query(node: &Node, measure: MeasureParams) -> QueryPlan {
    let connected = by_region(node);
    let own = connected.iter().find(|(region, _)| measure.manifest.regions.contains_key(region));
    let session = own.or_else(|| connected.iter().next()).and_then(|(_, sessions)| sessions.first().cloned());
    let Some(session) = session else {
        return QueryPlan {
            queries: Vec::new(),
            unreachable: measure.manifest.regions.into_keys().collect(),
            host_checks: Vec::new(),
        };
    };
    QueryPlan {
        queries: vec![AgentQuery { session, request: DiagnosticRequest::Measure(Box::new(measure)) }],
        unreachable: Vec::new(),
        host_checks: Vec::new(),
    }
}

async fn run_query(node: &Node, run_query: AgentQuery, role: AccessRole, deadline: Instant) -> v1::AgentDiagnostics {
    let AgentQuery { session, request } = run_query;
    let (agent, region) = (session.agent.to_string(), session.region.to_string());
    let request = v1::DiagnosticsQuery::from(&request);
    let by_viewer = !is_allowed(role, "/mesh.v1.Operator/StartRun");
    let result = loop {
        let result =
            query_agent(node, Arc::clone(&session), deadline, |session| session.diagnose(request.clone(), by_viewer));
        match result.await {
            Err(QueryError::Busy) if by_viewer && Instant::now() + BUSY_POLL_INTERVAL < deadline => {
                sleep(BUSY_POLL_INTERVAL).await
            }
            result => break result,
        }
    };
    let outcome = match result {
        Ok(report) => validate_response(report.result, &agent),
        Err(QueryError::Busy) => AgentResult::Failed(format!("{agent} is busy with other diagnostics")),
        Err(QueryError::Disconnected) => AgentResult::Failed(format!("the session of {agent} ended")),
        Err(QueryError::TimedOut) => {
            AgentResult::Failed(format!("{agent} did not answer within {} s", RESPONSE_TIMEOUT.as_secs()))
        }
    };
    v1::AgentDiagnostics { region, agent, result: Some(outcome) }
}

/// An agent's answer is untrusted input, so only the parts that this version understands are forwarded.
fn validate_response(result: Option<ReportResult>, agent: &str) -> AgentResult {
    match result {
        Some(ReportResult::Completed(response)) => match DiagnosticResponse::try_from(response) {
            Ok(response) => AgentResult::Completed(response.into()),
            Err(error) => AgentResult::Failed(format!("the answer of {agent} cannot be read: {error}")),
        },
        Some(ReportResult::Failed(reason)) => {
            AgentResult::Failed(format!("{agent}: {}", reason.chars().take(1024).collect::<String>()))
        }
        None => AgentResult::Failed(format!("this version does not understand the answer of {agent}")),
    }
}

fn limit_size(agents: &mut [v1::AgentDiagnostics]) {
    let mut left = RESPONSES_BYTES_MAX;
    for agent in agents {
        let size = agent.encoded_len();
        if size > left {
            agent.result = Some(AgentResult::Failed(format!(
                "left out: its response of {size} bytes does not fit; request fewer regions"
            )));
        } else {
            left -= size;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_roles_that_may_apply_a_manifest_may_probe_its_urls() {
        let probing: Vec<AccessRole> = AccessRole::ALL.into_iter().filter(|role| may_probe(*role)).collect();
        assert_eq!(probing, [AccessRole::Admin]);
    }

    #[test]
    fn responses_beyond_one_message_are_replaced_by_an_error() {
        let response_of_size = |size: usize| v1::AgentDiagnostics {
            region: "us-east-1".to_owned(),
            agent: "a".to_owned(),
            result: Some(AgentResult::Failed("x".repeat(size))),
        };
        let mut agents = [response_of_size(2_000_000), response_of_size(2_000_000), response_of_size(10)];
        limit_size(&mut agents);
        let outcome: Vec<bool> = agents
            .iter()
            .map(|agent| matches!(&agent.result, Some(AgentResult::Failed(text)) if text.starts_with("left out")))
            .collect();
        assert_eq!(outcome, [false, true, false]);
    }

    #[test]
    fn an_invalid_response_is_not_forwarded() {
        let wrong = v1::DiagnosticsResult {
            result: Some(v1::diagnostics_result::Result::Diagnostics(v1::Diagnostics {
                diagnostics: vec![v1::Diagnostic { level: 9, ..v1::Diagnostic::default() }],
            })),
        };
        assert!(matches!(validate_response(Some(ReportResult::Completed(wrong)), "use1-a"), AgentResult::Failed(_)));
        assert!(matches!(validate_response(None, "use1-a"), AgentResult::Failed(_)));
    }
}
