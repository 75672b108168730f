use std::time::Duration;

use mesh_core::kinds::dynamodb::{DynamodbGlobalTable, DynamodbStep};
use mesh_core::kinds::{ResourceSpec, ResourceStep, StepParams};
use mesh_core::plan::Action;
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_double::world::RegionState;
use mesh_provider_api::{Lag, Probes, Replica};
use serde_json::json;

use super::harness::{Harness, job, params, region};

const TABLE: &str = "shop-prod-merchant-analytics";

fn global(table: &str) -> DynamodbGlobalTable {
    DynamodbGlobalTable { table: table.to_owned(), regions: ["us-east-1", "us-west-2"].map(region).into() }
}

fn preflight(table: &str) -> Job {
    let resource_step = ResourceStep::DynamodbGlobalTable(params(global(table), DynamodbStep::Check, None));
    job("dynamodb-check-analytics", "7.9", Action::Resource(resource_step))
}

fn gate(lag_max: Duration) -> Job {
    let resource_step = ResourceStep::DynamodbGlobalTable(StepParams {
        lag_max,
        ..params(global(TABLE), DynamodbStep::AwaitLag, None)
    });
    job("dynamodb-await-lag-analytics", "7.10", Action::Resource(resource_step))
}

#[tokio::test]
async fn a_replica_of_the_source_regions_table_serves() {
    let harness = Harness::start(|_| {}).await;
    let (observation, _) = harness.execute(&preflight(TABLE)).await;
    assert_eq!(
        observation,
        json!({ "status": "ACTIVE", "replicas": { "us-east-1": "ACTIVE", "us-west-2": "ACTIVE" } })
    );
    let observation = harness.observe(&preflight("gone")).await;
    assert!(
        matches!(&observation, ResourceObservation::Blocked { reason } if reason.to_string().contains("ResourceNotFound")),
        "{observation:?}"
    );
}

#[tokio::test]
async fn the_gate_opens_at_the_allowed_lag_and_reports_the_lag_until_then() {
    let harness = Harness::start(|_| {}).await;
    let measured = |observation: &ResourceObservation| matches!(observation, ResourceObservation::Satisfied { read_back } if !read_back.contains("unmeasured"));
    harness.observe_until(&gate(Duration::from_secs(60)), measured).await;
    let above = harness
        .observe_until(&gate(Duration::ZERO), |observation| matches!(observation, ResourceObservation::Pending { .. }))
        .await;
    assert!(matches!(&above, ResourceObservation::Pending { note } if note.contains("0 ms may be lost")), "{above:?}");
}

#[tokio::test]
async fn a_dead_region_has_no_lag_to_wait_for() {
    let harness = Harness::start(|_| {}).await;
    harness.double.double.world(|world| world.set_region("us-east-1", RegionState::Down));
    let observation = harness.observe(&gate(Duration::ZERO)).await;
    let ResourceObservation::Satisfied { read_back } = &observation else {
        panic!("nothing is waited for: {observation:?}")
    };
    let read_back: serde_json::Value = serde_json::from_str(read_back).expect("JSON");
    assert_eq!(read_back["lag_ms"], json!(null));
    assert!(read_back["unmeasured"].as_str().expect("why").contains("us-east-1"), "{read_back}");
}

#[tokio::test]
async fn a_request_that_was_lost_once_is_no_dead_region() {
    let harness = Harness::start(|_| {}).await;
    let measured = |observation: &ResourceObservation| matches!(observation, ResourceObservation::Satisfied { read_back } if !read_back.contains("unmeasured"));
    harness.observe_until(&gate(Duration::from_secs(60)), measured).await;
    let fault = harness.fault(json!({ "service": "cloudwatch", "kind": "timeout-not-applied" }));
    let observation = harness.observe(&gate(Duration::from_secs(60))).await;
    assert!(measured(&observation), "{observation:?}");
    assert_eq!(harness.fired(fault), 1);
}

#[tokio::test]
async fn a_throttled_or_forbidden_read_does_not_open_the_gate() {
    let harness = Harness::start(|_| {}).await;
    let throttle = harness.fault(json!({ "service": "cloudwatch", "kind": "throttle" }));
    let observation = harness.observe(&gate(Duration::from_secs(60))).await;
    assert!(matches!(observation, ResourceObservation::Unreadable { .. }), "{observation:?}");
    let denied = harness.fault(json!({
        "service": "cloudwatch", "kind": "error", "code": "AccessDenied", "status": 403
    }));
    let observation = harness.observe(&gate(Duration::from_secs(60))).await;
    assert!(matches!(observation, ResourceObservation::Denied { .. }), "{observation:?}");
    assert_eq!((harness.fired(throttle), harness.fired(denied)), (1, 1));
}

#[tokio::test]
async fn a_strongly_consistent_table_is_never_behind_and_is_not_taken_for_an_idle_one() {
    let harness = Harness::start(|file| file.dynamodb[0].strong = true).await;
    let resource = ResourceSpec::DynamodbGlobalTable(global(TABLE));
    let replica = Replica { resource, region: region("us-east-1"), active: region("us-west-2") };
    let lag = harness.providers.lag(&replica, Duration::from_secs(5)).await;
    assert!(matches!(lag, Ok(Some(Lag::Published(Duration::ZERO, _)))), "{lag:?}");
    harness.double.double.world(|world| world.set_region("us-east-1", RegionState::Down));
    let (observation, _) = harness.execute(&gate(Duration::ZERO)).await;
    assert_eq!((&observation["lag_ms"], &observation["unmeasured"]), (&json!(0), &json!(null)));
    assert!(observation["note"].as_str().is_some_and(|note| note.contains("strongly consistent")), "{observation}");
}
