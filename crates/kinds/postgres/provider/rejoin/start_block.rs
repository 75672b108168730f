//! Keeps a server from starting while its data directory is rewound. All functions block.
//!
//! pg_rewind removes `standby.signal` and replaces the configuration, so a reboot would start a second primary. It never
//! overwrites `PG_VERSION`, and PostgreSQL refuses to start if that file names another version.

use std::path::Path;
use std::{fs, io};

use crate::postgres::provider::host::files;

const VERSION_FILE: &str = "PG_VERSION";
/// Precedes the version. PostgreSQL logs the file's first word if it begins with a digit.
const PREFIX: &str = "0-unfinished-mesh-rewind-";

pub(super) fn set(directory: &Path) -> Result<(), String> {
    let path = directory.join(VERSION_FILE);
    let version = fs::read_to_string(&path).map_err(|error| files::describe(&path, &error))?;
    files::replace(&path, format!("{PREFIX}{}", version.trim_start_matches(PREFIX)))
}

pub(super) fn clear(directory: &Path) -> Result<(), String> {
    let path = directory.join(VERSION_FILE);
    match fs::read_to_string(&path) {
        Ok(content) => content.strip_prefix(PREFIX).map_or(Ok(()), |version| files::replace(&path, version)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(files::describe(&path, &error)),
    }
}
