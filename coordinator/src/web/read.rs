//! Reads the data for the page from the leader, or from this node's own state if there is no quorum.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt;
use mesh_core::auth::{AccessRole, Identity};
use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Plan;
use mesh_core::state::run::{Run, RunState};
use mesh_proto::v1;
use mesh_runtime::client::is_retryable;
use mesh_view::history::RunSummary;
use mesh_view::page::Freshness;
use mesh_view::run::RunView;
use mesh_view::status::MeshStatus;
use mesh_view::timings::{StepTimings, comparable_kind};
use mesh_view::{InvalidResponse, decode_all, decode_required};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tonic::{Code, Response, Status};

use crate::node::Node;
use crate::operator::route::{self, Route, forward_stream, forward_with_timeout};
use crate::operator::{reads, why};
use crate::refusal;

/// All viewers share one read of the status for this long.
const CACHE_TTL: Duration = Duration::from_millis(900);
/// Long enough for a leader on another continent, but short enough that a person does not wait long for the page.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The agents' signals are read this often even if nobody views the page, so that they can still be shown after the
/// quorum is lost.
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum number of earlier runs from which the usual durations of steps are computed.
const PREVIOUS_RUNS_MAX: usize = 8;
const RUNS_SCANNED_MAX: usize = 50;
/// Maximum number of runs whose step durations are cached, so that a page view does not read the history again. A wave
/// has four runs.
const TIMINGS_CACHED_MAX: usize = 32;

/// The status as it was read last.
pub struct StatusSnapshot {
    pub view: MeshStatus,
    pub freshness: Freshness,
    /// When a majority last confirmed the agents' observations.
    pub confirmed_at: Option<Timestamp>,
    read_at: Instant,
    /// The leader was lost after the status was read, so some other data comes from this node's own state.
    used_fallback: AtomicBool,
}

impl StatusSnapshot {
    fn new(view: MeshStatus, freshness: Freshness, confirmed_at: Option<Timestamp>) -> Self {
        Self { view, freshness, confirmed_at, read_at: Instant::now(), used_fallback: AtomicBool::new(false) }
    }

    /// Is everything that was read with it from the leader?
    pub fn is_confirmed(&self) -> bool {
        self.freshness == Freshness::Confirmed && !self.used_fallback.load(Ordering::Relaxed)
    }

    /// Records that this node's own state replaces an answer of the leader.
    fn record_fallback<T>(&self, response: Result<T, Status>) -> Result<T, Status> {
        if response.is_ok() {
            self.used_fallback.store(true, Ordering::Relaxed);
        }
        response
    }
}

pub struct StatusReader {
    node: Arc<Node>,
    /// The identity with which the leader is asked: this coordinator's own. The viewer was already authorized.
    identity: Identity,
    last: Mutex<Option<Arc<StatusSnapshot>>>,
    /// For each run and its target.
    timings_cache: Mutex<BTreeMap<(RunId, RegionId), Arc<StepTimings>>>,
}

/// The leader's answer. Without a quorum, this node's own; `$seen`: the status that was read before.
macro_rules! query_leader {
    ($self:ident, $seen:expr, $method:ident, $handler:path, $request:expr) => {{
        let request = $request;
        let answered = if $seen.is_confirmed() {
            let asked = async {
                match route::route(&$self.node, false).await? {
                    Route::Local => $handler(&$self.node, &$self.identity, request.clone()).await,
                    Route::Forward(mut leader) => {
                        let request = forward_with_timeout(&$self.identity, request.clone(), RESPONSE_TIMEOUT);
                        leader.$method(request).await.map(Response::into_inner)
                    }
                }
            };
            timeout(RESPONSE_TIMEOUT, asked).await.ok()
        } else {
            None
        };
        match answered {
            Some(Ok(answer)) => Ok(answer),
            Some(Err(status)) if !is_leader_unavailable(&status) => Err(status),
            Some(Err(_)) | None => $seen.record_fallback($handler(&$self.node, &$self.identity, request).await),
        }
    }};
}

/// Whether the error means that no leader could answer.
pub fn is_leader_unavailable(status: &Status) -> bool {
    is_retryable(status) || matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled)
}

#[expect(clippy::needless_pass_by_value, reason = "used as the argument of map_err")]
pub fn unreadable(error: InvalidResponse) -> Status {
    Status::internal(format!("the leader's answer cannot be read; it may run another version: {error}"))
}

