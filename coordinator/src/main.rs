//! `mesh-coordinator`: parse, check, build, run, drain.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{CommandFactory, Parser, Subcommand};
use mesh_coordinator::config::Config;
use mesh_coordinator::consensus::{Consensus, MembershipChange};
use mesh_coordinator::node::{Node, Timing};
use mesh_coordinator::peers::Peers;
use mesh_coordinator::pki::IssuingFiles;
use mesh_coordinator::{monitoring, restore, serve, web};
use mesh_core::auth::AccessRole;
use mesh_runtime::monitor::probe::{self, ProbeKind};
use mesh_runtime::monitor::{HealthSource, Monitor};
use mesh_runtime::shutdown::{DRAIN_DEFAULT, Shutdown};
use mesh_runtime::systemd::{self, Systemd};
use mesh_runtime::tls::Identities;
use mesh_runtime::{files, grpc, telemetry};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tracing::{error, info, warn};

/// musl's own allocator makes all threads wait for one lock.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXIT_FAILED: u8 = 1;
/// EX_CONFIG of sysexits.h.
const EXIT_CONFIG: u8 = 78;
/// How long a stopping leader tries to hand over before it leaves the others to hold an election.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Two threads, so that one can answer while the other waits for the disk.
const CONSENSUS_THREADS: usize = 2;
/// How often the consensus threads report to the watchdog.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Open files besides connections: those of the log, the state and the snapshots.
const OTHER_FILES: u64 = 1024;

/// One of the 3 or 5 coordinators that make the decisions of a mesh. It holds no cloud credentials and calls no cloud
/// API.
#[derive(Parser)]
#[command(
    name = "mesh-coordinator",
    version,
    after_help = "Exit codes:\n  0   stopped by SIGTERM or SIGINT, after draining\n  1   failed while running\n  2   \
                  wrong arguments\n  70  it can no longer take part: consensus ended, or another version leads; start it again\n  78  the configuration or the files it names cannot be used; no port was bound\n  \
                  74  the disk failed or is full; \
                  what was acknowledged is on it: make room, then start again\n  130 a second signal ended it without draining"
)]
struct Args {
    /// Configuration file (TOML).
    #[arg(long, global = true, value_name = "FILE", env = "MESH_COORDINATOR_CONFIG")]
    config: Option<PathBuf>,
    /// Check the configuration and the files it names, then exit.
    #[arg(long)]
    check_config: bool,
    #[command(subcommand)]
    command: Option<Maintenance>,
}

/// The commands besides running as a coordinator.
#[derive(Subcommand)]
enum Maintenance {
    /// Bootstrap a new group from a backup, when the old group is lost. Fills only the empty data directory of this
    /// node. Then start this node, and the other initial members with empty data directories.
    Restore {
        /// The file, from `meshctl admin cluster backup`.
        #[arg(long, value_name = "FILE")]
        from: PathBuf,
        /// How long the old group has been without a majority, and so has sent no call. The mesh waits ten minutes from
        /// that time for earlier calls.
        #[arg(long, value_name = "MINUTES", default_value_t = 0)]
        lost_minutes_ago: u64,
        /// Restore even if something answers at the address of a former coordinator. Use it only if that is no longer a
        /// coordinator, or can reach no agent and no other coordinator.
        #[arg(long)]
        force: bool,
    },
    /// Write a backup from the disk of this node, for when no coordinator can start. The node must be stopped. The disk
    /// is not changed.
    Backup {
        /// The new file.
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Check that a running coordinator is alive; exit code 0 if it is. For container health checks.
    Health {
        /// `listen` of its `[metrics]` table.
        #[arg(value_name = "HOST:PORT")]
        address: String,
        /// Also check that it is ready. Do not use this for a supervisor that restarts the coordinator: a restart does
        /// not bring a quorum back.
        #[arg(long)]
        ready: bool,
    },
}

fn main() -> ExitCode {
    let args = Args::parse();
    if let Some(Maintenance::Health { address, ready }) = &args.command {
        let probe = probe::run(address, if *ready { ProbeKind::Readiness } else { ProbeKind::Liveness });
        return match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(probe),
            Err(error) => fail(&anyhow::Error::new(error).context("starting the runtime")),
        };
    }
    let Some(path) = args.config else {
        let missing = clap::error::ErrorKind::MissingRequiredArgument;
        Args::command().error(missing, "--config FILE is needed, or MESH_COORDINATOR_CONFIG").exit();
    };
    let config = match Config::load(&path) {
        Ok(config) => config,
        Err(error) => return config_failure(&error),
    };
    if let Some(Maintenance::Backup { to }) = &args.command {
        return restore::backup_offline(&config, to).unwrap_or_else(|error| {
            eprintln!("mesh-coordinator: {error:#}");
            ExitCode::from(EXIT_FAILED)
        });
    }
    if let Some(Maintenance::Restore { from, lost_minutes_ago, force }) = &args.command {
        let lost_ago = Duration::from_secs(lost_minutes_ago.saturating_mul(60));
        return restore::restore(&config, from, lost_ago, *force).unwrap_or_else(|error| {
            eprintln!("mesh-coordinator: {error:#}");
            ExitCode::from(EXIT_FAILED)
        });
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&anyhow::Error::new(error).context("starting the runtime")),
    };
    runtime.block_on(async {
        let identities = match load_identity(&config) {
            Ok(identities) => identities,
            Err(error) => return config_failure(&format!("{}: {error:#}", path.display())),
        };
        if args.check_config {
            eprintln!("{}: ok", path.display());
            return ExitCode::SUCCESS;
        }
        let labels = [("mesh", config.mesh.clone()), ("node", config.node_id.to_string())];
        let telemetry = telemetry::init_with_metrics(&config.log, &config.metrics, "mesh-coordinator", &labels);
        let _telemetry = match telemetry {
            Ok(guard) => guard,
            Err(error) => return config_failure(&format!("{}: {error}", path.display())),
        };
        match run(config, identities).await {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(&error),
        }
    })
}

