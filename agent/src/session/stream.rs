//! One session, from Hello to its end. Nothing here waits for the disk or for a provider: such answers come from tasks
//! that end with the session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mesh_core::agent::leader_discovery::{ConnectTarget, LeaderLocator};
use mesh_core::auth::denied::{Denial, DenyList};
use mesh_core::model::ids::{Generation, RegionId, RunId, ServiceId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::job::Job;
use mesh_core::state::run::StallKind;
use mesh_proto::v1;
use mesh_proto::v1::agent_session_client::AgentSessionClient;
use mesh_runtime::connect_error::connect_error;
use mesh_runtime::{grpc, systemd};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Streaming};
use v1::from_agent::Message as Outbound;
use v1::to_agent::Message as Inbound;

use super::{SessionContext, SessionEnd, SessionError, diagnostics};
use crate::executor::{OfferResult, OutcomeReport};
use crate::journal::IntentId;
use crate::journal::record::intent_id;
use crate::lease::LeaseSettings;
use crate::prober::spec::WatchedService;

/// The most outgoing messages that the leader has not received yet.
const OUTBOUND_MAX: usize = 256;
/// The time limit for a connection and for a Welcome.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Pings per length of the shortest lease, so that one lost answer does not end a write lease. Leases of 4 s and more
/// are renewed every second.
const PINGS_PER_LEASE: u32 = 4;
const PING_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// After this long without a Pong, another coordinator is tried. Permission lasts 5 s, so there is time to find one.
const PONG_TIMEOUT_MAX: Duration = Duration::from_secs(3);
/// The silence limit is the shortest lease divided by this, which leaves time to reach the leader another way. The
/// limit stays longer than the time between two Pongs.
const PONG_TIMEOUT_DIVISOR: u32 = 3;
const PONG_TIMEOUT_MIN: Duration = Duration::from_millis(1_500);
/// An outcome that is not acknowledged is sent again in the same session: its commit may have failed.
const RESEND_INTERVAL: Duration = Duration::from_secs(5);
/// New observations are reported at least this often. The leader relies on that (`core/health`).
const SIGNALS_INTERVAL: Duration = Duration::from_secs(1);
/// Urgent signals within this interval are sent together, since a lost region fails hundreds of probes.
const SIGNALS_DEBOUNCE: Duration = Duration::from_millis(100);
const SIGNALS_PER_MESSAGE: usize = 256;
/// Halts, checks and acknowledgements that are being worked on.
const TASKS_MAX: usize = 256;

/// The codes that refuse an agent's identity. Every coordinator would answer the same.
const REFUSALS: [Code; 4] =
    [Code::PermissionDenied, Code::Unauthenticated, Code::InvalidArgument, Code::FailedPrecondition];

struct Session<'a> {
    context: &'a SessionContext,
    outbound: mpsc::Sender<v1::FromAgent>,
    reported: BTreeMap<IntentId, Instant>,
    tasks: JoinSet<()>,
    last_pong: Instant,
    signals_sent: u64,
    /// The stalls that were last reported to this leader; `None` before the first report.
    stalls: Option<Vec<(IntentId, StallKind, String)>>,
    /// Events of AWS Health that were reported in this session, and when.
    events: BTreeMap<String, Instant>,
}

/// A session that was welcomed.
pub struct SessionStreams {
    outbound: mpsc::Sender<v1::FromAgent>,
    inbound: Streaming<v1::ToAgent>,
    /// Another coordinator forwards the session.
    pub forwarded: bool,
}

fn pong_timeout(context: &SessionContext) -> Duration {
    let share = context.leases.shortest_duration().map_or(PONG_TIMEOUT_MAX, |lease| lease / PONG_TIMEOUT_DIVISOR);
    share.clamp(PONG_TIMEOUT_MIN, PONG_TIMEOUT_MAX)
}

fn ping_interval(context: &SessionContext) -> Duration {
    context
        .leases
        .shortest_duration()
        .map_or(PING_INTERVAL, |lease| lease / PINGS_PER_LEASE)
        .clamp(PING_INTERVAL_MIN, PING_INTERVAL)
}

/// How long to wait for an answer: as long as the leases allow until every coordinator has been tried once, then as
/// long as the slowest link may take.
pub fn response_timeout(context: &SessionContext, attempts: usize) -> Duration {
    if attempts < context.coordinators.len() { pong_timeout(context).min(RESPONSE_TIMEOUT) } else { RESPONSE_TIMEOUT }
}

