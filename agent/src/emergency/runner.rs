//! Executes one emergency order, in the role of leader and quorum for that one run. Each round starts from the full
//! state, and a decision is on disk before anything acts on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mesh_core::agent::emergency::{self, EmergencyError, EmergencyOrder, LastKnownState};
use mesh_core::alerts::{self, stall};
use mesh_core::controller::engine::{self, AgentPresence, LeaderView};
use mesh_core::model::ids::{AgentId, IntentSeq, RunId, StepId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::Direction;
use mesh_core::policy::guard::GuardHealth;
use mesh_core::state::run::{Approval, Outcome, Run, Stall};
use mesh_core::state::{AuthorityState, ClusterState, Command, Reply};
use mesh_proto::v1;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::decisions::{DecisionLog, StoredOrder};
use super::peers::EmergencyPeers;
use super::{Emergency, VerifiedOrder, refusal, watchlist_store};
use crate::clock::ClockReading;
use crate::journal::IntentId;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often the order is sent to other agents. They count as silent after [`AGENT_SILENCE`].
const JOIN_INTERVAL: Duration = Duration::from_secs(1);
const AGENT_SILENCE: Duration = Duration::from_secs(6);
/// How long other agents get to report leader contact, before anything is decided.
const PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(3);
/// The most decisions in one round. The next round handles the rest.
const DECISIONS_MAX: usize = 256;

/// A handle to an order in progress, for status requests.
pub struct OrderHandle {
    pub run: RunId,
    status: watch::Receiver<v1::EmergencyRunResponse>,
    /// A person has given the command again.
    retry: Arc<AtomicBool>,
    task: AbortOnDropHandle<()>,
}

struct OrderRunner {
    emergency: Arc<Emergency>,
    order: EmergencyOrder,
    approvals: Vec<Approval>,
    run: RunId,
    cluster: ClusterState,
    decisions: DecisionLog,
    peers: EmergencyPeers,
    /// The time from which no lease was renewed any more.
    started_at: ClockReading,
    leases_end_after: Duration,
    /// The time from which the engine counts an agent's silence.
    leader_since: Timestamp,
    retry: Arc<AtomicBool>,
    status: watch::Sender<v1::EmergencyRunResponse>,
}

impl OrderHandle {
    /// Starts to execute the order, or resumes it after a restart.
    pub async fn start(emergency: &Arc<Emergency>, signed: VerifiedOrder) -> Result<Self, Status> {
        let VerifiedOrder { order, approvals, wire } = signed;
        let run = order.run().map_err(|refused| refusal(&refused))?;
        let storage_error = |error: String| Status::internal(format!("the order cannot be stored: {error}"));
        let (directory, name) = (emergency.data_dir.clone(), run.to_string());
        let opened = mesh_runtime::blocking::run(move || DecisionLog::open(&directory, &name)).await;
        let (decisions, stored) = opened.map_err(|error| storage_error(error.to_string()))?.map_err(storage_error)?;
        let initial = match &stored {
            Some(StoredOrder { initial, .. }) => initial.clone(),
            None => initial_state(emergency, &order, wire.clone())?,
        };
        if stored.is_none() {
            decisions.append_initial(&initial).await.map_err(storage_error)?;
        }
        let mut cluster = initial_cluster_state(emergency, &order, &initial)?;
        for (at, command) in stored.into_iter().flat_map(|stored| stored.decisions) {
            cluster.apply(at, &command);
        }
        let manifest = &emergency.service_snapshot(&order.plan.service)?.manifest;
        let leases_end_after = emergency::leases_end_after(manifest);
        let peers = EmergencyPeers::new(
            Arc::clone(&emergency.clock),
            &emergency.identities,
            wire,
            &initial.agents,
            &emergency.agent,
        );
        let (retry, status) = (Arc::new(AtomicBool::new(false)), watch::Sender::new(Default::default()));
        let runner = OrderRunner {
            emergency: Arc::clone(emergency),
            order,
            approvals,
            run: run.clone(),
            cluster,
            decisions,
            peers,
            started_at: emergency.clock.stamp(),
            leases_end_after,
            leader_since: emergency.now(),
            retry: Arc::clone(&retry),
            status: status.clone(),
        };
        runner.publish_status(None);
        tracing::warn!(%run, "two people have ordered a failover without coordinators");
        let task = AbortOnDropHandle::new(tokio::spawn(runner.execute()));
        Ok(Self { run, status: status.subscribe(), retry, task })
    }

    pub fn status(&self) -> v1::EmergencyRunResponse {
        self.status.borrow().clone()
    }

    pub fn request_retry(&self) {
        self.retry.store(true, Ordering::Relaxed);
    }

    /// Whether the order has stopped, because a leader became reachable or the disk failed.
    pub fn has_ended(&self) -> bool {
        self.task.is_finished()
    }
}

/// Captures the initial state of the run. Later reports do not change it.
fn initial_state(
    emergency: &Emergency,
    order: &EmergencyOrder,
    wire: v1::EmergencyOrder,
) -> Result<v1::EmergencyStarted, Status> {
    let list = emergency.watchlist_store.list();
    let service = order.plan.service.as_str();
    let is_same_service =
        |watched: &&v1::WatchedService| watched.manifest.as_ref().is_some_and(|it| it.service == service);
    let snapshot = list.services.iter().find(is_same_service).cloned();
    let own = v1::PeerAgent {
        agent: emergency.agent.to_string(),
        region: emergency.region.to_string(),
        address: String::new(),
    };
    let others = list.peers.iter().filter(|peer| peer.agent != emergency.agent.as_str()).cloned();
    Ok(v1::EmergencyStarted {
        order: Some(wire),
        service_state: Some(
            snapshot.ok_or_else(|| Status::not_found(format!("no leader has reported a service {service}")))?,
        ),
        keys: list.keys.clone(),
        agents: std::iter::once(own).chain(others).collect(),
        at: emergency.now().as_millis(),
    })
}

fn initial_cluster_state(
    emergency: &Emergency,
    order: &EmergencyOrder,
    initial: &v1::EmergencyStarted,
) -> Result<ClusterState, Status> {
    let snapshot =
        watchlist_store::decode_service(initial.service_state.clone().unwrap_or_default()).map_err(Status::internal)?;
    // An agent that takes the order over from another may know the target as the active region by now.
    let snapshot = LastKnownState { active: order.plan.from.clone(), ..snapshot };
    let agents = initial.agents.iter().filter_map(|peer| {
        let agent = AgentId::new(peer.agent.as_str()).ok()?;
        Some((agent, mesh_core::model::ids::RegionId::new(peer.region.as_str()).ok()?))
    });
    let keys = initial.keys.iter().filter_map(|key| key.clone().try_into().ok()).collect();
    let at = Timestamp::from_millis(initial.at);
    emergency::initial_state(&emergency.mesh, &snapshot, order, &agents.collect(), &keys, at)
        .map_err(|refused| refusal(&refused))
}

impl OrderRunner {
    async fn execute(mut self) {
        let end_reason = match self.run().await {
            Ok(end_reason) => end_reason,
            Err(error) => {
                tracing::error!(run = %self.run, error, "execution of the emergency order has stopped");
                error
            }
        };
        tracing::warn!(run = %self.run, end_reason, "the order has ended on this agent");
        self.publish_status(Some(end_reason));
    }

    /// Runs until a leader is reachable, and returns the reason for stopping. The coordinators and operators take over
    /// from there.
    async fn run(&mut self) -> Result<String, String> {
        // Preflight first: an agent that joins revokes older write leases permanently, even if the order goes no
        // further.
        self.preflight_peers().await;
        if let Some((agent, reason)) = self.peers.refusal() {
            return Ok(format!("agent {agent} rejected the order: {reason}"));
        }
        if let Err(refused) = self.check_third_regions() {
            return Ok(refused.to_string());
        }
        if let Err(status) = self.emergency.join(&self.order, &self.approvals, false).await {
            return Ok(status.message().to_owned());
        }
        // Until now this agent may have promised the old region that it writes alone.
        self.started_at = self.emergency.clock.stamp();
        self.peers.join(false);
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut outcomes = self.emergency.executor.outcomes();
        let mut joined = Instant::now();
        loop {
            if !self.emergency.gate.permit_order(&self.run) {
                return Ok(format!(
                    "agent {} can reach a leader again: the coordinators take over",
                    self.emergency.agent
                ));
            }
            if let Some((agent, reason)) = self.peers.refusal() {
                return Ok(format!("agent {agent} rejected the order: {reason}"));
            }
            self.take_outcomes().await?;
            self.decide().await?;
            self.dispatch();
            if joined.elapsed() >= JOIN_INTERVAL {
                joined = Instant::now();
                self.peers.join(self.is_granted());
            }
            self.publish_status(None);
            tokio::select! {
                _ = ticks.tick() => {}
                changed = outcomes.changed() => if changed.is_err() { return Err("the executor has ended".to_owned()) },
            }
        }
    }

    /// Every reachable agent is queried before any change: one of them may have contact with a leader.
    async fn preflight_peers(&mut self) {
        self.peers.preflight();
        let until = Instant::now() + PREFLIGHT_TIMEOUT;
        let mut ticks = interval(POLL_INTERVAL);
        while timeout_at(until, ticks.tick()).await.is_ok() {
            let (_, unresponsive) = self.peers.partition_by_response();
            if unresponsive.is_empty() || self.peers.refusal().is_some() {
                return;
            }
        }
    }

    /// An order that has begun is finished, whichever agents answer now.
    fn check_third_regions(&self) -> Result<(), EmergencyError> {
        let service = self.cluster.services.get(&self.order.plan.service);
        let Some(service) = service.filter(|_| !self.emergency.has_started(&self.order)) else { return Ok(()) };
        let answering = self.peers.presence(&self.emergency.region).into_values().map(|agent| agent.region);
        emergency::check_third_regions(&service.manifest, &self.order, &answering.collect())
    }

    async fn take_outcomes(&mut self) -> Result<(), String> {
        let reports = self.emergency.executor.unacknowledged().into_iter().filter(|report| report.job.run == self.run);
        for report in reports.collect::<Vec<_>>() {
            let intent = IntentId::from(&report.job);
            self.finish_intent(&report.job.step, report.job.direction, intent.seq, report.outcome).await?;
            self.emergency.executor.acknowledge(&intent).await.map_err(|error| error.to_string())?;
        }
        for (seq, outcome) in self.peers.take_outcomes() {
            let open = self.open_intents().into_iter().find(|(_, _, _, open)| *open == seq);
            if let Some((_, step, direction, _)) = open {
                self.finish_intent(&step, direction, seq, outcome).await?;
            }
        }
        Ok(())
    }

    async fn finish_intent(
        &mut self,
        step: &StepId,
        direction: Direction,
        seq: IntentSeq,
        outcome: Outcome,
    ) -> Result<(), String> {
        let (run, step) = (self.run.clone(), step.clone());
        self.commit(Command::FinishIntent { run, step, direction, seq, outcome }).await
    }

    async fn decide(&mut self) -> Result<(), String> {
        if self.retry.swap(false, Ordering::Relaxed)
            && let Some(retry) = self.own_run().and_then(emergency::retry_command)
        {
            self.commit(retry).await?;
        }
        let now = self.emergency.now();
        if self.lease_time_remaining().is_zero() {
            let loss_approvals =
                self.own_run().map(|run| emergency::loss_approvals(run, &self.order, &self.approvals, now));
            for approve in loss_approvals.unwrap_or_default() {
                self.commit(approve).await?;
            }
        }
        let view = self.view(now);
        let mut due = engine::next(&self.cluster, &view);
        due.extend(stall::due(&self.cluster, &self.stalls(now), now));
        for command in due.into_iter().take(DECISIONS_MAX) {
            self.commit(command).await?;
        }
        if self.is_granted() {
            let recorded = self.emergency.record(&self.order, &self.approvals, true).await;
            recorded.map_err(|status| status.message().to_owned())?;
            self.emergency.watchlist_store.record_grant(&self.order.plan);
        }
        Ok(())
    }

    /// Applies and records a command. A refused command changes nothing and is not written.
    async fn commit(&mut self, command: Command) -> Result<(), String> {
        let now = self.emergency.now();
        let mut next = self.cluster.clone();
        if let Reply::Refused(refusal) = next.apply(now, &command).reply {
            tracing::debug!(run = %self.run, reason = %refusal, "command rejected");
            return Ok(());
        }
        self.decisions.append_decision(now, &command).await?;
        self.cluster = next;
        Ok(())
    }

    fn dispatch(&mut self) {
        let now = self.emergency.now();
        for (agent, step, direction, _) in self.open_intents() {
            let Some(job) = engine::job(&self.cluster, &self.run, &step, direction, now) else { continue };
            if agent == self.emergency.agent {
                // If the outcome exists already, it is collected with the others.
                self.emergency.executor.offer(job);
            } else {
                self.peers.execute(&agent, &job);
            }
        }
    }

    fn open_intents(&self) -> Vec<(AgentId, StepId, Direction, IntentSeq)> {
        let open = self.own_run().into_iter().flat_map(Run::open_intents);
        open.map(|(step, direction, intent)| (intent.agent.clone(), step.id.clone(), direction, intent.seq)).collect()
    }

    fn own_run(&self) -> Option<&Run> {
        self.cluster.runs.get(&self.run)
    }

    /// May the target write?
    fn is_granted(&self) -> bool {
        let service = self.cluster.services.get(&self.order.plan.service);
        let authority = service.and_then(|service| service.authority.get(&self.order.plan.to));
        authority.is_some_and(|authority| authority.state == AuthorityState::Granted)
    }

    /// How long a lease of the old region can still be alive, as far as this agent can know.
    fn lease_time_remaining(&self) -> Duration {
        if self.is_granted() {
            return Duration::ZERO;
        }
        self.leases_end_after.saturating_sub(self.emergency.clock.stamp().min_elapsed_since(self.started_at))
    }

    fn view(&self, now: Timestamp) -> LeaderView {
        let own = AgentPresence { region: self.emergency.region.clone(), last_seen: now, load: 0 };
        let mut agents = self.peers.presence(&self.emergency.region);
        agents.insert(self.emergency.agent.clone(), own);
        let signals = self.emergency.signal_cache.current();
        let services = self.cluster.services.iter();
        LeaderView {
            now,
            agents,
            agent_timeout: AGENT_SILENCE,
            leader_since: self.leader_since,
            active_health: BTreeMap::new(),
            health: services.map(|(id, it)| (id.clone(), GuardHealth::from_signals(&it.manifest, &signals))).collect(),
        }
    }

    fn stalls(&self, now: Timestamp) -> stall::StallReports {
        let own = self.emergency.executor.stalls().into_iter().map(|(intent, stall)| {
            let since = now.minus(stall.duration);
            ((intent.service, intent.seq), Stall { kind: stall.kind, reason: stall.reason, since })
        });
        let mut all = self.peers.stalls();
        all.insert(self.emergency.agent.clone(), own.collect());
        all
    }

    fn publish_status(&self, end_reason: Option<String>) {
        let now = self.emergency.now();
        let Some(run) = self.own_run() else { return };
        let waits = alerts::waits(&self.cluster, run, now).iter().map(Into::into).collect();
        let status = v1::GetRunResponse { run: Some(run.into()), waits, now: now.as_millis(), ..Default::default() };
        let (joined, unresponsive) = self.peers.partition_by_response();
        self.status.send_replace(v1::EmergencyRunResponse {
            run: Some(status),
            leases_left_ms: duration_millis(self.lease_time_remaining()),
            joined,
            silent: unresponsive,
            ended: end_reason,
        });
    }
}
