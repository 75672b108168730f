//! Checks whether the target can take over, before anything is fenced for it.
//!
//! The primary gets one second to answer; if it is lost, its last answer is used. Anything that would stop the
//! promotion, or the first commit after it, is found here, before the old region is closed (invariant
//! PreflightComplete).

use mesh_core::model::problem::Problem;
use mesh_core::model::step_output::Findings;
use mesh_core::plan::job::{Observation, WARNINGS};
use serde_json::json;

use super::caught_up::another_cluster;
use super::lsn;
use super::origin::Origin;
use super::prospect::Prospect;
use super::state::State;

/// The startup process can sleep for up to this long before it notices a promotion.
const RETRY_INTERVAL_MS_MAX: u32 = 1000;

pub(super) struct Seen {
    pub state: State,
    pub prospect: Prospect,
    /// The identity of the server that the target should replicate from, if that server ever answered.
    pub origin: Option<Origin>,
    /// The target is the source itself, so nothing has to be promoted.
    pub is_source: bool,
    /// The target could be compared with the source, or its configuration names the source, or a person accepted that
    /// neither is the case.
    pub is_known: bool,
}

pub(super) fn observe(seen: &Seen, promoted_ok: bool) -> Observation {
    let Seen { state: found, prospect, origin, is_source, is_known } = seen;
    if let Some(reason) = origin.as_ref().and_then(|origin| stranger(found, origin)) {
        return Observation::blocked(reason);
    }
    if !found.in_recovery && !promoted_ok {
        return Observation::blocked(
            "the target is not a replica but a former writer, with outdated data: \
             make it a replica of the present writer first (rejoin)",
        );
    }
    // Each promotion begins a timeline; a server on the first one has never been a replica that was promoted.
    if !found.in_recovery && !is_source && origin.is_none() && found.timeline <= 1 {
        return Observation::blocked(
            "the target is a standalone server that never replicated: make it a replica of the present writer \
             first (rejoin)",
        );
    }
    if !is_known {
        let reason = Problem::new(
            "cannot tell which primary the target replicates from: its primary does not answer, this agent \
             never heard of it, and the target's primary_conninfo names another address",
            "compare pg_control_system() of both; a held run continues with `meshctl run retry`",
        );
        return match found.in_recovery {
            true => Observation::blocked(reason),
            false => Observation::writes_alone(reason.context("the target accepts writes of its own")),
        };
    }
    if found.replay_paused {
        return Observation::blocked(paused(prospect, origin.as_ref()));
    }
    if found.apply_delay_ms > 0 {
        return Observation::blocked(format!(
            "recovery_min_apply_delay is {} ms on the target, so it is that far behind when the old writer stops, and a \
             promotion replays the rest at once: ALTER SYSTEM SET recovery_min_apply_delay = 0, then SELECT pg_reload_conf()",
            found.apply_delay_ms
        ));
    }
    if let Some(reason) = prospect.commits_would_hang() {
        return Observation::blocked(reason);
    }
    if found.in_recovery && !found.streaming && found.followed < found.timeline {
        return Observation::blocked(format!(
            "the target has WAL of timeline {} and cannot follow timeline {}: writes of the present writer are \
             missing there (rejoin)",
            found.followed, found.timeline
        ));
    }
    let slow = found.in_recovery && found.retry_interval_ms > RETRY_INTERVAL_MS_MAX;
    let unfenced = origin.as_ref().map(|origin| origin.unfenced.warnings()).unwrap_or_default();
    let findings =
        Findings { standalone: !found.in_recovery, unfenced_writers: !unfenced.is_empty(), ..Findings::default() };
    let warnings = [unfenced, prospect.warnings(found.in_recovery, origin.as_ref())].concat();
    let read_back = json!({
        "in_recovery": found.in_recovery,
        "timeline": found.timeline,
        "system_identifier": found.system_identifier,
        "streaming": found.streaming,
        "source": found.source,
        "replay_lsn": found.replay_lsn.map(lsn),
        "lag_ms": found.lag_ms(),
        "lag_bytes": found.lag_bytes(),
        WARNINGS: warnings,
        "note": slow.then(|| format!(
            "wal_retrieve_retry_interval is {} ms: a promotion may take that long to begin; 100ms is better",
            found.retry_interval_ms
        )),
    });
    Observation::Satisfied { read_back: mesh_providers::read_back::with(&findings, read_back) }
}

/// The check before an aborted run reopens the old primary. The server need not be able to take over.
pub(super) fn still_replica(found: &State) -> Observation {
    match found.in_recovery {
        true => Observation::Satisfied { read_back: json!({ "in_recovery": true }).to_string() },
        false => Observation::writes_alone(format!("it is a primary on timeline {}", found.timeline)),
    }
}

/// Returns a reason if the target replicates from a server other than the current writer.
fn stranger(found: &State, origin: &Origin) -> Option<Problem> {
    another_cluster(found, &origin.system_identifier).map(Problem::from).or_else(|| {
        (found.in_recovery && found.timeline < origin.timeline).then(|| {
            Problem::new(
                format!(
                    "the target follows timeline {}, and the present writer writes timeline {}: it replicates from \
                     another server, and writes are missing there",
                    found.followed, origin.timeline
                ),
                "make it a replica of the present writer (rejoin)",
            )
        })
    })
}

/// Explains a paused replay. PostgreSQL pauses it when a setting is higher on the primary, and shuts down if the replay
/// is then resumed.
fn paused(prospect: &Prospect, origin: Option<&Origin>) -> Problem {
    let lower = origin.map(|origin| prospect.lower_settings(origin));
    match lower.as_deref() {
        Some([]) => Problem::new("somebody paused the replay of WAL on the target", "SELECT pg_wal_replay_resume()"),
        Some(lower) => Problem::new(
            format!(
                "PostgreSQL paused the replay of WAL on the target, since settings are lower there than on the \
                 primary: {}",
                lower.join(", ")
            ),
            "do not resume it, that ends the server; raise them on the target to the primary's values and \
             restart it",
        ),
        None => Problem::new(
            "the replay of WAL is paused on the target, and its primary cannot be asked why",
            "compare max_connections, max_worker_processes, max_wal_senders, max_prepared_transactions and \
             max_locks_per_transaction first; where the target's are lower, raise them and restart it; else \
             SELECT pg_wal_replay_resume()",
        ),
    }
}
