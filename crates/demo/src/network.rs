//! The network between the regions of a demo: a relay before each application, and before each coordinator where the mesh
//! itself can be cut, too. What one region's processes send, or what comes back to them, can be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use meshctl::failure::Failure;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OnceCell, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::child::Processes;
use crate::dialer::DialerRegistry;

const BUFFER_BYTES: usize = 16 * 1024;
/// Connections under way at one relay: agents that probe every second, each with a connection that may be stuck.
const CONNECTIONS_MAX: usize = 1024;
/// What is behind a relay may be dead and silent. The caller has given up by then.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than anybody here waits for an answer. Without an end, what waits at a cut of many minutes would fill the relays.
const STALLED_TIMEOUT: Duration = Duration::from_secs(30);
/// The location of callers that are not processes of the mesh: people with their commands, clients.
pub const INTERNET: &str = "";

/// From one region to another.
pub type Link = (String, String);

/// Ends when it is dropped.
pub struct Network {
    cut: watch::Sender<BTreeSet<Link>>,
    /// How often something was lost on each link.
    lost: Arc<Mutex<BTreeMap<Link, u64>>>,
    /// Where each region's application is asked.
    pub addresses: BTreeMap<String, String>,
    dialers: DialerRegistry,
    /// In which region each dialling process is.
    regions: BTreeMap<String, String>,
    relays: JoinSet<()>,
}

impl Network {
    /// Without a relay yet.
    pub fn new(dialers: &DialerRegistry, regions: &BTreeMap<String, String>) -> Self {
        Self {
            cut: watch::Sender::default(),
            lost: Arc::default(),
            addresses: BTreeMap::new(),
            dialers: dialers.clone(),
            regions: regions.clone(),
            relays: JoinSet::new(),
        }
    }

    /// `apps`: region and address of each application. `regions`: in which each dialling process is.
    pub async fn in_front_of(
        apps: &BTreeMap<String, String>,
        dialers: &DialerRegistry,
        regions: &BTreeMap<String, String>,
    ) -> Result<Self, Failure> {
        let mut network = Self::new(dialers, regions);
        network.relay_apps(apps).await?;
        Ok(network)
    }

    pub async fn relay_apps(&mut self, apps: &BTreeMap<String, String>) -> Result<(), Failure> {
        for (region, upstream) in apps {
            let local_address = self.relay(region, SocketAddr::from(([127, 0, 0, 1], 0)), upstream).await?;
            self.addresses.insert(region.clone(), local_address.to_string());
        }
        Ok(())
    }

    /// A relay at `at`, or at any port if that has none, before what listens at `behind` in this region.
    pub async fn relay(&mut self, region: &str, at: SocketAddr, upstream: &str) -> Result<SocketAddr, Failure> {
        let refuse = |error: io::Error| Failure::failed(format!("cannot start a relay for {region} at {at}: {error}"));
        let listener = TcpListener::bind(at).await.map_err(refuse)?;
        let local_address = listener.local_addr().map_err(refuse)?;
        let relay = Relay {
            region: region.to_owned(),
            local_address,
            upstream: upstream.to_owned(),
            cut: self.cut.subscribe(),
            lost: Arc::clone(&self.lost),
            dialers: self.dialers.clone(),
            regions: self.regions.clone(),
        };
        self.relays.spawn(relay.serve(listener));
        Ok(local_address)
    }

    /// Registers the current process ids.
    pub fn register_processes(&self, processes: &Processes) {
        self.dialers.set_processes(processes.all.iter().map(|process| (process.name.clone(), process.pid())).collect());
    }

    /// From here on nothing gets from `from` to `to`. A link of a region with itself is its inner network.
    pub fn cut(&self, from: &str, to: &str) {
        self.cut.send_modify(|cut| {
            cut.insert((from.to_owned(), to.to_owned()));
        });
    }

    /// These links are cut, and no others.
    pub fn set_cut(&self, links: BTreeSet<Link>) {
        self.cut.send_replace(links);
    }

    pub fn heal(&self) {
        self.set_cut(BTreeSet::new());
    }

    /// How often something was lost since the last call: a cut on which nothing is lost shows nothing.
    pub fn take_lost(&self) -> u64 {
        let mut lost = self.lost.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *lost).values().sum()
    }
}

#[derive(Clone)]
struct Relay {
    region: String,
    local_address: SocketAddr,
    upstream: String,
    cut: watch::Receiver<BTreeSet<Link>>,
    lost: Arc<Mutex<BTreeMap<Link, u64>>>,
    dialers: DialerRegistry,
    regions: BTreeMap<String, String>,
}

