//! The programs that rebuild a data directory, one after the other.
//!
//! Invariant NothingDestroyed: each attempt starts from what is on disk. It stops the server, reads the directory's
//! identity, and copies the directory unless it is proven to have no writes of its own. Only then is anything rewound.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use mesh_core::kinds::postgres::PostgresInstance;
use tokio::process::Command;

use super::control::ControlData;
use super::copies::DirectoryCopies;
use crate::postgres::provider::connect::{OBSERVER_SESSION_NAME, SessionPool};
use crate::postgres::provider::state::ServerState;

/// A base backup of a large database takes hours.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// Maximum length of a program's output that is reported.
const OUTPUT_CHARS_MAX: usize = 600;
/// The server's own configuration files, which pg_rewind overwrites with the source's.
const CONFIG_FILES: [&str; 3] = ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"];
/// The directory of replication slots within a data directory.
const SLOTS_DIR: &str = "pg_replslot";

/// Names and contents.
type ConfigFiles = Vec<(&'static str, Vec<u8>)>;

pub(super) struct Rebuild {
    pub bin_dir: PathBuf,
    pub directory: PathBuf,
    pub source: PostgresInstance,
    pub sessions: SessionPool,
    pub password: Option<String>,
    pub ca_file: Option<PathBuf>,
}

impl Rebuild {
    /// Finds a refusal before the server is stopped. `end`: where the WAL of a running primary ends now.
    pub(super) async fn preflight(&self, source: &ServerState, end: Option<u64>) -> Result<(), String> {
        let Some(control) = self.control(source).await? else { return Ok(()) };
        let copies = self.copies(source);
        let disk_space = blocking(move || copies.current().map_or_else(|| copies.check_disk_space(), |_| Ok(()))).await;
        match disk_space {
            Err(reason) if self.may_have_own_writes(&control, source, control.shutdown_at.or(end)).await => Err(reason),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Rebuilds the data directory, and returns which method was used.
    pub(super) async fn run(&self) -> Result<&'static str, String> {
        let directory = self.directory.display().to_string();
        let source = self.check_primary(None).await?;
        if self.is_running().await {
            self.run_program("pg_ctl", &["-D", &directory, "-m", "fast", "-w", "-t", "120", "stop"]).await?;
        }
        let control = self.control(&source).await?;
        let copies = self.copies(&source);
        let mut copy = copies.current();
        if let Some(control) = control.as_ref().filter(|_| copy.is_none())
            && self.may_have_own_writes(control, &source, control.shutdown_at).await
        {
            let copies = copies.clone();
            copy = Some(blocking(move || copies.create()).await?);
        }
        let copy_note =
            copy.as_ref().map(|copy| format!(" (the old data is kept in {})", copy.display())).unwrap_or_default();
        let rebuilt = self.rebuild(&source, control.as_ref(), copy.as_deref()).await;
        let method = rebuilt.map_err(|reason| format!("{reason}{copy_note}"))?;
        let log = self.directory.join("mesh-rejoin.log").display().to_string();
        match self.run_program("pg_ctl", &["-D", &directory, "-l", &log, "-w", "-t", "120", "start"]).await {
            Ok(()) => Ok(method),
            Err(reason) => {
                Err(format!("{reason}: {}{copy_note}", tail(&tokio::fs::read(&log).await.unwrap_or_default())))
            }
        }
    }

    /// `control` is `None` if the directory contains no database.
    async fn rebuild(
        &self,
        source: &ServerState,
        control: Option<&ControlData>,
        copy: Option<&Path>,
    ) -> Result<&'static str, String> {
        let (directory, copies) = (self.directory.display().to_string(), self.copies(source));
        // An interrupted attempt may have overwritten the server's own files, or moved its directory away.
        let moved = copies.replaced().pop().filter(|_| !self.directory.exists());
        let config_files = read_config_files(copy.or(moved.as_deref()).unwrap_or(&self.directory)).await?;
        let mut refused = String::new();
        if control.is_some() {
            self.checkpoint().await?;
            self.check_primary(Some(source)).await?;
            self.check_stopped().await?;
            if self.control(source).await?.as_ref() != control {
                return Err("somebody started the server during the rejoin: keep it stopped, then retry".to_owned());
            }
            let from = format!("--source-server={}", self.conninfo());
            let Err(reason) = self.run_program("pg_rewind", &["-D", &directory, &from, "-R"]).await else {
                restore(&self.directory, config_files).await?;
                self.drop_slots().await?;
                return Ok("pg_rewind");
            };
            tracing::warn!(reason, "pg_rewind refused, so the data directory is rebuilt from a base backup");
            refused = format!("{reason}; then ");
        }
        self.base_backup(source, config_files, copy.is_some()).await.map_err(|reason| format!("{refused}{reason}"))?;
        Ok("base backup")
    }

    /// The directory is replaced only by a complete backup.
    async fn base_backup(
        &self,
        source: &ServerState,
        config_files: ConfigFiles,
        is_copied: bool,
    ) -> Result<(), String> {
        let (copies, clearing) = (self.copies(source), self.copies(source));
        let partial = blocking(move || clearing.clear_partial()).await?;
        let control = copies.control_file();
        let (into, conninfo) = (partial.display().to_string(), self.conninfo());
        self.run_program("pg_basebackup", &["-D", &into, "-d", &conninfo, "-R", "-X", "stream", "-c", "fast"]).await?;
        restore(&partial, config_files).await?;
        self.check_primary(Some(source)).await?;
        self.check_stopped().await?;
        blocking(move || copies.replace(is_copied && copies.control_file() == control)).await
    }

    /// Reads the source again. It must be a primary, and the same one as `before`.
    async fn check_primary(&self, before: Option<&ServerState>) -> Result<ServerState, String> {
        let session = self.sessions.connect(&self.source, OBSERVER_SESSION_NAME).await.map_err(|error| error.text())?;
        let current = ServerState::read(&session).await.map_err(|error| error.text())?;
        let is_same = |before: &ServerState| {
            before.timeline == current.timeline && before.system_identifier == current.system_identifier
        };
        if current.in_recovery || !before.is_none_or(is_same) {
            let source = self.source.address();
            return Err(format!("the source {source} is no longer the primary that was checked: see `meshctl status`"));
        }
        Ok(current)
    }

    /// Refuses a directory that cannot be identified, or that must not replicate from `source`. `None` if it contains
    /// no database.
    async fn control(&self, source: &ServerState) -> Result<Option<ControlData>, String> {
        let is_absent = |name: &&str| matches!(self.directory.join(name).try_exists(), Ok(false));
        if ["global", "base"].iter().all(is_absent) {
            return Ok(None);
        }
        let directory = self.directory.display().to_string();
        let unknown = |reason: String| {
            format!(
                "the timeline of {directory} is unknown, so it may be the newer one: {reason}. If it is damaged, move it away \
                 and retry"
            )
        };
        let output = self.output("pg_controldata", &["-D", &directory]).await.map_err(unknown)?;
        let control = ControlData::parse(&String::from_utf8_lossy(&output.stdout)).filter(|_| output.stderr.is_empty());
        let control = control.ok_or_else(|| unknown("pg_controldata reports no valid control file".to_owned()))?;
        control.refusal(source).map_or(Ok(Some(control)), Err)
    }

    /// The pid file of a server that was killed stays behind, so its presence proves nothing.
    async fn is_running(&self) -> bool {
        self.run_program("pg_ctl", &["-D", &self.directory.display().to_string(), "status"]).await.is_ok()
    }

    /// A copy or a backup takes long enough for a service manager to start the server again.
    async fn check_stopped(&self) -> Result<(), String> {
        match self.is_running().await {
            true => Err("somebody started the server during the rejoin: stop it, then retry".to_owned()),
            false => Ok(()),
        }
    }

    fn copies(&self, source: &ServerState) -> DirectoryCopies {
        DirectoryCopies { directory: self.directory.clone(), timeline: source.timeline }
    }

    /// Until its first checkpoint after a promotion the source's control file names the old timeline, and pg_rewind would
    /// find nothing to do.
    async fn checkpoint(&self) -> Result<(), String> {
        let session = self.sessions.connect(&self.source, OBSERVER_SESSION_NAME).await.map_err(|error| error.text())?;
        session.run("SET statement_timeout = 0").await.map_err(|error| error.text())?;
        session.run("CHECKPOINT").await.map_err(|error| error.text())?;
        Ok(())
    }

    /// The connection string, without the password. That is passed in the environment, where other users' `ps` does not
    /// show it.
    fn conninfo(&self) -> String {
        let quoted = |value: &str| format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'"));
        let PostgresInstance { host, port, user, database, .. } = &self.source;
        let tls = match &self.ca_file {
            Some(path) => format!("sslmode=verify-full sslrootcert={}", quoted(&path.display().to_string())),
            None => "sslmode=disable".to_owned(),
        };
        format!("host={} port={port} user={} dbname={} {tls}", quoted(host), quoted(user), quoted(database))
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

    async fn run_program(&self, name: &str, arguments: &[&str]) -> Result<(), String> {
        self.output(name, arguments).await.map(drop)
    }

    async fn output(&self, name: &str, arguments: &[&str]) -> Result<Output, String> {
        let mut command = self.command(name);
        command.args(arguments);
        if let Some(password) = &self.password {
            command.env("PGPASSWORD", password);
            // From PostgreSQL 16 on, this allows only SCRAM or no authentication.
            command.env("PGREQUIREAUTH", "scram-sha-256,none");
        }
        // A server that pg_ctl starts keeps inherited descriptors open, so a pipe would never close.
        let quiet = arguments.last() == Some(&"start");
        if quiet {
            command.stdout(Stdio::null()).stderr(Stdio::null());
        }
        let output = tokio::time::timeout(COMMAND_TIMEOUT, command.output())
            .await
            .map_err(|_| format!("{name} did not end within {COMMAND_TIMEOUT:?}"))?
            .map_err(|error| format!("{name} could not be started: {error}"))?;
        if output.status.success() {
            return Ok(output);
        }
        Err(format!("{name} ended with {}: {}", output.status, tail(&output.stderr)))
    }

    /// Removes the slots from the server's time as a primary, which have no consumer and would retain WAL for ever.
    /// pg_rewind leaves them if it has nothing to rewind.
    async fn drop_slots(&self) -> Result<(), String> {
        let directory = self.directory.join(SLOTS_DIR);
        let failed = |error: std::io::Error| format!("{}: {error}", directory.display());
        let mut slots = tokio::fs::read_dir(&directory).await.map_err(failed)?;
        while let Some(slot) = slots.next_entry().await.map_err(failed)? {
            tracing::info!(slot = %slot.path().display(), "a replication slot of the former primary is removed");
            tokio::fs::remove_dir_all(slot.path()).await.map_err(failed)?;
        }
        Ok(())
    }
}

async fn read_config_files(directory: &Path) -> Result<ConfigFiles, String> {
    let mut config_files = Vec::new();
    for name in CONFIG_FILES {
        let path = directory.join(name);
        match tokio::fs::read(&path).await {
            Ok(content) => config_files.push((name, content)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(format!("{}: {error}", path.display())),
        }
    }
    Ok(config_files)
}

/// Restores the server's own files by writing them in place, so that they keep their owner.
async fn restore(directory: &Path, config_files: ConfigFiles) -> Result<(), String> {
    for (name, content) in config_files {
        let path = directory.join(name);
        tokio::fs::write(&path, content).await.map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(())
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| format!("the file operation was interrupted: {error}"))?
}

/// The end of a program's output.
fn tail(output: &[u8]) -> String {
    let output = String::from_utf8_lossy(output);
    let output = output.trim();
    let begin = output.char_indices().rev().nth(OUTPUT_CHARS_MAX).map_or(0, |(at, _)| at);
    output.get(begin..).unwrap_or_default().to_owned()
}
