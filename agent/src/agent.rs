//! A running agent: all parts wired together, so that the binary and tests start the same thing.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use mesh_provider_api::inbox::Inbox;
use mesh_provider_api::records::ZoneNameServers;
use mesh_provider_api::{Diagnostics, Probes, Provider};
use mesh_runtime::backoff::os_seed;
use mesh_runtime::client::MeshClient;
use mesh_runtime::grpc::Listener;
use mesh_runtime::monitor::{HealthSource, Monitor};
use mesh_runtime::renew;
use mesh_runtime::shutdown::Shutdown;
use mesh_runtime::systemd::Systemd;
use mesh_runtime::tls::Identities;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::aws_events::{self, EventConsumer, EventReports};
use crate::clock::{Clock, SystemClock};
use crate::config::AgentConfig;
use crate::emergency::Emergency;
use crate::emergency::watchlist_store::WatchlistStore;
use crate::executor::{Executor, ExecutorSettings};
use crate::gate::CallGate;
use crate::journal::{Journal, JournalLog, Log};
use crate::lease::Leases;
use crate::listeners::LeaseListeners;
use crate::monitoring;
use crate::name_server::{self, NameServer};
use crate::prober::Prober;
use crate::prober::delay::ProbeDelay;
use crate::prober::signal_cache::SignalCache;
use crate::session::{self, SessionContext};
use crate::timers::TimerMonitor;
use crate::traffic::{self, RoutingState};

/// Added to the call timeout, so that the provider's own timeout fires first. It ends calls that have none.
const CALL_TIMEOUT_MARGIN: Duration = Duration::from_secs(5);
/// One observation may be several calls, and a verification several requests.
const OBSERVE_DEADLINE: Duration = Duration::from_secs(60);

/// The agent's interfaces to external systems: the providers in production, scripts in tests.
#[derive(Clone)]
pub struct Backends {
    pub provider: Arc<dyn Provider>,
    pub probes: Arc<dyn Probes>,
    pub diagnostics: Arc<dyn Diagnostics>,
    /// The queue of AWS Health events, if one is configured.
    pub inbox: Option<Arc<dyn Inbox>>,
}

/// A callback that receives the agent's leases.
pub type LeaseObserver = Box<dyn FnOnce(&Arc<Leases>) + Send>;

/// The agent's environment. A simulation replaces each part.
pub struct Environment {
    pub clock: Arc<dyn Clock>,
    /// Wraps the log through which the journal is written.
    pub log: Box<dyn FnOnce(JournalLog) -> Arc<dyn Log> + Send>,
    /// Replaces the configured listener for promise requests, and the address advertised to other agents.
    pub promises: Option<(Box<dyn Listener>, String)>,
    /// Receives the leases before any write lease can be held.
    pub lease_observer: LeaseObserver,
}

impl Default for Environment {
    fn default() -> Self {
        let log = Box::new(|log| Arc::new(log) as Arc<dyn Log>);
        Self { clock: Arc::new(SystemClock), log, promises: None, lease_observer: Box::new(|_| ()) }
    }
}

/// The certificate's identity must match the configured one.
pub fn identities(config: &AgentConfig) -> anyhow::Result<Arc<Identities>> {
    let identities = Identities::load(&config.tls, &config.mesh).context("reading the certificate")?;
    let identity = identities.identity();
    let is_ours = identity.role == mesh_core::auth::AccessRole::Agent
        && identity.name == config.agent.as_str()
        && identity.region == config.region;
    anyhow::ensure!(
        is_ours,
        "the certificate belongs to {identity}, but the configuration specifies agent {} of {}: correct one of \
         them",
        config.agent,
        config.region
    );
    Ok(identities)
}

/// Runs until `shutdown`, then drains: no new call starts, calls in flight are finished and journalled, and unfinished
/// work stays in the journal for the next start.
pub async fn run(
    config: &AgentConfig,
    identities: Arc<Identities>,
    backends: Backends,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    run_in(Environment::default(), config, identities, backends, shutdown).await
}

