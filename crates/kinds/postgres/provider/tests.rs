//! Rules of the actions on PostgreSQL, as tables over plain values.

use mesh_core::model::ids::{Generation, IntentSeq, Token};
use mesh_core::plan::job::ResourceObservation;

use super::fence::{self, FenceStatus, SessionCounts};
use super::fence_record::{FenceRecord, RecordedState};
use super::primary_info::PrimaryInfo;
use super::promotion_info::PromotionInfo;
use super::rejoin;
use super::state::{ServerState, last_switch};
use super::{FenceOutput, PreflightOutput, caught_up, check_replica, format_lsn, promote, unfence};
use crate::tests::test_jobs::kind;

fn replica() -> ServerState {
    ServerState {
        in_recovery: true,
        system_identifier: "7".to_owned(),
        timeline: 3,
        received_timeline: 3,
        replay_lsn: Some(500),
        receive_lsn: Some(500),
        flush_lsn: None,
        streaming: true,
        source: Some("db:5432".to_owned()),
        replayed_ago_ms: Some(90_000),
        replay_paused: false,
        apply_delay_ms: 0,
        read_only: false,
        has_fence_table: true,
        has_fence_mark: false,
        retry_interval_ms: 100,
        now_ms: 1_700_000_000_000,
    }
}

fn primary() -> ServerState {
    ServerState {
        in_recovery: false,
        replay_lsn: None,
        receive_lsn: None,
        flush_lsn: Some(500),
        streaming: false,
        source: None,
        replayed_ago_ms: None,
        ..replica()
    }
}

fn fence_record(state: RecordedState, generation: u64) -> FenceRecord {
    let is_fenced = state == RecordedState::Fenced;
    FenceRecord {
        state,
        generation,
        intent: 1,
        sealed: is_fenced,
        read_only: None,
        current_read_only: is_fenced.then(|| "on".to_owned()),
        admitting: if is_fenced { 0 } else { 3 },
        differing: 0,
    }
}

fn token(generation: u64) -> Token {
    Token { generation: Generation(generation), intent: IntentSeq(9) }
}

fn fence_output() -> FenceOutput {
    FenceOutput { timeline: 3, system_identifier: "7".to_owned(), last_lsn: 500 }
}

fn preflight_output() -> PreflightOutput {
    PreflightOutput { in_recovery: true, timeline: 3, system_identifier: "7".to_owned() }
}

fn reason(observation: &ResourceObservation) -> String {
    match observation {
        ResourceObservation::Blocked { reason }
        | ResourceObservation::Denied { reason }
        | ResourceObservation::Standalone { reason } => reason.to_string(),
        ResourceObservation::Pending { note } => note.clone(),
        other => format!("{other:?}"),
    }
}

#[test]
fn an_idle_replica_that_has_all_is_not_behind_however_long_nothing_was_written() {
    assert_eq!(replica().lag_ms(), Some(0));
    assert_eq!(ServerState { replay_lsn: Some(400), ..replica() }.lag_ms(), Some(90_000));
    assert_eq!(ServerState { replay_lsn: Some(400), ..replica() }.lag_bytes(), Some(100));
    assert_eq!(ServerState { replay_lsn: Some(400), replayed_ago_ms: Some(-5), ..replica() }.lag_ms(), Some(0));
}

#[test]
fn the_lag_is_unknown_without_streaming() {
    let cut_off = ServerState { streaming: false, replay_lsn: Some(400), ..replica() };
    assert_eq!((cut_off.lag_ms(), cut_off.lag_bytes()), (None, None));
}

#[test]
fn a_target_is_a_working_replica_or_was_promoted_before_the_run() {
    for (state, promoted_ok, expected) in [
        (replica(), false, "satisfied"),
        (ServerState { streaming: false, ..replica() }, false, "satisfied"),
        (ServerState { streaming: false, received_timeline: 2, ..replica() }, false, "blocked"),
        (ServerState { replay_paused: true, ..replica() }, false, "blocked"),
        (ServerState { has_fence_mark: true, ..replica() }, true, "blocked"),
        (ServerState { apply_delay_ms: 1, ..replica() }, false, "blocked"),
        (primary(), false, "blocked"),
        (primary(), true, "satisfied"),
    ] {
        assert_eq!(kind(&check_replica::observe(&target_state(state.clone()), promoted_ok)), expected, "{state:?}");
    }
}

