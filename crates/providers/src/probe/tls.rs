//! The CAs that a probe trusts: the system's, or those in a file that the manifest names.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio::time::Instant;

use super::files::CredentialFiles;
use crate::probe_error::{ProbeError, chain};

/// CAs are read again after this time, so that they can be replaced without a restart.
const CACHE_TTL: Duration = Duration::from_secs(60);
/// Files of all manifests that are kept at once.
const CACHE_MAX: usize = 64;
const AUTHORITIES_MAX: usize = 1024;

/// The application protocol of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Alpn {
    Http1,
    Http2,
    /// No protocol is negotiated, as for SMTP.
    Disabled,
}

type Key = (Option<String>, Alpn);

#[derive(Debug)]
pub(crate) struct TrustStore {
    pub files: CredentialFiles,
    cache: Mutex<BTreeMap<Key, (Instant, Arc<ClientConfig>)>>,
}

impl TrustStore {
    pub(crate) fn new(files: CredentialFiles) -> Self {
        Self { files, cache: Mutex::default() }
    }

    pub(crate) async fn settings(&self, ca_file: Option<&str>, alpn: Alpn) -> Result<Arc<ClientConfig>, ProbeError> {
        let key = (ca_file.map(str::to_owned), alpn);
        if let Some(settings) = self.cached(&key) {
            return Ok(settings);
        }
        let roots = match ca_file {
            Some(name) => from_pem(name, &self.files.read(name).await?)?,
            // A few hundred files, parsed.
            None => tokio::task::spawn_blocking(system_roots)
                .await
                .map_err(|error| ProbeError::prober(format!("reading the system's CA certificates: {error}")))??,
        };
        let settings = Arc::new(client(roots, alpn)?);
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.len() >= CACHE_MAX {
            cache.clear();
        }
        cache.insert(key, (Instant::now(), Arc::clone(&settings)));
        Ok(settings)
    }

    fn cached(&self, key: &Key) -> Option<Arc<ClientConfig>> {
        let cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        cache.get(key).filter(|(read_at, _)| read_at.elapsed() < CACHE_TTL).map(|(_, settings)| Arc::clone(settings))
    }
}

fn from_pem(name: &str, pem: &[u8]) -> Result<RootCertStore, ProbeError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem).take(AUTHORITIES_MAX) {
        let failed = |error: &dyn std::error::Error| ProbeError::prober(format!("{name}: {}", chain(error)));
        roots.add(certificate.map_err(|error| failed(&error))?).map_err(|error| failed(&error))?;
    }
    if roots.is_empty() { Err(ProbeError::prober(format!("{name} contains no certificate"))) } else { Ok(roots) }
}

fn system_roots() -> Result<RootCertStore, ProbeError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        return Err(ProbeError::prober("this host has no CA certificates: install ca-certificates"));
    }
    Ok(roots)
}

fn client(roots: RootCertStore, alpn: Alpn) -> Result<ClientConfig, ProbeError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| ProbeError::prober(format!("TLS cannot be set up: {error}")))?;
    let mut settings = builder.with_root_certificates(roots).with_no_client_auth();
    settings.alpn_protocols = match alpn {
        Alpn::Http1 => vec![b"http/1.1".to_vec()],
        Alpn::Http2 => vec![b"h2".to_vec()],
        Alpn::Disabled => Vec::new(),
    };
    // A resumed session would not verify the certificate again.
    settings.resumption = rustls::client::Resumption::disabled();
    Ok(settings)
}
