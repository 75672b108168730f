//! A coordinator's disk: real files, of which a power cut takes what was not synced.
//!
//! A sync takes simulated time, and what it covers is remembered: the length of each file of the log. A cut shortens each
//! file to somewhere between that and what was written. Everything else that a coordinator keeps is synced as it is
//! written, without simulated time in between, but for sled, which a cut may take as a whole.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_coordinator::store::history::HistoryEntry;
use mesh_coordinator::store::snapshot::{self, Snapshots};
use mesh_coordinator::store::wal::SyncScheduler;
use mesh_core::model::ids::{AgentId, Hash32};
use mesh_core::state::AgentRecord;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::harness::{REGIONS, region};

const SYNC_MIN: Duration = Duration::from_micros(500);
const SYNC_MAX: Duration = Duration::from_millis(8);
/// Of a disk that stalls.
const STALLED_MAX: Duration = Duration::from_millis(900);

/// The bytes at the front of every journal.
const JOURNAL_HEADER_BYTES: u64 = 8;

/// Shared by a node's lives.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<State>>);

struct State {
    dir: PathBuf,
    rng: StdRng,
    /// What is durable: the length of each file of the log, and the note of how far that reaches.
    synced: BTreeMap<PathBuf, u64>,
    watermark: Vec<u8>,
    stalls: bool,
    /// Reports that it has synced, and has not.
    fakes_sync: bool,
    syncs: u64,
}

/// What a power cut took.
#[derive(Clone, Copy, Debug, Default)]
pub struct PowerCutLoss {
    pub log_bytes: u64,
    pub state: bool,
}

impl SimDisk {
    pub fn new(dir: PathBuf, seed: u64, fakes_sync: bool) -> Self {
        let (rng, synced, watermark) = (StdRng::seed_from_u64(seed), BTreeMap::new(), Vec::new());
        Self(Arc::new(Mutex::new(State { dir, rng, synced, watermark, stalls: false, fakes_sync, syncs: 0 })))
    }

    pub fn dir(&self) -> PathBuf {
        self.lock().dir.clone()
    }

    pub fn stall(&self, stalls: bool) {
        self.lock().stalls = stalls;
    }

    /// How long a sync takes that begins now.
    pub fn latency(&self) -> Duration {
        self.lock().latency()
    }

    /// An agent's journal, whose end a disk that lied never had; `entirely`: nothing of it is left.
    pub fn truncate_journal(&self, entirely: bool) -> io::Result<()> {
        let mut state = self.lock();
        if entirely {
            return if state.dir.exists() { fs::remove_dir_all(&state.dir) } else { Ok(()) };
        }
        let path = state.dir.join("journal");
        let Ok(written) = fs::metadata(&path).map(|journal| journal.len()) else { return Ok(()) };
        let retained = state.rng.random_range(JOURNAL_HEADER_BYTES.min(written)..=written);
        File::options().write(true).open(&path)?.set_len(retained)
    }

    /// Whoever starts next finds an empty disk.
    pub fn wipe(&self) -> io::Result<()> {
        self.truncate_journal(true)?;
        let mut state = self.lock();
        (state.synced, state.watermark) = (BTreeMap::new(), Vec::new());
        Ok(())
    }

