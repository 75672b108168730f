//! Coordinators that lose their disk, return, are replaced, or are shut down.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_demo::region_loss::LOST;
use mesh_demo::shop::NEW;
use mesh_proto::v1;
use mesh_proto::v1::agent_session_client::AgentSessionClient;
use mesh_proto::v1::operator_client::OperatorClient;
use mesh_proto::v1::pki_client::PkiClient;
use mesh_proto::v1::raft_client::RaftClient;
use mesh_runtime::client::MeshClient;
use mesh_runtime::renew;
use mesh_runtime::tls::{Identities, TlsFiles};
use mesh_suite::ctl::meshctl;
use mesh_suite::harness::LONG_TIMEOUT;
use mesh_suite::processes::Signal;
use mesh_suite::writing::{LEASED, WRITES, until_written};
use mesh_suite::{Harness, manual};
use tokio::task::JoinSet;
use tonic::{Code, Status};

const REGIONS: [&str; 3] = ["us-east-1", "us-west-2", "eu-central-1"];
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn followers(leader: &str) -> Vec<u64> {
    (1..=3).filter(|node| format!("coordinator-{node}") != leader).collect()
}

/// A change of membership with the approvals of two people; refused ones are given again while a node catches up.
async fn change(harness: &Harness, command: &str, decision: &str) {
    let approvals = harness.approvals(&format!("membership {decision}")).await;
    harness.until_accepted(&format!("{command} {}", approvals.join(" "))).await;
}

