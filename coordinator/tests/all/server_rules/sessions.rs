use std::sync::Arc;

use mesh_coordinator::driver::certificate;
use mesh_coordinator::evidence::ObserverSnapshot;
use mesh_core::auth::AccessRole;
use mesh_core::health::Degradation;
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::manifest::{RecordData, Routing};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{Command, Reply};
use mesh_proto::v1;
use mesh_proto::v1::agent_session_client::AgentSessionClient;
use tonic::Code;
use v1::from_agent::Message as AgentMessage;
use v1::to_agent::Message as CoordinatorMessage;

use super::harness::Harness;
use crate::fixture::{EAST, FIRST_STEP_REGION, WEST, done, finish_intent, report, run, shop, start_failover};

#[tokio::test]
async fn a_hello_that_contradicts_the_certificate_is_refused() {
    let harness = Harness::start(1).await;
    for (region_name, name) in [(WEST, "use1-a"), (EAST, "use1-b")] {
        let mut agent = harness.connect(1, EAST, "use1-a").await;
        agent.hello(region_name, name).await;
        let status = agent.final_status().await;
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    }
    assert!(harness.shared.with_cluster(|cluster| cluster.agents.is_empty()), "a refused agent is not registered");
}

#[tokio::test]
async fn a_session_that_does_not_begin_with_hello_is_refused() {
    let harness = Harness::start(1).await;
    let mut agent = harness.connect(1, EAST, "use1-a").await;
    agent.send(AgentMessage::Ping(v1::Ping { nonce: 1, ..Default::default() })).await;
    assert_eq!(agent.final_status().await.code(), Code::InvalidArgument);
}

#[tokio::test]
async fn the_leader_knows_of_an_overdue_certificate_until_its_agent_has_renewed_it() {
    let harness = Harness::start(1).await;
    let (mut agent, node) = (harness.agent(1, EAST, "use1-a").await, &harness.nodes[0].node);
    for (nonce, overdue_certificate_until) in [(1, Some(7_000)), (2, None)] {
        agent.send(AgentMessage::Ping(v1::Ping { nonce, overdue_certificate_until, ..Default::default() })).await;
        agent.receive_until("a pong", |message| matches!(message, CoordinatorMessage::Pong(_)).then_some(())).await;
        let expiry = certificate::overdue(node, node.now()).remove("agent use1-a");
        assert_eq!(expiry, overdue_certificate_until.map(Timestamp::from_millis));
    }
}

#[tokio::test]
async fn an_agents_id_never_moves_to_another_region() {
    let harness = Harness::start(1).await;
    drop(harness.agent(1, EAST, "roamer").await);
    let mut agent = harness.connect(1, WEST, "roamer").await;
    agent.hello(WEST, "roamer").await;
    assert_eq!(agent.final_status().await.code(), Code::FailedPrecondition);
}

#[tokio::test]
async fn a_retired_agent_gets_no_session_and_a_recently_seen_one_cannot_be_retired() {
    let harness = Harness::start(1).await;
    let agent = harness.agent(1, EAST, "use1-a").await;
    let mut admin = harness.operator(1, AccessRole::Admin, "ada");
    let request = v1::RetireAgentRequest { agent: "use1-a".to_owned() };
    let status = admin.retire_agent(request).await.expect_err("refused");
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    assert!(status.message().contains("may still have a lease"), "{status}");
    drop(agent);
    let retire = Command::RetireAgent { agent: "use1-a".parse().expect("a name"), by: "ada".to_owned() };
    harness.shared.apply(&retire);
    let status = harness.wait_until_refused(1, AccessRole::Agent, "use1-a").await;
    assert!(status.message().contains("use1-a was retired") && status.message().contains("another name"), "{status}");
}

