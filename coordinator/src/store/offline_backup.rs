//! Makes a backup from the disk of a stopped coordinator, for example when no coordinator can start any more.
//!
//! It works on a copy, so that the disk is preserved as evidence. The whole log is applied, including entries after the
//! last commit that this node knew of, because other nodes may have acknowledged them. If the log is damaged, only the
//! newest snapshot is used.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_runtime::files;
use rustix::fs::FlockOperation;

use super::backup::{self, BackupInfo};
use super::fatal::FatalHandler;
use super::position::LogPosition;
use super::wal::{Wal, watermark};
use super::{Store, StoreError, StoreOptions};

/// How much of the log is read at a time.
const READ_BYTES: usize = 16 * 1024 * 1024;
/// The directories that are copied. `state` is not, because it is rebuilt from them.
const COPIED_DIRS: [&str; 3] = ["log", "snapshots", "history"];
/// The lock file, held by the process that has the log open.
const LOCK: &str = "LOCK";

/// What was saved.
#[derive(Debug)]
pub struct OfflineBackup {
    pub contents: BackupInfo,
    /// Why the log was left out, if it was. The backup then lacks everything after the newest snapshot.
    pub log_error: Option<String>,
}

/// Writes a backup of `data_dir`, of a coordinator of `mesh`, to `to`, which must not exist.
pub fn create_backup(
    data_dir: &Path,
    mesh: &str,
    to: &Path,
    options: StoreOptions,
) -> Result<OfflineBackup, StoreError> {
    if to.exists() {
        return Err(StoreError::Failed(format!("{} exists already: name another file", to.display())));
    }
    let _lock = lock(&data_dir.join("log"))?;
    let work = WorkDir::make(files::with_suffix(to, ".work"))?;
    check_disk_space(data_dir, &work.0)?;
    for name in COPIED_DIRS {
        copy(&data_dir.join(name), &work.0.join(name))?;
    }
    let watermark_path = watermark::path(&data_dir.join("log"));
    if watermark_path.exists() {
        copy_file(&watermark_path, &watermark::path(&work.0.join("log")))?;
    }
    let (store, log_error) = open(&work.0, options)?;
    let view = store.capture();
    if view.summary.applied.is_none() {
        return Err(StoreError::Failed(format!("{} holds no state: neither a snapshot nor a log", data_dir.display())));
    }
    // Date the backup at the last command, not now: what happened after that command is unknown.
    let part = store.write_backup(&view, mesh, view.cluster.now)?;
    let written = files::with_suffix(to, ".part");
    let failed = |source| StoreError::io("finish", to, source);
    // A backup holds everything that was ever in a manifest. The copy gets this mode before its first byte.
    fs::set_permissions(part.path(), Permissions::from_mode(files::MODE_PRIVATE)).map_err(failed)?;
    copy_file(part.path(), &written)?;
    File::open(&written).and_then(|file| file.sync_all()).map_err(failed)?;
    let (_, contents) = backup::read(&written, |_| Ok(()))?;
    fs::rename(&written, to).map_err(failed)?;
    Ok(OfflineBackup { contents, log_error })
}

fn open(dir: &Path, options: StoreOptions) -> Result<(Arc<Store>, Option<String>), StoreError> {
    let fatal = FatalHandler::new(|reason| tracing::warn!(reason, "the copy of the disk"));
    let log = dir.join("log");
    let (wal, log_error) = match Wal::open(&log, false, fatal.clone()) {
        Ok(wal) => (wal, None),
        Err(StoreError::LogCorrupt { reason, .. }) => {
            fs::remove_dir_all(&log).map_err(|source| StoreError::io("remove", &log, source))?;
            let watermark_path = watermark::path(&log);
            if watermark_path.exists() {
                fs::remove_file(&watermark_path).map_err(|source| StoreError::io("remove", &watermark_path, source))?;
            }
            (Wal::open(&log, false, fatal.clone())?, Some(reason))
        }
        Err(error) => return Err(error),
    };
    let store = Store::open(dir, &wal, options, fatal)?;
    loop {
        let next = store.summary().applied.map_or(0, |LogPosition { index, .. }| index.saturating_add(1));
        let entries = wal.read(next, u64::MAX, READ_BYTES)?;
        if entries.is_empty() {
            return Ok((store, log_error));
        }
        store.apply(entries)?;
    }
}

/// Locks the log. Fails while a coordinator has it open; no coordinator can open it until the result is dropped.
fn lock(log: &Path) -> Result<Option<File>, StoreError> {
    let path = log.join(LOCK);
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(StoreError::io("open", &path, source)),
    };
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(file)),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(StoreError::Failed(
            "the coordinator is running: use `meshctl admin cluster backup`, or stop the coordinator first".to_owned(),
        )),
        Err(error) => Err(StoreError::io("lock", &path, error.into())),
    }
}

/// Checks that there is disk space for the copy, the state built from it, and the backup.
fn check_disk_space(data_dir: &Path, work: &Path) -> Result<(), StoreError> {
    let mut bytes: u64 = 0;
    for name in COPIED_DIRS {
        for path in list_files(&data_dir.join(name))? {
            bytes = bytes
                .saturating_add(fs::metadata(&path).map_err(|source| StoreError::io("read", &path, source))?.len());
        }
    }
    let needed = bytes.saturating_mul(3);
    let disk =
        rustix::fs::statvfs(work).map_err(|error| StoreError::io("check the free space in", work, error.into()))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let megabytes = |bytes: u64| bytes.div_ceil(1024 * 1024);
    if free >= needed {
        return Ok(());
    }
    Err(StoreError::Failed(format!(
        "this needs {} MB beside the backup, and {} MB are free there: write it to another disk",
        megabytes(needed),
        megabytes(free)
    )))
}

/// The files in `dir`; empty if the directory does not exist.
fn list_files(dir: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let failed = |source| StoreError::io("list", dir, source);
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(failed(source)),
    };
    let mut paths = Vec::new();
    for entry in entries {
        let path = entry.map_err(failed)?.path();
        if path.is_file() && path.file_name().is_some_and(|name| name != LOCK) {
            paths.push(path);
        }
    }
    Ok(paths)
}

fn copy(from: &Path, to: &Path) -> Result<(), StoreError> {
    fs::create_dir(to).map_err(|source| StoreError::io("make", to, source))?;
    for path in list_files(from)? {
        if let Some(name) = path.file_name() {
            copy_file(&path, &to.join(name))?;
        }
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> Result<(), StoreError> {
    fs::copy(from, to).map(drop).map_err(|source| StoreError::io("copy", from, source))
}

/// A working directory that is removed when dropped.
struct WorkDir(PathBuf);

impl WorkDir {
    fn make(path: PathBuf) -> Result<Self, StoreError> {
        files::private_dir(&path).map_err(|source| StoreError::io("make", &path, source))?;
        Ok(Self(path))
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "the temporary copy of the disk could not be deleted: remove it manually");
        }
    }
}