#[tokio::test]
async fn a_coordinator_without_its_disk_is_no_member_until_it_has_a_new_id() {
    let mut harness = Harness::start().await;
    let leader = harness.leader().await;
    let others = followers(&leader);
    let (lost, other) = (others[0], others[1]);
    let name = format!("coordinator-{lost}");
    harness.kill(&name);
    std::fs::remove_dir_all(harness.data_dir(&name)).expect("a disk to lose");
    harness.restart(&name);
    harness.until_logged(&name, "must not take part in the mesh").await;
    assert!(harness.log(&name).contains("under a new id"), "the log names the fix");

    // It runs and has no vote: with the other follower gone there is no majority, and with it there is.
    harness.kill(&format!("coordinator-{other}"));
    let alone = harness.ctl(&["--timeout", "6", "status"]).await.expect(5);
    assert!(alone.stderr.contains("error"), "{}", alone.stderr);
    harness.restart(&format!("coordinator-{other}"));
    harness.leader().await;
    harness.ctl(&["status"]).await.expect(0);

    let region = REGIONS[usize::try_from(lost).expect("small") - 1];
    let address = harness.start_coordinator(4, region).await;
    let removal = format!("remove {lost}");
    let values = [("10.0.4.7:7001", address.as_str()), ("us-west-2", region), ("remove 2", &removal)];
    let [list, add, promote, transfer, remove] = manual::commands("docs/admin/membership.md", "Membership", &values);
    harness.run_line(&list).await.expect(0).assert_contains(region);
    let unsigned = harness.run_line(&add).await;
    assert!(unsigned.code != 0 && unsigned.stderr.contains("approv"), "{unsigned:?}");
    change(&harness, &add, &format!("add-learner 4 {address}")).await;
    let member = |id: u64| {
        let harness = &harness;
        async move {
            let members = harness.mesh().membership().await.expect("a membership").members;
            members.into_iter().find(|member| member.id == id)
        }
    };
    assert!(!member(4).await.expect("a learner").voter, "a learner has no vote yet");
    change(&harness, &promote, "promote 4").await;
    assert!(member(4).await.expect("a voter").voter);
    change(&harness, &remove, &removal).await;
    assert!(member(lost).await.is_none());
    harness.kill(&name);

    // The new node is a full member: it leads a failover, executed by agents that were never configured with it.
    let deadline = Instant::now() + LONG_TIMEOUT;
    while harness.leader().await != "coordinator-4" {
        assert!(Instant::now() < deadline, "node 4 never led");
        let output = harness.run_line(&transfer).await;
        assert!([0, 3, 5].contains(&output.code), "{output:?}");
    }
    harness.until_all_connected().await;
    let run = harness.begin_failover().await;
    let run = harness.until_settled(&run).await;
    harness.assert_failover(&run).await;
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

/// Turns one bit in the middle of what the file holds.
fn damage(file: &Path) {
    let mut open = std::fs::File::options().read(true).write(true).open(file).expect("a chunk of the log");
    let mut bytes = Vec::new();
    open.read_to_end(&mut bytes).expect("its bytes");
    let used = bytes.iter().rposition(|byte| *byte != 0).expect("something was written");
    let at = used / 2;
    open.seek(SeekFrom::Start(u64::try_from(at).expect("small"))).expect("a place");
    open.write_all(&[bytes[at] ^ 0x10]).expect("written");
}

#[tokio::test]
async fn a_node_with_a_damaged_log_refuses_to_start_and_the_others_continue() {
    let mut harness = Harness::start().await;
    let leader = harness.leader().await;
    let name = format!("coordinator-{}", followers(&leader)[0]);
    harness.kill(&name);
    let log = harness.data_dir(&name).join("log");
    let mut chunks: Vec<_> = std::fs::read_dir(&log)
        .unwrap_or_else(|error| panic!("{}: {error}", log.display()))
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.metadata().is_ok_and(|about| about.is_file() && about.len() > 0))
        .collect();
    chunks.sort();
    damage(chunks.first().expect("a log has a chunk"));
    harness.restart(&name);
    harness.until_exited(&name).await;
    let output = harness.log(&name);
    let last = output.lines().last().unwrap_or_default();
    assert!(last.starts_with("mesh-coordinator: ") && last.contains("corrupt"), "{last}");
    assert!(last.contains(&log.display().to_string()), "it names the directory: {last}");
    assert!(last.contains("new id"), "the error names the fix: {last}");

    let run = harness.begin_failover().await;
    let run = harness.until_settled(&run).await;
    harness.assert_failover(&run).await;
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

#[tokio::test]
async fn a_leader_that_is_reported_to_stop_hands_over_and_all_replicas_agree_afterwards() {
    let mut harness = Harness::start().await;
    let hold = harness.fault("rds", "us-west-2", "PromoteReadReplica", "hold-after").await;
    let run = harness.begin_failover().await;
    harness.until_fired(&hold).await;
    let leader = harness.leader().await;
    harness.signal(&leader, Signal::TERM);
    harness.until_exited(&leader).await;
    let output = harness.log(&leader);
    assert!(output.contains("leadership handed over"), "{output}");
    assert!(output.contains("\"stopped\""), "it drained: {output}");
    assert_ne!(harness.leader().await, leader);
    harness.release(&hold).await;
    let done = harness.until_settled(&run).await;
    harness.assert_failover(&done).await;

    harness.restart(&leader);
    let addresses = harness.addresses().await;
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let up =
            meshctl(&harness.profile_with("restarted", &restarted(&addresses, &leader)), &["status", "--stale"]).await;
        let states = if up.code == 0 { harness.local_states(&addresses).await } else { Vec::new() };
        if states.len() == 3 && states.iter().all(|(index, _)| *index == states[0].0) {
            assert!(states.iter().all(|(_, hash)| *hash == states[0].1), "same index, other state: {states:?}");
            break;
        }
        assert!(Instant::now() < deadline, "the replicas never reached the same index: {states:?}");
    }
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

fn restarted(addresses: &[(u64, String)], name: &str) -> Vec<String> {
    let ours = addresses.iter().filter(|(id, _)| format!("coordinator-{id}") == name);
    ours.map(|(_, address)| address.clone()).collect()
}

/// What a coordinator's certificate is good for, and what is answered: to renew itself, to vote, to speak for an admin.
async fn call_with_certificate(address: &str, tls: &TlsFiles) -> [Status; 3] {
    let identities = Identities::load(tls, "demo").expect("a certificate of the mesh");
    let channel = mesh_runtime::grpc::connect(address, &identities).expect("an address");
    let renewed = PkiClient::new(channel.clone()).renew(v1::RenewRequest { csr: vec![1] }).await;
    let voted = RaftClient::new(channel.clone()).vote(v1::RaftMessage::default()).await;
    let mut forwarded = tonic::Request::new(v1::ApplyManifestRequest::default());
    let admin = "spiffe://demo/region/us-east-1/admin/ann".parse().expect("an identity");
    mesh_runtime::identity::set_on_behalf_of(&mut forwarded, &admin);
    let applied = OperatorClient::new(channel).apply_manifest(forwarded).await;
    [
        renewed.expect_err("it is no request for a certificate"),
        voted.expect_err("it is no vote"),
        applied.expect_err("it is no manifest"),
    ]
}

#[tokio::test]
async fn a_removed_coordinators_certificate_neither_renews_nor_votes_nor_impersonates_an_admin() {
    let mut harness = Harness::start_automatic(LEASED).await;
    let writers = harness.writers(LOST).await;
    let region = REGIONS[2];
    let address = harness.start_coordinator(4, region).await;
    let add = format!("meshctl admin cluster add 4 {address} --region {region}");
    change(&harness, &add, &format!("add-learner 4 {address}")).await;
    let deadline = Instant::now() + LONG_TIMEOUT;
    while harness
        .mesh()
        .membership()
        .await
        .expect("a membership")
        .members
        .iter()
        .any(|item| item.certificates.is_empty())
    {
        assert!(Instant::now() < deadline, "the leader never noted the coordinators' certificates");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let config_dir = harness.deployment.layout.dir.join("coordinator-4");
    let tls = TlsFiles {
        certificate: config_dir.join("coordinator-4.pem"),
        key: config_dir.join("coordinator-4.key"),
        authorities: harness.deployment.layout.dir.join("pki").join("ca.pem"),
    };
    let members = harness.addresses().await;
    let others: Vec<&String> = members.iter().filter(|(id, _)| *id != 4).map(|(_, address)| address).collect();
    for address in &others {
        for status in call_with_certificate(address, &tls).await {
            assert_ne!(status.code(), Code::PermissionDenied, "a member is authorized: {status}");
        }
    }
    change(&harness, "meshctl admin cluster remove 4", "remove 4").await;
    let deadline = Instant::now() + LONG_TIMEOUT;
    for address in &others {
        loop {
            let refused = call_with_certificate(address, &tls).await;
            if refused.iter().all(|status| status.message().contains("coordinator 4 was removed")) {
                // Who asked the removed one asks another.
                let codes = refused.map(|status| status.code());
                assert_eq!(codes, [Code::PermissionDenied, Code::PermissionDenied, Code::Unavailable]);
                break;
            }
            assert!(Instant::now() < deadline, "{address} still accepts its calls: {refused:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    let approvals = harness.approvals(&format!("membership add-learner 4 {address}")).await;
    let mut again = vec!["admin", "cluster", "add", "4", &address, "--region", region, "--yes"];
    again.extend(approvals.iter().map(String::as_str));
    let output = harness.ctl(&again).await;
    assert!(output.code != 0 && output.stderr.contains("another name"), "the error names the fix: {output:?}");
    until_written(&writers, LOST, WRITES).await;
    let accepted = writers.stop().await;
    assert!(accepted.iter().all(|write| write.region == LOST), "only the active region has accepted writes");
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

/// Opens so many sessions at once as an agent; returns how many were refused for lack of a quorum.
async fn refused_sessions(harness: &Harness, address: &str, attempts: usize) -> usize {
    let identities = Identities::load(&tls_of(harness, "agent-use1-a/agent"), "demo").expect("an agent's certificate");
    let channel = mesh_runtime::grpc::connect(address, &identities).expect("an address");
    let mut sessions = JoinSet::new();
    for _ in 0..attempts {
        let hello = v1::Hello { agent: "use1-a".to_owned(), region: REGIONS[0].to_owned(), ..Default::default() };
        let output = tokio_stream::once(v1::FromAgent { message: Some(v1::from_agent::Message::Hello(hello)) });
        let mut client = AgentSessionClient::new(channel.clone());
        sessions.spawn(async move { client.open(output).await.ok()?.into_inner().message().await.err() });
    }
    sessions.join_all().await.into_iter().flatten().filter(|status| status.code() == Code::Unavailable).count()
}

#[tokio::test]
async fn without_a_quorum_refused_sessions_do_not_fill_the_log() {
    const ATTEMPTS: usize = 200;
    /// Ten MB a day are 77 bytes for each attempt of six agents that try every four seconds.
    const BYTES_PER_ATTEMPT_MAX: usize = 77;
    let mut harness = Harness::start_empty().await;
    let (_, address) = harness.addresses().await.swap_remove(0);
    let name = "coordinator-1";
    (1..=3).for_each(|node| harness.kill(&format!("coordinator-{node}")));
    let before = harness.log(name).len();
    // A coordinator that starts alone refuses every session, and keeps starting elections.
    harness.restart(name);
    let (mut refused, deadline) = (0, Instant::now() + LONG_TIMEOUT);
    while refused < 2 * ATTEMPTS {
        assert!(Instant::now() < deadline, "only {refused} sessions were refused");
        refused += refused_sessions(&harness, &address, ATTEMPTS).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let log = harness.log(name).split_off(before);
    assert!(log.contains("session refused"), "it is logged once: {log}");
    assert!(!log.contains("openraft"), "every election would be logged: {log}");
    assert!(log.len() < refused * BYTES_PER_ATTEMPT_MAX, "{} bytes for {refused} attempts: {log}", log.len());
}

/// The coordinators, then the agents: the order of an upgrade.
fn programs(harness: &Harness) -> Vec<String> {
    let names = harness.deployment.mesh.all.iter().map(|process| process.name.clone());
    let of = |kind: &'static str| names.clone().filter(move |name| name.starts_with(kind));
    of("coordinator-").chain(of("agent-")).collect()
}

/// Restarts a program as systemd does, and waits until it does its part again.
async fn restart_gracefully(harness: &mut Harness, name: &str) {
    let addresses = harness.addresses().await;
    harness.signal(name, Signal::TERM);
    harness.until_exited(name).await;
    let deadline = Instant::now() + LONG_TIMEOUT;
    if let Some(agent) = name.strip_prefix("agent-") {
        let is_gone =
            |status: v1::GetStatusResponse| !status.agents.iter().any(|item| item.agent == agent && item.connected);
        while !harness.mesh().status(false).await.is_ok_and(is_gone) {
            assert!(Instant::now() < deadline, "the session of {name} never ended");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    harness.restart(name);
    for address in restarted(&addresses, name) {
        while !follows_a_leader(harness, &address).await {
            assert!(Instant::now() < deadline, "{name} never found a leader");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    harness.until_all_connected().await;
}

async fn follows_a_leader(harness: &Harness, address: &str) -> bool {
    let status = harness.mesh_at(address).status(true).await;
    status.is_ok_and(|status| status.membership.is_some_and(|membership| membership.leader != 0))
}

#[tokio::test]
async fn a_failover_continues_while_every_coordinator_and_agent_is_restarted_in_turn() {
    let mut harness = Harness::start().await;
    let mut faults = Vec::new();
    for (service, region, operation) in [
        ("rds", "us-east-1", "ModifyDBInstance"),
        ("rds", "us-east-1", "RebootDBInstance"),
        ("rds", "us-west-2", "PromoteReadReplica"),
        ("route53", "us-east-1", "ChangeResourceRecordSets"),
        ("sns", "us-west-2", "Publish"),
    ] {
        faults.push(harness.fault(service, region, operation, "hold-after").await);
    }
    let programs = programs(&harness);
    assert_eq!(programs.len(), 9, "{programs:?}");
    let run = harness.begin_failover().await;
    // Each call of the plan waits for its answer while two programs are restarted.
    for (fault, names) in faults.iter().zip(programs.chunks(2)) {
        harness.until_fired(fault).await;
        for name in names {
            restart_gracefully(&mut harness, name).await;
        }
        harness.release(fault).await;
    }
    let done = harness.until_settled(&run).await;
    harness.assert_failover(&done).await;
    harness.until_replicas_agree().await;
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

/// `stem`: of certificate and key, below the mesh's directory. All programs and people share one file of CA
/// certificates.
fn tls_of(harness: &Harness, stem: &str) -> TlsFiles {
    let path = |name: &str| harness.deployment.layout.dir.join(name);
    TlsFiles {
        certificate: path(&format!("{stem}.pem")),
        key: path(&format!("{stem}.key")),
        authorities: path("pki/ca.pem"),
    }
}

/// Replaces a file in one step: running programs read it at any time.
fn put(path: &Path, contents: &[u8]) {
    mesh_runtime::files::replace(path, contents, mesh_runtime::files::MODE_PRIVATE).expect("written");
}

/// Replaces a certificate with one of the CA in `pki`, for the same name. It lasts less long than a renewed one.
async fn reissue(harness: &Harness, pki: &Path, tls: &TlsFiles) {
    let chain = std::fs::read_to_string(&tls.certificate).expect("a certificate");
    let subject = mesh_runtime::pki::inspect(&chain).expect("a certificate");
    let (identity, dir) = (subject.identity, pki.display().to_string());
    let (role, region) = (identity.role.to_string(), identity.region.to_string());
    let mut issue = vec!["admin", "pki", "issue", "--dir", &dir, "--role", &role, "--region", &region];
    issue.extend(["--name", &identity.name, "--hours", "12"]);
    issue.extend(subject.names.iter().flat_map(|name| ["--san", name.as_str()]));
    harness.ctl(&issue).await.expect(0);
    for (extension, to) in [("key", &tls.key), ("pem", &tls.certificate)] {
        put(to, &std::fs::read(pki.join(format!("{}.{extension}", identity.name))).expect("it was issued"));
    }
}

/// The steps of "Replacing the root CA" in docs/admin/certificates.md.
#[tokio::test]
async fn the_root_authority_is_replaced_under_a_service_that_needs_its_lease() {
    let mut harness = Harness::start_automatic(LEASED).await;
    let writers = harness.writers(LOST).await;
    let (old, new) = (harness.deployment.layout.dir.join("pki"), harness.path("new-pki"));
    let read = |path: &Path| std::fs::read(path).expect("a file of an authority");
    let programs = programs(&harness);
    let stem = |name: &String| format!("{name}/{}", name.split('-').next().expect("a kind"));
    let stems: Vec<String> = programs.iter().map(stem).chain(["people/admin".to_owned()]).collect();

    harness.ctl(&["admin", "pki", "init", "--dir", &new.display().to_string(), "--mesh", "demo"]).await.expect(0);
    let reloads = |harness: &Harness, name: &str| harness.log(name).matches("certificate files reloaded").count();
    let before: Vec<usize> = programs.iter().map(|name| reloads(&harness, name)).collect();
    put(&old.join("ca.pem"), &[read(&old.join("ca.pem")), read(&new.join("ca.pem"))].concat());
    let deadline = Instant::now() + LONG_TIMEOUT;
    while programs.iter().zip(&before).any(|(name, before)| reloads(&harness, name) == *before) {
        assert!(Instant::now() < deadline, "a program never read the new authorities");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    // Somebody has copied an agent's certificate, and trusts both roots.
    let (agent, mut stolen) = (tls_of(&harness, &stems[3]), tls_of(&harness, "stolen"));
    put(&stolen.certificate, &read(&agent.certificate));
    put(&stolen.key, &read(&agent.key));
    put(&harness.path("both.pem"), &read(&stolen.authorities));
    stolen.authorities = harness.path("both.pem");

    for stem in &stems {
        reissue(&harness, &new, &tls_of(&harness, stem)).await;
    }
    until_written(&writers, LOST, WRITES).await;
    let addresses: Vec<String> = harness.addresses().await.into_iter().map(|(_, address)| address).collect();
    let renewed = async |tls: &TlsFiles| {
        let identities: Arc<Identities> = Identities::load(tls, "demo").expect("a certificate");
        let client = MeshClient::new(&addresses, &identities).expect("addresses");
        renew::renew_once(&identities, tls, |request| renew::via_coordinators(&client, request)).await
    };
    let is_connected =
        async |address: &str| call_with_certificate(address, &stolen).await[0].code() == Code::InvalidArgument;
    assert!(is_connected(&addresses[0]).await, "the old root still counts");

    put(&old.join("ca.pem"), &read(&new.join("ca.pem")));
    for name in &programs {
        restart_gracefully(&mut harness, name).await;
    }
    // An agent starts without a lease: these writes rest on one that it got under the new root.
    until_written(&writers, LOST, WRITES).await;
    for address in &addresses {
        assert!(!is_connected(address).await, "{address} still trusts the old root");
    }

    for name in ["issuing.key", "issuing.pem"] {
        put(&old.join(name), &read(&new.join(name)));
    }
    let deadline = Instant::now() + LONG_TIMEOUT;
    // The second renewal shows that the certificate of the first is trusted.
    for _ in 0..2 {
        while let Err(error) = renewed(&agent).await {
            assert!(Instant::now() < deadline, "no renewal under the new root: {error}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    until_written(&writers, LOST, WRITES).await;
    assert_eq!(writers.accepted_in(NEW), 0, "the service stayed where it was");
}
