//! Clients that know nothing of the mesh and write to both databases of many services, from the first to the last.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

const INTERVAL: Duration = Duration::from_millis(25);
const CONNECT_PAUSE: Duration = Duration::from_millis(50);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Hours of writing by every client.
const ACCEPTED_MAX: usize = 2_000_000;

/// A write that the database acknowledged. It was committed between the two times.
#[derive(Clone, Copy, Debug)]
struct AcceptedWrite {
    sent_at: Instant,
    acknowledged_at: Instant,
}

type AcceptedWrites = Arc<Mutex<BTreeMap<(String, String), Vec<AcceptedWrite>>>>;

/// They write until they are asked.
pub struct WriteChecker {
    accepted: AcceptedWrites,
    clients: JoinSet<()>,
}

impl WriteChecker {
    /// `databases`: service, region and address of each.
    pub fn start(databases: Vec<(String, String, String)>) -> Self {
        let accepted = AcceptedWrites::default();
        let mut clients = JoinSet::new();
        for (service, region, address) in databases {
            let accepted = Arc::clone(&accepted);
            clients.spawn(async move {
                loop {
                    if let Ok(Ok(stream)) = timeout(REPLY_TIMEOUT, TcpStream::connect(&address)).await {
                        let _ = session(BufReader::new(stream), &accepted, (&service, &region)).await;
                    }
                    tokio::time::sleep(CONNECT_PAUSE).await;
                }
            });
        }
        Self { accepted, clients }
    }

    /// No database accepted a write that was sent after the other region's had taken one. Returns how many writes each
    /// region's databases took.
    pub async fn assert_one_writer(mut self, old: &str, new: &str) -> (usize, usize) {
        self.clients.shutdown().await;
        let accepted = std::mem::take(&mut *self.accepted.lock().unwrap_or_else(PoisonError::into_inner));
        let of = |service: &str, region: &str| accepted.get(&(service.to_owned(), region.to_owned()));
        for (service, region) in accepted.keys() {
            let first_of_new = of(service, new).and_then(|all| all.iter().map(|write| write.acknowledged_at).min());
            let Some(first_of_new) = first_of_new else { panic!("nobody could write {service} in {region}") };
            let late = of(service, old).into_iter().flatten().filter(|write| write.sent_at > first_of_new).count();
            assert_eq!(late, 0, "OneWriter: {old} took {late} writes of {service} after {new} had taken one");
        }
        let count =
            |region: &str| accepted.iter().filter(|((_, own), _)| own == region).map(|(_, all)| all.len()).sum();
        (count(old), count(new))
    }
}

async fn session(
    mut stream: BufReader<TcpStream>,
    accepted: &AcceptedWrites,
    (service, region): (&str, &str),
) -> Option<()> {
    let mut nth = 0u64;
    loop {
        nth = nth.saturating_add(1);
        let sent_at = Instant::now();
        stream.get_mut().write_all(format!("WRITE {service}.{region}.{nth}\n").as_bytes()).await.ok()?;
        let mut line = String::new();
        if timeout(REPLY_TIMEOUT, stream.read_line(&mut line)).await.ok()?.ok()? == 0 {
            return None;
        }
        if line.starts_with("OK") {
            let mut accepted = accepted.lock().unwrap_or_else(PoisonError::into_inner);
            let own = accepted.entry((service.to_owned(), region.to_owned())).or_default();
            if own.len() < ACCEPTED_MAX {
                own.push(AcceptedWrite { sent_at, acknowledged_at: Instant::now() });
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
