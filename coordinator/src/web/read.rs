//! Reads the data for the page from the leader, or from this node's own state if there is no quorum.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt;
use mesh_core::auth::{Identity, Role};
use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Plan;
use mesh_core::state::run::{Run, RunState};
use mesh_proto::v1;
use mesh_runtime::client::may_try_another;
use mesh_view::history::RunLine;
use mesh_view::pace::{Pace, drilled_as};
use mesh_view::page::Freshness;
use mesh_view::run::RunView;
use mesh_view::status::View;
use mesh_view::{Unreadable, all, present};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tonic::{Code, Response, Status};

use crate::node::Node;
use crate::operator::route::{self, Route, pass_on_stream, pass_on_within};
use crate::operator::{reads, why};
use crate::refusal;

/// All viewers share one read of the status for this long.
const SHARED_FOR: Duration = Duration::from_millis(900);
/// Long enough for a leader on another continent, but short enough that a person does not wait long for the page.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The agents' signals are read this often even if nobody views the page, so that they can still be shown after the
/// quorum is lost.
const KEEP_EVERY: Duration = Duration::from_secs(15);
/// Maximum number of earlier runs from which the usual durations of steps are computed.
const FORMER_MAX: usize = 8;
const RUNS_LOOKED_AT: usize = 50;
/// Maximum number of runs whose step durations are cached, so that a page view does not read the history again. A wave
/// has four runs.
const PACES_MAX: usize = 32;

/// The status as it was read last.
pub struct Seen {
    pub view: View,
    pub known: Freshness,
    /// When a majority last confirmed what the agents see.
    pub confirmed_at: Option<Timestamp>,
    read: Instant,
    /// The leader was lost after the status was read, so some other data comes from this node's own state.
    is_lost: AtomicBool,
}

impl Seen {
    fn new(view: View, known: Freshness, confirmed_at: Option<Timestamp>) -> Self {
        Self { view, known, confirmed_at, read: Instant::now(), is_lost: AtomicBool::new(false) }
    }

    /// Is everything that was read with it from the leader?
    pub fn is_confirmed(&self) -> bool {
        self.known == Freshness::Confirmed && !self.is_lost.load(Ordering::Relaxed)
    }

    /// Records that this node's own state replaces an answer of the leader.
    fn own<T>(&self, answer: Result<T, Status>) -> Result<T, Status> {
        if answer.is_ok() {
            self.is_lost.store(true, Ordering::Relaxed);
        }
        answer
    }
}

pub struct Reader {
    node: Arc<Node>,
    /// The identity with which the leader is asked: this coordinator's own. The viewer was already authorized.
    name: Identity,
    last: Mutex<Option<Arc<Seen>>>,
    /// For each run and its target.
    paces: Mutex<BTreeMap<(RunId, RegionId), Arc<Pace>>>,
}

/// The leader's answer. Without a quorum, this node's own; `$seen`: the status that was read before.
macro_rules! ask {
    ($self:ident, $seen:expr, $method:ident, $handler:path, $request:expr) => {{
        let request = $request;
        let answered = if $seen.is_confirmed() {
            let asked = async {
                match route::route(&$self.node, false).await? {
                    Route::Here => $handler(&$self.node, &$self.name, request.clone()).await,
                    Route::There(mut leader) => {
                        let request = pass_on_within(&$self.name, request.clone(), ANSWER_WITHIN);
                        leader.$method(request).await.map(Response::into_inner)
                    }
                }
            };
            timeout(ANSWER_WITHIN, asked).await.ok()
        } else {
            None
        };
        match answered {
            Some(Ok(answer)) => Ok(answer),
            Some(Err(status)) if !is_lost(&status) => Err(status),
            Some(Err(_)) | None => $seen.own($handler(&$self.node, &$self.name, request).await),
        }
    }};
}

/// Whether the error means that no leader could answer.
pub fn is_lost(status: &Status) -> bool {
    may_try_another(status) || matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled)
}

#[expect(clippy::needless_pass_by_value, reason = "used as the argument of map_err")]
pub fn unreadable(error: Unreadable) -> Status {
    Status::internal(format!("the leader's answer cannot be read; it may run another version: {error}"))
}

