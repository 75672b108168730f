//! A server on the agent's own host: its data directory, its programs and its service unit.
//!
//! Programs are started by their path, never by a shell. The mesh keeps its own files in `<data directory>.mesh`, where
//! neither pg_rewind nor a base backup copies them.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_provider_api::config::PostgresConfig;
use tokio::process::Command;

use super::connect::Session;

pub(super) mod check;
pub(super) mod config;
pub(super) mod files;

/// A base backup of a large database takes hours.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// PostgreSQL kills the sessions that ignore an immediate shutdown after five seconds.
const IMMEDIATE_STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// pg_ctl itself polls every 100 ms, which would prolong a switchover.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum length of a program's output that is reported.
const OUTPUT_CHARS_MAX: usize = 600;
const PID_FILE: &str = "postmaster.pid";
const SYSTEMCTL: &str = "/usr/bin/systemctl";

#[derive(Clone)]
pub(super) struct Host {
    bin_dir: PathBuf,
    pub directory: PathBuf,
    unit: Option<String>,
}

impl Host {
    /// Fails unless the agent's own configuration lists the instance's data directory.
    pub(super) fn new(config: &PostgresConfig, instance: &PostgresInstance) -> Result<Self, String> {
        let directory = instance.data_directory.as_deref().ok_or("the manifest names no data-directory")?;
        let is_listed = config.data_directories.iter().any(|listed| listed == Path::new(directory));
        let bin_dir = config.bin_dir.clone().filter(|_| is_listed).ok_or_else(|| {
            format!(
                "the agent on the server's host needs bin_dir in its [postgresql], and {directory} in data_directories"
            )
        })?;
        Ok(Self { bin_dir, directory: directory.into(), unit: config.units.get(Path::new(directory)).cloned() })
    }

    /// Fails if the session's server does not run in this directory. Hosts often have the same paths and configuration.
    pub(super) async fn check_identity(&self, session: &Session) -> Result<(), String> {
        let remote = session.value(&format!("SELECT pg_read_file('{PID_FILE}')")).await?;
        let path = self.directory.join(PID_FILE);
        let local = std::fs::read_to_string(&path).map_err(|error| files::describe(&path, &error))?;
        // The process id, the directory and the start time.
        match remote.lines().take(3).eq(local.lines().take(3)) {
            true => Ok(()),
            false => Err(format!("another server runs in {} on this agent's host", self.directory.display())),
        }
    }

    /// Fails if a server that this agent starts would end together with the agent.
    pub(super) fn check_supervision(&self) -> Result<(), String> {
        let is_service = std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid == std::process::id().to_string());
        match is_service && self.unit.is_none() {
            true => Err(format!(
                "the server would run inside the agent's service unit: name its own unit for {} in [postgresql.units]",
                self.directory.display()
            )),
            false => Ok(()),
        }
    }

    /// The path of one of the mesh's own files.
    pub(super) fn state_path(&self, name: &str) -> PathBuf {
        PathBuf::from(format!("{}.mesh", self.directory.display())).join(name)
    }

    /// Excludes other tasks and other agents of this host until the file is dropped.
    pub(super) fn lock(&self) -> Result<File, String> {
        let path = self.state_path("lock");
        let file = files::create_directory(&self.state_path(""), &self.directory).and_then(|()| File::create(&path));
        let file = file.map_err(|error| files::describe(&path, &error))?;
        file.try_lock().map_err(|_| format!("another step is still changing {}", self.directory.display()))?;
        Ok(file)
    }

    pub(super) fn is_locked(&self) -> bool {
        File::open(self.state_path("lock"))
            .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// This file exists while the directory may be half rewound, or must not be rewound. Only a base backup repairs it.
    pub(super) fn rewind_marker(&self) -> PathBuf {
        self.state_path("rewinding")
    }

    /// The pid file of a server that was killed stays behind, so its presence proves nothing.
    pub(super) async fn is_running(&self) -> bool {
        self.directory.join(PID_FILE).exists() && self.pg_ctl(&["status"]).await.is_ok()
    }

    /// A fast shutdown waits for standbys, the archiver and sessions in `SyncRep`. After `patience` it becomes an
    /// immediate one.
    pub(super) async fn stop(&self, patience: Duration) -> Result<(), String> {
        let fast = async {
            self.systemctl("stop").await?;
            self.shut_down("fast").await
        };
        if let Ok(result) = tokio::time::timeout(patience, fast).await {
            return result;
        }
        let immediate = tokio::time::timeout(IMMEDIATE_STOP_TIMEOUT, self.shut_down("immediate"));
        immediate.await.map_err(|_| format!("the server in {} does not stop", self.directory.display()))?
    }

    /// The caller limits the time.
    async fn shut_down(&self, mode: &str) -> Result<(), String> {
        if let Err(reason) = self.pg_ctl(&["stop", "--no-wait", "--mode", mode]).await {
            return if self.is_running().await { Err(reason) } else { Ok(()) };
        }
        while self.directory.join(PID_FILE).exists() {
            tokio::time::sleep(STOP_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Starts the server in its unit, or else with the options of its last start.
    pub(super) async fn start(&self) -> Result<(), String> {
        if self.unit.is_some() {
            return self.systemctl("start").await;
        }
        let (options, log) = (config::StartOptions::read(&self.directory), self.state_path("server.log"));
        let mut command = self.command("pg_ctl");
        command.args(["start", "--timeout", "3600", "-o", &options.quoted(), "-D"]).arg(&options.directory);
        let started = run(command.arg("--log").arg(&log)).await;
        started.map(drop).map_err(|reason| format!("{reason} See {}", log.display()))
    }

    /// Does nothing if the server has no unit.
    async fn systemctl(&self, verb: &str) -> Result<(), String> {
        let Some(unit) = &self.unit else { return Ok(()) };
        run(Command::new(SYSTEMCTL).args(["--no-ask-password", verb, "--", unit])).await.map(drop)
    }

    async fn pg_ctl(&self, arguments: &[&str]) -> Result<Output, String> {
        run(self.command("pg_ctl").args(arguments).arg("-D").arg(&self.directory)).await
    }

    pub(super) fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.bin_dir.join(name));
        command.stdin(Stdio::null()).kill_on_drop(true).current_dir("/");
        // The output of these two is parsed. A server that pg_ctl starts must keep its locale.
        if ["pg_controldata", "pg_waldump"].contains(&name) {
            command.env("LC_ALL", "C");
        }
        command
    }
}

/// Runs a program to its end. The error has the end of its output.
pub(super) async fn run(command: &mut Command) -> Result<Output, String> {
    let name = Path::new(command.as_std().get_program()).file_name().unwrap_or_default().display().to_string();
    let output = tokio::time::timeout(COMMAND_TIMEOUT, command.kill_on_drop(true).output())
        .await
        .map_err(|_| format!("{name} did not end within {COMMAND_TIMEOUT:?}"))?
        .map_err(|error| format!("{name} could not be started: {error}"))?;
    if output.status.success() {
        return Ok(output);
    }
    let errors = String::from_utf8_lossy(output.stderr.trim_ascii());
    let begin = errors.char_indices().rev().nth(OUTPUT_CHARS_MAX).map_or(0, |(at, _)| at);
    Err(format!("{name} ended with {}: {}", output.status, errors.get(begin..).unwrap_or_default()))
}
