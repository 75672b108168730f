//! `AgentSession.Open`: the handshake, then one loop that reads the agent and watches what ends the session.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use mesh_core::auth::{AccessRole, Identity};
use mesh_core::health::latest_signal::SignalAge;
use mesh_core::health::signal::Signal;
use mesh_core::model::ids::{AgentId, IntentSeq, JournalId, RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::StallKind;
use mesh_core::state::{ClusterState, Command, Refusal, Reply};
use mesh_proto::v1;
use mesh_runtime::identity;
use mesh_runtime::log_throttle::LogThrottle;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};
use tracing::{debug, info, warn};
use v1::from_agent::Message as AgentMessage;
use v1::to_agent::Message as CoordinatorMessage;

use super::{aws_events, leases, outcome, relay};
use crate::consensus::ConsensusError;
use crate::node::Node;
use crate::sessions::session::{Listeners, OUTBOUND_MAX, Outbound, Session, StalledIntent, Stalls};
use crate::{denials, refusal};

/// Limits how often a refused session is logged, by agent and reason.
static REFUSAL_LOG_THROTTLE: LogThrottle = LogThrottle::new();
/// The time limit for a new connection to identify itself.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of one agent's outcomes that are committed concurrently. At this limit nothing more is read from the
/// agent.
const PENDING_COMMITS_MAX: usize = 16;
/// Longest version text.
const VERSION_MAX: usize = 64;
/// Maximum number of stalls that an agent reports: one for each intent that it can carry out at a time.
const STALLS_MAX: usize = 64;
/// Maximum length of a stall's reason in characters, because the reason is committed.
const STALL_REASON_MAX: usize = 512;
/// Signals in one message.
const SIGNALS_PER_MESSAGE_MAX: usize = 4096;

pub struct AgentSessionService {
    node: Arc<Node>,
}

impl AgentSessionService {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

type ToAgentStream = Pin<Box<dyn futures::Stream<Item = Result<v1::ToAgent, Status>> + Send>>;

#[tonic::async_trait]
impl v1::agent_session_server::AgentSession for AgentSessionService {
    type OpenStream = ToAgentStream;