#[test]
fn a_target_that_was_promoted_by_hand_is_reported_as_standalone_whether_or_not_it_may_take_over() {
    for is_upstream_verified in [true, false] {
        let preflight = |state| {
            check_replica::observe(&check_replica::TargetState { is_upstream_verified, ..target_state(state) }, true)
        };
        assert!(crate::tests::test_jobs::reports_standalone(&preflight(primary())));
        assert!(!crate::tests::test_jobs::reports_standalone(&preflight(replica())));
    }
}

fn target_state(state: ServerState) -> check_replica::TargetState {
    check_replica::TargetState {
        state,
        promotion: PromotionInfo::default(),
        primary: Some(primary_info()),
        is_source: false,
        is_upstream_verified: true,
        topology: Default::default(),
    }
}

/// The primary of `replica()`.
fn primary_info() -> PrimaryInfo {
    PrimaryInfo {
        system_identifier: "7".to_owned(),
        timeline: 3,
        settings: [("max_connections".to_owned(), 200)].into(),
        logical_slots: ["cdc".to_owned()].into(),
        logins: Default::default(),
        unfenced: Default::default(),
        synchronous_standby_names: String::new(),
        standbys: Vec::new(),
    }
}

#[test]
fn a_replica_of_another_server_is_no_target() {
    let preflight = |state, primary_info| {
        check_replica::observe(&check_replica::TargetState { primary: Some(primary_info), ..target_state(state) }, true)
    };
    let unrelated = PrimaryInfo { system_identifier: "8".to_owned(), ..primary_info() };
    assert!(reason(&preflight(replica(), unrelated.clone())).contains("not a replica of this primary"));
    assert!(
        reason(&preflight(primary(), unrelated)).contains("not a replica of this primary"),
        "nor is it one that was promoted"
    );
    let standalone =
        check_replica::TargetState { primary: None, ..target_state(ServerState { timeline: 1, ..primary() }) };
    assert!(reason(&check_replica::observe(&standalone, true)).contains("never replicated"));
    let itself = check_replica::TargetState { is_source: true, ..standalone };
    assert_eq!(kind(&check_replica::observe(&itself, true)), "satisfied", "the writer need not be a replica");
    // The writer moved from A to C, and the target still replicates from A.
    let moved = PrimaryInfo { timeline: 4, ..primary_info() };
    assert!(reason(&preflight(replica(), moved)).contains("replicates from another server"));
}

#[test]
fn a_replica_with_an_unknown_primary_blocks_the_run() {
    let unknown = check_replica::TargetState { primary: None, is_upstream_verified: false, ..target_state(replica()) };
    assert!(
        reason(&check_replica::observe(&unknown, false))
            .contains("cannot determine which primary the target replicates from")
    );
    let known = check_replica::TargetState { is_upstream_verified: true, ..unknown };
    assert_eq!(kind(&check_replica::observe(&known, false)), "satisfied");
}

#[test]
fn a_replay_that_postgresql_paused_for_a_low_setting_is_never_resumed() {
    let paused = ServerState { replay_paused: true, ..replica() };
    let check_with = |max_connections| {
        let promotion = PromotionInfo {
            settings: [("max_connections".to_owned(), max_connections)].into(),
            ..PromotionInfo::default()
        };
        reason(&check_replica::observe(
            &check_replica::TargetState { promotion, ..target_state(paused.clone()) },
            false,
        ))
    };
    assert!(check_with(100).contains("max_connections (100, the primary has 200)"), "{}", check_with(100));
    assert!(!check_with(100).contains("pg_wal_replay_resume"));
    assert!(check_with(200).contains("pg_wal_replay_resume"));
    let without_primary = check_replica::TargetState { primary: None, ..target_state(paused.clone()) };
    assert!(reason(&check_replica::observe(&without_primary, false)).contains("compare max_connections"));
}

#[test]
fn a_target_whose_commits_would_wait_for_ever_is_found_before_the_fence() {
    let check_with = |names: &str, standbys: &[&str]| {
        let standbys = standbys.iter().map(|name| (*name).to_owned()).collect();
        let promotion =
            PromotionInfo { synchronous_standby_names: names.to_owned(), standbys, ..PromotionInfo::default() };
        promotion.warnings(true, None).iter().map(ToString::to_string).collect::<String>()
    };
    assert!(check_with("*", &[]).contains("a promotion empties the setting"));
    assert_eq!(check_with("*", &["reports"]), "");
    assert!(check_with("east", &["reports"]).contains("0 of them replicate"), "the setting does not name it");
    assert!(check_with("FIRST 2 (*)", &["reports"]).contains("1 of them replicate"));
}

