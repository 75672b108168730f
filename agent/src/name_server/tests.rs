//! DNS responses: over the wire, after a restart, and without a leader.

use std::collections::BTreeMap;

use hickory_proto::op::{Edns, Message as Dns, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use mesh_core::manifest::{RecordData, RecordKind, RoutingPolicy};
use mesh_providers::dns::Resolver;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::handler::{Transport, respond};
use super::*;
use crate::fixtures::FakeClock;
use crate::lease::endpoint::PER_ADDRESS_MAX;

const ZONE: &str = "svc.example.com";
const RECORD: &str = "api.svc.example.com";

fn zones() -> ZoneNameServers {
    let servers = [("ns-east.svc.example.com", "192.0.2.53:53"), ("ns-west.example.com", "198.51.100.53:53")];
    let servers = servers.map(|(name, address)| (name.to_owned(), address.parse().expect("an address")));
    ZoneNameServers([(ZONE.to_owned(), servers.into())].into())
}

fn set(kind: RecordKind, routing: RoutingPolicy, value: &str) -> RecordSet {
    let set_identifier = (routing != RoutingPolicy::Simple).then(|| value.to_owned());
    let data = RecordData::Values { ttl_seconds: 5, values: vec![value.to_owned()] };
    RecordSet { kind, set_identifier, routing, health_check_id: None, data }
}

fn served_names(records: &[(&str, &[RecordSet])]) -> v1::ServedNames {
    let to_served = |(record, sets): &(&str, &[RecordSet])| ServedName {
        zone: ZONE.to_owned(),
        record: (*record).to_owned(),
        sets: sets.to_vec(),
        writer: None,
    };
    encode(&records.iter().map(to_served).collect::<Vec<_>>())
}

fn a(value: &str) -> RecordSet {
    set(RecordKind::A, RoutingPolicy::Simple, value)
}

struct Harness {
    clock: Arc<FakeClock>,
    server: Arc<NameServer>,
    address: SocketAddr,
    _server: AbortOnDropHandle<()>,
}

async fn start_harness(directory: &Path) -> Harness {
    let clock = FakeClock::new();
    let server = NameServer::open(&zones(), directory, Arc::clone(&clock) as Arc<dyn Clock>, |_| true);
    let listen = Some("127.0.0.1:0".parse().expect("an address"));
    let sockets =
        bind(&NameServerConfig { listen, zones: BTreeMap::new() }).await.expect("a port").expect("it listens");
    let address = sockets.address().expect("bound");
    let _server = start(sockets, &server, &CancellationToken::new());
    Harness { clock, server, address, _server }
}

impl Harness {
    async fn addresses(&self, name: &str) -> Vec<String> {
        let addresses = Resolver::new(vec![self.address]).addresses(name).await;
        addresses.map(|addresses| addresses.iter().map(ToString::to_string).collect()).unwrap_or_default()
    }
}

#[tokio::test]
async fn the_last_answer_is_served_without_a_leader_also_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let first = start_harness(directory.path()).await;
    assert_eq!(first.addresses(RECORD).await, [""; 0], "no leader contact");
    first.server.handle_update(Some(served_names(&[(RECORD, &[a("192.0.2.1")])]))).expect("understood");
    assert_eq!(first.addresses(RECORD).await, ["192.0.2.1"]);
    first.server.handle_update(Some(served_names(&[(RECORD, &[a("192.0.2.2")])]))).expect("understood");
    first.clock.advance(Duration::from_secs(86_400));
    assert_eq!(first.addresses(RECORD).await, ["192.0.2.2"], "a day without a quorum");
    let stored = || NameServer::open(&zones(), directory.path(), FakeClock::new() as Arc<dyn Clock>, |_| true);
    let is_stored =
        |server: &NameServer| server.table.borrow().served().iter().any(|name| name.sets == [a("192.0.2.2")]);
    for _ in 0..1_000 {
        if is_stored(&stored()) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    drop(first);

    let second = start_harness(directory.path()).await;
    assert_eq!(second.addresses(RECORD).await, [""; 0], "a leader may know better");
    second.clock.advance(LEADER_WAIT);
    assert_eq!(second.addresses(RECORD).await, ["192.0.2.2"]);
}

fn query() -> Dns {
    let mut query = Dns::query();
    query.add_query(Query::query(Name::from_ascii("api.svc.example.com.").expect("a name"), RecordType::A));
    query
}

/// The answer of an agent whose name has 50 addresses: more than 512 bytes, and fewer than 1,232.
fn answer_to(query: &[u8], transport: Transport) -> Option<Dns> {
    let directory = tempfile::tempdir().expect("a directory");
    let server = NameServer::open(&zones(), directory.path(), FakeClock::new() as Arc<dyn Clock>, |_| true);
    let values = (1..=50).map(|last| format!("192.0.2.{last}")).collect();
    let many = RecordSet { data: RecordData::Values { ttl_seconds: 5, values }, ..a("") };
    server.handle_update(Some(served_names(&[(RECORD, &[many])]))).expect("understood");
    let (from, mut used_before) = ("192.0.2.200:53".parse().expect("an address"), vec![0xff; 2_000]);
    let answer = respond(&server, query, from, transport, &mut used_before)?;
    assert!(answer.len() <= 1_232, "{} bytes", answer.len());
    Some(Dns::from_vec(answer).expect("a message"))
}

#[test]
fn an_answer_that_does_not_fit_or_is_beyond_the_limit_sends_the_client_to_tcp() {
    let (plain, mut large) = (query(), query());
    large.edns.insert(Edns::new()).set_max_payload(4_096);
    for (request, transport, is_complete) in [
        (&plain, Transport::Udp, false),
        (&large, Transport::Udp, true),
        (&plain, Transport::Tcp, true),
        (&large, Transport::UdpRateLimited, false),
    ] {
        let answer = answer_to(&request.to_vec().expect("a message"), transport).expect("an answer");
        assert_eq!((answer.metadata.id, &answer.queries), (request.metadata.id, &request.queries));
        assert_eq!(
            (answer.answers.len() == 50, answer.metadata.truncation),
            (is_complete, !is_complete),
            "{transport:?}"
        );
        assert_eq!(answer.edns.map(|edns| edns.max_payload()), request.edns.as_ref().map(|_| 1_232), "{transport:?}");
    }
}

#[test]
fn a_message_that_is_not_a_query_gets_an_error_or_no_answer() {
    let code = |bytes: &[u8]| answer_to(bytes, Transport::Udp).map(|answer| answer.metadata.response_code);
    let bytes = query().to_vec().expect("a message");
    assert_eq!(code(&bytes[..11]), None, "shorter than a header");
    assert_eq!(code(&bytes[..15]), Some(ResponseCode::FormErr));
    let answer = answer_to(&bytes, Transport::Tcp).expect("an answer").to_vec().expect("a message");
    assert_eq!((code(&answer), code(&answer[..15])), (None, None), "a response, whole or damaged");
    let mut update = query();
    update.metadata.op_code = OpCode::Update;
    assert_eq!(code(&update.to_vec().expect("a message")), Some(ResponseCode::NotImp));
}

/// Is a query over this connection answered?
async fn is_answered(stream: &mut TcpStream) -> bool {
    let bytes = query().to_vec().expect("a message");
    let length = u16::try_from(bytes.len()).expect("a short one");
    let sent = stream.write_all(&[length.to_be_bytes().as_slice(), &bytes].concat()).await;
    sent.is_ok() && stream.read_u16().await.is_ok()
}

#[tokio::test]
async fn a_client_with_too_many_connections_loses_its_oldest() {
    let directory = tempfile::tempdir().expect("a directory");
    let harness = start_harness(directory.path()).await;
    let mut open = Vec::new();
    for _ in 0..=PER_ADDRESS_MAX {
        open.push(TcpStream::connect(harness.address).await.expect("a connection"));
    }
    let mut newest = open.pop().expect("one was opened");
    assert!(is_answered(&mut newest).await && is_answered(&mut newest).await, "a connection serves several questions");
    assert!(!is_answered(&mut open[0]).await, "it makes room");
}

#[test]
fn a_service_whose_writer_is_unknown_keeps_its_answer_and_a_removed_one_loses_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = NameServer::open(&zones(), directory.path(), FakeClock::new() as Arc<dyn Clock>, |_| true);
    let sets = [a("192.0.2.1")];
    server.handle_update(Some(served_names(&[(RECORD, &sets)]))).expect("understood");
    server.handle_update(Some(served_names(&[(RECORD, &[])]))).expect("understood");
    server.handle_update(None).expect("nothing new");
    assert_eq!(server.table.borrow().served().len(), 1);
    server.handle_update(Some(served_names(&[]))).expect("understood");
    assert_eq!(server.table.borrow().served().len(), 0);
}