    async fn open(&self, request: Request<Streaming<v1::FromAgent>>) -> Result<Response<ToAgentStream>, Status> {
        let caller = identity::caller(&request)?;
        if caller.role != AccessRole::Agent {
            return Err(Status::permission_denied(format!(
                "only agents may open a session, and {caller} is not an agent"
            )));
        }
        let peer = identity::peer(&request)?;
        let via = (peer.role == AccessRole::Coordinator).then(|| format!("{} of {}", peer.name, peer.region));
        let (outbound, messages) = mpsc::channel(OUTBOUND_MAX);
        let node = Arc::clone(&self.node);
        // The response headers are sent at once: an agent may wait for them before it sends Hello.
        tokio::spawn(serve_session(node, SessionCaller { agent: caller, via }, request.into_inner(), outbound));
        Ok(Response::new(Box::pin(ReceiverStream::new(messages))))
    }
}

/// Who opens a session.
struct SessionCaller {
    agent: Identity,
    /// The coordinator that forwarded the session. Such a session is not forwarded again.
    via: Option<String>,
}

enum Handshake {
    Accepted(Arc<Session>),
    /// This node follows a leader that the agent does not reach.
    Forward {
        hello: Box<v1::Hello>,
        leader: String,
    },
    /// This node does not lead and has sent `NotLeader`.
    Redirected,
}

async fn serve_session(
    node: Arc<Node>,
    origin: SessionCaller,
    mut inbound: Streaming<v1::FromAgent>,
    outbound: Outbound,
) {
    let caller = &origin.agent;
    let session = match handshake(&node, &origin, &mut inbound, &outbound).await {
        Ok(Handshake::Accepted(session)) => session,
        Ok(Handshake::Forward { hello, leader }) => {
            relay::forward(&node, caller, (*hello, leader), inbound, outbound).await;
            return;
        }
        Ok(Handshake::Redirected) => return,
        Err(status) => {
            let (agent, region, reason) = (&caller.name, &caller.region, status.message());
            // Without a quorum every agent tries again every few seconds, for as long as that lasts.
            #[expect(clippy::wildcard_enum_match_arm, reason = "all other gRPC codes are treated alike")]
            let line = match status.code() {
                Code::Unavailable => reason.to_owned(),
                _ => format!("{agent}: {reason}"),
            };
            if let Some(suppressed) = REFUSAL_LOG_THROTTLE.log(&line) {
                info!(%agent, %region, reason, suppressed, "session refused");
            }
            let _ = outbound.try_send(Err(status));
            return;
        }
    };
    drop(outbound);
    let via = session.via.as_deref().unwrap_or_default();
    info!(agent = %session.agent, region = %session.region, version = %session.version, via, "session begins");
    let result = run_session(&node, &session, &mut inbound).await;
    node.sessions.unregister(&session);
    session.end("its stream has ended");
    match result {
        Ok(reason) => info!(agent = %session.agent, reason, "session ends"),
        Err(status) => {
            info!(agent = %session.agent, reason = status.message(), "session ends");
            session.send_last(status);
        }
    }
}

async fn handshake(
    node: &Arc<Node>,
    origin: &SessionCaller,
    inbound: &mut Streaming<v1::FromAgent>,
    outbound: &Outbound,
) -> Result<Handshake, Status> {
    let hello = receive_hello(inbound).await?;
    let (agent, region) = verify_identity(&origin.agent, &hello)?;
    if node.draining.is_cancelled() {
        return Err(Status::unavailable("this coordinator is stopping"));
    }
    let journal = journal(&hello)?;
    let mesh_instance = (hello.mesh_instance != 0).then(|| Timestamp::from_millis(hello.mesh_instance));
    match confirm_or_register(node, &agent, &region, |cluster| cluster.check_origin(&agent, journal, mesh_instance))
        .await
    {
        Ok(Reply::Refused(refused)) => return Err(refusal::to_status(&refused)),
        Ok(Reply::Ok | Reply::ManifestApplied { .. } | Reply::RunStarted { .. } | Reply::IntentOpened { .. }) => {}
        Err(ConsensusError::NotLeader { .. }) => {
            if let Some(leader) = relay::forward_target(node, &hello).filter(|_| origin.via.is_none()) {
                return Ok(Handshake::Forward { hello: Box::new(hello), leader });
            }
            let _ = outbound.try_send(Ok(not_leader(node)));
            return Ok(Handshake::Redirected);
        }
        Err(error) => return Err(refusal::from_consensus(&error)),
    }
    check_region(node, &agent, &region)?;
    bind_journal(node, &agent, journal).await?;
    leases::record_address(node, &agent, hello.promise_address.clone()).await;
    let version = hello.version.chars().take(VERSION_MAX).collect();
    let session = Session::new(agent, region, version, outbound.clone()).with_process(hello.process);
    let listeners = Listeners { dns: hello.serves_dns, health_checks: hello.serves_health_checks };
    let session = Arc::new(session.with_listeners(listeners).forwarded_by(origin.via.clone()));
    if node.sessions.for_agent(&session.agent).is_some_and(|live| live.is_other_live_process(&session)) {
        return Err(Status::failed_precondition(format!(
            "another process runs as {}, with a copy of this data directory: stop one of them, and give it a name and an empty \
             data directory of its own. If it has just ended, this one is admitted within seconds",
            session.agent
        )));
    }
    let term = node.replica.leadership().borrow().term;
    session.send(CoordinatorMessage::Welcome(v1::Welcome {
        term,
        leader: node.id,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        forwarded: session.via.is_some(),
        region: node.region.to_string(),
    }));
    Ok(Handshake::Accepted(session))
}

async fn receive_hello(inbound: &mut Streaming<v1::FromAgent>) -> Result<v1::Hello, Status> {
    let first = timeout(HELLO_TIMEOUT, inbound.message()).await;
    let first = first.map_err(|_| Status::deadline_exceeded("no Hello was received within 5 s"))??;
    match first.and_then(|first| first.message) {
        Some(AgentMessage::Hello(hello)) => Ok(hello),
        _ => Err(Status::invalid_argument("the first message of a session must be Hello")),
    }
}

/// The certificate identifies the agent, and Hello must agree with it.
fn verify_identity(caller: &Identity, hello: &v1::Hello) -> Result<(AgentId, RegionId), Status> {
    let invalid = |error: mesh_core::model::ids::NameError| Status::invalid_argument(format!("Hello: {error}"));
    let agent = AgentId::new(hello.agent.as_str()).map_err(invalid)?;
    let region = RegionId::new(hello.region.as_str()).map_err(invalid)?;
    if agent.as_str() != caller.name || region != caller.region {
        return Err(Status::permission_denied(format!(
            "Hello names agent {agent} of {region}, but the certificate is for {} of {}: correct `agent` and \
             `region` in the agent's configuration, or issue it its own certificate",
            caller.name, caller.region
        )));
    }
    Ok((agent, region))
}

/// Proves that this node leads: by ReadIndex for a known agent, or by committing the registration of a new one.
/// An agent that `check` refuses is not registered.
async fn confirm_or_register(
    node: &Node,
    agent: &AgentId,
    region: &RegionId,
    check: impl Fn(&ClusterState) -> Result<(), Refusal>,
) -> Result<Reply, ConsensusError> {
    if node.replica.with_cluster(|cluster| cluster.agents.contains_key(agent) || check(cluster).is_err()) {
        node.replica.read_index().await?;
        match node.replica.with_cluster(|cluster| check(cluster).map(|()| cluster.agents.contains_key(agent))) {
            Err(refused) => return Ok(Reply::Refused(refused)),
            Ok(true) => return Ok(Reply::Ok),
            Ok(false) => {}
        }
    }
    node.replica.propose(Command::RegisterAgent { agent: agent.clone(), region: region.clone() }).await
}

fn check_region(node: &Node, agent: &AgentId, region: &RegionId) -> Result<(), Status> {
    match node.replica.with_cluster(|cluster| cluster.agents.get(agent).map(|record| record.region.clone())) {
        Some(registered) if registered != *region => Err(Status::failed_precondition(format!(
            "agent {agent} is registered in {registered}, not in {region}: an agent's id never moves, choose a new one"
        ))),
        Some(_) | None => Ok(()),
    }
}

fn journal(hello: &v1::Hello) -> Result<Option<JournalId>, Status> {
    if hello.journal.is_empty() {
        return Ok(None);
    }
    let bytes = hello.journal.as_slice().try_into();
    Ok(Some(JournalId(bytes.map_err(|_| Status::invalid_argument("Hello: a journal id must have 16 bytes"))?)))
}

/// Binds the agent's name to one journal. A refusal is not proposed as a command, because an agent that keeps retrying
/// would fill the audit.
async fn bind_journal(node: &Node, agent: &AgentId, journal: Option<JournalId>) -> Result<(), Status> {
    let is_bound = node.replica.with_cluster(|cluster| cluster.check_journal(agent, journal));
    match (is_bound.map_err(|refused| refusal::to_status(&refused))?, journal) {
        (true, _) | (false, None) => Ok(()),
        (false, Some(journal)) => {
            refusal::commit(node, Command::BindJournal { agent: agent.clone(), journal }).await.map(drop)
        }
    }
}

pub(super) fn not_leader(node: &Node) -> v1::ToAgent {
    let leader = node.other_leader().map(|(_, address)| address);
    v1::ToAgent {
        message: Some(CoordinatorMessage::NotLeader(v1::NotLeader { leader, region: node.region.to_string() })),
    }
}

/// Reads the agent until something ends the session: a reason to log, or a status to end the stream with.
async fn run_session(
    node: &Arc<Node>,
    session: &Arc<Session>,
    inbound: &mut Streaming<v1::FromAgent>,
) -> Result<&'static str, Status> {
    let mut leadership = node.replica.leadership();
    let mut watchlist = node.sessions.watchlists.subscribe();
    let (mut pending_outcomes, mut pending_events) = (FuturesUnordered::new(), FuturesUnordered::new());
    // Subscribe before the session is registered, so that no change in between is missed.
    send_watchlist(session, &mut watchlist);
    if !node.sessions.register(session) {
        return Err(Status::resource_exhausted("too many agents have a session"));
    }
    // The agent may have been denied while its session began. In that case nothing has ended this session yet.
    if denials::is_denied(node, session) {
        return Err(Status::permission_denied("its certificate was denied a moment ago"));
    }
    // Create these futures once, because ten thousand sessions share their wait lists.
    let (ended, drained) = (session.ended(), node.draining.cancelled());
    tokio::pin!(ended, drained);
    loop {
        if !leadership.borrow_and_update().is_self {
            session.send(not_leader(node).message.unwrap_or(CoordinatorMessage::NotLeader(v1::NotLeader::default())));
            return Ok("this node is no longer the leader");
        }
        tokio::select! {
            reason = &mut ended => return Err(Status::aborted(reason)),
            () = &mut drained => return Err(Status::unavailable("this coordinator is stopping")),
            changed = leadership.changed() => if changed.is_err() { return Ok("consensus has stopped") },
            // The node owns the sender.
            _ = watchlist.changed() => send_watchlist(session, &mut watchlist),
            result = next_completed(&mut pending_outcomes) => {
                if let Some(acknowledgement) = result? {
                    session.send(CoordinatorMessage::OutcomeAck(acknowledgement));
                }
            }
            event_ack = next_completed(&mut pending_events) => {
                session.send(CoordinatorMessage::AwsEventAck(event_ack?));
            }
            message = inbound.message(), if pending_outcomes.len() < PENDING_COMMITS_MAX && pending_events.len() < PENDING_COMMITS_MAX => {
                let Some(message) = message? else { return Ok("the agent ended it") };
                if !session.record_activity(node.timing.agent_silence) {
                    return Err(Status::aborted("the agent was silent for too long"));
                }
                match message.message {
                    Some(AgentMessage::AwsEvent(report)) => pending_events.push(aws_events::handle_report(node, session, report)),
                    Some(AgentMessage::Outcome(report)) => pending_outcomes.push(outcome::handle_report(node, &session.agent, report)),
                    Some(other) => handle_message(node, session, other)?,
                    None => debug!(agent = %session.agent, "a message of an unknown kind"),
                }
            }
        }
    }
}

