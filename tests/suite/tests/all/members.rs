//! Coordinators that lose their disk, come back, are replaced, are told to stop.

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

use mesh_demo::maip::NEW;
use mesh_demo::region_loss::LOST;
use mesh_proto::v1;
use mesh_proto::v1::agent_session_client::AgentSessionClient;
use mesh_proto::v1::operator_client::OperatorClient;
use mesh_proto::v1::pki_client::PkiClient;
use mesh_proto::v1::raft_client::RaftClient;
use mesh_runtime::client::MeshClient;
use mesh_runtime::renew;
use mesh_runtime::tls::{Identities, TlsFiles};
use mesh_suite::Rig;
use mesh_suite::ctl::meshctl;
use mesh_suite::processes::Signal;
use mesh_suite::rig::LONG;
use mesh_suite::writing::{LEASED, WRITES, until_written};
use tokio::task::JoinSet;
use tonic::{Code, Status};

const REGIONS: [&str; 3] = ["us-east-1", "us-west-2", "eu-central-1"];
const POLL: Duration = Duration::from_millis(50);

fn followers(leader: &str) -> Vec<u64> {
    (1..=3).filter(|node| format!("coordinator-{node}") != leader).collect()
}

/// A change of membership with the approvals of two people; refused ones are given again while a node catches up.
async fn change(rig: &Rig, words: &[&str], decision: &str) {
    let approvals = rig.approvals(&format!("membership {decision}")).await;
    let mut args = vec!["admin", "cluster"];
    args.extend(words);
    args.extend(approvals.iter().map(String::as_str));
    args.push("--yes");
    let deadline = Instant::now() + LONG;
    loop {
        let said = rig.ctl(&args).await;
        if said.code == 0 {
            return;
        }
        assert!(said.code == 3 || said.code == 5, "{said:?}");
        assert!(Instant::now() < deadline, "{words:?}: {said:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test]
async fn a_coordinator_without_its_disk_is_no_member_until_it_has_a_new_id() {
    let mut rig = Rig::raise().await;
    let leader = rig.leader().await;
    let others = followers(&leader);
    let (lost, other) = (others[0], others[1]);
    let name = format!("coordinator-{lost}");
    rig.kill(&name);
    std::fs::remove_dir_all(rig.data_dir(&name)).expect("a disk to lose");
    rig.restart(&name);
    rig.until_logged(&name, "must not take part in the mesh").await;
    assert!(rig.log(&name).contains("under a new id"), "it says what to do");

    // It runs and has no vote: with the other follower gone there is no majority, and with it there is.
    rig.kill(&format!("coordinator-{other}"));
    let alone = rig.ctl(&["--timeout", "6", "status"]).await.expect(5);
    assert!(alone.stderr.contains("error"), "{}", alone.stderr);
    rig.restart(&format!("coordinator-{other}"));
    rig.leader().await;
    rig.ctl(&["status"]).await.expect(0);

    let region = REGIONS[usize::try_from(lost).expect("small") - 1];
    let address = rig.start_coordinator(4, region).await;
    let unsigned = rig.ctl(&["admin", "cluster", "add", "4", &address, "--region", region, "--yes"]).await;
    assert!(unsigned.code != 0 && unsigned.stderr.contains("approv"), "{unsigned:?}");
    change(&rig, &["add", "4", &address, "--region", region], &format!("add-learner 4 {address}")).await;
    let member = |id: u64| {
        let rig = &rig;
        async move {
            let members = rig.mesh().membership().await.expect("a membership").members;
            members.into_iter().find(|member| member.id == id)
        }
    };
    assert!(!member(4).await.expect("a learner").voter, "a learner has no vote yet");
    change(&rig, &["promote", "4"], "promote 4").await;
    assert!(member(4).await.expect("a voter").voter);
    change(&rig, &["remove", &lost.to_string()], &format!("remove {lost}")).await;
    assert!(member(lost).await.is_none());
    rig.kill(&name);

    // The newcomer is a full member: it leads a failover, which agents that never heard of it carry out.
    let deadline = Instant::now() + LONG;
    while rig.leader().await != "coordinator-4" {
        assert!(Instant::now() < deadline, "node 4 never led");
        let said = rig.ctl(&["admin", "cluster", "transfer-leader", "4", "--yes"]).await;
        assert!([0, 3, 5].contains(&said.code), "{said:?}");
    }
    rig.until_whole().await;
    let run = rig.begin_failover().await;
    let run = rig.until_settled(&run).await;
    rig.judge_failover(&run).await;
    rig.ctl(&["admin", "audit", "verify"]).await.expect(0);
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
async fn a_node_with_a_damaged_log_refuses_to_start_and_the_others_go_on() {
    let mut rig = Rig::raise().await;
    let leader = rig.leader().await;
    let name = format!("coordinator-{}", followers(&leader)[0]);
    rig.kill(&name);
    let log = rig.data_dir(&name).join("log");
    let mut chunks: Vec<_> = std::fs::read_dir(&log)
        .unwrap_or_else(|error| panic!("{}: {error}", log.display()))
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.metadata().is_ok_and(|about| about.is_file() && about.len() > 0))
        .collect();
    chunks.sort();
    damage(chunks.first().expect("a log has a chunk"));
    rig.restart(&name);
    rig.until_ended(&name).await;
    let said = rig.log(&name);
    let last = said.lines().last().unwrap_or_default();
    assert!(last.starts_with("mesh-coordinator: ") && last.contains("corrupt"), "{last}");
    assert!(last.contains(&log.display().to_string()), "it names the directory: {last}");
    assert!(last.contains("new id"), "it says what to do: {last}");

    let run = rig.begin_failover().await;
    let run = rig.until_settled(&run).await;
    rig.judge_failover(&run).await;
    rig.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

#[tokio::test]
async fn a_leader_that_is_told_to_stop_hands_over_and_all_replicas_agree_afterwards() {
    let mut rig = Rig::raise().await;
    let hold = rig.fault("rds", "us-west-2", "PromoteReadReplica", "hold-after").await;
    let run = rig.begin_failover().await;
    rig.until_fired(&hold).await;
    let leader = rig.leader().await;
    rig.signal(&leader, Signal::TERM);
    rig.until_ended(&leader).await;
    let said = rig.log(&leader);
    assert!(said.contains("leadership handed over"), "{said}");
    assert!(said.contains("\"stopped\""), "it drained: {said}");
    assert_ne!(rig.leader().await, leader);
    rig.release(&hold).await;
    let done = rig.until_settled(&run).await;
    rig.judge_failover(&done).await;

    rig.restart(&leader);
    let addresses = rig.addresses().await;
    let deadline = Instant::now() + LONG;
    loop {
        let up = meshctl(&rig.profile_with("restarted", &restarted(&addresses, &leader)), &["status", "--stale"]).await;
        let states = if up.code == 0 { rig.own_states(&addresses).await } else { Vec::new() };
        if states.len() == 3 && states.iter().all(|(index, _)| *index == states[0].0) {
            assert!(states.iter().all(|(_, hash)| *hash == states[0].1), "same index, other state: {states:?}");
            break;
        }
        assert!(Instant::now() < deadline, "the replicas never stood at one index: {states:?}");
    }
    rig.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

fn restarted(addresses: &[(u64, String)], name: &str) -> Vec<String> {
    let ours = addresses.iter().filter(|(id, _)| format!("coordinator-{id}") == name);
    ours.map(|(_, address)| address.clone()).collect()
}

/// What a coordinator's certificate is good for, and what is answered: to renew itself, to vote, to speak for an admin.
async fn asked_with(address: &str, tls: &TlsFiles) -> [Status; 3] {
    let identities = Identities::load(tls, "demo").expect("a certificate of the mesh");
    let channel = mesh_runtime::grpc::connect(address, &identities).expect("an address");
    let renewed = PkiClient::new(channel.clone()).renew(v1::RenewRequest { csr: vec![1] }).await;
    let voted = RaftClient::new(channel.clone()).vote(v1::RaftMessage::default()).await;
    let mut passed_on = tonic::Request::new(v1::ApplyManifestRequest::default());
    let admin = "spiffe://demo/region/us-east-1/admin/ann".parse().expect("an identity");
    mesh_runtime::identity::speak_for(&mut passed_on, &admin);
    let applied = OperatorClient::new(channel).apply_manifest(passed_on).await;
    [
        renewed.expect_err("it is no request for a certificate"),
        voted.expect_err("it is no vote"),
        applied.expect_err("it is no manifest"),
    ]
}

#[tokio::test]
async fn a_removed_coordinators_certificate_neither_renews_nor_votes_nor_speaks_for_an_admin() {
    let mut rig = Rig::raise_by_itself(LEASED).await;
    let writers = rig.writers(LOST).await;
    let region = REGIONS[2];
    let address = rig.start_coordinator(4, region).await;
    change(&rig, &["add", "4", &address, "--region", region], &format!("add-learner 4 {address}")).await;
    let deadline = Instant::now() + LONG;
    while rig.mesh().membership().await.expect("a membership").members.iter().any(|one| one.certificates.is_empty()) {
        assert!(Instant::now() < deadline, "the leader never noted the coordinators' certificates");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let home = rig.stand.layout.dir.join("coordinator-4");
    let tls = TlsFiles {
        certificate: home.join("coordinator-4.pem"),
        key: home.join("coordinator-4.key"),
        authorities: rig.stand.layout.dir.join("pki").join("ca.pem"),
    };
    let members = rig.addresses().await;
    let others: Vec<&String> = members.iter().filter(|(id, _)| *id != 4).map(|(_, address)| address).collect();
    for address in &others {
        for status in asked_with(address, &tls).await {
            assert_ne!(status.code(), Code::PermissionDenied, "a member is heard: {status}");
        }
    }
    change(&rig, &["remove", "4"], "remove 4").await;
    let deadline = Instant::now() + LONG;
    for address in &others {
        loop {
            let refused = asked_with(address, &tls).await;
            if refused.iter().all(|status| status.message().contains("coordinator 4 was removed")) {
                // Who asked the removed one asks another.
                let codes = refused.map(|status| status.code());
                assert_eq!(codes, [Code::PermissionDenied, Code::PermissionDenied, Code::Unavailable]);
                break;
            }
            assert!(Instant::now() < deadline, "{address} still hears it: {refused:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    let approvals = rig.approvals(&format!("membership add-learner 4 {address}")).await;
    let mut again = vec!["admin", "cluster", "add", "4", &address, "--region", region, "--yes"];
    again.extend(approvals.iter().map(String::as_str));
    let said = rig.ctl(&again).await;
    assert!(said.code != 0 && said.stderr.contains("another name"), "it says what to do: {said:?}");
    until_written(&writers, LOST, WRITES).await;
    let accepted = writers.stop().await;
    assert!(accepted.iter().all(|write| write.region == LOST), "only the active region has accepted writes");
    rig.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

/// Opens so many sessions at once as an agent; returns how many were refused for lack of a quorum.
async fn refused_sessions(rig: &Rig, address: &str, attempts: usize) -> usize {
    let identities = Identities::load(&tls_of(rig, "agent-use1-a/agent"), "demo").expect("an agent's certificate");
    let channel = mesh_runtime::grpc::connect(address, &identities).expect("an address");
    let mut sessions = JoinSet::new();
    for _ in 0..attempts {
        let hello = v1::Hello { agent: "use1-a".to_owned(), region: REGIONS[0].to_owned(), ..Default::default() };
        let said = tokio_stream::once(v1::FromAgent { message: Some(v1::from_agent::Message::Hello(hello)) });
        let mut client = AgentSessionClient::new(channel.clone());
        sessions.spawn(async move { client.open(said).await.ok()?.into_inner().message().await.err() });
    }
    sessions.join_all().await.into_iter().flatten().filter(|status| status.code() == Code::Unavailable).count()
}

#[tokio::test]
async fn without_a_quorum_refused_sessions_do_not_fill_the_log() {
    const ATTEMPTS: usize = 200;
    /// Ten MB a day are 77 bytes for each attempt of six agents that try every four seconds.
    const BYTES_PER_ATTEMPT_MAX: usize = 77;
    let mut rig = Rig::raise_empty().await;
    let (_, address) = rig.addresses().await.swap_remove(0);
    let name = "coordinator-1";
    (1..=3).for_each(|node| rig.kill(&format!("coordinator-{node}")));
    let before = rig.log(name).len();
    // A coordinator that starts alone refuses every session, and stands for election again and again.
    rig.restart(name);
    let (mut refused, deadline) = (0, Instant::now() + LONG);
    while refused < 2 * ATTEMPTS {
        assert!(Instant::now() < deadline, "only {refused} sessions were refused");
        refused += refused_sessions(&rig, &address, ATTEMPTS).await;
        tokio::time::sleep(POLL).await;
    }
    let log = rig.log(name).split_off(before);
    assert!(log.contains("session refused"), "it is logged once: {log}");
    assert!(!log.contains("openraft"), "every election would be logged: {log}");
    assert!(log.len() < refused * BYTES_PER_ATTEMPT_MAX, "{} bytes for {refused} attempts: {log}", log.len());
}

/// The coordinators, then the agents: the order of an upgrade.
fn programs(rig: &Rig) -> Vec<String> {
    let names = rig.stand.mesh.all.iter().map(|process| process.name.clone());
    let of = |kind: &'static str| names.clone().filter(move |name| name.starts_with(kind));
    of("coordinator-").chain(of("agent-")).collect()
}

/// Restarts a program as systemd does, and waits until it does its part again.
async fn restart_gently(rig: &mut Rig, name: &str) {
    let addresses = rig.addresses().await;
    rig.signal(name, Signal::TERM);
    rig.until_ended(name).await;
    let deadline = Instant::now() + LONG;
    if let Some(agent) = name.strip_prefix("agent-") {
        let is_gone =
            |status: v1::GetStatusResponse| !status.agents.iter().any(|one| one.agent == agent && one.connected);
        while !rig.mesh().status(false).await.is_ok_and(is_gone) {
            assert!(Instant::now() < deadline, "the session of {name} never ended");
            tokio::time::sleep(POLL).await;
        }
    }
    rig.restart(name);
    for address in restarted(&addresses, name) {
        while !follows_a_leader(rig, &address).await {
            assert!(Instant::now() < deadline, "{name} never found a leader");
            tokio::time::sleep(POLL).await;
        }
    }
    rig.until_whole().await;
}

async fn follows_a_leader(rig: &Rig, address: &str) -> bool {
    let status = rig.mesh_at(address).status(true).await;
    status.is_ok_and(|status| status.membership.is_some_and(|membership| membership.leader != 0))
}

#[tokio::test]
async fn a_failover_goes_on_while_every_coordinator_and_agent_is_restarted_in_turn() {
    let mut rig = Rig::raise().await;
    let mut faults = Vec::new();
    for (service, region, operation) in [
        ("rds", "us-east-1", "ModifyDBInstance"),
        ("rds", "us-east-1", "RebootDBInstance"),
        ("rds", "us-west-2", "PromoteReadReplica"),
        ("route53", "us-east-1", "ChangeResourceRecordSets"),
        ("sns", "us-west-2", "Publish"),
    ] {
        faults.push(rig.fault(service, region, operation, "hold-after").await);
    }
    let programs = programs(&rig);
    assert_eq!(programs.len(), 9, "{programs:?}");
    let run = rig.begin_failover().await;
    // Each call of the plan waits for its answer while two programs are restarted.
    for (fault, names) in faults.iter().zip(programs.chunks(2)) {
        rig.until_fired(fault).await;
        for name in names {
            restart_gently(&mut rig, name).await;
        }
        rig.release(fault).await;
    }
    let done = rig.until_settled(&run).await;
    rig.judge_failover(&done).await;
    rig.until_replicas_agree().await;
    rig.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

/// `stem`: of certificate and key, below the mesh's directory. All programs and people share one file of authorities.
fn tls_of(rig: &Rig, stem: &str) -> TlsFiles {
    let path = |name: &str| rig.stand.layout.dir.join(name);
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

/// Replaces a certificate with one of the authority in `pki`, for the same name. It lasts less long than a renewed one.
async fn issue_again(rig: &Rig, pki: &Path, tls: &TlsFiles) {
    let chain = std::fs::read_to_string(&tls.certificate).expect("a certificate");
    let subject = mesh_runtime::pki::inspect(&chain).expect("a certificate");
    let (identity, dir) = (subject.identity, pki.display().to_string());
    let (role, region) = (identity.role.to_string(), identity.region.to_string());
    let mut issue = vec!["admin", "pki", "issue", "--dir", &dir, "--role", &role, "--region", &region];
    issue.extend(["--name", &identity.name, "--hours", "12"]);
    issue.extend(subject.names.iter().flat_map(|name| ["--san", name.as_str()]));
    rig.ctl(&issue).await.expect(0);
    for (extension, to) in [("key", &tls.key), ("pem", &tls.certificate)] {
        put(to, &std::fs::read(pki.join(format!("{}.{extension}", identity.name))).expect("it was issued"));
    }
}

/// The steps of "Replacing the root authority" in docs/operations.md.
#[tokio::test]
async fn the_root_authority_is_replaced_under_a_service_that_needs_its_lease() {
    let mut rig = Rig::raise_by_itself(LEASED).await;
    let writers = rig.writers(LOST).await;
    let (old, new) = (rig.stand.layout.dir.join("pki"), rig.path("new-pki"));
    let read = |path: &Path| std::fs::read(path).expect("a file of an authority");
    let programs = programs(&rig);
    let stem = |name: &String| format!("{name}/{}", name.split('-').next().expect("a kind"));
    let stems: Vec<String> = programs.iter().map(stem).chain(["people/admin".to_owned()]).collect();

    rig.ctl(&["admin", "pki", "init", "--dir", &new.display().to_string(), "--mesh", "demo"]).await.expect(0);
    let reloads = |rig: &Rig, name: &str| rig.log(name).matches("certificate files reloaded").count();
    let before: Vec<usize> = programs.iter().map(|name| reloads(&rig, name)).collect();
    put(&old.join("ca.pem"), &[read(&old.join("ca.pem")), read(&new.join("ca.pem"))].concat());
    let deadline = Instant::now() + LONG;
    while programs.iter().zip(&before).any(|(name, before)| reloads(&rig, name) == *before) {
        assert!(Instant::now() < deadline, "a program never read the new authorities");
        tokio::time::sleep(POLL).await;
    }
    // Somebody has copied an agent's certificate, and trusts both roots.
    let (agent, mut stolen) = (tls_of(&rig, &stems[3]), tls_of(&rig, "stolen"));
    put(&stolen.certificate, &read(&agent.certificate));
    put(&stolen.key, &read(&agent.key));
    put(&rig.path("both.pem"), &read(&stolen.authorities));
    stolen.authorities = rig.path("both.pem");

    for stem in &stems {
        issue_again(&rig, &new, &tls_of(&rig, stem)).await;
    }
    until_written(&writers, LOST, WRITES).await;
    let addresses: Vec<String> = rig.addresses().await.into_iter().map(|(_, address)| address).collect();
    let renewed = async |tls: &TlsFiles| {
        let identities: Arc<Identities> = Identities::load(tls, "demo").expect("a certificate");
        let client = MeshClient::new(&addresses, &identities).expect("addresses");
        renew::renew_once(&identities, tls, |request| renew::through(&client, request)).await
    };
    let is_heard = async |address: &str| asked_with(address, &stolen).await[0].code() == Code::InvalidArgument;
    assert!(is_heard(&addresses[0]).await, "the old root still counts");

    put(&old.join("ca.pem"), &read(&new.join("ca.pem")));
    for name in &programs {
        restart_gently(&mut rig, name).await;
    }
    // An agent starts without a lease: these writes rest on one that it got under the new root.
    until_written(&writers, LOST, WRITES).await;
    for address in &addresses {
        assert!(!is_heard(address).await, "{address} still trusts the old root");
    }

    for name in ["issuing.key", "issuing.pem"] {
        put(&old.join(name), &read(&new.join(name)));
    }
    let deadline = Instant::now() + LONG;
    // The second renewal shows that the certificate of the first is trusted.
    for _ in 0..2 {
        while let Err(error) = renewed(&agent).await {
            assert!(Instant::now() < deadline, "no renewal under the new root: {error}");
            tokio::time::sleep(POLL).await;
        }
    }
    until_written(&writers, LOST, WRITES).await;
    assert_eq!(writers.accepted_in(NEW), 0, "the service stayed where it was");
}