#[tokio::test]
async fn a_denied_agent_loses_its_session_and_gets_no_other() {
    let harness = Harness::start(2).await;
    let mut agent = harness.agent(1, EAST, "use1-a").await;
    let mut other = harness.agent(1, EAST, "use1-b").await;
    let mut admin = harness.operator(2, AccessRole::Admin, "ada");
    let request =
        v1::DenyIdentityRequest { principal: "use1-a".to_owned(), reason: "its host was broken into".to_owned() };
    admin.deny_identity(request).await.expect("an admin may");
    assert_eq!(agent.final_status().await.code(), Code::Aborted, "nobody waits until it ends the session itself");
    for node in [1, 2] {
        let status = harness.wait_until_refused(node, AccessRole::Agent, "use1-a").await;
        assert!(status.message().contains("its host was broken into"), "{status}");
    }
    let holder = other.receive_until("a watchlist that names it", |message| match message {
        CoordinatorMessage::Watchlist(list) => list.denied.first().map(|denied| denied.principal.clone()),
        _ => None,
    });
    assert_eq!(holder.await, "use1-a", "agents refuse its requests for promises");
    other.send(AgentMessage::Ping(v1::Ping { nonce: 7, ..Default::default() })).await;
    assert_eq!(other.pong().await.nonce, 7, "the others go on");
}

#[tokio::test]
async fn a_person_gets_no_agent_session() {
    let harness = Harness::start(1).await;
    let channel = harness.channel(1, AccessRole::Admin, "ann");
    let refused = AgentSessionClient::new(channel).open(tokio_stream::empty()).await;
    assert_eq!(refused.expect_err("refused").code(), Code::PermissionDenied);
}

#[tokio::test]
async fn a_node_that_does_not_lead_names_the_leader_and_ends_the_session() {
    let harness = Harness::start(2).await;
    let mut agent = harness.connect(2, EAST, "use1-a").await;
    agent.hello(EAST, "use1-a").await;
    match agent.next().await {
        Ok(Some(CoordinatorMessage::NotLeader(not_leader))) => {
            assert_eq!(not_leader.leader.as_deref(), Some(harness.nodes[0].address.as_str()));
        }
        other => panic!("{other:?} instead of NotLeader"),
    }
    assert_eq!(agent.final_status().await.code(), Code::Ok);
}

#[tokio::test]
async fn a_session_ends_when_its_node_leads_no_more() {
    let harness = Harness::start(2).await;
    let mut agent = harness.agent(1, EAST, "use1-a").await;
    harness.shared.elect(2);
    let leader = agent.receive_until("NotLeader", |message| match message {
        CoordinatorMessage::NotLeader(not_leader) => Some(not_leader.leader),
        _ => None,
    });
    assert_eq!(leader.await.as_deref(), Some(harness.nodes[1].address.as_str()));
}

#[tokio::test]
async fn a_newer_session_of_an_agent_ends_the_older() {
    let harness = Harness::start(1).await;
    let mut older = harness.agent(1, EAST, "use1-a").await;
    let mut newer = harness.agent(1, EAST, "use1-a").await;
    assert_eq!(older.final_status().await.code(), Code::Aborted);
    newer.send(AgentMessage::Ping(v1::Ping { nonce: 9, ..Default::default() })).await;
    assert_eq!(newer.pong().await.nonce, 9);
}

#[tokio::test]
async fn a_pong_names_the_runs_that_are_paused() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, EAST, "use1-a").await;
    agent.send(AgentMessage::Ping(v1::Ping { nonce: 1, ..Default::default() })).await;
    assert!(agent.pong().await.paused_runs.is_empty());
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    harness.shared.apply(&Command::Pause { run: run("shop-g1"), by: "ann".to_owned() });
    agent.send(AgentMessage::Ping(v1::Ping { nonce: 2, ..Default::default() })).await;
    assert_eq!(agent.pong().await.paused_runs, ["shop-g1"]);
}

#[tokio::test]
async fn no_pong_is_given_without_a_quorum() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, EAST, "use1-a").await;
    harness.shared.set_quorum(false);
    for nonce in 1..=3 {
        agent.send(AgentMessage::Ping(v1::Ping { nonce, ..Default::default() })).await;
        harness.shared.wait_for_count(&harness.shared.refused, nonce).await;
    }
    harness.shared.set_quorum(true);
    agent.send(AgentMessage::Ping(v1::Ping { nonce: 4, ..Default::default() })).await;
    let first = agent.pong().await.nonce;
    assert_eq!(first, 4, "a ping that no quorum confirmed must stay unanswered");
}