#[test]
fn a_name_of_which_nothing_is_known_is_not_denied() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = NameServer::open(&zones(), directory.path(), FakeClock::new() as Arc<dyn Clock>, |_| true);
    let code = || {
        let name = Name::from_ascii("api.svc.example.com.").expect("a name");
        server.table.borrow().reply(&name, RecordType::A, 0, &|_| true).code
    };
    assert_eq!(code(), ResponseCode::ServFail, "no leader contact, and nothing is stored");
    server.handle_update(Some(served_names(&[(RECORD, &[])]))).expect("understood");
    assert_eq!(code(), ResponseCode::ServFail, "nobody knows where its service writes");
    server.handle_update(Some(served_names(&[]))).expect("understood");
    assert_eq!(code(), ResponseCode::NXDomain);
}

#[test]
fn agents_of_a_region_that_may_not_write_leave_the_answer_to_others() {
    let (record, service, region) = (RECORD.to_owned(), "shop".to_owned(), "us-east-1".to_owned());
    let writers = vec![v1::NameWriter { record, service, region }];
    let reported = v1::ServedNames { writers, ..served_names(&[(RECORD, &[a("192.0.2.1")])]) };
    let mut table = ZoneTable::new(&zones());
    table.replace(decode(reported.clone()).expect("names")).expect("answers");
    assert_eq!(encode(table.served()), reported, "it is stored, too");
    let marker = format!("_mesh.{RECORD}");
    for (name, kind) in [(RECORD, RecordType::A), (marker.as_str(), RecordType::TXT)] {
        let name = Name::from_ascii(format!("{name}.")).expect("a name");
        let code = |may_write: bool| table.reply(&name, kind, 0, &|_| may_write).code;
        assert_eq!((code(true), code(false)), (ResponseCode::NoError, ResponseCode::ServFail), "{name}");
    }
}