impl StatusReader {
    pub fn new(node: Arc<Node>) -> Self {
        let identity = Identity {
            mesh: node.mesh.clone(),
            region: node.region.clone(),
            role: AccessRole::Viewer,
            name: "web".to_owned(),
        };
        Self { node, identity, last: Mutex::default(), timings_cache: Mutex::default() }
    }

    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Refreshes the status periodically, so that there is something to show when the quorum is lost.
    pub async fn run_refresh_loop(&self) {
        loop {
            if let Err(status) = self.status().await {
                tracing::debug!(error = %status, "the web page has no status");
            }
            sleep(REFRESH_INTERVAL).await;
        }
    }

    pub async fn status(&self) -> Result<Arc<StatusSnapshot>, Status> {
        let mut last = self.last.lock().await;
        if let Some(snapshot) = last.as_ref().filter(|snapshot| snapshot.read_at.elapsed() < CACHE_TTL) {
            return Ok(Arc::clone(snapshot));
        }
        let result = timeout(RESPONSE_TIMEOUT, self.fetch_status()).await;
        let result = result.unwrap_or_else(|_| Err(Status::unavailable("the leader has not answered in time")));
        let snapshot = match result {
            Ok(status) => {
                let view = MeshStatus::from_proto(status).map_err(unreadable)?;
                let now = view.now;
                StatusSnapshot::new(view, Freshness::Confirmed, Some(now))
            }
            Err(status) if is_leader_unavailable(&status) => self.local_status(last.as_deref(), status.message())?,
            Err(status) => return Err(status),
        };
        let snapshot = Arc::new(snapshot);
        *last = Some(Arc::clone(&snapshot));
        Ok(snapshot)
    }

    async fn fetch_status(&self) -> Result<v1::GetStatusResponse, Status> {
        match route::route(&self.node, false).await? {
            Route::Local => Ok(reads::status(&self.node, false)),
            Route::Forward(mut leader) => {
                let request = forward_with_timeout(&self.identity, v1::GetStatusRequest::default(), RESPONSE_TIMEOUT);
                leader.get_status(request).await.map(Response::into_inner)
            }
        }
    }

    /// This node's own state, with the agents' observations from when a majority last answered: only a leader receives
    /// them.
    fn local_status(&self, last: Option<&StatusSnapshot>, reason: &str) -> Result<StatusSnapshot, Status> {
        let mut view = MeshStatus::from_proto(reads::status(&self.node, true)).map_err(unreadable)?;
        let confirmed = last.filter(|last| last.confirmed_at.is_some());
        if let Some(StatusSnapshot { view: before, .. }) = confirmed {
            view.signals.clone_from(&before.signals);
            view.evaluations.clone_from(&before.evaluations);
            view.readiness_checks.clone_from(&before.readiness_checks);
            view.agents.clone_from(&before.agents);
        }
        let confirmed_at = confirmed.and_then(|last| last.confirmed_at);
        let freshness = Freshness::NoQuorum { confirmed_at, reason: reason.to_owned() };
        Ok(StatusSnapshot::new(view, freshness, confirmed_at))
    }

    pub async fn runs(
        &self,
        snapshot: &StatusSnapshot,
        service: Option<&ServiceId>,
        limit: u32,
    ) -> Result<Vec<RunSummary>, Status> {
        let service = service.map(ToString::to_string).unwrap_or_default();
        let request = v1::ListRunsRequest { service, limit };
        let response = query_leader!(self, snapshot, list_runs, reads::list_runs, request)?;
        response.runs.into_iter().map(RunSummary::from_proto).collect::<Result<_, _>>().map_err(unreadable)
    }

    /// The run, and how many of its lines were left out.
    pub async fn run(&self, snapshot: &StatusSnapshot, id: &RunId) -> Result<(RunView, u32), Status> {
        let request = v1::GetRunRequest { run: id.to_string() };
        let response = query_leader!(self, snapshot, get_run, reads::get_run, request)?;
        let run: Run = decode_required(response.run, "run").map_err(unreadable)?;
        let is_running = run.state == RunState::Running;
        let remaining = if is_running { self.step_timings(&run).await.forecast(&run, snapshot.view.now) } else { None };
        let run_view = RunView {
            run,
            waits: decode_all(response.waits).map_err(unreadable)?,
            alert_conditions: decode_all(response.alert_conditions).map_err(unreadable)?,
            remaining,
        };
        Ok((run_view, response.omitted))
    }

    /// How long the steps of runs like this one took. Any node's own history is good enough for an estimate.
    async fn step_timings(&self, run: &Run) -> Arc<StepTimings> {
        let mut timings_cache = self.timings_cache.lock().await;
        let key = (run.id.clone(), run.plan.to.clone());
        if let Some(step_timings) = timings_cache.get(&key) {
            return Arc::clone(step_timings);
        }
        let step_timings = Arc::new(StepTimings::from_runs(&self.previous_runs(&run.plan).await));
        if timings_cache.len() >= TIMINGS_CACHED_MAX {
            timings_cache.clear();
        }
        timings_cache.insert(key, Arc::clone(&step_timings));
        step_timings
    }