/// Opens a session and waits up to `limit` for the Welcome.
pub async fn connect(
    context: &SessionContext,
    target: &ConnectTarget<String>,
    locator: &Mutex<LeaderLocator<String>>,
    highest_term: &AtomicU64,
    limit: Duration,
) -> Result<SessionStreams, SessionEnd> {
    let address = target.address.as_str();
    let lost = |reason: String, reached| Err(SessionEnd::Lost(SessionError { reason, reached, hint: None }));
    let (outbound, messages) = mpsc::channel(OUTBOUND_MAX);
    let (inbound, first) = match timeout(limit, open(context, target, &outbound, messages)).await {
        Ok(Ok(streams)) => streams,
        Ok(Err(error)) => return Err(SessionEnd::Lost(error)),
        Err(_) => return lost(format!("no answer within {limit:?}"), false),
    };
    match first {
        Some(Inbound::Welcome(welcome)) => {
            let highest = highest_term.fetch_max(welcome.term, Ordering::Relaxed);
            if welcome.term < highest {
                return lost(
                    format!(
                        "its term {} is stale: this agent has already had a session in term {highest}",
                        welcome.term
                    ),
                    true,
                );
            }
            let forwarded = welcome.forwarded;
            if !forwarded {
                record_region(locator, target, welcome.region);
            }
            tracing::info!(
                coordinator = address,
                term = welcome.term,
                leader = welcome.leader,
                forwarded,
                "session begins"
            );
            Ok(SessionStreams { outbound, inbound, forwarded })
        }
        Some(Inbound::NotLeader(redirect)) => {
            record_region(locator, target, redirect.region.clone());
            Err(not_leader(redirect))
        }
        _ => lost("its first message was not a Welcome".to_owned(), true),
    }
}

/// Records the coordinator's region. Older coordinators do not report it.
fn record_region(locator: &Mutex<LeaderLocator<String>>, target: &ConnectTarget<String>, region: String) {
    if let Ok(region) = RegionId::new(region) {
        super::lock(locator).record_region(&target.address, region);
    }
}

fn not_leader(redirect: v1::NotLeader) -> SessionEnd {
    SessionEnd::NotLeader(redirect.leader.filter(|leader| !leader.is_empty()))
}

/// Runs the session until it ends.
pub async fn run(context: &SessionContext, streams: SessionStreams, stop: &CancellationToken) -> SessionEnd {
    let SessionStreams { outbound, mut inbound, .. } = streams;
    context.gate.session_started();
    let mut session = Session {
        context,
        outbound,
        reported: BTreeMap::new(),
        tasks: JoinSet::new(),
        last_pong: Instant::now(),
        signals_sent: 0,
        stalls: None,
        events: BTreeMap::new(),
    };
    session.run(&mut inbound, stop).await
}

async fn open(
    context: &SessionContext,
    target: &ConnectTarget<String>,
    outbound: &mpsc::Sender<v1::FromAgent>,
    messages: mpsc::Receiver<v1::FromAgent>,
) -> Result<(Streaming<v1::ToAgent>, Option<Inbound>), SessionError> {
    let hello = Outbound::Hello(v1::Hello {
        agent: context.agent.to_string(),
        region: context.region.to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        unfinished: context.executor.unfinished().iter().map(|intent| intent.seq.0).collect(),
        promise_address: context.promise_address.clone(),
        forward_to: target.forward_to.clone(),
        journal: context.journal.0.to_vec(),
        process: context.process,
        serves_dns: context.serves_dns,
        serves_health_checks: context.serves_health_checks,
        mesh_instance: context.watchlist_store.list().mesh_instance,
    });
    let _ = outbound.try_send(v1::FromAgent { message: Some(hello) });
    let channel = grpc::connect(&target.address, &context.identities).map_err(|error| SessionError {
        reason: error.to_string(),
        reached: false,
        hint: Some(error.hint()),
    })?;
    let mut client = AgentSessionClient::new(channel);
    let response = client.open(ReceiverStream::new(messages)).await.map_err(|status| session_error(&status))?;
    let mut inbound = response.into_inner();
    let first = inbound.message().await.map_err(|status| session_error(&status))?;
    Ok((inbound, first.and_then(|first| first.message)))
}

fn session_error(status: &tonic::Status) -> SessionError {
    let hint = match connect_error(status) {
        Some(error) => error.is_permanent().then(|| error.hint()),
        // The coordinator's error already contains the remedy.
        None => REFUSALS.contains(&status.code()).then_some("fix the reported cause, then restart this agent"),
    };
    SessionError { reason: format_status(status), reached: REFUSALS.contains(&status.code()), hint }
}