impl Reader {
    pub fn new(node: Arc<Node>) -> Self {
        let name = Identity {
            mesh: node.mesh.clone(),
            region: node.region.clone(),
            role: Role::Viewer,
            name: "web".to_owned(),
        };
        Self { node, name, last: Mutex::default(), paces: Mutex::default() }
    }

    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Refreshes the status periodically, so that there is something to show when the quorum is lost.
    pub async fn keep(&self) {
        loop {
            if let Err(status) = self.status().await {
                tracing::debug!(error = %status, "the web page has no status");
            }
            sleep(KEEP_EVERY).await;
        }
    }

    pub async fn status(&self) -> Result<Arc<Seen>, Status> {
        let mut last = self.last.lock().await;
        if let Some(seen) = last.as_ref().filter(|seen| seen.read.elapsed() < SHARED_FOR) {
            return Ok(Arc::clone(seen));
        }
        let answered = timeout(ANSWER_WITHIN, self.ask_status()).await;
        let answered = answered.unwrap_or_else(|_| Err(Status::unavailable("the leader has not answered in time")));
        let seen = match answered {
            Ok(status) => {
                let view = View::of(status).map_err(unreadable)?;
                let now = view.now;
                Seen::new(view, Freshness::Confirmed, Some(now))
            }
            Err(status) if is_lost(&status) => self.alone(last.as_deref(), status.message())?,
            Err(status) => return Err(status),
        };
        let seen = Arc::new(seen);
        *last = Some(Arc::clone(&seen));
        Ok(seen)
    }

    async fn ask_status(&self) -> Result<v1::GetStatusResponse, Status> {
        match route::route(&self.node, false).await? {
            Route::Here => Ok(reads::status(&self.node, false)),
            Route::There(mut leader) => {
                let request = pass_on_within(&self.name, v1::GetStatusRequest::default(), ANSWER_WITHIN);
                leader.get_status(request).await.map(Response::into_inner)
            }
        }
    }

    /// This node's own state, with what the agents saw when a majority last answered: only a leader hears them.
    fn alone(&self, last: Option<&Seen>, because: &str) -> Result<Seen, Status> {
        let mut view = View::of(reads::status(&self.node, true)).map_err(unreadable)?;
        let confirmed = last.filter(|last| last.confirmed_at.is_some());
        if let Some(Seen { view: before, .. }) = confirmed {
            view.signals.clone_from(&before.signals);
            view.evaluations.clone_from(&before.evaluations);
            view.readiness_checks.clone_from(&before.readiness_checks);
            view.agents.clone_from(&before.agents);
        }
        let confirmed_at = confirmed.and_then(|last| last.confirmed_at);
        let known = Freshness::NoQuorum { confirmed_at, because: because.to_owned() };
        Ok(Seen::new(view, known, confirmed_at))
    }

    pub async fn runs(&self, seen: &Seen, service: Option<&ServiceId>, limit: u32) -> Result<Vec<RunLine>, Status> {
        let service = service.map(ToString::to_string).unwrap_or_default();
        let request = v1::ListRunsRequest { service, limit };
        let answer = ask!(self, seen, list_runs, reads::list_runs, request)?;
        answer.runs.into_iter().map(RunLine::of).collect::<Result<_, _>>().map_err(unreadable)
    }

    /// The run, and how many of its lines were left out.
    pub async fn run(&self, seen: &Seen, id: &RunId) -> Result<(RunView, u32), Status> {
        let request = v1::GetRunRequest { run: id.to_string() };
        let answer = ask!(self, seen, get_run, reads::get_run, request)?;
        let run: Run = present(answer.run, "run").map_err(unreadable)?;
        let is_running = run.state == RunState::Running;
        let left = if is_running { self.pace(&run).await.forecast(&run, seen.view.now) } else { None };
        let going = RunView {
            run,
            waits: all(answer.waits).map_err(unreadable)?,
            attention: all(answer.attention).map_err(unreadable)?,
            left,
        };
        Ok((going, answer.left_out))
    }