    /// The newest runs like this one that were done.
    async fn previous_runs(&self, plan: &Plan) -> Vec<Run> {
        let kinds = [Some(plan.kind), comparable_kind(plan.kind)];
        let is_similar = |run: &Run| {
            let other = &run.plan;
            run.state == RunState::Done
                && kinds.contains(&Some(other.kind))
                && (&other.service, &other.to, &other.procedure) == (&plan.service, &plan.to, &plan.procedure)
        };
        let replica = &self.node.replica;
        let mut previous_runs: Vec<Run> =
            replica.with_cluster(|cluster| cluster.runs.values().filter(|run| is_similar(run)).cloned().collect());
        previous_runs.sort_by_key(|run| Reverse(run.started_at));
        previous_runs.truncate(PREVIOUS_RUNS_MAX);
        let retired = replica.retired_runs(Some(&plan.service), RUNS_SCANNED_MAX).await.unwrap_or_default();
        let kinds = kinds.map(|kind| kind.map(|kind| i32::from(v1::PlanKind::from(kind))));
        for line in retired.into_iter().filter(|line| kinds.contains(&Some(line.kind)) && line.to == plan.to.as_str()) {
            if previous_runs.len() >= PREVIOUS_RUNS_MAX {
                break;
            }
            let Ok(id) = RunId::new(line.run) else { continue };
            let Ok(Some(run)) = replica.retired_run(&id).await else { continue };
            previous_runs.extend(Run::try_from(run).ok().filter(is_similar));
        }
        previous_runs
    }

    /// The leader's current evaluation of the service. `None` if there is no leader.
    pub async fn get_evaluation(
        &self,
        snapshot: &StatusSnapshot,
        service: &ServiceId,
        to: &str,
    ) -> Result<Option<v1::GetEvaluationResponse>, Status> {
        let request = v1::GetEvaluationRequest { service: service.to_string(), to: to.to_owned() };
        match query_leader!(self, snapshot, get_evaluation, why::get_evaluation, request) {
            Ok(response) => Ok(Some(response)),
            Err(status) if is_leader_unavailable(&status) => Ok(None),
            Err(status) => Err(status),
        }
    }

    /// At most `limit` records from index `from` on.
    pub async fn audit(
        &self,
        snapshot: &StatusSnapshot,
        from: u64,
        limit: usize,
    ) -> Result<Vec<v1::AuditRecord>, Status> {
        let call = async {
            match route::route(&self.node, false).await? {
                Route::Local => self.local_audit(from, limit).await,
                Route::Forward(mut leader) => {
                    let request = forward_stream(&self.identity, v1::ExportAuditRequest { from_index: from });
                    let records = leader.export_audit(request).await?.into_inner().take(limit);
                    records.collect::<Vec<_>>().await.into_iter().collect()
                }
            }
        };
        let result = if snapshot.is_confirmed() { timeout(RESPONSE_TIMEOUT, call).await.ok() } else { None };
        match result {
            Some(Ok(records)) => Ok(records),
            Some(Err(status)) if !is_leader_unavailable(&status) => Err(status),
            Some(Err(_)) | None => snapshot.record_fallback(self.local_audit(from, limit).await),
        }
    }

    async fn local_audit(&self, from: u64, limit: usize) -> Result<Vec<v1::AuditRecord>, Status> {
        self.node.replica.audit(from, limit).await.map_err(|error| refusal::from_consensus(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_fallback_is_not_reported_as_confirmed() {
        let view = MeshStatus::from_proto(v1::GetStatusResponse::default()).expect("an empty status");
        let snapshot = StatusSnapshot::new(view, Freshness::Confirmed, Some(Timestamp::default()));
        assert!(snapshot.record_fallback::<()>(Err(Status::not_found("no run"))).is_err() && snapshot.is_confirmed());
        assert!(snapshot.record_fallback(Ok(())).is_ok() && !snapshot.is_confirmed());
    }

    #[test]
    fn a_transport_error_means_an_unavailable_leader_and_a_refusal_does_not() {
        assert!(
            is_leader_unavailable(&Status::unknown("transport error"))
                && is_leader_unavailable(&Status::unavailable("an election"))
        );
        assert!(!is_leader_unavailable(&Status::not_found("no run")));
    }
}
