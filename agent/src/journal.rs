//! The agent's memory across crashes: one append-only file of records, each synced before what it announces.
//!
//! ```text
//! accepted → (call started → call ended)* → outcome → acknowledged
//! ```
//! The first record is a random id. The mesh binds the agent's name to it, so that a new journal is not mistaken for
//! the previous one. After a crash, a call with a start and no end may have happened, so it is read back first. A torn
//! last record was never acted on and is cut off. Damage before the last record means that promises are missing, so the
//! agent does not start again under its name. Records that share a sync therefore share a frame.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use mesh_core::model::ids::JournalId;
use mesh_core::model::time::Timestamp;
use mesh_runtime::files;
use rustix::fs::FlockOperation;

pub mod frame;
pub mod log;
pub mod record;
#[cfg(test)]
mod tests;

pub use log::{JournalLog, Log};
pub use mesh_core::agent::journal::{
    EmergencyRecord, IntentId, JournalEntry, JournalEvent, JournalRecord, JournalState,
};

use frame::Frame;

/// The first bytes of the file, which identify its type and format version.
const MAGIC: &[u8; 8] = b"meshjnl2";
const FILE_NAME: &str = "journal";
const NEW_FILE_NAME: &str = "journal.new";
const LOCK_NAME: &str = "lock";
/// A file that has grown past this is compacted, unless most of it is still needed.
pub const COMPACT_BYTES: u64 = 4 * 1024 * 1024;
/// A file larger than this is not one of ours: compaction keeps it far smaller.
const FILE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    #[error("{operation} {path}")]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
    #[error("{path} is in use by another mesh-agent")]
    InUse { path: PathBuf },
    #[error(
        "{path} is damaged at byte {offset} ({reason}), before its last record: what this agent promised is no longer \
         known. Move the data directory away and give the agent a new name (`agent` in its configuration and a new \
         certificate): a name is never used again after its journal was lost"
    )]
    Corrupt { path: PathBuf, offset: u64, reason: String },
    #[error(
        "{path} has format {found}: another version of mesh-agent wrote it. Install that version, or move the data \
         directory away and give the agent a new name"
    )]
    OtherFormat { path: PathBuf, found: char },
    #[error("a record of {bytes} bytes is larger than any that a mesh agent writes")]
    TooLarge { bytes: usize },
    /// After a failed write the content of the disk is unknown.
    #[error("the journal failed earlier and accepts no more records")]
    Failed,
}

/// The open journal. Every method that writes blocks until the disk has it.
#[derive(Debug)]
pub struct Journal {
    id: JournalId,
    directory: PathBuf,
    file: File,
    bytes: u64,
    /// Size after the last compaction.
    compacted_bytes: u64,
    state: JournalState,
    failed: bool,
    compact_bytes: u64,
    /// Held as long as the journal is open.
    _lock: File,
}

impl Journal {
    /// Opens or creates the journal of `directory`, cuts off a torn tail and compacts it.
    pub fn open(directory: &Path, now: Timestamp) -> Result<Self, JournalError> {
        Self::open_with(directory, now, COMPACT_BYTES)
    }

    fn open_with(directory: &Path, now: Timestamp, compact_bytes: u64) -> Result<Self, JournalError> {
        files::private_dir(directory).map_err(io_error("creating", directory))?;
        let lock = lock(directory)?;
        let path = directory.join(FILE_NAME);
        let (id, state) = match File::open(&path) {
            Ok(file) => read_state(file, &path)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => (None, JournalState::default()),
            Err(error) => return Err(io_error("opening", &path)(error)),
        };
        let id = id.unwrap_or_else(|| JournalId(rand::random()));
        let (file, bytes) = write_compacted(directory, id, &state, now)?;
        Ok(Self {
            id,
            directory: directory.to_owned(),
            file,
            bytes,
            compacted_bytes: bytes,
            state,
            failed: false,
            compact_bytes,
            _lock: lock,
        })
    }

    /// The id that distinguishes this journal from any other, including an earlier one in the same directory.
    pub const fn id(&self) -> JournalId {
        self.id
    }

    pub const fn state(&self) -> &JournalState {
        &self.state
    }

    /// Returns when the record is on disk. After an error the journal is closed to further records.
    pub fn append(&mut self, record: JournalRecord) -> Result<(), JournalError> {
        self.append_all(vec![record])
    }

