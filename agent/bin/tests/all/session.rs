//! The agent's session with fake coordinators, over real mTLS gRPC.

use std::sync::Arc;
use std::time::Duration;

use mesh_agent::agent;
use mesh_agent::config::{AgentConfig, TimingConfig};
use mesh_core::auth::AccessRole;
use mesh_core::kinds::ResourceSpec;
use mesh_core::kinds::rds::{Rds, RdsInstance, RdsStep, ReplicaPlacement};
use mesh_core::manifest::Resource;
use mesh_core::plan::Action;
use mesh_proto::v1;
use mesh_runtime::shutdown::Shutdown;
use tokio::task::JoinHandle;
use v1::to_agent::Message as Outbound;

use crate::support::backends::FakeProvider;
use crate::support::coordinator::{Coordinator, FakeState, RaftRole};
use crate::support::pki::Mesh;

struct Agent {
    provider: Arc<FakeProvider>,
    shutdown: Shutdown,
    running: JoinHandle<anyhow::Result<()>>,
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.running.abort();
    }
}

fn config(mesh: &Mesh, coordinators: &[&Coordinator]) -> AgentConfig {
    AgentConfig {
        aws_events: None,
        mesh: "demo".to_owned(),
        agent: "use1-a".parse().expect("a name"),
        region: "us-east-1".parse().expect("a region"),
        coordinators: coordinators.iter().map(|coordinator| coordinator.address.clone()).collect(),
        data_dir: mesh.path().join("data"),
        tls: mesh.issue(AccessRole::Agent, "us-east-1", "use1-a"),
        aws: Default::default(),
        dns: Default::default(),
        credentials_dir: None,
        postgresql: Default::default(),
        log: Default::default(),
        metrics: Default::default(),
        timing: TimingConfig::default(),
        lease: Default::default(),
        traffic: Default::default(),
        name_server: Default::default(),
        hooks: Default::default(),
        programs: Default::default(),
    }
}

fn start(mesh: &Mesh, coordinators: &[&Coordinator]) -> Agent {
    let config = config(mesh, coordinators);
    let identities = agent::identities(&config).expect("its own certificate");
    let provider = Arc::new(FakeProvider::default());
    let (backends, shutdown) = (provider.backends(), Shutdown::manual(Duration::from_secs(10)));
    let token = shutdown.clone();
    let running = tokio::spawn(async move { agent::run(&config, identities, backends, &token).await });
    Agent { provider, shutdown, running }
}

const LEADER: RaftRole = RaftRole::Leader { term: 3 };

