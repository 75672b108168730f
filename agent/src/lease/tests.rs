//! The agent's write leases: on disk, at the gate, at the endpoint.

use std::path::Path;

use mesh_core::kinds::rds::RdsStep;
use mesh_core::plan::{Action, ResourceStep};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::fixtures::scripted::{Crash, CrashLog};
use crate::fixtures::{FakeClock, job, notification};
use crate::gate::CallGate;
use crate::journal::{IntentId, Journal, JournalLog};

const LEASE_DURATION: Duration = Duration::from_secs(15);

fn shop() -> ServiceId {
    ServiceId::new("shop").expect("a name")
}

fn start(directory: &Path, clock: &Arc<FakeClock>, crash: Option<Crash>) -> Arc<Leases> {
    let journal = Journal::open(directory, clock.stamp().unix()).expect("the journal opens");
    let log: Arc<dyn Log> = Arc::new(CrashLog::new(JournalLog::new(journal), crash));
    let region = RegionId::new("us-east-1").expect("a name");
    let leases = Leases::start(log, Arc::clone(clock) as Arc<dyn Clock>, region, Duration::from_secs(10));
    let writers = ["us-east-1", "us-west-2"].map(|region| RegionId::new(region).expect("a name"));
    leases.watch(&BTreeMap::from([(shop(), LeaseSettings { duration: LEASE_DURATION, writers: writers.into() })]));
    leases
}

fn west() -> RegionId {
    RegionId::new("us-west-2").expect("a name")
}

fn offer(generation: u64) -> v1::LeaseUpdate {
    let peers = vec![v1::LeasePeer { agent: "usw2-a".to_owned(), address: Some("127.0.0.1:1".to_owned()) }];
    v1::LeaseUpdate {
        service: "shop".to_owned(),
        min_generation: generation,
        lease: Some(v1::LeaseOffer { generation, length_ms: 15_000, peers_version: 1, peers }),
    }
}

fn promise_request(generation: u64) -> PromiseRequest {
    PromiseRequest { generation: Generation(generation), length: LEASE_DURATION, round: 1 }
}

fn min_generation(leases: &Leases) -> u64 {
    leases.statuses().first().expect("shop has leases").min_generation
}

#[tokio::test]
async fn a_min_generation_is_reported_only_when_it_is_on_disk() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, Some(Crash { at: 1, after: false }));
    leases.handle_updates(vec![offer(4)], clock.stamp()).expect("understood");
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(min_generation(&leases), 0, "the disk has not taken it yet");
    assert!(
        leases.write_lease(&shop()).expect("leased").active_lease.is_some(),
        "the lease itself is not on disk anyway"
    );
}

#[tokio::test]
async fn a_revocation_is_on_disk_before_it_is_acknowledged() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    leases.handle_updates(vec![offer(4)], clock.stamp()).expect("understood");
    leases.revoke_below(&shop(), Generation(5)).await.expect("written");
    assert_eq!(min_generation(&leases), 5);
    assert_eq!(leases.write_lease(&shop()).expect("leased").active_lease, None);
    drop(leases);
    let leases = reopened(directory.path(), &clock).await;
    assert_eq!(min_generation(&leases), 5);
}

/// The journal is released when the last task that writes to it has ended.
async fn reopened(directory: &Path, clock: &Arc<FakeClock>) -> Arc<Leases> {
    for _ in 0..100_000 {
        if Journal::open(directory, clock.stamp().unix()).is_ok() {
            return start(directory, clock, None);
        }
        tokio::task::yield_now().await;
    }
    panic!("the journal stays in use");
}

#[tokio::test]
async fn a_promise_survives_a_restart_and_runs_in_full_again() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    leases.revoke_below(&shop(), Generation(4)).await.expect("written");
    assert_eq!(leases.promise(&shop(), &west(), &promise_request(4)).await.expect("written"), Ok(()));
    drop(leases);
    clock.advance(LEASE_DURATION);
    let leases = reopened(directory.path(), &clock).await;
    leases.revoke_below(&shop(), Generation(5)).await.expect("written");
    assert_eq!(leases.statuses().first().map(|status| status.promise_left_ms), Some(15_150));
    assert_eq!(
        leases.promise(&shop(), &west(), &promise_request(4)).await.expect("written"),
        Err(PromiseRefusal::Newer(Generation(5)))
    );
}

