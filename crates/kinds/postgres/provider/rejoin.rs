//! A former primary becomes a replica again: by pg_rewind, or by a base backup where that is refused.
//!
//! It runs on the server's own host, in the background: a call only begins it. Programs are started by their path with
//! their arguments, never by a shell. A directory with writes that the source lacks is copied first.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::ids::Token;
use mesh_core::model::problem::Problem;
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{CallResult, ResourceObservation, WARNINGS};
use mesh_provider_api::config::PostgresConfig;
use mesh_provider_api::permit;
use serde_json::json;

use super::connect::SessionPool;
use super::format_lsn;
use super::state::ServerState;

mod control;
mod copies;
mod divergence;
mod rebuild;

use copies::DirectoryCopies;
use rebuild::Rebuild;

pub(super) struct RejoinManager {
    bin_dir: Option<PathBuf>,
    allowed: Vec<PathBuf>,
    /// The progress of the last rejoin of each data directory.
    attempts: Arc<Mutex<BTreeMap<PathBuf, RejoinProgress>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RejoinProgress {
    Running,
    Finished {
        method: &'static str,
    },
    /// The intent with this token failed; another intent may try again.
    Failed {
        token: Token,
        reason: String,
    },
}

impl RejoinManager {
    pub(super) fn new(config: &PostgresConfig) -> Self {
        Self { bin_dir: config.bin_dir.clone(), allowed: config.data_directories.clone(), attempts: Arc::default() }
    }

    /// `is_called`: this intent has begun the rebuild, which repeats the checks itself.
    pub(super) async fn observe(
        &self,
        sessions: &SessionPool,
        (instance, local): (&PostgresInstance, Option<ServerState>),
        (source, source_state): (&PostgresInstance, ServerState),
        is_called: bool,
    ) -> ResourceObservation {
        let (bin_dir, directory) = match self.directory(instance) {
            Ok(paths) => paths,
            Err(reason) => return ResourceObservation::blocked(reason),
        };
        let progress = self.attempts().get(&directory).cloned();
        let observed = observe(local.as_ref(), &source_state, progress.as_ref());
        if let ResourceObservation::Satisfied { read_back } = &observed {
            let copies = DirectoryCopies { directory, timeline: source_state.timeline };
            return ResourceObservation::Satisfied { read_back: with_copies(read_back, &copies) };
        }
        if is_called || !matches!(observed, ResourceObservation::Ready { .. }) {
            return observed;
        }
        let (sessions, source) = (sessions.clone(), source.clone());
        let rebuild = Rebuild { bin_dir, directory, source, sessions, password: None, ca_file: None };
        match rebuild.preflight(&source_state, local.and_then(|local| local.flush_lsn)).await {
            Ok(()) => observed,
            Err(reason) => ResourceObservation::blocked(reason),
        }
    }

    pub(super) async fn call(
        &self,
        sessions: &SessionPool,
        instance: &PostgresInstance,
        source: &PostgresInstance,
        token: Token,
    ) -> CallResult {
        let (bin_dir, directory) = match self.directory(instance) {
            Ok(paths) => paths,
            Err(reason) => return CallResult::Rejected { reason },
        };
        let password = match &source.password_file {
            Some(file) => match sessions.credential(file).await {
                Ok(password) => Some(String::from_utf8_lossy(password.trim_ascii_end()).into_owned()),
                Err(reason) => return CallResult::NotApplied { reason },
            },
            None => None,
        };
        let ca_file = source.ca_file.as_deref().and_then(|file| sessions.path_of(file));
        if !permit::is_valid() {
            return CallResult::NotApplied { reason: permit::PermitExpired.to_string() };
        }
        let mut attempts = self.attempts();
        match attempts.get(&directory) {
            Some(RejoinProgress::Running) => return CallResult::Accepted { reference: "started earlier".to_owned() },
            Some(RejoinProgress::Failed { token: failed_token, reason }) if *failed_token == token => {
                return CallResult::Rejected { reason: reason.clone() };
            }
            Some(RejoinProgress::Failed { .. } | RejoinProgress::Finished { .. }) | None => {}
        }
        attempts.insert(directory.clone(), RejoinProgress::Running);
        drop(attempts);
        let (sessions, source) = (sessions.clone(), source.clone());
        let rebuild = Rebuild { bin_dir, directory: directory.clone(), source, sessions, password, ca_file };
        let attempts = Arc::clone(&self.attempts);
        tokio::spawn(async move {
            let progress = match rebuild.run().await {
                Ok(method) => RejoinProgress::Finished { method },
                Err(reason) => RejoinProgress::Failed { token, reason },
            };
            tracing::info!(directory = %directory.display(), ?progress, "rejoin ended");
            attempts.lock().unwrap_or_else(PoisonError::into_inner).insert(directory, progress);
        });
        CallResult::Accepted { reference: "begun".to_owned() }
    }

