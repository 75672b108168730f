use std::net::Ipv4Addr;

use mesh_double::{Running, WorldFile};
use serde_json::{Value, json};

use super::{Host, REGION};

const KUBECTL: &str = "kubectl -n maip-services";

async fn cluster(pods_per_node: usize) -> (Running, Host) {
    let mut world: WorldFile =
        serde_json::from_str(include_str!("../../../../tests/double/worlds/maip.json")).expect("a world");
    world.settings.pod_ready_ms = 300;
    world.settings.lost_reply_ms = 20;
    world.settings.pods_per_node = pods_per_node;
    let double = Running::start(&world, Ipv4Addr::LOCALHOST.into()).await.expect("the double starts");
    let host = Host::new(&[
        ("AWS_REGION", REGION),
        ("AWS_ENDPOINT_URL", &double.addresses.aws),
        ("AWS_ACCESS_KEY_ID", "AKIAMESHUSW2A"),
        ("AWS_SECRET_ACCESS_KEY", "secret-of-usw2-a"),
        ("EKS_CLUSTER", "maip-prod-dr-eks-cluster"),
    ]);
    (double, host)
}

#[tokio::test(flavor = "multi_thread")]
async fn deployments_are_scaled_and_waited_for() {
    let (_double, host) = cluster(100).await;
    for (command, ends_with) in [
        ("get deploy -o name", "deployment.apps/api\ndeployment.apps/gateway\ndeployment.apps/worker\n"),
        ("get deployments.apps api gateway", "NAME\napi\ngateway\n"),
        ("scale deployment/api --replicas=3", "deployment.apps/api scaled\n"),
        ("rollout status deployment api", "deployment \"api\" successfully rolled out\n"),
        ("get deployment/api -o jsonpath={.status.readyReplicas}", "3"),
        ("scale deployment --all --replicas 4", "deployment.apps/worker scaled\n"),
        ("wait deploy --all --for=jsonpath={.status.readyReplicas}=4 --timeout=2m", "worker condition met\n"),
        ("wait --for=condition=Ready pod -l app=api", " condition met\n"),
        (
            "get deploy -o='jsonpath=is {.items[*].status.conditions[?(@.type==\"Available\")].status}'",
            "is True True True",
        ),
        (
            "get nodes -o 'jsonpath={.items[0].metadata.labels.topology\\.kubernetes\\.io/region}{\"\\n\"}'",
            "us-west-2\n",
        ),
        ("scale deployment worker --replicas=0", "scaled\n"),
        ("wait --for=delete pods -l app=worker --timeout=2m", ""),
    ] {
        let ended = host.own(&format!("{KUBECTL} {command}")).await;
        assert!(ended.code == 0 && ended.stdout.ends_with(ends_with), "{command}: {ended:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_condition_that_is_not_met_or_has_no_object_fails() {
    let (_double, host) = cluster(4).await;
    assert_eq!(host.own(&format!("{KUBECTL} scale deploy/api --replicas=20")).await.code, 0);
    for (command, says) in [
        ("wait deploy/api --for=jsonpath={.status.readyReplicas}=20 --timeout=0", "condition on deployments/api"),
        ("wait deploy/api --for=delete --timeout=0", "timed out"),
        ("rollout status deploy/api --timeout=1ms", "timed out waiting for the condition: Waiting for deployment"),
        ("wait pods -l app=none --for=condition=Ready", "no matching resources found"),
        ("wait deploy/none --for=condition=Available", "not found"),
        ("wait deploy/api --for=delete --context none", "none"),
    ] {
        let ended = host.own(&format!("{KUBECTL} {command}")).await;
        assert!(ended.code == 1 && ended.stderr.contains(says), "{command}: {ended:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_is_repeated_and_a_change_whose_answer_is_lost_is_not() {
    let (running, host) = cluster(100).await;
    for (operation, kind) in [("ListDeployments", "throttle"), ("PatchDeployment", "timeout-applied")] {
        let fault = json!({ "service": "kubernetes", "operation": operation, "kind": kind, "count": 1 });
        let fault = serde_json::from_value(fault).expect("a fault");
        running.double.faults(|faults| faults.add(fault)).expect("it is taken");
    }
    let ended = host.own(&format!("{KUBECTL} scale deployment --all --replicas=2")).await;
    assert!(ended.code == 1 && ended.stderr.contains("may have been carried out"), "{ended:?}");
    let log = running.double.log(|log| serde_json::to_value(log.all()).expect("JSON"));
    let is_patch = |effect: &&Value| effect.get("operation").is_some_and(|operation| operation == "PatchDeployment");
    assert_eq!(log.as_array().expect("a list").iter().filter(is_patch).count(), 1);
}
