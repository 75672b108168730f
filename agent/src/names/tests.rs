//! What clients are answered: over the wire, after a restart, and without a leader.

use std::collections::BTreeMap;

use hickory_proto::op::{Edns, Message as Dns, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use mesh_core::manifest::{RecordData, RecordKind, Routing};
use mesh_providers::dns::Resolver;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::handler::{Via, respond};
use super::*;
use crate::fixtures::FakeClock;
use crate::lease::endpoint::PER_ADDRESS_MAX;

const ZONE: &str = "svc.example.com";
const RECORD: &str = "api.svc.example.com";

fn zones() -> Zones {
    let servers = [("ns-east.svc.example.com", "192.0.2.53:53"), ("ns-west.example.com", "198.51.100.53:53")];
    let servers = servers.map(|(name, at)| (name.to_owned(), at.parse().expect("an address")));
    Zones([(ZONE.to_owned(), servers.into())].into())
}

fn set(kind: RecordKind, routing: Routing, value: &str) -> RecordSet {
    let set_identifier = (routing != Routing::Simple).then(|| value.to_owned());
    let data = RecordData::Values { ttl_seconds: 5, values: vec![value.to_owned()] };
    RecordSet { kind, set_identifier, routing, health_check_id: None, data }
}

fn told(records: &[(&str, &[RecordSet])]) -> v1::ServedNames {
    let served = |(record, sets): &(&str, &[RecordSet])| Served {
        zone: ZONE.to_owned(),
        record: (*record).to_owned(),
        sets: sets.to_vec(),
        writer: None,
    };
    write(&records.iter().map(served).collect::<Vec<_>>())
}

fn a(value: &str) -> RecordSet {
    set(RecordKind::A, Routing::Simple, value)
}

struct Stand {
    clock: Arc<FakeClock>,
    names: Arc<Names>,
    at: SocketAddr,
    _served: AbortOnDropHandle<()>,
}

async fn raise(directory: &Path) -> Stand {
    let clock = FakeClock::new();
    let names = Names::open(&zones(), directory, Arc::clone(&clock) as Arc<dyn Clock>, |_| true);
    let listen = Some("127.0.0.1:0".parse().expect("an address"));
    let sockets =
        bind(&NameServerConfig { listen, zones: BTreeMap::new() }).await.expect("a port").expect("it listens");
    let at = sockets.address().expect("bound");
    let _served = start(sockets, &names, &CancellationToken::new());
    Stand { clock, names, at, _served }
}

impl Stand {
    async fn addresses(&self, name: &str) -> Vec<String> {
        let found = Resolver::new(vec![self.at]).addresses(name).await;
        found.map(|found| found.iter().map(ToString::to_string).collect()).unwrap_or_default()
    }
}

#[tokio::test]
async fn the_last_answer_stands_without_a_leader_also_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let first = raise(directory.path()).await;
    assert_eq!(first.addresses(RECORD).await, [""; 0], "no leader was heard");
    first.names.hear(Some(told(&[(RECORD, &[a("192.0.2.1")])]))).expect("understood");
    assert_eq!(first.addresses(RECORD).await, ["192.0.2.1"]);
    first.names.hear(Some(told(&[(RECORD, &[a("192.0.2.2")])]))).expect("understood");
    first.clock.advance(Duration::from_secs(86_400));
    assert_eq!(first.addresses(RECORD).await, ["192.0.2.2"], "a day without a quorum");
    let stored = || Names::open(&zones(), directory.path(), FakeClock::new() as Arc<dyn Clock>, |_| true);
    let is_stored = |names: &Names| names.table.borrow().served().iter().any(|name| name.sets == [a("192.0.2.2")]);
    for _ in 0..1_000 {
        if is_stored(&stored()) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    drop(first);

    let second = raise(directory.path()).await;
    assert_eq!(second.addresses(RECORD).await, [""; 0], "a leader may know better");
    second.clock.advance(HEARD_WITHIN);
    assert_eq!(second.addresses(RECORD).await, ["192.0.2.2"]);
}

fn question() -> Dns {
    let mut question = Dns::query();
    question.add_query(Query::query(Name::from_ascii("api.svc.example.com.").expect("a name"), RecordType::A));
    question
}

/// The answer of an agent whose name has 50 addresses: more than 512 bytes, and fewer than 1,232.
fn answer_to(question: &[u8], via: Via) -> Option<Dns> {
    let directory = tempfile::tempdir().expect("a directory");
    let names = Names::open(&zones(), directory.path(), FakeClock::new() as Arc<dyn Clock>, |_| true);
    let values = (1..=50).map(|last| format!("192.0.2.{last}")).collect();
    let many = RecordSet { data: RecordData::Values { ttl_seconds: 5, values }, ..a("") };
    names.hear(Some(told(&[(RECORD, &[many])]))).expect("understood");
    let (from, mut used_before) = ("192.0.2.200:53".parse().expect("an address"), vec![0xff; 2_000]);
    let answer = respond(&names, question, from, via, &mut used_before)?;
    assert!(answer.len() <= 1_232, "{} bytes", answer.len());
    Some(Dns::from_vec(answer).expect("a message"))
}

#[test]
fn an_answer_that_does_not_fit_or_is_beyond_the_limit_sends_the_client_to_tcp() {
    let (plain, mut large) = (question(), question());
    large.edns.insert(Edns::new()).set_max_payload(4_096);
    for (asked, via, is_whole) in [
        (&plain, Via::Udp, false),
        (&large, Via::Udp, true),
        (&plain, Via::Tcp, true),
        (&large, Via::UdpBeyondLimit, false),
    ] {
        let answer = answer_to(&asked.to_vec().expect("a message"), via).expect("an answer");
        assert_eq!((answer.metadata.id, &answer.queries), (asked.metadata.id, &asked.queries));
        assert_eq!((answer.answers.len() == 50, answer.metadata.truncation), (is_whole, !is_whole), "{via:?}");
        assert_eq!(answer.edns.map(|edns| edns.max_payload()), asked.edns.as_ref().map(|_| 1_232), "{via:?}");
    }
}

#[test]
fn a_message_that_is_no_question_gets_an_error_or_no_answer() {
    let code = |bytes: &[u8]| answer_to(bytes, Via::Udp).map(|answer| answer.metadata.response_code);
    let bytes = question().to_vec().expect("a message");
    assert_eq!(code(&bytes[..11]), None, "shorter than a header");
    assert_eq!(code(&bytes[..15]), Some(ResponseCode::FormErr));
    let answer = answer_to(&bytes, Via::Tcp).expect("an answer").to_vec().expect("a message");
    assert_eq!((code(&answer), code(&answer[..15])), (None, None), "a response, whole or damaged");
    let mut update = question();
    update.metadata.op_code = OpCode::Update;
    assert_eq!(code(&update.to_vec().expect("a message")), Some(ResponseCode::NotImp));
}

/// Is a question over this connection answered?
async fn is_answered(stream: &mut TcpStream) -> bool {
    let bytes = question().to_vec().expect("a message");
    let length = u16::try_from(bytes.len()).expect("a short one");
    let sent = stream.write_all(&[length.to_be_bytes().as_slice(), &bytes].concat()).await;
    sent.is_ok() && stream.read_u16().await.is_ok()
}

#[tokio::test]
async fn a_client_with_too_many_connections_loses_its_oldest() {
    let directory = tempfile::tempdir().expect("a directory");
    let stand = raise(directory.path()).await;
    let mut open = Vec::new();
    for _ in 0..=PER_ADDRESS_MAX {
        open.push(TcpStream::connect(stand.at).await.expect("a connection"));
    }
    let mut newest = open.pop().expect("one was opened");
    assert!(is_answered(&mut newest).await && is_answered(&mut newest).await, "a connection serves several questions");
    assert!(!is_answered(&mut open[0]).await, "it makes room");
}

#[test]
fn a_service_whose_writer_nobody_knows_keeps_its_answer_and_a_removed_one_loses_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let names = Names::open(&zones(), directory.path(), FakeClock::new() as Arc<dyn Clock>, |_| true);
    let sets = [a("192.0.2.1")];
    names.hear(Some(told(&[(RECORD, &sets)]))).expect("understood");
    names.hear(Some(told(&[(RECORD, &[])]))).expect("understood");
    names.hear(None).expect("nothing new");
    assert_eq!(names.table.borrow().served().len(), 1);
    names.hear(Some(told(&[]))).expect("understood");
    assert_eq!(names.table.borrow().served().len(), 0);
}