fn format_status(status: &tonic::Status) -> String {
    format!("{}: {}", status.code(), status.message())
}

impl Session<'_> {
    async fn run(&mut self, inbound: &mut Streaming<v1::ToAgent>, stop: &CancellationToken) -> SessionEnd {
        let lost = |reason: String| SessionEnd::Lost(SessionError { reason, reached: true, hint: None });
        let (mut next_ping, mut signals) = (Instant::now(), interval(SIGNALS_INTERVAL));
        signals.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut outcomes = self.context.executor.outcomes();
        let mut renewals = self.context.leases.renewal_requests();
        let mut signal_cache = self.context.signal_cache.changes();
        let mut events = self.context.aws_events.changes();
        self.context.aws_events.begin_session();
        let (mut debouncing, mut debounce_until) = (false, Instant::now());
        loop {
            tokio::select! {
                () = stop.cancelled() => return SessionEnd::Stopped,
                () = sleep_until(self.last_pong + pong_timeout(self.context)) => return SessionEnd::Unresponsive,
                received = inbound.message() => match received {
                    Ok(Some(v1::ToAgent { message: Some(Inbound::NotLeader(redirect)) })) => {
                        return not_leader(redirect);
                    }
                    Ok(Some(message)) => if let Err(reason) = self.handle_message(message) { return lost(reason) },
                    Ok(None) => return lost("the coordinator closed the session".to_owned()),
                    Err(status) => return lost(format_status(&status)),
                },
                () = sleep_until(next_ping) => {
                    systemd::heartbeat("session");
                    next_ping = Instant::now() + ping_interval(self.context);
                    self.ping();
                    self.report_outcomes();
                    self.report_stalls();
                    self.report_events();
                }
                Ok(()) = events.changed() => self.report_events(),
                Ok(()) = renewals.changed() => self.ping(),
                Ok(()) = outcomes.changed() => self.report_outcomes(),
                Ok(()) = signal_cache.changed(), if !debouncing => {
                    self.send_signals();
                    (debouncing, debounce_until) = (true, Instant::now() + SIGNALS_DEBOUNCE);
                }
                () = sleep_until(debounce_until), if debouncing => debouncing = false,
                _ = signals.tick() => self.send_signals(),
                Some(_) = self.tasks.join_next() => {}
            }
        }
    }

    /// An error ends the session.
    fn handle_message(&mut self, message: v1::ToAgent) -> Result<(), String> {
        if self.tasks.len() >= TASKS_MAX {
            return Err(format!("more than {TASKS_MAX} of its requests are open"));
        }
        match message.message {
            Some(Inbound::Pong(pong)) => self.handle_pong(pong)?,
            Some(Inbound::PingNow(_)) => self.ping(),
            Some(Inbound::Offer(job)) => {
                self.handle_offer(Job::try_from(job).map_err(|error| format!("invalid offer: {error}"))?);
            }
            Some(Inbound::OutcomeAck(ack)) => self.handle_ack(intent_id(ack.service, ack.intent)?),
            Some(Inbound::Halt(halt)) => self.handle_halt(RunId::new(halt.run).map_err(|error| error.to_string())?),
            Some(Inbound::Check(request)) => self.handle_check(request),
            Some(Inbound::Diagnostics(diagnostics)) => self.handle_diagnostics(diagnostics),
            Some(Inbound::Watchlist(list)) => self.handle_watchlist(list),
            Some(Inbound::Withdrawn(entry)) => self.context.executor.withdraw(&intent_id(entry.service, entry.intent)?),
            Some(Inbound::Revoked(revoked)) => self.handle_revoked(revoked)?,
            Some(Inbound::AwsEventAck(event_ack)) => self.context.aws_events.handle_ack(&event_ack),
            Some(Inbound::Welcome(_)) => return Err("a second Welcome".to_owned()),
            Some(Inbound::NotLeader(_)) => return Err("it is no longer the leader".to_owned()),
            None => tracing::debug!("a message of an unknown kind"),
        }
        Ok(())
    }

    fn ping(&self) {
        let nonce = self.context.gate.ping();
        let self_report = Some(self.context.self_report());
        let overdue = self.context.identities.overdue_expiry(self.context.clock.stamp().unix());
        self.send(Outbound::Ping(v1::Ping {
            nonce,
            self_report,
            lease_statuses: self.context.leases.statuses(),
            overdue_certificate_until: overdue.map(Timestamp::as_millis),
            orders_ruled_out_ms_ago: self.context.leases.orders_ruled_out_ago().map(duration_millis),
        }));
    }

    fn handle_pong(&mut self, pong: v1::Pong) -> Result<(), String> {
        self.context.name_server.handle_update(pong.served)?;
        // Update the leases before the gate wakes its waiters, so that a task that needs both finds both.
        if let Some(sent) = self.context.gate.ping_sent_at(pong.nonce) {
            self.context.leases.handle_updates(pong.leases, sent)?;
            self.context.routing.handle_updates(pong.routing, sent)?;
            if pong.orders_ruled_out {
                self.context.leases.record_orders_ruled_out(sent);
            }
        }
        let paused: Result<BTreeSet<RunId>, _> = pong.paused_runs.into_iter().map(RunId::new).collect();
        if self.context.gate.pong(pong.nonce, paused.map_err(|error| format!("invalid Pong: {error}"))?) {
            self.last_pong = Instant::now();
            self.context.aws_events.record_leader_contact();
        }
        Ok(())
    }

    fn handle_offer(&mut self, job: Job) {
        let (run, step, token) = (job.run.clone(), job.step.clone(), job.token);
        let offered = self.context.executor.offer(job);
        tracing::info!(%run, %step, intent = %token, offered = offered.name(), "intent offered");
        match offered {
            OfferResult::Accepted | OfferResult::InProgress | OfferResult::Acknowledged => {}
            OfferResult::Finished(report) | OfferResult::Refused(report) => {
                self.report(&report);
            }
        }
    }

    /// Acknowledged once it is on disk.
    fn handle_revoked(&mut self, revoked: v1::Revoked) -> Result<(), String> {
        let service = ServiceId::new(revoked.service).map_err(|error| error.to_string())?;
        let (leases, outbound) = (Arc::clone(&self.context.leases), self.outbound.clone());
        self.tasks.spawn(async move {
            match leases.revoke_below(&service, Generation(revoked.next_generation)).await {
                Ok(()) => {
                    tracing::info!(%service, wanted = revoked.next_generation, "write leases of older generations are revoked");
                    let statuses = v1::LeaseStatuses { lease_statuses: leases.statuses() };
                    let _ = outbound.send(v1::FromAgent { message: Some(Outbound::LeaseStatuses(statuses)) }).await;
                }
                Err(error) => tracing::error!(error = &error as &dyn std::error::Error, %service, "cannot persist the revocation"),
            }
        });
        Ok(())
    }

    fn handle_ack(&mut self, intent: IntentId) {
        self.reported.remove(&intent);
        let executor = Arc::clone(&self.context.executor);
        self.tasks.spawn(async move {
            if let Err(error) = executor.acknowledge(&intent).await {
                tracing::error!(error = &error as &dyn std::error::Error, %intent, "cannot persist the acknowledgement");
            }
        });
    }

    fn handle_halt(&mut self, run: RunId) {
        let (executor, outbound) = (Arc::clone(&self.context.executor), self.outbound.clone());
        self.tasks.spawn(async move {
            executor.halt(&run).await;
            tracing::info!(%run, "halted");
            let ack = Outbound::HaltAck(v1::HaltAck { run: run.to_string() });
            // It fails only when the session is over.
            let _ = outbound.send(v1::FromAgent { message: Some(ack) }).await;
        });
    }

    fn handle_check(&mut self, request: v1::CheckRequest) {
        let (executor, outbound) = (Arc::clone(&self.context.executor), self.outbound.clone());
        self.tasks.spawn(async move {
            let job = request.job.map(Job::try_from);
            let (result, detail) = match job {
                Some(Ok(job)) => executor.check(&job).await,
                Some(Err(error)) => (v1::CheckResult::Unknown, format!("invalid request: {error}")),
                None => (v1::CheckResult::Unknown, "the request names no job".to_owned()),
            };
            let report = Outbound::Check(v1::CheckReport { id: request.id, result: result.into(), detail });
            let _ = outbound.send(v1::FromAgent { message: Some(report) }).await;
        });
    }

    fn handle_diagnostics(&mut self, request: v1::DiagnosticsRequest) {
        let (diagnostics, outbound) = (Arc::clone(&self.context.diagnostics), self.outbound.clone());
        self.tasks.spawn(async move {
            let report = Outbound::Diagnostics(diagnostics::report(diagnostics.as_ref(), request).await);
            let _ = outbound.send(v1::FromAgent { message: Some(report) }).await;
        });
    }

    fn handle_watchlist(&self, list: v1::Watchlist) {
        self.context.identities.denials().set(denied_identities(&list));
        self.context.leases.watch(&leased_services(&list));
        self.context.watchlist_store.update(&list);
        let watched = list.services.into_iter().filter_map(|service| match WatchedService::try_from(service) {
            Ok(watched) => Some(watched),
            Err(error) => {
                tracing::warn!(error, "a service is not watched: this version does not understand it");
                None
            }
        });
        self.context.watchlist.send_replace(Arc::new(watched.collect()));
    }

    fn report_outcomes(&mut self) {
        let now = Instant::now();
        for report in self.context.executor.unacknowledged() {
            let intent = IntentId::from(&report.job);
            let due = self.reported.get(&intent).is_none_or(|at| now.duration_since(*at) >= RESEND_INTERVAL);
            if due && self.report(&report) {
                self.reported.insert(intent, now);
            }
        }
    }

    /// Reports each AWS Health event, and repeats the report until it is answered.
    fn report_events(&mut self) {
        let (now, events) = (Instant::now(), self.context.aws_events.all());
        self.events.retain(|id, _| events.iter().any(|event| event.id == *id));
        for event in events {
            let due = self.events.get(&event.id).is_none_or(|at| now.duration_since(*at) >= RESEND_INTERVAL);
            let id = event.id.clone();
            if due && self.send(Outbound::AwsEvent(event)) {
                self.events.insert(id, now);
            }
        }
    }

    /// Reports the stalls only when they change. The leader tracks their age from the first report.
    fn report_stalls(&mut self) {
        let stalls = self.context.executor.stalls();
        let summary: Vec<_> =
            stalls.iter().map(|(intent, stall)| (intent.clone(), stall.kind, stall.reason.clone())).collect();
        if self.stalls.as_ref() == Some(&summary) {
            return;
        }
        let stall = stalls.into_iter().map(|(intent, stall)| v1::StalledIntent {
            service: intent.service.to_string(),
            intent: intent.seq.0,
            kind: v1::StallKind::from(stall.kind).into(),
            reason: stall.reason,
            for_ms: duration_millis(stall.duration),
        });
        if self.send(Outbound::Stalls(v1::Stalls { stalls: stall.collect() })) {
            self.stalls = Some(summary);
        }
    }

    fn report(&self, report: &OutcomeReport) -> bool {
        self.send(Outbound::Outcome(v1::OutcomeReport {
            service: report.job.service.to_string(),
            run: report.job.run.to_string(),
            step: report.job.step.to_string(),
            direction: v1::Direction::from(report.job.direction).into(),
            intent: report.job.token.intent.0,
            outcome: Some(v1::Outcome::from(&report.outcome)),
        }))
    }

    fn send_signals(&mut self) {
        let (signals, newest) = self.context.signal_cache.signals_since(self.signals_sent, self.context.clock.stamp());
        for chunk in signals.chunks(SIGNALS_PER_MESSAGE) {
            if !self.send(Outbound::Signals(v1::Signals { signals: chunk.to_vec() })) {
                return;
            }
        }
        self.signals_sent = newest;
    }

    /// Returns false if the leader does not accept messages. Important ones are sent again.
    fn send(&self, message: Outbound) -> bool {
        self.outbound.try_send(v1::FromAgent { message: Some(message) }).is_ok()
    }
}

/// The identities that may neither call this agent nor act as the leader. Who denied them and when is left empty;
/// people get that from the coordinators.
pub(crate) fn denied_identities(list: &v1::Watchlist) -> DenyList {
    let denial = |reason: &String| Denial { reason: reason.clone(), by: String::new(), at: Timestamp::default() };
    list.denied.iter().filter_map(|entry| Some((entry.principal.parse().ok()?, denial(&entry.reason)))).collect()
}

/// The services of a watchlist that have leases.
pub(crate) fn leased_services(list: &v1::Watchlist) -> BTreeMap<ServiceId, LeaseSettings> {
    let manifests = list.services.iter().filter_map(|watched| watched.manifest.as_ref());
    let leased = manifests.filter_map(|manifest| {
        let fence = manifest.fence.as_ref().filter(|fence| !fence.fences.is_empty())?;
        let writers = manifest.regions.keys().map(|region| RegionId::new(region.clone()).ok());
        let leased = LeaseSettings {
            duration: Duration::from_millis(fence.length_ms),
            writers: writers.collect::<Option<_>>()?,
        };
        Some((ServiceId::new(manifest.service.clone()).ok()?, leased))
    });
    leased.collect()
}
