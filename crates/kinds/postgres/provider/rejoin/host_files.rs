//! The files in a data directory that belong to the host: configuration, certificates and keys. pg_rewind and
//! pg_basebackup replace them with the source's, so they are saved outside the directory meanwhile. All functions block.

use std::ffi::OsString;
use std::path::Path;
use std::{fs, io};

use crate::postgres::provider::host::config::{AUTO_CONF, ServerConfig};
use crate::postgres::provider::host::{Host, files};

const SAVED: &str = "host-files";
/// The files and links at the top of a data directory that belong to the data, by the beginning of their names.
const DATA_FILES: [&str; 7] = [
    "PG_VERSION",
    "backup_",
    "tablespace_map",
    "postmaster.pid",
    "standby.signal",
    "recovery.signal",
    "current_logfiles",
];
/// Larger files are logs or dumps.
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

pub(super) fn save(host: &Host) -> Result<(), String> {
    let (saved, partial) = (host.state_path(SAVED), host.state_path("host-files.partial"));
    files::remove(&partial)?;
    let copy = || {
        files::create_directory(&partial, &host.directory)?;
        for name in entries(&host.directory)? {
            files::copy(&host.directory.join(&name), &partial.join(&name))?;
        }
        fs::File::open(&partial)?.sync_all()?;
        fs::rename(&partial, &saved)?;
        files::sync_parent(&saved)
    };
    copy().map_err(|error| format!("cannot save the configuration of {}: {error}", host.directory.display()))
}

/// Puts the saved files into a directory that came from the source, and removes the source's.
pub(super) fn restore(host: &Host, directory: &Path) -> Result<(), String> {
    let saved = host.state_path(SAVED);
    let failed = |error: io::Error| format!("cannot restore the configuration from {}: {error}", saved.display());
    // A directory that had no database has only what a person has put there.
    if saved.join(AUTO_CONF).exists() {
        entries(directory).map_err(failed)?.iter().try_for_each(|name| files::remove(&directory.join(name)))?;
    }
    for entry in fs::read_dir(&saved).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        files::remove(&directory.join(&name))?;
        files::copy(&saved.join(&name), &directory.join(&name)).map_err(failed)?;
    }
    files::sync_parent(&directory.join(AUTO_CONF)).map_err(failed)
}

/// Restores the files that an interrupted attempt has saved, and discards them.
pub(super) fn recover(host: &Host) -> Result<(), String> {
    let saved = host.state_path(SAVED);
    if saved.exists() {
        files::create_directory(&host.directory, &saved).map_err(|error| files::describe(&host.directory, &error))?;
        restore(host, &host.directory)?;
    }
    discard(host)
}

pub(super) fn discard(host: &Host) -> Result<(), String> {
    let (saved, discarded) = (host.state_path(SAVED), host.state_path("host-files.partial"));
    // A half-removed directory must not be restored.
    if saved.exists() {
        files::remove(&discarded)?;
        fs::rename(&saved, &discarded).map_err(|error| files::describe(&saved, &error))?;
    }
    files::remove(&discarded)
}

/// A directory counts only if the configuration refers to it: others may contain a tablespace or an extension's data.
fn entries(directory: &Path) -> io::Result<Vec<OsString>> {
    if !directory.try_exists()? {
        return Ok(Vec::new());
    }
    let (referenced, mut names) = (ServerConfig::read(directory).referenced_paths(directory), Vec::new());
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, name, metadata) = (entry.path(), entry.file_name(), entry.metadata()?);
        let is_data = DATA_FILES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix))
            || name == "global"
            || name == "base";
        let is_small_file =
            (metadata.is_file() || metadata.is_symlink()) && !path.is_dir() && metadata.len() <= FILE_BYTES_MAX;
        if !is_data && (is_small_file || referenced.iter().any(|other| other.starts_with(&path))) {
            names.push(name);
        }
    }
    Ok(names)
}
