//! Atomic file replacement that survives a power cut.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Largest file that is read whole: configuration, certificates, keys.
pub const SMALL_FILE_MAX: u64 = 1024 * 1024;

/// Private: readable by its owner alone.
pub const MODE_PRIVATE: u32 = 0o600;
pub const MODE_PUBLIC: u32 = 0o644;
const MODE_PRIVATE_DIR: u32 = 0o700;
const MODE_OTHERS: u32 = 0o077;

/// Writes a temporary file beside `path`, syncs it, renames it to `path` and syncs the directory.
pub fn replace(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    let temp_path = with_suffix(path, &format!(".{}-{:08x}.tmp", std::process::id(), crate::backoff::os_seed()));
    let written = write_new(&temp_path, contents, mode).and_then(|()| std::fs::rename(&temp_path, path));
    if written.is_err() {
        let _ = std::fs::remove_file(&temp_path);
    }
    written.and_then(|()| sync_directory_of(path))
}

/// Durably creates a directory that only its owner can read; a directory lost in a power cut would take its files with
/// it. An existing directory is made private too, unless it belongs to another user, as a mounted volume can.
pub fn private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(MODE_PRIVATE_DIR).create(path)?;
    if std::fs::metadata(path)?.permissions().mode() & MODE_OTHERS != 0 {
        match std::fs::set_permissions(path, Permissions::from_mode(MODE_PRIVATE_DIR)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                tracing::warn!(path = %path.display(), "other users can read this directory, and its owner is another user");
            }
            result => result?,
        }
    }
    sync_directory_of(&std::fs::canonicalize(path)?)
}

/// Renames and syncs the directory.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)?;
    sync_directory_of(to)
}

/// Raises this process's soft limit of open files to `wanted`, as far as the hard one allows. Returns the resulting
/// limit.
pub fn raise_open_file_limit(desired: u64) -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let allowed = limit.maximum.unwrap_or(u64::MAX).min(desired);
    match limit.current {
        Some(current) if current < allowed => {
            let raised = setrlimit(Resource::Nofile, Rlimit { current: Some(allowed), ..limit });
            raised.map_or(current, |()| allowed)
        }
        Some(current) => current,
        None => u64::MAX,
    }
}

/// Reads a file of at most [`SMALL_FILE_MAX`] bytes.
pub fn read_small(path: &Path) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    File::open(path)?.take(SMALL_FILE_MAX + 1).read_to_end(&mut contents)?;
    if contents.len() as u64 > SMALL_FILE_MAX {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("larger than {SMALL_FILE_MAX} bytes")));
    }
    Ok(contents)
}

/// `path` with `suffix` after its whole file name.
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

fn write_new(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(contents)?;
    file.sync_all()
}

fn sync_directory_of(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(parent)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_directory_is_owner_only_even_if_it_existed() {
        let dir = tempfile::tempdir().expect("a directory");
        let (new, old) = (dir.path().join("new"), dir.path().join("old"));
        std::fs::create_dir(&old).expect("made");
        std::fs::set_permissions(&old, Permissions::from_mode(0o755)).expect("its owner");
        for path in [new, old] {
            private_dir(&path).expect("made or closed");
            let mode = std::fs::metadata(&path).expect("metadata").permissions().mode();
            assert_eq!(mode & 0o777, MODE_PRIVATE_DIR, "{}", path.display());
        }
    }

    #[test]
    fn a_replaced_file_has_the_new_contents_and_nothing_is_left_beside_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("key.pem");
        replace(&path, b"one", MODE_PRIVATE).expect("written");
        replace(&path, b"two", MODE_PRIVATE).expect("replaced");
        assert_eq!(read_small(&path).expect("read"), b"two");
        let mode = std::fs::metadata(&path).expect("metadata").permissions().mode();
        assert_eq!(mode & 0o777, MODE_PRIVATE, "a key is for its owner alone");
        assert_eq!(std::fs::read_dir(dir.path()).expect("listed").count(), 1);
    }

    #[test]
    fn an_oversized_file_is_rejected() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("big");
        let size = usize::try_from(SMALL_FILE_MAX).expect("fits") + 1;
        std::fs::write(&path, vec![b'x'; size]).expect("written");
        assert_eq!(read_small(&path).expect_err("refused").kind(), io::ErrorKind::FileTooLarge);
    }
}