#[test]
fn the_preflight_check_reports_lost_slots_and_unlogged_tables() {
    let promotion = PromotionInfo { unlogged_tables: vec!["sessions".to_owned()], ..PromotionInfo::default() };
    let observed = check_replica::TargetState { promotion, ..target_state(replica()) };
    let ResourceObservation::Satisfied { read_back } = check_replica::observe(&observed, false) else {
        panic!("it can take over")
    };
    assert!(read_back.contains("cdc") && read_back.contains("sessions"), "{read_back}");
}

#[test]
fn collation_mismatches_and_idle_slots_are_reported_before_the_promotion() {
    let preflight = |state, promotion| {
        let observed = check_replica::TargetState { promotion, ..target_state(state) };
        match check_replica::observe(&observed, true) {
            ResourceObservation::Satisfied { read_back } => read_back,
            other => panic!("{other:?}"),
        }
    };
    let mismatched = || PromotionInfo { collation_mismatches: ["shop".to_owned()].into(), ..PromotionInfo::default() };
    assert!(preflight(replica(), mismatched()).contains("sorts text differently"));
    assert!(!preflight(primary(), mismatched()).contains("sorts text differently"), "a primary says so to everybody");
    let unknown = PromotionInfo { collation_error: Some("no such locale".to_owned()), ..PromotionInfo::default() };
    assert!(
        preflight(replica(), unknown).contains("not known whether this server sorts text"),
        "and it stops no failover"
    );
    let idle = || PromotionInfo {
        idle_slots: [("old".to_owned(), 7), ("older".to_owned(), 90)].into(),
        ..PromotionInfo::default()
    };
    for state in [replica(), primary()] {
        let output = preflight(state, idle());
        assert!(output.contains("replication slot older has no reader") && output.contains("90 MiB"), "{output}");
    }
}

#[test]
fn a_server_under_a_manager_that_the_manifest_does_not_name_is_refused() {
    let promotion = PromotionInfo { managers: ["Patroni heartbeat".to_owned()].into(), ..PromotionInfo::default() };
    let mut observed = check_replica::TargetState { promotion, ..target_state(replica()) };
    assert!(reason(&check_replica::observe(&observed, false)).contains("Patroni heartbeat"));
    observed.topology.has_patroni = true;
    assert_eq!(kind(&check_replica::observe(&observed, false)), "satisfied");
}

#[test]
fn a_fence_is_done_when_nothing_can_write_and_a_write_was_refused() {
    let status = || FenceStatus {
        state: ServerState { read_only: true, ..primary() },
        record: Some(fence_record(RecordedState::Fenced, 7)),
        connecting: 0,
        sessions: SessionCounts { superuser_new: 2, ..SessionCounts::default() },
        write_refused: true,
    };
    let outcome = |status: FenceStatus| kind(&fence::observe(&status, false, token(7)));
    assert_eq!(outcome(status()), "satisfied");
    assert_eq!(outcome(FenceStatus { connecting: 1, ..status() }), "ready");
    assert_eq!(
        outcome(FenceStatus { sessions: SessionCounts { ordinary: 1, ..SessionCounts::default() }, ..status() }),
        "ready"
    );
    assert_eq!(
        outcome(FenceStatus { sessions: SessionCounts { superuser_old: 1, ..SessionCounts::default() }, ..status() }),
        "ready"
    );
    assert_eq!(outcome(FenceStatus { write_refused: false, ..status() }), "ready");
    assert_eq!(outcome(FenceStatus { state: primary(), ..status() }), "ready");
    assert_eq!(
        outcome(FenceStatus {
            record: Some(FenceRecord { sealed: false, ..fence_record(RecordedState::Fenced, 7) }),
            ..status()
        }),
        "ready"
    );
    assert_eq!(
        outcome(FenceStatus {
            record: Some(FenceRecord { admitting: 1, ..fence_record(RecordedState::Fenced, 7) }),
            ..status()
        }),
        "ready"
    );
    assert_eq!(
        outcome(FenceStatus { record: Some(fence_record(RecordedState::Fenced, 6)), ..status() }),
        "ready",
        "the token has to be ours"
    );
    assert_eq!(outcome(FenceStatus { record: Some(fence_record(RecordedState::Fenced, 8)), ..status() }), "superseded");
    assert_eq!(outcome(FenceStatus { record: None, ..status() }), "ready");
    assert_eq!(outcome(FenceStatus { state: replica(), ..status() }), "blocked");
}