fn table(records: &[(&str, &[RecordSet])]) -> ZoneTable {
    let mut table = ZoneTable::new(&zones());
    table.replace(decode(served_names(records)).expect("names")).expect("answers");
    table
}

#[test]
fn each_query_has_the_answer_of_the_rfcs() {
    let cname = set(RecordKind::Cname, RoutingPolicy::Simple, "lb.example.net");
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
    let wildcard = "*.svc.example.com";
    let table = table(&[(RECORD, &[a("192.0.2.1")]), (wildcard, &[a("192.0.2.9")])]);
    let answer = |name: &str, kind| {
        let reply = table.reply(&Name::from_ascii(format!("{name}.")).expect("a name"), kind, 0, &|_| true);
        reply.answers.first().map(|record| record.data.to_string())
    };
    assert_eq!(answer("other.svc.example.com", RecordType::A).as_deref(), Some("192.0.2.9"));
    assert_eq!(answer("a.b.svc.example.com", RecordType::A).as_deref(), Some("192.0.2.9"));
    assert_eq!(answer(RECORD, RecordType::A).as_deref(), Some("192.0.2.1"));
    assert_eq!(answer("below.api.svc.example.com", RecordType::A), None, "RFC 4592, 2.2.1");
    assert_eq!(answer("ns-east.svc.example.com", RecordType::A).as_deref(), Some("192.0.2.53"), "a name server");
    for name in [RECORD, wildcard] {
        assert!(answer(&format!("_mesh.{name}"), RecordType::TXT).is_some(), "the mark of {name} ends a move");
    }
}

#[test]
fn queries_are_distributed_by_weight() {
    let weighted = |weight, value| set(RecordKind::A, RoutingPolicy::Weighted(weight), value);
    let table = table(&[(RECORD, &[weighted(90, "192.0.2.1"), weighted(10, "192.0.2.2"), weighted(0, "192.0.2.3")])]);
    let name = Name::from_ascii("api.svc.example.com.").expect("a name");
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    for sample in 0..1_000 {
        let reply = table.reply(&name, RecordType::A, sample, &|_| true);
        *counts.entry(reply.answers[0].data.to_string()).or_default() += 1;
    }
    assert_eq!(counts, [("192.0.2.1".to_owned(), 900), ("192.0.2.2".to_owned(), 100)].into());
}

#[test]
fn a_network_that_exceeds_the_rate_limit_is_sent_to_tcp_and_others_are_answered() {
    let (clock, mut limit) = (FakeClock::new(), limit::RateLimiter::default());
    let [noisy, neighbor, other] = ["192.0.2.1", "192.0.2.9", "198.51.100.1"].map(|ip| ip.parse().expect("an address"));
    let allowed = (0..10_000).filter(|_| limit.allows(noisy, clock.stamp())).count();
    assert!((1..1_000).contains(&allowed), "{allowed}");
    assert!(!limit.allows(neighbor, clock.stamp()) && limit.allows(other, clock.stamp()));
    clock.advance(Duration::from_secs(1));
    assert!(limit.allows(noisy, clock.stamp()));
}
