//! Makes the server on this host a replica.
//!
//! Invariant NothingDestroyed: each attempt starts from what is on disk. It stops the server, reads the directory's
//! identity, and copies the directory unless it is proven to have no writes of its own. Only then is anything rewound.

use std::path::Path;
use std::time::Duration;

use super::control::ControlData;
use super::copies::DirectoryCopies;
use super::divergence::Lineage;
use super::upstream::{self, Upstream};
use super::{Replication, divergence, host_files, start_block};
use crate::postgres::provider::connect::{OBSERVER_SESSION_NAME, Session, literal};
use crate::postgres::provider::host::config::{STANDBY_SIGNAL, ServerConfig, StartOptions};
use crate::postgres::provider::host::{Host, files, run};
use crate::postgres::provider::state::{FENCE_MARK, ServerState};
use crate::postgres::provider::{demote, slots};

/// Nobody waits for this server, and a clean shutdown can spare a copy.
const STOP_PATIENCE: Duration = Duration::from_secs(120);
const RESTARTED: &str = "somebody started the server during the rejoin: stop it, then retry";

pub(super) struct Rebuild {
    pub host: Host,
    pub replication: Replication,
}

impl Rebuild {
    /// Finds a refusal before the server is stopped. `end`: where the WAL of a running server ends now.
    pub(super) async fn preflight(&self, source: &ServerState, end: Option<u64>) -> Result<(), String> {
        self.host.check_supervision()?;
        let Some(control) = self.control(source).await? else { return Ok(()) };
        let copies = self.copies(source);
        let disk_space = blocking(move || copies.current().map_or_else(|| copies.check_disk_space(), |_| Ok(()))).await;
        match disk_space {
            Err(reason) if self.may_have_own_writes(&control, source, control.shutdown_at.or(end)).await => Err(reason),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Returns the method that was used.
    pub(super) async fn run(&self) -> Result<&'static str, String> {
        let (session, source) = self.primary(None).await?;
        let local = self.replication.local_state().await;
        if local.as_ref().is_some_and(|local| {
            let is_direct = local.source == Some(self.replication.source.address());
            is_direct
                && local.streaming
                && local.received_timeline == source.timeline
                && local.position() >= source.flush_lsn
        }) {
            // Somebody may have rebuilt it after a failed attempt.
            start_block::clear(&self.host.directory)?;
            files::remove(&self.host.rewind_marker())?;
            return host_files::discard(&self.host).map(|()| "nothing to do");
        }
        host_files::recover(&self.host)?;
        let is_streaming = local.as_ref().is_some_and(|local| local.streaming);
        let (upstream, mut end) = (self.upstream(&session, is_streaming).await?, None);
        if let Some(state) = local {
            let local = self.replication.sessions.open(&self.replication.instance).await?;
            let last = demote::final_state(&local).await?;
            if state.is_demoted() && last.is_none() {
                return Err("the server is still replaying its last WAL".to_owned());
            }
            let state = last.unwrap_or(state);
            let lineage = divergence::lineage((&local, &state), (&session, &source)).await;
            let can_follow = !self.host.rewind_marker().exists()
                && lineage == Lineage::Ancestor
                && slots::has_wal_from(&session, state.position().unwrap_or_default()).await?;
            if can_follow {
                return self.follow(&local, &session, &upstream).await.map(|()| "follow");
            }
            match lineage {
                // Without a known end the directory is copied, and with the marker it is not rewound.
                Lineage::Collision => files::replace(&self.host.rewind_marker(), "")?,
                Lineage::Ancestor | Lineage::Diverged => end = state.position().filter(|_| state.is_demoted()),
            }
            // Without the slot, the result is a base backup.
            drop(local.value(&slots::create_sql(slots::REWIND)).await);
        }
        // A failover may have preempted this run, and promoted the server.
        self.control(&source).await?;
        self.host.stop(STOP_PATIENCE).await?;
        self.retain_and_rebuild(&source, &upstream, end).await
    }

    /// The server keeps the names that it had as a standby, since the source's settings may refer to them.
    async fn upstream(&self, source: &Session, is_streaming: bool) -> Result<Upstream, String> {
        let (config, Replication { sessions, region, .. }) =
            (ServerConfig::read(&self.host.directory), &self.replication);
        let former_default = config.value("primary_conninfo").map(|_| "walreceiver");
        let application_name = config.application_name().or(config.value("cluster_name")).or(former_default);
        let own_sender = application_name.filter(|_| is_streaming);
        Ok(Upstream {
            conninfo: upstream::conninfo(sessions, &self.host, &self.replication.source).await?,
            application_name: application_name.unwrap_or(region.as_str()).to_owned(),
            slot: slots::provide(source, region, config.value("primary_slot_name"), own_sender).await?,
        })
    }

    /// Needs no restart, so the server's readers and its own replicas stay connected.
    async fn follow(&self, local: &Session, source: &Session, upstream: &Upstream) -> Result<(), String> {
        // These slots have no consumer any more, and would retain WAL. PostgreSQL synchronizes a failover slot only if no
        // slot has its name.
        let of_source = literal(&source.value("SHOW primary_slot_name").await?);
        let obsolete = format!(
            "starts_with(slot_name, 'mesh_') OR slot_name = {of_source} OR to_jsonb(slot) @> '{{\"failover\": true, \"synced\": false}}'"
        );
        local.value(&slots::drop_idle_sql(&obsolete)).await?;
        upstream.configure(&self.host.directory)?;
        Ok(local.value("SELECT pg_reload_conf()").await.map(drop)?)
    }

    async fn retain_and_rebuild(
        &self,
        source: &ServerState,
        upstream: &Upstream,
        end: Option<u64>,
    ) -> Result<&'static str, String> {
        let (control, copies) = (self.control(source).await?, self.copies(source));
        let mut copy = copies.current();
        if let Some(control) = control.as_ref().filter(|_| copy.is_none())
            && self.may_have_own_writes(control, source, control.shutdown_at.or(end)).await
        {
            copy = Some(blocking(move || copies.create()).await?);
        }
        let note =
            copy.as_ref().map(|copy| format!(" (the old data is kept in {})", copy.display())).unwrap_or_default();
        self.rebuild(source, control.as_ref(), upstream, copy.is_some())
            .await
            .map_err(|reason| format!("{reason}{note}"))
    }

