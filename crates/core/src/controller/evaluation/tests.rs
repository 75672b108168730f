//! Table test: each rule is violated alone, and must then be the only blocking rule.

use std::time::Duration;

use crate::fixtures::{EAST, WEST, at, region, service};
use crate::health::{FailurePattern, HealthStatus};
use crate::manifest::{AutomaticMode, LossPolicy, RuleScope, SafetyRule};
use crate::plan::PredictedLoss;
use crate::state::Freeze;

use super::{Conclusion, RuleState};
use harness::{EU, Harness, NOW, OUTAGE_START, health, healthy, lag};

pub(crate) mod harness;
mod items;
mod losses;
mod standbys;

#[test]
fn a_down_region_fails_over_when_every_rule_passes() {
    let evaluation = Harness::outage().evaluate();
    let unmet: Vec<_> = evaluation
        .rules
        .iter()
        .filter(|rule| !matches!(rule.state, RuleState::Passed | RuleState::NotApplicable))
        .collect();
    assert_eq!(unmet, Vec::<&super::RuleResult>::new());
    assert_eq!(evaluation.conclusion, Conclusion::Failover { to: region(WEST), mode: AutomaticMode::Full });
}

type Mutation = fn(&mut Harness);

/// Rule, the mutation that violates it, its resulting state, and text that its message must contain.
const VIOLATIONS: &[(&str, Mutation, RuleState, &str)] = &[
    ("enabled", |harness| harness.shop().enabled = false, RuleState::Blocking, "meshctl service enable shop"),
    (
        "automatic",
        |harness| harness.shop().manifest.policy.automatic = AutomaticMode::Off,
        RuleState::Blocking,
        "a person starts every failover",
    ),
    (
        "health",
        |harness| drop(harness.region_health.insert(region(EAST), healthy())),
        RuleState::Blocking,
        "is healthy",
    ),
    (
        "health",
        |harness| {
            harness
                .region_health
                .insert(region(EAST), health(HealthStatus::Suspect, FailurePattern::Asymmetric, Some(OUTAGE_START)));
        },
        RuleState::Blocking,
        "asymmetric",
    ),
    (
        "health",
        |harness| {
            drop(
                harness.region_health.insert(region(EAST), health(HealthStatus::Unknown, FailurePattern::NoData, None)),
            )
        },
        RuleState::Missing,
        "unknown is never down",
    ),
    ("health", |harness| drop(harness.region_health.remove(&region(EAST))), RuleState::Missing, "no data about"),
    (
        "quorum",
        |harness| {
            let mut alone = harness::down();
            alone.quorum.regions_failing = 1;
            harness.region_health.insert(region(EAST), alone);
        },
        RuleState::Missing,
        "4 of 4 fresh observers in 1 regions",
    ),
    (
        "most-regions",
        |harness| {
            harness.region_health.insert(
                region(EAST),
                health(HealthStatus::Suspect, FailurePattern::MostRegionsDown, Some(OUTAGE_START)),
            );
        },
        RuleState::Blocking,
        "most regions appear down",
    ),
    (
        "target",
        |harness| {
            harness
                .region_health
                .insert(region(WEST), health(HealthStatus::Suspect, FailurePattern::GrayFailure, None));
        },
        RuleState::Blocking,
        "only a healthy region can take over",
    ),
    ("target", |harness| drop(harness.region_health.remove(&region(WEST))), RuleState::Blocking, "no data about it"),
    (
        "target",
        |harness| harness.observers.values_mut().for_each(|observer| observer.last_seen_at = None),
        RuleState::Blocking,
        "none of its agents",
    ),
    (
        "cooldown",
        |harness| harness.shop().last_automatic_at = Some(at(NOW - 60)),
        RuleState::Blocking,
        "meshctl service reset-cooldown shop",
    ),
    (
        "window",
        |harness| harness.shop().manifest.policy.windows = vec!["mon 08:00-09:00".parse().expect("a window")],
        RuleState::Blocking,
        "opens in",
    ),
    ("freeze", |harness| harness.shop().freeze = Some(freeze()), RuleState::Blocking, "meshctl unfreeze shop"),
    ("freeze", |harness| harness.cluster.freeze = Some(freeze()), RuleState::Blocking, "the whole mesh is frozen"),
    ("rpo", |harness| harness.observations.clear(), RuleState::Missing, "never measured while both regions were up"),
    (
        "rpo",
        |harness| harness.observations = vec![lag("shop", OUTAGE_START - 1, Duration::from_secs(45))],
        RuleState::Blocking,
        "the objective is 30 s",
    ),
    (
        "safety",
        |harness| harness.shop().manifest.safety = vec![rule("fresh", "lag(database) < 3s")],
        RuleState::Blocking,
        "fresh: lag(database) < 3000ms",
    ),
    (
        "safety",
        |harness| harness.shop().manifest.safety = vec![rule("two", "regions-on >= 2")],
        RuleState::Blocking,
        "1 healthy without us-east-1",
    ),
    (
        "plan",
        |harness| {
            harness.shop().manifest.safety = vec![rule("order", "rds-promote-database after route53-replace-api")];
        },
        RuleState::Blocking,
        "cannot be met",
    ),
];