#[tokio::test]
async fn an_outcome_is_acknowledged_only_after_its_commit() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let job = agent.offer().await;
    harness.shared.set_quorum(false);
    agent.send(AgentMessage::Outcome(report(&job))).await;
    let shared = Arc::clone(&harness.shared);
    let acknowledged = tokio::spawn(async move {
        let acknowledgement = agent.acknowledgement().await;
        let is_finish = |command: &Command| matches!(command, Command::FinishIntent { .. });
        (acknowledgement.intent, shared.commands().iter().any(is_finish))
    });
    harness.shared.wait_for_count(&harness.shared.finish_proposals, 1).await;
    // An acknowledgement that was sent too early would be here by now.
    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    harness.shared.set_quorum(true);
    let (intent, committed) = acknowledged.await.expect("no panic");
    assert_eq!(intent, job.intent);
    assert!(committed, "an acknowledgement says that the outcome is committed");
}

#[tokio::test]
async fn an_outcome_that_is_reported_again_is_acknowledged_again_and_committed_once() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let job = agent.offer().await;
    for _ in 0..2 {
        agent.send(AgentMessage::Outcome(report(&job))).await;
        assert_eq!(agent.acknowledgement().await.intent, job.intent);
    }
    let finishes = harness
        .shared
        .commands()
        .into_iter()
        .filter(|command| matches!(command, Command::FinishIntent { seq, .. } if seq.0 == job.intent));
    assert_eq!(finishes.count(), 1);
}

#[tokio::test]
async fn an_agents_report_replaces_an_unknown_outcome() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let job = agent.offer().await;
    let unknown = v1::Outcome { result: v1::OutcomeResult::Unknown.into(), ..done() };
    harness.shared.apply(&finish_intent(&job, unknown));
    agent.send(AgentMessage::Outcome(report(&job))).await;
    assert_eq!(agent.acknowledgement().await.intent, job.intent);
    let settled = harness.shared.with_cluster(|cluster| {
        let run = &cluster.runs[&run("shop-g1")];
        run.steps.iter().any(|(id, step)| id.as_str() == job.step && step.forward.state.name() == "done")
    });
    assert!(settled, "what the agent knows must not be thrown away");
}

#[tokio::test]
async fn an_agent_cannot_finish_another_agents_intent() {
    let harness = Harness::start(1).await;
    let mut holder = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let job = holder.offer().await;
    let mut other = harness.agent(1, FIRST_STEP_REGION, "first-b").await;
    other.send(AgentMessage::Outcome(report(&job))).await;
    other.send(AgentMessage::Ping(v1::Ping { nonce: 1, ..Default::default() })).await;
    other.pong().await;
    let open = harness.shared.with_cluster(|cluster| {
        cluster.runs[&run("shop-g1")].open_intents().any(|(_, _, intent)| intent.seq.0 == job.intent)
    });
    assert!(open, "the intent must still be open");
}

#[tokio::test]
async fn the_watchlist_comes_with_the_session_and_again_with_a_new_manifest() {
    let harness = Harness::start(1).await;
    let mut agent = harness.connect(1, EAST, "use1-a").await;
    agent.hello(EAST, "use1-a").await;
    let description = |message| match message {
        // The first agent's registration gives the mesh its instance, so one list without it may come first.
        CoordinatorMessage::Watchlist(watchlist) if watchlist.mesh_instance != 0 => {
            let services: Vec<String> =
                watchlist.services.into_iter().filter_map(|watched| Some(watched.manifest?.description)).collect();
            Some(services)
        }
        _ => None,
    };
    assert_eq!(agent.receive_until("a watchlist", description).await, [""]);
    let mut manifest = shop();
    manifest.description = "changed".to_owned();
    harness.shared.apply(&Command::ApplyManifest {
        manifest: Box::new(manifest),
        source: "changed".to_owned(),
        by: "test".to_owned(),
        expected_version: 1,
    });
    assert_eq!(agent.receive_until("a watchlist", description).await, ["changed"]);
}

