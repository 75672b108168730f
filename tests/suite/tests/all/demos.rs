//! Every scenario of `mesh-demo` passes its own checks.

#![allow(clippy::indexing_slicing, reason = "JSON of a failing test")]

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use clap::ValueEnum;
use mesh_demo::args::Scenario;
use serde_json::Value;

/// Longer than the longest of them on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(330);
const TESTED_SCENARIOS: [Scenario; 5] = [
    Scenario::Incident,
    Scenario::Failover,
    Scenario::RegionLoss,
    Scenario::ControlPlaneLoss,
    Scenario::PartitionNoFailover,
];

async fn assert_passes(scenario: Scenario) {
    let demo: PathBuf = mesh_suite::binaries().join("mesh-demo");
    let result = tokio::process::Command::new(demo)
        .args(["--json", "--scenario", scenario.name()])
        .env("NO_COLOR", "1")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let result = tokio::time::timeout(TIMEOUT, result).await.expect("the scenario ends").expect("mesh-demo runs");
    let stderr = String::from_utf8_lossy(&result.stderr);
    let report: Value = serde_json::from_slice(&result.stdout).unwrap_or_default();
    assert!(result.status.success() && report["passed"] == true, "{}\n{stderr}", report["failures"]);
    let long_line = stderr.lines().find(|line| scenario == Scenario::Incident && line.chars().count() > 80);
    assert_eq!(long_line, None, "the output fits in 80 columns");
}

#[tokio::test]
async fn a_region_dies_its_service_is_moved_and_the_region_is_fenced_when_it_comes_back() {
    assert_passes(Scenario::Incident).await;
}

#[tokio::test]
async fn a_person_moves_the_service_under_load() {
    assert_passes(Scenario::Failover).await;
}

#[tokio::test]
async fn a_dead_region_is_left_automatically() {
    assert_passes(Scenario::RegionLoss).await;
}

#[tokio::test]
async fn a_name_leaves_us_east_1_though_nobody_can_change_its_records() {
    assert_passes(Scenario::ControlPlaneLoss).await;
}

#[tokio::test]
async fn a_broken_network_moves_nothing() {
    assert_passes(Scenario::PartitionNoFailover).await;
}

#[test]
fn every_scenario_is_run_here() {
    assert_eq!(TESTED_SCENARIOS.as_slice(), Scenario::value_variants());
}