async fn next_completed<F>(commits: &mut FuturesUnordered<F>) -> F::Output
where
    F: Future,
{
    match commits.next().await {
        Some(result) => result,
        None => pending().await,
    }
}

fn handle_message(node: &Node, session: &Arc<Session>, message: AgentMessage) -> Result<(), Status> {
    match message {
        AgentMessage::Ping(ping) => {
            if let Some(report) = ping.self_report.filter(|_| is_current_session(node, session)) {
                node.signals.record_self_report(&session.agent, report.into());
            }
            session.set_overdue_expiry(ping.overdue_certificate_until.map(Timestamp::from_millis));
            leases::record(node, session, ping.lease_statuses);
            leases::record_ping(node, session, ping.orders_ruled_out_ms_ago.map(Duration::from_millis));
            node.pongs.enqueue(session, ping.nonce);
        }
        AgentMessage::LeaseStatuses(batch) => leases::record(node, session, batch.lease_statuses),
        AgentMessage::Signals(signals) => record_signals(node, session, signals)?,
        AgentMessage::HaltAck(ack) => match RunId::new(ack.run) {
            Ok(run) => session.handle_halt_ack(&run),
            Err(error) => return Err(Status::invalid_argument(format!("HaltAck: {error}"))),
        },
        AgentMessage::Stalls(batch) => {
            if session.record_stalls(decode_stalls(batch)?) {
                node.sessions.wake_driver();
            }
        }
        AgentMessage::Check(report) => session.handle_check_report(report),
        AgentMessage::Diagnostics(report) => session.handle_diagnostics_report(report),
        AgentMessage::Hello(_) => return Err(Status::invalid_argument("a session must have only one Hello")),
        AgentMessage::AwsEvent(_) => warn!(agent = %session.agent, "unexpected AWS event"),
        AgentMessage::Outcome(_) => warn!(agent = %session.agent, "unexpected outcome"),
    }
    Ok(())
}

