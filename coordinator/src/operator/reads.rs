//! Requests that are answered from the replicated state alone.

use mesh_core::alerts;
use mesh_core::auth::Identity;
use mesh_core::model::ids::{AgentId, RunId, ServiceId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::state::ClusterState;
use mesh_core::state::aws_event::AwsEvent;
use mesh_core::state::run::Run;
use mesh_proto::v1;
use prost::Message;
use tonic::Status;

use super::{truncate, why};
use crate::node::Node;
use crate::refusal;
use crate::view::open_intents;

/// Signals in one status: half a message, whatever the number of agents. `why` counts all.
const STATUS_SIGNALS_MAX: usize = 8_192;
/// More than a person reads. Each takes a few hundred bytes.
const STATUS_ITEMS_MAX: usize = 100;
const RUNS_LISTED_DEFAULT: usize = 20;
/// A thousand summaries fit one message.
const RUNS_LISTED_MAX: usize = 1000;

pub async fn get_status(node: &Node, _: &Identity, _: v1::GetStatusRequest) -> Result<v1::GetStatusResponse, Status> {
    Ok(status(node, false))
}

pub fn status(node: &Node, stale: bool) -> v1::GetStatusResponse {
    let presence = node.sessions.presence();
    let requested_at = node.now();
    let (now, freeze, services, mut agents, alert_conditions, aws_events) = node.replica.with_cluster(|cluster| {
        let services = cluster.services.iter().map(|(id, service)| {
            let readiness = node.evaluations.readiness(id);
            let run = service.current_run.as_ref().and_then(|run| cluster.runs.get(run));
            v1::ServiceStatus {
                service: id.to_string(),
                entity: Some(v1::ServiceEntity::from(service)),
                evaluation: why::evaluation_summary(node, id),
                run_state: run.map(|run| v1::RunState::from(&run.state)),
                waits: run.map(|run| waits(cluster, run, requested_at)).unwrap_or_default(),
                readiness_at: readiness.as_ref().map(|readiness| readiness.at.as_millis()).unwrap_or_default(),
                readiness: readiness.map(|readiness| readiness.readiness.into()),
            }
        });
        let open = open_intents(cluster);
        let agents = cluster.agents.iter().map(|(id, agent)| v1::AgentStatus {
            agent: id.to_string(),
            region: agent.region.to_string(),
            open_intents: open.get(id).copied().unwrap_or_default(),
            ..Default::default()
        });
        let alert_conditions = alerts::conditions(cluster, requested_at);
        let freeze = cluster.freeze.as_ref().map(Into::into);
        (cluster.now, freeze, services.collect(), agents.collect::<Vec<_>>(), alert_conditions, aws_events(cluster))
    });
    for agent in &mut agents {
        let Some(entry) = AgentId::new(agent.agent.as_str()).ok().and_then(|id| presence.get(&id).cloned()) else {
            continue;
        };
        agent.connected = entry.connected;
        agent.via = entry.via;
        agent.last_seen_ms_ago = Some(duration_millis(entry.last_seen.elapsed()));
        let session = AgentId::new(agent.agent.as_str()).ok().and_then(|id| node.sessions.for_agent(&id));
        let overdue = session.as_ref().and_then(|session| session.overdue_expiry());
        agent.overdue_certificate_until = overdue.map(|until| until.as_millis());
        agent.version = session.map(|session| session.version.clone()).unwrap_or_default();
    }
    let (signals, omitted) = node.signals.sample(STATUS_SIGNALS_MAX);
    let status = v1::GetStatusResponse {
        mesh: node.mesh.clone(),
        now: now.max(mesh_runtime::clock::unix_now()).as_millis(),
        stale,
        answered_by: node.id,
        applied_index: *node.replica.applied().borrow(),
        state_hash: node.replica.state_hash().0.to_vec(),
        services,
        agents,
        membership: Some(node.replica.membership()),
        signals: signals.iter().map(v1::Signal::from).collect(),
        signals_omitted: u32::try_from(omitted).unwrap_or(u32::MAX),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        certificate_until: node.peers.certificate_expiry().as_millis(),
        certificate_overdue: node.peers.overdue_expiry(mesh_runtime::clock::unix_now()).is_some(),
        ca_until: node.peers.authority_expiry().as_millis(),
        freeze,
        alert_conditions: alert_conditions.iter().take(STATUS_ITEMS_MAX).map(Into::into).collect(),
        aws_events,
    };
    without_sources(status)
}

/// The newest first.
fn aws_events(cluster: &ClusterState) -> Vec<v1::NamedAwsEvent> {
    let mut newest: Vec<_> = cluster.events.iter().collect();
    newest.sort_by_key(|(id, event)| (std::cmp::Reverse(event.at), *id));
    let named = |(id, event): (&String, &AwsEvent)| v1::NamedAwsEvent { name: id.clone(), event: Some(event.into()) };
    newest.into_iter().take(STATUS_ITEMS_MAX).map(named).collect()
}

/// Drops the manifests' source texts if the status would not fit into one message. `GetService` returns each of them.
fn without_sources(mut status: v1::GetStatusResponse) -> v1::GetStatusResponse {
    if status.encoded_len() > truncate::RESPONSE_BYTES_MAX {
        status
            .services
            .iter_mut()
            .filter_map(|service| service.entity.as_mut())
            .for_each(|entity| entity.source.clear());
    }
    status
}

pub async fn get_service(
    node: &Node,
    _: &Identity,
    request: v1::GetServiceRequest,
) -> Result<v1::GetServiceResponse, Status> {
    let id = service_id(&request.service)?;
    let entity = node.replica.with_cluster(|cluster| cluster.services.get(&id).map(v1::ServiceEntity::from));
    let entity = entity.ok_or_else(|| service_not_found(&id))?;
    Ok(v1::GetServiceResponse { entity: Some(entity) })
}

pub async fn get_run(node: &Node, _: &Identity, request: v1::GetRunRequest) -> Result<v1::GetRunResponse, Status> {
    let id = run_id(&request.run)?;
    find_run(node, &id).await
}

/// Why steps of the run make no progress.
pub fn waits(cluster: &ClusterState, run: &Run, now: Timestamp) -> Vec<v1::StepWait> {
    alerts::waits(cluster, run, now).iter().map(Into::into).collect()
}

/// The run from the state, or from the history if it was retired.
pub async fn find_run(node: &Node, id: &RunId) -> Result<v1::GetRunResponse, Status> {
    let now = node.now();
    if let Some(response) = node.replica.with_cluster(|cluster| Some(run_response(cluster, cluster.runs.get(id)?, now)))
    {
        return Ok(response);
    }
    let run = node.replica.retired_run(id).await.map_err(|error| refusal::from_consensus(&error))?;
    let (run, omitted) = truncate::fit_to_message(run.ok_or_else(|| run_not_found(id))?);
    Ok(v1::GetRunResponse { run: Some(run), omitted, now: now.as_millis(), ..Default::default() })
}

/// A run in the state, with what it waits for and what it needs from people.
pub fn run_response(cluster: &ClusterState, run: &Run, now: Timestamp) -> v1::GetRunResponse {
    let (fitted, omitted) = truncate::fit_to_message(v1::Run::from(run));
    v1::GetRunResponse {
        run: Some(fitted),
        omitted,
        waits: waits(cluster, run, now),
        alert_conditions: alerts::run_conditions(cluster, &run.id, now).iter().map(Into::into).collect(),
        now: now.as_millis(),
    }
}

/// A run in the state, shortened to fit an answer.
pub fn current_run(node: &Node, id: &RunId) -> Result<v1::Run, Status> {
    let run = node.replica.with_cluster(|cluster| cluster.runs.get(id).map(v1::Run::from));
    run.map(|run| truncate::fit_to_message(run).0).ok_or_else(|| run_not_found(id))
}

fn run_not_found(id: &RunId) -> Status {
    Status::not_found(format!("no run {id}: `meshctl run list` lists them"))
}

pub async fn list_runs(
    node: &Node,
    _: &Identity,
    request: v1::ListRunsRequest,
) -> Result<v1::ListRunsResponse, Status> {
    let limit = match usize::try_from(request.limit).unwrap_or(usize::MAX) {
        0 => RUNS_LISTED_DEFAULT,
        limit if limit > RUNS_LISTED_MAX => {
            return Err(Status::invalid_argument(format!("limit {limit}: at most {RUNS_LISTED_MAX}")));
        }
        limit => limit,
    };
    let service = if request.service.is_empty() { None } else { Some(service_id(&request.service)?) };
    let now = node.now();
    let (mut runs, unknown) = node.replica.with_cluster(|cluster| {
        let unknown = service.as_ref().filter(|service| !cluster.services.contains_key(*service));
        let matches_filter = |run: &&Run| service.as_ref().is_none_or(|service| run.plan.service == *service);
        let runs = cluster.runs.values().filter(matches_filter).map(|run| summary(cluster, run, now));
        (runs.collect::<Vec<_>>(), unknown)
    });
    // A retired run is older than its own service's runs in the state, but runs of other services may be older still.
    let retired = node.replica.retired_runs(service.as_ref(), limit).await;
    runs.extend(retired.map_err(|error| refusal::from_consensus(&error))?);
    // A removed service still has its history.
    if let Some(service) = unknown.filter(|_| runs.is_empty()) {
        return Err(service_not_found(service));
    }
    runs.sort_by(|a, b| (b.started_at, &b.run).cmp(&(a.started_at, &a.run)));
    runs.truncate(limit);
    Ok(v1::ListRunsResponse { runs })
}

fn summary(cluster: &ClusterState, run: &Run, now: Timestamp) -> v1::RunSummary {
    let items = alerts::run_conditions(cluster, &run.id, now).into_iter().map(|item| item.text);
    let waits = alerts::waits(cluster, run, now).into_iter().map(|wait| wait.describe(&run.id, now));
    v1::RunSummary {
        waits: items.chain(waits).next(),
        run: run.id.to_string(),
        service: run.plan.service.to_string(),
        kind: v1::PlanKind::from(run.plan.kind).into(),
        from: run.plan.from.to_string(),
        to: run.plan.to.to_string(),
        state: Some(v1::RunState::from(&run.state)),
        paused: run.paused.is_some(),
        requested_by: run.requested_by.clone(),
        started_at: run.started_at.as_millis(),
        ended_at: run.ended_at.map(|at| at.as_millis()),
        procedure: run.plan.procedure.clone(),
    }
}

pub async fn list_keys(node: &Node, _: &Identity, _: v1::ListKeysRequest) -> Result<v1::ListKeysResponse, Status> {
    let named = |(name, key): (&mesh_core::model::ids::KeyId, &mesh_core::state::EnrolledKey)| v1::NamedKey {
        name: name.to_string(),
        key: Some(v1::KeyEntity::from(key)),
    };
    let keys = node.replica.with_cluster(|cluster| cluster.keys.iter().map(named).collect());
    Ok(v1::ListKeysResponse { keys })
}

pub fn service_id(text: &str) -> Result<ServiceId, Status> {
    ServiceId::new(text).map_err(|error| Status::invalid_argument(error.to_string()))
}

pub fn run_id(text: &str) -> Result<RunId, Status> {
    RunId::new(text).map_err(|error| Status::invalid_argument(error.to_string()))
}

pub fn service_not_found(id: &ServiceId) -> Status {
    Status::not_found(format!("no service {id}: `meshctl status` lists them"))
}
