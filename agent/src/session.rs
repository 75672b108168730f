//! The agent's single session with the leader. Coordinators are tried in turn until one welcomes the agent. When a
//! session ends, the next begins after a jittered pause. An unreachable leader is contacted via another coordinator,
//! until it has been directly reachable again for a while.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::agent::leader_discovery::{ConnectTarget, DirectLinkBackoff, LeaderLocator, Reconnect};
use mesh_core::health::SelfReport;
use mesh_core::model::ids::{AgentId, JournalId, RegionId};
use mesh_proto::v1;
use mesh_provider_api::Diagnostics;
use mesh_runtime::backoff::Backoff;
use mesh_runtime::log_throttle::LogThrottle;
use mesh_runtime::systemd;
use mesh_runtime::tls::Identities;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::aws_events::EventReports;
use crate::clock::Clock;
use crate::emergency::watchlist_store::WatchlistStore;
use crate::executor::Executor;
use crate::gate::CallGate;
use crate::lease::Leases;
use crate::name_server::NameServer;
use crate::prober::delay::ProbeDelay;
use crate::prober::signal_cache::SignalCache;
use crate::prober::spec::WatchedService;
use crate::timers::TimerMonitor;
use crate::traffic::RoutingState;

mod diagnostics;
mod reachability;
mod stream;

use stream::SessionStreams;
pub(crate) use stream::{denied_identities, leased_services};

/// The most attempts without a pause, even if coordinators contradict each other.
const IMMEDIATE_RETRIES_MAX: u32 = 16;
const RECONNECT_MIN: Duration = Duration::from_millis(50);
const RECONNECT_MAX: Duration = Duration::from_secs(2);

/// The parts of the agent that a session uses.
pub struct SessionContext {
    pub agent: AgentId,
    pub region: RegionId,
    /// The journal that the agent's name is bound to.
    pub journal: JournalId,
    /// Random, for this start.
    pub process: u64,
    pub coordinators: Vec<String>,
    pub identities: Arc<Identities>,
    pub executor: Arc<Executor>,
    pub gate: Arc<CallGate>,
    pub leases: Arc<Leases>,
    pub routing: Arc<RoutingState>,
    pub name_server: Arc<NameServer>,
    /// It has `[name_server] listen`.
    pub serves_dns: bool,
    /// It has `[traffic] listen`.
    pub serves_health_checks: bool,
    /// Where other agents ask this one for promises.
    pub promise_address: Option<String>,
    pub signal_cache: Arc<SignalCache>,
    pub clock: Arc<dyn Clock>,
    pub timers: Arc<TimerMonitor>,
    pub probe_delay: Arc<ProbeDelay>,
    pub watchlist: watch::Sender<Arc<Vec<WatchedService>>>,
    pub diagnostics: Arc<dyn Diagnostics>,
    pub aws_events: Arc<EventReports>,
    /// The leaders' reports, kept for when no leader answers.
    pub watchlist_store: Arc<WatchlistStore>,
}

impl SessionContext {
    /// The report by which the leader decides whether to trust this agent's observations.
    fn self_report(&self) -> v1::SelfReport {
        let (peers, peers_unreachable) = self.signal_cache.peers();
        let now = self.clock.stamp();
        let timer_delay = self.timers.recent_max(now).max(self.probe_delay.recent_max(now));
        v1::SelfReport::from(&SelfReport { timer_delay, peers, peers_unreachable })
    }
}

/// How a session, or the attempt at one, ended.
#[derive(Debug)]
enum SessionEnd {
    NotLeader(Option<String>),
    Lost(SessionError),
    /// The session is open, but no Pong arrives.
    Unresponsive,
    Stopped,
}

#[derive(Debug)]
struct SessionError {
    reason: String,
    /// The coordinator was reachable.
    reached: bool,
    /// What a person has to do first, if retrying alone does not help.
    hint: Option<&'static str>,
}

