use mesh_core::kinds::ResourceStep;
use mesh_core::kinds::ecs::{Ecs, EcsService, Step};
use mesh_core::kinds::msk::{self, Msk};
use mesh_core::plan::Action;
use mesh_core::plan::job::{CallResult, Job, Observation};
use serde_json::{Value, json};

use super::rig::{Rig, job, params, region, undo};

const CLUSTER: &str = "maip-prod-dr-ecs";
const SERVICE: &str = "maip-reports";

fn action(step: Step, cluster: &str, service: &str, tasks: u32) -> Action {
    let service = EcsService { cluster: cluster.to_owned(), service: service.to_owned(), tasks };
    let resource = Ecs { services: [(region("us-west-2"), service)].into() };
    Action::Resource(ResourceStep::Ecs(params(resource, step, Some("ecs-check-reports"))))
}

fn look() -> Job {
    job("ecs-check-reports", "7.3", action(Step::Check, CLUSTER, SERVICE, 4))
}

fn scale(tasks: u32) -> Job {
    job("ecs-scale-reports", "7.8", action(Step::Scale, CLUSTER, SERVICE, tasks))
}

fn restore(looked: &Value, left: &Value) -> Job {
    let action = action(Step::Restore, CLUSTER, SERVICE, 4);
    undo(&scale(4), action, &[("ecs-check-reports", looked), ("ecs-scale-reports", left)])
}

#[tokio::test]
async fn a_service_is_scaled_once_until_it_is_steady_and_restored_to_what_was_looked_at() {
    let rig = Rig::start(|_| {}).await;
    let (looked, _) = rig.carry_out(&look()).await;
    assert_eq!(looked, json!({ "desired": 0, "running": 0, "status": "ACTIVE" }));
    let (scaled, sent) = rig.carry_out(&scale(4)).await;
    assert_eq!(scaled, json!({ "desired": 4, "running": 4, "status": "ACTIVE" }));
    assert!(matches!(sent.as_slice(), [CallResult::Accepted { .. }]), "{sent:?}");
    let (_, sent) = rig.carry_out(&scale(2)).await;
    assert!(sent.is_empty(), "nothing is lowered");
    let (restored, sent) = rig.carry_out(&restore(&looked, &scaled)).await;
    assert_eq!((restored["desired"].as_u64(), sent.len()), (Some(0), 1));
}

#[tokio::test]
async fn a_lost_reply_is_looked_up_before_it_is_repeated() {
    let rig = Rig::start(|_| {}).await;
    let fault = rig.fault(json!({ "service": "ecs", "operation": "UpdateService", "kind": "timeout-applied" }));
    let (_, sent) = rig.carry_out(&scale(4)).await;
    assert!(matches!(sent.as_slice(), [CallResult::Unknown { .. }]), "{sent:?}");
    assert_eq!((rig.fired(fault), rig.applied("UpdateService").len()), (1, 1));
}

#[tokio::test]
async fn a_throttled_call_is_certainly_not_applied() {
    let rig = Rig::start(|_| {}).await;
    let fault = rig.fault(json!({ "service": "ecs", "operation": "UpdateService", "kind": "throttle" }));
    let (_, sent) = rig.carry_out(&scale(4)).await;
    assert!(matches!(sent.as_slice(), [CallResult::NotApplied { .. }, CallResult::Accepted { .. }]), "{sent:?}");
    assert_eq!(rig.fired(fault), 1);
}

#[tokio::test]
async fn what_is_not_there_blocks() {
    let rig = Rig::start(|_| {}).await;
    for (cluster, service, words) in [(CLUSTER, "gone", "MISSING"), ("gone", SERVICE, "ClusterNotFoundException")] {
        let mut missing = look();
        missing.action = action(Step::Check, cluster, service, 4);
        let seen = rig.observe(&missing).await;
        assert!(matches!(&seen, Observation::Blocked { reason } if reason.to_string().contains(words)), "{seen:?}");
    }
}

#[tokio::test]
async fn a_count_that_someone_set_since_is_not_undone() {
    let rig = Rig::start(|_| {}).await;
    let (looked, _) = rig.carry_out(&look()).await;
    let (scaled, _) = rig.carry_out(&scale(4)).await;
    rig.carry_out(&scale(6)).await;
    let seen = rig.observe(&restore(&looked, &scaled)).await;
    assert!(
        matches!(&seen, Observation::Blocked { reason } if reason.to_string().contains("wants 6 tasks")),
        "{seen:?}"
    );
}

#[tokio::test]
async fn a_broker_cluster_is_found_by_its_whole_name() {
    let rig = Rig::start(|_| {}).await;
    let check = |cluster: &str| {
        let resource = Msk { clusters: [(region("us-west-2"), cluster.to_owned())].into() };
        job("msk-check-events", "7.4", Action::Resource(ResourceStep::Msk(params(resource, msk::Step::Check, None))))
    };
    let (seen, _) = rig.carry_out(&check("maip-prod-dr-kafka")).await;
    assert_eq!(seen["state"], "ACTIVE");
    assert!(seen["arn"].as_str().expect("an ARN").contains(":cluster/maip-prod-dr-kafka/"), "{seen}");
    let seen = rig.observe(&check("maip-prod-dr")).await;
    assert!(matches!(&seen, Observation::Blocked { reason } if reason.to_string().contains("no cluster")), "{seen:?}");
}
