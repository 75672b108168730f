//! Durable changes of small files that belong to another program. All functions block.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, lchown, symlink,
};
use std::path::{Path, PathBuf};

pub(crate) fn describe(path: &Path, error: &io::Error) -> String {
    format!("{}: {error}", path.display())
}

/// Replaces a file atomically, keeping its owner and mode. A new file is private to the owner of its directory.
pub(crate) fn replace(path: &Path, content: impl AsRef<[u8]>) -> Result<(), String> {
    let write = || {
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let (parent, old) = (path.parent().unwrap_or(&path), fs::metadata(&path));
        let temporary = PathBuf::from(format!("{}.mesh-tmp", path.display()));
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(content.as_ref())?;
        file.set_permissions(old.as_ref().map_or(Permissions::from_mode(0o600), Metadata::permissions))?;
        copy_owner(&old.or_else(|_| fs::metadata(parent))?, &temporary);
        file.sync_all()?;
        fs::rename(&temporary, &path)?;
        sync_parent(&path)
    };
    write().map_err(|error| describe(path, &error))
}

/// Removes a file, a link or a directory, if it exists.
pub(crate) fn remove(path: &Path) -> Result<(), String> {
    let removed = match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) | Err(_) => fs::remove_file(path),
    };
    removed.and_then(|()| sync_parent(path)).map_err(|error| describe(path, &error))
}

/// Creates a private directory with the owner of `like`, unless it exists.
pub(crate) fn create_directory(path: &Path, like: &Path) -> io::Result<()> {
    if !path.is_dir() {
        fs::DirBuilder::new().mode(0o700).create(path)?;
        fs::metadata(like).iter().for_each(|owner| copy_owner(owner, path));
    }
    Ok(())
}

/// Copies a file or a directory with owners and modes. Links stay links.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = from.symlink_metadata()?;
    if metadata.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }
    if metadata.is_dir() {
        fs::DirBuilder::new().mode(metadata.mode()).create(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy(&from.join(&name), &to.join(&name))?;
        }
    } else {
        fs::copy(from, to)?;
    }
    copy_owner(&metadata, to);
    File::open(to)?.sync_all()
}

pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// Only root may change the user. Other agents run as that user already, or share its group.
fn copy_owner(owner: &Metadata, path: &Path) {
    let _ = lchown(path, Some(owner.uid()), Some(owner.gid())).or_else(|_| lchown(path, None, Some(owner.gid())));
}