    /// `control` is `None` if the directory contains no database.
    async fn rebuild(
        &self,
        source: &ServerState,
        control: Option<&ControlData>,
        upstream: &Upstream,
        is_copied: bool,
    ) -> Result<&'static str, String> {
        let can_rewind = self.prepare_rewind(source, control).await?;
        host_files::save(&self.host)?;
        let rewound = match control.filter(|_| can_rewind) {
            Some(control) => self.rewind(control, upstream).await,
            None => Err("a rewind is not possible".to_owned()),
        };
        if let Err(refusal) = &rewound {
            tracing::warn!(refusal, "the data directory is rebuilt from a base backup");
            if let Err(reason) = self.base_backup(source, upstream, is_copied).await {
                host_files::recover(&self.host)?;
                return Err(format!("{refusal}; then {reason}"));
            }
        }
        host_files::discard(&self.host)?;
        files::remove(&self.host.rewind_marker())?;
        self.host.start().await?;
        Ok(if rewound.is_ok() { "pg_rewind" } else { "base backup" })
    }

    /// Returns whether a rewind can work. A directory whose rewind has failed once may be inconsistent.
    async fn prepare_rewind(&self, source: &ServerState, control: Option<&ControlData>) -> Result<bool, String> {
        let Some(control) = control.filter(|_| !self.host.rewind_marker().exists()) else { return Ok(false) };
        let (session, _) = self.primary(Some(source)).await?;
        // Until its first checkpoint after a promotion, the source's control file names the old timeline, and pg_rewind
        // would find nothing to do.
        session.value("SET statement_timeout = 0").await?;
        session.value("CHECKPOINT").await?;
        self.primary(Some(source)).await?;
        if self.host.is_running().await || self.control(source).await?.as_ref() != Some(control) {
            return Err(RESTARTED.to_owned());
        }
        let fork = divergence::fork(&session, source, control.timeline).await;
        let needed =
            if control.is_standby { Some(fork.unwrap_or(u64::MAX).min(control.min_recovery_point)) } else { fork };
        slots::has_wal_from(&session, needed.unwrap_or_default()).await
    }

    /// The server cannot start from the first change until it is a complete standby, also if this fails.
    async fn rewind(&self, control: &ControlData, upstream: &Upstream) -> Result<(), String> {
        let (directory, mut command) = (&self.host.directory, upstream::client(&self.host, "pg_rewind"));
        command.args(["--no-ensure-shutdown", "--source-server", &upstream.conninfo, "-D"]).arg(directory);
        if control.shutdown_at.is_none() && !directory.join(STANDBY_SIGNAL).exists() {
            self.recover_from_crash().await?;
        }
        files::replace(&self.host.rewind_marker(), "")?;
        start_block::set(directory)?;
        if self.host.is_running().await {
            return Err(RESTARTED.to_owned());
        }
        run(&mut command).await?;
        host_files::restore(&self.host, directory)?;
        upstream.configure(directory)?;
        // pg_rewind leaves the slots if it has nothing to rewind. They would retain WAL for ever.
        let slots =
            std::fs::read_dir(directory.join("pg_replslot")).map_err(|error| files::describe(directory, &error))?;
        slots.flatten().try_for_each(|slot| files::remove(&slot.path()))?;
        start_block::clear(directory)
    }

    /// pg_rewind needs a clean shutdown, and cannot run a server whose start is blocked. Single-user mode admits no client.
    async fn recover_from_crash(&self) -> Result<(), String> {
        let (directory, mut command) = (&self.host.directory, self.host.command("postgres"));
        let config_file = format!("config_file={}", StartOptions::read(directory).config_file().display());
        run(command.args(["--single", "-D"]).arg(directory).args(["-c", &config_file, "template1"])).await.map(drop)
    }

    /// The directory is replaced only by a complete backup.
    async fn base_backup(&self, source: &ServerState, upstream: &Upstream, is_copied: bool) -> Result<(), String> {
        let (copies, clearing) = (self.copies(source), self.copies(source));
        let partial = blocking(move || clearing.clear_partial()).await?;
        let control = copies.control_file();
        upstream::base_backup(&self.host, &upstream.conninfo, &partial).await?;
        host_files::restore(&self.host, &partial)?;
        upstream.configure(&partial)?;
        self.primary(Some(source)).await?;
        // A backup takes long enough for a service manager to start the server again.
        if self.host.is_running().await {
            return Err(RESTARTED.to_owned());
        }
        blocking(move || copies.replace(is_copied && copies.control_file() == control)).await
    }

    /// Connects to the source. It must be a primary, and the same one as `before`.
    pub(super) async fn primary(&self, before: Option<&ServerState>) -> Result<(Session, ServerState), String> {
        let Replication { sessions, source, .. } = &self.replication;
        let session = sessions.connect(source, OBSERVER_SESSION_NAME).await?;
        let current = ServerState::read(&session).await?;
        let is_same = |before: &ServerState| {
            before.timeline == current.timeline && before.system_identifier == current.system_identifier
        };
        if current.in_recovery || !before.is_none_or(is_same) {
            let source = source.address();
            return Err(format!("the source {source} is no longer the primary that was checked: see `meshctl status`"));
        }
        Ok((session, current))
    }

    /// Refuses a directory that cannot be identified, or that must not replicate from `source`. `None` if it contains
    /// no database.
    async fn control(&self, source: &ServerState) -> Result<Option<ControlData>, String> {
        let directory = &self.host.directory;
        if ["global", "base"].iter().all(|name| matches!(directory.join(name).try_exists(), Ok(false))) {
            return Ok(None);
        }
        let mut control = read_control(&self.host, directory).await.map_err(|reason| {
            format!(
                "the timeline of {} is unknown, so it may be the newer one: {reason}. If it is damaged, move it away and retry",
                directory.display()
            )
        })?;
        // Until its first start, a base backup has the control file of its source.
        control.is_standby |= ["backup_label", STANDBY_SIGNAL].iter().all(|name| directory.join(name).exists());
        // A demoted server has written its timeline itself.
        control.is_demoted =
            std::fs::read_to_string(directory.join(STANDBY_SIGNAL)).is_ok_and(|signal| signal.starts_with(FENCE_MARK));
        control.is_standby &= !control.is_demoted;
        control.refusal(source).map_or(Ok(Some(control)), Err)
    }

    fn copies(&self, source: &ServerState) -> DirectoryCopies {
        DirectoryCopies { directory: self.host.directory.clone(), timeline: source.timeline }
    }
}

pub(super) async fn read_control(host: &Host, directory: &Path) -> Result<ControlData, String> {
    let output = run(host.command("pg_controldata").arg("-D").arg(directory)).await?;
    let control = ControlData::parse(&String::from_utf8_lossy(&output.stdout)).filter(|_| output.stderr.is_empty());
    control.ok_or_else(|| "pg_controldata reports no valid control file".to_owned())
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| format!("the file operation was interrupted: {error}"))?
}
