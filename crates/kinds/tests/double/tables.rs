use std::time::Duration;

use mesh_core::kinds::dynamodb::{DynamodbGlobalTable, Step};
use mesh_core::kinds::{ResourceSpec, ResourceStep, StepParams};
use mesh_core::plan::Action;
use mesh_core::plan::job::{Job, Observation};
use mesh_double::world::RegionState;
use mesh_provider_api::{Lag, Probes, Replica};
use serde_json::json;

use super::rig::{Rig, job, params, region};

const TABLE: &str = "maip-prod-merchant-analytics";

fn global(table: &str) -> DynamodbGlobalTable {
    DynamodbGlobalTable { table: table.to_owned(), regions: ["us-east-1", "us-west-2"].map(region).into() }
}

fn look(table: &str) -> Job {
    let act = ResourceStep::DynamodbGlobalTable(params(global(table), Step::Check, None));
    job("dynamodb-check-analytics", "7.9", Action::Resource(act))
}

fn gate(lag_max: Duration) -> Job {
    let act = ResourceStep::DynamodbGlobalTable(StepParams { lag_max, ..params(global(TABLE), Step::AwaitLag, None) });
    job("dynamodb-await-lag-analytics", "7.10", Action::Resource(act))
}

#[tokio::test]
async fn a_replica_beside_the_region_that_is_left_serves() {
    let rig = Rig::start(|_| {}).await;
    let (seen, _) = rig.carry_out(&look(TABLE)).await;
    assert_eq!(seen, json!({ "status": "ACTIVE", "replicas": { "us-east-1": "ACTIVE", "us-west-2": "ACTIVE" } }));
    let seen = rig.observe(&look("gone")).await;
    assert!(
        matches!(&seen, Observation::Blocked { reason } if reason.to_string().contains("ResourceNotFound")),
        "{seen:?}"
    );
}

#[tokio::test]
async fn the_gate_opens_at_the_allowed_lag_and_tells_the_numbers_until_then() {
    let rig = Rig::start(|_| {}).await;
    let measured =
        |seen: &Observation| matches!(seen, Observation::Satisfied { read_back } if !read_back.contains("unmeasured"));
    rig.until(&gate(Duration::from_secs(60)), measured).await;
    let above = rig.until(&gate(Duration::ZERO), |seen| matches!(seen, Observation::Pending { .. })).await;
    assert!(matches!(&above, Observation::Pending { note } if note.contains("0 ms may be lost")), "{above:?}");
}

#[tokio::test]
async fn a_dead_region_has_no_lag_to_wait_for() {
    let rig = Rig::start(|_| {}).await;
    rig.double.double.world(|world| world.set_region("us-east-1", RegionState::Down));
    let seen = rig.observe(&gate(Duration::ZERO)).await;
    let Observation::Satisfied { read_back } = &seen else { panic!("nothing is waited for: {seen:?}") };
    let read_back: serde_json::Value = serde_json::from_str(read_back).expect("JSON");
    assert_eq!(read_back["lag_ms"], json!(null));
    assert!(read_back["unmeasured"].as_str().expect("why").contains("us-east-1"), "{read_back}");
}

#[tokio::test]
async fn a_request_that_was_lost_once_is_no_dead_region() {
    let rig = Rig::start(|_| {}).await;
    let measured =
        |seen: &Observation| matches!(seen, Observation::Satisfied { read_back } if !read_back.contains("unmeasured"));
    rig.until(&gate(Duration::from_secs(60)), measured).await;
    let fault = rig.fault(json!({ "service": "cloudwatch", "kind": "timeout-not-applied" }));
    let seen = rig.observe(&gate(Duration::from_secs(60))).await;
    assert!(measured(&seen), "{seen:?}");
    assert_eq!(rig.fired(fault), 1);
}

#[tokio::test]
async fn a_throttled_or_forbidden_look_does_not_open_the_gate() {
    let rig = Rig::start(|_| {}).await;
    let throttle = rig.fault(json!({ "service": "cloudwatch", "kind": "throttle" }));
    let seen = rig.observe(&gate(Duration::from_secs(60))).await;
    assert!(matches!(seen, Observation::Unreadable { .. }), "{seen:?}");
    let denied = rig.fault(json!({
        "service": "cloudwatch", "kind": "error", "code": "AccessDenied", "status": 403
    }));
    let seen = rig.observe(&gate(Duration::from_secs(60))).await;
    assert!(matches!(seen, Observation::Denied { .. }), "{seen:?}");
    assert_eq!((rig.fired(throttle), rig.fired(denied)), (1, 1));
}

#[tokio::test]
async fn a_strongly_consistent_table_is_never_behind_and_is_not_taken_for_an_idle_one() {
    let rig = Rig::start(|file| file.dynamodb[0].strong = true).await;
    let resource = ResourceSpec::DynamodbGlobalTable(global(TABLE));
    let replica = Replica { resource, region: region("us-east-1"), active: region("us-west-2") };
    let lag = rig.providers.lag(&replica, Duration::from_secs(5)).await;
    assert!(matches!(lag, Ok(Some(Lag::Published(Duration::ZERO, _)))), "{lag:?}");
    rig.double.double.world(|world| world.set_region("us-east-1", RegionState::Down));
    let (seen, _) = rig.carry_out(&gate(Duration::ZERO)).await;
    assert_eq!((&seen["lag_ms"], &seen["unmeasured"]), (&json!(0), &json!(null)));
    assert!(seen["note"].as_str().is_some_and(|note| note.contains("strongly consistent")), "{seen}");
}
