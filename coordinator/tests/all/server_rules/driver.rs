use std::collections::BTreeSet;
use std::time::Duration;

use mesh_core::state::Command;
use mesh_core::state::run::RunState;
use mesh_proto::v1;
use v1::from_agent::Message as AgentMessage;
use v1::to_agent::Message as CoordinatorMessage;

use super::harness::{FakeAgent, Harness};
use crate::fixture::{EAST, FIRST_STEP_REGION, WEST, report, run, start_failover};

/// Carries out whatever it is offered, at once, until the session ends.
async fn complete_all_offers(mut agent: FakeAgent) {
    while let Ok(Some(message)) = agent.next().await {
        if let CoordinatorMessage::Offer(job) = message {
            agent.send(AgentMessage::Outcome(report(&job))).await;
        }
    }
}

#[tokio::test]
async fn a_run_goes_from_its_start_to_done_by_offers_and_outcomes() {
    let harness = Harness::start(1).await;
    let (east, west) = (harness.agent(1, EAST, "use1-a").await, harness.agent(1, WEST, "usw2-a").await);
    let (east, west) = (tokio::spawn(complete_all_offers(east)), tokio::spawn(complete_all_offers(west)));
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let id = run("shop-g1");
    harness.shared.wait_until("the run is done", |cluster| cluster.runs[&id].state == RunState::Done).await;
    let twice = harness
        .shared
        .with_cluster(|cluster| cluster.runs[&id].steps.values().filter(|step| step.forward.intents.len() > 1).count());
    assert_eq!(twice, 0, "each step needs one intent when nothing fails");
    let opened: Vec<_> = harness.shared.commands().into_iter().filter_map(|command| opened(&command)).collect();
    let once: BTreeSet<_> = opened.iter().collect();
    assert_eq!(opened.len(), once.len(), "the driver leaves alone what is opened together with an outcome: {opened:?}");
    east.abort();
    west.abort();
}

fn opened(command: &Command) -> Option<String> {
    match command {
        Command::OpenIntent { step, .. } => Some(step.to_string()),
        _ => None,
    }
}

#[tokio::test]
async fn follow_up_commands_are_proposed_with_the_outcome() {
    let harness = Harness::start(1).await;
    let mut west = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    let mut east = harness.agent(1, EAST, "use1-a").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let (first, second) = (west.offer().await, west.offer().await);
    west.send(AgentMessage::Outcome(report(&first))).await;
    assert_eq!(west.acknowledgement().await.intent, first.intent);
    harness.shared.set_commits(false);
    let before = *harness.shared.proposed.borrow();
    west.send(AgentMessage::Outcome(report(&second))).await;
    harness.shared.wait_for_count(&harness.shared.proposed, before + 2).await;
    assert!(harness.shared.with_cluster(|cluster| {
        let run = &cluster.runs[&run("shop-g1")];
        run.open_intents().all(|(step, _, _)| step.id.as_str() == second.step)
    }));
    harness.shared.set_commits(true);
    let fence = east.offer().await;
    assert!(fence.step.starts_with("rds-fence"), "{}", fence.step);
}

#[tokio::test]
async fn an_open_intent_is_offered_again_on_a_new_session() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let first = agent.offer().await;
    drop(agent);
    let mut again = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    let second = again.offer().await;
    assert_eq!((first.step, first.intent), (second.step, second.intent));
}

#[tokio::test]
async fn a_new_leader_offers_what_the_old_one_opened() {
    let harness = Harness::start(2).await;
    let mut agent = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let first = agent.offer().await;
    harness.shared.elect(2);
    let mut agent = harness.agent(2, FIRST_STEP_REGION, "first-a").await;
    let second = agent.offer().await;
    assert_eq!((first.step, first.intent), (second.step, second.intent));
}

#[tokio::test]
async fn an_intent_is_not_offered_while_its_run_is_paused() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let first = agent.offer().await;
    harness.shared.apply(&Command::Pause { run: run("shop-g1"), by: "ann".to_owned() });
    let mut again = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    again.send(AgentMessage::Ping(v1::Ping { nonce: 1, ..Default::default() })).await;
    loop {
        match again.next().await.expect("the session goes on").expect("the session goes on") {
            CoordinatorMessage::Offer(job) => panic!("{} was offered in spite of the pause", job.step),
            CoordinatorMessage::Pong(_) => break,
            _ => {}
        }
    }
    harness.shared.apply(&Command::Resume { run: run("shop-g1"), by: "ann".to_owned() });
    assert_eq!(again.offer().await.intent, first.intent);
}

/// Long enough for a loaded machine between a session's beginning and its first ping.
const SILENCE: Duration = Duration::from_secs(4);

#[tokio::test]
async fn an_abandoned_intent_is_not_offered_to_a_later_session() {
    let harness = Harness::start_with_silence(1, SILENCE).await;
    let mut agent = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let job = agent.offer().await;
    harness.shared.set_commits(false);
    drop(agent);
    harness.shared.wait_for_count(&harness.shared.finish_proposals, 1).await;
    let mut again = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    for nonce in 1..=3 {
        again.send(AgentMessage::Ping(v1::Ping { nonce, ..Default::default() })).await;
        loop {
            match again.next().await.expect("the session goes on").expect("the session goes on") {
                CoordinatorMessage::Offer(offered) => {
                    panic!("intent {} was offered, and will be closed", offered.intent)
                }
                CoordinatorMessage::Pong(_) => break,
                _ => {}
            }
        }
    }
    harness.shared.set_commits(true);
    assert!(again.offer().await.intent > job.intent, "the next intent is another one");
}

#[tokio::test]
async fn an_agent_that_was_silent_for_too_long_needs_a_new_session() {
    let harness = Harness::start_with_silence(1, Duration::from_millis(200)).await;
    let mut agent = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    tokio::time::sleep(Duration::from_millis(400)).await;
    agent.send(AgentMessage::Ping(v1::Ping { nonce: 1, ..Default::default() })).await;
    assert_eq!(agent.final_status().await.code(), tonic::Code::Aborted);
}

#[tokio::test]
async fn a_node_that_does_not_lead_proposes_nothing() {
    let harness = Harness::start(2).await;
    let mut agent = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    agent.offer().await;
    let steps = harness.shared.commands().into_iter().filter_map(|command| match command {
        Command::OpenIntent { step, .. } => Some(step),
        _ => None,
    });
    let opened: Vec<_> = steps.collect();
    let once: BTreeSet<_> = opened.iter().collect();
    assert!(!opened.is_empty());
    assert_eq!(opened.len(), once.len(), "one leader opens one intent for each step: {opened:?}");
}
