//! The binary itself: what it refuses before it binds, what it keeps over a restart, how it stops.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "helpers of tests fail by panicking")]

use std::net::TcpListener;

use mesh_core::auth::AccessRole;
use mesh_proto::v1;
use mesh_proto::v1::operator_client::OperatorClient;

use crate::installation::{Installation, Process};

#[test]
fn a_bad_configuration_is_refused_with_its_location_before_a_port_is_bound() {
    let installation = Installation::new();
    let bound = TcpListener::bind(&installation.address).expect("free");
    let (status, stderr) = Process::start(&installation.config("0"), &[]).end();
    assert_eq!(status.code(), Some(78), "{stderr}");
    assert!(stderr.contains("coordinator.toml:2:1: must be at least 1"), "{stderr}");
    installation.issue(AccessRole::Coordinator, "us-west-2", "c1");
    let (status, stderr) = Process::start(&installation.config("1"), &[]).end();
    assert_eq!(status.code(), Some(78), "{stderr}");
    assert!(stderr.contains("us-west-2"), "{stderr}");
    drop(bound);
}

#[test]
fn a_good_configuration_is_checked_without_being_run() {
    let installation = Installation::new();
    let (status, stderr) = Process::start(&installation.config("1"), &["--check-config"]).end();
    assert!(status.success(), "{stderr}");
    assert!(!installation.path("data").exists(), "nothing is created by a check");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_coordinator_serves_keeps_what_it_acknowledged_and_drains() {
    let installation = Installation::new();
    let config = installation.config("1");
    let process = Process::start(&config, &[]);
    let client = installation.client();
    let result =
        client.call(|channel| async move { OperatorClient::new(channel).bootstrap(v1::BootstrapRequest {}).await });
    result.await.expect("a mesh of one coordinator");
    let enroll = v1::EnrollKeyRequest {
        key: "k1".to_owned(),
        owner: "ann".to_owned(),
        public_key: vec![7; 32],
        approvals: Vec::new(),
    };
    let enrolled = client.call(|channel| {
        let request = enroll.clone();
        async move { OperatorClient::new(channel).enroll_key(request).await }
    });
    enrolled.await.expect("enrolled");
    process.terminate();
    let (status, stderr) = process.end();
    assert!(status.success(), "{stderr}");
    let process = Process::start(&config, &[]);
    let client = installation.client();
    let status = client.call(|channel| async move {
        OperatorClient::new(channel).get_status(v1::GetStatusRequest { stale: false }).await
    });
    let status = status.await.expect("answered").into_inner();
    assert_eq!((status.mesh.as_str(), status.answered_by, status.stale), ("demo", 1, false));
    let keys =
        client.call(|channel| async move { OperatorClient::new(channel).list_keys(v1::ListKeysRequest {}).await });
    let keys = keys.await.expect("answered").into_inner().keys;
    assert_eq!(keys.iter().map(|key| key.name.as_str()).collect::<Vec<_>>(), ["k1"]);
    process.terminate();
    let (status, stderr) = process.end();
    assert!(status.success(), "{stderr}");
}
