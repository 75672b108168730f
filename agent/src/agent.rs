//! A running agent: all parts wired together, so that the binary and tests start the same thing.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use mesh_provider_api::inbox::Inbox;
use mesh_provider_api::records::Zones;
use mesh_provider_api::{Probes, Provider, Surveys};
use mesh_runtime::backoff::os_seed;
use mesh_runtime::client::MeshClient;
use mesh_runtime::grpc::Listener;
use mesh_runtime::monitor::{Monitor, Watched};
use mesh_runtime::renew;
use mesh_runtime::shutdown::Shutdown;
use mesh_runtime::systemd::Systemd;
use mesh_runtime::tls::Identities;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::aws_events::{self, Events, Reports};
use crate::clock::{Clock, SystemClock};
use crate::config::AgentConfig;
use crate::emergency::Emergency;
use crate::emergency::known::Knowledge;
use crate::executor::{Executor, Settings};
use crate::gate::Gate;
use crate::journal::{Journal, JournalLog, Log};
use crate::lease::Leases;
use crate::names::{self, Names};
use crate::prober::Prober;
use crate::prober::board::Board;
use crate::prober::slip::Slip;
use crate::serving::Serving;
use crate::session::{self, Link};
use crate::steer::{self, Steering};
use crate::timers::Timers;
use crate::watched;

/// Added to the call timeout, so that the provider's own timeout fires first. It ends calls that have none.
const CALL_MARGIN: Duration = Duration::from_secs(5);
/// One observation may be several calls, and a verification several requests.
const OBSERVE_DEADLINE: Duration = Duration::from_secs(60);

/// The agent's interfaces to external systems: the providers in production, scripts in tests.
#[derive(Clone)]
pub struct Outside {
    pub provider: Arc<dyn Provider>,
    pub probes: Arc<dyn Probes>,
    pub surveys: Arc<dyn Surveys>,
    /// The queue of AWS Health events, if one is configured.
    pub inbox: Option<Arc<dyn Inbox>>,
}

/// A callback that receives the agent's leases.
pub type Onlooker = Box<dyn FnOnce(&Arc<Leases>) + Send>;

/// The agent's environment. A simulation replaces each part.
pub struct Surroundings {
    pub clock: Arc<dyn Clock>,
    /// Wraps the log through which the journal is written.
    pub log: Box<dyn FnOnce(JournalLog) -> Arc<dyn Log> + Send>,
    /// Replaces the configured listener for promise requests, and the address advertised to other agents.
    pub promises: Option<(Box<dyn Listener>, String)>,
    /// Receives the leases before any right can be held.
    pub onlooker: Onlooker,
}

impl Default for Surroundings {
    fn default() -> Self {
        let log = Box::new(|log| Arc::new(log) as Arc<dyn Log>);
        Self { clock: Arc::new(SystemClock), log, promises: None, onlooker: Box::new(|_| ()) }
    }
}

