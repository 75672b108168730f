//! Clients that ask real coordinators at the same time while these die, pause and lose each other, and the history of
//! what they were answered.
//!
//! Two objects of each service are asked: its manifest, which is applied to an expected version, and its freeze, which is
//! set whatever was there. Both are read together, by themselves and with all services; a reading is recorded on every
//! object that it shows.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mesh_history::Line;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::task::JoinSet;

use crate::Harness;
use crate::relay::Relays;
use client::HistoryClient;
use connection::Connections;
use nemesis::{CoordinatorFault, Nemesis};

pub mod client;
pub mod connection;
pub mod log;
pub mod nemesis;
pub mod objects;

/// Between two faults everybody is healthy for so long.
const FAULT_INTERVAL_MS: std::ops::Range<u64> = 300..1500;

/// What one history is made of.
#[derive(Clone, Debug)]
pub struct HistoryConfig {
    /// Decides what is asked and when a fault comes; not what the machine's scheduler adds.
    pub seed: u64,
    /// Names that no earlier history used.
    pub services: Vec<String>,
    pub clients: usize,
    pub faults: Vec<CoordinatorFault>,
}

/// What came of it.
pub struct RecordedHistory {
    pub lines: Vec<Line>,
    /// Answers that no coordinator may give.
    pub unexpected: Vec<String>,
    /// How often another node led than before.
    pub leader_changes: usize,
}

impl Harness {
    /// A mesh of three coordinators whose links can be cut; its agents are gone.
    pub async fn start_for_histories() -> (Self, Relays) {
        let mut harness = Self::start_empty().await;
        let relays = harness.behind_relays().await;
        let agents: Vec<String> = harness.deployment.mesh.all.iter().map(|process| process.name.clone()).collect();
        for agent in agents.iter().filter(|name| name.starts_with("agent-")) {
            harness.kill(agent);
        }
        (harness, relays)
    }

    /// Where people reach each coordinator. What they send passes no relay: those have enough to do.
    pub fn connections(&self, relays: &Relays) -> Connections {
        let addresses: Vec<String> = (1..=3).map(|node| relays.upstream(&format!("coordinator-{node}"))).collect();
        Connections::open(&self.deployment.layout.profile(), &addresses)
    }

    pub async fn history(&mut self, relays: &Relays, config: &HistoryConfig) -> RecordedHistory {
        let shared = Arc::new(client::SharedState::new(config.services.clone()));
        let mut rng = StdRng::seed_from_u64(config.seed);
        HistoryClient::new(&shared, self.connections(relays), rng.random()).create_services().await;
        let mut clients = JoinSet::new();
        let stop = Arc::new(AtomicBool::new(false));
        for _ in 0..config.clients {
            let client = HistoryClient::new(&shared, self.connections(relays), rng.random());
            clients.spawn(client.run_until(Arc::clone(&stop)));
        }
        let mut nemesis = Nemesis::new(self.connections(relays), rng.random());
        nemesis.until_leader().await;
        for fault in &config.faults {
            tokio::time::sleep(Duration::from_millis(rng.random_range(FAULT_INTERVAL_MS))).await;
            nemesis.inject(self, relays, *fault, &shared.recorder).await;
        }
        tokio::time::sleep(Duration::from_millis(rng.random_range(FAULT_INTERVAL_MS))).await;
        stop.store(true, Ordering::Relaxed);
        while let Some(result) = clients.join_next().await {
            result.expect("a client does not panic");
        }
        HistoryClient::new(&shared, self.connections(relays), rng.random()).read_everything().await;
        let unexpected = shared.unexpected();
        RecordedHistory { lines: shared.recorder.take(), unexpected, leader_changes: nemesis.leader_changes() }
    }
}

/// Keeps a history as a file for readers, and reports where.
pub fn save(dir: &str, name: &str, lines: &[Line]) -> PathBuf {
    let path = PathBuf::from(dir).join(format!("{name}.jsonl"));
    let file = std::fs::File::create(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let kept = mesh_history::line::write(lines, std::io::BufWriter::new(file));
    kept.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    path
}

/// Numbers that nobody else has.
#[derive(Debug)]
pub struct IdGenerator(AtomicU64);

impl Default for IdGenerator {
    fn default() -> Self {
        Self(AtomicU64::new(1))
    }
}

impl IdGenerator {
    pub fn take(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}