#[tokio::test]
async fn services_that_no_leader_reported_use_no_capacity() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    for number in 0..SERVICES_MAX {
        let unknown = ServiceId::new(format!("made-up-{number}")).expect("a name");
        for generation in [0, 1] {
            let refused =
                leases.promise(&unknown, &west(), &promise_request(generation)).await.expect("nothing is written");
            assert_eq!(refused, Err(PromiseRefusal::UnknownService));
        }
    }
    leases
        .handle_updates(vec![v1::LeaseUpdate { service: "new".to_owned(), ..offer(1) }], clock.stamp())
        .expect("understood");
    let lease = leases.write_lease(&ServiceId::new("new").expect("a name"));
    assert!(lease.is_some_and(|lease| lease.active_lease.is_some()), "a new service gets its lease");
}

#[tokio::test]
async fn a_shorter_promise_does_not_replace_a_longer_one_on_disk() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    leases.revoke_below(&shop(), Generation(4)).await.expect("written");
    for seconds in [60, 3] {
        let request = PromiseRequest { length: Duration::from_secs(seconds), ..promise_request(4) };
        assert_eq!(leases.promise(&shop(), &west(), &request).await.expect("written"), Ok(()));
    }
    drop(leases);
    let leases = reopened(directory.path(), &clock).await;
    leases.revoke_below(&shop(), Generation(5)).await.expect("written");
    assert_eq!(leases.statuses().first().map(|status| status.promise_left_ms), Some(60_600));
}

#[tokio::test]
async fn a_lease_that_is_renewed_needs_no_promises() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    assert!(leases.rounds().is_empty(), "it never had a lease");
    leases.handle_updates(vec![offer(4)], clock.stamp()).expect("understood");
    clock.advance(Duration::from_secs(7));
    assert!(leases.rounds().is_empty(), "more than half is left");
    clock.advance(Duration::from_secs(2));
    let rounds = leases.rounds();
    let round = rounds.first().expect("nobody renews it");
    let peer = AgentId::new("usw2-a").expect("a name");
    assert!(leases.record_promise(&shop(), &peer, round.request.round));
    clock.advance(Duration::from_secs(10));
    assert_eq!(leases.write_lease(&shop()).map(|lease| lease.state()), Some("extension"), "the lease itself is over");
}

#[tokio::test]
async fn a_slow_promise_counts_although_it_was_requested_again_meanwhile() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    leases.handle_updates(vec![offer(4)], clock.stamp()).expect("understood");
    clock.advance(Duration::from_secs(8));
    let first = leases.rounds();
    clock.advance(Duration::from_millis(400));
    assert_eq!(leases.rounds(), first, "the same round");
    let round = first.first().expect("nobody renews it").request.round;
    assert!(leases.record_promise(&shop(), &AgentId::new("usw2-a").expect("a name"), round));
    clock.advance(Duration::from_secs(8));
    let lost = leases.rounds();
    clock.advance(extension::RESPONSE_TIMEOUT);
    assert_ne!(leases.rounds(), lost, "who has not answered by then is asked anew");
}

#[tokio::test]
async fn a_lease_peer_without_an_address_prevents_an_extension() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    let mut offer = offer(4);
    offer.lease.as_mut().expect("a lease").peers.push(v1::LeasePeer { agent: "euc1-a".to_owned(), address: None });
    leases.handle_updates(vec![offer], clock.stamp()).expect("understood");
    clock.advance(Duration::from_secs(10));
    assert!(leases.rounds().is_empty());
}

#[tokio::test]
async fn a_call_that_enables_writes_waits_for_the_write_lease() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    let gate = CallGate::with_leases(Arc::clone(&clock) as Arc<dyn Clock>, Arc::clone(&leases));
    let mut promotion = job(4, 7);
    promotion.action =
        Action::Resource(ResourceStep::Rds(RdsStep::Promote { instance: "db".to_owned(), backup_retention_days: 7 }));
    let reboot = job(4, 8);
    gate.session_started();
    gate.record_offer(IntentId::from(&promotion));
    gate.record_offer(IntentId::from(&reboot));
    let nonce = gate.ping();
    assert!(gate.pong(nonce, BTreeSet::new()));
    assert!(gate.permits(&reboot), "it lets nobody write");
    assert!(!gate.permits(&promotion));
    leases.handle_updates(vec![offer(3)], clock.stamp()).expect("understood");
    assert!(!gate.permits(&promotion), "the right is at another generation");
    leases.handle_updates(vec![offer(4)], clock.stamp()).expect("understood");
    assert!(gate.permits(&promotion));
    let call = gate.begin_call(&promotion).expect("permitted");
    assert_eq!(leases.statuses().first().and_then(|status| status.writes), Some(4));
    drop(call);
    leases.watch(&BTreeMap::new());
    leases.revoke_below(&shop(), Generation(9)).await.expect("written");
    assert!(gate.permits(&promotion), "a service without leases is held back by nothing here");
}

