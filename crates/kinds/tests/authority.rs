//! Certificates for servers of tests.

use std::path::Path;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::NoClientAuth;
use rustls::server::danger::ClientCertVerifier;

pub struct CertificateAuthority(pub CertifiedIssuer<'static, KeyPair>);

impl CertificateAuthority {
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Self(CertifiedIssuer::self_signed(params, key).expect("an authority"))
    }

    pub fn write(&self, dir: &Path, name: &str) {
        std::fs::write(dir.join(name), self.0.pem()).expect("the directory can be written");
    }

    /// A server's settings with a certificate for `names`.
    pub fn server(&self, names: &[&str], alpn: &[u8]) -> Arc<ServerConfig> {
        self.server_with_verifier(names, alpn, Arc::new(NoClientAuth))
    }

    pub fn server_with_verifier(
        &self,
        names: &[&str],
        alpn: &[u8],
        client_verifier: Arc<dyn ClientCertVerifier>,
    ) -> Arc<ServerConfig> {
        let params = CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>()).expect("names");
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.0).expect("signed");
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut settings = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_client_cert_verifier(client_verifier)
            .with_single_cert(vec![certificate.der().clone()], key)
            .expect("they belong together");
        settings.alpn_protocols = vec![alpn.to_vec()];
        Arc::new(settings)
    }
}
