use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::kinds::eks::{EksCluster, EksStep, NodeScaling};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_double::WorldFile;
use mesh_provider_api::Provider;
use mesh_provider_api::permit::while_permitted;
use serde_json::{Value, json};

use super::harness::{CLUSTER, Harness, cluster, eks_action, job, providers, undo};

/// Room for all pods, from the start.
fn with_spare_capacity(file: &mut WorldFile) {
    file.settings.pods_per_node = 100;
}

const PREFLIGHT_STEP: &str = "kubernetes-check-platform";

fn preflight() -> Job {
    job(PREFLIGHT_STEP, "7.2", eks_action(cluster(), EksStep::CheckPods, None))
}

fn scale_with(token: &str, replicas: u32, named: &[(&str, u32)]) -> Job {
    let deployments: BTreeMap<_, _> = named.iter().map(|(name, replicas)| ((*name).to_owned(), *replicas)).collect();
    let action =
        eks_action(EksCluster { replicas, deployments, ..cluster() }, EksStep::ScalePods, Some(PREFLIGHT_STEP));
    job("kubernetes-scale-platform", token, action)
}

fn scale(replicas: u32) -> Job {
    scale_with("7.6", replicas, &[])
}

fn restore(preflight_output: &Value) -> Job {
    undo(
        &scale(4),
        eks_action(cluster(), EksStep::RestorePods, Some(PREFLIGHT_STEP)),
        &[(PREFLIGHT_STEP, preflight_output)],
    )
}

#[tokio::test]
async fn every_deployment_is_scaled_in_one_call_and_restored_to_its_baseline() {
    let harness = Harness::start(with_spare_capacity).await;
    let (preflight_output, _) = harness.execute(&preflight()).await;
    assert_eq!(preflight_output, json!({ "deployments": { "api": 1, "gateway": 1, "worker": 1 } }));
    let (scaled, calls) = harness.execute(&scale(4)).await;
    assert!(matches!(calls.as_slice(), [CallResult::Accepted { .. }]), "{calls:?}");
    for name in ["api", "gateway", "worker"] {
        assert_eq!(scaled["deployments"][name], json!({ "replicas": 4, "ready": 4 }));
    }
    let patches = harness.applied("PatchDeployment");
    assert_eq!(patches.len(), 3);
    for patch in &patches {
        let patch = &patch["parameters"];
        assert_eq!(patch["metadata"]["annotations"]["failover-mesh/token"], "7.6");
        assert!(patch["metadata"]["resourceVersion"].is_string(), "{patch}");
    }
    let (_, calls) = harness.execute(&scale(4)).await;
    assert!(calls.is_empty(), "it is already in the desired state");
    let (restored, calls) = harness.execute(&restore(&preflight_output)).await;
    assert_eq!((restored, calls.len()), (preflight_output, 1));
}

#[tokio::test]
async fn a_deployment_on_a_later_page_of_the_list_is_scaled() {
    let harness = Harness::start(|file| {
        with_spare_capacity(file);
        for deployments in file.eks.iter_mut().flat_map(|cluster| cluster.namespaces.values_mut()) {
            // In the order of names, `worker` is then on the second page.
            deployments.extend((0..110).map(|n| (format!("idle-{n}"), 0)));
        }
    })
    .await;
    let (scaled, _) = harness.execute(&scale_with("7.6", 9, &[("worker", 3)])).await;
    assert_eq!(scaled["deployments"]["worker"]["replicas"], 3);
}

#[tokio::test]
async fn only_listed_deployments_are_scaled_and_none_is_scaled_down() {
    let harness = Harness::start(with_spare_capacity).await;
    harness.execute(&scale_with("7.6", 9, &[("api", 3), ("worker", 5)])).await;
    let (scaled, _) = harness.execute(&scale_with("7.7", 9, &[("api", 4), ("worker", 2)])).await;
    assert_eq!(scaled["deployments"]["api"]["replicas"], 4);
    assert_eq!(scaled["deployments"]["worker"]["replicas"], 5);
    let (preflight_output, _) = harness.execute(&preflight()).await;
    assert_eq!(preflight_output["deployments"]["gateway"], 1);
}

