//! Histories with a known result, which both checkers must find.

use mesh_history::{CheckReport, Line, Op, Outcome, operations};

/// For ever.
const OPEN: u32 = u32::MAX;

/// Of one object, each with the times at which it was asked and answered.
struct HistoryBuilder(Vec<(u32, Line)>, u64);

fn history() -> HistoryBuilder {
    HistoryBuilder(Vec::new(), 0)
}

impl HistoryBuilder {
    fn add(mut self, from: u32, to: u32, op: Op, outcome: Outcome) -> Self {
        self.1 += 1;
        let (process, object) = (self.1, "o".to_owned());
        self.0.push((from, Line::Invoke { process, object: object.clone(), op }));
        if to != OPEN {
            self.0.push((to, Line::Return { process, object, outcome }));
        }
        self
    }

    fn write(self, from: u32, to: u32, value: u64) -> Self {
        self.add(from, to, Op::Write { value }, Outcome::Written)
    }

    fn read(self, from: u32, to: u32, value: u64) -> Self {
        let value = (value > 0).then_some(value);
        self.add(from, to, Op::Read, Outcome::Found { version: 0, value })
    }

    fn read_version(self, from: u32, to: u32, version: u64, value: u64) -> Self {
        let value = (value > 0).then_some(value);
        self.add(from, to, Op::Read, Outcome::Found { version, value })
    }

    fn apply(self, from: u32, to: u32, expected: u64, value: u64) -> Self {
        self.add(from, to, Op::Apply { expected, value }, Outcome::Applied { version: expected + 1 })
    }

    fn refuse(self, from: u32, to: u32, expected: u64, value: u64) -> Self {
        self.add(from, to, Op::Apply { expected, value }, Outcome::Refused)
    }

    fn not_sent(self, from: u32, to: u32, value: u64) -> Self {
        self.add(from, to, Op::Write { value }, Outcome::NotSent)
    }

    fn check(mut self) -> CheckReport {
        self.0.sort_by_key(|(at, _)| *at);
        let times: std::collections::BTreeSet<u32> = self.0.iter().map(|(at, _)| *at).collect();
        assert_eq!(times.len(), self.0.len(), "each time is one line's");
        let lines: Vec<Line> = self.0.into_iter().map(|(_, line)| line).collect();
        let mut all = operations(&lines).expect("a sound recording");
        CheckReport::of(all.remove("o").unwrap_or_default())
    }

    fn assert_linearizable(self) {
        let report = self.check();
        assert!(report.is_linearizable(), "{report}");
    }

    fn assert_violation(self) {
        let report = self.check();
        assert!(report.is_refuted(), "{report}");
    }
}

#[test]
fn an_empty_history_is_linearizable() {
    history().assert_linearizable();
    history().read(0, 1, 0).read_version(2, 3, 0, 0).assert_linearizable();
}

#[test]
fn a_stale_read_is_detected() {
    history().write(0, 1, 1).write(2, 3, 2).read(4, 5, 2).read(6, 7, 1).assert_violation();
    history().apply(0, 1, 0, 1).apply(2, 3, 1, 2).read_version(4, 5, 1, 1).assert_violation();
    history().write(0, 1, 1).read(2, 3, 0).assert_violation();
    history().apply(0, 1, 0, 1).read_version(2, 3, 0, 0).assert_violation();
}

#[test]
fn a_lost_write_is_detected() {
    history().write(0, 1, 1).write(2, 3, 2).read(4, 5, 1).assert_violation();
    history().apply(0, 1, 0, 1).apply(2, 3, 1, 2).read_version(4, 5, 1, 1).apply(6, 7, 1, 3).assert_violation();
    history().apply(0, 1, 0, 1).apply(2, 3, 0, 2).assert_violation();
}

#[test]
fn a_read_from_the_future_is_detected() {
    history().read(0, 1, 1).write(2, 3, 1).assert_violation();
    history().read_version(0, 1, 1, 1).apply(2, 3, 0, 1).assert_violation();
    history().read(0, 1, 9).assert_violation();
    history().read_version(0, 1, 1, 9).assert_violation();
    history().read_version(0, 1, 1, 1).apply(2, OPEN, 0, 1).assert_violation();
}

#[test]
fn an_unsent_write_is_never_read() {
    history().not_sent(0, 1, 1).read(2, 3, 0).assert_linearizable();
    history().not_sent(0, 1, 1).read(2, 3, 1).assert_violation();
}

#[test]
fn two_clients_do_not_see_time_go_back() {
    // The write is under way all the time: one sees it, and another who asks afterwards does not.
    history().write(0, 1, 1).write(2, 9, 2).read(3, 4, 2).read(5, 6, 1).assert_violation();
    history().apply(0, 1, 0, 1).apply(2, 9, 1, 2).read_version(3, 4, 2, 2).read_version(5, 6, 1, 1).assert_violation();
    history().write(0, 1, 1).write(2, OPEN, 2).read(3, 4, 2).read(5, 6, 1).assert_violation();
    history().write(0, 1, 1).write(2, 9, 2).read(3, 4, 1).read(5, 6, 2).assert_linearizable();
}

