//! mesh-agent: parse, configure, run, drain.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use clap::{Parser, Subcommand};
use mesh_agent::agent::{self, Backends};
use mesh_agent::config::AgentConfig;
use mesh_agent::guard::{self, GuardArgs};
use mesh_agent::supervise;
use mesh_kinds::Providers;
use mesh_provider_api::config::{ProvidersConfig, Supervisor};
use mesh_provider_api::inbox::Inbox;
use mesh_providers::{AwsInbox, DiagnosticsRunner};
use mesh_runtime::monitor::probe::{self, ProbeKind};
use mesh_runtime::shutdown::{DRAIN_DEFAULT, Shutdown};
use mesh_runtime::telemetry;

/// The configuration, the certificate or the journal is not usable as it is (`EX_CONFIG` of sysexits.h).
const EXIT_CONFIG: u8 = 78;

/// Probes services, measures replication lag, and executes in its own region the steps that the coordinators have
/// committed.
///
/// Exit codes: 0 clean shutdown, 1 runtime failure, 2 invalid arguments, 78 invalid configuration.
#[derive(Debug, Parser)]
#[command(name = "mesh-agent", version, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct Args {
    /// Configuration file (TOML).
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    /// Validate the configuration and the certificate, then exit.
    #[arg(long)]
    check_config: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run only while the region holds a service's write lease, so that the writer's systemd unit can be bound to it.
    /// Needs no configuration.
    Guard(GuardArgs),
    /// Check the health of a running agent; exit code 0 if it is healthy. For container health checks.
    Health {
        /// `listen` of its `[metrics]` table.
        #[arg(value_name = "HOST:PORT")]
        address: String,
        /// Also check that it has a session with the leader. Do not use this for a supervisor that restarts the agent:
        /// a restart does not bring a leader back.
        #[arg(long)]
        ready: bool,
    },
    /// Run a program, and kill it and its child processes when standard input is closed.
    #[command(hide = true)]
    RunProgram {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        command: Vec<OsString>,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    match &args.command {
        Some(Command::Guard(args)) => {
            return match guard::run(args).await {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => {
                    eprintln!("mesh-agent: {error:#}");
                    ExitCode::FAILURE
                }
            };
        }
        Some(Command::Health { address, ready }) => {
            return probe::run(address, if *ready { ProbeKind::Readiness } else { ProbeKind::Liveness }).await;
        }
        Some(Command::RunProgram { command }) => return supervise::run(command),
        None => {}
    }
    let path = args.config.unwrap_or_default();
    let config = match AgentConfig::load(&path) {
        Ok(config) => config,
        Err(error) => return config_failure(&error.into()),
    };
    let identities = match agent::identities(&config) {
        Ok(identities) => identities,
        Err(error) => return config_failure(&error),
    };
    let supervisor = match std::env::current_exe().context("locating the mesh-agent executable") {
        Ok(executable) => executable,
        Err(error) => return config_failure(&error),
    };
    let backends = match build_backends(&config, supervisor).await {
        Ok(backends) => backends,
        Err(error) => return config_failure(&error),
    };
    if args.check_config {
        println!("{}: agent {} of {}: usable", path.display(), config.agent, config.region);
        return ExitCode::SUCCESS;
    }
    let labels = [("mesh", config.mesh.clone()), ("agent", config.agent.to_string())];
    let _telemetry = match telemetry::init_with_metrics(&config.log, &config.metrics, "mesh-agent", &labels) {
        Ok(guard) => guard,
        Err(error) => return config_failure(&error.into()),
    };
    let shutdown = match Shutdown::on_signals(DRAIN_DEFAULT) {
        Ok(shutdown) => shutdown,
        Err(error) => return config_failure(&error.into()),
    };
    match agent::run(&config, identities, backends, &shutdown).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = format!("{error:#}"), "mesh-agent failed");
            match error.downcast_ref::<mesh_agent::journal::JournalError>() {
                Some(_) => ExitCode::from(EXIT_CONFIG),
                None => ExitCode::FAILURE,
            }
        }
    }
}

/// `executable` is this program. It starts the programs of steps, so that they end with the agent.
async fn build_backends(config: &AgentConfig, executable: PathBuf) -> anyhow::Result<Backends> {
    let supervisor = Some(Supervisor { executable, working_directory: config.data_dir.join("empty") });
    let providers = Providers::new(ProvidersConfig { supervisor, ..config.providers() })
        .await
        .context("setting up the providers")?;
    let diagnostics =
        DiagnosticsRunner::new(config.agent.to_string(), config.providers(), Arc::<Providers>::clone(&providers));
    let inbox: Option<Arc<dyn Inbox>> = match &config.aws_events {
        Some(events) => {
            let inbox = AwsInbox::new(events, &config.mesh, &config.providers()).await.map_err(anyhow::Error::msg);
            Some(Arc::new(inbox.context("setting up [aws_events]")?))
        }
        None => None,
    };
    Ok(Backends {
        provider: Arc::<Providers>::clone(&providers),
        probes: providers,
        diagnostics: Arc::new(diagnostics),
        inbox,
    })
}

fn config_failure(error: &anyhow::Error) -> ExitCode {
    eprintln!("mesh-agent: {error:#}");
    ExitCode::from(EXIT_CONFIG)
}