#[tokio::test]
async fn unschedulable_pods_are_pending_with_the_schedulers_message_until_there_are_nodes() {
    let harness = Harness::start(|_| {}).await;
    let before = harness.call_params(&scale(4)).await;
    assert!(matches!(harness.providers.call(&scale(4), &before).await, CallResult::Accepted { .. }));
    let reports_capacity = |observation: &ResourceObservation| {
        matches!(observation, ResourceObservation::Pending { note }
            if note.contains("not scheduled") && note.contains("capacity") && note.contains("nodes are available"))
    };
    harness.observe_until(&scale(4), reports_capacity).await;
    let nodes = Some(NodeScaling { min: 4, max: 20, desired: 4 });
    let nodes = eks_action(EksCluster { nodes, ..cluster() }, EksStep::ScaleNodes, None);
    harness.execute(&job("eks-scale-nodegroup-platform", "7.5", nodes)).await;
    let (_, calls) = harness.execute(&scale(4)).await;
    assert!(calls.is_empty(), "the pods were asked for already");
}

#[tokio::test]
async fn a_call_with_a_lost_reply_is_verified_before_it_is_repeated() {
    let harness = Harness::start(with_spare_capacity).await;
    let fault = harness.fault(json!({
        "service": "kubernetes", "operation": "PatchDeployment", "kind": "timeout-applied", "count": 3
    }));
    let (_, calls) = harness.execute(&scale(4)).await;
    assert!(matches!(calls.as_slice(), [CallResult::Unknown { .. }]), "{calls:?}");
    assert_eq!((harness.fired(fault), harness.applied("PatchDeployment").len()), (3, 3));
}

#[tokio::test]
async fn a_deployment_that_changed_since_it_was_observed_is_a_conflict_and_not_applied() {
    let harness = Harness::start(with_spare_capacity).await;
    let before = harness.call_params(&scale(4)).await;
    harness.execute(&scale(2)).await;
    let result = harness.providers.call(&scale(4), &before).await;
    let CallResult::NotApplied { reason } = &result else { panic!("{result:?}") };
    assert!(reason.contains("409"), "{reason}");
    let (scaled, _) = harness.execute(&scale(4)).await;
    assert_eq!(scaled["deployments"]["api"]["replicas"], 4, "the next observation decides anew");
}

#[tokio::test]
async fn a_throttled_patch_makes_the_outcome_unknown_only_when_others_were_applied() {
    let harness = Harness::start(with_spare_capacity).await;
    let fault = |count: u64| {
        harness.fault(
            json!({ "service": "kubernetes", "operation": "PatchDeployment", "kind": "throttle", "count": count }),
        )
    };
    let all = fault(3);
    let before = harness.call_params(&scale(4)).await;
    let result = harness.providers.call(&scale(4), &before).await;
    assert!(matches!(result, CallResult::NotApplied { .. }), "{result:?}");
    let one = fault(1);
    let result = harness.providers.call(&scale(4), &before).await;
    assert!(matches!(result, CallResult::Unknown { .. }), "{result:?}");
    assert_eq!((harness.fired(all), harness.fired(one)), (3, 1));
    let (_, calls) = harness.execute(&scale(4)).await;
    assert!(matches!(calls.as_slice(), [CallResult::Accepted { .. }]), "the rest: {calls:?}");
    assert_eq!(harness.applied("PatchDeployment").len(), 3, "each once");
}

#[tokio::test]
async fn a_late_patch_of_an_older_run_does_not_pass_a_newer_one() {
    let harness = Harness::start(with_spare_capacity).await;
    let late = harness.fault(json!({
        "service": "kubernetes", "operation": "PatchDeployment", "kind": "late", "delay_ms": 400, "count": 3
    }));
    let older = scale(6);
    let before = harness.call_params(&older).await;
    let result = harness.providers.call(&older, &before).await;
    assert!(matches!(result, CallResult::Unknown { .. }), "{result:?}");
    assert_eq!(harness.fired(late), 3);
    let newer = scale_with("8.1", 2, &[]);
    harness.execute(&newer).await;
    tokio::time::sleep(Duration::from_millis(600)).await;
    let (preflight_output, _) = harness.execute(&preflight()).await;
    assert_eq!(preflight_output["deployments"], json!({ "api": 2, "gateway": 2, "worker": 2 }));
    let observation = harness.observe(&older).await;
    assert!(
        matches!(&observation, ResourceObservation::Superseded { current } if current.contains("8.1")),
        "{observation:?}"
    );
}

