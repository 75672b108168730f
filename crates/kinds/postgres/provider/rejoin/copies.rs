//! Copies of a data directory, beside it: `<directory>.before-rejoin-t<timeline>`, then `-2`, `-3`, ….
//!
//! A copy gets its name only when it is complete and on disk, and nothing here changes or removes a named copy. All
//! functions block.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use mesh_core::kinds::postgres::PostgresStep;

const CONTROL_FILE: &str = "global/pg_control";
/// The suffix of an incomplete copy or base backup, which the next attempt removes.
const PARTIAL_SUFFIX: &str = ".rejoin-partial";
/// The suffix of a directory that a base backup replaced although it had no writes of its own.
const REPLACED_SUFFIX: &str = ".replaced-t";
/// Copies for one timeline. A further one is made only if the server ran again between two attempts.
const COPIES_MAX: u32 = 16;
/// A data directory with tablespaces has five levels. This bound ends a cycle of links.
const DEPTH_MAX: u32 = 16;
/// Disk space that must remain after the copy, for the WAL that the rewind fetches.
const RESERVE_BYTES: u64 = 256 * 1024 * 1024;
const SKIPPED: [&str; 2] = ["postmaster.pid", "lost+found"];

#[derive(Clone)]
pub(super) struct DirectoryCopies {
    pub directory: PathBuf,
    /// The source's timeline. It is the same for every attempt, and higher after each later promotion.
    pub timeline: u32,
}

impl DirectoryCopies {
    /// Oldest first.
    pub(super) fn retained(&self) -> Vec<PathBuf> {
        self.names(PostgresStep::RETAINED_SUFFIX).filter(|path| path.is_dir()).collect()
    }

    pub(super) fn replaced(&self) -> Vec<PathBuf> {
        self.names(REPLACED_SUFFIX).filter(|path| path.is_dir()).collect()
    }

    /// The copy that an earlier attempt made, if the server has not run since: each start changes the control file. The
    /// directory itself may be half rewound, since pg_rewind writes that file last.
    pub(super) fn current(&self) -> Option<PathBuf> {
        let original = self.control_file()?;
        self.retained()
            .into_iter()
            .rfind(|copy| fs::read(copy.join(CONTROL_FILE)).is_ok_and(|copied| copied == original))
    }

    pub(super) fn control_file(&self) -> Option<Vec<u8>> {
        fs::read(self.directory.join(CONTROL_FILE)).ok()
    }

    /// Refuses if a copy would not fit.
    pub(super) fn check_disk_space(&self) -> Result<(), String> {
        let parent = self.parent();
        let unknown = |error: io::Error| {
            format!("cannot determine the disk space for a copy of {}: {error}", self.directory.display())
        };
        let disk = rustix::fs::statvfs(parent).map_err(|error| unknown(error.into()))?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(size(&self.partial()).unwrap_or(0));
        let needed = size(&self.directory).map_err(unknown)?.saturating_add(RESERVE_BYTES);
        if needed <= free {
            return Ok(());
        }
        Err(format!(
            "{} may have writes that the source lacks, and there is not enough disk space to copy it: {} MiB are \
             needed in {}, {} MiB are free. Free some space, or move the directory to another disk yourself, \
             then retry",
            self.directory.display(),
            needed >> 20,
            parent.display(),
            free >> 20
        ))
    }

    /// Copies the directory of a stopped server. Linked directories (`pg_wal`, tablespaces) are copied too, since the
    /// rewind changes them.
    pub(super) fn create(&self) -> Result<PathBuf, String> {
        self.check_disk_space()?;
        let partial = self.clear_partial()?;
        let (control, mut directories) = (self.control_file(), Vec::new());
        let copied = walk(&self.directory, Path::new(""), 0, &mut |relative, metadata| {
            let (from, to) = (self.directory.join(relative), partial.join(relative));
            if metadata.is_symlink() {
                return symlink(fs::read_link(from)?, to);
            }
            if metadata.is_dir() {
                fs::DirBuilder::new().mode(metadata.mode() & 0o750 | 0o700).create(&to)?;
                directories.push(to.clone());
            } else {
                fs::copy(from, &to)?;
                File::open(&to)?.sync_all()?;
            }
            // Only root may change a file's owner. For other users, the copy belongs to the server's user already.
            chown(&to, Some(metadata.uid()), Some(metadata.gid())).or(Ok(()))
        });
        let copied = copied.and_then(|()| match self.control_file() == control {
            true => directories.iter().try_for_each(|directory| File::open(directory)?.sync_all()),
            false => Err(io::Error::other("somebody started the server meanwhile")),
        });
        if let Err(error) = copied {
            self.clear_partial()?;
            return Err(format!("{} could not be copied, so it was not rewound: {error}", self.directory.display()));
        }
        // People start a copy to read it.
        super::start_block::clear(&partial)?;
        self.retain_partial()
    }

