//! One simulated agent, and what all of them see.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use mesh_proto::v1;
use mesh_proto::v1::agent_session_client::AgentSessionClient;
use mesh_runtime::grpc;
use mesh_runtime::tls::Identities;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use v1::from_agent::Message as FromAgentMessage;
use v1::signal::Reading;
use v1::to_agent::Message as ToAgentMessage;

pub const SERVICE: &str = "bench";
pub const CHECK: &str = "app";
/// The region that fails.
pub const FAILING_REGION: &str = "us-east-1";
pub const HEALTHY_REGION: &str = "us-west-2";
/// Between two probes of the second: the fourth failure completes it, whatever the timers' jitter.
pub const SUSTAINED: Duration = Duration::from_millis(2500);

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const OUTBOUND: usize = 16;

/// The service's simulated health, and the agents' reports about it.
pub struct Scenario {
    failing: Mutex<Option<Instant>>,
    /// Agents outside the failing region.
    pub outside: AtomicU64,
    /// When the agents reported a sustained failure.
    sustained_at: Mutex<Vec<Instant>>,
    pongs: Mutex<Vec<Duration>>,
    started: (Instant, SystemTime),
}

impl Default for Scenario {
    fn default() -> Self {
        Self {
            failing: Mutex::default(),
            outside: AtomicU64::new(0),
            sustained_at: Mutex::default(),
            pongs: Mutex::default(),
            started: (Instant::now(), SystemTime::now()),
        }
    }
}

impl Scenario {
    /// The check fails from now on. Times since the Unix epoch.
    pub fn fail(&self) -> Duration {
        let now = Instant::now();
        lock(&self.sustained_at).clear();
        *lock(&self.failing) = Some(now);
        self.unix(now)
    }

    pub fn heal(&self) {
        *lock(&self.failing) = None;
    }

    /// The time of the report that completed the majority.
    pub fn quorum_at(&self) -> Option<Duration> {
        let mut sustained_at = lock(&self.sustained_at).clone();
        sustained_at.sort_unstable();
        let needed = usize::try_from(self.outside.load(Ordering::Relaxed) / 2).ok()?.max(1);
        sustained_at.get(needed).map(|at| self.unix(*at))
    }

    pub fn take_pongs(&self) -> Vec<Duration> {
        std::mem::take(&mut *lock(&self.pongs))
    }

    fn unix(&self, at: Instant) -> Duration {
        let started = self.started.1.duration_since(UNIX_EPOCH).unwrap_or_default();
        started + at.saturating_duration_since(self.started.0)
    }
}

/// Who it is, and when in the second it probes.
pub struct Agent {
    pub name: String,
    pub region: String,
    pub identities: Arc<Identities>,
    pub phase: Duration,
}

/// What an agent is answered.
pub enum OpenOutcome<'a> {
    Welcome(Box<Session<'a>>),
    /// The leader, if it is known.
    NotLeader(Option<String>),
}

/// How a session ended that no error did.
pub enum SessionEnd {
    NotLeader(Option<String>),
}

/// A session that was welcomed.
pub struct Session<'a> {
    agent: &'a Agent,
    outbound: mpsc::Sender<v1::FromAgent>,
    inbound: Streaming<v1::ToAgent>,
}

impl<'a> Session<'a> {
    pub async fn open(agent: &'a Agent, address: &str) -> anyhow::Result<OpenOutcome<'a>> {
        let channel = grpc::connect(address, &agent.identities)?;
        let (outbound, messages) = mpsc::channel(OUTBOUND);
        let hello = FromAgentMessage::Hello(v1::Hello {
            agent: agent.name.clone(),
            region: agent.region.clone(),
            version: "bench".to_owned(),
            ..Default::default()
        });
        outbound.send(v1::FromAgent { message: Some(hello) }).await?;
        let inbound = AgentSessionClient::new(channel).open(ReceiverStream::new(messages)).await?.into_inner();
        let mut session = Self { agent, outbound, inbound };
        match session.inbound.message().await?.and_then(|message| message.message) {
            Some(ToAgentMessage::Welcome(_)) => Ok(OpenOutcome::Welcome(Box::new(session))),
            Some(ToAgentMessage::NotLeader(redirect)) => Ok(OpenOutcome::NotLeader(redirect.leader)),
            other => bail!("{other:?} instead of a welcome"),
        }
    }

    /// Until the session ends.
    pub async fn run(mut self, scenario: &Scenario) -> anyhow::Result<SessionEnd> {
        let mut ticks = interval_at(tokio::time::Instant::now() + self.agent.phase, REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut nonce, mut pinged) = (0, BTreeMap::new());
        let mut failing_since = None;
        loop {
            tokio::select! {
                received = self.inbound.message() => match received?.context("the coordinator ended it")?.message {
                    Some(ToAgentMessage::Pong(pong)) => if let Some(at) = pinged.remove(&pong.nonce) {
                        pinged.retain(|nonce, _| *nonce > pong.nonce);
                        lock(&scenario.pongs).push(Instant::now().saturating_duration_since(at));
                    },
                    Some(ToAgentMessage::NotLeader(redirect)) => return Ok(SessionEnd::NotLeader(redirect.leader)),
                    _ => {}
                },
                _ = ticks.tick() => {
                    nonce += 1;
                    let now = Instant::now();
                    pinged.insert(nonce, now);
                    let self_report = Some(v1::SelfReport { timer_delay_ms: 0, peers: 2, peers_dead: 0 });
                    self.send(FromAgentMessage::Ping(v1::Ping { nonce, self_report, ..Default::default() })).await?;
                    failing_since = lock(&scenario.failing).map(|_| failing_since.unwrap_or(now));
                    self.send(FromAgentMessage::Signals(self.signals(failing_since.map(|since| now.saturating_duration_since(since))))).await?;
                    scenario.record(self.agent, failing_since, now);
                }
            }
        }
    }

    async fn send(&self, message: FromAgentMessage) -> anyhow::Result<()> {
        Ok(self.outbound.send(v1::FromAgent { message: Some(message) }).await?)
    }

    fn signals(&self, fails_for: Option<Duration>) -> v1::Signals {
        let signal = |region: &str, reading, failing_for_ms| v1::Signal {
            observer: self.agent.name.clone(),
            observer_region: self.agent.region.clone(),
            service: SERVICE.to_owned(),
            region: region.to_owned(),
            subject: CHECK.to_owned(),
            reading: Some(reading),
            at: 1,
            failing_for_ms,
            ..Default::default()
        };
        let duration = fails_for.map(|duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
        let failing = |_| Reading::Failing(v1::Failing { reason: "no answer".to_owned(), since: 1 });
        let failing_signal = signal(FAILING_REGION, duration.map_or(Reading::PassingMs(5), failing), duration);
        v1::Signals { signals: vec![failing_signal, signal(HEALTHY_REGION, Reading::PassingMs(5), None)] }
    }
}

impl Scenario {
    fn record(&self, agent: &Agent, failing_since: Option<Instant>, now: Instant) {
        let is_sustained = |since: Instant| {
            let duration = now.saturating_duration_since(since);
            // The first time.
            duration >= SUSTAINED && duration < SUSTAINED + REPORT_INTERVAL
        };
        if agent.region != FAILING_REGION && failing_since.is_some_and(is_sustained) {
            lock(&self.sustained_at).push(now);
        }
    }
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