    fn directory(&self, instance: &PostgresInstance) -> Result<(PathBuf, PathBuf), String> {
        let disabled = "rejoining is disabled: this agent's [postgresql] sets no bin_dir and data_directories";
        let bin_dir = self.bin_dir.clone().ok_or(disabled)?;
        let configured = instance.data_directory.as_deref().ok_or("the manifest names no data-directory to rebuild")?;
        let directory = Path::new(configured);
        if !self.allowed.iter().any(|allowed| allowed == directory) {
            return Err(format!("{configured} is not among the data_directories of this agent's [postgresql]"));
        }
        Ok((bin_dir, directory.to_owned()))
    }

    fn attempts(&self) -> MutexGuard<'_, BTreeMap<PathBuf, RejoinProgress>> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds the copies as the disk has them, so that they are reported also after a restart of the agent.
fn with_copies(read_back: &str, copies: &DirectoryCopies) -> String {
    let to_strings = |paths: Vec<PathBuf>| paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>();
    let (retained, replaced) = (to_strings(copies.retained()), to_strings(copies.replaced()));
    let retained_warnings = retained.iter().map(|path| {
        Problem::new(
            format!("the server may have had writes that the source lacks: they are kept in {path}"),
            "see `meshctl run resolve`",
        )
    });
    let replaced_warnings = replaced
        .iter()
        .map(|path| Problem::new("a base backup replaced the data directory", format!("delete the old one, {path}")));
    let mut read_back: serde_json::Map<_, _> = serde_json::from_str(read_back).unwrap_or_default();
    read_back.insert(
        WARNINGS.to_owned(),
        retained_warnings.chain(replaced_warnings).map(|warning| serde_json::json!(warning)).collect(),
    );
    mesh_providers::read_back::encode(
        &StepOutput { retained_directories: retained, ..StepOutput::default() },
        read_back.into(),
    )
}

/// The local server's state is `None` while it does not answer.
pub(super) fn observe(
    local: Option<&ServerState>,
    source: &ServerState,
    progress: Option<&RejoinProgress>,
) -> ResourceObservation {
    if source.in_recovery {
        return ResourceObservation::blocked("the source is a replica itself, and not the writer");
    }
    if progress == Some(&RejoinProgress::Running) {
        return ResourceObservation::Pending { note: "the data directory is being rebuilt".to_owned() };
    }
    if let Some(local) = local {
        if local.system_identifier != source.system_identifier {
            return ResourceObservation::blocked(format!(
                "the server's system identifier is {}, the source's {}: they were never one database",
                local.system_identifier, source.system_identifier
            ));
        }
        if local.in_recovery && local.received_timeline == source.timeline {
            return observe_replication(local, source, progress);
        }
        if local.timeline >= source.timeline && !local.in_recovery {
            return ResourceObservation::blocked(format!(
                "the server is a primary on timeline {}, and the source's is {}: it may be the newer one",
                local.timeline, source.timeline
            ));
        }
    }
    if let Some(RejoinProgress::Failed { reason, .. }) = progress {
        return ResourceObservation::Ready { before: json!({ "last_attempt": reason }).to_string() };
    }
    let before = json!({
        "answers": local.is_some(),
        "in_recovery": local.map(|state| state.in_recovery),
        "timeline": local.map(|state| state.timeline),
        "last_lsn": local.and_then(|state| state.flush_lsn).map(format_lsn),
    });
    ResourceObservation::Ready { before: before.to_string() }
}

fn observe_replication(
    local: &ServerState,
    source: &ServerState,
    progress: Option<&RejoinProgress>,
) -> ResourceObservation {
    if !local.streaming {
        return ResourceObservation::Pending {
            note: "it is on the source's timeline, but is not streaming yet".to_owned(),
        };
    }
    let method = match progress {
        Some(RejoinProgress::Finished { method }) => method,
        Some(RejoinProgress::Running | RejoinProgress::Failed { .. }) | None => "nothing to do",
    };
    let read_back = json!({
        "timeline": local.timeline,
        "source": local.source,
        "how": method,
        "lag_ms": local.lag_ms(),
        "provider_time_ms": source.now_ms,
    });
    ResourceObservation::Satisfied { read_back: read_back.to_string() }
}
