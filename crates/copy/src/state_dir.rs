//! The directory in which a copy saves its progress. It contains keys, but no values.

use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use crate::error::CopyError;
use crate::progress::{Progress, ProgressTracker};

const STATE_FILE: &str = "state.json";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct StateDir {
    pub dir: PathBuf,
    /// Held for as long as this process copies.
    _lock: File,
}

impl StateDir {
    /// None: another process has it.
    pub fn try_lock(dir: &Path) -> Result<Option<Self>, CopyError> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(CopyError::file("create", dir))?;
        let path = dir.join("lock");
        let lock = private_file_options().truncate(false).open(&path).map_err(CopyError::file("open", &path))?;
        match lock.try_lock() {
            Ok(()) => Ok(Some(Self { dir: dir.to_owned(), _lock: lock })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(CopyError::file("lock", &path)(error)),
        }
    }

    /// Writes atomically, even if the process is killed.
    pub fn save(&self, state: &impl Serialize) -> Result<(), CopyError> {
        let (path, temporary) = (self.dir.join(STATE_FILE), self.dir.join("state.writing"));
        let write_error = CopyError::file("write", &path);
        let text = serde_json::to_vec(state).map_err(|error| write_error(error.into()))?;
        let write = || {
            let mut file = private_file_options().truncate(true).open(&temporary)?;
            file.write_all(&text)?;
            file.sync_data()?;
            std::fs::rename(&temporary, &path)?;
            File::open(&self.dir)?.sync_all()
        };
        write().map_err(write_error)
    }
}

pub(crate) enum LockResult {
    Locked(StateDir),
    /// Another process runs the same copy, and has copied everything that was written before this call.
    InSync(Progress),
}

/// Waits for another process that runs the same copy, until its saved progress is in sync or it has exited.
pub(crate) async fn lock_or_wait(
    dir: &Path,
    follow: bool,
    called_ms: u64,
    tracker: &ProgressTracker,
    load_progress: impl Fn() -> Result<Option<Progress>, CopyError>,
) -> Result<LockResult, CopyError> {
    loop {
        if let Some(state_dir) = StateDir::try_lock(dir)? {
            return Ok(LockResult::Locked(state_dir));
        }
        if follow {
            return Err(CopyError::refused("another process is already running this copy")
                .hint("without --follow this command waits until the target is in sync"));
        }
        if let Some(progress) = load_progress()? {
            tracker.set(progress.clone());
            if progress.in_sync_until_ms.is_some_and(|until_ms| until_ms >= called_ms) {
                return Ok(LockResult::InSync(progress));
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The saved state of the copy in this directory. Can be read while it runs.
pub(crate) fn load<T: DeserializeOwned>(dir: &Path) -> Result<Option<T>, CopyError> {
    let path = dir.join(STATE_FILE);
    match std::fs::read(&path) {
        Ok(text) => serde_json::from_slice(&text).map(Some).map_err(|error| {
            CopyError::refused(format!("{} was not written by this version of meshctl: {error}", path.display()))
                .hint("use the version that began the copy, or begin it again in another directory")
        }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(CopyError::file("read", &path)(error)),
    }
}

/// Owner-only permissions.
pub(crate) fn private_file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.create(true).write(true).mode(0o600);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_process_has_the_lock_and_others_can_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("a/b");
        let state_dir = StateDir::try_lock(&path).expect("it can be made").expect("nobody has it");
        assert!(load::<Vec<u32>>(&path).expect("nothing is wrong").is_none());
        state_dir.save(&[1, 2]).expect("it can be written");
        state_dir.save(&[3]).expect("it can be written");
        assert_eq!(load::<Vec<u32>>(&path).expect("it can be read"), Some(vec![3]));
        assert!(
            StateDir::try_lock(&path).expect("nothing is wrong").is_none(),
            "a second copy would write beside the first"
        );
        drop(state_dir);
        assert!(StateDir::try_lock(&path).expect("nothing is wrong").is_some());
    }
}