    /// Puts a snapshot in the place of the newest that is whole and holds something else, as a version would write that
    /// applies differently: another state (`variant` is 0), another history (1), or a state that shows with the next command
    /// only (2). False: there is none yet.
    pub fn inject_divergence(&self, variant: u64) -> bool {
        let dir = self.dir();
        let snapshots = dir.join("snapshots");
        let files = fs::read_dir(&snapshots).into_iter().flatten().filter_map(|entry| Some(entry.ok()?.path()));
        let newest = files.filter(|path| path.extension().is_some_and(|extension| extension == "snap")).max();
        let Some(newest) = newest else { return false };
        let mut entries: Vec<HistoryEntry> = Vec::new();
        let (mut machine, base) = snapshot::load(&newest, |entry| {
            entries.push(entry);
            Ok(())
        })
        .expect("it is whole");
        match (variant, entries.last_mut()) {
            (1, Some(last)) => last.audit.actor.push('?'),
            (1, None) => return false,
            (2, _) => machine.cluster.removed.intent.0 += 1,
            (_, last) => {
                let (region, now) = (region(REGIONS[0]), machine.cluster.now);
                let record = AgentRecord { region, registered_at: now, address: None, journal: None };
                machine.cluster.agents.insert(AgentId::new("nobody").expect("a name"), record);
                machine.summary.state_hash = Hash32([7; 32]);
                if let Some(last) = last {
                    last.audit.state_hash = vec![7; 32];
                }
            }
        }
        if let Some(HistoryEntry { audit, .. }) = entries.last_mut() {
            audit.hash = mesh_proto::audit_hash(audit).0.to_vec();
            machine.summary.audit.hash = mesh_proto::audit_hash(audit);
        }
        let snapshots = Snapshots::open(&snapshots, snapshot::KEPT).expect("the directory");
        let written = snapshots.write(&machine.cluster, &machine.summary, base, entries.into_iter().map(Ok));
        written.expect("it is whole in itself");
        let state = dir.join("state");
        if state.exists() {
            fs::remove_dir_all(state).expect("it is ours");
        }
        true
    }

    pub fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// The process is gone already.
    pub fn cut(&self) -> io::Result<PowerCutLoss> {
        let mut state = self.lock();
        let mut cut = PowerCutLoss::default();
        for (path, written) in state.lengths()? {
            let synced = state.synced.get(&path).copied().unwrap_or_default();
            let retained = state.rng.random_range(synced.min(written)..=written);
            cut.log_bytes += written - retained;
            File::options().write(true).open(&path)?.set_len(retained)?;
        }
        if state.fakes_sync && !state.synced.is_empty() {
            fs::write(watermark_path(&state.dir), &state.watermark)?;
        }
        let sled = state.dir.join("state");
        if state.rng.random_bool(0.3) && sled.exists() {
            fs::remove_dir_all(sled)?;
            cut.state = true;
        }
        state.synced = state.lengths()?;
        Ok(cut)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn lengths(&self) -> io::Result<BTreeMap<PathBuf, u64>> {
        let log = self.dir.join("log");
        if !log.exists() {
            return Ok(BTreeMap::new());
        }
        let files = fs::read_dir(log)?.map(|entry| Ok(entry?.path()));
        let chunks = files.filter(|path: &io::Result<PathBuf>| {
            path.as_ref().map_or(true, |path| path.extension().is_some_and(|extension| extension == "wal"))
        });
        let length = |path: io::Result<PathBuf>| {
            let path = path?;
            match fs::metadata(&path) {
                Ok(data) => Ok(Some((path, data.len()))),
                // The log removes chunks that a snapshot covers.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            }
        };
        chunks.map(length).filter_map(Result::transpose).collect()
    }

    fn record_sync(&mut self) {
        self.synced = self.lengths().expect("the directory is there");
        self.watermark = fs::read(watermark_path(&self.dir)).unwrap_or_default();
    }

    fn latency(&mut self) -> Duration {
        let longest = if self.stalls { STALLED_MAX } else { SYNC_MAX };
        self.rng.random_range(SYNC_MIN..longest)
    }
}

fn watermark_path(dir: &Path) -> PathBuf {
    dir.join("log.reached")
}

impl SyncScheduler for SimDisk {
    fn on_open(&self) {
        let mut state = self.lock();
        if !state.fakes_sync || state.synced.is_empty() {
            state.record_sync();
        }
    }

    fn on_write(&self, sync: Box<dyn FnOnce() + Send>) {
        let disk = self.clone();
        let latency = self.lock().latency();
        tokio::spawn(async move {
            tokio::time::sleep(latency).await;
            let fakes_sync = disk.lock().fakes_sync;
            if !fakes_sync {
                // The files hold now what the sync covers: nothing else runs until it has ended.
                disk.lock().syncs += 1;
            }
            let synced_disk = disk.clone();
            sync();
            if !fakes_sync {
                synced_disk.lock().record_sync();
            }
        });
    }
}
