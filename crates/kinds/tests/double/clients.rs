//! Remaining clients of a load balancer, according to CloudWatch in its region.

use std::collections::BTreeSet;

use mesh_core::plan::Action;
use mesh_core::plan::job::ResourceObservation;
use mesh_double::cloudwatch::{Datum, MetricKey};

use super::harness::{Harness, job, region};

const MINUTE_MS: u64 = 60_000;

/// Its requests in each of the last ten minutes.
fn publish(harness: &Harness, balancer: &str, requests: f64) {
    let key = MetricKey {
        region: "us-east-1".to_owned(),
        namespace: "AWS/ApplicationELB".to_owned(),
        name: "RequestCount".to_owned(),
        dimensions: vec![("LoadBalancer".to_owned(), balancer.to_owned())],
    };
    harness.double.double.world(|world| {
        for minute in 0..10 {
            let datum = Datum::single(world.now_ms - minute * MINUTE_MS, requests);
            world.cloudwatch.record(key.clone(), "Count", datum).expect("it is kept");
        }
    });
}

#[tokio::test]
async fn requests_to_the_old_load_balancer_are_counted_and_those_to_others_are_not() {
    let harness = Harness::start(|_| {}).await;
    let balancers = BTreeSet::from(["shop-alb-1234567890.us-east-1.elb.amazonaws.com".to_owned()]);
    let action = Action::AwaitClientDrain { from: region("us-east-1"), balancers, percent: 99 };
    let watching = job("client-drain-api", "7.1", action);
    publish(&harness, "app/wiki-alb/50dc6c495c0c9188", 900.0);
    assert!(matches!(harness.observe(&watching).await, ResourceObservation::Satisfied { .. }), "nobody is at this one");
    publish(&harness, "app/shop-alb/50dc6c495c0c9189", 40.0);
    let ResourceObservation::Pending { note } = harness.observe(&watching).await else { panic!("clients are there") };
    assert!(note.starts_with("40 requests a minute still at us-east-1, of 40 before."), "{note}");
}