#[test]
fn a_server_that_came_back_as_a_replica_counts_as_fenced() {
    let status = FenceStatus {
        state: replica(),
        record: None,
        connecting: 0,
        sessions: SessionCounts { ordinary: 3, ..SessionCounts::default() },
        write_refused: false,
    };
    assert_eq!(kind(&fence::observe(&status, true, token(7))), "satisfied");
}

#[test]
fn an_unfence_is_done_when_its_token_is_recorded_and_the_settings_are_restored() {
    let outcome = |record: Option<FenceRecord>, state: ServerState| kind(&unfence::observe(&state, &record, token(7)));
    assert_eq!(outcome(Some(fence_record(RecordedState::Unfenced, 7)), primary()), "satisfied");
    assert_eq!(outcome(Some(fence_record(RecordedState::Unfenced, 6)), primary()), "ready");
    assert_eq!(outcome(Some(fence_record(RecordedState::Fenced, 6)), primary()), "ready");
    assert_eq!(outcome(Some(fence_record(RecordedState::Fenced, 8)), primary()), "superseded");
    assert_eq!(
        outcome(Some(fence_record(RecordedState::Unfenced, 7)), ServerState { read_only: true, ..primary() }),
        "ready",
        "not in force yet"
    );
    let set = Some("on".to_owned());
    assert_eq!(
        outcome(
            Some(FenceRecord { current_read_only: set.clone(), ..fence_record(RecordedState::Unfenced, 7) }),
            primary()
        ),
        "ready"
    );
    let as_before =
        FenceRecord { current_read_only: set.clone(), read_only: set, ..fence_record(RecordedState::Unfenced, 7) };
    assert_eq!(outcome(Some(as_before), ServerState { read_only: true, ..primary() }), "satisfied");
    assert_eq!(outcome(None, primary()), "ready", "so that a fence on its way comes too late");
    assert_eq!(outcome(Some(fence_record(RecordedState::Fenced, 6)), replica()), "blocked");
}

#[test]
fn a_replica_has_caught_up_when_it_replayed_the_last_write_on_the_primarys_own_timeline() {
    let outcome = |state: ServerState, switch_point: Option<u64>| {
        kind(&caught_up::observe(&state, switch_point, Some(&fence_output())))
    };
    assert_eq!(outcome(replica(), None), "satisfied");
    assert_eq!(outcome(ServerState { replay_lsn: Some(499), ..replica() }, None), "pending");
    assert_eq!(outcome(ServerState { replay_lsn: None, ..replica() }, None), "pending");
    assert_eq!(
        outcome(ServerState { received_timeline: 2, ..replica() }, None),
        "pending",
        "it is ahead on another timeline"
    );
    assert_eq!(outcome(ServerState { timeline: 4, ..replica() }, None), "blocked");
    assert_eq!(outcome(ServerState { system_identifier: "8".to_owned(), ..replica() }, None), "blocked");
    let promoted = ServerState { timeline: 4, ..primary() };
    assert_eq!(outcome(promoted.clone(), Some(500)), "satisfied");
    assert_eq!(outcome(promoted.clone(), Some(499)), "blocked");
    assert_eq!(outcome(promoted, None), "blocked");
    assert_eq!(kind(&caught_up::observe(&replica(), None, None)), "pending");
}

#[test]
fn only_the_timeline_of_the_preflight_check_is_promoted() {
    let observed = |state: ServerState, record: Option<FenceRecord>| promote::PromotionState {
        state,
        commits_hang: None,
        cluster_role: None,
        record,
        switch_point: Some(500),
        preflight: Some(preflight_output()),
        fence: Some(fence_output()),
        positions: Default::default(),
    };
    let outcome =
        |observed: promote::PromotionState, accepted: bool| kind(&promote::observe(&observed, token(7), accepted));
    let promoted = || ServerState { timeline: 4, ..primary() };
    assert_eq!(outcome(observed(replica(), None), false), "ready");
    assert_eq!(outcome(observed(replica(), None), true), "pending");
    assert_eq!(outcome(observed(ServerState { timeline: 4, ..replica() }, None), false), "blocked");
    assert_eq!(outcome(observed(replica(), Some(fence_record(RecordedState::Unfenced, 8))), false), "superseded");
    assert_eq!(
        outcome(observed(promoted(), Some(fence_record(RecordedState::Fenced, 7))), true),
        "ready",
        "the limits are to be restored"
    );
    assert_eq!(outcome(observed(promoted(), Some(fence_record(RecordedState::Unfenced, 7))), true), "satisfied");
    let hangs = promote::PromotionState {
        commits_hang: Some("no standby".to_owned()),
        ..observed(promoted(), Some(fence_record(RecordedState::Unfenced, 7)))
    };
    assert_eq!(outcome(hangs, true), "pending", "done means that an ordinary commit returns");
    assert_eq!(outcome(observed(ServerState { timeline: 5, ..primary() }, None), false), "blocked", "promoted twice");
    assert_eq!(outcome(observed(primary(), None), false), "blocked", "a primary on the old timeline is no promotion");
    let by_patroni = promote::PromotionState {
        cluster_role: Some(super::patroni::ClusterRole::Primary),
        ..observed(ServerState { timeline: 5, ..primary() }, None)
    };
    assert_eq!(outcome(by_patroni, true), "satisfied", "a failover within the cluster");
    let lacking = promote::PromotionState { switch_point: Some(499), ..observed(promoted(), None) };
    assert!(reason(&promote::observe(&lacking, token(7), false)).contains("somebody promoted"));
    let other = ServerState { system_identifier: "8".to_owned(), ..replica() };
    assert_eq!(outcome(observed(other, None), false), "blocked");
    assert_eq!(outcome(promote::PromotionState { preflight: None, ..observed(replica(), None) }, false), "pending");
}

