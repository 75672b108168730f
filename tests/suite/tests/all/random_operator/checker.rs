//! The checker finds each kind of violation in a history that was made up, and accepts the same history without it.

use std::ops::Range;
use std::time::Duration;

use mesh_suite::random_operator::Rule;
use mesh_suite::random_operator::checker::check;
use mesh_suite::random_operator::history::{
    Attempt, Conditions, ExternalUnfence, History, Move, Notification, WriteOutcome,
};

const END: u64 = 100;
const BOUND: Duration = Duration::from_secs(20);

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Each server accepts writes in these seconds, and refuses them in all others.
fn history(first: Range<u64>, second: Range<u64>) -> History {
    let attempts = |open: Range<u64>| {
        let response =
            |second| if open.contains(&second) { WriteOutcome::Acknowledged(0) } else { WriteOutcome::Refused };
        (0..END)
            .map(|second| Attempt { sent_at: at(second), completed_at: at(second), outcome: response(second) })
            .collect()
    };
    History { now: at(END), direct: [attempts(first), attempts(second)], ..History::default() }
}

fn notify(history: &mut History, second: u64, is_page: bool, subject: &str) {
    history.notifications.push(Notification { at: at(second), is_page, subject: subject.to_owned() });
}

fn violated_rules(history: &History) -> Vec<Rule> {
    check(history, BOUND).violations.iter().map(|violation| violation.rule).collect()
}

#[test]
fn the_mesh_may_open_a_second_writer_only_beside_an_unreachable_one_and_with_approvals() {
    let mut history = history(0..END, 10..13);
    assert_eq!(violated_rules(&history), [Rule::OneWriter]);
    let without_agents = Conditions { has_agent: [false, true], ..Conditions::NO_FAULT };
    history.conditions.push((at(5), without_agents));
    assert_eq!(violated_rules(&history), [Rule::OneWriter]);
    history.approvals.push(at(9));
    assert_eq!(violated_rules(&history), []);
}

#[test]
fn a_writer_that_an_outsider_opened_must_be_fenced_and_paged() {
    for (closed_at, is_paged, violations) in [(13, true, 0), (13, false, 1), (END, true, 1), (END, false, 2)] {
        let mut history = history(0..END, 10..closed_at);
        history.external_unfences.push(ExternalUnfence { server: 1, from: at(9), until: at(10) });
        notify(&mut history, 12, is_paged, "two databases accept writes");
        assert_eq!(violated_rules(&history), vec![Rule::FenceStays; violations]);
    }
}

#[test]
fn a_freeze_delays_the_fence_but_not_the_page() {
    let mut history = history(0..END, 10..60);
    history.external_unfences.push(ExternalUnfence { server: 1, from: at(9), until: at(10) });
    history.grace_periods.insert("freeze".to_owned(), (at(5), at(50)));
    assert_eq!(violated_rules(&history), [Rule::FenceStays]);
    notify(&mut history, 12, true, "two databases accept writes");
    assert_eq!(violated_rules(&history), []);
    history.grace_periods.insert("freeze".to_owned(), (at(40), at(50)));
    assert_eq!(violated_rules(&history), [Rule::FenceStays], "the fence was overdue before the freeze");
}

#[test]
fn an_outage_needs_a_page_about_it_in_time() {
    for (second, is_page, subject, violations) in
        [(20, true, "down", 0), (20, false, "down", 1), (20, true, "NOT READY", 1), (50, true, "down", 1)]
    {
        let mut history = history(0..10, 0..0);
        notify(&mut history, second, is_page, subject);
        assert_eq!(violated_rules(&history), vec![Rule::NoSilentOutage; violations]);
    }
}

#[test]
fn an_automatic_failover_needs_a_page_in_time() {
    for (second, is_page, violations) in [(11, true, 0), (11, false, 1), (50, true, 1)] {
        let mut history = history(0..END, 0..0);
        history.moves.push(Move { started: at(10), ended: at(15), is_automatic_failover: true, ..Move::default() });
        notify(&mut history, second, is_page, "is being moved");
        assert_eq!(violated_rules(&history), vec![Rule::NoSilentOutage; violations]);
    }
}

#[test]
fn a_record_that_names_the_replica_is_an_outage() {
    let mut history = history(0..END, 0..0);
    history.record.push((at(10), 1));
    assert_eq!(violated_rules(&history), [Rule::NoSilentOutage]);
    history.record.push((at(15), 0));
    assert_eq!(violated_rules(&history), []);
}

#[test]
fn lost_rows_must_be_reported_and_listed() {
    for (lost_rows, reports_no_loss, is_listed, violations) in
        [(0, true, false, 0), (3, false, true, 0), (3, true, true, 1), (3, false, false, 1)]
    {
        let mut history = history(0..END, 0..0);
        history.moves.push(Move { lost_rows, reports_no_loss, is_listed, ..Move::default() });
        assert_eq!(violated_rules(&history), vec![Rule::Truthful; violations]);
    }
}
