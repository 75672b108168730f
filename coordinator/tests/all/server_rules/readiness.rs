//! Readiness: the leader has the standby's agents run preflight checks, and reports the result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use mesh_coordinator::node::Timing;
use mesh_core::auth::AccessRole;
use mesh_core::manifest::AutomaticMode;
use mesh_proto::v1;
use v1::CheckResult;
use v1::from_agent::Message as AgentMessage;
use v1::service_readiness::State;
use v1::to_agent::Message as CoordinatorMessage;

use super::evaluation::{apply_and_enable, web};
use super::harness::{FakeAgent, Harness, WAIT_TIMEOUT};
use crate::fixture::{WEST, failover};

/// The agents of these tests report no probes. That raises an alert of its own after `sustained`.
fn add_service(harness: &Harness) {
    let mut manifest = web(AutomaticMode::Off);
    manifest.policy.sustained = Duration::from_secs(3600);
    apply_and_enable(harness, manifest);
}

/// Answers every check with the current value of `result`.
async fn respond_to_checks(mut agent: FakeAgent, result: Arc<AtomicI32>) {
    while let Ok(Some(message)) = agent.next().await {
        if let CoordinatorMessage::Check(check) = message {
            assert!(check.job.is_some_and(|job| job.region == WEST), "only the standby is looked at");
            let result = result.load(Ordering::SeqCst);
            agent
                .send(AgentMessage::Check(v1::CheckReport { id: check.id, result, detail: "as it is".to_owned() }))
                .await;
        }
    }
}

/// The status of the service without a database, once it meets the condition.
async fn wait_until(
    harness: &Harness,
    description: &str,
    condition: impl Fn(&v1::ServiceStatus) -> bool,
) -> v1::GetStatusResponse {
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    let mut operator = harness.operator(1, AccessRole::Viewer, "vic");
    loop {
        let status = operator.get_status(v1::GetStatusRequest::default()).await.expect("an answer").into_inner();
        if status.services.iter().any(|service| service.service == "web" && condition(service)) {
            return status;
        }
        assert!(tokio::time::Instant::now() < deadline, "{description}: {:?}", status.services);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn state(service: &v1::ServiceStatus) -> Option<&State> {
    service.readiness.as_ref()?.state.as_ref()
}

fn alert_conditions(status: &v1::GetStatusResponse) -> Vec<v1::AlertKind> {
    status.alert_conditions.iter().filter(|item| item.service == "web").map(v1::AlertCondition::kind).collect()
}

#[tokio::test]
async fn a_standby_that_is_not_ready_raises_one_alert_that_resolves_on_recovery() {
    let timing = Timing { agent_silence: WAIT_TIMEOUT, readiness_interval: Duration::from_secs(1) };
    let harness = Harness::start_with(1, timing).await;
    add_service(&harness);
    let without_agents =
        wait_until(&harness, "nobody is there", |web| matches!(state(web), Some(State::Unknown(_)))).await;
    assert_eq!(alert_conditions(&without_agents), [], "unknown is no alarm");
    let result = Arc::new(AtomicI32::new(CheckResult::Blocked.into()));
    let agent = harness.agent(1, WEST, "usw2-a").await;
    let responder = tokio::spawn(respond_to_checks(agent, Arc::clone(&result)));
    let has_alert = |web: &v1::ServiceStatus| {
        let open = web.entity.iter().flat_map(|entity| &entity.alerts).find(|alert| alert.resolved_at.is_none());
        open.is_some_and(|alert| alert.kind() == v1::AlertKind::NotReady)
    };
    let status = wait_until(&harness, "it is noted", has_alert).await;
    assert_eq!(alert_conditions(&status), [v1::AlertKind::NotReady]);
    assert!(
        status.alert_conditions.iter().any(|item| item.text.contains("NOT READY since")),
        "{:?}",
        status.alert_conditions
    );
    result.store(CheckResult::Satisfied.into(), Ordering::SeqCst);
    let status =
        wait_until(&harness, "it is over", |web| matches!(state(web), Some(State::Ready(_))) && !has_alert(web)).await;
    assert_eq!(alert_conditions(&status), []);
    assert!(!responder.is_finished(), "the agent was asked for nothing else");
}

#[tokio::test]
async fn a_denied_check_raises_no_alert_but_blocks_a_dry_run() {
    let timing = Timing { agent_silence: WAIT_TIMEOUT, readiness_interval: Duration::from_secs(1) };
    let harness = Harness::start_with(1, timing).await;
    add_service(&harness);
    let agent = harness.agent(1, WEST, "usw2-a").await;
    let _responder = tokio::spawn(respond_to_checks(agent, Arc::new(AtomicI32::new(CheckResult::Denied.into()))));
    let is_checked = |web: &v1::ServiceStatus| format!("{:?}", state(web)).contains("as it is");
    let status = wait_until(&harness, "the agent's answer counts", is_checked).await;
    let web = status.services.iter().find(|service| service.service == "web").expect("the service");
    assert!(matches!(state(web), Some(State::Unknown(_))), "{:?}", state(web));
    assert_eq!(alert_conditions(&status), []);

    let plan = harness.shared.with_cluster(failover);
    let request = v1::CheckPlanRequest { plan: Some(v1::Plan::from(&plan)) };
    let checked =
        harness.operator(1, AccessRole::Operator, "olga").check_plan(request).await.expect("checked").into_inner();
    let answered = checked.steps.iter().filter(|check| check.detail == "as it is");
    let results: BTreeSet<CheckResult> = answered.map(v1::StepCheck::result).collect();
    assert_eq!(results, BTreeSet::from([CheckResult::Blocked]));
}
