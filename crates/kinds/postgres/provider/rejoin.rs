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
use mesh_core::model::step_output::Findings;
use mesh_core::plan::job::{CallResult, Observation, WARNINGS};
use mesh_provider_api::config::PostgresConfig;
use mesh_provider_api::permit;
use serde_json::json;

use super::connect::Sessions;
use super::lsn;
use super::state::State;

mod control;
mod divergence;
mod kept;
mod work;

use kept::Copies;
use work::Rebuild;

pub(super) struct Rejoins {
    bin_dir: Option<PathBuf>,
    allowed: Vec<PathBuf>,
    /// The progress of the last rejoin of each data directory.
    known: Arc<Mutex<BTreeMap<PathBuf, Progress>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Running,
    Ended {
        how: &'static str,
    },
    /// The intent `by` failed; another intent may try again.
    Failed {
        by: Token,
        reason: String,
    },
}

impl Rejoins {
    pub(super) fn new(config: &PostgresConfig) -> Self {
        Self { bin_dir: config.bin_dir.clone(), allowed: config.data_directories.clone(), known: Arc::default() }
    }

    /// `is_called`: this intent has begun the rebuild, which repeats the checks itself.
    pub(super) async fn observe(
        &self,
        sessions: &Sessions,
        (instance, here): (&PostgresInstance, Option<State>),
        (source, there): (&PostgresInstance, State),
        is_called: bool,
    ) -> Observation {
        let (bin_dir, directory) = match self.directory(instance) {
            Ok(found) => found,
            Err(reason) => return Observation::blocked(reason),
        };
        let progress = self.known().get(&directory).cloned();
        let observed = observe(here.as_ref(), &there, progress.as_ref());
        if let Observation::Satisfied { read_back } = &observed {
            let copies = Copies { directory, timeline: there.timeline };
            return Observation::Satisfied { read_back: with_copies(read_back, &copies) };
        }
        if is_called || !matches!(observed, Observation::Ready { .. }) {
            return observed;
        }
        let (sessions, source) = (sessions.clone(), source.clone());
        let rebuild = Rebuild { bin_dir, directory, source, sessions, password: None, authorities: None };
        match rebuild.preflight(&there, here.and_then(|here| here.flush_lsn)).await {
            Ok(()) => observed,
            Err(reason) => Observation::blocked(reason),
        }
    }

    pub(super) async fn call(
        &self,
        sessions: &Sessions,
        instance: &PostgresInstance,
        source: &PostgresInstance,
        by: Token,
    ) -> CallResult {
        let (bin_dir, directory) = match self.directory(instance) {
            Ok(found) => found,
            Err(reason) => return CallResult::Rejected { reason },
        };
        let password = match &source.password_file {
            Some(file) => match sessions.credential(file).await {
                Ok(password) => Some(String::from_utf8_lossy(password.trim_ascii_end()).into_owned()),
                Err(reason) => return CallResult::NotApplied { reason },
            },
            None => None,
        };
        let authorities = source.ca_file.as_deref().and_then(|file| sessions.path_of(file));
        if !permit::holds() {
            return CallResult::NotApplied { reason: permit::PermissionEnded.to_string() };
        }
        let mut known = self.known();
        match known.get(&directory) {
            Some(Progress::Running) => return CallResult::Accepted { reference: "begun before".to_owned() },
            Some(Progress::Failed { by: same, reason }) if *same == by => {
                return CallResult::Rejected { reason: reason.clone() };
            }
            Some(Progress::Failed { .. } | Progress::Ended { .. }) | None => {}
        }
        known.insert(directory.clone(), Progress::Running);
        drop(known);
        let (sessions, source) = (sessions.clone(), source.clone());
        let rebuild = Rebuild { bin_dir, directory: directory.clone(), source, sessions, password, authorities };
        let known = Arc::clone(&self.known);
        tokio::spawn(async move {
            let progress = match rebuild.run().await {
                Ok(how) => Progress::Ended { how },
                Err(reason) => Progress::Failed { by, reason },
            };
            tracing::info!(directory = %directory.display(), ?progress, "rejoin ended");
            known.lock().unwrap_or_else(PoisonError::into_inner).insert(directory, progress);
        });
        CallResult::Accepted { reference: "begun".to_owned() }
    }

