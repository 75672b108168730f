use mesh_core::kinds::eks::{EksCluster, EksStep, NodeScaling};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_provider_api::Provider;
use serde_json::{Value, json};

use super::harness::{CLUSTER, Harness, NODE_GROUP, cluster, eks_action, job, undo};

const PREFLIGHT_STEP: &str = "eks-check-nodegroup-platform";

fn preflight() -> Job {
    job(PREFLIGHT_STEP, "7.1", eks_action(cluster(), EksStep::CheckNodes, None))
}

fn scale(min: u32, max: u32, desired: u32) -> Job {
    let cluster = EksCluster { nodes: Some(NodeScaling { min, max, desired }), ..cluster() };
    job("eks-scale-nodegroup-platform", "7.5", eks_action(cluster, EksStep::ScaleNodes, Some(PREFLIGHT_STEP)))
}

fn restore(preflight_output: &Value, scaled: Option<&Value>) -> Job {
    let action = eks_action(cluster(), EksStep::RestoreNodes, Some(PREFLIGHT_STEP));
    let mut evidence = vec![(PREFLIGHT_STEP, preflight_output)];
    evidence.extend(scaled.map(|scaled| ("eks-scale-nodegroup-platform", scaled)));
    undo(&scale(4, 20, 8), action, &evidence)
}

#[tokio::test]
async fn a_node_group_is_scaled_once_and_restored_to_its_baseline() {
    let harness = Harness::start(|_| {}).await;
    let (preflight_output, _) = harness.execute(&preflight()).await;
    assert_eq!(preflight_output, json!({ "min": 1, "max": 20, "desired": 1, "status": "ACTIVE" }));
    let (scaled, calls) = harness.execute(&scale(4, 12, 8)).await;
    assert_eq!(scaled, json!({ "min": 4, "max": 20, "desired": 8, "status": "ACTIVE" }), "the greatest is not lowered");
    assert!(matches!(calls.as_slice(), [CallResult::Accepted { .. }]), "{calls:?}");
    let (again, calls) = harness.execute(&scale(4, 12, 8)).await;
    assert_eq!((again, calls.len()), (scaled.clone(), 0), "it is already in the desired state");
    let (restored, calls) = harness.execute(&restore(&preflight_output, Some(&scaled))).await;
    assert_eq!((restored, calls.len()), (preflight_output, 1));
}

#[tokio::test]
async fn a_call_with_a_lost_reply_is_verified_before_it_is_repeated() {
    let harness = Harness::start(|_| {}).await;
    let fault =
        harness.fault(json!({ "service": "eks", "operation": "UpdateNodegroupConfig", "kind": "timeout-applied" }));
    let (_, calls) = harness.execute(&scale(4, 20, 8)).await;
    assert!(matches!(calls.as_slice(), [CallResult::Unknown { .. }]), "{calls:?}");
    assert_eq!(harness.fired(fault), 1);
    assert_eq!(harness.applied("UpdateNodegroupConfig").len(), 1);
}

#[tokio::test]
async fn a_repeated_call_is_the_same_call_to_eks() {
    let harness = Harness::start(|_| {}).await;
    let before = harness.call_params(&scale(4, 20, 8)).await;
    let first = harness.providers.call(&scale(4, 20, 8), &before).await;
    let second = harness.providers.call(&scale(4, 20, 8), &before).await;
    assert!(matches!(first, CallResult::Accepted { .. }), "{first:?}");
    assert_eq!(first, second, "one update");
}

#[tokio::test]
async fn throttled_and_busy_are_certainly_not_applied() {
    let harness = Harness::start(|_| {}).await;
    let fault = harness.fault(json!({ "service": "eks", "operation": "UpdateNodegroupConfig", "kind": "throttle" }));
    let before = harness.call_params(&scale(4, 20, 8)).await;
    let throttled = harness.providers.call(&scale(4, 20, 8), &before).await;
    assert!(matches!(throttled, CallResult::NotApplied { .. }), "{throttled:?}");
    assert_eq!(harness.fired(fault), 1);
    assert!(matches!(harness.providers.call(&scale(4, 20, 8), &before).await, CallResult::Accepted { .. }));
    let other = r#"{"min":1,"max":20,"desired":1,"to":{"min":5,"max":20,"desired":9}}"#;
    let busy = harness.providers.call(&scale(5, 20, 9), other).await;
    let CallResult::NotApplied { reason } = busy else { panic!("it is updating: {busy:?}") };
    assert!(reason.contains("ResourceInUseException"), "{reason}");
}

#[tokio::test]
async fn insufficient_capacity_is_reported_and_stays_pending() {
    let harness = Harness::start(|_| {}).await;
    let url = format!("{}/_double/eks/us-west-2/{CLUSTER}/{NODE_GROUP}", harness.double.addresses.aws);
    let response = reqwest::Client::new().post(url).json(&json!({ "machines_max": 2 })).send().await;
    assert!(response.expect("an answer").status().is_success());
    let before = harness.call_params(&scale(4, 20, 8)).await;
    assert!(matches!(harness.providers.call(&scale(4, 20, 8), &before).await, CallResult::Accepted { .. }));
    let lacks_capacity = |observation: &ResourceObservation| matches!(observation, ResourceObservation::Pending { note } if note.contains("InsufficientInstanceCapacity"));
    harness.observe_until(&scale(4, 20, 8), lacks_capacity).await;
}

#[tokio::test]
async fn a_missing_resource_blocks() {
    let harness = Harness::start(|_| {}).await;
    let mut missing = preflight();
    missing.action =
        eks_action(EksCluster { node_group: Some("gone".to_owned()), ..cluster() }, EksStep::CheckNodes, None);
    let ResourceObservation::Blocked { reason } = harness.observe(&missing).await else { panic!("there is none") };
    assert!(
        reason.to_string().contains("ResourceNotFoundException") && reason.to_string().contains("manifest"),
        "{reason}"
    );
}

#[tokio::test]
async fn sizes_that_someone_set_since_are_not_undone() {
    let harness = Harness::start(|_| {}).await;
    let (preflight_output, _) = harness.execute(&preflight()).await;
    let (scaled, _) = harness.execute(&scale(4, 20, 8)).await;
    harness.execute(&scale(6, 25, 9)).await;
    let ResourceObservation::Blocked { reason } = harness.observe(&restore(&preflight_output, Some(&scaled))).await
    else {
        panic!("it is another's");
    };
    assert!(
        reason.to_string().contains("min 6, max 25, desired 9")
            && reason.to_string().contains("min 4, max 20, desired 8"),
        "{reason}"
    );
}