#[test]
fn a_name_of_which_nothing_is_known_is_not_denied() {
    let directory = tempfile::tempdir().expect("a directory");
    let names = Names::open(&zones(), directory.path(), FakeClock::new() as Arc<dyn Clock>, |_| true);
    let code = || {
        let name = Name::from_ascii("api.svc.example.com.").expect("a name");
        names.table.borrow().reply(&name, RecordType::A, 0, &|_| true).code
    };
    assert_eq!(code(), ResponseCode::ServFail, "no leader was heard, and nothing is stored");
    names.hear(Some(told(&[(RECORD, &[])]))).expect("understood");
    assert_eq!(code(), ResponseCode::ServFail, "nobody knows where its service writes");
    names.hear(Some(told(&[]))).expect("understood");
    assert_eq!(code(), ResponseCode::NXDomain);
}

#[test]
fn agents_of_a_region_that_may_not_write_leave_the_answer_to_others() {
    let (record, service, region) = (RECORD.to_owned(), "maip".to_owned(), "us-east-1".to_owned());
    let writers = vec![v1::NameWriter { record, service, region }];
    let told = v1::ServedNames { writers, ..told(&[(RECORD, &[a("192.0.2.1")])]) };
    let mut table = Table::new(&zones());
    table.take(read(told.clone()).expect("names")).expect("answers");
    assert_eq!(write(table.served()), told, "it is stored, too");
    let mark = format!("_mesh.{RECORD}");
    for (name, kind) in [(RECORD, RecordType::A), (mark.as_str(), RecordType::TXT)] {
        let name = Name::from_ascii(format!("{name}.")).expect("a name");
        let code = |may_write: bool| table.reply(&name, kind, 0, &|_| may_write).code;
        assert_eq!((code(true), code(false)), (ResponseCode::NoError, ResponseCode::ServFail), "{name}");
    }
}

