//! How far the log is known to have reached, in a file of its own.
//!
//! A truncated log looks like one whose last write was interrupted by a crash. Dropping its end is harmless unless that
//! end was acknowledged, and only a second file can show this. The file records what was synced, at most [`PERSIST_INTERVAL`]
//! later. A log that ends before that position has lost acknowledged data and is refused.
//!
//! Two slots are written in turn, each with a checksum: if a power cut tears one, the other remains.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use mesh_proto::v1;
use prost::Message;
use sha2::{Digest, Sha256};

use super::super::fatal::FatalHandler;
use super::super::position::{Ballot, LogPosition};

/// Writing the file on every commit would add a second fsync. At this interval it costs almost nothing, and misses at
/// most one second of commits.
const PERSIST_INTERVAL: Duration = Duration::from_secs(1);
/// One sector, so that a torn write of one slot cannot damage the other.
const SLOT_BYTES: usize = 512;
const SLOTS: u64 = 2;
const CHECKSUM_BYTES: usize = 32;
const NUMBER_BYTES: usize = 8;

/// The vote and the last entry up to which the log was synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watermark {
    pub vote: Option<Ballot>,
    pub last: Option<LogPosition>,
}

/// When the synced position is written to the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PersistMode {
    /// Shortly afterwards, on a background thread.
    Background,
    /// Immediately, by the thread that reports the sync.
    Inline,
}

/// Maintains the file, and writes the latest position when dropped.
pub struct WatermarkFile {
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
}

/// Accompanies a write, to report when that write is synced.
#[derive(Clone)]
pub struct PendingWatermark {
    shared: Arc<Shared>,
    epoch: u64,
    watermark: Watermark,
}

struct Shared {
    /// Held while the file is written, so that a lower watermark is never followed by an older, higher one.
    slots: Mutex<Slots>,
    state: Mutex<State>,
    changed: Condvar,
    mode: PersistMode,
    fatal: FatalHandler,
}

struct Slots {
    file: File,
    number: u64,
}

struct State {
    /// Incremented by every truncation, so that syncs of earlier writes are ignored.
    epoch: u64,
    synced: Watermark,
    persisted: Watermark,
    is_closed: bool,
}

impl WatermarkFile {
    /// Opens or creates the file. Returns the stored watermark.
    pub fn open(path: &Path, fatal: FatalHandler) -> io::Result<(Self, Watermark)> {
        Self::open_with_mode(path, fatal, PersistMode::Background)
    }

    pub fn open_with_mode(path: &Path, fatal: FatalHandler, mode: PersistMode) -> io::Result<(Self, Watermark)> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let (number, persisted) = read(&file)?;
        file.sync_all()?;
        if let Some(parent) = path.parent() {
            File::open(parent)?.sync_all()?;
        }
        let state = State { epoch: 0, synced: persisted, persisted, is_closed: false };
        let shared = Arc::new(Shared {
            slots: Mutex::new(Slots { file, number }),
            state: Mutex::new(state),
            changed: Condvar::new(),
            mode,
            fatal,
        });
        let writer = match mode {
            PersistMode::Inline => None,
            PersistMode::Background => {
                let shared = Arc::clone(&shared);
                Some(
                    std::thread::Builder::new()
                        .name("log-reach".to_owned())
                        .spawn(move || shared.run_persist_loop())?,
                )
            }
        };
        Ok((Self { shared, writer }, persisted))
    }

    /// For a write that brings the log to `watermark`.
    pub fn pending(&self, watermark: Watermark) -> PendingWatermark {
        PendingWatermark { epoch: self.shared.state().epoch, shared: Arc::clone(&self.shared), watermark }
    }

    /// Lowers the recorded position to `watermark` before the log is truncated. Durable when this returns.
    pub fn lower(&self, watermark: Watermark) -> io::Result<()> {
        let mut slots = self.shared.slots();
        {
            let mut state = self.shared.state();
            state.epoch += 1;
            (state.synced, state.persisted) = (watermark, watermark);
        }
        slots.write(&watermark)
    }
}

impl Drop for WatermarkFile {
    fn drop(&mut self) {
        self.shared.state().is_closed = true;
        self.shared.changed.notify_all();
        if let Some(writer) = self.writer.take() {
            // A panic of the writer needs no further handling.
            let _ = writer.join();
        }
    }
}

