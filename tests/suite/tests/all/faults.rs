//! Each mutating call with each way to fail: the run ends right and every effect happens once.

use mesh_core::state::run::{ExecutionState, Run};
use mesh_suite::Harness;
use mesh_suite::harness::describe;

const CALLS: [(&str, &str, &str); 5] = [
    ("rds", "us-east-1", "ModifyDBInstance"),
    ("rds", "us-east-1", "RebootDBInstance"),
    ("rds", "us-west-2", "PromoteReadReplica"),
    ("route53", "us-east-1", "ChangeResourceRecordSets"),
    ("sns", "us-west-2", "Publish"),
];

async fn every_call_fails_once(kind: &str) {
    let harness = Harness::start().await;
    let mut faults = Vec::new();
    for (service, region, operation) in CALLS {
        faults.push(harness.fault(service, region, operation, kind).await);
    }
    let run = harness.begin_failover().await;
    let run = harness.until_settled(&run).await;
    for (fault, (_, _, operation)) in faults.iter().zip(CALLS) {
        assert_eq!(harness.fired(fault).await, 1, "the {kind} of {operation}: {}", describe(&run));
    }
    harness.assert_failover(&run).await;
}

#[tokio::test]
async fn a_call_that_fails_is_repeated() {
    every_call_fails_once("error").await;
}

#[tokio::test]
async fn a_call_that_is_throttled_is_repeated() {
    every_call_fails_once("throttle").await;
}

#[tokio::test]
async fn a_call_that_was_lost_is_repeated() {
    every_call_fails_once("timeout-not-applied").await;
}

#[tokio::test]
async fn a_call_whose_reply_was_lost_is_read_back_and_not_repeated() {
    every_call_fails_once("timeout-applied").await;
}

#[tokio::test]
async fn traffic_moves_during_the_first_backup_of_the_promoted_instance() {
    let harness = Harness::start().await;
    harness.post("settings", &serde_json::json!({ "backing_up_ms": 3_600_000 })).await;
    let is_done = |run: &Run, prefix: &str| {
        run.steps.iter().any(|(id, work)| id.as_str().starts_with(prefix) && work.forward.state == ExecutionState::Done)
    };
    let run = harness.begin_failover().await;
    let run = harness.until(&run, "a record has moved", |run| is_done(run, "route53-replace")).await;
    assert!(!is_done(&run, "rds-backup-retention"), "the backup has not ended: {}", describe(&run));
}