impl Relay {
    async fn serve(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            let Ok((stream, from)) = listener.accept().await else { continue };
            while connections.try_join_next().is_some() {}
            if connections.len() < CONNECTIONS_MAX {
                connections.spawn(self.clone().relay(stream, from));
            }
        }
    }

    async fn relay(self, inbound: TcpStream, from: SocketAddr) {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&self.upstream)).await;
        let connection = Connection { relay: &self, from, source_region: OnceCell::new() };
        let Ok(Ok(listening)) = connected else {
            // A caller that is cut off does not learn that nobody listens.
            let _ = connection.until_link_up(Direction::Out).await;
            return;
        };
        let _ = (inbound.set_nodelay(true), listening.set_nodelay(true));
        let (from_dialer, to_dialer) = inbound.into_split();
        let (from_app, to_app) = listening.into_split();
        tokio::select! {
            _ = connection.pump(from_dialer, to_app, Direction::In) => {}
            _ = connection.pump(from_app, to_dialer, Direction::Out) => {}
            () = connection.identify_on_cut() => {}
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    In,
    Out,
}

/// One connection.
struct Connection<'r> {
    relay: &'r Relay,
    from: SocketAddr,
    /// The dialler's region; `None` if it exited before the lookup. The lookup is slow, so it runs only during a cut.
    source_region: OnceCell<Option<String>>,
}

impl Connection<'_> {
    async fn source_region(&self) -> Option<&str> {
        let lookup = async {
            let dialer = self.relay.dialers.identify(self.from, self.relay.local_address).await?;
            Some(self.relay.regions.get(&dialer).map_or(INTERNET, String::as_str).to_owned())
        };
        self.source_region.get_or_init(|| lookup).await.as_deref()
    }

    /// Asks who dialled as soon as a link is cut: later the dialler may have closed its end, and could not be found. Never ends.
    async fn identify_on_cut(&self) {
        let mut cut = self.relay.cut.clone();
        if cut.wait_for(|cut| !cut.is_empty()).await.is_ok() {
            self.source_region().await;
        }
        std::future::pending().await
    }

    async fn pump(&self, mut input: OwnedReadHalf, mut output: OwnedWriteHalf, direction: Direction) -> io::Result<()> {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let read = input.read(&mut buffer).await;
            // The close of a connection must not cross a cut either.
            self.until_link_up(direction).await?;
            let length = read?;
            if length == 0 {
                return output.shutdown().await;
            }
            output.write_all(buffer.get(..length).unwrap_or_default()).await?;
        }
    }

    /// Bytes wait at a cut, as TCP would send them again and again, until their connection is given up.
    async fn until_link_up(&self, direction: Direction) -> io::Result<()> {
        let mut cut = self.relay.cut.clone();
        if cut.borrow_and_update().is_empty() {
            return Ok(());
        }
        let source_region = self.source_region().await.ok_or(io::ErrorKind::NotConnected)?.to_owned();
        let link = match direction {
            Direction::In => (source_region, self.relay.region.clone()),
            Direction::Out => (self.relay.region.clone(), source_region),
        };
        if cut.borrow_and_update().contains(&link) {
            *self.relay.lost.lock().unwrap_or_else(PoisonError::into_inner).entry(link.clone()).or_default() += 1;
            // A network that ends lets go of everything, too.
            let healed = cut.wait_for(|cut| !cut.contains(&link));
            return timeout(STALLED_TIMEOUT, healed).await.map(drop).map_err(|_| io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    const NO_REPLY_TIMEOUT: Duration = Duration::from_millis(200);
    const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

    /// Starts an echo server.
    async fn echo() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let (mut input, mut output) = stream.into_split();
                    let _ = tokio::io::copy(&mut input, &mut output).await;
                });
            }
        });
        address
    }

    async fn ping(address: &str, time_limit: Duration) -> bool {
        let request = async {
            let mut stream = TcpStream::connect(address).await.expect("a relay");
            stream.write_all(b"?").await.expect("sent");
            let mut response = [0];
            stream.read_exact(&mut response).await.is_ok()
        };
        timeout(time_limit, request).await.unwrap_or(false)
    }

    async fn network() -> Network {
        let dialers = DialerRegistry::default();
        dialers.set_processes(vec![("agent".to_owned(), std::process::id())]);
        let regions = BTreeMap::from([("agent".to_owned(), "west".to_owned())]);
        let apps = BTreeMap::from([("east".to_owned(), echo().await)]);
        Network::in_front_of(&apps, &dialers, &regions).await.expect("a network")
    }

    #[tokio::test]
    async fn a_cut_loses_what_goes_one_way_and_nothing_else() {
        let network = network().await;
        let east = &network.addresses["east"];
        assert!(ping(east, REPLY_TIMEOUT).await);
        network.cut("witness", "east");
        assert!(ping(east, REPLY_TIMEOUT).await, "another region's link");
        assert_eq!(network.take_lost(), 0);
        for (from, to) in [("west", "east"), ("east", "west")] {
            network.cut(from, to);
            assert!(!ping(east, NO_REPLY_TIMEOUT).await, "{from} to {to}");
            assert!(network.take_lost() > 0, "the cut was met");
            network.heal();
            assert!(ping(east, REPLY_TIMEOUT).await);
        }
    }
}
