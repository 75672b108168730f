//! Rules of the actions on PostgreSQL, as tables over plain values.

use mesh_core::model::ids::{Generation, IntentSeq, Token};
use mesh_core::plan::job::Observation;

use super::fence::{self, Look, Open};
use super::notes::{Notes, Stand};
use super::origin::Origin;
use super::prospect::Prospect;
use super::rejoin::{self, Progress};
use super::state::{State, last_switch};
use super::{Fenced, Looked, caught_up, check_replica, lsn, promote, unfence};
use crate::tests::test_jobs::kind;

fn replica() -> State {
    State {
        in_recovery: true,
        system_identifier: "7".to_owned(),
        timeline: 3,
        followed: 3,
        replay_lsn: Some(500),
        receive_lsn: Some(500),
        flush_lsn: None,
        streaming: true,
        source: Some("db:5432".to_owned()),
        replayed_ago_ms: Some(90_000),
        replay_paused: false,
        apply_delay_ms: 0,
        read_only: false,
        noted: true,
        retry_interval_ms: 100,
        now_ms: 1_700_000_000_000,
    }
}

fn primary() -> State {
    State {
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

fn notes(state: Stand, generation: u64) -> Notes {
    let closed = state == Stand::Closed;
    Notes {
        state,
        generation,
        intent: 1,
        sealed: closed,
        read_only: None,
        kept: closed.then(|| "on".to_owned()),
        admitting: if closed { 0 } else { 3 },
        differing: 0,
    }
}

fn token(generation: u64) -> Token {
    Token { generation: Generation(generation), intent: IntentSeq(9) }
}

fn fenced() -> Fenced {
    Fenced { timeline: 3, system_identifier: "7".to_owned(), last_lsn: 500 }
}

fn looked() -> Looked {
    Looked { in_recovery: true, timeline: 3, system_identifier: "7".to_owned() }
}

fn reason(observation: &Observation) -> String {
    match observation {
        Observation::Blocked { reason } | Observation::Denied { reason } | Observation::WritesAlone { reason } => {
            reason.to_string()
        }
        Observation::Pending { note } => note.clone(),
        other => format!("{other:?}"),
    }
}

#[test]
fn an_idle_replica_that_has_all_is_not_behind_however_long_nothing_was_written() {
    assert_eq!(replica().lag_ms(), Some(0));
    assert_eq!(State { replay_lsn: Some(400), ..replica() }.lag_ms(), Some(90_000));
    assert_eq!(State { replay_lsn: Some(400), ..replica() }.lag_bytes(), Some(100));
    assert_eq!(State { replay_lsn: Some(400), replayed_ago_ms: Some(-5), ..replica() }.lag_ms(), Some(0));
}

#[test]
fn without_a_stream_there_is_no_lag_to_tell() {
    let cut_off = State { streaming: false, replay_lsn: Some(400), ..replica() };
    assert_eq!((cut_off.lag_ms(), cut_off.lag_bytes()), (None, None));
}

#[test]
fn a_target_is_a_replica_that_can_follow_or_one_that_was_promoted_before_the_service_came() {
    for (found, promoted_ok, expected) in [
        (replica(), false, "satisfied"),
        (State { streaming: false, ..replica() }, false, "satisfied"),
        (State { streaming: false, followed: 2, ..replica() }, false, "blocked"),
        (State { replay_paused: true, ..replica() }, false, "blocked"),
        (State { apply_delay_ms: 1, ..replica() }, false, "blocked"),
        (primary(), false, "blocked"),
        (primary(), true, "satisfied"),
    ] {
        assert_eq!(kind(&check_replica::observe(&looked_at(found.clone()), promoted_ok)), expected, "{found:?}");
    }
}

#[test]
fn a_target_that_was_promoted_by_hand_is_reported_as_standalone_whether_or_not_it_may_take_over() {
    for is_known in [true, false] {
        let look = |state| check_replica::observe(&check_replica::Seen { is_known, ..looked_at(state) }, true);
        assert!(crate::tests::test_jobs::shows_standalone(&look(primary())));
        assert!(!crate::tests::test_jobs::shows_standalone(&look(replica())));
    }
}

fn looked_at(state: State) -> check_replica::Seen {
    check_replica::Seen {
        state,
        prospect: Prospect::default(),
        origin: Some(origin()),
        is_source: false,
        is_known: true,
    }
}

/// The primary of `replica()`.
fn origin() -> Origin {
    Origin {
        system_identifier: "7".to_owned(),
        timeline: 3,
        settings: [("max_connections".to_owned(), 200)].into(),
        logical_slots: ["cdc".to_owned()].into(),
        logins: Default::default(),
        unfenced: Default::default(),
    }
}

#[test]
fn a_replica_of_another_server_is_no_target() {
    let look =
        |state, origin| check_replica::observe(&check_replica::Seen { origin: Some(origin), ..looked_at(state) }, true);
    let stranger = Origin { system_identifier: "8".to_owned(), ..origin() };
    assert!(reason(&look(replica(), stranger.clone())).contains("not a replica of this primary"));
    assert!(
        reason(&look(primary(), stranger)).contains("not a replica of this primary"),
        "nor is it one that was promoted"
    );
    let alone = check_replica::Seen { origin: None, ..looked_at(State { timeline: 1, ..primary() }) };
    assert!(reason(&check_replica::observe(&alone, true)).contains("never replicated"));
    let itself = check_replica::Seen { is_source: true, ..alone };
    assert_eq!(kind(&check_replica::observe(&itself, true)), "satisfied", "the writer need not be a replica");
    // The writer moved from A to C, and the target still replicates from A.
    let moved = Origin { timeline: 4, ..origin() };
    assert!(reason(&look(replica(), moved)).contains("replicates from another server"));
}

#[test]
fn a_replica_whose_primary_nobody_knows_stops_the_run_and_says_so() {
    let unknown = check_replica::Seen { origin: None, is_known: false, ..looked_at(replica()) };
    assert!(
        reason(&check_replica::observe(&unknown, false))
            .contains("cannot tell which primary the target replicates from")
    );
    let known = check_replica::Seen { is_known: true, ..unknown };
    assert_eq!(kind(&check_replica::observe(&known, false)), "satisfied");
}

#[test]
fn a_replay_that_postgresql_paused_for_a_low_setting_is_never_resumed() {
    let paused = State { replay_paused: true, ..replica() };
    let with = |max_connections| {
        let prospect =
            Prospect { settings: [("max_connections".to_owned(), max_connections)].into(), ..Prospect::default() };
        reason(&check_replica::observe(&check_replica::Seen { prospect, ..looked_at(paused.clone()) }, false))
    };
    assert!(with(100).contains("max_connections (100, the primary has 200)"), "{}", with(100));
    assert!(!with(100).contains("pg_wal_replay_resume"));
    assert!(with(200).contains("pg_wal_replay_resume"));
    let unasked = check_replica::Seen { origin: None, ..looked_at(paused.clone()) };
    assert!(reason(&check_replica::observe(&unasked, false)).contains("compare max_connections"));
}

#[test]
fn a_target_whose_commits_would_wait_for_ever_is_found_before_the_fence() {
    let with = |names: &str, standbys: &[&str]| {
        let standbys = standbys.iter().map(|name| (*name).to_owned()).collect();
        let prospect = Prospect { synchronous_standby_names: names.to_owned(), standbys, ..Prospect::default() };
        check_replica::observe(&check_replica::Seen { prospect, ..looked_at(replica()) }, false)
    };
    assert!(reason(&with("*", &[])).contains("every commit wait for ever"));
    assert_eq!(kind(&with("*", &["reports"])), "satisfied");
    assert!(reason(&with("east", &["reports"])).contains("0 of them replicate"), "it is none that the setting names");
    assert!(reason(&with("FIRST 2 (*)", &["reports"])).contains("1 of them replicate"));
}

#[test]
fn the_look_names_what_is_lost_beside_rows() {
    let prospect = Prospect { unlogged_tables: vec!["sessions".to_owned()], ..Prospect::default() };
    let seen = check_replica::Seen { prospect, ..looked_at(replica()) };
    let Observation::Satisfied { read_back } = check_replica::observe(&seen, false) else { panic!("it can take over") };
    assert!(read_back.contains("cdc") && read_back.contains("sessions"), "{read_back}");
}

#[test]
fn what_applications_would_meet_on_a_promoted_server_is_named_before_it() {
    let look = |state, prospect| {
        let seen = check_replica::Seen { prospect, ..looked_at(state) };
        match check_replica::observe(&seen, true) {
            Observation::Satisfied { read_back } => read_back,
            other => panic!("{other:?}"),
        }
    };
    let resorted = || Prospect { resorted: ["shop".to_owned()].into(), ..Prospect::default() };
    assert!(look(replica(), resorted()).contains("sorts text differently"));
    assert!(!look(primary(), resorted()).contains("sorts text differently"), "a primary says so to everybody");
    let unknown = Prospect { resorted_unknown: Some("no such locale".to_owned()), ..Prospect::default() };
    assert!(look(replica(), unknown).contains("not known whether this server sorts text"), "and it stops no failover");
    let idle =
        || Prospect { idle_slots: [("old".to_owned(), 7), ("older".to_owned(), 90)].into(), ..Prospect::default() };
    for state in [replica(), primary()] {
        let said = look(state, idle());
        assert!(said.contains("replication slot older has no reader") && said.contains("90 MiB"), "{said}");
    }
}

#[test]
fn a_program_that_decides_itself_which_server_is_the_primary_is_named() {
    let prospect = Prospect { managers: ["Patroni heartbeat".to_owned()].into(), ..Prospect::default() };
    let seen = check_replica::Seen { prospect, ..looked_at(replica()) };
    let Observation::Satisfied { read_back } = check_replica::observe(&seen, false) else { panic!("it can take over") };
    assert!(read_back.contains("Patroni heartbeat") && read_back.contains("patronictl pause"), "{read_back}");
}

#[test]
fn a_fence_is_done_when_nothing_can_write_and_a_write_was_refused() {
    let look = || Look {
        state: State { read_only: true, ..primary() },
        notes: Some(notes(Stand::Closed, 7)),
        arriving: 0,
        sessions: Open { superuser_new: 2, ..Open::default() },
        write_refused: true,
    };
    let of = |look: Look| kind(&fence::observe(&look, false, token(7)));
    assert_eq!(of(look()), "satisfied");
    assert_eq!(of(Look { arriving: 1, ..look() }), "ready");
    assert_eq!(of(Look { sessions: Open { ordinary: 1, ..Open::default() }, ..look() }), "ready");
    assert_eq!(of(Look { sessions: Open { superuser_old: 1, ..Open::default() }, ..look() }), "ready");
    assert_eq!(of(Look { write_refused: false, ..look() }), "ready");
    assert_eq!(of(Look { state: primary(), ..look() }), "ready");
    assert_eq!(of(Look { notes: Some(Notes { sealed: false, ..notes(Stand::Closed, 7) }), ..look() }), "ready");
    assert_eq!(of(Look { notes: Some(Notes { admitting: 1, ..notes(Stand::Closed, 7) }), ..look() }), "ready");
    assert_eq!(of(Look { notes: Some(notes(Stand::Closed, 6)), ..look() }), "ready", "the token has to be ours");
    assert_eq!(of(Look { notes: Some(notes(Stand::Closed, 8)), ..look() }), "superseded");
    assert_eq!(of(Look { notes: None, ..look() }), "ready");
    assert_eq!(of(Look { state: replica(), ..look() }), "blocked");
}

#[test]
fn a_server_that_came_back_as_a_replica_is_closed() {
    let look = Look {
        state: replica(),
        notes: None,
        arriving: 0,
        sessions: Open { ordinary: 3, ..Open::default() },
        write_refused: false,
    };
    assert_eq!(kind(&fence::observe(&look, true, token(7))), "satisfied");
}

#[test]
fn an_unfence_is_done_when_its_own_token_stands_over_what_was_before() {
    let of = |notes: Option<Notes>, state: State| kind(&unfence::observe(&state, &notes, token(7)));
    assert_eq!(of(Some(notes(Stand::Open, 7)), primary()), "satisfied");
    assert_eq!(of(Some(notes(Stand::Open, 6)), primary()), "ready");
    assert_eq!(of(Some(notes(Stand::Closed, 6)), primary()), "ready");
    assert_eq!(of(Some(notes(Stand::Closed, 8)), primary()), "superseded");
    assert_eq!(of(Some(notes(Stand::Open, 7)), State { read_only: true, ..primary() }), "ready", "not in force yet");
    let set = Some("on".to_owned());
    assert_eq!(of(Some(Notes { kept: set.clone(), ..notes(Stand::Open, 7) }), primary()), "ready");
    let as_before = Notes { kept: set.clone(), read_only: set, ..notes(Stand::Open, 7) };
    assert_eq!(of(Some(as_before), State { read_only: true, ..primary() }), "satisfied");
    assert_eq!(of(None, primary()), "ready", "so that a fence on its way comes too late");
    assert_eq!(of(Some(notes(Stand::Closed, 6)), replica()), "blocked");
}

#[test]
fn a_replica_has_caught_up_when_it_replayed_the_last_write_on_the_primarys_own_timeline() {
    let of = |found: State, left: Option<u64>| kind(&caught_up::observe(&found, left, Some(&fenced())));
    assert_eq!(of(replica(), None), "satisfied");
    assert_eq!(of(State { replay_lsn: Some(499), ..replica() }, None), "pending");
    assert_eq!(of(State { replay_lsn: None, ..replica() }, None), "pending");
    assert_eq!(of(State { followed: 2, ..replica() }, None), "pending", "it is ahead on another timeline");
    assert_eq!(of(State { timeline: 4, ..replica() }, None), "blocked");
    assert_eq!(of(State { system_identifier: "8".to_owned(), ..replica() }, None), "blocked");
    let promoted = State { timeline: 4, ..primary() };
    assert_eq!(of(promoted.clone(), Some(500)), "satisfied");
    assert_eq!(of(promoted.clone(), Some(499)), "blocked");
    assert_eq!(of(promoted, None), "blocked");
    assert_eq!(kind(&caught_up::observe(&replica(), None, None)), "pending");
}

#[test]
fn a_promotion_is_of_the_timeline_that_was_looked_at() {
    let seen = |state: State, notes: Option<Notes>| promote::Seen {
        state,
        commits_hang: None,
        notes,
        left: Some(500),
        looked: Some(looked()),
        fenced: Some(fenced()),
        positions: Default::default(),
    };
    let of = |seen: promote::Seen, accepted: bool| kind(&promote::observe(&seen, token(7), accepted));
    let promoted = || State { timeline: 4, ..primary() };
    assert_eq!(of(seen(replica(), None), false), "ready");
    assert_eq!(of(seen(replica(), None), true), "pending");
    assert_eq!(of(seen(State { timeline: 4, ..replica() }, None), false), "blocked");
    assert_eq!(of(seen(replica(), Some(notes(Stand::Open, 8))), false), "superseded");
    assert_eq!(of(seen(promoted(), Some(notes(Stand::Closed, 7))), true), "ready", "the limits are to be restored");
    assert_eq!(of(seen(promoted(), Some(notes(Stand::Open, 7))), true), "satisfied");
    let hangs =
        promote::Seen { commits_hang: Some("no standby".to_owned()), ..seen(promoted(), Some(notes(Stand::Open, 7))) };
    assert_eq!(of(hangs, true), "pending", "done means that an ordinary commit returns");
    assert_eq!(of(seen(State { timeline: 5, ..primary() }, None), false), "blocked", "promoted twice");
    assert_eq!(of(seen(primary(), None), false), "blocked", "a primary on the old timeline is no promotion");
    let lacking = promote::Seen { left: Some(499), ..seen(promoted(), None) };
    assert!(reason(&promote::observe(&lacking, token(7), false)).contains("somebody promoted"));
    let other = State { system_identifier: "8".to_owned(), ..replica() };
    assert_eq!(of(seen(other, None), false), "blocked");
    assert_eq!(of(promote::Seen { looked: None, ..seen(replica(), None) }, false), "pending");
}

#[test]
fn what_was_promoted_before_the_run_only_takes_the_token() {
    let looked = Looked { in_recovery: false, ..looked() };
    let seen = |state: State, notes| promote::Seen {
        state,
        commits_hang: None,
        notes,
        left: None,
        looked: Some(looked.clone()),
        fenced: None,
        positions: Default::default(),
    };
    assert_eq!(kind(&promote::observe(&seen(primary(), None), token(7), false)), "ready");
    let open = Some(notes(Stand::Open, 7));
    assert_eq!(kind(&promote::observe(&seen(primary(), open), token(7), false)), "satisfied");
    let newer = State { timeline: 4, ..primary() };
    assert_eq!(kind(&promote::observe(&seen(newer, None), token(7), false)), "blocked");
}

#[test]
fn a_promotion_reports_no_loss_only_if_it_has_compared_the_positions() {
    let lost_bytes = |looked: Looked, left: u64| {
        let seen = promote::Seen {
            state: State { timeline: 4, ..primary() },
            commits_hang: None,
            notes: Some(notes(Stand::Open, 7)),
            left: Some(left),
            looked: Some(looked),
            fenced: Some(fenced()),
            positions: Default::default(),
        };
        let Observation::Satisfied { read_back } = promote::observe(&seen, token(7), true) else { panic!("not done") };
        mesh_core::model::step_output::Findings::read(&read_back).measured_loss_bytes
    };
    assert_eq!(lost_bytes(looked(), 500), Some(0));
    assert_eq!(
        lost_bytes(Looked { in_recovery: false, timeline: 4, ..looked() }, 499),
        None,
        "promoted by hand, too early"
    );
}

#[test]
fn a_rejoin_rebuilds_what_is_behind_and_never_what_may_be_newer() {
    let source = State { timeline: 4, ..primary() };
    let of = |here: Option<&State>, progress: Option<&Progress>| kind(&rejoin::observe(here, &source, progress));
    let follows = State { timeline: 4, followed: 4, ..replica() };
    assert_eq!(of(None, None), "ready");
    assert_eq!(of(None, Some(&Progress::Running)), "pending");
    assert_eq!(of(Some(&primary()), None), "ready");
    assert_eq!(of(Some(&replica()), None), "ready");
    assert_eq!(of(Some(&follows), Some(&Progress::Ended { how: "pg_rewind" })), "satisfied");
    assert_eq!(of(Some(&State { streaming: false, ..follows.clone() }), None), "pending");
    assert_eq!(of(Some(&State { timeline: 4, ..primary() }), None), "blocked");
    assert_eq!(of(Some(&State { system_identifier: "8".to_owned(), ..follows }), None), "blocked");
    assert_eq!(of(None, Some(&Progress::Failed { by: token(7), reason: String::new() })), "ready");
    assert_eq!(kind(&rejoin::observe(None, &replica(), None)), "blocked", "the source has to be the writer");
}

#[test]
fn a_position_is_read_and_written_as_postgresql_does() {
    assert_eq!(lsn(0x16_B374_D848), "16/B374D848");
    let history = "1\t0/3000148\tno recovery target specified\n\n2\t16/B374D848\tno recovery target specified\n";
    assert_eq!(last_switch(history), Some(0x16_B374_D848));
    for odd in ["", "\n", "# a comment\n", "1\n", "1\tx/y\tz\n", "1\t0-5\tz\n"] {
        assert_eq!(last_switch(odd), None, "{odd:?}");
    }
}