#[tokio::test]
async fn a_call_from_before_a_restart_is_open_until_its_outcome_is_in_the_journal() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    let mut promotion = job(4, 7);
    promotion.action =
        Action::Resource(ResourceStep::Rds(RdsStep::Promote { instance: "db".to_owned(), backup_retention_days: 7 }));
    let intent = IntentId::from(&promotion);
    leases.append(JournalEvent::Accepted(Box::new(promotion.clone()))).await.expect("written");
    let sent = JournalEvent::CallStarted { intent: intent.clone(), before: String::new() };
    leases.append(sent).await.expect("written");
    drop(leases);
    let leases = reopened(directory.path(), &clock).await;
    let gate = CallGate::with_leases(Arc::clone(&clock) as Arc<dyn Clock>, Arc::clone(&leases));
    let writes = || leases.statuses().first().and_then(|status| status.writes);
    gate.record_finished(&promotion);
    assert_eq!(writes(), Some(4), "it may still let the region write");
    let outcome = mesh_core::state::run::Outcome {
        result: mesh_core::state::run::OutcomeResult::Done,
        detail: String::new(),
        read_back: String::new(),
        before: String::new(),
        calls: 1,
        provider_wait: Duration::ZERO,
    };
    leases.append(JournalEvent::Outcome { intent, outcome }).await.expect("written");
    gate.record_finished(&promotion);
    assert_eq!(writes(), None, "otherwise the region could never be proven fenced");
}

#[tokio::test]
async fn a_region_that_writes_by_order_reports_it() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    for (writes, reported) in [(false, None), (true, Some(1_004))] {
        leases
            .order(&shop(), EmergencyRecord { generation: Generation(1_004), writes, approvals: Vec::new() })
            .await
            .expect("written");
        let status = leases.statuses();
        assert_eq!(status.first().map(|status| (status.min_generation, status.writes)), Some((1_004, reported)));
    }
    leases.handle_updates(vec![offer(1_005)], clock.stamp()).expect("understood");
    assert_eq!(leases.write_lease(&shop()).map(|lease| lease.state()), Some("lease"), "without a gap");
}

#[tokio::test]
async fn a_notification_outside_a_run_ends_no_lease() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    let gate = CallGate::with_leases(Arc::clone(&clock) as Arc<dyn Clock>, Arc::clone(&leases));
    leases.handle_updates(vec![offer(4)], clock.stamp()).expect("understood");
    gate.record_accepted(&notification(5, 7));
    let lease = leases.write_lease(&shop()).and_then(|lease| lease.active_lease);
    assert_eq!(
        lease.map(|active_lease| active_lease.generation),
        Some(Generation(4)),
        "people hear of a run that has begun"
    );
    gate.record_accepted(&job(5, 8));
    assert_eq!(
        leases.write_lease(&shop()).and_then(|lease| lease.active_lease),
        None,
        "a step of the newer run ends it"
    );
}

#[tokio::test]
async fn the_endpoint_returns_200_only_while_the_region_may_write() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let stop = CancellationToken::new();
    let server = tokio::spawn(endpoint::serve(listener, Arc::clone(&leases), stop.clone()));
    assert!(get(&address, "shop").await.starts_with("HTTP/1.1 503"), "an agent starts fenced");
    leases.handle_updates(vec![offer(4)], clock.stamp()).expect("understood");
    let response = get(&address, "shop").await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert!(response.contains(r#""state":"lease","generation":4,"left_ms":15000"#), "{response}");
    assert!(get(&address, "other").await.starts_with("HTTP/1.1 404"));
    clock.advance(LEASE_DURATION);
    assert!(get(&address, "shop").await.starts_with("HTTP/1.1 503"));
    stop.cancel();
    server.await.expect("no panic").expect("it served");
}

async fn get(address: &str, service: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let request = format!("GET /v1/lease/{service} HTTP/1.1\r\nHost: mesh\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("an answer");
    response
}