#[test]
fn a_server_promoted_before_the_run_only_gets_the_token() {
    let preflight_output = PreflightOutput { in_recovery: false, ..preflight_output() };
    let observed = |state: ServerState, record| promote::PromotionState {
        state,
        commits_hang: None,
        cluster_role: None,
        record,
        switch_point: None,
        preflight: Some(preflight_output.clone()),
        fence: None,
        positions: Default::default(),
    };
    assert_eq!(kind(&promote::observe(&observed(primary(), None), token(7), false)), "ready");
    let unfenced = Some(fence_record(RecordedState::Unfenced, 7));
    assert_eq!(kind(&promote::observe(&observed(primary(), unfenced), token(7), false)), "satisfied");
    let newer = ServerState { timeline: 4, ..primary() };
    assert_eq!(kind(&promote::observe(&observed(newer, None), token(7), false)), "blocked");
}

#[test]
fn a_promotion_reports_no_loss_only_if_it_has_compared_the_positions() {
    let lost_bytes = |preflight_output: PreflightOutput, switch_point: u64| {
        let observed = promote::PromotionState {
            state: ServerState { timeline: 4, ..primary() },
            commits_hang: None,
            cluster_role: None,
            record: Some(fence_record(RecordedState::Unfenced, 7)),
            switch_point: Some(switch_point),
            preflight: Some(preflight_output),
            fence: Some(fence_output()),
            positions: Default::default(),
        };
        let ResourceObservation::Satisfied { read_back } = promote::observe(&observed, token(7), true) else {
            panic!("not done")
        };
        mesh_core::model::step_output::StepOutput::parse(&read_back).measured_loss_bytes
    };
    assert_eq!(lost_bytes(preflight_output(), 500), Some(0));
    assert_eq!(
        lost_bytes(PreflightOutput { in_recovery: false, timeline: 4, ..preflight_output() }, 499),
        None,
        "promoted by hand, too early"
    );
}

#[test]
fn a_rejoin_rebuilds_what_is_behind_and_never_what_may_be_newer() {
    let source = ServerState { timeline: 4, ..primary() };
    let outcome = |local: Option<ServerState>| kind(&rejoin::observe(local.as_ref(), &source));
    let replicating = ServerState { timeline: 4, received_timeline: 4, ..replica() };
    for local in [None, Some(primary()), Some(replica()), Some(replicating.clone())] {
        assert_eq!(outcome(local), "ready");
    }
    assert_eq!(outcome(Some(ServerState { timeline: 4, ..primary() })), "blocked");
    assert_eq!(outcome(Some(ServerState { has_fence_mark: true, ..replicating.clone() })), "ready", "it is copied");
    assert_eq!(outcome(Some(ServerState { system_identifier: "8".to_owned(), ..replicating })), "blocked");
    assert_eq!(kind(&rejoin::observe(None, &replica())), "blocked", "the source has to be the writer");
}

#[test]
fn a_position_is_read_and_written_as_postgresql_does() {
    assert_eq!(format_lsn(0x16_B374_D848), "16/B374D848");
    let history = "1\t0/3000148\tno recovery target specified\n\n2\t16/B374D848\tno recovery target specified\n";
    assert_eq!(last_switch(history), Some(0x16_B374_D848));
    for invalid in ["", "\n", "# a comment\n", "1\n", "1\tx/y\tz\n", "1\t0-5\tz\n"] {
        assert_eq!(last_switch(invalid), None, "{invalid:?}");
    }
}