fn decode_stalls(batch: v1::Stalls) -> Result<Stalls, Status> {
    if batch.stalls.len() > STALLS_MAX {
        return Err(Status::invalid_argument(format!("more than {STALLS_MAX} stalled intents")));
    }
    let now = Instant::now();
    let decode = |stalled: v1::StalledIntent| {
        let invalid = |error: String| Status::invalid_argument(format!("stalled intent: {error}"));
        let service = ServiceId::new(stalled.service.as_str()).map_err(|error| invalid(error.to_string()))?;
        let kind = StallKind::try_from(stalled.kind()).map_err(|error| invalid(error.to_string()))?;
        let since = now.checked_sub(Duration::from_millis(stalled.for_ms)).unwrap_or(now);
        let reason = stalled.reason.chars().take(STALL_REASON_MAX).collect();
        Ok(((service, IntentSeq(stalled.intent)), StalledIntent { kind, reason, since }))
    };
    batch.stalls.into_iter().map(decode).collect()
}

/// Whether this is the agent's current session. An older session may still deliver messages, which are out of date.
fn is_current_session(node: &Node, session: &Arc<Session>) -> bool {
    node.sessions.for_agent(&session.agent).is_some_and(|current| Arc::ptr_eq(&current, session))
}

fn record_signals(node: &Node, session: &Arc<Session>, signals: v1::Signals) -> Result<(), Status> {
    if signals.signals.len() > SIGNALS_PER_MESSAGE_MAX {
        return Err(Status::invalid_argument(format!("more than {SIGNALS_PER_MESSAGE_MAX} signals in a message")));
    }
    let (now, current) = (Instant::now(), is_current_session(node, session));
    for signal in signals.signals {
        let age = SignalAge {
            observed: Duration::from_millis(signal.age_ms),
            failing: signal.failing_for_ms.map(Duration::from_millis),
            flaps: signal.alternations,
        };
        let signal = Signal::try_from(signal).map_err(|error| Status::invalid_argument(format!("signal: {error}")))?;
        if signal.observer != session.agent || signal.observer_region != session.region {
            let text = format!("signal of {} in the session of {}", signal.observer, session.agent);
            return Err(Status::permission_denied(text));
        }
        if current {
            node.signals.record(signal, age, now);
        }
    }
    Ok(())
}

fn send_watchlist(session: &Session, watchlist: &mut watch::Receiver<Option<Arc<v1::Watchlist>>>) {
    let newest = watchlist.borrow_and_update().clone();
    if let Some(newest) = newest {
        session.send(CoordinatorMessage::Watchlist(newest.as_ref().clone()));
    }
}