#[tokio::test]
async fn a_signal_in_anothers_name_ends_the_session() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, EAST, "use1-a").await;
    let signal = |observer: &str| {
        v1::Signal::from(&Signal {
            observer: observer.parse().expect("an agent"),
            observer_region: EAST.parse().expect("a region"),
            service: "shop".parse().expect("a service"),
            region: WEST.parse().expect("a region"),
            subject: "database".to_owned(),
            reading: Reading::Unknown { reason: "test".to_owned() },
            at: Timestamp::from_millis(1),
            answered: false,
        })
    };
    agent.send(AgentMessage::Signals(v1::Signals { signals: vec![signal("use1-a")] })).await;
    agent.send(AgentMessage::Signals(v1::Signals { signals: vec![signal("use1-b")] })).await;
    assert_eq!(agent.final_status().await.code(), Code::PermissionDenied);
    let observers: Vec<String> =
        harness.nodes[0].node.signals.all().iter().map(|signal| signal.observer.to_string()).collect();
    assert_eq!(observers, ["use1-a"], "only its own signal is kept");
}

#[tokio::test]
async fn the_leader_dates_observations_and_tracks_degraded_observers() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, WEST, "usw2-a").await;
    let failing = v1::Signal {
        // Its wall clock is a century ahead.
        at: u64::MAX,
        age_ms: 2_000,
        failing_for_ms: Some(40_000),
        alternations: 2,
        ..v1::Signal::from(&Signal {
            observer: "usw2-a".parse().expect("an agent"),
            observer_region: WEST.parse().expect("a region"),
            service: "shop".parse().expect("a service"),
            region: EAST.parse().expect("a region"),
            subject: "health".to_owned(),
            reading: Reading::Failing { reason: "refused".to_owned(), since: Timestamp::from_millis(1) },
            at: Timestamp::default(),
            answered: false,
        })
    };
    let report = v1::SelfReport { timer_delay_ms: 0, peers: 3, peers_dead: 2 };
    agent.send(AgentMessage::Signals(v1::Signals { signals: vec![failing] })).await;
    agent.send(AgentMessage::Ping(v1::Ping { nonce: 1, self_report: Some(report), ..Default::default() })).await;
    agent.receive_until("a pong", |message| matches!(message, CoordinatorMessage::Pong(_)).then_some(())).await;
    let node = &harness.nodes[0].node;
    let service = "shop".parse().expect("a service");
    let evidence = ObserverSnapshot::take(node, Timestamp::default()).evidence(node, [&service]);
    let observer = &evidence.observers[&"usw2-a".parse().expect("an agent")];
    assert_eq!(observer.degradation, Some(Degradation::PeersUnreachable { unreachable: 2, total: 3 }));
    assert!(observer.last_seen_at.is_some());
    let [observation] = evidence.for_service(&service) else { panic!("one sight") };
    let failing_since = observation.failing_since.expect("in an unbroken row");
    assert_eq!(observation.observed_at.since(failing_since).as_millis(), 38_000, "by its ages alone");
    assert!(evidence.now.since(observation.observed_at).as_millis() >= 2_000);
    assert_eq!(observation.flaps, 2);
}

fn forwarding_hello(leader: &str) -> AgentMessage {
    AgentMessage::Hello(v1::Hello {
        agent: "use1-a".to_owned(),
        region: EAST.to_owned(),
        version: "test".to_owned(),
        forward_to: Some(leader.to_owned()),
        ..Default::default()
    })
}

#[tokio::test]
async fn a_session_is_forwarded_to_a_leader_that_the_agent_cannot_reach() {
    let harness = Harness::start(2).await;
    let mut agent = harness.connect(2, EAST, "use1-a").await;
    agent.send(forwarding_hello(&harness.nodes[0].address)).await;
    let welcome = agent
        .receive_until("a welcome", |message| match message {
            CoordinatorMessage::Welcome(welcome) => Some(welcome),
            _ => None,
        })
        .await;
    assert!(welcome.forwarded);
    assert_eq!(welcome.leader, 1);
    agent.send(AgentMessage::Ping(v1::Ping { nonce: 4, ..Default::default() })).await;
    assert_eq!(agent.pong().await.nonce, 4, "answered by the leader, after ReadIndex");
    let status = harness.operator(1, AccessRole::Viewer, "vic").get_status(v1::GetStatusRequest::default()).await;
    let agents = status.expect("answered").into_inner().agents;
    assert_eq!(agents[0].via.as_deref(), Some("c2 of us-east-1"), "{agents:?}");
    assert_eq!(harness.nodes[1].node.peers.relay_pool.in_use(), 1);
    let _newer = harness.agent(1, EAST, "use1-a").await;
    assert_eq!(agent.final_status().await.code(), Code::Aborted, "the newer session replaces it, whatever its way");
    let status = harness.operator(1, AccessRole::Viewer, "vic").get_status(v1::GetStatusRequest::default()).await;
    assert_eq!(status.expect("answered").into_inner().agents[0].via, None);
}