/// The certificate's identity must match the configured one.
pub fn identities(config: &AgentConfig) -> anyhow::Result<Arc<Identities>> {
    let identities = Identities::load(&config.tls, &config.mesh).context("reading the certificate")?;
    let identity = identities.identity();
    let is_ours = identity.role == mesh_core::auth::Role::Agent
        && identity.name == config.agent.as_str()
        && identity.region == config.region;
    anyhow::ensure!(
        is_ours,
        "the certificate belongs to {identity}, but the configuration says agent {} of {}: correct one of them",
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
    outside: Outside,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    run_in(Surroundings::default(), config, identities, outside, shutdown).await
}

/// Like [`run`], in the given environment instead of the system's.
pub async fn run_in(
    surroundings: Surroundings,
    config: &AgentConfig,
    identities: Arc<Identities>,
    outside: Outside,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    let Surroundings { clock, log: through, promises, onlooker } = surroundings;
    let mut serving = Serving::bind(&config.lease).await?.towards(&config.coordinators);
    if let Some((listener, address)) = promises {
        serving = serving.promises_at(listener, address);
    }
    let checked = steer::bind(&config.traffic).await?;
    let asked = names::bind(&config.name_server).await?;
    let monitor = Monitor::start(&config.metrics).await.context("binding the address of [metrics]")?;
    let journal = Journal::open(&config.data_dir, clock.stamp().unix()).context("opening the journal")?;
    let journal_id = journal.id();
    let log = JournalLog::new(journal);
    let mut journal_failed = log.failed();
    let settings = Settings {
        region: config.region.clone(),
        call_deadline: config.call_timeout() + CALL_MARGIN,
        observe_deadline: OBSERVE_DEADLINE,
    };
    let log = through(log);
    let provider = Arc::clone(&outside.provider);
    let (region, longest) = (config.region.clone(), settings.call_deadline);
    let leases = Leases::start(Arc::clone(&log), Arc::clone(&clock), region, longest);
    onlooker(&leases);
    let known = Knowledge::open(&config.data_dir);
    let reported = known.list();
    if !reported.services.is_empty() {
        leases.watch(&session::leased(&reported));
    }
    if !reported.denied.is_empty() {
        identities.denials().set(session::denied(&reported));
    }
    let steering = Steering::new(config.region.clone(), Arc::clone(&clock), Arc::clone(&leases));
    let zones = Zones(config.name_server.zones.clone());
    let rights = Arc::clone(&leases);
    let names = Names::open(&zones, &config.data_dir, Arc::clone(&clock), move |writer| rights.may_lead_to(writer));
    let gate = Gate::with_leases(Arc::clone(&clock), Arc::clone(&leases));
    let executor = Executor::start(log, Arc::clone(&gate), outside.provider, Arc::clone(&clock), settings);
    let board = Arc::new(Board::default());
    let (watchlist, watched) = watch::channel(Arc::default());
    let aws_events = Arc::new(Reports::default());
    let slip = Arc::new(Slip::default());
    let prober = Prober {
        observer: config.agent.clone(),
        region: config.region.clone(),
        probes: outside.probes,
        board: Arc::clone(&board),
        clock: Arc::clone(&clock),
        slip: Arc::clone(&slip),
        seed: os_seed(),
    };
    let timers = Arc::new(Timers::default());
    let link = Link {
        agent: config.agent.clone(),
        region: config.region.clone(),
        journal: journal_id,
        process: os_seed(),
        coordinators: config.coordinators.clone(),
        identities: Arc::clone(&identities),
        executor: Arc::new(executor),
        gate: Arc::clone(&gate),
        leases: Arc::clone(&leases),
        steering: Arc::clone(&steering),
        names: Arc::clone(&names),
        answers_names: asked.is_some(),
        answers_health_checks: checked.is_some(),
        promise_address: serving.promise_address.clone(),
        board,
        clock,
        timers: Arc::clone(&timers),
        slip,
        watchlist,
        surveys: outside.surveys,
        aws_events: Arc::clone(&aws_events),
        known: Arc::clone(&known),
    };
    let emergency = Arc::new(Emergency {
        mesh: config.mesh.clone(),
        agent: config.agent.clone(),
        region: config.region.clone(),
        data_dir: config.data_dir.clone(),
        clock: Arc::clone(&link.clock),
        gate: Arc::clone(&gate),
        leases: Arc::clone(&leases),
        executor: Arc::clone(&link.executor),
        identities: Arc::clone(&identities),
        known: Arc::clone(&known),
        board: Arc::clone(&link.board),
        beginning: Default::default(),
        state: Mutex::default(),
    });
    let own = Arc::new(watched::Agent {
        gate: Arc::clone(&gate),
        leases: Arc::clone(&leases),
        executor: Arc::clone(&link.executor),
        identities: Arc::clone(&identities),
    });
    watched::expose(&own);
    monitor.watch(Arc::clone(&own) as Arc<dyn Watched>);
    let stop = CancellationToken::new();
    let _keeping = AbortOnDropHandle::new(tokio::spawn(known.keep()));
    let _serving = serving.with_orders(emergency).start(&leases, &identities, &config.region, &stop);
    let _checked = checked.map(|listener| steer::start(listener, &steering, &stop));
    let _asked = asked.map(|sockets| names::start(sockets, &names, &stop));
    let _hearing = outside.inbox.map(|inbox| {
        let (agent, region, watched) = (config.agent.clone(), config.region.clone(), watched.clone());
        let (reports, alone) = (aws_events, Mutex::default());
        let events =
            Events { agent, region, inbox, provider, reports, watched, alone, alone_after: aws_events::ALONE_AFTER };
        AbortOnDropHandle::new(tokio::spawn(aws_events::run(Arc::new(events), stop.clone())))
    });
    let _probing = AbortOnDropHandle::new(tokio::spawn(prober.run(watched, stop.clone())));
    let _timing = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&timers).run(Arc::clone(&link.clock))));
    let _renewing = AbortOnDropHandle::new(tokio::spawn(renewal(config, identities, stop.clone())?));
    let systemd = Systemd::from_environment().context("the socket of systemd")?;
    let _supervised = AbortOnDropHandle::new(tokio::spawn(systemd.serve(own)));
    tracing::info!(agent = %config.agent, region = %config.region, "agent started");
    tokio::select! {
        // It ends only with `stop`.
        () = session::run(&link, &stop) => anyhow::bail!("the session loop ended: no coordinator is configured"),
        failed = journal_failed.wait_for(|failed| *failed) => {
            let _ = failed;
            anyhow::bail!("the journal cannot be written: this agent can give no more promises");
        }
        () = drained(shutdown, &gate) => {}
    }
    stop.cancel();
    tracing::info!(unfinished = link.executor.unfinished().len(), "agent drained");
    Ok(())
}

/// The session continues meanwhile, so that outcomes of the last calls are still reported.
async fn drained(shutdown: &Shutdown, gate: &Gate) {
    shutdown.begun().await;
    if tokio::time::timeout(shutdown.drain(), gate.drain()).await.is_err() {
        tracing::warn!("a call did not end in time: it is unknown in the journal and is read back at the next start");
    }
}

fn renewal(
    config: &AgentConfig,
    identities: Arc<Identities>,
    stop: CancellationToken,
) -> anyhow::Result<impl Future<Output = ()> + use<>> {
    let client = MeshClient::new(&config.coordinators, &identities)?;
    let files = config.tls.clone();
    Ok(async move {
        let renewer = |csr| {
            let client = client.clone();
            async move { renew::through(&client, csr).await }
        };
        renew::run(identities, files, renewer, stop).await;
    })
}
