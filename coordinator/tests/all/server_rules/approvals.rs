use std::time::Duration;

use mesh_core::auth::{AccessRole, enroll_subject, loss_subject};
use mesh_core::model::ids::{Hash32, KeyId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::Command;
use mesh_proto::v1;
use mesh_proto::v1::pki_client::PkiClient;
use mesh_runtime::clock::unix_now;
use mesh_runtime::pki::approval::{self, ApprovalKey};
use mesh_runtime::pki::{self, inspect};
use tonic::Code;

use super::harness::{Harness, MESH};
use crate::fixture::{run, start_failover};

const HOUR: Duration = Duration::from_secs(3600);

async fn enroll(harness: &Harness, name: &str, owner: &str) -> ApprovalKey {
    let key = approval::generate().expect("a key");
    let request = v1::EnrollKeyRequest {
        key: name.to_owned(),
        owner: owner.to_owned(),
        public_key: key.public_key.to_vec(),
        approvals: Vec::new(),
    };
    harness.operator(1, AccessRole::Admin, "ann").enroll_key(request).await.expect("enrolled");
    key
}

fn sign(key: &ApprovalKey, name: &str, subject: &str, expires_at: Timestamp) -> v1::Approval {
    let signature = approval::sign(&key.key_pem, MESH, subject, expires_at).expect("signed");
    let expires_at = expires_at.as_millis();
    v1::Approval { key: name.to_owned(), subject: subject.to_owned(), expires_at, signature, at: 0 }
}

#[tokio::test]
async fn the_third_key_needs_the_first_two_and_the_refusal_names_the_subject() {
    let harness = Harness::start(1).await;
    let (first, second) = (enroll(&harness, "k1", "ann").await, enroll(&harness, "k2", "bob").await);
    let third = approval::generate().expect("a key");
    let request = |approvals| v1::EnrollKeyRequest {
        key: "k3".to_owned(),
        owner: "cyd".to_owned(),
        public_key: third.public_key.to_vec(),
        approvals,
    };
    let mut admin = harness.operator(1, AccessRole::Admin, "ann");
    let status = admin.enroll_key(request(Vec::new())).await.expect_err("refused");
    assert_eq!(status.code(), Code::FailedPrecondition);
    let subject = status.metadata().get("mesh-needs-approval").and_then(|value| value.to_str().ok()).map(str::to_owned);
    let hex: String = third.public_key.iter().map(|byte| format!("{byte:02x}")).collect();
    let expected = enroll_subject(&KeyId::new("k3").expect("a name"), "cyd", &hex);
    assert_eq!(subject.as_deref(), Some(expected.as_str()));
    let until = unix_now().plus(HOUR);
    let mut forged = sign(&second, "k2", &expected, until);
    forged.signature[7] ^= 1;
    let status = admin.enroll_key(request(vec![sign(&first, "k1", &expected, until), forged])).await;
    assert_eq!(status.expect_err("refused").code(), Code::PermissionDenied, "a broken signature counts for nothing");
    let both = vec![sign(&first, "k1", &expected, until), sign(&second, "k2", &expected, until)];
    admin.enroll_key(request(both)).await.expect("enrolled");
    assert_eq!(harness.shared.with_cluster(|cluster| cluster.keys.len()), 3);
}

#[tokio::test]
async fn an_approval_counts_only_from_its_keys_owner_for_this_run_until_it_expires() {
    let harness = Harness::start(1).await;
    let key = enroll(&harness, "k1", "ann").await;
    enroll(&harness, "k2", "bob").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let subject = harness.shared.with_cluster(|cluster| {
        let stored = &cluster.runs[&run("shop-g1")];
        loss_subject(&stored.id, &stored.plan_hash, &stored.loss)
    });
    let until = unix_now().plus(HOUR);
    let approve = |approval| v1::ApproveRequest { run: "shop-g1".to_owned(), approval: Some(approval) };
    let mut ann = harness.operator(1, AccessRole::Approver, "ann");
    for (refused, code, reason) in [
        (sign(&key, "k1", "accept-loss shop-g2 00", until), Code::InvalidArgument, "another run"),
        (sign(&key, "k2", &subject, until), Code::PermissionDenied, "another's key"),
        (sign(&key, "k1", &subject, Timestamp::from_millis(1)), Code::InvalidArgument, "expired"),
        (sign(&key, "k1", &subject, unix_now().plus(25 * HOUR)), Code::InvalidArgument, "valid for too long"),
    ] {
        let status = ann.approve(approve(refused)).await.expect_err(reason);
        assert_eq!(status.code(), code, "{reason}: {status}");
    }
    let good = sign(&key, "k1", &subject, until);
    let mut bob = harness.operator(1, AccessRole::Approver, "bob");
    assert_eq!(bob.approve(approve(good.clone())).await.expect_err("not his").code(), Code::PermissionDenied);
    let response = ann.approve(approve(good.clone())).await.expect("taken").into_inner();
    assert_eq!(response.missing, 1);
    let response = ann.approve(approve(good)).await.expect("taken").into_inner();
    assert_eq!(response.missing, 1, "one person twice is still one person");
    let ahead = sign(&key, "k1", &subject, unix_now().plus(24 * HOUR + Duration::from_secs(300)));
    ann.approve(approve(ahead)).await.expect("a day, by a clock that is five minutes ahead");
}

#[tokio::test]
async fn one_person_cannot_name_a_writer_while_another_region_is_not_proven_fenced() {
    let harness = Harness::start(1).await;
    let keys = [("k1", enroll(&harness, "k1", "ann").await), ("k2", enroll(&harness, "k2", "bob").await)];
    let now = unix_now();
    harness.shared.apply(&Command::Restored {
        backup: Hash32([1; 32]),
        made_at: now,
        lost_at: now,
        by: "ann".to_owned(),
    });
    let request = |force, signers: &[(&str, ApprovalKey)]| v1::SetEnabledRequest {
        service: "shop".to_owned(),
        enabled: true,
        writer: Some("us-east-1".to_owned()),
        force,
        approvals: signers
            .iter()
            .map(|(id, key)| sign(key, id, "accept-writer shop us-east-1", now.plus(HOUR)))
            .collect(),
    };
    let mut operator = harness.operator(1, AccessRole::Operator, "ops");
    for refused in [request(false, &[]), request(true, &[]), request(true, &keys[..1])] {
        let status = operator.set_enabled(refused).await.expect_err("no agent has checked us-west-2");
        assert!(status.message().contains("accept-writer shop us-east-1"), "{status}");
    }
    operator.set_enabled(request(true, &keys)).await.expect("two people accept the risk");
}

#[tokio::test]
async fn an_agent_with_the_data_directory_of_another_mesh_is_not_registered() {
    let harness = Harness::start(1).await;
    let _first = harness.agent(1, "us-east-1", "use1-a").await;
    let mut clone = harness.connect(1, "eu-central-1", "euc1-a").await;
    let (agent, region) = ("euc1-a".to_owned(), "eu-central-1".to_owned());
    let hello = v1::Hello { agent, region, mesh_instance: 77, ..Default::default() };
    clone.send(v1::from_agent::Message::Hello(hello)).await;
    let status = clone.next().await.expect_err("refused");
    assert!(status.message().contains("belongs to another mesh"), "{status}");
    assert_eq!(harness.shared.with_cluster(|cluster| cluster.agents.len()), 1);
}

#[tokio::test]
async fn a_certificate_is_renewed_for_the_callers_own_identity() {
    let harness = Harness::start(2).await;
    let request = pki::request().expect("a request");
    let renew = |csr: &[u8]| v1::RenewRequest { csr: csr.to_vec() };
    let mut client = PkiClient::new(harness.channel(1, AccessRole::Agent, "use1-a"));
    let chain = client.renew(renew(&request.csr_der)).await.expect("renewed").into_inner().chain;
    let subject = inspect(&chain).expect("a certificate");
    assert_eq!(subject.identity.to_string(), "spiffe://test/region/us-east-1/agent/use1-a");
    assert_eq!(subject.names, ["127.0.0.1"], "a renewal keeps the names");
    let broken = client.renew(renew(b"no request")).await.expect_err("refused");
    assert_eq!(broken.code(), Code::InvalidArgument);
    let mut other = PkiClient::new(harness.channel(2, AccessRole::Agent, "use1-a"));
    let refused = other.renew(renew(&request.csr_der)).await.expect_err("refused");
    assert_eq!(refused.code(), Code::FailedPrecondition, "no issuing key there");
}
