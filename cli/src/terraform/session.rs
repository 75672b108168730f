//! Allows one change at a time in one place, and records when each attempt was running.

use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_runtime::clock::unix_now;
use rustix::io::{FdFlags, fcntl_setfd};
use tokio::task::JoinHandle;

use super::lock::{Attempt, StateLock};
use crate::failure::Failure;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of killed attempts that are remembered. A person must remove the lock of an older one.
const ATTEMPTS_MAX: usize = 16;

/// The exclusive right to run Terraform here. Terraform inherits the file lock, so no other command begins while it
/// runs, even if its own command was killed.
pub struct Session {
    path: PathBuf,
    /// Earlier attempts that were killed.
    killed_attempts: Vec<Attempt>,
    heartbeat: JoinHandle<()>,
    /// Whether this attempt's Terraform was killed, and so may have left a lock.
    was_killed: bool,
    _lock: File,
}

impl Session {
    pub async fn acquire(state_dir: &Path) -> Result<Self, Failure> {
        let path = state_dir.join("lock");
        let lock =
            private_file_options().truncate(false).open(&path).map_err(|error| Failure::file(&path, "open", &error))?;
        loop {
            match lock.try_lock() {
                Ok(()) => break,
                Err(TryLockError::WouldBlock) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(TryLockError::Error(error)) => return Err(Failure::file(&path, "lock", &error)),
            }
        }
        fcntl_setfd(&lock, FdFlags::empty()).map_err(|error| Failure::file(&path, "share", &error.into()))?;
        let path = state_dir.join("attempts.json");
        let text = std::fs::read(&path).unwrap_or_default();
        // Unreadable notes only mean that a person has to remove the lock.
        let mut killed_attempts: Vec<Attempt> = serde_json::from_slice(&text).unwrap_or_default();
        killed_attempts.drain(..killed_attempts.len().saturating_sub(ATTEMPTS_MAX));
        let (attempts, now) = (killed_attempts.clone(), unix_seconds());
        let attempts: Vec<Attempt> =
            attempts.into_iter().chain([Attempt { started_at: now, last_seen: now }]).collect();
        save(&path, &attempts);
        let heartbeat = tokio::spawn(write_heartbeats(path.clone(), attempts));
        Ok(Self { path, killed_attempts, heartbeat, was_killed: false, _lock: lock })
    }

    pub fn owns_stale_lock(&self, lock: &StateLock) -> bool {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        lock.belongs_to(&self.killed_attempts, host.trim())
    }

    /// Records how Terraform ended. If it exited normally, it has removed its lock.
    pub fn record_exit(&mut self, exited_normally: bool) {
        self.was_killed |= !exited_normally;
    }

    pub async fn release(mut self) {
        self.heartbeat.abort();
        let _ = (&mut self.heartbeat).await;
        if !self.was_killed {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.heartbeat.abort();
    }
}

/// Never ends.
async fn write_heartbeats(path: PathBuf, mut attempts: Vec<Attempt>) {
    let mut ticks = tokio::time::interval(HEARTBEAT_INTERVAL);
    loop {
        ticks.tick().await;
        if let Some(current) = attempts.last_mut() {
            current.last_seen = unix_seconds();
        }
        save(&path, &attempts);
    }
}

fn unix_seconds() -> i64 {
    i64::try_from(unix_now().as_millis() / 1000).unwrap_or(i64::MAX)
}

/// Saves the notes. A failure is ignored, because it only means that a person has to remove the lock.
fn save(path: &Path, attempts: &[Attempt]) {
    let temp_path = path.with_extension("writing");
    let write = || {
        private_file_options().truncate(true).open(&temp_path)?.write_all(&serde_json::to_vec(attempts)?)?;
        std::fs::rename(&temp_path, path)
    };
    let _: std::io::Result<()> = write();
}

/// For the owner alone: plans and states have secrets.
pub fn private_file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.create(true).write(true).mode(0o600);
    options
}

pub fn create_private_dir(dir: &Path) -> Result<(), Failure> {
    let result = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    result.map_err(|error| Failure::file(dir, "create", &error))
}