fn table(records: &[(&str, &[RecordSet])]) -> Table {
    let mut table = Table::new(&zones());
    table.take(read(told(records)).expect("names")).expect("answers");
    table
}

#[test]
fn each_question_has_the_answer_of_the_rfcs() {
    let cname = set(RecordKind::Cname, Routing::Simple, "lb.example.net");
    let table = table(&[(RECORD, &[a("192.0.2.1")]), ("*.wild.svc.example.com", &[cname])]);
    use ResponseCode::{NXDomain, NoError, Refused};
    for (name, kind, code, answers, authority) in [
        (RECORD, RecordType::A, NoError, 1, 0),
        ("API.svc.Example.com", RecordType::A, NoError, 1, 0),
        (RECORD, RecordType::AAAA, NoError, 0, 1),
        (RECORD, RecordType::ANY, NoError, 1, 0),
        ("other.svc.example.com", RecordType::A, NXDomain, 0, 1),
        ("any.wild.svc.example.com", RecordType::A, NoError, 1, 0),
        ("wild.svc.example.com", RecordType::A, NoError, 0, 1),
        (ZONE, RecordType::SOA, NoError, 1, 0),
        (ZONE, RecordType::NS, NoError, 2, 0),
        (ZONE, RecordType::ANY, NoError, 1, 0),
        (ZONE, RecordType::A, NoError, 0, 1),
        ("ns-east.svc.example.com", RecordType::A, NoError, 1, 0),
        ("_mesh.api.svc.example.com", RecordType::TXT, NoError, 1, 0),
        (ZONE, RecordType::AXFR, Refused, 0, 0),
        (RECORD, RecordType::IXFR, Refused, 0, 0),
        ("www.example.com", RecordType::A, Refused, 0, 0),
    ] {
        let reply = table.reply(&Name::from_ascii(format!("{name}.")).expect("a name"), kind, 7, &|_| true);
        assert_eq!(
            (reply.code, reply.answers.len(), reply.authority.len()),
            (code, answers, authority),
            "{name} {kind}"
        );
    }
}

#[test]
fn a_wildcard_answers_only_for_names_that_do_not_exist() {
    let every = "*.svc.example.com";
    let table = table(&[(RECORD, &[a("192.0.2.1")]), (every, &[a("192.0.2.9")])]);
    let answer = |name: &str, kind| {
        let reply = table.reply(&Name::from_ascii(format!("{name}.")).expect("a name"), kind, 0, &|_| true);
        reply.answers.first().map(|record| record.data.to_string())
    };
    assert_eq!(answer("other.svc.example.com", RecordType::A).as_deref(), Some("192.0.2.9"));
    assert_eq!(answer("a.b.svc.example.com", RecordType::A).as_deref(), Some("192.0.2.9"));
    assert_eq!(answer(RECORD, RecordType::A).as_deref(), Some("192.0.2.1"));
    assert_eq!(answer("below.api.svc.example.com", RecordType::A), None, "RFC 4592, 2.2.1");
    assert_eq!(answer("ns-east.svc.example.com", RecordType::A).as_deref(), Some("192.0.2.53"), "a name server");
    for name in [RECORD, every] {
        assert!(answer(&format!("_mesh.{name}"), RecordType::TXT).is_some(), "the mark of {name} ends a move");
    }
}

#[test]
fn questions_are_shared_out_by_weight() {
    let weighted = |weight, value| set(RecordKind::A, Routing::Weighted(weight), value);
    let table = table(&[(RECORD, &[weighted(90, "192.0.2.1"), weighted(10, "192.0.2.2"), weighted(0, "192.0.2.3")])]);
    let name = Name::from_ascii("api.svc.example.com.").expect("a name");
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    for draw in 0..1_000 {
        let reply = table.reply(&name, RecordType::A, draw, &|_| true);
        *counts.entry(reply.answers[0].data.to_string()).or_default() += 1;
    }
    assert_eq!(counts, [("192.0.2.1".to_owned(), 900), ("192.0.2.2".to_owned(), 100)].into());
}

#[test]
fn a_network_that_asks_too_often_is_sent_to_tcp_and_others_are_answered() {
    let (clock, mut limit) = (FakeClock::new(), limit::Limit::default());
    let [loud, beside, other] = ["192.0.2.1", "192.0.2.9", "198.51.100.1"].map(|ip| ip.parse().expect("an address"));
    let allowed = (0..10_000).filter(|_| limit.allows(loud, clock.stamp())).count();
    assert!((1..1_000).contains(&allowed), "{allowed}");
    assert!(!limit.allows(beside, clock.stamp()) && limit.allows(other, clock.stamp()));
    clock.advance(Duration::from_secs(1));
    assert!(limit.allows(loud, clock.stamp()));
}