impl PendingWatermark {
    pub fn mark_synced(&self) {
        let mut state = self.shared.state();
        if state.epoch != self.epoch {
            return;
        }
        state.synced = self.watermark;
        self.shared.changed.notify_all();
        drop(state);
        if self.shared.mode == PersistMode::Inline {
            self.shared.persist_or_fail();
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run_persist_loop(&self) {
        loop {
            let is_idle = |state: &mut State| state.synced == state.persisted && !state.is_closed;
            let waited = self.changed.wait_while(self.state(), is_idle).unwrap_or_else(PoisonError::into_inner);
            let wait = self.changed.wait_timeout_while(waited, PERSIST_INTERVAL, |state| !state.is_closed);
            let (state, _) = wait.unwrap_or_else(PoisonError::into_inner);
            let is_closed = state.is_closed;
            drop(state);
            if !self.persist_or_fail() || is_closed {
                return;
            }
        }
    }

    fn persist_or_fail(&self) -> bool {
        let persisted = self.persist();
        if let Err(error) = &persisted {
            self.fatal.storage(&format!("write the log's watermark: {error}"));
        }
        persisted.is_ok()
    }

    fn persist(&self) -> io::Result<()> {
        let mut slots = self.slots();
        let watermark = {
            let mut state = self.state();
            if state.synced == state.persisted {
                return Ok(());
            }
            state.persisted = state.synced;
            state.synced
        };
        slots.write(&watermark)
    }
}

impl Slots {
    fn write(&mut self, watermark: &Watermark) -> io::Result<()> {
        self.number += 1;
        let slot = encode(self.number, watermark)?;
        let at = self.number % SLOTS * u64::try_from(SLOT_BYTES).map_err(io::Error::other)?;
        self.file.write_all_at(&slot, at)?;
        self.file.sync_data()
    }
}

/// Encodes a slot: checksum, number, vote and last entry. The last two are length-delimited mesh.v1 messages, empty if
/// absent.
fn encode(number: u64, watermark: &Watermark) -> io::Result<Vec<u8>> {
    let mut body = number.to_be_bytes().to_vec();
    watermark.vote.map(v1::RaftVote::from).unwrap_or_default().encode_length_delimited(&mut body)?;
    watermark.last.map(v1::RaftLogId::from).unwrap_or_default().encode_length_delimited(&mut body)?;
    body.resize(SLOT_BYTES - CHECKSUM_BYTES, 0);
    let mut slot = Sha256::digest(&body).to_vec();
    slot.append(&mut body);
    Ok(slot)
}

fn decode(slot: &[u8]) -> Option<(u64, Watermark)> {
    let (checksum, body) = slot.split_at_checked(CHECKSUM_BYTES)?;
    if Sha256::digest(body).as_slice() != checksum {
        return None;
    }
    let (number, mut messages) = body.split_at_checked(NUMBER_BYTES)?;
    let vote = v1::RaftVote::decode_length_delimited(&mut messages).ok()?;
    let last = v1::RaftLogId::decode_length_delimited(&mut messages).ok()?;
    let number = u64::from_be_bytes(number.try_into().ok()?);
    Some((number, Watermark { vote: vote.try_into().ok(), last: last.try_into().ok() }))
}

/// Reads the newer of the valid slots. A file that never held a valid slot is new; one that has lost both is damaged.
fn read(file: &File) -> io::Result<(u64, Watermark)> {
    let mut bytes = Vec::new();
    io::Read::read_to_end(&mut io::Read::take(file, (SLOT_BYTES as u64) * SLOTS), &mut bytes)?;
    match bytes.chunks(SLOT_BYTES).filter_map(decode).max_by_key(|(number, _)| *number) {
        Some(newest) => Ok(newest),
        // The very first write can be torn, too. The log is then almost empty.
        None if bytes.len() < 2 * SLOT_BYTES => Ok((0, Watermark::default())),
        None => Err(io::Error::new(io::ErrorKind::InvalidData, "both its slots are damaged")),
    }
}

/// The path of the file, next to the log's directory.
pub fn path(log: &Path) -> PathBuf {
    log.with_extension("reached")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn at(index: u64) -> Watermark {
        Watermark {
            vote: Some(Ballot { term: 2, node: 1, committed: true }),
            last: Some(LogPosition { term: 2, node: 1, index }),
        }
    }

    fn open(path: &Path) -> (WatermarkFile, Watermark) {
        WatermarkFile::open(path, FatalHandler::new(|reason| panic!("{reason}"))).expect("it opens")
    }

    #[test]
    fn only_a_synced_watermark_survives_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("reached");
        let (file, before) = open(&path);
        assert_eq!(before, Watermark::default());
        file.pending(at(7)).mark_synced();
        let unsynced = file.pending(at(8));
        drop(file);
        drop(unsynced);
        assert_eq!(open(&path).1, at(7));
    }

    #[test]
    fn a_write_from_before_a_truncation_does_not_count_after_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("reached");
        let (file, _) = open(&path);
        let old = file.pending(at(9));
        file.lower(at(4)).expect("written");
        old.mark_synced();
        drop(file);
        assert_eq!(open(&path).1, at(4));
    }

    #[test]
    fn a_torn_slot_leaves_the_other_and_two_are_damage() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("reached");
        let (file, _) = open(&path);
        for index in [3, 4] {
            file.lower(at(index)).expect("written");
        }
        drop(file);
        let mut bytes = fs::read(&path).expect("the file");
        // The second write went to slot 0.
        bytes[40] ^= 1;
        fs::write(&path, &bytes).expect("written");
        assert_eq!(open(&path).1, at(3));
        bytes[SLOT_BYTES + 40] ^= 1;
        fs::write(&path, &bytes).expect("written");
        assert!(WatermarkFile::open(&path, FatalHandler::exit_process()).is_err());
    }

    /// The bytes on disk are a format: what one version writes every later one reads.
    #[test]
    fn the_slot_encoding_is_stable() {
        let slot = encode(5, &at(7)).expect("encoded");
        assert_eq!(slot.len(), SLOT_BYTES);
        assert_eq!(slot[CHECKSUM_BYTES..CHECKSUM_BYTES + NUMBER_BYTES], [0, 0, 0, 0, 0, 0, 0, 5]);
        let vote = [8, 0x0a, 4, 8, 2, 16, 1, 16, 1];
        let from = CHECKSUM_BYTES + NUMBER_BYTES;
        assert_eq!(slot[from..from + vote.len()], vote);
        assert_eq!(decode(&slot), Some((5, at(7))));
    }
}