fn freeze() -> Freeze {
    Freeze { until: at(NOW + 600), by: "ann".to_owned(), reason: "a migration".to_owned(), at: at(NOW - 1) }
}

fn rule(name: &str, text: &str) -> SafetyRule {
    SafetyRule { name: name.to_owned(), scope: RuleScope::Service, rule: text.parse().expect("a rule") }
}

#[test]
fn each_rule_alone_blocks_a_failover_and_reports_why() {
    for (name, violate, state, expected_text) in VIOLATIONS {
        let mut harness = Harness::outage();
        violate(&mut harness);
        let evaluation = harness.evaluate();
        let broken = evaluation.rules.iter().filter(|rule| rule.rule == *name).find(|rule| rule.state == *state);
        let Some(broken) = broken else { panic!("{name} must be {state:?}: {:#?}", evaluation.rules) };
        assert!(broken.text.contains(expected_text), "{name}: {:?} must say {expected_text:?}", broken.text);
        let (Conclusion::NoAction { text } | Conclusion::Blocked { text }) = &evaluation.conclusion else {
            panic!("{name} is broken, and yet: {:?}", evaluation.conclusion)
        };
        assert!(!text.is_empty());
        assert_eq!(harness.starts(), Vec::new(), "{name}: nothing is started");
    }
}

#[test]
fn every_rule_is_in_the_table() {
    let rules: Vec<&str> = Harness::outage().evaluate().rules.iter().map(|rule| rule.rule).collect();
    let elsewhere = ["idle", "wave", "order"];
    for rule in rules {
        let is_listed = VIOLATIONS.iter().any(|(name, ..)| *name == rule);
        assert!(is_listed || elsewhere.contains(&rule), "{rule} is tested nowhere");
    }
}

#[test]
fn a_cooldown_expires_or_is_reset_by_an_operator() {
    let mut harness = Harness::outage();
    harness.shop().last_automatic_at = Some(at(0));
    harness.shop().manifest.policy.cooldown = Duration::from_secs(NOW + 1);
    assert_eq!(harness.rule("cooldown").0, RuleState::Blocking);
    assert_eq!(harness.evaluate().next_evaluation_at, Some(at(NOW + 1)), "it is looked at again when it ends");
    harness.shop().manifest.policy.cooldown = Duration::from_secs(NOW);
    assert_eq!(harness.rule("cooldown").0, RuleState::Passed);
    harness.shop().manifest.policy.cooldown = Duration::from_secs(2 * NOW);
    harness.shop().acknowledged_at = Some(at(NOW - 1));
    assert!(harness.fails_over());
    harness.shop().last_automatic_at = Some(at(NOW));
    assert!(!harness.fails_over(), "the word was about the move before");
}

