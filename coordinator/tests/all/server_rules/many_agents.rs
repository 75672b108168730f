//! Hundreds of agents: none is turned away, all are counted, and what one commit costs does not grow with their number.
//! The bench `many_agents` has the thousands.

use std::time::Duration;

use mesh_core::auth::AccessRole;
use mesh_core::manifest::AutomaticMode;
use mesh_core::state::Command;
use mesh_proto::v1;
use v1::from_agent::Message as AgentMessage;
use v1::to_agent::Message as CoordinatorMessage;

use super::evaluation::{SUSTAINED, WITNESS, add_service, get_evaluation, report_signals};
use super::harness::{FakeAgent, Harness, WAIT_TIMEOUT};
use crate::fixture::{EAST, WEST, shop};

const AGENTS: usize = 300;
/// Of other regions than the one that fails.
const OUTSIDE: u32 = 200;
const COMMITS: u64 = 40;
/// State reads that one commit may cost: by the driver's loops and the watchlist, not by each session.
const READS_PER_COMMIT: u64 = 50;

struct Member {
    region: &'static str,
    name: String,
    agent: FakeAgent,
}

async fn connect_agents(harness: &Harness) -> Vec<Member> {
    let mut members = Vec::new();
    for (index, region) in (0..AGENTS).zip([EAST, WEST, WITNESS].into_iter().cycle()) {
        let name = format!("sim-{index:03}");
        let agent = harness.agent(1, region, &name).await;
        members.push(Member { region, name, agent });
    }
    members
}

/// When this is answered, every session has had its turn.
async fn ping(member: &mut Member, nonce: u64) {
    member.agent.send(AgentMessage::Ping(v1::Ping { nonce, ..Default::default() })).await;
    while member.agent.pong().await.nonce != nonce {}
}

#[tokio::test]
async fn a_commit_does_not_cause_a_state_read_per_session() {
    let harness = Harness::start(1).await;
    let before = harness.shared.reads();
    let mut members = connect_agents(&harness).await;
    let reads = harness.shared.reads() - before;
    assert!(reads < AGENTS as u64 * READS_PER_COMMIT, "{reads} looks at the state for {AGENTS} that join");
    let before = harness.shared.reads();
    for nonce in 1..=COMMITS {
        harness.shared.apply(&Command::SetEnabled {
            service: shop().service,
            enabled: nonce % 2 == 0,
            writer: None,
            by: "test".to_owned(),
        });
        ping(&mut members[0], nonce).await;
    }
    let reads = harness.shared.reads() - before;
    assert!(reads >= COMMITS, "{reads} looks: somebody takes notification");
    assert!(
        reads < COMMITS * READS_PER_COMMIT,
        "{reads} looks at the state for {COMMITS} commits, with {AGENTS} agents"
    );
    // A change that matters to them reaches the last of them all the same.
    let mut manifest = shop();
    manifest.description = "changed".to_owned();
    harness.shared.apply(&Command::ApplyManifest {
        manifest: Box::new(manifest),
        source: "changed".to_owned(),
        by: "test".to_owned(),
        expected_version: 1,
    });
    for member in &mut members {
        let changed = |message| match message {
            CoordinatorMessage::Watchlist(list) => list
                .services
                .iter()
                .any(|service| service.manifest.as_ref().is_some_and(|manifest| manifest.description == "changed"))
                .then_some(()),
            _ => None,
        };
        member.agent.receive_until("the new watchlist", changed).await;
    }
}

#[tokio::test]
async fn hundreds_of_agents_all_count_toward_the_health_of_a_region() {
    let harness = Harness::start(1).await;
    add_service(&harness, AutomaticMode::Off);
    let members = connect_agents(&harness).await;
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    loop {
        for member in &members {
            report_signals(&member.agent, (member.region, &member.name), Some(SUSTAINED + Duration::from_secs(1)))
                .await;
        }
        let evaluation = get_evaluation(&harness, 1).await;
        let east = evaluation.regions.get(EAST).expect("the east is judged");
        let fresh = east.quorum.as_ref().map_or(0, |quorum| quorum.fresh);
        if east.health() == v1::HealthStatus::Down && fresh == OUTSIDE {
            break;
        }
        let (health, missing) = (east.health(), &east.missing);
        assert!(tokio::time::Instant::now() < deadline, "{fresh} of {OUTSIDE} outside, {health:?}: {missing:?}");
    }
    let status = harness.operator(1, AccessRole::Viewer, "vic").get_status(v1::GetStatusRequest::default()).await;
    let status = status.expect("a status").into_inner();
    assert_eq!(status.agents.iter().filter(|agent| agent.connected).count(), AGENTS);
    assert_eq!((status.signals.len(), status.signals_omitted), (2 * AGENTS, 0));
}
