//! Promotes a replica, but only on the timeline that the earlier check saw.
//!
//! The call promotes, waits until the server is out of recovery, writes the mesh's token there and restores every
//! database's former limit, which was replicated with the fence's transaction. Each part first checks whether it is
//! still needed.

use std::time::Duration;

use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep};
use mesh_core::model::ids::{RegionId, Token};
use mesh_core::model::step_output::{Lsn, StepOutput};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use serde_json::json;

use super::call::Call;
use super::caught_up::{describe_missing_writes, system_identifier_mismatch};
use super::connect::SessionPool;
use super::fence_record::{FenceRecord, RecordedState};
use super::patroni::ClusterRole;
use super::positions::WalHistory;
use super::state::{ServerState, TIMELINE_SQL};
use super::unfence::is_unfenced;
use super::{FenceOutput, PreflightOutput, slots, step_output, synchronous};

/// A promotion takes tens of milliseconds. After this many tries the call stops waiting, and the server is observed
/// again.
const PROMOTION_POLLS_MAX: u32 = 400;
const PROMOTION_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) struct PromotionState {
    pub state: ServerState,
    /// Why an ordinary commit would hang once the server is out of recovery.
    pub commits_hang: Option<String>,
    /// The role in Patroni's configuration, if Patroni manages the server.
    pub cluster_role: Option<ClusterRole>,
    pub record: Option<FenceRecord>,
    /// The position at which the server left its previous timeline.
    pub switch_point: Option<u64>,
    pub preflight: Option<PreflightOutput>,
    pub fence: Option<FenceOutput>,
    /// The old primary's WAL positions, as this agent saw them.
    pub positions: WalHistory,
}

pub(super) fn observe(observed: &PromotionState, token: Token, accepted: bool) -> ResourceObservation {
    let PromotionState { state, commits_hang, cluster_role, record, switch_point, preflight, fence, positions } =
        observed;
    let Some(preflight) = preflight else {
        return ResourceObservation::Pending { note: "waits for the check of the replica".to_owned() };
    };
    if let Some(reason) = system_identifier_mismatch(state, &preflight.system_identifier) {
        return ResourceObservation::blocked(reason);
    }
    if let Some(newer) = record.as_ref().filter(|record| record.token() > token) {
        return ResourceObservation::Superseded { current: newer.token().to_string() };
    }
    if state.in_recovery && *cluster_role == Some(ClusterRole::Primary) {
        return ResourceObservation::Pending { note: "Patroni is promoting the leader".to_owned() };
    }
    if state.in_recovery {
        return observe_in_recovery(state, preflight, accepted);
    }
    if let Some(reason) = unexpected_promotion(observed, preflight) {
        return ResourceObservation::blocked(reason);
    }
    let is_writable = match cluster_role {
        // A source without Patroni may have replicated its connection limits.
        Some(role) => {
            *role == ClusterRole::Primary
                && record.as_ref().is_none_or(|record| record.state == RecordedState::Unfenced)
        }
        None => record.as_ref().is_some_and(|record| is_unfenced(state, record, token)),
    };
    if !is_writable {
        let before = json!({ "timeline": state.timeline, "in_recovery": false, "promoted": true });
        return ResourceObservation::Ready { before: before.to_string() };
    }
    if state.read_only {
        return ResourceObservation::Pending {
            note: "default_transaction_read_only is on in the server's own configuration".to_owned(),
        };
    }
    // The mesh's own commits wait for no standby, and prove nothing about the application's.
    if let Some(note) = commits_hang {
        return ResourceObservation::Pending { note: format!("promoted, and not usable yet: {note}") };
    }
    let unfenced = switch_point.filter(|_| fence.is_none());
    let reached = unfenced.and_then(|switch_point| positions.reached(preflight.timeline, switch_point));
    let lost_bytes = unfenced
        .and_then(|switch_point| Some(positions.last(preflight.timeline)?.flushed.saturating_sub(switch_point)));
    let output = StepOutput {
        from_timeline: Some(preflight.timeline),
        switchpoint: switch_point.map(Lsn),
        replicated_through_ms: reached.map(|sample| sample.timestamp),
        lost_bytes_at_least: lost_bytes,
        // `unexpected_promotion` has compared the positions only for a server that was a replica when it was checked. One that somebody had
        // promoted before may lack writes: two people can skip the catch-up that would have refused it.
        measured_loss_bytes: (fence.is_some() && preflight.in_recovery).then_some(0),
        ..StepOutput::default()
    };
    let read_back = json!({
        "timeline": state.timeline,
        "writable": true,
        "provider_time_ms": state.now_ms,
    });
    ResourceObservation::Satisfied { read_back: mesh_providers::read_back::encode(&output, read_back) }
}

