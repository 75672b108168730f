//! What the agent keeps of its rights: on disk, at the gate, at the endpoint.

use std::path::Path;

use mesh_core::kinds::rds::RdsStep;
use mesh_core::plan::{Action, ResourceStep};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::fixtures::scripted::{Crash, CrashLog};
use crate::fixtures::{FakeClock, job, notice};
use crate::gate::Gate;
use crate::journal::{IntentId, Journal, JournalLog};

const LENGTH: Duration = Duration::from_secs(15);

fn maip() -> ServiceId {
    ServiceId::new("maip").expect("a name")
}

fn start(directory: &Path, clock: &Arc<FakeClock>, crash: Option<Crash>) -> Arc<Leases> {
    let journal = Journal::open(directory, clock.stamp().unix()).expect("the journal opens");
    let log: Arc<dyn Log> = Arc::new(CrashLog::new(JournalLog::new(journal), crash));
    let region = RegionId::new("us-east-1").expect("a name");
    let leases = Leases::start(log, Arc::clone(clock) as Arc<dyn Clock>, region, Duration::from_secs(10));
    let writers = ["us-east-1", "us-west-2"].map(|region| RegionId::new(region).expect("a name"));
    leases.watch(&BTreeMap::from([(maip(), Leased { length: LENGTH, writers: writers.into() })]));
    leases
}

fn west() -> RegionId {
    RegionId::new("us-west-2").expect("a name")
}

fn offer(generation: u64) -> v1::LeaseNews {
    let asks = vec![v1::AskedAgent { agent: "usw2-a".to_owned(), address: Some("127.0.0.1:1".to_owned()) }];
    v1::LeaseNews {
        service: "maip".to_owned(),
        floor: generation,
        lease: Some(v1::LeaseOffer { generation, length_ms: 15_000, asks_version: 1, asks }),
    }
}

fn ask(generation: u64) -> Ask {
    Ask { generation: Generation(generation), length: LENGTH, round: 1 }
}

fn floor(leases: &Leases) -> u64 {
    leases.standings().first().expect("maip has leases").floor
}

#[tokio::test]
async fn no_floor_is_told_that_is_not_on_disk() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, Some(Crash { at: 1, after: false }));
    leases.hear(vec![offer(4)], clock.stamp()).expect("understood");
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(floor(&leases), 0, "the disk has not taken it yet");
    assert!(leases.right(&maip()).expect("leased").standing.is_some(), "the lease itself is not on disk anyway");
}

#[tokio::test]
async fn a_revocation_is_on_disk_before_it_is_acknowledged() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    leases.hear(vec![offer(4)], clock.stamp()).expect("understood");
    leases.end(&maip(), Generation(5)).await.expect("written");
    assert_eq!(floor(&leases), 5);
    assert_eq!(leases.right(&maip()).expect("leased").standing, None);
    drop(leases);
    let leases = reopened(directory.path(), &clock).await;
    assert_eq!(floor(&leases), 5);
}

/// The journal is let go of when the last task that writes to it has ended.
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
    leases.end(&maip(), Generation(4)).await.expect("written");
    assert_eq!(leases.promise(&maip(), &west(), &ask(4)).await.expect("written"), Ok(()));
    drop(leases);
    clock.advance(LENGTH);
    let leases = reopened(directory.path(), &clock).await;
    leases.end(&maip(), Generation(5)).await.expect("written");
    assert_eq!(leases.standings().first().map(|told| told.promise_left_ms), Some(15_150));
    assert_eq!(leases.promise(&maip(), &west(), &ask(4)).await.expect("written"), Err(Refused::Newer(Generation(5))));
}

