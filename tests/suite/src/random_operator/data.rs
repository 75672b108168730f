//! Where the acknowledged rows are: in the server that a run promoted, and at the end in any data directory.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_support::postgres::Server;
use serde_json::Value;

use super::checker::{Rule, Violation};
use super::history::{Move, spans};
use super::testbed::Testbed;
use crate::orders::REGIONS;

/// Below the directory of the pair.
const COPY_DEPTH_MAX: usize = 3;
const NO_LOSS: &str = "lost no accepted write";
/// With this text `meshctl run resolve` announces an entry for a region that is not fenced yet.
const NOT_LISTED_YET: &str = "may still accept writes";

impl Testbed {
    /// Adds the runs to the history. A move is added when it is done and its target can be read.
    pub(super) async fn record_runs(&self, runs: &[Value]) -> Result<(), String> {
        let log = &self.observers.log;
        // Only the runs that a drill or a failback starts change the service, and so excuse an outage.
        for run in runs.iter().filter(|run| run["kind"] != "fence" && !is_procedure(run)) {
            let name = run["run"].as_str().unwrap_or_default();
            let time = |key: &str| Some(Duration::from_millis(run[key].as_u64()?).saturating_sub(self.epoch));
            let (started, result) = (time("started_at").unwrap_or_default(), time("ended_at").unwrap_or(Duration::MAX));
            log.with(|history| history.grace_periods.insert(name.to_owned(), (started, result)));
            let has_moved = run["state"] == "done" && (run["kind"] == "failover" || run["kind"] == "switchover");
            if !has_moved || log.with(|history| history.moves.iter().any(|done| done.run == name)) {
                continue;
            }
            let from = usize::from(run["from"] != REGIONS[0]);
            let Some(kept) = rows(self.server(1 - from)).await else { continue };
            // Rows of a later span were written after an outsider had reopened the server.
            let span = log.with(|history| spans(&history.direct[from])).into_iter().rfind(|span| span.from < started);
            let done = Move {
                run: name.to_owned(),
                started,
                ended: result,
                is_automatic_failover: run["kind"] == "failover" && run["requested_by"] == "mesh",
                lost_rows: span.map_or(0, |span| span.rows.iter().filter(|row| !kept.contains(row)).count()),
                reports_no_loss: self.read(&["run", "show", name]).await?.contains(NO_LOSS),
                is_listed: false,
            };
            log.with(|history| history.moves.push(done));
        }
        if log.with(|history| history.moves.iter().any(|done| done.lost_rows > 0 && !done.is_listed)) {
            let listed = self.read(&["run", "resolve"]).await?;
            let is_listed = |done: &Move| listed.contains(&done.run) || listed.contains(NOT_LISTED_YET);
            log.with(|history| history.moves.iter_mut().for_each(|done| done.is_listed |= is_listed(done)));
        }
        Ok(())
    }

    /// NothingDestroyed. The mesh must have been stopped.
    pub(super) async fn find_rows(&mut self, mut missing: BTreeSet<i64>) -> Result<Option<Violation>, String> {
        let mut directories = data_directories(self.orders.pair.directory.path(), COPY_DEPTH_MAX);
        for server in [self.server(0), self.server(1)] {
            if let Some(stored_rows) = rows(server).await {
                missing.retain(|row| !stored_rows.contains(row));
                directories.retain(|directory| *directory != server.data);
            }
        }
        for directory in directories {
            if missing.is_empty() {
                break;
            }
            let scratch = tempfile::tempdir().map_err(|error| error.to_string())?;
            let before = missing.len();
            match Server::start_on_copy(&self.server(0).bin_dir, &directory, scratch.path()).await {
                Ok(copy) => {
                    let stored_rows = rows(&copy).await.unwrap_or_default();
                    missing.retain(|row| !stored_rows.contains(row));
                }
                Err(error) => self.note(format!("{} cannot be started: {error}", directory.display())),
            }
            self.note(format!(
                "{} has {} rows that no running server has",
                directory.display(),
                before - missing.len()
            ));
        }
        let text = format!("{} acknowledged rows are in no server and no copy", missing.len());
        Ok((!missing.is_empty()).then_some(Violation { rule: Rule::NothingDestroyed, text }))
    }
}

async fn rows(server: &Server) -> Option<BTreeSet<i64>> {
    let rows = server.sql("SELECT id FROM ledger").await.ok()?;
    Some(rows.into_iter().flatten().flatten().filter_map(|id| id.parse().ok()).collect())
}

fn data_directories(directory: &Path, depth: usize) -> Vec<PathBuf> {
    if directory.join("PG_VERSION").exists() {
        return vec![directory.to_owned()];
    }
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten().filter(|_| depth > 0);
    entries.flat_map(|entry| data_directories(&entry.path(), depth - 1)).collect()
}

pub(super) fn is_procedure(run: &Value) -> bool {
    run["kind"].as_str().is_some_and(|kind| kind.starts_with("procedure"))
}
