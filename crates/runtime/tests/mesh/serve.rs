//! Bounds and draining.

use std::time::Duration;

use mesh_core::auth::AccessRole;
use mesh_proto::v1::RenewRequest;
use mesh_proto::v1::pki_client::PkiClient;
use mesh_proto::v1::pki_server::PkiServer;
use mesh_runtime::grpc::MESSAGE_MAX;
use tonic::Code;
use tonic::service::Routes;

use crate::support::{MESH, TestMesh, TestServer, WAIT, WAIT_TIMEOUT, WhoAmI, call_who_am_i, who_am_i};

#[tokio::test]
async fn an_oversized_message_is_refused_and_the_connection_stays_open() {
    let mesh = TestMesh::new(MESH);
    let server = TestServer::start(&mesh.identities(AccessRole::Coordinator, "c1"), who_am_i()).await;
    let channel = server.channel(&mesh.identities(AccessRole::Agent, "use1-a"));
    let oversized = RenewRequest { csr: vec![0; MESSAGE_MAX + 1] };
    let refused = PkiClient::new(channel.clone()).renew(oversized).await.expect_err("refused");
    assert_eq!(refused.code(), Code::OutOfRange, "{refused}");
    call_who_am_i(channel).await.expect("the next call is answered");
}

#[tokio::test]
async fn a_call_that_runs_when_the_shutdown_begins_is_finished() {
    let mesh = TestMesh::new(MESH);
    let service = WhoAmI::default();
    let routes = Routes::new(PkiServer::new(service.clone()));
    let mut server = TestServer::draining(&mesh.identities(AccessRole::Coordinator, "c1"), routes, WAIT_TIMEOUT).await;
    let mut client = PkiClient::new(server.channel(&mesh.identities(AccessRole::Agent, "use1-a")));
    let call = tokio::spawn(async move { client.renew(RenewRequest { csr: WAIT.to_vec() }).await });
    service.entered.notified().await;
    server.shutdown.begin();
    service.release.notify_one();
    call.await.expect("no panic").expect("answered while draining");
    let served = tokio::time::timeout(WAIT_TIMEOUT, &mut server.serving).await;
    served.expect("the server ends").expect("no panic").expect("no error");
}

#[tokio::test]
async fn a_hanging_call_is_aborted_after_the_drain_timeout() {
    let mesh = TestMesh::new(MESH);
    let service = WhoAmI::default();
    let routes = Routes::new(PkiServer::new(service.clone()));
    let drain = Duration::from_millis(50);
    let mut server = TestServer::draining(&mesh.identities(AccessRole::Coordinator, "c1"), routes, drain).await;
    let mut client = PkiClient::new(server.channel(&mesh.identities(AccessRole::Agent, "use1-a")));
    let call = tokio::spawn(async move { client.renew(RenewRequest { csr: WAIT.to_vec() }).await });
    service.entered.notified().await;
    server.shutdown.begin();
    let served = tokio::time::timeout(WAIT_TIMEOUT, &mut server.serving).await;
    served.expect("the server ends").expect("no panic").expect("no error");
    tokio::time::timeout(WAIT_TIMEOUT, call).await.expect("cut").expect("no panic").expect_err("not answered");
}
