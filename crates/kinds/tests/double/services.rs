use mesh_core::kinds::ResourceStep;
use mesh_core::kinds::ecs::{Ecs, EcsService, EcsStep};
use mesh_core::kinds::msk::{self, Msk};
use mesh_core::plan::Action;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use serde_json::{Value, json};

use super::harness::{Harness, job, params, region, undo};

const CLUSTER: &str = "shop-prod-dr-ecs";
const SERVICE: &str = "shop-reports";

fn action(step: EcsStep, cluster: &str, service: &str, tasks: u32) -> Action {
    let service = EcsService { cluster: cluster.to_owned(), service: service.to_owned(), tasks };
    let resource = Ecs { services: [(region("us-west-2"), service)].into() };
    Action::Resource(ResourceStep::Ecs(params(resource, step, Some("ecs-check-reports"))))
}

fn preflight() -> Job {
    job("ecs-check-reports", "7.3", action(EcsStep::Check, CLUSTER, SERVICE, 4))
}

fn scale(tasks: u32) -> Job {
    job("ecs-scale-reports", "7.8", action(EcsStep::Scale, CLUSTER, SERVICE, tasks))
}

fn restore(preflight_output: &Value, scaled: &Value) -> Job {
    let action = action(EcsStep::Restore, CLUSTER, SERVICE, 4);
    undo(&scale(4), action, &[("ecs-check-reports", preflight_output), ("ecs-scale-reports", scaled)])
}

#[tokio::test]
async fn a_service_is_scaled_once_until_it_is_steady_and_restored_to_its_baseline() {
    let harness = Harness::start(|_| {}).await;
    let (preflight_output, _) = harness.execute(&preflight()).await;
    assert_eq!(preflight_output, json!({ "desired": 0, "running": 0, "status": "ACTIVE" }));
    let (scaled, calls) = harness.execute(&scale(4)).await;
    assert_eq!(scaled, json!({ "desired": 4, "running": 4, "status": "ACTIVE" }));
    assert!(matches!(calls.as_slice(), [CallResult::Accepted { .. }]), "{calls:?}");
    let (_, calls) = harness.execute(&scale(2)).await;
    assert!(calls.is_empty(), "nothing is lowered");
    let (restored, calls) = harness.execute(&restore(&preflight_output, &scaled)).await;
    assert_eq!((restored["desired"].as_u64(), calls.len()), (Some(0), 1));
}

#[tokio::test]
async fn a_call_with_a_lost_reply_is_verified_before_it_is_repeated() {
    let harness = Harness::start(|_| {}).await;
    let fault = harness.fault(json!({ "service": "ecs", "operation": "UpdateService", "kind": "timeout-applied" }));
    let (_, calls) = harness.execute(&scale(4)).await;
    assert!(matches!(calls.as_slice(), [CallResult::Unknown { .. }]), "{calls:?}");
    assert_eq!((harness.fired(fault), harness.applied("UpdateService").len()), (1, 1));
}

#[tokio::test]
async fn a_throttled_call_is_certainly_not_applied() {
    let harness = Harness::start(|_| {}).await;
    let fault = harness.fault(json!({ "service": "ecs", "operation": "UpdateService", "kind": "throttle" }));
    let (_, calls) = harness.execute(&scale(4)).await;
    assert!(matches!(calls.as_slice(), [CallResult::NotApplied { .. }, CallResult::Accepted { .. }]), "{calls:?}");
    assert_eq!(harness.fired(fault), 1);
}

#[tokio::test]
async fn a_missing_resource_blocks() {
    let harness = Harness::start(|_| {}).await;
    for (cluster, service, fragment) in [(CLUSTER, "gone", "MISSING"), ("gone", SERVICE, "ClusterNotFoundException")] {
        let mut missing = preflight();
        missing.action = action(EcsStep::Check, cluster, service, 4);
        let observation = harness.observe(&missing).await;
        assert!(
            matches!(&observation, ResourceObservation::Blocked { reason } if reason.to_string().contains(fragment)),
            "{observation:?}"
        );
    }
}

#[tokio::test]
async fn a_count_that_someone_set_since_is_not_undone() {
    let harness = Harness::start(|_| {}).await;
    let (preflight_output, _) = harness.execute(&preflight()).await;
    let (scaled, _) = harness.execute(&scale(4)).await;
    harness.execute(&scale(6)).await;
    let observation = harness.observe(&restore(&preflight_output, &scaled)).await;
    assert!(
        matches!(&observation, ResourceObservation::Blocked { reason } if reason.to_string().contains("desired count is 6,")),
        "{observation:?}"
    );
}

#[tokio::test]
async fn a_broker_cluster_is_found_by_its_whole_name() {
    let harness = Harness::start(|_| {}).await;
    let check = |cluster: &str| {
        let resource = Msk { clusters: [(region("us-west-2"), cluster.to_owned())].into() };
        job("msk-check-events", "7.4", Action::Resource(ResourceStep::Msk(params(resource, msk::MskStep::Check, None))))
    };
    let (observation, _) = harness.execute(&check("shop-prod-dr-kafka")).await;
    assert_eq!(observation["state"], "ACTIVE");
    assert!(observation["arn"].as_str().expect("an ARN").contains(":cluster/shop-prod-dr-kafka/"), "{observation}");
    let observation = harness.observe(&check("shop-prod-dr")).await;
    assert!(
        matches!(&observation, ResourceObservation::Blocked { reason } if reason.to_string().contains("no cluster")),
        "{observation:?}"
    );
}