#[tokio::test]
async fn a_dns_change_requests_a_ping_even_over_a_forwarded_session() {
    let harness = Harness::start(2).await;
    let mut agent = harness.connect(2, EAST, "use1-a").await;
    let (name, forward_to) = ("use1-a".to_owned(), Some(harness.nodes[0].address.clone()));
    let hello = v1::Hello { agent: name, region: EAST.to_owned(), forward_to, ..Default::default() };
    agent.send(AgentMessage::Hello(v1::Hello { serves_dns: true, ..hello })).await;
    agent.send(AgentMessage::Ping(v1::Ping { nonce: 1, ..Default::default() })).await;
    assert_eq!(agent.pong().await.served, Some(v1::ServedNames::default()));

    let mut manifest = Box::new(shop());
    let record = &mut manifest.traffic[0];
    (record.routing, record.zone_id) = (Routing::MeshDns, "shop.example.com".to_owned());
    for (set, last) in record.active.values_mut().flatten().zip(1..) {
        set.data = RecordData::Values { ttl_seconds: 5, values: vec![format!("192.0.2.{last}")] };
    }
    let (source, by) = ("served".to_owned(), "test".to_owned());
    let reply = harness.shared.apply(&Command::ApplyManifest { manifest, source, by, expected_version: 1 });
    assert!(matches!(reply, Reply::ManifestApplied { .. }), "{reply:?}");
    agent
        .receive_until("the request for a ping", |message| {
            matches!(message, CoordinatorMessage::PingNow(_)).then_some(())
        })
        .await;
    agent.send(AgentMessage::Ping(v1::Ping { nonce: 2, ..Default::default() })).await;
    assert_eq!(agent.pong().await.served.expect("the new answers").names[0].record, "api.shop.example.com");
}

#[tokio::test]
async fn a_run_executes_over_a_forwarded_session() {
    let harness = Harness::start(2).await;
    let mut agent = harness.connect(2, WEST, "usw2-a").await;
    agent
        .send(AgentMessage::Hello(v1::Hello {
            agent: "usw2-a".to_owned(),
            region: FIRST_STEP_REGION.to_owned(),
            forward_to: Some(harness.nodes[0].address.clone()),
            ..Default::default()
        }))
        .await;
    agent.receive_until("a welcome", |message| matches!(message, CoordinatorMessage::Welcome(_)).then_some(())).await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let job = agent.offer().await;
    agent.send(AgentMessage::Outcome(report(&job))).await;
    assert_eq!(agent.acknowledgement().await.intent, job.intent);
}

#[tokio::test]
async fn a_session_is_forwarded_at_most_once() {
    let harness = Harness::start(2).await;
    let channel = harness.channel(2, AccessRole::Coordinator, "c9");
    let (sender, messages) = tokio::sync::mpsc::channel(4);
    let hello = v1::FromAgent { message: Some(forwarding_hello(&harness.nodes[0].address)) };
    sender.send(hello).await.expect("room");
    let mut request = tonic::Request::new(tokio_stream::wrappers::ReceiverStream::new(messages));
    let agent = "spiffe://test/region/us-east-1/agent/use1-a".parse().expect("an identity");
    mesh_runtime::identity::set_on_behalf_of(&mut request, &agent);
    let mut inbound = AgentSessionClient::new(channel).open(request).await.expect("opened").into_inner();
    let first = inbound.message().await.expect("an answer").and_then(|first| first.message);
    assert!(matches!(first, Some(CoordinatorMessage::NotLeader(_))), "{first:?}");
    assert_eq!(harness.nodes[1].node.peers.relay_pool.in_use(), 0);
}