/// Keeps a session until `stop`.
pub async fn run(context: &SessionContext, stop: &CancellationToken) {
    let locator = Mutex::new(LeaderLocator::new(context.coordinators.clone(), context.region.clone()));
    let mut runner = SessionRunner {
        context,
        stop,
        locator: &locator,
        highest_term: AtomicU64::new(0),
        direct_backoff: DirectLinkBackoff::default(),
    };
    let mut backoff = Backoff::seeded_by_os(RECONNECT_MIN, RECONNECT_MAX);
    // Warn only once between two sessions, since every attempt would log the same.
    let mut warned = false;
    let throttle = LogThrottle::new();
    // Since the last welcome, and since the last pause.
    let (mut attempts, mut immediate_retries) = (0usize, 0u32);
    while !stop.is_cancelled() {
        systemd::heartbeat("session");
        let Some(target) = lock(&locator).target() else { return };
        let session = tokio::select! {
            session = stream::connect(context, &target, &locator, &runner.highest_term, stream::response_timeout(context, attempts)) => session,
            () = stop.cancelled() => return,
        };
        let (welcomed, target, end) = match session {
            Ok(session) => {
                (warned, attempts, immediate_retries) = (false, 0, 0);
                backoff.reset();
                let (target, end) = runner.run(target, session).await;
                (true, target, end)
            }
            Err(end) => {
                attempts = attempts.saturating_add(1);
                (false, target, end)
            }
        };
        let next = match end {
            SessionEnd::Stopped => return,
            SessionEnd::NotLeader(leader) => {
                tracing::debug!(coordinator = target.address, leader, "not the leader");
                lock(&locator).redirect(&target, leader)
            }
            SessionEnd::Unresponsive => {
                tracing::info!(coordinator = target.address, "no session: the coordinator stopped answering");
                lock(&locator).record_timeout(&target)
            }
            SessionEnd::Lost(SessionError { reason, reached, hint }) => {
                let coordinator = &target.address;
                match hint {
                    Some(hint) if !warned => {
                        warned = true;
                        tracing::warn!(coordinator, reason, hint, "no session: operator action is required");
                    }
                    Some(_) | None => {
                        if let Some(suppressed) = throttle.log(&format!("{coordinator}: {reason}")) {
                            tracing::info!(coordinator, reason, welcomed, suppressed, "no session");
                        }
                    }
                }
                if reached { lock(&locator).record_disconnect(&target) } else { lock(&locator).record_failure(&target) }
            }
        };
        if next == Reconnect::Immediately && immediate_retries < IMMEDIATE_RETRIES_MAX {
            immediate_retries += 1;
            continue;
        }
        immediate_retries = 0;
        tokio::select! {
            () = tokio::time::sleep(backoff.next_delay()) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Runs a session and, while another coordinator forwards it, tries to reconnect directly to the leader.
struct SessionRunner<'a> {
    context: &'a SessionContext,
    stop: &'a CancellationToken,
    locator: &'a Mutex<LeaderLocator<String>>,
    /// A leader of an older term than this was deposed before it welcomed this agent.
    highest_term: AtomicU64,
    direct_backoff: DirectLinkBackoff,
}

impl SessionRunner<'_> {
    /// Runs until no session is left. Returns the last session's target and how it ended.
    async fn run(
        &mut self,
        mut target: ConnectTarget<String>,
        mut session: SessionStreams,
    ) -> (ConnectTarget<String>, SessionEnd) {
        let mut direct_since = None;
        loop {
            // The coordinator that was to forward the session may be the leader by now.
            if !session.forwarded {
                target.forward_to = None;
            }
            lock(self.locator).record_connected(&target);
            let Some(leader) = target.forward_to.clone() else {
                let started_at = direct_since.take();
                let end = stream::run(self.context, session, self.stop).await;
                if let Some(started_at) = started_at {
                    self.direct_backoff.record_session(Instant::elapsed(&started_at));
                }
                return (target, end);
            };
            let leader = ConnectTarget { address: leader, forward_to: None };
            match self.forward_until_direct(session, &leader).await {
                Ok(direct) => {
                    tracing::info!(
                        coordinator = leader.address,
                        by = target.address,
                        "the leader is directly reachable again"
                    );
                    direct_since = Some(Instant::now());
                    (target, session) = (leader, direct);
                }
                Err(end) => return (target, end),
            }
        }
    }

    /// Opens the direct session before it drops the forwarded one. The leader ends the forwarded session itself; if the
    /// agent detects that first, it waits for the direct attempt in progress.
    async fn forward_until_direct(
        &self,
        session: SessionStreams,
        leader: &ConnectTarget<String>,
    ) -> Result<SessionStreams, SessionEnd> {
        let is_connecting = AtomicBool::new(false);
        let direct = async {
            loop {
                reachability::until_reachable(&leader.address, &self.context.identities, self.direct_backoff).await;
                is_connecting.store(true, Ordering::Relaxed);
                if let Ok(direct) =
                    stream::connect(self.context, leader, self.locator, &self.highest_term, stream::RESPONSE_TIMEOUT)
                        .await
                    && !direct.forwarded
                {
                    return direct;
                }
                is_connecting.store(false, Ordering::Relaxed);
            }
        };
        tokio::pin!(direct);
        let end = tokio::select! {
            direct = &mut direct => return Ok(direct),
            end = stream::run(self.context, session, self.stop) => end,
        };
        if is_connecting.load(Ordering::Relaxed) && !matches!(end, SessionEnd::Stopped) {
            // A new attempt would start only after a pause that is longer than this timeout.
            if let Ok(direct) = timeout(stream::RESPONSE_TIMEOUT, &mut direct).await {
                return Ok(direct);
            }
        }
        Err(end)
    }
}

fn lock(locator: &Mutex<LeaderLocator<String>>) -> MutexGuard<'_, LeaderLocator<String>> {
    locator.lock().unwrap_or_else(PoisonError::into_inner)
}
