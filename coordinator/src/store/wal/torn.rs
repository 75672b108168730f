//! A write that a power cut has torn.
//!
//! The file may have its new length before all of its data has reached the disk: what is missing reads as zeros, within
//! the last records or at their end. raft-log tolerates a record that is missing from its first byte on, or that runs
//! past the end; this module finds the other cases. `log.reached` shows whether any acknowledged data was cut off.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use raft_log::RaftLogRecord;
use raft_log::codeq::Decode;

use super::{MeshLog, READ_BUFFER_BYTES};

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;
/// The size of the type field that begins a record. No type is zero.
const TYPE_BYTES: usize = 4;
/// The size of the checksum that ends a record.
const CHECKSUM_BYTES: usize = 8;

/// Cuts a torn write off the newest chunk of the log in `dir`. Returns false if no write is torn.
pub fn truncate(dir: &Path) -> io::Result<bool> {
    let Some(chunk) = newest(dir)? else { return Ok(false) };
    let Some(start) = first_unreadable(&chunk)? else { return Ok(false) };
    let bytes = fs::read(&chunk)?;
    let tail = usize::try_from(start).ok().and_then(|start| bytes.get(start..)).unwrap_or_default();
    // Sectors are aligned to the file, not to the record.
    let first_whole = usize::try_from(start.next_multiple_of(SECTOR_BYTES as u64) - start).unwrap_or(usize::MAX);
    let (first, others) = tail.split_at(first_whole.min(tail.len()));
    // In a sector that was written before, only the new data is missing.
    let mut sectors =
        std::iter::once(first).filter(|first| first.len() >= TYPE_BYTES).chain(others.chunks(SECTOR_BYTES));
    let is_zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    let ends_in_zeros = tail.last_chunk::<CHECKSUM_BYTES>().is_some_and(|end| is_zero(end));
    if !ends_in_zeros && !sectors.any(is_zero) {
        return Ok(false);
    }
    tracing::warn!(path = %chunk.display(), start, bytes = tail.len(), "dropped a write that was torn by a power cut");
    let file = File::options().write(true).open(&chunk)?;
    file.set_len(start)?;
    file.sync_all()?;
    Ok(true)
}

fn newest(dir: &Path) -> io::Result<Option<PathBuf>> {
    let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<PathBuf>>>()?;
    // Names are padded numbers.
    Ok(paths.into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "wal")).max())
}

/// The offset of the first record that cannot be read.
fn first_unreadable(chunk: &Path) -> io::Result<Option<u64>> {
    let mut reader = CountingReader { inner: BufReader::with_capacity(READ_BUFFER_BYTES, File::open(chunk)?), read: 0 };
    loop {
        let start = reader.read;
        if reader.inner.fill_buf()?.is_empty() {
            return Ok(None);
        }
        if RaftLogRecord::<MeshLog>::decode(&mut reader).is_err() {
            return Ok(Some(start));
        }
    }
}

struct CountingReader<R> {
    inner: R,
    read: u64,
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.read += read as u64;
        Ok(read)
    }
}
