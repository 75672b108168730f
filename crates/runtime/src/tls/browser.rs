//! TLS for browsers, for which a client certificate of the mesh is optional.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustls::ServerConfig;
use serde::Deserialize;

use super::{Identities, TlsError, TlsFiles, load};

/// A renewed certificate is in use after this time. Reading the files costs less than a handshake.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// A certificate that browsers trust without knowing the mesh's CA. PEM.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// The settings of a listener for browsers, kept in sync with the files.
#[derive(Debug)]
pub struct BrowserTls {
    files: TlsFiles,
    mesh: String,
    cached: Mutex<(Instant, Arc<ServerConfig>)>,
}

impl BrowserTls {
    /// Without `pair`, the listener presents the process's own certificate.
    pub fn load(identities: &Identities, pair: Option<&CertificateFiles>) -> Result<Self, TlsError> {
        let mut files = identities.files().clone();
        if let Some(pair) = pair {
            (files.certificate, files.key) = (pair.certificate.clone(), pair.key.clone());
        }
        let settings = load::browser_settings(&files, identities.mesh())?;
        Ok(Self { files, mesh: identities.mesh().to_owned(), cached: Mutex::new((Instant::now(), Arc::new(settings))) })
    }

    /// For the next connection. The former settings stay in use while the files cannot be used.
    pub fn settings(&self) -> Arc<ServerConfig> {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        if cached.0.elapsed() >= CACHE_TTL {
            cached.0 = Instant::now();
            match load::browser_settings(&self.files, &self.mesh) {
                Ok(settings) => cached.1 = Arc::new(settings),
                Err(error) => {
                    tracing::warn!(%error, "the web page's certificate cannot be used; the former one stays in use")
                }
            }
        }
        Arc::clone(&cached.1)
    }
}