    /// How long the steps of runs like this one took. Any node's own history is good enough for an estimate.
    async fn pace(&self, run: &Run) -> Arc<Pace> {
        let mut paces = self.paces.lock().await;
        let key = (run.id.clone(), run.plan.to.clone());
        if let Some(pace) = paces.get(&key) {
            return Arc::clone(pace);
        }
        let pace = Arc::new(Pace::of(&self.former(&run.plan).await));
        if paces.len() >= PACES_MAX {
            paces.clear();
        }
        paces.insert(key, Arc::clone(&pace));
        pace
    }

    /// The newest runs like this one that were done.
    async fn former(&self, plan: &Plan) -> Vec<Run> {
        let kinds = [Some(plan.kind), drilled_as(plan.kind)];
        let is_alike = |run: &Run| {
            let other = &run.plan;
            run.state == RunState::Done
                && kinds.contains(&Some(other.kind))
                && (&other.service, &other.to, &other.procedure) == (&plan.service, &plan.to, &plan.procedure)
        };
        let replica = &self.node.replica;
        let mut former: Vec<Run> =
            replica.with_fleet(|fleet| fleet.runs.values().filter(|run| is_alike(run)).cloned().collect());
        former.sort_by_key(|run| Reverse(run.started_at));
        former.truncate(FORMER_MAX);
        let retired = replica.retired_runs(Some(&plan.service), RUNS_LOOKED_AT).await.unwrap_or_default();
        let kinds = kinds.map(|kind| kind.map(|kind| i32::from(v1::PlanKind::from(kind))));
        for line in retired.into_iter().filter(|line| kinds.contains(&Some(line.kind)) && line.to == plan.to.as_str()) {
            if former.len() >= FORMER_MAX {
                break;
            }
            let Ok(id) = RunId::new(line.run) else { continue };
            let Ok(Some(run)) = replica.retired_run(&id).await else { continue };
            former.extend(Run::try_from(run).ok().filter(is_alike));
        }
        former
    }

    /// The leader's current judgement of the service. `None` if there is no leader.
    pub async fn why_not(
        &self,
        seen: &Seen,
        service: &ServiceId,
        to: &str,
    ) -> Result<Option<v1::WhyNotResponse>, Status> {
        let request = v1::WhyNotRequest { service: service.to_string(), to: to.to_owned() };
        match ask!(self, seen, why_not, why::why_not, request) {
            Ok(answer) => Ok(Some(answer)),
            Err(status) if is_lost(&status) => Ok(None),
            Err(status) => Err(status),
        }
    }

    /// At most `limit` records from index `from` on.
    pub async fn audit(&self, seen: &Seen, from: u64, limit: usize) -> Result<Vec<v1::AuditRecord>, Status> {
        let asked = async {
            match route::route(&self.node, false).await? {
                Route::Here => self.own_audit(from, limit).await,
                Route::There(mut leader) => {
                    let request = pass_on_stream(&self.name, v1::ExportAuditRequest { from_index: from });
                    let records = leader.export_audit(request).await?.into_inner().take(limit);
                    records.collect::<Vec<_>>().await.into_iter().collect()
                }
            }
        };
        let answered = if seen.is_confirmed() { timeout(ANSWER_WITHIN, asked).await.ok() } else { None };
        match answered {
            Some(Ok(records)) => Ok(records),
            Some(Err(status)) if !is_lost(&status) => Err(status),
            Some(Err(_)) | None => seen.own(self.own_audit(from, limit).await),
        }
    }

    async fn own_audit(&self, from: u64, limit: usize) -> Result<Vec<v1::AuditRecord>, Status> {
        self.node.replica.audit(from, limit).await.map_err(|error| refusal::from_consensus(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_that_the_leader_did_not_give_is_not_called_confirmed() {
        let view = View::of(v1::GetStatusResponse::default()).expect("an empty status");
        let seen = Seen::new(view, Freshness::Confirmed, Some(Timestamp::default()));
        assert!(seen.own::<()>(Err(Status::not_found("no run"))).is_err() && seen.is_confirmed());
        assert!(seen.own(Ok(())).is_ok() && !seen.is_confirmed());
    }

    #[test]
    fn a_leader_that_dies_while_it_is_asked_is_lost_and_one_that_refuses_is_not() {
        assert!(is_lost(&Status::unknown("transport error")) && is_lost(&Status::unavailable("an election")));
        assert!(!is_lost(&Status::not_found("no run")));
    }
}
