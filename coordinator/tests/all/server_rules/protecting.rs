//! Whether a standby could take over: the leader asks the agents there, and says what it has found.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use mesh_coordinator::node::Timing;
use mesh_core::access::Role;
use mesh_core::manifest::AutomaticMode;
use mesh_proto::v1;
use v1::CheckVerdict;
use v1::from_agent::Message as Say;
use v1::protection::State;
use v1::to_agent::Message as Hear;

use super::judging::adopt;
use super::world::{Agent, PATIENCE, World};
use crate::fixture::WEST;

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
    adopt(&world, AutomaticMode::Off);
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