#[tokio::test]
async fn services_that_no_leader_reported_take_no_room() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    for number in 0..SERVICES_MAX {
        let made_up = ServiceId::new(format!("made-up-{number}")).expect("a name");
        for generation in [0, 1] {
            let refused = leases.promise(&made_up, &west(), &ask(generation)).await.expect("nothing is written");
            assert_eq!(refused, Err(Refused::UnknownService));
        }
    }
    leases.hear(vec![v1::LeaseNews { service: "new".to_owned(), ..offer(1) }], clock.stamp()).expect("understood");
    let right = leases.right(&ServiceId::new("new").expect("a name"));
    assert!(right.is_some_and(|right| right.standing.is_some()), "a new service gets its lease");
}

#[tokio::test]
async fn a_shorter_promise_does_not_replace_a_longer_one_on_disk() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    leases.end(&maip(), Generation(4)).await.expect("written");
    for seconds in [60, 3] {
        let ask = Ask { length: Duration::from_secs(seconds), ..ask(4) };
        assert_eq!(leases.promise(&maip(), &west(), &ask).await.expect("written"), Ok(()));
    }
    drop(leases);
    let leases = reopened(directory.path(), &clock).await;
    leases.end(&maip(), Generation(5)).await.expect("written");
    assert_eq!(leases.standings().first().map(|told| told.promise_left_ms), Some(60_600));
}

#[tokio::test]
async fn a_right_that_is_renewed_is_not_asked_for() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    assert!(leases.rounds().is_empty(), "it never had a lease");
    leases.hear(vec![offer(4)], clock.stamp()).expect("understood");
    clock.advance(Duration::from_secs(7));
    assert!(leases.rounds().is_empty(), "more than half is left");
    clock.advance(Duration::from_secs(2));
    let rounds = leases.rounds();
    let round = rounds.first().expect("nobody renews it");
    let giver = AgentId::new("usw2-a").expect("a name");
    assert!(leases.promised(&maip(), &giver, round.ask.round));
    clock.advance(Duration::from_secs(10));
    assert_eq!(leases.right(&maip()).map(|right| right.state()), Some("hold"), "the lease itself is over");
}

#[tokio::test]
async fn a_promise_from_far_away_counts_though_it_was_asked_for_again_meanwhile() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    leases.hear(vec![offer(4)], clock.stamp()).expect("understood");
    clock.advance(Duration::from_secs(8));
    let first = leases.rounds();
    clock.advance(Duration::from_millis(400));
    assert_eq!(leases.rounds(), first, "the same round");
    let round = first.first().expect("nobody renews it").ask.round;
    assert!(leases.promised(&maip(), &AgentId::new("usw2-a").expect("a name"), round));
    clock.advance(Duration::from_secs(8));
    let lost = leases.rounds();
    clock.advance(asking::ANSWER_WITHIN);
    assert_ne!(leases.rounds(), lost, "who has not answered by then is asked anew");
}

#[tokio::test]
async fn an_agent_without_an_address_on_the_list_means_no_hold() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    let mut offer = offer(4);
    offer.lease.as_mut().expect("a lease").asks.push(v1::AskedAgent { agent: "euc1-a".to_owned(), address: None });
    leases.hear(vec![offer], clock.stamp()).expect("understood");
    clock.advance(Duration::from_secs(10));
    assert!(leases.rounds().is_empty());
}