#[tokio::test]
async fn replicas_that_someone_set_since_are_not_undone() {
    let harness = Harness::start(with_spare_capacity).await;
    let (preflight_output, _) = harness.execute(&preflight()).await;
    harness.execute(&scale(4)).await;
    let mut newer = scale_with("9.1", 6, &[("api", 6)]);
    newer.run = mesh_core::model::ids::RunId::new("shop-g9").expect("a name");
    harness.execute(&newer).await;
    let observation = harness.observe(&restore(&preflight_output)).await;
    assert!(
        matches!(&observation, ResourceObservation::Superseded { current } if current.contains("9.1")),
        "{observation:?}"
    );
}

#[tokio::test]
async fn a_missing_resource_blocks() {
    let harness = Harness::start(with_spare_capacity).await;
    let observation = harness.observe(&scale_with("7.6", 4, &[("gone", 1)])).await;
    assert!(
        matches!(&observation, ResourceObservation::Blocked { reason } if reason.to_string().contains("no deployment gone")),
        "{observation:?}"
    );
    let mut empty_namespace = preflight();
    empty_namespace.action =
        eks_action(EksCluster { namespace: "empty".to_owned(), ..cluster() }, EksStep::CheckPods, None);
    let observation = harness.observe(&empty_namespace).await;
    assert!(
        matches!(&observation, ResourceObservation::Blocked { reason } if reason.to_string().contains("no deployments")),
        "{observation:?}"
    );
}

#[tokio::test]
async fn a_missing_permission_is_reported() {
    let harness = Harness::start(|file| {
        let cluster = file.eks.iter_mut().find(|entry| entry.cluster == CLUSTER).expect("it is in the world");
        let access = serde_json::from_value(json!({ "usw2-a": "view" })).expect("access entries");
        cluster.access = Some(access);
    })
    .await;
    let before = harness.call_params(&scale(4)).await;
    let result = harness.providers.call(&scale(4), &before).await;
    assert!(matches!(&result, CallResult::Rejected { reason } if reason.contains("403")), "{result:?}");
    let unauthorized = providers(&harness.double, ("AKIAMESHUSW2B", "secret-of-usw2-b")).await;
    let observation = unauthorized.observe(&preflight(), None).await;
    assert!(
        matches!(&observation, ResourceObservation::Denied { reason } if reason.to_string().contains("access entry")),
        "{observation:?}"
    );
}

#[tokio::test]
async fn nothing_is_patched_once_permission_has_ended() {
    let harness = Harness::start(with_spare_capacity).await;
    let before = harness.call_params(&scale(4)).await;
    let result = while_permitted(Arc::new(|| false), harness.providers.call(&scale(4), &before)).await;
    let CallResult::NotApplied { reason } = &result else { panic!("{result:?}") };
    assert!(reason.contains("permission ended"), "{reason}");
    assert!(harness.applied("PatchDeployment").is_empty());
}

#[tokio::test]
async fn stateful_sets_that_cannot_be_listed_stop_no_failover() {
    let harness = Harness::start(with_spare_capacity).await;
    let fault = harness.fault(json!({
        "service": "kubernetes", "operation": "ListStatefulSets", "kind": "throttle", "count": 0
    }));
    let observation = harness.observe(&preflight()).await;
    let ResourceObservation::Satisfied { read_back } = &observation else { panic!("{observation:?}") };
    assert!(read_back.contains("statefulsets could not be read"), "{read_back}");
    assert!(harness.fired(fault) > 0);
}

#[tokio::test]
async fn a_dead_api_server_is_unreadable_and_a_call_to_it_is_unknown() {
    let harness = Harness::start(with_spare_capacity).await;
    let before = harness.call_params(&scale(4)).await;
    let fault = harness.fault(json!({ "service": "kubernetes", "kind": "timeout-not-applied", "count": 0 }));
    assert!(matches!(harness.observe(&scale(4)).await, ResourceObservation::Unreadable { .. }));
    assert!(matches!(harness.providers.call(&scale(4), &before).await, CallResult::Unknown { .. }));
    assert!(harness.fired(fault) > 0);
}
