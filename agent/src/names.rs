//! The name server inside the agent: it answers names with `steer: mesh-dns` as the coordinators have committed it.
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
use mesh_core::controller::routing::Writer;
use mesh_core::manifest::RecordSet;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_proto::v1;
use mesh_provider_api::records::Zones;
use mesh_runtime::files;
use prost::Message;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::clock::{Clock, Stamp};
use crate::config::NameServerConfig;

mod answer;
mod handler;
mod limit;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;

use answer::{Served, Table};

const FILE_NAME: &str = "names";
/// How long a starting agent waits for a leader before it uses its stored answers. An agent that returns with a lost
/// region would otherwise briefly direct clients back there. Without a quorum, the stored answers are correct.
const HEARD_WITHIN: Duration = Duration::from_secs(10);
const BIND_ATTEMPTS: usize = 50;

pub struct Names {
    clock: Arc<dyn Clock>,
    began: Stamp,
    heard: AtomicBool,
    table: watch::Sender<Arc<Table>>,
    file: PathBuf,
    may_lead_to: Box<dyn Fn(&Writer) -> bool + Send + Sync>,
}

impl Names {
    /// Loads the stored answers.
    pub fn open(
        zones: &Zones,
        directory: &Path,
        clock: Arc<dyn Clock>,
        may_lead_to: impl Fn(&Writer) -> bool + Send + Sync + 'static,
    ) -> Arc<Self> {
        let file = directory.join(FILE_NAME);
        let stored = std::fs::read(&file).ok().and_then(|bytes| v1::ServedNames::decode(bytes.as_slice()).ok());
        let mut table = Table::new(zones);
        if let Some(Err(reason)) = stored.map(|stored| table.restore(read(stored)?)) {
            tracing::warn!(file = %file.display(), reason, "the stored DNS answers cannot be read");
        }
        let began = clock.stamp();
        let (heard, table) = (AtomicBool::new(false), watch::Sender::new(Arc::new(table)));
        Arc::new(Self { clock, began, heard, table, file, may_lead_to: Box::new(may_lead_to) })
    }

    /// Records a leader's report. `None` means that nothing has changed since its last report.
    pub fn hear(&self, reported: Option<v1::ServedNames>) -> Result<(), String> {
        if let Some(reported) = reported {
            let mut table = Table::clone(&self.table.borrow());
            table.take(read(reported)?)?;
            self.table.send_if_modified(|known| {
                let is_new = !known.is_whole() || known.served() != table.served();
                if is_new {
                    *known = Arc::new(table);
                }
                is_new
            });
        }
        self.heard.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// The current answers, or `None` if the resolver should ask another name server.
    fn table(&self) -> Option<Arc<Table>> {
        let is_ready = self.heard.load(Ordering::Relaxed) || self.clock.stamp().since(self.began) >= HEARD_WITHIN;
        is_ready.then(|| Arc::clone(&self.table.borrow()))
    }

    /// Writes each change to the disk.
    async fn keep(self: Arc<Self>) {
        let mut changes = self.table.subscribe();
        while changes.changed().await.is_ok() {
            let bytes = write(changes.borrow_and_update().served()).encode_to_vec();
            let file = self.file.clone();
            let written = tokio::task::spawn_blocking(move || files::replace(&file, &bytes, files::MODE_PRIVATE)).await;
            if let Ok(Err(error)) = written {
                tracing::warn!(file = %self.file.display(), %error, "DNS answers cannot be stored: after a restart this agent needs a leader");
            }
        }
    }
}

fn read(reported: v1::ServedNames) -> Result<Vec<Served>, String> {
    let mut writers = BTreeMap::new();
    for v1::NameWriter { record, service, region } in reported.writers {
        let service = ServiceId::new(service).map_err(|error| format!("{record}: {error}"))?;
        let region = RegionId::new(region).map_err(|error| format!("{record}: {error}"))?;
        writers.insert(record, Writer { service, region });
    }
    let name = |name: v1::DnsName| {
        let sets = name.sets.into_iter().map(RecordSet::try_from).collect::<Result<Vec<_>, _>>();
        let sets = sets.map_err(|error| format!("{}: {error}", name.record))?;
        let writer = writers.remove(&name.record);
        Ok(Served { zone: name.zone, record: name.record, sets, writer })
    };
    reported.names.into_iter().map(name).collect()
}

fn write<'a>(served: impl IntoIterator<Item = &'a Served>) -> v1::ServedNames {
    let mut reported = v1::ServedNames::default();
    for Served { zone, record, sets, writer } in served {
        let sets = sets.iter().map(Into::into).collect();
        reported.names.push(v1::DnsName { zone: zone.clone(), record: record.clone(), sets });
        reported.writers.extend(writer.as_ref().map(|Writer { service, region }| v1::NameWriter {
            record: record.clone(),
            service: service.to_string(),
            region: region.to_string(),
        }));
    }
    reported
}

/// One port for both transports.
pub struct Sockets {
    udp: UdpSocket,
    tcp: TcpListener,
}

/// Bound before anything starts, so that a wrong address is reported at once.
pub async fn bind(config: &NameServerConfig) -> anyhow::Result<Option<Sockets>> {
    let Some(address) = config.listen else { return Ok(None) };
    let mut bound = both(address).await;
    // A port that is free for UDP may be taken for TCP.
    for _ in 0..BIND_ATTEMPTS {
        if address.port() != 0 || bound.is_ok() {
            break;
        }
        bound = both(address).await;
    }
    let sockets = bound.with_context(|| format!("binding [name_server] listen {address}"))?;
    tracing::info!(address = %sockets.address()?, "the name server listens");
    Ok(Some(sockets))
}

async fn both(address: SocketAddr) -> std::io::Result<Sockets> {
    let udp = UdpSocket::bind(address).await?;
    let tcp = TcpListener::bind(udp.local_addr()?).await?;
    Ok(Sockets { udp, tcp })
}

impl Sockets {
    pub fn address(&self) -> std::io::Result<SocketAddr> {
        self.udp.local_addr()
    }
}

/// Serves until `stop`, or until the returned handle is dropped.
pub fn start(sockets: Sockets, names: &Arc<Names>, stop: &CancellationToken) -> AbortOnDropHandle<()> {
    let (names, stop) = (Arc::clone(names), stop.clone());
    AbortOnDropHandle::new(tokio::spawn(async move {
        // A separate task, so that a datagram wakes only this loop.
        let asked = Arc::clone(&names);
        let _by_udp = AbortOnDropHandle::new(tokio::spawn(async move { udp::serve(sockets.udp, &asked).await }));
        tokio::select! {
            () = stop.cancelled() => {}
            () = Arc::clone(&names).keep() => {}
            () = tcp::serve(sockets.tcp, names, stop.clone()) => {}
        }
    }))
}