fn job(seq: u64) -> v1::Job {
    let reboot = RdsStep::Reboot { instance: "db".to_owned() };
    v1::Job {
        service: "shop".to_owned(),
        run: "shop-g3".to_owned(),
        step: "rds-reboot-database".to_owned(),
        direction: v1::Direction::Forward.into(),
        generation: 3,
        intent: seq,
        key: "shop-g3/rds-reboot-database".to_owned(),
        region: "us-east-1".to_owned(),
        action: Some(Action::Resource(reboot.into()).into()),
        time_left_ms: 300_000,
        retry: Some(v1::RetryPolicy { attempts_max: 3, backoff_min_ms: 100, backoff_max_ms: 1000 }),
        ..v1::Job::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hint_to_the_leader_is_followed() {
    let mesh = Mesh::new();
    let leader = Coordinator::start(&mesh, "c2", LEADER).await;
    let hint = Some(leader.address.clone());
    let follower = Coordinator::start(&mesh, "c1", RaftRole::Follower { leader: hint }).await;
    let _agent = start(&mesh, &[&follower]);
    let session = leader.session(0).await;
    assert_eq!((session.hello.agent.as_str(), session.hello.region.as_str()), ("use1-a", "us-east-1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stops_responding_is_reached_through_a_follower_and_directly_once_it_answers_again() {
    let mesh = Mesh::new();
    let leader = Coordinator::start(&mesh, "c1", LEADER).await;
    let forwarding = RaftRole::Forwarding { leader: leader.address.clone(), term: 3 };
    let follower = Coordinator::start(&mesh, "c2", forwarding).await;
    let agent = start(&mesh, &[&leader, &follower]);
    leader.session(0).await;
    leader.state().answers_pings = false;
    let forwarded = follower.session(0).await;
    assert_eq!(forwarded.hello.forward_to.as_ref(), Some(&leader.address));
    follower.send(Outbound::Offer(job(7)));
    follower.wait_for("the outcome", |state| state.sessions[0].outcomes.first().cloned()).await;
    assert_eq!(agent.provider.calls(), 1, "a run goes on over the other way");
    leader.state().answers_pings = true;
    let direct = leader.session(1).await;
    assert_eq!(direct.hello.forward_to, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_named_and_cannot_be_reached_is_reached_through_the_follower_that_named_it() {
    let mesh = Mesh::new();
    let unreachable = "127.0.0.1:1".to_owned();
    let follower = Coordinator::start(&mesh, "c1", RaftRole::Forwarding { leader: unreachable.clone(), term: 3 }).await;
    let _agent = start(&mesh, &[&follower]);
    assert_eq!(follower.session(0).await.hello.forward_to, Some(unreachable));
    follower.disconnect();
    follower.session(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_session_is_opened_again() {
    let mesh = Mesh::new();
    let leader = Coordinator::start(&mesh, "c1", LEADER).await;
    let _agent = start(&mesh, &[&leader]);
    for number in 0..3 {
        leader.session(number).await;
        leader.disconnect();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unresponsive_leader_is_left_for_another() {
    let mesh = Mesh::new();
    let silent = Coordinator::start(&mesh, "c1", LEADER).await;
    let leader = Coordinator::start(&mesh, "c2", RaftRole::Leader { term: 4 }).await;
    silent.state().answers_pings = false;
    let _agent = start(&mesh, &[&silent, &leader]);
    silent.session(0).await;
    leader.session(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_of_an_older_term_is_refused() {
    let mesh = Mesh::new();
    let leader = Coordinator::start(&mesh, "c1", LEADER).await;
    let _agent = start(&mesh, &[&leader]);
    leader.session(0).await;
    leader.state().role = RaftRole::Leader { term: 2 };
    leader.disconnect();
    let old =
        leader.wait_for("two refused sessions", |state| (state.sessions.len() > 2).then(|| state.sessions[1].clone()));
    assert_eq!(old.await.pings, 0, "it must not get a session");
    let number = {
        let mut state = leader.state();
        state.role = LEADER;
        state.sessions.len()
    };
    let reconnected = |state: &FakeState| state.sessions[number..].iter().any(|s| s.pings > 0).then_some(());
    leader.wait_for("a session in the known term", reconnected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outcome_is_sent_in_every_session_until_it_is_acknowledged() {
    let mesh = Mesh::new();
    let leader = Coordinator::start(&mesh, "c1", LEADER).await;
    leader.state().acknowledges = false;
    let agent = start(&mesh, &[&leader]);
    leader.session(0).await;
    leader.send(Outbound::Offer(job(7)));
    for number in 0..2 {
        let report = leader
            .wait_for("the outcome", |state| {
                state.sessions.get(number).and_then(|session| session.outcomes.first()).cloned()
            })
            .await;
        assert_eq!((report.intent, report.run.as_str()), (7, "shop-g3"));
        let outcome = report.outcome.expect("an outcome");
        assert_eq!(outcome.result, v1::OutcomeResult::Done as i32, "{outcome:?}");
        leader.disconnect();
    }
    let third = leader.session(2).await;
    assert_eq!(third.hello.unfinished, [7]);
    leader.state().acknowledges = true;
    // From the third session on every report is answered; a session that is ended too early may lose the answer.
    for number in 2..60 {
        leader
            .wait_for("a report, or nothing to report", |state| {
                let session = state.sessions.get(number)?;
                (session.hello.unfinished.is_empty() || !session.outcomes.is_empty()).then_some(())
            })
            .await;
        if leader.session(number).await.hello.unfinished.is_empty() {
            assert_eq!(agent.provider.calls(), 1);
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
        leader.disconnect();
    }
    panic!("the acknowledgement was never taken");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_offer_of_the_same_intent_is_answered_from_the_journal() {
    let mesh = Mesh::new();
    let leader = Coordinator::start(&mesh, "c1", LEADER).await;
    leader.state().acknowledges = false;
    let agent = start(&mesh, &[&leader]);
    leader.session(0).await;
    leader.send(Outbound::Offer(job(7)));
    leader.wait_for("the outcome", |state| state.sessions[0].outcomes.first().cloned()).await;
    leader.send(Outbound::Offer(job(7)));
    leader.wait_for("it again", |state| state.sessions[0].outcomes.get(1).cloned()).await;
    assert_eq!(agent.provider.calls(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_run_waits_and_a_halt_is_acknowledged() {
    let mesh = Mesh::new();
    let leader = Coordinator::start(&mesh, "c1", LEADER).await;
    leader.state().paused.push("shop-g3".to_owned());
    let agent = start(&mesh, &[&leader]);
    leader.session(0).await;
    leader.send(Outbound::Halt(v1::Halt { run: "shop-g3".to_owned() }));
    leader.wait_for("the acknowledgement", |state| state.sessions[0].halted.first().cloned()).await;
    leader.send(Outbound::Offer(job(7)));
    let pings = leader.session(0).await.pings;
    leader.wait_for("further pings", |state| (state.sessions[0].pings > pings + 1).then_some(())).await;
    assert_eq!(agent.provider.calls(), 0);
    leader.state().paused.clear();
    leader.wait_for("the outcome", |state| state.sessions[0].outcomes.first().cloned()).await;
    assert_eq!(agent.provider.calls(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_for_a_ping_is_followed_before_the_next_message() {
    let mesh = Mesh::new();
    let leader = Coordinator::start(&mesh, "c1", LEADER).await;
    let _agent = start(&mesh, &[&leader]);
    let before = leader.session(0).await;
    assert!(!before.hello.serves_dns && !before.hello.serves_health_checks, "it listens for neither");
    (0..5).for_each(|_| leader.send(Outbound::PingNow(v1::PingNow {})));
    leader.send(Outbound::Halt(v1::Halt { run: "shop-g3".to_owned() }));
    let halted = |state: &FakeState| state.sessions.first().filter(|session| !session.halted.is_empty()).cloned();
    assert!(leader.wait_for("the halt's acknowledgement", halted).await.pings >= before.pings + 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_is_answered_without_a_call() {
    let mesh = Mesh::new();
    let leader = Coordinator::start(&mesh, "c1", LEADER).await;
    let agent = start(&mesh, &[&leader]);
    leader.session(0).await;
    leader.send(Outbound::Check(v1::CheckRequest { id: 42, job: Some(job(0)) }));
    let report = leader.wait_for("the report", |state| state.sessions[0].checks.first().cloned()).await;
    assert_eq!((report.id, report.result()), (42, v1::CheckResult::Ready));
    assert_eq!(agent.provider.calls(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watched_checks_become_signals_about_every_region() {
    let mesh = Mesh::new();
    let leader = Coordinator::start(&mesh, "c1", LEADER).await;
    let _agent = start(&mesh, &[&leader]);
    leader.session(0).await;
    leader.send(Outbound::Watchlist(v1::Watchlist { services: vec![watched()], ..Default::default() }));
    let find = |region: &'static str, subject: &'static str| {
        move |state: &FakeState| {
            let signals = state.sessions.iter().flat_map(|session| &session.signals);
            signals.filter(|s| s.region == region && s.subject == subject).find_map(|s| s.reading.clone())
        }
    };
    use v1::signal::Reading;
    let up = leader.wait_for("us-west-2", find("us-west-2", "health")).await;
    assert!(matches!(up, Reading::PassingMs(3)), "{up:?}");
    let down = leader.wait_for("eu-west-1", find("eu-west-1", "health")).await;
    assert!(matches!(down, Reading::Failing(_)), "{down:?}");
    let lag = leader.wait_for("the lag of this region's replica", find("us-east-1", "database")).await;
    assert!(matches!(lag, Reading::ReplicaLagMs(2000)), "{lag:?}");
}

fn watched() -> v1::WatchedService {
    let text = |text: &str| text.to_owned();
    let urls = [("us-west-2", "http://up/"), ("eu-west-1", "http://dead/")];
    let http = v1::HttpProbe {
        urls: urls.iter().map(|(region, url)| (text(region), text(url))).collect(),
        expect_status: 200,
        ..v1::HttpProbe::default()
    };
    let check = v1::Check {
        name: text("health"),
        interval_ms: 200,
        timeout_ms: 1000,
        failure_threshold: 1,
        success_threshold: 1,
        critical: true,
        probe: Some(v1::check::Probe::Http(http)),
        ..v1::Check::default()
    };
    let instance = RdsInstance {
        instance: text("replica"),
        security_groups: [text("sg-1")].into(),
        fence_security_group: text("sg-0"),
        placement: ReplicaPlacement::default(),
    };
    let rds = Rds { instances: [("us-east-1".parse().expect("a region"), instance)].into(), backup_retention_days: 7 };
    let manifest = v1::Manifest {
        service: text("shop"),
        writer: v1::WriterMode::Single.into(),
        regions: [
            (text("us-west-2"), v1::RegionRole::Primary.into()),
            (text("us-east-1"), v1::RegionRole::Standby.into()),
        ]
        .into(),
        rto_ms: 60_000,
        rpo_ms: 60_000,
        checks: vec![check],
        resources: vec![(&Resource { name: text("database"), kind: ResourceSpec::Rds(rds) }).into()],
        policy: Some(v1::Policy {
            automatic: v1::AutomaticMode::Off.into(),
            fence_timeout_ms: 1000,
            catch_up_timeout_ms: 1000,
            scale_timeout_ms: 1000,
            gate_timeout_ms: 1000,
            promote_timeout_ms: 1000,
            traffic_timeout_ms: 1000,
            verify_timeout_ms: 1000,
            notification_timeout_ms: 1000,
            ..v1::Policy::default()
        }),
        ..v1::Manifest::default()
    };
    v1::WatchedService { manifest: Some(manifest), active: text("us-west-2"), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draining_agent_leaves_its_intents_to_the_next_start() {
    let mesh = Mesh::new();
    let leader = Coordinator::start(&mesh, "c1", LEADER).await;
    leader.state().paused.push("shop-g3".to_owned());
    let mut agent = start(&mesh, &[&leader]);
    leader.session(0).await;
    leader.send(Outbound::Offer(job(7)));
    leader.disconnect();
    assert_eq!(leader.session(1).await.hello.unfinished, [7]);
    agent.shutdown.begin();
    (&mut agent.running).await.expect("no panic").expect("it stops as asked");
    drop(agent);
    let agent = start(&mesh, &[&leader]);
    assert_eq!(leader.session(2).await.hello.unfinished, [7]);
    leader.state().paused.clear();
    leader.send(Outbound::Offer(job(7)));
    leader.wait_for("the outcome", |state| state.sessions[2].outcomes.first().cloned()).await;
    assert_eq!(agent.provider.calls(), 1);
}

#[test]
fn another_agents_certificate_is_refused() {
    let mesh = Mesh::new();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let _entered = runtime.enter();
    let coordinators: [&Coordinator; 0] = [];
    let mut wrong = config(&mesh, &coordinators);
    wrong.tls = mesh.issue(AccessRole::Agent, "us-east-1", "use1-b");
    let error = agent::identities(&wrong).expect_err("it is another's");
    assert!(error.to_string().contains("use1-b"), "{error}");
    wrong.tls = mesh.issue(AccessRole::Viewer, "us-east-1", "use1-a");
    assert!(agent::identities(&wrong).is_err(), "it is a person's");
}
