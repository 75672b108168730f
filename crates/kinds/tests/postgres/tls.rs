//! A server's certificate is verified against the manifest's CAs only.

use super::harness::Harness;
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::time::Duration;

use mesh_core::kinds::postgres::PostgresInstance;

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_of_the_named_authority_is_accepted_and_no_other() {
    let Some(harness) = Harness::start().await else { return };
    let server = &harness.pair.primary;
    let trusted = rcgen::generate_simple_self_signed(vec![server.host.to_string()]).expect("a certificate");
    let other = rcgen::generate_simple_self_signed(vec![server.host.to_string()]).expect("a certificate");
    fs::write(server.data.join("server.crt"), trusted.cert.pem()).expect("written");
    let key = server.data.join("server.key");
    fs::write(&key, trusted.signing_key.serialize_pem()).expect("written");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("private");
    let owner = fs::metadata(&server.data).expect("it is there");
    let (user, group) = (std::os::unix::fs::MetadataExt::uid(&owner), std::os::unix::fs::MetadataExt::gid(&owner));
    for file in ["server.crt", "server.key"] {
        chown(server.data.join(file), Some(user), Some(group)).expect("handed over");
    }
    server.configure("ssl = on").expect("configured");
    server.sql("SELECT pg_reload_conf()").await.expect("reloaded");
    fs::write(harness.credentials.join("mine.pem"), trusted.cert.pem()).expect("written");
    fs::write(harness.credentials.join("other.pem"), other.cert.pem()).expect("written");
    let with_ca = |file: &str| PostgresInstance { ca_file: Some(file.to_owned()), ..harness.east.clone() };
    let mut status = harness.providers.postgres.server_status(&with_ca("mine.pem"), Duration::from_secs(5)).await;
    for _ in 0..200 {
        if status.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
        status = harness.providers.postgres.server_status(&with_ca("mine.pem"), Duration::from_secs(5)).await;
    }
    assert!(status.is_ok(), "{status:?}");
    let encrypted = "SELECT count(*) FROM pg_stat_ssl s JOIN pg_stat_activity a USING (pid) \
                     WHERE s.ssl AND a.application_name = 'mesh-observe'";
    assert_eq!(server.value(encrypted).await.expect("it answers"), "1");
    let refused = harness.providers.postgres.server_status(&with_ca("other.pem"), Duration::from_secs(5)).await;
    assert!(refused.is_err(), "{refused:?}");
    let missing = harness.providers.postgres.server_status(&with_ca("../mine.pem"), Duration::from_secs(5)).await;
    assert!(missing.expect_err("no path").to_string().contains("not a file name"));
}
