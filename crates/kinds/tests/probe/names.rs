//! Name resolution for probes, and DNS probes.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::rdata::{A, CNAME, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use mesh_core::manifest::DnsRecord;
use mesh_provider_api::Probes;
use mesh_provider_api::probe::{DnsProbe, ProbeRequest, ProbeResult};
use tokio::net::UdpSocket;
use tokio::task::JoinHandle;

use super::harness::{
    LONG_TIMEOUT, Reply, SHORT_TIMEOUT, Server, assert_failed, assert_passed, assert_unknown, get, providers, region,
};

#[derive(Clone, Debug)]
enum DnsReply {
    Values(Vec<RData>),
    Code(ResponseCode),
    Nothing,
}

struct NameServer {
    address: SocketAddr,
    task: JoinHandle<()>,
}

impl Drop for NameServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl NameServer {
    async fn start(reply: impl Fn(&str, RecordType) -> DnsReply + Send + Sync + 'static) -> Self {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let address = socket.local_addr().expect("it is bound");
        let task = tokio::spawn(async move {
            let mut buffer = [0u8; 1500];
            while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                let request = Message::from_vec(&buffer[..length]).expect("a DNS message");
                let query = request.queries.first().expect("one question").clone();
                let name = query.name().to_ascii().trim_end_matches('.').to_owned();
                let mut response = Message::response(request.metadata.id, OpCode::Query);
                match reply(&name, query.query_type()) {
                    DnsReply::Values(values) => values.into_iter().for_each(|data| {
                        response.add_answer(Record::from_rdata(query.name().clone(), 60, data));
                    }),
                    DnsReply::Code(code) => response.metadata.response_code = code,
                    DnsReply::Nothing => continue,
                }
                response.add_query(query);
                let _ = socket.send_to(&response.to_vec().expect("it can be written"), from).await;
            }
        });
        Self { address, task }
    }

    async fn always(reply: DnsReply) -> Self {
        Self::start(move |_, _| reply.clone()).await
    }
}

fn local(kind: RecordType) -> DnsReply {
    DnsReply::Values(if kind == RecordType::A { vec![RData::A(A(Ipv4Addr::LOCALHOST))] } else { Vec::new() })
}

async fn probe_via(nameservers: Vec<SocketAddr>, port: u16, timeout: Duration) -> ProbeResult {
    let prober = providers(nameservers, None).await;
    let probe = ProbeRequest::Http(get(format!("http://api.example.com:{port}/")));
    Probes::probe(prober.as_ref(), &probe, &region(), timeout).await
}

#[tokio::test]
async fn an_unresolvable_name_fails_and_an_unresponsive_resolver_is_unknown() {
    let server = Server::start(|_| Reply::Text(200, "", "UP")).await;
    let port = server.address.port();
    let probe_with =
        async |reply: DnsReply, timeout| probe_via(vec![NameServer::always(reply).await.address], port, timeout).await;

    let resolving = NameServer::start(|_, kind| local(kind)).await;
    assert_passed(probe_via(vec![resolving.address], port, LONG_TIMEOUT).await);
    let gone = NameServer::always(DnsReply::Code(ResponseCode::NXDomain)).await;
    assert_failed(probe_via(vec![gone.address], port, LONG_TIMEOUT).await, "does not resolve");
    let empty = NameServer::always(DnsReply::Values(Vec::new())).await;
    assert_failed(probe_via(vec![empty.address], port, LONG_TIMEOUT).await, "does not resolve");
    for code in [ResponseCode::ServFail, ResponseCode::Refused] {
        let broken = NameServer::always(DnsReply::Code(code)).await;
        assert_unknown(
            probe_via(vec![broken.address], port, LONG_TIMEOUT).await,
            "no resolver answered for api.example.com",
        );
    }
    let silent = NameServer::always(DnsReply::Nothing).await;
    assert_unknown(
        probe_via(vec![silent.address], port, SHORT_TIMEOUT).await,
        "no resolver answered for api.example.com",
    );
    // Its socket is closed by now.
    assert_unknown(probe_with(DnsReply::Nothing, LONG_TIMEOUT).await, "no resolver answered");
}

#[tokio::test]
async fn one_healthy_resolver_is_enough() {
    let server = Server::start(|_| Reply::Text(200, "", "UP")).await;
    let silent = NameServer::always(DnsReply::Nothing).await;
    let broken = NameServer::always(DnsReply::Code(ResponseCode::ServFail)).await;
    let healthy = NameServer::start(|_, kind| local(kind)).await;
    let all = vec![silent.address, broken.address, healthy.address];
    assert_passed(probe_via(all, server.address.port(), LONG_TIMEOUT).await);
}

fn probe(server: Option<SocketAddr>, record: DnsRecord, answer: Option<&str>) -> ProbeRequest {
    ProbeRequest::Dns(DnsProbe {
        name: "api.example.com".to_owned(),
        server: server.map(|address| address.to_string()),
        record,
        answer: answer.map(str::to_owned),
    })
}

#[tokio::test]
async fn a_record_must_exist_and_contain_the_value() {
    let zone = NameServer::start(|_, kind| {
        let target = Name::from_ascii("WEB.example.net.").expect("a name");
        DnsReply::Values(match kind {
            RecordType::A => [1, 2].map(|last| RData::A(A(Ipv4Addr::new(192, 0, 2, last)))).to_vec(),
            RecordType::CNAME => vec![RData::CNAME(CNAME(target))],
            RecordType::TXT => vec![RData::TXT(TXT::new(vec!["v=".to_owned(), "1".to_owned()]))],
            _ => Vec::new(),
        })
    })
    .await;
    for server in [Some(zone.address), None] {
        let prober = providers(vec![zone.address], None).await;
        let run_probe = async |record, answer| {
            Probes::probe(prober.as_ref(), &probe(server, record, answer), &region(), LONG_TIMEOUT).await
        };
        assert_passed(run_probe(DnsRecord::A, None).await);
        assert_passed(run_probe(DnsRecord::A, Some("192.0.2.2")).await);
        assert_passed(run_probe(DnsRecord::Cname, Some("web.example.net.")).await);
        assert_passed(run_probe(DnsRecord::Txt, Some("v=1")).await);
        let reason = assert_failed(run_probe(DnsRecord::A, Some("192.0.2.9")).await, "not 192.0.2.9");
        assert!(reason.contains("192.0.2.1, 192.0.2.2"), "{reason}");
        assert_failed(run_probe(DnsRecord::Aaaa, None).await, "has no AAAA record");
    }
}

#[tokio::test]
async fn an_unresponsive_target_server_fails_and_an_unresponsive_resolver_is_unknown() {
    let silent = NameServer::always(DnsReply::Nothing).await;
    let broken = NameServer::always(DnsReply::Code(ResponseCode::ServFail)).await;
    let prober = providers(vec![silent.address], None).await;
    let run_probe = async |server: Option<SocketAddr>| {
        Probes::probe(prober.as_ref(), &probe(server, DnsRecord::A, None), &region(), SHORT_TIMEOUT).await
    };
    assert_failed(run_probe(Some(silent.address)).await, "gave no answer within 300 ms");
    assert_unknown(run_probe(None).await, "no resolver answered");
    let request = probe(Some(broken.address), DnsRecord::A, None);
    let reason = assert_failed(Probes::probe(prober.as_ref(), &request, &region(), LONG_TIMEOUT).await, "answered");
    assert!(reason.to_lowercase().contains("server failure") || reason.contains("SERVFAIL"), "{reason}");
}
