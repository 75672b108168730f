//! The baseline for a DNS change: one signed update (RFC 2136), without decisions, guards or checks.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::ensure;
use hickory_proto::op::{Message, OpCode, Query, ResponseCode, UpdateMessage};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType, TSigner};
use mesh_support::name_server::{SECRET, ZONE};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::query;

const FUDGE_S: u16 = 300;
const TTL_S: u32 = 5;

/// Milliseconds from each sending until the server answers the new address.
pub async fn changes(server: SocketAddr, count: u32) -> anyhow::Result<Vec<f64>> {
    let name = format!("raw.{ZONE}");
    let signer = TSigner::new(SECRET.to_vec(), TsigAlgorithm::HmacSha256, Name::from_ascii("mesh")?, FUDGE_S)?;
    let mut durations_ms = Vec::new();
    for nth in 0..count {
        let [.., last] = nth.to_be_bytes();
        let address = Ipv4Addr::new(192, 0, 2, last);
        let watcher = tokio::spawn(query::wait_for_answer(server, name.clone(), address));
        let started_at = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64() * 1e3;
        send(server, &signer, &name, address).await?;
        durations_ms.push(watcher.await?? - started_at);
    }
    Ok(durations_ms)
}

async fn send(server: SocketAddr, signer: &TSigner, name: &str, address: Ipv4Addr) -> anyhow::Result<()> {
    let absolute = |name: &str| {
        Name::from_ascii(name).map(|mut name| {
            name.set_fqdn(true);
            name
        })
    };
    let owner = absolute(name)?;
    let mut update = Message::query();
    update.metadata.op_code = OpCode::Update;
    update.metadata.recursion_desired = false;
    update.add_zone(Query::query(absolute(ZONE)?, RecordType::SOA));
    let mut deletion = Record::update0(owner.clone(), 0, RecordType::A);
    deletion.dns_class = DNSClass::ANY;
    update.add_update(deletion);
    update.add_update(Record::from_rdata(owner, TTL_S, RData::A(A(address))));
    update.finalize(signer, SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())?;
    let bytes = update.to_vec()?;
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&u16::try_from(bytes.len())?.to_be_bytes(), bytes.as_slice()].concat()).await?;
    let mut answer = vec![0u8; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    let code = Message::from_vec(&answer)?.metadata.response_code;
    ensure!(code == ResponseCode::NoError, "{server} answered {code}");
    Ok(())
}