    /// Gives the directory at [`Self::clear_partial`], which is complete now, the name of a copy.
    pub(super) fn retain_partial(&self) -> Result<PathBuf, String> {
        self.rename(&self.partial(), PostgresStep::RETAINED_SUFFIX)
    }

    /// Puts the finished base backup at the directory's path. The directory is removed only if `is_copied`.
    pub(super) fn replace(&self, is_copied: bool) -> Result<(), String> {
        let failed = |error: io::Error| format!("{} could not be replaced: {error}", self.directory.display());
        let old = if self.directory.exists() { Some(self.rename(&self.directory, REPLACED_SUFFIX)?) } else { None };
        fs::rename(self.partial(), &self.directory)
            .and_then(|()| File::open(self.parent())?.sync_all())
            .map_err(failed)?;
        old.filter(|_| is_copied).map_or(Ok(()), fs::remove_dir_all).map_err(failed)
    }

    /// Returns the path for an incomplete directory, which is free then.
    pub(super) fn clear_partial(&self) -> Result<PathBuf, String> {
        let partial = self.partial();
        match fs::remove_dir_all(&partial) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(format!("{}: {error}", partial.display())),
            Ok(()) | Err(_) => Ok(partial),
        }
    }

    /// Gives a directory the first free name with this suffix.
    fn rename(&self, from: &Path, suffix: &str) -> Result<PathBuf, String> {
        let free = self.names(suffix).find(|path| path.symlink_metadata().is_err());
        let full =
            || format!("{} has {COPIES_MAX} copies already: move some away, then retry", self.directory.display());
        let to = free.ok_or_else(full)?;
        let renamed = fs::rename(from, &to).and_then(|()| File::open(self.parent())?.sync_all());
        renamed.map_err(|error| format!("{} could not be renamed to {}: {error}", from.display(), to.display()))?;
        Ok(to)
    }

    fn names(&self, suffix: &str) -> impl Iterator<Item = PathBuf> + use<> {
        let first = format!("{}{suffix}{}", self.directory.display(), self.timeline);
        (1..=COPIES_MAX).map(move |nth| if nth == 1 { first.clone() } else { format!("{first}-{nth}") }.into())
    }

    fn partial(&self) -> PathBuf {
        format!("{}{PARTIAL_SUFFIX}", self.directory.display()).into()
    }

    fn parent(&self) -> &Path {
        self.directory.parent().unwrap_or(&self.directory)
    }
}

fn size(directory: &Path) -> io::Result<u64> {
    let mut bytes = 0u64;
    walk(directory, Path::new(""), 0, &mut |_, metadata| {
        bytes = bytes.saturating_add(metadata.len());
        Ok(())
    })?;
    Ok(bytes)
}

/// Visits directories before their content, files, and links that do not lead to a directory.
fn walk(
    root: &Path,
    relative: &Path,
    depth: u32,
    visit: &mut impl FnMut(&Path, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let path = root.join(relative);
    let metadata = match fs::metadata(&path).ok().filter(Metadata::is_dir).map_or_else(|| path.symlink_metadata(), Ok) {
        // A running server removes files while its size is measured.
        Err(error) if error.kind() == io::ErrorKind::NotFound && depth > 0 => return Ok(()),
        metadata => metadata?,
    };
    if !metadata.is_dir() {
        return if metadata.is_file() || metadata.is_symlink() { visit(relative, &metadata) } else { Ok(()) };
    }
    if depth > DEPTH_MAX {
        return Err(io::Error::other(format!("{} is more than {DEPTH_MAX} levels deep", path.display())));
    }
    visit(relative, &metadata)?;
    for entry in fs::read_dir(&path)? {
        let name = entry?.file_name();
        if !SKIPPED.iter().any(|skipped| name == *skipped) {
            walk(root, &relative.join(name), depth + 1, visit)?;
        }
    }
    Ok(())
}