#[test]
fn an_expired_freeze_blocks_nothing() {
    let mut harness = Harness::outage();
    harness.shop().freeze = Some(Freeze { until: at(NOW), ..freeze() });
    assert!(harness.fails_over());
}

#[test]
fn the_ready_target_with_the_least_loss_is_chosen() {
    let mut harness = Harness::outage().with_europe(Duration::from_millis(100));
    let eu = region(EU);
    let target = |harness: &Harness| match harness.evaluate().conclusion {
        Conclusion::Failover { to, .. } => Some(to),
        _ => None,
    };
    assert_eq!(target(&harness), Some(eu.clone()));
    harness.region_health.insert(eu, health(HealthStatus::Unknown, FailurePattern::NoData, None));
    assert_eq!(target(&harness), Some(region(WEST)), "a fit one before a close one");
}

#[test]
fn mode_notify_reports_the_failover_and_its_blockers_once_per_alert() {
    let mut harness = Harness::outage();
    harness.shop().manifest.policy.automatic = AutomaticMode::Notify;
    let Conclusion::Notify { to, text } = harness.evaluate().conclusion else { panic!("{:?}", harness.evaluate()) };
    assert_eq!(to, region(WEST));
    assert!(text.contains("meshctl failover shop --to us-west-2") && !text.contains("Blocked by"), "{text}");
    harness.shop().enabled = false;
    let Conclusion::Notify { text, .. } = harness.evaluate().conclusion else { panic!("an outage is still reported") };
    assert!(text.contains("Blocked by: enabled"), "{text}");
    let due = harness.due();
    let [command] = due.as_slice() else { panic!("{due:?}") };
    let applied = harness.cluster.apply(at(NOW), command);
    assert_eq!(applied.reply, crate::state::Reply::Ok);
    assert_eq!(applied.summary.kind, "record-failover-needed");
    assert!(matches!(harness.evaluate().conclusion, Conclusion::NoAction { .. }), "told once");
    assert!(harness.due().is_empty());
    let ack = crate::state::Command::Acknowledge { service: service("shop"), by: "ann".to_owned() };
    harness.cluster.apply(at(NOW + 1), &ack);
    assert!(harness.due().is_empty(), "who says that they have looked is not notified again");
}

#[test]
fn an_operator_may_evaluate_another_target() {
    let harness = Harness::outage();
    let evaluate = |to: &str| {
        super::evaluate_target(
            &harness.cluster,
            &service("shop"),
            Some(&region(to)),
            &harness.region_health,
            &harness.evidence(),
        )
    };
    assert!(matches!(evaluate(WEST).conclusion, Conclusion::Failover { .. }));
    assert!(
        matches!(evaluate(EAST).conclusion, Conclusion::Failover { to, .. } if to == region(WEST)),
        "the active one is none"
    );
}

#[test]
fn a_multi_writer_loses_nothing_by_moving() {
    let mut harness = Harness::outage();
    harness.shop().manifest.resources.clear();
    harness.observations.clear();
    assert_eq!(harness.rule("rpo").0, RuleState::NotApplicable);
    assert!(harness.fails_over());
}

#[test]
fn a_rule_of_the_mesh_binds_every_service_that_has_such_a_resource() {
    let mut harness = Harness::outage().with_services(&["other"]);
    harness.service_mut("other").manifest.safety =
        vec![SafetyRule { scope: RuleScope::Mesh, ..rule("fresh", "lag(database) < 3s") }];
    assert!(!harness.fails_over(), "shop has a database");
    harness.service_mut("other").manifest.safety =
        vec![SafetyRule { scope: RuleScope::Mesh, ..rule("fresh", "lag(elsewhere) < 3s") }];
    assert!(harness.fails_over(), "and nothing called elsewhere");
}

#[test]
fn an_accepted_loss_does_not_block() {
    let mut harness = Harness::outage();
    harness.observations.clear();
    harness.shop().manifest.policy.loss = LossPolicy::Accept;
    assert!(harness.fails_over());
    assert_eq!(harness.starts().iter().map(harness::loss_of).collect::<Vec<_>>(), [PredictedLoss::Unknown]);
}
