//! Invariant RpoGate: what is measured after the primary's death means nothing.

use std::time::Duration;

use super::harness::{Harness, NOW, OUTAGE_START, lag};
use crate::controller::evaluation::RuleState;
use crate::fixtures::{WEST, at, region};
use crate::manifest::{AutomaticMode, Check, Probe, Vantage};
use crate::plan::PredictedLoss;

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn predicted(harness: &Harness) -> PredictedLoss {
    let starts = harness.starts();
    let [start] = starts.as_slice() else { panic!("one start: {starts:?}") };
    super::harness::loss_of(start)
}

fn lag_loss(lag_s: u64, age_s: u64) -> PredictedLoss {
    PredictedLoss::Lag {
        lag: seconds(lag_s),
        age: seconds(age_s),
        observer: "west-a".to_owned(),
        signal: "CloudWatch's ReplicaLag of database".to_owned(),
        measured_at: at(OUTAGE_START - age_s),
    }
}

#[test]
fn the_lag_that_grows_after_the_primarys_death_means_nothing() {
    let mut harness = Harness::outage();
    for (at_s, lag_s) in [(OUTAGE_START + 1, 3), (OUTAGE_START + 30, 32), (NOW, 62)] {
        harness.observations.push(lag("shop", at_s, seconds(lag_s)));
    }
    assert_eq!(predicted(&harness), lag_loss(2, 1), "the last before it, and its age when it began");
}

#[test]
fn of_many_lags_the_newest_of_a_living_primary_counts_and_of_two_as_new_the_larger() {
    let mut harness = Harness::outage();
    let lags = [
        (OUTAGE_START - 9, 9),
        (OUTAGE_START + 4, 0),
        (OUTAGE_START - 1, 3),
        (OUTAGE_START - 30, 1),
        (OUTAGE_START - 1, 2),
    ];
    harness.observations = lags.into_iter().map(|(at_s, lag_s)| lag("shop", at_s, seconds(lag_s))).collect();
    assert_eq!(predicted(&harness), lag_loss(3, 1));
    harness.observations.reverse();
    assert_eq!(predicted(&harness), lag_loss(3, 1), "in whatever order they came");
}

#[test]
fn a_lag_of_zero_after_the_primarys_death_means_nothing_either() {
    let mut harness = Harness::outage();
    harness.observations = vec![lag("shop", OUTAGE_START + 1, Duration::ZERO)];
    assert_eq!(harness.rule("rpo").0, RuleState::Missing);
    assert!(!harness.fails_over());
}

#[test]
fn the_age_at_the_onset_counts_and_not_the_age_now() {
    let mut harness = Harness::outage();
    harness.observations = vec![lag("shop", OUTAGE_START - 20, seconds(2))];
    assert_eq!(predicted(&harness), lag_loss(2, 20));
    harness.now = at(NOW + 3_000);
    assert!(harness.fails_over(), "an outage that lasts makes it no larger");
    harness.observations = vec![lag("shop", OUTAGE_START - 29, seconds(2))];
    assert!(!harness.fails_over(), "31 s are more than the objective's 30");
}

#[test]
fn between_two_probes_nobody_knows_whether_the_primary_lived() {
    let mut harness = Harness::outage();
    let probe = Probe::Tcp { addresses: [(region(WEST), "west:1".to_owned())].into() };
    harness.shop().manifest.checks = vec![Check {
        name: "port".to_owned(),
        probe,
        interval: seconds(4),
        timeout: seconds(1),
        failure_threshold: 1,
        success_threshold: 1,
        critical: true,
        observe_only: false,
        from: Vantage::Both,
    }];
    harness.observations =
        vec![lag("shop", OUTAGE_START - 4, Duration::ZERO), lag("shop", OUTAGE_START - 6, seconds(1))];
    assert_eq!(predicted(&harness), lag_loss(1, 6), "a lag of the last five seconds may be a dead primary's");
}

#[test]
fn the_plan_and_the_rpo_rule_report_the_same_loss() {
    let harness = Harness::outage();
    let loss = predicted(&harness);
    let (state, text) = harness.rule("rpo");
    assert_eq!(state, RuleState::Passed);
    assert!(text.contains(&loss.describe()), "{text}");
}

#[test]
fn mode_fence_proceeds_until_loss_approval_is_needed() {
    let mut harness = Harness::outage();
    harness.observations.clear();
    harness.shop().manifest.policy.automatic = AutomaticMode::Fence;
    let (state, text) = harness.rule("rpo");
    assert_eq!(state, RuleState::Passed);
    assert!(text.contains("Two people"), "{text}");
}

#[test]
fn losses_are_ordered_with_the_unknown_last() {
    let [small, large] = [lag_loss(1, 1), lag_loss(1, 2)];
    assert!(large.exceeds(&small) && !small.exceeds(&large) && !small.exceeds(&small));
    assert!(PredictedLoss::Unknown.exceeds(&large) && !large.exceeds(&PredictedLoss::Unknown));
    assert!(small.exceeds(&PredictedLoss::Nothing));
    assert!(small.is_covered_by(&small.bound()) && small.is_covered_by(&large.bound()));
    assert!(!large.is_covered_by(&small.bound()) && !PredictedLoss::Unknown.is_covered_by(&large.bound()));
    assert!(large.is_covered_by("unknown") && PredictedLoss::Nothing.is_covered_by("nothing"));
    let later = small.after(Duration::from_secs(120));
    assert_eq!(later.total(), small.total().map(|total| total + Duration::from_secs(120)));
    for nonsense in ["", "at-most-", "at-most-5s", "at-most--1ms"] {
        assert!(!small.is_covered_by(nonsense), "{nonsense:?} covers nothing");
    }
}
