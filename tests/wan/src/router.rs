//! Where each packet goes. The router runs on a thread of its own, so that a busy test delays nothing.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::process::ChildStdout;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::UnboundedSender;

use crate::delivery::InFlightPacket;
use crate::link::{Counters, Link, LinkState};
use crate::{frame, packet};

/// In flight to one site: a second of what a site receives at full speed.
pub const PACKETS_MAX: usize = 100_000;

/// The way into a site.
#[derive(Clone)]
pub struct DeliveryQueue {
    pub sender: UnboundedSender<InFlightPacket>,
    pub permits: Arc<Semaphore>,
}

/// Who is where, and what is between them.
pub struct Router {
    /// Party and site of each address.
    routes: BTreeMap<Ipv4Addr, (usize, usize)>,
    hosts: Vec<String>,
    state: Mutex<State>,
    sequence: AtomicU64,
}

struct State {
    /// By sender, then receiver.
    links: Vec<Vec<LinkState>>,
    rng: StdRng,
}

impl Router {
    /// `sites` lists the parties of each: name and address.
    pub fn new(sites: &[Vec<(String, Ipv4Addr)>], seed: u64) -> Result<Self, String> {
        let (mut routes, mut hosts) = (BTreeMap::new(), Vec::new());
        for (site, own) in sites.iter().enumerate() {
            for (name, address) in own {
                if hosts.contains(name) || routes.insert(*address, (hosts.len(), site)).is_some() {
                    return Err(format!("{name} at {address} is there twice"));
                }
                hosts.push(name.clone());
            }
        }
        let row = || hosts.iter().map(|_| LinkState::default()).collect();
        let links = hosts.iter().map(|_| row()).collect();
        let state = Mutex::new(State { links, rng: StdRng::seed_from_u64(seed) });
        Ok(Self { routes, hosts, state, sequence: AtomicU64::new(0) })
    }

    pub fn hosts(&self) -> &[String] {
        &self.hosts
    }

    /// Changes the link from one party to another.
    pub fn set(&self, from: &str, to: &str, change: impl FnOnce(&mut Link)) {
        self.line(from, to, |line| change(&mut line.link));
    }

    pub fn counters(&self, from: &str, to: &str) -> Counters {
        self.line(from, to, |line| line.counters)
    }

    fn line<T>(&self, from: &str, to: &str, act: impl FnOnce(&mut LinkState) -> T) -> T {
        let (from, to) = (self.host_index(from), self.host_index(to));
        let mut state = self.state();
        let line = state.links.get_mut(from).and_then(|links| links.get_mut(to));
        act(line.expect("there is a line for every two parties"))
    }

    fn host_index(&self, host: &str) -> usize {
        let result = self.hosts.iter().position(|name| name == host);
        result.unwrap_or_else(|| panic!("no party is named {host}; there are {:?}", self.hosts))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forwards what one site sends until it ends.
    pub async fn serve(&self, mut port: ChildStdout, queues: &[DeliveryQueue]) -> io::Result<()> {
        while let Some(packet) = frame::receive(&mut port).await? {
            self.forward(&packet, queues)?;
        }
        Ok(())
    }

    fn forward(&self, packet: &[u8], queues: &[DeliveryQueue]) -> io::Result<()> {
        // What is not for a party goes nowhere, as on the internet.
        let Some((from, to)) = packet::hosts(packet) else { return Ok(()) };
        let (Some((from, _)), Some((to, site))) = (self.routes.get(&from), self.routes.get(&to)) else { return Ok(()) };
        let Some(queue) = queues.get(*site) else { return Ok(()) };
        let mut state = self.state();
        let State { links, rng } = &mut *state;
        let Some(line) = links.get_mut(*from).and_then(|links| links.get_mut(*to)) else { return Ok(()) };
        let Ok(permit) = Arc::clone(&queue.permits).try_acquire_owned() else {
            line.counters.overflowed += 1;
            return Ok(());
        };
        if let Some(arrival) = line.arrival(Instant::now(), rng) {
            let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
            // A site that is gone receives nothing.
            let _ = queue.sender.send(InFlightPacket { arrival, sequence, frame: frame::encode(packet)?, permit });
        }
        Ok(())
    }
}
