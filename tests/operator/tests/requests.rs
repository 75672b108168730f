//! The rules for a requested run that no sequence checks.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::controller::request;
use mesh_core::health::Evidence;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Plan, PredictedLoss};
use mesh_core::planner;
use mesh_core::state::{ClusterState, Command};
use mesh_operator::setup::{ORDERS, Setup, region_id, service_id};

#[test]
fn without_a_measurement_the_loss_in_a_plan_is_valid_for_two_minutes() {
    let (mut cluster, manifest) = (ClusterState::default(), Box::new(Setup::default().manifest(ORDERS)));
    let apply = Command::ApplyManifest { manifest, source: String::new(), by: "ann".to_owned(), expected_version: 0 };
    cluster.apply(Timestamp::default(), &apply);
    let service = &cluster.services[&service_id(ORDERS)];
    let plan = planner::plan_failover(service, &region_id(1), &planner::LossEvidence::default()).unwrap();
    let measure = |loss: &PredictedLoss, second: u64| {
        let now = Timestamp::from_millis(second * 1000);
        let unmeasured = Evidence::new(now, now, BTreeMap::new(), Vec::new());
        request::measure(&cluster, &Plan { loss: loss.clone(), ..plan.clone() }, &unmeasured).0.unwrap()
    };
    let stated = PredictedLoss::Lag {
        lag: Duration::from_secs(3),
        age: Duration::from_secs(1),
        observer: "usw2-a".to_owned(),
        signal: String::new(),
        measured_at: Timestamp::from_millis(1_000_000),
    };
    let at = |second: u64| measure(&stated, second);
    assert_eq!((at(1_001), at(1_121)), (stated.clone(), stated.clone()));
    assert_eq!((at(1_122), at(1_000)), (PredictedLoss::Unknown, PredictedLoss::Unknown));
    assert_eq!(measure(&PredictedLoss::Nothing, 1), PredictedLoss::Unknown);
}