    /// Appends several records, with one sync if they fit into one frame.
    pub fn append_all(&mut self, records: Vec<JournalRecord>) -> Result<(), JournalError> {
        if self.failed {
            return Err(JournalError::Failed);
        }
        let Some(at) = records.last().map(|record| record.at) else { return Ok(()) };
        let body = record::encode_all(&records);
        let Some(frame) = frame::encode(&body) else {
            return match records.len() {
                1 => Err(JournalError::TooLarge { bytes: body.len() }),
                _ => records.into_iter().try_for_each(|record| self.append(record)),
            };
        };
        self.failed = true;
        let path = self.directory.join(FILE_NAME);
        self.file.write_all(&frame).map_err(io_error("appending to", &path))?;
        self.file.sync_data().map_err(io_error("syncing", &path))?;
        self.bytes = self.bytes.saturating_add(u64::try_from(frame.len()).unwrap_or(u64::MAX));
        for record in records {
            self.state.apply(record);
        }
        if self.bytes > self.compact_bytes && self.bytes / 2 > self.compacted_bytes {
            (self.file, self.bytes) = write_compacted(&self.directory, self.id, &self.state, at)?;
            self.compacted_bytes = self.bytes;
        }
        self.failed = false;
        Ok(())
    }
}

/// Locks the directory: two processes with one journal would each know only some of the promises.
fn lock(directory: &Path) -> Result<File, JournalError> {
    let path = directory.join(LOCK_NAME);
    let mut options = OpenOptions::new();
    let file = options.create(true).truncate(false).write(true).open(&path).map_err(io_error("opening", &path))?;
    rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|error| {
        if error == rustix::io::Errno::WOULDBLOCK {
            JournalError::InUse { path: directory.to_owned() }
        } else {
            io_error("locking", &path)(error.into())
        }
    })?;
    Ok(file)
}

fn read_state(mut file: File, path: &Path) -> Result<(Option<JournalId>, JournalState), JournalError> {
    let corrupt = |offset: usize, reason: &str| JournalError::Corrupt {
        path: path.to_owned(),
        offset: u64::try_from(offset).unwrap_or(u64::MAX),
        reason: reason.to_owned(),
    };
    let length = file.metadata().map_err(io_error("reading", path))?.len();
    if length > FILE_BYTES_MAX {
        return Err(corrupt(0, "it is larger than any journal of this agent"));
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).map_err(io_error("reading", path))?;
    if let Some([found @ b'0'..=b'9', ..]) = bytes.strip_prefix(b"meshjnl")
        && !bytes.starts_with(MAGIC)
    {
        return Err(JournalError::OtherFormat { path: path.to_owned(), found: char::from(*found) });
    }
    // The file appears under its name only when its first bytes are synced.
    let mut rest = bytes.strip_prefix(MAGIC).ok_or_else(|| corrupt(0, "it does not begin with a journal header"))?;
    let (mut id, mut state) = (None, JournalState::default());
    loop {
        let offset = bytes.len().saturating_sub(rest.len());
        match frame::decode(rest) {
            Frame::End => return Ok((id, state)),
            Frame::Complete { body, rest: tail } => {
                for record in record::decode_all(body).map_err(|reason| corrupt(offset, &reason))? {
                    if let JournalEvent::Identity(journal_id) = &record.event {
                        id.get_or_insert(*journal_id);
                    }
                    state.apply(record);
                }
                rest = tail;
            }
            Frame::Invalid if frame::contains_frame(rest.get(1..).unwrap_or_default()) => {
                return Err(corrupt(offset, "a record's checksum is wrong"));
            }
            Frame::Invalid => {
                tracing::info!(offset, bytes = rest.len(), "truncating the journal's torn last record");
                return Ok((id, state));
            }
        }
    }
}

/// Writes a temporary file, syncs it, renames it and syncs the directory, so a crash leaves the old file or the new
/// one.
fn write_compacted(
    directory: &Path,
    id: JournalId,
    state: &JournalState,
    now: Timestamp,
) -> Result<(File, u64), JournalError> {
    let (path, new_path) = (directory.join(FILE_NAME), directory.join(NEW_FILE_NAME));
    let mut bytes = MAGIC.to_vec();
    let id_record = JournalRecord { at: now, event: JournalEvent::Identity(id) };
    for record in std::iter::once(id_record).chain(state.records(now)) {
        let body = record::encode(&record);
        bytes.extend(frame::encode(&body).ok_or(JournalError::TooLarge { bytes: body.len() })?);
    }
    let mut file = File::create(&new_path).map_err(io_error("creating", &new_path))?;
    file.write_all(&bytes).map_err(io_error("writing", &new_path))?;
    file.sync_all().map_err(io_error("syncing", &new_path))?;
    std::fs::rename(&new_path, &path).map_err(io_error("renaming to", &path))?;
    let synced = File::open(directory).and_then(|directory| directory.sync_all());
    synced.map_err(io_error("syncing", directory))?;
    Ok((file, u64::try_from(bytes.len()).unwrap_or(u64::MAX)))
}

fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> JournalError {
    let path = path.to_owned();
    move |source| JournalError::Io { operation, path, source }
}