/// The certificate must be this node's, and the issuing pair, if there is one, must sign for this mesh.
fn load_identity(config: &Config) -> anyhow::Result<Arc<Identities>> {
    let identities = Identities::load(&config.tls_files(), &config.mesh)?;
    let own = identities.identity();
    if own.role != AccessRole::Coordinator || own.region != config.region {
        bail!(
            "the certificate is for {own}, this node is a coordinator of {}: issue one with `meshctl admin pki issue`",
            config.region
        );
    }
    if let Some(page) = &config.web {
        web::load(page, &identities)?;
    }
    if let Some(issuing) = issuing(config) {
        let authority = issuing.load().with_context(|| format!("issuing pair {}", issuing.certificate.display()))?;
        if authority.mesh() != config.mesh {
            bail!("the issuing certificate belongs to mesh {:?}, not to {:?}", authority.mesh(), config.mesh);
        }
    }
    Ok(identities)
}

fn issuing(config: &Config) -> Option<IssuingFiles> {
    let (certificate, key) = (config.tls.issuing_certificate.clone()?, config.tls.issuing_key.clone()?);
    Some(IssuingFiles { certificate, key })
}

/// Each agent's connection is a file. A lower limit is not fatal: connections beyond it wait.
fn raise_open_file_limit() {
    let required = (grpc::CONNECTIONS_MAX as u64).saturating_add(OTHER_FILES);
    let files = files::raise_open_file_limit(required);
    if files < required {
        warn!(
            files,
            required, "the limit of open files is low (LimitNOFILE, ulimit -Hn): it limits how many agents can connect"
        );
    }
}

