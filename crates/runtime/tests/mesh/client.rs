//! Any coordinator may answer; if none does, the error of each is reported.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mesh_core::auth::AccessRole;
use mesh_proto::v1::StartRunRequest;
use mesh_proto::v1::operator_client::OperatorClient;
use mesh_runtime::client::{CallError, CallLimits, MeshClient};
use mesh_runtime::connect_error::ConnectError;
use tokio::net::{TcpListener, TcpStream};
use tonic::Code;

use crate::support::{MESH, TestMesh, TestServer, call_who_am_i, every_service, who_am_i};

/// Accepts and closes; counts.
async fn dead_coordinator() -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let dialled = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&dialled);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            counter.fetch_add(1, Ordering::SeqCst);
            drop(socket);
        }
    });
    (address, dialled)
}

#[tokio::test]
async fn the_next_coordinator_is_called_when_one_is_dead_and_is_remembered() {
    let mesh = TestMesh::new(MESH);
    let server = TestServer::start(&mesh.identities(AccessRole::Coordinator, "c2"), who_am_i()).await;
    let (dead, dialled) = dead_coordinator().await;
    let addresses = [dead.to_string(), server.address.to_string()];
    let client = MeshClient::new(&addresses, &mesh.identities(AccessRole::Agent, "use1-a")).expect("addresses");
    client.call(call_who_am_i).await.expect("the second answers");
    let before = dialled.load(Ordering::SeqCst);
    assert!(before > 0, "the first is tried first");
    client.call(call_who_am_i).await.expect("answered");
    assert_eq!(dialled.load(Ordering::SeqCst), before, "the one that answered is called first");
}

#[tokio::test]
async fn the_error_lists_every_coordinator_when_none_responds() {
    let mesh = TestMesh::new(MESH);
    let ((one, _), (two, _)) = (dead_coordinator().await, dead_coordinator().await);
    let limits = CallLimits { per_try: Duration::from_secs(5), total: Duration::from_millis(700) };
    let addresses = [one.to_string(), two.to_string()];
    let client = MeshClient::new(&addresses, &mesh.identities(AccessRole::Operator, "otto")).expect("addresses");
    let failed = client.with_limits(limits).call(call_who_am_i).await.expect_err("nobody answers");
    let text = failed.to_string();
    assert!(text.contains(&one.to_string()) && text.contains(&two.to_string()), "{text}");
    assert_eq!(failed.code(), Code::Unavailable);
    assert!(failed.hint().is_some(), "a person is told what to check");
}

/// An address where nobody listens.
async fn unused_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").await.and_then(|listener| listener.local_addr()).expect("a port")
}

const A_DAY: CallLimits = CallLimits { per_try: Duration::from_secs(5), total: Duration::from_secs(24 * 60 * 60) };

#[tokio::test]
async fn a_person_does_not_wait_for_a_mesh_that_cannot_be_reached() {
    let mesh = TestMesh::new(MESH);
    let addresses = [unused_address().await.to_string(), unused_address().await.to_string()];
    let client = MeshClient::new(&addresses, &mesh.identities(AccessRole::Operator, "otto")).expect("addresses");
    let failed = client.with_limits(A_DAY).fail_fast().call(call_who_am_i).await.expect_err("nobody is there");
    let CallError::Unavailable { attempts, .. } = &failed else { panic!("{failed}") };
    let named: Vec<&String> = attempts.iter().map(|attempt| &attempt.address).collect();
    assert_eq!(named, addresses.iter().collect::<Vec<_>>(), "each is named, in the order of the profile");
}

#[tokio::test]
async fn a_person_does_not_wait_for_a_leader_that_a_minority_cannot_elect() {
    let mesh = TestMesh::new(MESH);
    let (alone, _) = dead_coordinator().await;
    let addresses = [unused_address().await.to_string(), alone.to_string(), unused_address().await.to_string()];
    let client = MeshClient::new(&addresses, &mesh.identities(AccessRole::Operator, "otto")).expect("addresses");
    let failed = client.with_limits(A_DAY).fail_fast().call(call_who_am_i).await.expect_err("no leader");
    assert_eq!(failed.code(), Code::Unavailable);
}

/// Forwards connections to `server`, each after `delay`.
async fn delaying_proxy(server: SocketAddr, delay: Duration) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut downstream, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let mut upstream = TcpStream::connect(server).await?;
                tokio::io::copy_bidirectional(&mut downstream, &mut upstream).await
            });
        }
    });
    address
}

#[tokio::test]
async fn a_slow_coordinator_is_reached_and_the_dead_ones_before_it_are_not_tried_first() {
    let mesh = TestMesh::new(MESH);
    let server = TestServer::start(&mesh.identities(AccessRole::Coordinator, "c3"), who_am_i()).await;
    let slow = delaying_proxy(server.address, Duration::from_millis(300)).await;
    let addresses = [unused_address().await.to_string(), unused_address().await.to_string(), slow.to_string()];
    let client = MeshClient::new(&addresses, &mesh.identities(AccessRole::Agent, "west-a")).expect("addresses");
    client.fail_fast().call(call_who_am_i).await.expect("the slow one answers");
}

#[tokio::test]
async fn a_refusal_is_not_retried_on_another_coordinator() {
    let mesh = TestMesh::new(MESH);
    let server = TestServer::start(&mesh.identities(AccessRole::Coordinator, "c1"), every_service()).await;
    let (dead, dialled) = dead_coordinator().await;
    let addresses = [server.address.to_string(), dead.to_string()];
    let client = MeshClient::new(&addresses, &mesh.identities(AccessRole::Viewer, "vera")).expect("addresses");
    let refused =
        client.call(|channel| async move { OperatorClient::new(channel).start_run(StartRunRequest::default()).await });
    let refused = refused.await.expect_err("refused");
    assert!(matches!(&refused, CallError::Refused { status, .. } if status.code() == Code::PermissionDenied));
    assert!(refused.to_string().starts_with("role viewer may not call"), "{refused}");
    assert_eq!(dialled.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_permanent_error_is_not_retried() {
    let mesh = TestMesh::new(MESH);
    let server = TestServer::start(&mesh.identities(AccessRole::Coordinator, "c1"), who_am_i()).await;
    let expired = mesh.identities_for(AccessRole::Operator, "otto", Duration::ZERO, &[&mesh.root]);
    let limits = CallLimits { total: Duration::from_secs(24 * 60 * 60), ..CallLimits::default() };
    let client = MeshClient::new(&[server.address.to_string()], &expired).expect("addresses");
    let failed = client.with_limits(limits).call(call_who_am_i).await.expect_err("refused");
    let CallError::Unavailable { attempts, .. } = &failed else { panic!("{failed}") };
    assert!(matches!(attempts[0].connect, Some(ConnectError::OwnCertificateExpired { .. })), "{failed}");
    assert!(failed.hint().is_some_and(|hint| hint.contains("meshctl admin pki issue")));
}

#[tokio::test]
async fn an_address_without_a_port_is_refused_at_once() {
    let mesh = TestMesh::new(MESH);
    let identities = mesh.identities(AccessRole::Operator, "otto");
    for bad in ["localhost", "", "a b:1", "::::"] {
        assert!(MeshClient::new(&[bad.to_owned()], &identities).is_err(), "{bad:?} must be refused");
    }
}
