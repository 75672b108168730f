//! The name server inside the agent: it serves the committed records of DNS names with `mesh-dns` routing.
//!
//! Answers arrive with the pongs, so only a leader with a quorum changes them. Without a leader, the last answers stay
//! in effect, even across a restart. The exception: agents of a region that has lost its lease do not direct clients
//! there, since other agents may know a newer answer.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use mesh_core::controller::routing::WriterRegion;
use mesh_core::manifest::RecordSet;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_proto::v1;
use mesh_provider_api::records::ZoneNameServers;
use mesh_runtime::files;
use prost::Message;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::clock::{Clock, ClockReading};
use crate::config::NameServerConfig;

mod answer;
mod handler;
mod limit;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;

use answer::{ServedName, ZoneTable};

const FILE_NAME: &str = "names";
/// How long a starting agent waits for a leader before it uses its stored answers. An agent that returns with a lost
/// region would otherwise briefly direct clients back there. Without a quorum, the stored answers are correct.
const LEADER_WAIT: Duration = Duration::from_secs(10);
const BIND_ATTEMPTS: usize = 50;

pub struct NameServer {
    clock: Arc<dyn Clock>,
    started_at: ClockReading,
    has_seen_leader: AtomicBool,
    table: watch::Sender<Arc<ZoneTable>>,
    file: PathBuf,
    may_route_to: Box<dyn Fn(&WriterRegion) -> bool + Send + Sync>,
}

impl NameServer {
    /// Loads the stored answers.
    pub fn open(
        zones: &ZoneNameServers,
        directory: &Path,
        clock: Arc<dyn Clock>,
        may_route_to: impl Fn(&WriterRegion) -> bool + Send + Sync + 'static,
    ) -> Arc<Self> {
        let file = directory.join(FILE_NAME);
        let stored = std::fs::read(&file).ok().and_then(|bytes| v1::ServedNames::decode(bytes.as_slice()).ok());
        let mut table = ZoneTable::new(zones);
        if let Some(Err(reason)) = stored.map(|stored| table.restore(decode(stored)?)) {
            tracing::warn!(file = %file.display(), reason, "the stored DNS answers cannot be read");
        }
        let started_at = clock.stamp();
        let (has_seen_leader, table) = (AtomicBool::new(false), watch::Sender::new(Arc::new(table)));
        Arc::new(Self { clock, started_at, has_seen_leader, table, file, may_route_to: Box::new(may_route_to) })
    }

    /// Records a leader's report. `None` means that nothing has changed since its last report.
    pub fn handle_update(&self, reported: Option<v1::ServedNames>) -> Result<(), String> {
        if let Some(reported) = reported {
            let mut table = ZoneTable::clone(&self.table.borrow());
            table.replace(decode(reported)?)?;
            self.table.send_if_modified(|current| {
                let is_new = !current.is_complete() || current.served() != table.served();
                if is_new {
                    *current = Arc::new(table);
                }
                is_new
            });
        }
        self.has_seen_leader.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// The current answers, or `None` if the resolver should query another name server.
    fn table(&self) -> Option<Arc<ZoneTable>> {
        let is_ready =
            self.has_seen_leader.load(Ordering::Relaxed) || self.clock.stamp().since(self.started_at) >= LEADER_WAIT;
        is_ready.then(|| Arc::clone(&self.table.borrow()))
    }

    /// Writes each change to the disk.
    async fn persist(self: Arc<Self>) {
        let mut changes = self.table.subscribe();
        while changes.changed().await.is_ok() {
            let bytes = encode(changes.borrow_and_update().served()).encode_to_vec();
            let file = self.file.clone();
            let written = tokio::task::spawn_blocking(move || files::replace(&file, &bytes, files::MODE_PRIVATE)).await;
            if let Ok(Err(error)) = written {
                tracing::warn!(file = %self.file.display(), %error, "DNS answers cannot be stored: after a restart this agent needs a leader");
            }
        }
    }
}

fn decode(reported: v1::ServedNames) -> Result<Vec<ServedName>, String> {
    let mut writers = BTreeMap::new();
    for v1::NameWriter { record, service, region } in reported.writers {
        let service = ServiceId::new(service).map_err(|error| format!("{record}: {error}"))?;
        let region = RegionId::new(region).map_err(|error| format!("{record}: {error}"))?;
        writers.insert(record, WriterRegion { service, region });
    }
    let name = |name: v1::DnsName| {
        let sets = name.sets.into_iter().map(RecordSet::try_from).collect::<Result<Vec<_>, _>>();
        let sets = sets.map_err(|error| format!("{}: {error}", name.record))?;
        let writer = writers.remove(&name.record);
        Ok(ServedName { zone: name.zone, record: name.record, sets, writer })
    };
    reported.names.into_iter().map(name).collect()
}

fn encode<'a>(names: impl IntoIterator<Item = &'a ServedName>) -> v1::ServedNames {
    let mut reported = v1::ServedNames::default();
    for ServedName { zone, record, sets, writer } in names {
        let sets = sets.iter().map(Into::into).collect();
        reported.names.push(v1::DnsName { zone: zone.clone(), record: record.clone(), sets });
        reported.writers.extend(writer.as_ref().map(|WriterRegion { service, region }| v1::NameWriter {
            record: record.clone(),
            service: service.to_string(),
            region: region.to_string(),
        }));
    }
    reported
}

/// One port for both transports.
pub struct DnsSockets {
    udp: UdpSocket,
    tcp: TcpListener,
}

/// Bound before anything starts, so that a wrong address is reported at once.
pub async fn bind(config: &NameServerConfig) -> anyhow::Result<Option<DnsSockets>> {
    let Some(address) = config.listen else { return Ok(None) };
    let mut bound = bind_udp_and_tcp(address).await;
    // A port that is free for UDP may be taken for TCP.
    for _ in 0..BIND_ATTEMPTS {
        if address.port() != 0 || bound.is_ok() {
            break;
        }
        bound = bind_udp_and_tcp(address).await;
    }
    let sockets = bound.with_context(|| format!("binding [name_server] listen {address}"))?;
    tracing::info!(address = %sockets.address()?, "the name server listens");
    Ok(Some(sockets))
}

async fn bind_udp_and_tcp(address: SocketAddr) -> std::io::Result<DnsSockets> {
    let udp = UdpSocket::bind(address).await?;
    let tcp = TcpListener::bind(udp.local_addr()?).await?;
    Ok(DnsSockets { udp, tcp })
}

impl DnsSockets {
    pub fn address(&self) -> std::io::Result<SocketAddr> {
        self.udp.local_addr()
    }
}

/// Serves until `stop`, or until the returned handle is dropped.
pub fn start(sockets: DnsSockets, server: &Arc<NameServer>, stop: &CancellationToken) -> AbortOnDropHandle<()> {
    let (server, stop) = (Arc::clone(server), stop.clone());
    AbortOnDropHandle::new(tokio::spawn(async move {
        // A separate task, so that a datagram wakes only this loop.
        let udp_server = Arc::clone(&server);
        let _udp_task = AbortOnDropHandle::new(tokio::spawn(async move { udp::serve(sockets.udp, &udp_server).await }));
        tokio::select! {
            () = stop.cancelled() => {}
            () = Arc::clone(&server).persist() => {}
            () = tcp::serve(sockets.tcp, server, stop.clone()) => {}
        }
    }))
}