fn observe_in_recovery(state: &ServerState, preflight: &PreflightOutput, accepted: bool) -> ResourceObservation {
    if !preflight.in_recovery || state.timeline != preflight.timeline {
        return ResourceObservation::blocked(format!(
            "the server is on timeline {} now, and was on {} when it was checked: another server was promoted",
            state.timeline, preflight.timeline
        ));
    }
    if accepted {
        return ResourceObservation::Pending { note: "promotion is in progress".to_owned() };
    }
    ResourceObservation::Ready { before: json!({ "timeline": state.timeline, "in_recovery": true }).to_string() }
}

/// Returns a reason if this run cannot have made the promotion, or if the server lacks writes of the fenced primary.
fn unexpected_promotion(observed: &PromotionState, preflight: &PreflightOutput) -> Option<String> {
    let (state, switch_point, fence) = (&observed.state, observed.switch_point, observed.fence.as_ref());
    let expected = if preflight.in_recovery { preflight.timeline.saturating_add(1) } else { preflight.timeline };
    // Patroni may have replaced the leader since.
    if state.timeline < expected || (state.timeline > expected && observed.cluster_role.is_none()) {
        return Some(format!(
            "the server is on timeline {}, and a promotion from {} leads to {expected}: somebody else promoted it",
            state.timeline, preflight.timeline
        ));
    }
    let fence = fence.filter(|_| preflight.in_recovery)?;
    let complete = switch_point.is_some_and(|switch_point| switch_point >= fence.last_lsn);
    (!complete).then(|| describe_missing_writes(state, switch_point, fence))
}

pub(super) async fn call(
    sessions: &SessionPool,
    instance: &PostgresInstance,
    job: &Job,
    preflight: &PreflightOutput,
    standbys: &[RegionId],
) -> Result<String, CallResult> {
    let mut call = Call::begin(sessions, instance, job).await?;
    let state = call.state().await?;
    if state.in_recovery {
        let started = call.execute(&statement(&call, &state, preflight)).await?;
        if started != "t" {
            return Err(CallResult::NotApplied {
                reason: "the server's timeline, identity or token has changed since the check".to_owned(),
            });
        }
        reserve_wal(&call, job, standbys).await;
        if !await_end_of_recovery(&call).await? {
            return Ok(format!("promotion from timeline {} began", preflight.timeline));
        }
    }
    let info = call.promotion_info().await?;
    if info.commits_would_hang().is_some() {
        // Refuses an outdated intent.
        call.execute(&super::fence_record::write_token_sql(call.token, &call.run, call.deadline_ms)).await?;
        for statement in synchronous::suspend_sql(&info.synchronous_standby_names) {
            call.execute(&statement).await?;
        }
    }
    call.unfence().await?;
    Ok(format!("promoted from timeline {}", preflight.timeline))
}

/// Keeps the WAL from the promotion on. A region that is lost may never return, so its slot needs a size limit.
async fn reserve_wal(call: &Call, job: &Job, standbys: &[RegionId]) {
    let is_only_standby_up = standbys.len() == 1 && step_output::<FenceOutput>(job, PostgresStep::FENCE).is_some();
    if is_only_standby_up || call.query("SHOW max_slot_wal_keep_size").await.is_ok_and(|limit| limit != "-1") {
        for region in standbys {
            // Without the slot, the rejoin may need a base backup.
            drop(call.query(&slots::create_sql(&slots::reserved_for(region))).await);
        }
    }
}

/// The statement that promotes. The server checks the preconditions in the same statement.
fn statement(call: &Call, state: &ServerState, preflight: &PreflightOutput) -> String {
    let (generation, intent) = (call.token.generation.0, call.token.intent.0);
    let token_guard = if state.has_fence_table {
        format!("NOT EXISTS (SELECT 1 FROM mesh.fence WHERE (generation, intent) > ({generation}, {intent}))")
    } else {
        "true".to_owned()
    };
    format!(
        "SELECT CASE WHEN pg_is_in_recovery() AND ({TIMELINE_SQL}) = {} \
         AND (SELECT system_identifier FROM pg_control_system())::text = '{}' \
         AND clock_timestamp() < to_timestamp({} / 1000.0) AND {token_guard} THEN pg_promote(false) END",
        preflight.timeline,
        preflight.system_identifier.replace(|c: char| !c.is_ascii_digit() && c != '-', ""),
        call.deadline_ms
    )
}

async fn await_end_of_recovery(call: &Call) -> Result<bool, CallResult> {
    for _ in 0..PROMOTION_POLLS_MAX {
        if call.query("SELECT pg_is_in_recovery()").await? == "f" {
            return Ok(true);
        }
        tokio::time::sleep(PROMOTION_POLL_INTERVAL).await;
    }
    Ok(false)
}
