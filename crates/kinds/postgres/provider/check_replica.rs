//! Checks whether the target can take over, before anything is fenced for it.
//!
//! The primary gets one second to answer; if it is lost, its last response is used. Anything that would stop the
//! promotion, or the first commit after it, is found here, before the old region is fenced (invariant
//! PreflightComplete).

use mesh_core::model::problem::Problem;
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{ResourceObservation, WARNINGS};
use serde_json::json;

use super::caught_up::system_identifier_mismatch;
use super::format_lsn;
use super::primary_info::PrimaryInfo;
use super::promotion_info::{PromotionInfo, format_first};
use super::state::ServerState;

/// The startup process can sleep for up to this long before it detects a promotion.
const RETRY_INTERVAL_MS_MAX: u32 = 1000;

pub(super) struct TargetState {
    pub state: ServerState,
    pub promotion: PromotionInfo,
    /// The identity of the server that the target should replicate from, if that server ever answered.
    pub primary: Option<PrimaryInfo>,
    /// The target is the source itself, so nothing has to be promoted.
    pub is_source: bool,
    /// The target could be compared with the source, or its configuration names the source, or a person accepted that
    /// neither is the case.
    pub is_upstream_verified: bool,
    pub topology: Topology,
}

/// The servers around the target.
#[derive(Default)]
pub(super) struct Topology {
    /// The source's fence is `demote`.
    pub source_demotes: bool,
    pub has_patroni: bool,
    /// How many standbys of the source the manifest accounts for.
    pub known_standbys: usize,
    /// Another standby that has more WAL of the lost source.
    pub peer_ahead: Option<String>,
    /// A person has retried the check after its refusal.
    pub is_retried: bool,
}

impl Topology {
    /// Names the standbys that the mesh does not move.
    fn warnings(&self, target: &PromotionInfo, primary: Option<&PrimaryInfo>) -> Vec<Problem> {
        let (effect, hint) = match self.source_demotes {
            true => (
                "stay readable, and get no new rows until the old primary is reprotected",
                "run `meshctl service reprotect` after a move. After a rewind, rebuild them",
            ),
            false => (
                "refuse all sessions after its fence, and must be rebuilt",
                "use `fence: demote`, which does not affect them",
            ),
        };
        let of_source = primary.filter(|primary| primary.standbys.len() > self.known_standbys).map(|primary| {
            let names = format_first(primary.standbys.iter());
            Problem::new(
                format!("the primary has the standbys {names}. Those that the manifest does not name {effect}"),
                hint,
            )
        });
        let cascades = (primary.is_some() && !self.has_patroni && !target.standbys.is_empty()).then(|| {
            let message = format!(
                "the standbys {} replicate from this server, and follow its promotion",
                format_first(target.standbys.iter())
            );
            Problem::new(message, "they need recovery_target_timeline = latest")
        });
        of_source.into_iter().chain(cascades).chain(self.peer_problem()).collect()
    }

    fn peer_problem(&self) -> Option<Problem> {
        let message =
            format!("the standby {} has WAL of the lost primary that this server lacks", self.peer_ahead.as_ref()?);
        Some(Problem::new(message, "fail over to that standby's region. `meshctl run retry` accepts the loss"))
    }
}

