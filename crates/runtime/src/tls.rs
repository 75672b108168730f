//! The process's own certificate, key and trusted CAs, kept in sync with the files.
//!
//! All TLS settings are built from one consistent reading of the three files and swapped as a whole. Acceptors and
//! connectors take the current settings for each new connection, so a renewed certificate or a changed set of CAs is in
//! use from the next handshake on, and no live connection is dropped. Sessions are never resumed: every connection is
//! verified against the CAs of the moment.

pub mod browser;
mod denials;
mod load;
pub(crate) mod names;
mod verify;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};
use std::time::Duration;

use mesh_core::auth::Identity;
use mesh_core::model::time::Timestamp;
use rustls::{ClientConfig, ServerConfig};
use serde::{Deserialize, Serialize};

pub use denials::Denials;
pub(crate) use load::pending_key;

use crate::identity::{IdentityError, Subject};
use crate::net::{Net, Tcp};
use crate::pki::is_overdue;

/// How often the files are checked. Reading three small files costs nothing next to a late renewal.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// More addresses than a mesh has coordinators, their predecessors included.
const SERVER_IDENTITIES_MAX: usize = 64;

/// The `[tls]` table of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// Leaf, then intermediates, PEM. Rewritten in place by renewal.
    pub certificate: PathBuf,
    /// PKCS#8, PEM.
    pub key: PathBuf,
    /// Trusted roots, PEM.
    pub authorities: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{description} {}: {reason}", path.display())]
    File { description: &'static str, path: PathBuf, reason: String },
    #[error("certificate {}: {reason}", path.display())]
    Identity { path: PathBuf, reason: IdentityError },
    #[error("key {} does not belong to certificate {}", key.display(), certificate.display())]
    KeyMismatch { key: PathBuf, certificate: PathBuf },
    #[error("TLS settings: {0}")]
    Settings(String),
}

/// One consistent reading of the files.
#[derive(Debug)]
pub struct TlsMaterial {
    pub subject: Subject,
    /// When the first of the CAs above the certificate expires. Nothing is issued after that.
    pub authority_not_after: Timestamp,
    pub server: Arc<ServerConfig>,
    pub client: Arc<ClientConfig>,
    contents: load::Contents,
}

/// Hot-reloading certificate, key and CAs of one process.
#[derive(Debug)]
pub struct Identities {
    files: TlsFiles,
    mesh: String,
    net: Arc<dyn Net>,
    current: RwLock<Arc<TlsMaterial>>,
    denials: Arc<Denials>,
    /// Which coordinator answered last at an address. Its certificate proved it.
    server_identities: Mutex<BTreeMap<String, Identity>>,
    /// One reading at a time, so that an older one never replaces a newer.
    reload_lock: Mutex<()>,
}

impl Identities {
    /// Reads the files; refuses a certificate of another mesh. An expired one is accepted here, so that a person gets a
    /// clear error when connecting and a program can start and have it replaced.
    ///
    /// Inside a tokio runtime the files are checked every [`RELOAD_INTERVAL`] for as long as the result lives.
    pub fn load(files: &TlsFiles, mesh: &str) -> Result<Arc<Self>, TlsError> {
        Self::load_over(files, mesh, Tcp::shared())
    }

    /// Like [`Identities::load`], for connections that are made over `net`.
    pub fn load_over(files: &TlsFiles, mesh: &str, net: Arc<dyn Net>) -> Result<Arc<Self>, TlsError> {
        let denials = Arc::default();
        let material = load::read(files, mesh, &denials)?;
        let identities = Arc::new(Self {
            files: files.clone(),
            mesh: mesh.to_owned(),
            net,
            current: RwLock::new(Arc::new(material)),
            denials,
            server_identities: Mutex::default(),
            reload_lock: Mutex::new(()),
        });
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(watch(Arc::downgrade(&identities)));
        }
        Ok(identities)
    }

    pub fn mesh(&self) -> &str {
        &self.mesh
    }

    pub(crate) fn net(&self) -> &dyn Net {
        self.net.as_ref()
    }

    pub fn files(&self) -> &TlsFiles {
        &self.files
    }

    /// Who this process is.
    pub fn identity(&self) -> Identity {
        self.current().subject.identity.clone()
    }

    pub fn not_after(&self) -> Timestamp {
        self.current().subject.not_after
    }

    /// When the certificate expires, if its renewal is overdue.
    pub fn overdue_expiry(&self, now: Timestamp) -> Option<Timestamp> {
        let subject = &self.current().subject;
        is_overdue(subject, now).then_some(subject.not_after)
    }

    pub fn authority_not_after(&self) -> Timestamp {
        self.current().authority_not_after
    }

    /// The identities whose certificates are refused although they are valid.
    pub const fn denials(&self) -> &Arc<Denials> {
        &self.denials
    }

    /// The coordinator that answered last at `address`, if this process has connected there.
    pub fn server_identity(&self, address: &str) -> Option<Identity> {
        self.server_identities.lock().unwrap_or_else(PoisonError::into_inner).get(address).cloned()
    }

    pub(crate) fn record_server_identity(&self, address: &str, identity: Identity) {
        let mut server_identities = self.server_identities.lock().unwrap_or_else(PoisonError::into_inner);
        if server_identities.len() >= SERVER_IDENTITIES_MAX && !server_identities.contains_key(address) {
            server_identities.clear();
        }
        server_identities.insert(address.to_owned(), identity);
    }

    /// The settings for the next connection.
    pub fn current(&self) -> Arc<TlsMaterial> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads the files now. `true` if they had changed. On an error the former settings stay in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let _guard = self.reload_lock.lock().unwrap_or_else(PoisonError::into_inner);
        if load::contents(&self.files)? == self.current().contents {
            return Ok(false);
        }
        let material = Arc::new(load::read(&self.files, &self.mesh, &self.denials)?);
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = material;
        Ok(true)
    }
}

async fn watch(identities: Weak<Identities>) {
    let mut reported = None;
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let Some(identities) = identities.upgrade() else { return };
        match identities.reload() {
            Ok(true) => {
                let current = identities.current();
                let (identity, not_after) = (&current.subject.identity, current.subject.not_after);
                tracing::info!(%identity, not_after_ms = not_after.as_millis(), "certificate files reloaded");
                reported = None;
            }
            Ok(false) => reported = None,
            Err(err) => {
                let text = err.to_string();
                if reported.as_ref() != Some(&text) {
                    tracing::warn!(error = %text, "certificate files cannot be used; the former ones stay in use");
                    reported = Some(text);
                }
            }
        }
    }
}