#[test]
fn two_who_write_and_each_read_their_own_are_a_split_brain() {
    history().write(0, 2, 1).write(1, 3, 2).read(4, 6, 1).read(5, 7, 2).assert_violation();
    history().write(0, 2, 1).write(1, 3, 2).read(4, 6, 1).read(5, 7, 1).assert_linearizable();
}

#[test]
fn of_two_who_expect_one_version_one_is_refused() {
    history().apply(0, 2, 0, 1).apply(1, 3, 0, 2).assert_violation();
    history().apply(0, 2, 0, 1).refuse(1, 3, 0, 2).assert_linearizable();
    history().refuse(0, 2, 0, 1).refuse(1, 3, 0, 2).assert_violation();
    // Whoever was not answered may have been the one.
    history().apply(0, OPEN, 0, 1).refuse(1, 3, 0, 2).assert_linearizable();
    history().apply(4, OPEN, 0, 1).refuse(1, 3, 0, 2).assert_violation();
}

#[test]
fn a_refusal_needs_its_reason_in_time() {
    // The version that was expected stood all the time.
    history().apply(0, 1, 0, 1).refuse(2, 3, 1, 2).apply(4, 5, 1, 3).assert_violation();
    history().apply(0, 1, 0, 1).refuse(2, 5, 1, 2).apply(4, 6, 1, 3).assert_linearizable();
    // It had not come yet.
    history().refuse(0, 1, 1, 9).apply(2, 3, 0, 1).assert_linearizable();
    history().refuse(0, 4, 1, 9).apply(1, 5, 0, 1).read_version(2, 3, 1, 1).assert_linearizable();
    history().apply(0, 1, 0, 1).refuse(2, 3, 1, 9).read_version(4, 5, 1, 1).assert_violation();
    // One raises the other: the first refusal puts the version late, the second then has no reason left.
    history().apply(0, 9, 0, 1).refuse(1, 4, 1, 8).read_version(5, 6, 1, 1).refuse(7, 8, 1, 7).assert_violation();
}

#[test]
fn reapplying_the_current_value_is_idempotent() {
    history().apply(0, OPEN, 0, 1).apply(1, 2, 0, 1).read_version(3, 4, 1, 1).assert_linearizable();
    history().apply(0, 1, 0, 1).apply(2, 3, 0, 1).apply(4, 5, 1, 2).assert_linearizable();
    // Once another has followed it is refused, and only then.
    history().apply(0, OPEN, 0, 1).read_version(1, 2, 1, 1).apply(3, 4, 1, 2).refuse(5, 6, 0, 1).assert_linearizable();
    history().apply(0, OPEN, 0, 1).read_version(1, 2, 1, 1).refuse(3, 4, 0, 1).apply(5, 6, 1, 2).assert_violation();
    history().apply(0, 1, 0, 1).apply(2, 3, 1, 2).apply(4, 5, 0, 1).assert_violation();
}

#[test]
fn an_unacknowledged_write_may_take_effect_late_or_never() {
    history().write(0, OPEN, 1).read(1, 2, 0).read(3, 4, 0).assert_linearizable();
    history().write(0, OPEN, 1).write(1, 2, 2).read(3, 4, 2).read(5, 6, 1).assert_linearizable();
    history().write(0, OPEN, 1).read(1, 2, 1).write(3, 4, 2).read(5, 6, 1).assert_violation();
    history().apply(0, OPEN, 0, 1).read_version(1, 2, 0, 0).read_version(3, 4, 1, 1).assert_linearizable();
    history().apply(0, OPEN, 0, 1).read_version(1, 2, 1, 1).read_version(3, 4, 0, 0).assert_violation();
}

#[test]
fn unobserved_versions_are_attributed_to_pending_writes() {
    history().apply(0, OPEN, 0, 1).apply(1, OPEN, 1, 2).apply(2, 3, 2, 3).assert_linearizable();
    history().apply(0, OPEN, 0, 1).apply(4, OPEN, 1, 2).apply(2, 3, 2, 3).assert_violation();
    history().apply(0, 1, 2, 3).assert_violation();
    // Either of two may have; only with one of them is the other's refusal right.
    history().apply(0, OPEN, 0, 1).apply(1, OPEN, 0, 2).refuse(2, 3, 0, 1).apply(4, 5, 1, 4).assert_linearizable();
    history().apply(0, OPEN, 0, 1).refuse(2, 3, 0, 1).read_version(4, 5, 0, 0).assert_violation();
}

#[test]
fn concurrent_writes_may_be_read_in_reverse_order() {
    history()
        .write(0, 20, 1)
        .write(1, 21, 2)
        .write(2, 22, 3)
        .read(3, 4, 3)
        .read(5, 6, 2)
        .read(7, 8, 1)
        .assert_linearizable();
    history()
        .write(0, 20, 1)
        .write(1, 21, 2)
        .write(2, 22, 3)
        .read(3, 4, 3)
        .read(5, 6, 2)
        .read(7, 8, 3)
        .assert_violation();
}

#[test]
fn an_overwritten_value_does_not_reappear() {
    history().write(0, 1, 1).read(2, 3, 1).write(4, 5, 2).read(6, 7, 1).assert_violation();
    history().write(0, 1, 1).write(2, 9, 2).read(3, 4, 1).read(5, 6, 2).read(7, 8, 2).assert_linearizable();
    history().write(0, 1, 1).write(2, 3, 2).read(4, 5, 1).assert_violation();
}
