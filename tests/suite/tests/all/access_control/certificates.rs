//! Certificates that strangers bring, and profiles that name them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_core::auth::Identity;
use mesh_runtime::clock::unix_now;
use mesh_runtime::pki::{Authority, IssuedCertificate, write_pair};
use mesh_runtime::tls::{Identities, TlsFiles};
use mesh_suite::Harness;
use meshctl::profile::Profile;

pub const HOUR: Duration = Duration::from_secs(60 * 60);

pub fn identity(text: &str) -> Identity {
    text.parse().expect("an identity")
}

/// Of the admin.
pub fn admin(harness: &Harness) -> Profile {
    meshctl::profile::load(Some(&harness.deployment.layout.profile())).expect("the profile was written")
}

pub fn coordinators(harness: &Harness) -> Vec<String> {
    admin(harness).coordinators
}

/// A certificate of the mesh's own CA.
pub fn issue(harness: &Harness, stem: &str, caller: &str, lifetime: Duration) -> TlsFiles {
    let authority = harness.deployment.layout.authority().expect("the mesh's authority");
    let issued = authority.issue(&identity(caller), &[], lifetime).expect("a certificate");
    write(harness, stem, &issued, &admin(harness).tls.authorities)
}

/// A certificate of the mesh's own CA whose end is past: it holds through the whole second that it names.
pub async fn issue_expired(harness: &Harness, stem: &str, caller: &str) -> TlsFiles {
    let tls = issue(harness, stem, caller, Duration::ZERO);
    let chain = std::fs::read_to_string(&tls.certificate).expect("a certificate");
    let end = mesh_runtime::pki::inspect(&chain).expect("a certificate").not_after.plus(Duration::from_secs(1));
    while unix_now() < end {
        tokio::time::sleep(end.since(unix_now())).await;
    }
    tls
}

/// As [`issue`], ready for calls.
pub fn identities(harness: &Harness, stem: &str, caller: &str) -> std::sync::Arc<Identities> {
    Identities::load(&issue(harness, stem, caller, HOUR), "demo").expect("a certificate of the mesh")
}

/// A certificate of a CA that nobody here knows; it trusts `authorities`.
pub fn issue_untrusted(harness: &Harness, stem: &str, caller: &str, authorities: Option<&Path>) -> TlsFiles {
    let root = Authority::create(&identity(caller).mesh).expect("another authority");
    let issued = root.issue(&identity(caller), &[], HOUR).expect("a certificate");
    let own = harness.path(&format!("{stem}-ca.pem"));
    std::fs::write(&own, root.certificate_pem()).expect("writable");
    write(harness, stem, &issued, authorities.unwrap_or(&own))
}

/// A certificate that the mesh's own CA signed for another mesh, as a stolen or shared key would.
pub fn issue_for_another_mesh(harness: &Harness, stem: &str, caller: &str) -> TlsFiles {
    let authorities = admin(harness).tls.authorities;
    let beside = |name: &str| std::fs::read_to_string(authorities.with_file_name(name)).expect("the issuing pair");
    let chain = beside("issuing.pem");
    let key = rcgen::KeyPair::from_pem(&beside("issuing.key")).expect("a key");
    let issuer = rcgen::Issuer::from_ca_cert_pem(&chain, key).expect("an authority");
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.subject_alt_names = vec![rcgen::SanType::URI(caller.try_into().expect("ASCII"))];
    params.key_usages = vec![rcgen::KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    let key = rcgen::KeyPair::generate().expect("a key");
    let leaf = params.signed_by(&key, &issuer).expect("signed");
    let issued = IssuedCertificate { chain_pem: format!("{}{chain}", leaf.pem()), key_pem: key.serialize_pem() };
    write(harness, stem, &issued, &authorities)
}

fn write(harness: &Harness, stem: &str, issued: &IssuedCertificate, authorities: &Path) -> TlsFiles {
    let (certificate, key) = (harness.path(&format!("{stem}.pem")), harness.path(&format!("{stem}.key")));
    write_pair(&certificate, &key, &issued.chain_pem, &issued.key_pem).expect("writable");
    TlsFiles { certificate, key, authorities: authorities.to_owned() }
}

/// A profile that brings these credentials to our coordinators.
pub fn profile(harness: &Harness, stem: &str, mesh: &str, tls: &TlsFiles) -> PathBuf {
    let path = harness.path(&format!("{stem}.profile.toml"));
    let text = format!("mesh = {mesh:?}\ncoordinators = {:?}\n{}", coordinators(harness), tls_table(tls));
    std::fs::write(&path, text).expect("writable");
    path
}

pub fn tls_table(tls: &TlsFiles) -> String {
    format!("[tls]\ncertificate = {:?}\nkey = {:?}\nauthorities = {:?}\n", tls.certificate, tls.key, tls.authorities)
}
