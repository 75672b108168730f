//! A user's manifest under faults by name: the same bytes each time, and answers that follow from the manifest.

#![allow(clippy::expect_used, reason = "a test that finds something else fails")]

use std::sync::Arc;

use mesh_core::manifest::AutomaticMode;
use mesh_sim::SECOND;
use mesh_sim::scenario::second_fault::SecondFault;
use mesh_sim::scenario::{Assumptions, Batch, Scenario, SimulationInput, Summary, play_all};

const POSTGRES: &str = include_str!("../../../../examples/postgres.yaml");
const SHOP: &str = include_str!("../../../../examples/shop.yaml");
const RUNS: usize = 24;

fn input(source: &str, mode: Option<AutomaticMode>, assumptions: Assumptions) -> Arc<SimulationInput> {
    let manifest = mesh_manifest::parse(source, "given.yaml").expect("a good manifest");
    Arc::new(SimulationInput::new(manifest, mode, assumptions).expect("it can be simulated"))
}

fn simulate(input: &Arc<SimulationInput>, name: &str, second_fault: Option<&SecondFault>, threads: usize) -> Summary {
    let scenario = Scenario::find(input, name).expect("a scenario");
    let batch = Batch { input, scenario: &scenario, second_fault, seed: 1, runs: RUNS, threads };
    Summary::from_runs(play_all(&batch, &|_| ()).iter())
}

fn summary_of(source: &str, name: &str) -> Summary {
    simulate(&input(source, None, Assumptions::default()), name, None, 2)
}

#[test]
fn a_lost_primary_fails_over_once_and_loses_unreplicated_writes() {
    let summary = summary_of(POSTGRES, "us-east-1-lost");
    assert_eq!((summary.done, summary.violations.len()), (RUNS, 0), "{summary:?}");
    assert_eq!(summary.to.keys().collect::<Vec<_>>(), ["us-west-2"]);
    // Never more than the replicas were behind, of which the manifest's owner has no other word.
    let lag = Assumptions::default().range("replication-lag");
    assert!(summary.lost.longest().expect("it was promoted") <= lag.to, "{:?}", summary.lost);
    let order =
        [&summary.detected, &summary.decided, &summary.granted, &summary.first_write].map(|times| times.percentile(50));
    assert!(order.is_sorted() && order.iter().all(Option::is_some), "{order:?}");
}

#[test]
fn the_same_seed_gives_the_same_bytes_on_any_number_of_threads() {
    let input = input(POSTGRES, None, Assumptions::default());
    let second_fault = SecondFault { candidates: SecondFault::any(&input, "us-east-1-lost"), within: 10 * SECOND };
    let [one, other] = [1, 3].map(|threads| simulate(&input, "us-east-1-lost", Some(&second_fault), threads).json());
    assert_eq!(one.to_string(), other.to_string());
}

#[test]
fn a_policy_that_waits_27_s_longer_is_27_s_later() {
    let slow = POSTGRES.replace("sustained: 3s", "sustained: 30s");
    let decision_time =
        |source: &str| summary_of(source, "us-east-1-lost").decided.percentile(50).expect("it moved") / SECOND;
    let later = decision_time(&slow).abs_diff(decision_time(POSTGRES));
    assert!((26..=29).contains(&later), "{later} s");
}

#[test]
fn the_fastest_preset_is_quicker_and_keeps_a_single_writer() {
    let lines = ["    interval: 1s\n    timeout: 500ms\n", "lease: { length: 5s, margin: 1s }\n", "  sustained: 3s\n"];
    let quick = lines.iter().fold(POSTGRES.replace("checks:\n", "preset: fastest\nchecks:\n"), |text, line| {
        assert!(text.contains(line), "{line}");
        text.replace(line, "")
    });
    for name in ["us-east-1-lost", "us-east-1-isolated"] {
        let [before, after] = [POSTGRES, &quick].map(|source| summary_of(source, name));
        assert_eq!((after.done, after.violations.len()), (RUNS, 0), "{name}: {after:?}");
        let written = |summary: &Summary| summary.first_write.percentile(50).expect("it moved");
        assert!(written(&after) + SECOND < written(&before), "{name}: {} and {}", written(&after), written(&before));
    }
}

#[test]
fn an_isolated_region_loses_the_writes_accepted_until_its_lease_expires() {
    let (isolated, lost) = (summary_of(POSTGRES, "us-east-1-isolated"), summary_of(POSTGRES, "us-east-1-lost"));
    assert_eq!((isolated.done, isolated.violations.len()), (RUNS, 0));
    let at = |summary: &Summary| summary.lost.percentile(50).expect("it was promoted");
    assert!(at(&isolated) > at(&lost) + 2 * SECOND, "{} and {}", at(&isolated), at(&lost));
}