async fn run(config: Config, identities: Arc<Identities>) -> anyhow::Result<()> {
    raise_open_file_limit();
    let signals = Shutdown::on_signals(DRAIN_DEFAULT).context("installing signal handlers")?;
    let listener = TcpListener::bind(config.listen).await.with_context(|| format!("binding {}", config.listen))?;
    let monitor = Monitor::start(&config.metrics).await.context("binding the address of [metrics]")?;
    let page = match &config.web {
        Some(web) => Some(web::bind(web, &config.advertise, &identities).await?),
        None => None,
    };
    let consensus_runtime = ConsensusRuntime::start().context("starting the runtime of consensus")?;
    let consensus = consensus_runtime.spawn(Consensus::start(config.consensus(), Arc::clone(&identities)));
    let consensus = consensus.await?.context("starting consensus")?;
    let serving = Shutdown::manual(DRAIN_DEFAULT);
    let node = Arc::new(Node {
        mesh: config.mesh.clone(),
        id: config.node_id,
        region: config.region.clone(),
        replica: Arc::<Consensus>::clone(&consensus),
        sessions: Default::default(),
        signals: Default::default(),
        evaluations: Default::default(),
        pongs: Default::default(),
        sign_ins: Default::default(),
        peers: Peers::new(Arc::clone(&identities)),
        timing: Timing {
            agent_silence: Duration::from_millis(config.timing.agent_silence),
            readiness_interval: Duration::from_millis(config.timing.readiness_interval),
        },
        draining: serving.token(),
    });
    let coordinator = Arc::new(monitoring::Coordinator { node: Arc::clone(&node), consensus: Arc::clone(&consensus) });
    monitoring::register_metrics(&coordinator);
    monitor.register(Arc::clone(&coordinator) as Arc<dyn HealthSource>);
    let routes = serve::routes(&node, Some(consensus.raft_service()), issuing(&config)).await?;
    let mut tasks = serve::tasks(&node);
    serve::renewal(&mut tasks, &node, &identities, issuing(&config));
    if let Some(page) = page {
        tasks.spawn(web::serve(page, Arc::clone(&node)));
    }
    let systemd = Systemd::from_environment().context("the socket of systemd")?;
    // The beats run on the consensus threads, because the group stalls if those do.
    consensus_runtime.spawn(send_heartbeats());
    tasks.spawn(systemd.serve(coordinator));
    info!(node = config.node_id, region = %config.region, listen = %config.listen, "coordinator runs");
    let served = grpc::serve(listener, identities, routes, serving.clone());
    tokio::pin!(served);
    let ended = tokio::select! {
        () = signals.wait() => Ok(()),
        ended = first_task_exit(&mut tasks) => ended,
        served = &mut served => served.context("serving").and_then(|()| bail!("the server ended unexpectedly")),
    };
    if ended.is_ok() {
        // Consensus needs the server until the other node has taken over.
        tokio::select! {
            () = transfer_leadership(&node) => {}
            served = &mut served => served.context("serving")?,
        }
        serving.begin();
        served.await.context("serving")?;
    }
    serving.begin();
    consensus.shutdown().await;
    info!("stopped");
    ended
}

async fn send_heartbeats() {
    loop {
        systemd::heartbeat("consensus");
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
}

/// The threads of consensus: ten thousand sessions must not delay a heartbeat.
struct ConsensusRuntime(Option<Runtime>);

impl ConsensusRuntime {
    fn start() -> std::io::Result<Self> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(CONSENSUS_THREADS).thread_name("consensus").enable_all().build()?;
        Ok(Self(Some(runtime)))
    }

    fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.0.as_ref().expect("it is there until it is dropped").spawn(task)
    }
}

impl Drop for ConsensusRuntime {
    /// Shuts down in the background. Dropping a runtime blocks, which is not allowed inside another runtime.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// A task that ends before the node drains has failed.
async fn first_task_exit(tasks: &mut JoinSet<()>) -> anyhow::Result<()> {
    match tasks.join_next().await {
        Some(Err(error)) => Err(anyhow::Error::new(error).context("a task failed")),
        Some(Ok(())) | None => bail!("a task ended unexpectedly"),
    }
}

/// A leader that stops transfers leadership first, so that the others need not wait for an election timeout.
async fn transfer_leadership(node: &Node) {
    if !node.is_leader() {
        return;
    }
    let members = node.replica.membership().members;
    let others = members.into_iter().filter(|member| member.voter && member.id != node.id);
    let Some(best) = others.max_by_key(|member| member.matched_index) else { return };
    let transfer = node.replica.change_membership(MembershipChange::TransferLeader(best.id));
    match timeout(LEADER_TRANSFER_TIMEOUT, transfer).await {
        Ok(Ok(())) => info!(to = best.id, "leadership handed over"),
        Ok(Err(error)) => info!(to = best.id, %error, "leadership not handed over"),
        Err(_) => info!(to = best.id, "leadership not handed over in time"),
    }
}

fn config_failure(error: &dyn std::fmt::Display) -> ExitCode {
    eprintln!("mesh-coordinator: {error}");
    ExitCode::from(EXIT_CONFIG)
}

fn fail(error: &anyhow::Error) -> ExitCode {
    error!(error = %format!("{error:#}"), "failed");
    eprintln!("mesh-coordinator: {error:#}");
    ExitCode::from(EXIT_FAILED)
}