#[tokio::test]
async fn what_lets_a_region_write_waits_for_the_right_to_it() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    let gate = Gate::with_leases(Arc::clone(&clock) as Arc<dyn Clock>, Arc::clone(&leases));
    let mut promotion = job(4, 7);
    promotion.action =
        Action::Resource(ResourceStep::Rds(RdsStep::Promote { instance: "db".to_owned(), backup_retention_days: 7 }));
    let reboot = job(4, 8);
    gate.session_started();
    gate.offered(IntentId::from(&promotion));
    gate.offered(IntentId::from(&reboot));
    let nonce = gate.ping();
    assert!(gate.pong(nonce, BTreeSet::new()));
    assert!(gate.permits(&reboot), "it lets nobody write");
    assert!(!gate.permits(&promotion));
    leases.hear(vec![offer(3)], clock.stamp()).expect("understood");
    assert!(!gate.permits(&promotion), "the right is at another generation");
    leases.hear(vec![offer(4)], clock.stamp()).expect("understood");
    assert!(gate.permits(&promotion));
    let call = gate.begin(&promotion).expect("permitted");
    assert_eq!(leases.standings().first().and_then(|told| told.writes), Some(4));
    drop(call);
    leases.watch(&BTreeMap::new());
    leases.end(&maip(), Generation(9)).await.expect("written");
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
    leases.append(Event::Accepted(Box::new(promotion.clone()))).await.expect("written");
    let sent = Event::CallStarted { intent: intent.clone(), before: String::new() };
    leases.append(sent).await.expect("written");
    drop(leases);
    let leases = reopened(directory.path(), &clock).await;
    let gate = Gate::with_leases(Arc::clone(&clock) as Arc<dyn Clock>, Arc::clone(&leases));
    let writes = || leases.standings().first().and_then(|told| told.writes);
    gate.ended(&promotion);
    assert_eq!(writes(), Some(4), "it may still let the region write");
    let outcome = mesh_core::state::run::Outcome {
        result: mesh_core::state::run::OutcomeResult::Done,
        detail: String::new(),
        read_back: String::new(),
        before: String::new(),
        calls: 1,
        provider_wait: Duration::ZERO,
    };
    leases.append(Event::Outcome { intent, outcome }).await.expect("written");
    gate.ended(&promotion);
    assert_eq!(writes(), None, "otherwise the region could never be proven closed");
}

#[tokio::test]
async fn a_region_that_writes_by_order_reports_it() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    for (writes, reported) in [(false, None), (true, Some(1_004))] {
        leases
            .order(&maip(), Ordered { generation: Generation(1_004), writes, approvals: Vec::new() })
            .await
            .expect("written");
        let told = leases.standings();
        assert_eq!(told.first().map(|told| (told.floor, told.writes)), Some((1_004, reported)));
    }
    leases.hear(vec![offer(1_005)], clock.stamp()).expect("understood");
    assert_eq!(leases.right(&maip()).map(|right| right.state()), Some("lease"), "without a gap");
}

#[tokio::test]
async fn a_notice_beside_the_runs_ends_no_lease() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    let gate = Gate::with_leases(Arc::clone(&clock) as Arc<dyn Clock>, Arc::clone(&leases));
    leases.hear(vec![offer(4)], clock.stamp()).expect("understood");
    gate.acting(&notice(5, 7));
    let right = leases.right(&maip()).and_then(|right| right.standing);
    assert_eq!(right.map(|standing| standing.generation), Some(Generation(4)), "people hear of a run that has begun");
    gate.acting(&job(5, 8));
    assert_eq!(leases.right(&maip()).and_then(|right| right.standing), None, "a step of the newer run ends it");
}

#[tokio::test]
async fn the_endpoint_says_yes_only_while_the_region_may_write() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let leases = start(directory.path(), &clock, None);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let stop = CancellationToken::new();
    let served = tokio::spawn(endpoint::serve(listener, Arc::clone(&leases), stop.clone()));
    assert!(get(&address, "maip").await.starts_with("HTTP/1.1 503"), "an agent starts fenced");
    leases.hear(vec![offer(4)], clock.stamp()).expect("understood");
    let yes = get(&address, "maip").await;
    assert!(yes.starts_with("HTTP/1.1 200"), "{yes}");
    assert!(yes.contains(r#""state":"lease","generation":4,"left_ms":15000"#), "{yes}");
    assert!(get(&address, "other").await.starts_with("HTTP/1.1 404"));
    clock.advance(LENGTH);
    assert!(get(&address, "maip").await.starts_with("HTTP/1.1 503"));
    stop.cancel();
    served.await.expect("no panic").expect("it served");
}

async fn get(address: &str, service: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let request = format!("GET /v1/lease/{service} HTTP/1.1\r\nHost: mesh\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("an answer");
    answer
}