/// Like [`run`], in the given environment instead of the system's.
pub async fn run_in(
    environment: Environment,
    config: &AgentConfig,
    identities: Arc<Identities>,
    backends: Backends,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    let Environment { clock, log: wrap_log, promises, lease_observer } = environment;
    let mut listeners = LeaseListeners::bind(&config.lease).await?.advertise_route_to(&config.coordinators);
    if let Some((listener, address)) = promises {
        listeners = listeners.with_promise_listener(listener, address);
    }
    let traffic_listener = traffic::bind(&config.traffic).await?;
    let dns_sockets = name_server::bind(&config.name_server).await?;
    let monitor = Monitor::start(&config.metrics).await.context("binding the address of [metrics]")?;
    let journal = Journal::open(&config.data_dir, clock.stamp().unix()).context("opening the journal")?;
    let journal_id = journal.id();
    let log = JournalLog::new(journal);
    let mut journal_failed = log.failed();
    let settings = ExecutorSettings {
        region: config.region.clone(),
        call_deadline: config.call_timeout() + CALL_TIMEOUT_MARGIN,
        observe_deadline: OBSERVE_DEADLINE,
    };
    let log = wrap_log(log);
    let provider = Arc::clone(&backends.provider);
    let (region, call_deadline) = (config.region.clone(), settings.call_deadline);
    let leases = Leases::start(Arc::clone(&log), Arc::clone(&clock), region, call_deadline);
    lease_observer(&leases);
    let watchlist_store = WatchlistStore::open(&config.data_dir);
    let stored_watchlist = watchlist_store.list();
    if !stored_watchlist.services.is_empty() {
        leases.watch(&session::leased_services(&stored_watchlist));
    }
    if !stored_watchlist.denied.is_empty() {
        identities.denials().set(session::denied_identities(&stored_watchlist));
    }
    let routing = RoutingState::new(config.region.clone(), Arc::clone(&clock), Arc::clone(&leases));
    let zones = ZoneNameServers(config.name_server.zones.clone());
    let dns_leases = Arc::clone(&leases);
    let name_server =
        NameServer::open(&zones, &config.data_dir, Arc::clone(&clock), move |writer| dns_leases.may_route_to(writer));
    let gate = CallGate::with_leases(Arc::clone(&clock), Arc::clone(&leases));
    let executor = Executor::start(log, Arc::clone(&gate), backends.provider, Arc::clone(&clock), settings);
    let signal_cache = Arc::new(SignalCache::default());
    let (watchlist, watched) = watch::channel(Arc::default());
    let aws_events = Arc::new(EventReports::default());
    let probe_delay = Arc::new(ProbeDelay::default());
    let prober = Prober {
        observer: config.agent.clone(),
        region: config.region.clone(),
        probes: backends.probes,
        signal_cache: Arc::clone(&signal_cache),
        clock: Arc::clone(&clock),
        probe_delay: Arc::clone(&probe_delay),
        seed: os_seed(),
    };
    let timers = Arc::new(TimerMonitor::default());
    let context = SessionContext {
        agent: config.agent.clone(),
        region: config.region.clone(),
        journal: journal_id,
        process: os_seed(),
        coordinators: config.coordinators.clone(),
        identities: Arc::clone(&identities),
        executor: Arc::new(executor),
        gate: Arc::clone(&gate),
        leases: Arc::clone(&leases),
        routing: Arc::clone(&routing),
        name_server: Arc::clone(&name_server),
        serves_dns: dns_sockets.is_some(),
        serves_health_checks: traffic_listener.is_some(),
        promise_address: listeners.promise_address.clone(),
        signal_cache,
        clock,
        timers: Arc::clone(&timers),
        probe_delay,
        watchlist,
        diagnostics: backends.diagnostics,
        aws_events: Arc::clone(&aws_events),
        watchlist_store: Arc::clone(&watchlist_store),
    };
    let emergency = Arc::new(Emergency {
        mesh: config.mesh.clone(),
        agent: config.agent.clone(),
        region: config.region.clone(),
        data_dir: config.data_dir.clone(),
        clock: Arc::clone(&context.clock),
        gate: Arc::clone(&gate),
        leases: Arc::clone(&leases),
        executor: Arc::clone(&context.executor),
        identities: Arc::clone(&identities),
        watchlist_store: Arc::clone(&watchlist_store),
        signal_cache: Arc::clone(&context.signal_cache),
        start_lock: Default::default(),
        state: Mutex::default(),
    });
    let monitored = Arc::new(monitoring::AgentMonitor {
        gate: Arc::clone(&gate),
        leases: Arc::clone(&leases),
        executor: Arc::clone(&context.executor),
        identities: Arc::clone(&identities),
    });
    monitoring::register_metrics(&monitored);
    monitor.register(Arc::clone(&monitored) as Arc<dyn HealthSource>);
    let stop = CancellationToken::new();
    let _persist_task = AbortOnDropHandle::new(tokio::spawn(watchlist_store.persist()));
    let _listeners = listeners.with_orders(emergency).start(&leases, &identities, &config.region, &stop);
    let _traffic_task = traffic_listener.map(|listener| traffic::start(listener, &routing, &stop));
    let _dns_task = dns_sockets.map(|sockets| name_server::start(sockets, &name_server, &stop));
    let _events_task = backends.inbox.map(|inbox| {
        let (agent, region, watched) = (config.agent.clone(), config.region.clone(), watched.clone());
        let (reports, direct_delivery) = (aws_events, Mutex::default());
        let events = EventConsumer {
            agent,
            region,
            inbox,
            provider,
            reports,
            watched,
            direct_delivery,
            direct_delivery_after: aws_events::DIRECT_DELIVERY_AFTER,
        };
        AbortOnDropHandle::new(tokio::spawn(aws_events::run(Arc::new(events), stop.clone())))
    });
    let _prober_task = AbortOnDropHandle::new(tokio::spawn(prober.run(watched, stop.clone())));
    let _timer_task = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&timers).run(Arc::clone(&context.clock))));
    let _renewal_task = AbortOnDropHandle::new(tokio::spawn(certificate_renewal(config, identities, stop.clone())?));
    let systemd = Systemd::from_environment().context("opening the systemd notification socket")?;
    let _systemd_task = AbortOnDropHandle::new(tokio::spawn(systemd.serve(monitored)));
    tracing::info!(agent = %config.agent, region = %config.region, "agent started");
    tokio::select! {
        // It ends only with `stop`.
        () = session::run(&context, &stop) => anyhow::bail!("the session loop ended: no coordinator is configured"),
        failed = journal_failed.wait_for(|failed| *failed) => {
            let _ = failed;
            anyhow::bail!("the journal cannot be written: this agent can give no more promises");
        }
        () = drain(shutdown, &gate) => {}
    }
    stop.cancel();
    tracing::info!(unfinished = context.executor.unfinished().len(), "agent drained");
    Ok(())
}

/// The session continues meanwhile, so that outcomes of the last calls are still reported.
async fn drain(shutdown: &Shutdown, gate: &CallGate) {
    shutdown.wait().await;
    if tokio::time::timeout(shutdown.drain(), gate.drain()).await.is_err() {
        tracing::warn!("a call did not finish in time: its outcome is unknown and will be checked at the next start");
    }
}

fn certificate_renewal(
    config: &AgentConfig,
    identities: Arc<Identities>,
    stop: CancellationToken,
) -> anyhow::Result<impl Future<Output = ()> + use<>> {
    let client = MeshClient::new(&config.coordinators, &identities)?;
    let files = config.tls.clone();
    Ok(async move {
        let renewer = |csr| {
            let client = client.clone();
            async move { renew::via_coordinators(&client, csr).await }
        };
        renew::run(identities, files, renewer, stop).await;
    })
}