#[test]
fn only_an_outage_of_the_primary_causes_a_failover() {
    for name in ["us-west-2-lost", "witness-lost", "us-east-1-us-west-2-cut", "us-east-1-slow"] {
        let summary = summary_of(POSTGRES, name);
        assert_eq!(summary.no_action, RUNS, "{name}: {summary:?}");
    }
    assert_eq!(summary_of(POSTGRES, "us-west-2-and-witness-lost").no_leader, RUNS);
}

/// GitHub, October 2018: a partition of 43 s, and writes on both sides.
#[test]
fn the_outcome_of_a_43_s_partition_is_predicted_and_one_region_writes() {
    let mut short = Assumptions::default();
    short.set("fault-lasts", "43s").expect("an assumption");
    let summary_of = |sustained: &str| {
        let manifest = POSTGRES.replace("sustained: 3s", &format!("sustained: {sustained}"));
        simulate(&input(&manifest, None, short.clone()), "us-east-1-isolated", None, 2)
    };
    let (default, patient) = (summary_of("30s"), summary_of("60s"));
    assert_eq!((default.done, default.violations.len()), (RUNS, 0), "{default:?}");
    assert_eq!((patient.no_action, patient.violations.len()), (RUNS, 0), "{patient:?}");
}

#[test]
fn a_rule_that_prevents_a_failover_is_reported_with_its_message() {
    let off = summary_of(SHOP, "us-east-1-lost");
    let rule = &off.rules["automatic"];
    assert_eq!((off.prevented, rule.runs), (RUNS, RUNS));
    assert!(rule.text.contains("`policy.automatic: off`"), "{}", rule.text);
    let strict = POSTGRES.replace("rpo: 5s", "rpo: 1s");
    let rpo = summary_of(&strict, "us-east-1-lost");
    assert!(rpo.rules["rpo"].text.contains("the objective is 1"), "{:?}", rpo.rules);
    assert_eq!(rpo.rules["rpo"].runs, rpo.prevented);
}

#[test]
fn a_window_blocks_in_as_many_runs_as_it_is_closed() {
    let windowed = POSTGRES.replace("  cooldown: 1h\n", "  cooldown: 1h\n  windows: [\"daily 00:00-12:00\"]\n");
    let summary = summary_of(&windowed, "us-east-1-lost");
    assert!(summary.prevented > RUNS / 6 && summary.done > RUNS / 6, "{} and {}", summary.prevented, summary.done);
    assert_eq!(summary.rules["window"].runs, summary.prevented);
}

#[test]
fn an_unfenced_old_region_blocks_the_run_until_two_people_approve() {
    let patient = SHOP.replace("rpo: 30s", "rpo: 10m");
    let input = input(&patient, Some(AutomaticMode::Full), Assumptions::default());
    let summary = simulate(&input, "us-east-1-lost", None, 2);
    assert_eq!((summary.blocked, summary.done), (RUNS, 0), "{summary:?}");
    let (step, _) = summary.blocked_on.first_key_value().expect("it waits for something");
    assert!(step.contains("approval by two people"), "{step}");
}

#[test]
fn assumptions_supply_the_values_that_the_manifest_lacks() {
    let mut slow = Assumptions::default();
    slow.set("postgresql-promotion", "60s").expect("an assumption");
    let [quick, slow] = [Assumptions::default(), slow].map(|assumptions| {
        let input = input(&POSTGRES.replace("promote-timeout: 1m", "promote-timeout: 5m"), None, assumptions);
        simulate(&input, "us-east-1-lost", None, 2).first_write.percentile(50).expect("it moved")
    });
    assert!(slow > quick + 50 * SECOND, "{slow} and {quick}");
}

#[test]
fn unsimulated_parts_are_reported() {
    let report = input(SHOP, None, Assumptions::default()).not_simulated.join("\n");
    for part in ["check postgres", "kafka", "merchant-analytics"] {
        assert!(report.contains(part), "{part} in {report}");
    }
    assert!(input(POSTGRES, None, Assumptions::default()).not_simulated.is_empty());
}

#[test]
fn a_second_fault_is_sampled_and_overlaps_the_first() {
    let input = input(POSTGRES, None, Assumptions::default());
    let second_fault = SecondFault { candidates: vec!["coordinator-crash".to_owned()], within: 5 * SECOND };
    let summary = simulate(&input, "us-east-1-lost", Some(&second_fault), 2);
    // Of three coordinators one is gone already: two times in three the quorum goes with the second.
    assert!(summary.no_leader + summary.unfinished > 0 && summary.done > 0, "{summary:?}");
    assert!(summary.violations.is_empty(), "{:?}", summary.violations);
}
