//! `items-equal`: two counts, with their age, or none.

use std::sync::Arc;

use super::harness::{Harness, NOW, OUTAGE_START};
use crate::controller::evaluation::RuleState;
use crate::fixtures::{EAST, WEST, agent, at, region, service};
use crate::health::Observation;
use crate::health::signal::{Reading, Signal};
use crate::manifest::{Resource, RuleScope, SafetyRule};

fn harness() -> Harness {
    let mut harness = Harness::outage();
    let kind = crate::fixtures::global_table("shop-sessions", &[EAST, WEST]);
    harness.shop().manifest.resources.push(Resource { name: "sessions".to_owned(), kind });
    let rule = "items-equal(sessions)".parse().expect("a rule");
    harness.shop().manifest.safety = vec![SafetyRule { name: "same".to_owned(), scope: RuleScope::Service, rule }];
    harness
}

fn observation(observer: &str, second: u64, reading: Reading) -> Observation {
    let signal = Signal {
        observer: agent(observer),
        observer_region: region(WEST),
        service: service("shop"),
        region: region(WEST),
        subject: "items/sessions".to_owned(),
        reading,
        at: at(second),
        answered: false,
    };
    let signal = Arc::new(signal);
    Observation { signal, observed_at: at(second), failing_since: None, received_at: at(second), flaps: 0 }
}

fn item_count(second: u64, source_count: u64, target_count: u64) -> Observation {
    observation("west-a", second, Reading::Items { from: region(EAST), source_count, target_count })
}

#[test]
fn equal_counts_pass_and_are_reported_with_their_age() {
    let mut harness = harness();
    harness.observations.push(item_count(OUTAGE_START - 10, 120, 120));
    let (state, text) = harness.rule("safety");
    assert_eq!(state, RuleState::Passed, "{text}");
    for expected in ["120 items in us-east-1", "120 in us-west-2", "70 s ago", "west-a"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert!(harness.fails_over(), "a count from before the outage is all that there can be");
}

#[test]
fn counts_that_differ_block_and_the_newest_of_several_observers_counts() {
    let mut harness = harness();
    harness.observations.push(item_count(OUTAGE_START - 10, 120, 118));
    let (state, text) = harness.rule("safety");
    assert_eq!(state, RuleState::Blocking);
    assert!(text.contains("120") && text.contains("118"), "{text}");
    assert!(!harness.fails_over());
    let newer = Reading::Items { from: region(EAST), source_count: 121, target_count: 121 };
    harness.observations.push(observation("west-b", OUTAGE_START - 5, newer));
    assert_eq!(harness.rule("safety").0, RuleState::Passed);
}

#[test]
fn without_a_fresh_count_of_this_region_the_rule_is_missing_and_blocks() {
    let old = item_count(NOW - 601, 5, 5);
    let other_region = observation(
        "west-a",
        OUTAGE_START,
        Reading::Items { from: region("eu-west-1"), source_count: 5, target_count: 5 },
    );
    let failed = observation("west-a", NOW, Reading::Unknown { reason: "AccessDenied".to_owned() });
    let cases = [
        (vec![], "was not counted"),
        (vec![old], "was not counted"),
        (vec![other_region], "was not counted"),
        (vec![failed], "west-a: AccessDenied"),
    ];
    for (observations, expected) in cases {
        let mut harness = harness();
        harness.observations.extend(observations);
        let (state, text) = harness.rule("safety");
        assert_eq!(state, RuleState::Missing, "{text}");
        assert!(text.contains(expected), "{expected}: {text}");
        assert!(!harness.fails_over());
    }
}

#[test]
fn a_count_is_no_vote_on_health() {
    let mut harness = harness();
    harness.region_health.clear();
    harness.observations.push(item_count(NOW, 1, 1));
    let shop = &harness.cluster.services[&service("shop")];
    let region_health = crate::health::assess(shop, &harness.evidence());
    assert!(region_health.values().all(|health| health.reports.is_empty()), "{region_health:?}");
}