pub(super) fn observe(observed: &TargetState, promoted_ok: bool) -> ResourceObservation {
    let TargetState { state, promotion, primary, is_source, is_upstream_verified, topology } = observed;
    if let Some(reason) = promotion.foreign_manager().filter(|_| !topology.has_patroni) {
        return ResourceObservation::blocked(reason);
    }
    if state.is_demoted() {
        return ResourceObservation::blocked(Problem::new(
            "the server is a fenced former primary, and replicates nothing",
            "make it a replica with `meshctl service reprotect`",
        ));
    }
    if let Some(reason) = primary.as_ref().and_then(|primary| wrong_upstream(state, primary)) {
        return ResourceObservation::blocked(reason);
    }
    if !state.in_recovery && !promoted_ok {
        return ResourceObservation::blocked(
            "the target is not a replica but a former writer, with outdated data: make it a replica of the \
             current writer first (rejoin)",
        );
    }
    // Each promotion begins a timeline; a server on the first one has never been a replica that was promoted.
    if !state.in_recovery && !is_source && primary.is_none() && state.timeline <= 1 {
        return ResourceObservation::blocked(
            "the target is a standalone server that never replicated: make it a replica of the current writer \
             first (rejoin)",
        );
    }
    if !is_upstream_verified {
        let reason = Problem::new(
            "cannot determine which primary the target replicates from: its primary does not answer, this agent \
             has never reached it, and the target's primary_conninfo names another address",
            "compare pg_control_system() of both; resume a blocked run with `meshctl run retry`",
        );
        return match state.in_recovery {
            true => ResourceObservation::blocked(reason),
            false => ResourceObservation::standalone(reason.context("the target accepts writes of its own")),
        };
    }
    if state.replay_paused {
        return ResourceObservation::blocked(explain_paused_replay(promotion, primary.as_ref()));
    }
    if state.apply_delay_ms > 0 {
        return ResourceObservation::blocked(format!(
            "recovery_min_apply_delay is {} ms on the target, so it is that far behind when the old writer stops, and a \
             promotion replays the rest at once: ALTER SYSTEM SET recovery_min_apply_delay = 0, then SELECT pg_reload_conf()",
            state.apply_delay_ms
        ));
    }
    // With synchronous replication, the missing WAL may have commits that were promised to survive.
    let may_be_synchronous = primary.as_ref().is_none_or(|primary| !primary.synchronous_standby_names.is_empty());
    if let Some(reason) = topology.peer_problem().filter(|_| may_be_synchronous && !topology.is_retried) {
        return ResourceObservation::blocked(reason);
    }
    if state.in_recovery && !state.streaming && state.received_timeline < state.timeline {
        return ResourceObservation::blocked(format!(
            "the target has WAL of timeline {} and cannot switch to timeline {}: writes of the current writer \
             are missing there (rejoin)",
            state.received_timeline, state.timeline
        ));
    }
    let slow = state.in_recovery && state.retry_interval_ms > RETRY_INTERVAL_MS_MAX;
    let unfenced = primary
        .as_ref()
        .filter(|_| !topology.source_demotes)
        .map(|primary| primary.unfenced.warnings())
        .unwrap_or_default();
    let output =
        StepOutput { standalone: !state.in_recovery, unfenced_writers: !unfenced.is_empty(), ..StepOutput::default() };
    let warnings = [
        unfenced,
        promotion.warnings(state.in_recovery, primary.as_ref()),
        topology.warnings(promotion, primary.as_ref()),
    ]
    .concat();
    let read_back = json!({
        "in_recovery": state.in_recovery,
        "timeline": state.timeline,
        "system_identifier": state.system_identifier,
        "streaming": state.streaming,
        "source": state.source,
        "replay_lsn": state.replay_lsn.map(format_lsn),
        "lag_ms": state.lag_ms(),
        "lag_bytes": state.lag_bytes(),
        WARNINGS: warnings,
        "note": slow.then(|| format!(
            "wal_retrieve_retry_interval is {} ms: a promotion may take that long to begin; 100ms is better",
            state.retry_interval_ms
        )),
    });
    ResourceObservation::Satisfied { read_back: mesh_providers::read_back::encode(&output, read_back) }
}

/// The check before an aborted run unfences the old primary. The server need not be promotable.
pub(super) fn check_still_replica(state: &ServerState) -> ResourceObservation {
    match state.in_recovery {
        true => ResourceObservation::Satisfied { read_back: json!({ "in_recovery": true }).to_string() },
        false => ResourceObservation::standalone(format!("it is a primary on timeline {}", state.timeline)),
    }
}

/// Returns a reason if the target replicates from a server other than the current writer.
fn wrong_upstream(state: &ServerState, primary: &PrimaryInfo) -> Option<Problem> {
    system_identifier_mismatch(state, &primary.system_identifier).map(Problem::from).or_else(|| {
        (state.in_recovery && state.timeline < primary.timeline).then(|| {
            Problem::new(
                format!(
                    "the target is on timeline {}, but the current writer is on timeline {}: it replicates from \
                     another server, and writes are missing there",
                    state.received_timeline, primary.timeline
                ),
                "make it a replica of the current writer (rejoin)",
            )
        })
    })
}

/// Explains a paused replay. PostgreSQL pauses it when a setting is higher on the primary, and shuts down if the replay
/// is then resumed.
fn explain_paused_replay(promotion: &PromotionInfo, primary: Option<&PrimaryInfo>) -> Problem {
    let lower = primary.map(|primary| promotion.lower_settings(primary));
    match lower.as_deref() {
        Some([]) => Problem::new("somebody paused the replay of WAL on the target", "SELECT pg_wal_replay_resume()"),
        Some(lower) => Problem::new(
            format!(
                "PostgreSQL paused the replay of WAL on the target, since settings are lower there than on the \
                 primary: {}",
                lower.join(", ")
            ),
            "do not resume it, which would shut down the server; raise them on the target to the primary's \
             values and restart it",
        ),
        None => Problem::new(
            "the replay of WAL is paused on the target, and its primary cannot be queried to find the cause",
            "compare max_connections, max_worker_processes, max_wal_senders, max_prepared_transactions and \
             max_locks_per_transaction first; where the target's are lower, raise them and restart it; else \
             SELECT pg_wal_replay_resume()",
        ),
    }
}
