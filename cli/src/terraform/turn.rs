//! Allows one change at a time in one place, and records when each attempt was running.

use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_runtime::clock::unix_now;
use rustix::io::{FdFlags, fcntl_setfd};
use tokio::task::JoinHandle;

use super::lock::{Attempt, Lock};
use crate::failure::Failure;

const NOTED_EVERY: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Maximum number of killed attempts that are remembered. A person must remove the lock of an older one.
const ATTEMPTS_MAX: usize = 16;

/// The exclusive right to run Terraform here. Terraform inherits the file lock, so no other command begins while it
/// runs, even if its own command was killed.
pub struct Turn {
    path: PathBuf,
    /// Earlier attempts that were killed.
    earlier: Vec<Attempt>,
    notes: JoinHandle<()>,
    /// Whether this attempt's Terraform was killed, and so may have left a lock.
    lost: bool,
    _lock: File,
}

impl Turn {
    pub async fn wait(home: &Path) -> Result<Self, Failure> {
        let path = home.join("lock");
        let lock = private().truncate(false).open(&path).map_err(|error| Failure::file(&path, "open", &error))?;
        loop {
            match lock.try_lock() {
                Ok(()) => break,
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOOK_EVERY).await,
                Err(TryLockError::Error(error)) => return Err(Failure::file(&path, "lock", &error)),
            }
        }
        fcntl_setfd(&lock, FdFlags::empty()).map_err(|error| Failure::file(&path, "share", &error.into()))?;
        let path = home.join("attempts.json");
        let text = std::fs::read(&path).unwrap_or_default();
        // Unreadable notes only mean that a person has to remove the lock.
        let mut earlier: Vec<Attempt> = serde_json::from_slice(&text).unwrap_or_default();
        earlier.drain(..earlier.len().saturating_sub(ATTEMPTS_MAX));
        let (own, now) = (earlier.clone(), seconds());
        let own: Vec<Attempt> = own.into_iter().chain([Attempt { begun: now, seen: now }]).collect();
        save(&path, &own);
        let notes = tokio::spawn(note(path.clone(), own));
        Ok(Self { path, earlier, notes, lost: false, _lock: lock })
    }

    pub fn has_left(&self, lock: &Lock) -> bool {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        lock.is_of(&self.earlier, host.trim())
    }

    /// Records how Terraform ended. If it exited normally, it has removed its lock.
    pub fn note_end(&mut self, exited_normally: bool) {
        self.lost |= !exited_normally;
    }

    pub async fn end(mut self) {
        self.notes.abort();
        let _ = (&mut self.notes).await;
        if !self.lost {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.notes.abort();
    }
}

/// Never ends.
async fn note(path: PathBuf, mut attempts: Vec<Attempt>) {
    let mut ticks = tokio::time::interval(NOTED_EVERY);
    loop {
        ticks.tick().await;
        if let Some(own) = attempts.last_mut() {
            own.seen = seconds();
        }
        save(&path, &attempts);
    }
}

fn seconds() -> i64 {
    i64::try_from(unix_now().as_millis() / 1000).unwrap_or(i64::MAX)
}

/// Saves the notes. A failure is ignored, because it only means that a person has to remove the lock.
fn save(path: &Path, attempts: &[Attempt]) {
    let beside = path.with_extension("writing");
    let write = || {
        private().truncate(true).open(&beside)?.write_all(&serde_json::to_vec(attempts)?)?;
        std::fs::rename(&beside, path)
    };
    let _: std::io::Result<()> = write();
}

/// For the owner alone: plans and states have secrets.
pub fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.create(true).write(true).mode(0o600);
    options
}

pub fn make_private(dir: &Path) -> Result<(), Failure> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|error| Failure::file(dir, "create", &error))
}
