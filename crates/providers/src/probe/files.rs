//! Files that a manifest names. They are in one directory, which is set in the agent's configuration.

use std::path::PathBuf;

use tokio::io::AsyncReadExt;

use crate::probe_error::ProbeError;

/// A bundle of CAs has about 200 KiB.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

#[derive(Clone, Debug, Default)]
pub struct CredentialFiles {
    pub dir: Option<PathBuf>,
}

/// Whether `name` stays within the directory.
fn is_file_name(name: &str) -> bool {
    !name.contains(['/', '\0']) && !name.starts_with('.')
}

impl CredentialFiles {
    pub async fn read(&self, name: &str) -> Result<Vec<u8>, ProbeError> {
        let Some(dir) = &self.dir else {
            return Err(ProbeError::prober(format!("{name} cannot be read: this agent has no `credentials_dir`")));
        };
        // The manifest's validation also refuses this, but it must not be the only protection against paths outside the
        // directory.
        if !is_file_name(name) {
            return Err(ProbeError::prober(format!("{name:?} is not a file name")));
        }
        let path = dir.join(name);
        let failed = |error: std::io::Error| ProbeError::prober(format!("{}: {error}", path.display()));
        let file = tokio::fs::File::open(&path).await.map_err(failed)?;
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).await.map_err(failed)?;
        if u64::try_from(bytes.len()).unwrap_or(u64::MAX) > FILE_BYTES_MAX {
            return Err(ProbeError::prober(format!("{}: more than {FILE_BYTES_MAX} bytes", path.display())));
        }
        Ok(bytes)
    }
}