    fn directory(&self, instance: &PostgresInstance) -> Result<(PathBuf, PathBuf), String> {
        let off = "rejoining is off: this agent's [postgresql] names no bin_dir and data_directories";
        let bin_dir = self.bin_dir.clone().ok_or(off)?;
        let named = instance.data_directory.as_deref().ok_or("the manifest names no data-directory to rebuild")?;
        let directory = Path::new(named);
        if !self.allowed.iter().any(|allowed| allowed == directory) {
            return Err(format!("{named} is not among the data_directories of this agent's [postgresql]"));
        }
        Ok((bin_dir, directory.to_owned()))
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Progress>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds the copies as the disk has them, so that they are reported also after a restart of the agent.
fn with_copies(read_back: &str, copies: &Copies) -> String {
    let shown = |paths: Vec<PathBuf>| paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>();
    let (kept, replaced) = (shown(copies.kept()), shown(copies.replaced()));
    let of_kept = kept.iter().map(|path| {
        Problem::new(
            format!("the server may have had writes that the source lacks: they are kept in {path}"),
            "see `meshctl run resolve`",
        )
    });
    let of_replaced = replaced
        .iter()
        .map(|path| Problem::new("a base backup replaced the data directory", format!("delete the old one, {path}")));
    let mut read_back: serde_json::Map<_, _> = serde_json::from_str(read_back).unwrap_or_default();
    read_back
        .insert(WARNINGS.to_owned(), of_kept.chain(of_replaced).map(|warning| serde_json::json!(warning)).collect());
    mesh_providers::read_back::with(&Findings { kept_directories: kept, ..Findings::default() }, read_back.into())
}

/// `here` is `None` while the server does not answer.
pub(super) fn observe(here: Option<&State>, source: &State, progress: Option<&Progress>) -> Observation {
    if source.in_recovery {
        return Observation::blocked("the source is a replica itself, and not the writer");
    }
    if progress == Some(&Progress::Running) {
        return Observation::Pending { note: "the data directory is being rebuilt".to_owned() };
    }
    if let Some(here) = here {
        if here.system_identifier != source.system_identifier {
            return Observation::blocked(format!(
                "the server's system identifier is {}, the source's {}: they were never one database",
                here.system_identifier, source.system_identifier
            ));
        }
        if here.in_recovery && here.followed == source.timeline {
            return follows(here, source, progress);
        }
        if here.timeline >= source.timeline && !here.in_recovery {
            return Observation::blocked(format!(
                "the server is a primary on timeline {}, and the source's is {}: it may be the newer one",
                here.timeline, source.timeline
            ));
        }
    }
    if let Some(Progress::Failed { reason, .. }) = progress {
        return Observation::Ready { before: json!({ "last_attempt": reason }).to_string() };
    }
    let before = json!({
        "answers": here.is_some(),
        "in_recovery": here.map(|state| state.in_recovery),
        "timeline": here.map(|state| state.timeline),
        "last_lsn": here.and_then(|state| state.flush_lsn).map(lsn),
    });
    Observation::Ready { before: before.to_string() }
}

fn follows(here: &State, source: &State, progress: Option<&Progress>) -> Observation {
    if !here.streaming {
        return Observation::Pending { note: "it follows the source's timeline, and does not stream yet".to_owned() };
    }
    let how = match progress {
        Some(Progress::Ended { how }) => how,
        Some(Progress::Running | Progress::Failed { .. }) | None => "nothing to do",
    };
    let read_back = json!({
        "timeline": here.timeline,
        "source": here.source,
        "how": how,
        "lag_ms": here.lag_ms(),
        "provider_time_ms": source.now_ms,
    });
    Observation::Satisfied { read_back: read_back.to_string() }
}