#[tokio::test]
async fn a_session_is_forwarded_only_to_the_current_reachable_leader() {
    let harness = Harness::start(2).await;
    let leader = harness.nodes[0].address.clone();
    for (named, has_contact) in [("127.0.0.1:1", true), (leader.as_str(), false)] {
        harness.shared.has_leader_contact.store(has_contact, std::sync::atomic::Ordering::Relaxed);
        let mut agent = harness.connect(2, EAST, "use1-a").await;
        agent.send(forwarding_hello(named)).await;
        match agent.next().await {
            Ok(Some(CoordinatorMessage::NotLeader(redirect))) => {
                assert_eq!(redirect.leader.as_ref(), Some(&leader), "{named}")
            }
            other => panic!("{other:?} instead of NotLeader"),
        }
    }
}

#[tokio::test]
async fn a_forwarded_session_ends_with_the_leader_or_the_relay() {
    let harness = Harness::start(3).await;
    let forwarded = async |id| {
        let mut agent = harness.connect(id, EAST, "use1-a").await;
        agent.send(forwarding_hello(&harness.nodes[0].address)).await;
        agent
            .receive_until("a welcome", |message| matches!(message, CoordinatorMessage::Welcome(_)).then_some(()))
            .await;
        agent
    };
    let mut agent = forwarded(2).await;
    harness.nodes[1].node.draining.cancel();
    assert_eq!(agent.final_status().await.code(), Code::Unavailable, "the one that passed it on is stopping");
    let mut agent = forwarded(3).await;
    harness.shared.elect(3);
    let leader = agent.receive_until("NotLeader", |message| match message {
        CoordinatorMessage::NotLeader(redirect) => Some(redirect.leader),
        _ => None,
    });
    assert_ne!(leader.await, Some(harness.nodes[0].address.clone()));
    assert_eq!(harness.nodes[1].node.peers.relay_pool.in_use(), 0);
}

fn hello_with(journal: u8, process: u64) -> AgentMessage {
    AgentMessage::Hello(v1::Hello {
        agent: "use1-a".to_owned(),
        region: EAST.to_owned(),
        journal: vec![journal; 16],
        process,
        ..Default::default()
    })
}

#[tokio::test]
async fn an_agents_name_is_bound_to_one_journal_and_one_process() {
    let harness = Harness::start(1).await;
    let mut first = harness.connect(1, EAST, "use1-a").await;
    first.send(hello_with(1, 1)).await;
    first.receive_until("a welcome", |message| matches!(message, CoordinatorMessage::Welcome(_)).then_some(())).await;

    let commands = harness.shared.commands().len();
    let mut emptied = harness.connect(1, EAST, "use1-a").await;
    emptied.send(hello_with(2, 2)).await;
    let status = emptied.final_status().await;
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    assert!(status.message().contains("meshctl admin cluster replace-agent use1-a"), "{status}");
    assert_eq!(harness.shared.commands().len(), commands, "however often it asks, nothing is committed");

    first.send(AgentMessage::Ping(v1::Ping { nonce: 1, ..Default::default() })).await;
    assert_eq!(first.pong().await.nonce, 1);
    let mut copied = harness.connect(1, EAST, "use1-a").await;
    copied.send(hello_with(1, 2)).await;
    let refusal = copied.final_status().await;
    assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal}");
    assert!(refusal.message().contains("another process runs as use1-a"), "{refusal}");

    // The first has ended: its successor does not wait.
    drop(first);
    let restarted = async {
        loop {
            let mut again = harness.connect(1, EAST, "use1-a").await;
            again.send(hello_with(1, 2)).await;
            again.send(AgentMessage::Ping(v1::Ping { nonce: 5, ..Default::default() })).await;
            while let Ok(Some(message)) = again.next().await {
                if matches!(message, CoordinatorMessage::Pong(_)) {
                    return;
                }
            }
        }
    };
    tokio::time::timeout(super::harness::WAIT_TIMEOUT, restarted).await.expect("it gets a session");
}
