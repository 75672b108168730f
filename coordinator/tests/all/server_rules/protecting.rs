//! Whether a standby could take over: the leader asks the agents there, and says what it has found.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use mesh_coordinator::node::Timing;
use mesh_core::auth::Role;
use mesh_core::manifest::AutomaticMode;
use mesh_proto::v1;
use v1::CheckVerdict;
use v1::from_agent::Message as Say;
use v1::protection::State;
use v1::to_agent::Message as Hear;

use super::judging::{adopt_manifest, web};
use super::world::{Agent, PATIENCE, World};
use crate::fixture::{WEST, failover};

/// The agents of these tests report no probes. That raises an alert of its own after `sustained`.
fn adopt(world: &World) {
    let mut manifest = web(AutomaticMode::Off);
    manifest.policy.sustained = Duration::from_secs(3600);
    adopt_manifest(world, manifest);
}

/// Answers every look with what stands in `verdict`.
async fn answer(mut agent: Agent, verdict: Arc<AtomicI32>) {
    while let Ok(Some(message)) = agent.next().await {
        if let Hear::Check(check) = message {
            assert!(check.job.is_some_and(|job| job.region == WEST), "only the standby is looked at");
            let verdict = verdict.load(Ordering::SeqCst);
            agent.say(Say::Check(v1::CheckReport { id: check.id, verdict, detail: "as it is".to_owned() })).await;
        }
    }
}

/// The status of the service without a database, once it is as wanted.
async fn until(world: &World, what: &str, reached: impl Fn(&v1::ServiceStatus) -> bool) -> v1::GetStatusResponse {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    let mut operator = world.operator(1, Role::Viewer, "vic");
    loop {
        let status = operator.get_status(v1::GetStatusRequest::default()).await.expect("an answer").into_inner();
        if status.services.iter().any(|service| service.service == "web" && reached(service)) {
            return status;
        }
        assert!(tokio::time::Instant::now() < deadline, "{what}: {:?}", status.services);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn state(service: &v1::ServiceStatus) -> Option<&State> {
    service.protection.as_ref()?.state.as_ref()
}

fn attention(status: &v1::GetStatusResponse) -> Vec<v1::AttentionKind> {
    status.attention.iter().filter(|item| item.service == "web").map(v1::AttentionItem::kind).collect()
}

#[tokio::test]
async fn a_standby_that_could_not_take_over_is_noted_once_and_so_is_its_recovery() {
    let timing = Timing { agent_silence: PATIENCE, protection: Duration::from_secs(1) };
    let world = World::start_with(1, timing).await;
    adopt(&world);
    let nobody = until(&world, "nobody is there", |web| matches!(state(web), Some(State::Unknown(_)))).await;
    assert_eq!(attention(&nobody), [], "unknown is no alarm");
    let verdict = Arc::new(AtomicI32::new(CheckVerdict::Blocked.into()));
    let agent = world.agent(1, WEST, "usw2-a").await;
    let answering = tokio::spawn(answer(agent, Arc::clone(&verdict)));
    let noted = |web: &v1::ServiceStatus| {
        let open = web.entity.iter().flat_map(|entity| &entity.episodes).find(|episode| episode.ended.is_none());
        open.is_some_and(|episode| episode.kind() == v1::AttentionKind::Unprotected)
    };
    let status = until(&world, "it is noted", noted).await;
    assert_eq!(attention(&status), [v1::AttentionKind::Unprotected]);
    assert!(status.attention.iter().any(|item| item.text.contains("NOT PROTECTED since")), "{:?}", status.attention);
    verdict.store(CheckVerdict::Satisfied.into(), Ordering::SeqCst);
    let status =
        until(&world, "it is over", |web| matches!(state(web), Some(State::ProtectedBy(_))) && !noted(web)).await;
    assert_eq!(attention(&status), []);
    assert!(!answering.is_finished(), "the agent was asked for nothing else");
}

#[tokio::test]
async fn a_denied_look_raises_no_alarm_but_blocks_a_dry_run() {
    let timing = Timing { agent_silence: PATIENCE, protection: Duration::from_secs(1) };
    let world = World::start_with(1, timing).await;
    adopt(&world);
    let agent = world.agent(1, WEST, "usw2-a").await;
    let _answering = tokio::spawn(answer(agent, Arc::new(AtomicI32::new(CheckVerdict::Denied.into()))));
    let has_looked = |web: &v1::ServiceStatus| format!("{:?}", state(web)).contains("as it is");
    let status = until(&world, "the agent's answer counts", has_looked).await;
    let web = status.services.iter().find(|service| service.service == "web").expect("the service");
    assert!(matches!(state(web), Some(State::Unknown(_))), "{:?}", state(web));
    assert_eq!(attention(&status), []);

    let plan = world.shared.with_fleet(failover);
    let request = v1::CheckPlanRequest { plan: Some(v1::Plan::from(&plan)) };
    let checked = world.operator(1, Role::Operator, "olga").check_plan(request).await.expect("checked").into_inner();
    let answered = checked.steps.iter().filter(|check| check.detail == "as it is");
    let verdicts: BTreeSet<CheckVerdict> = answered.map(v1::StepCheck::verdict).collect();
    assert_eq!(verdicts, BTreeSet::from([CheckVerdict::Blocked]));
}
