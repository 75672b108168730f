//! Membership, leadership, and the audit of what was decided.

use mesh_suite::Harness;

#[tokio::test]
async fn leadership_moves_on_request_and_the_audit_verifies() {
    let harness = Harness::start().await;
    let leader = harness.leader().await;
    let target = (1..=3).find(|node| format!("coordinator-{node}") != leader).expect("another node").to_string();
    harness.ctl(&["admin", "cluster", "transfer-leader", &target, "--yes"]).await.expect(0);
    let mesh = harness.mesh();
    let deadline = std::time::Instant::now() + mesh_suite::harness::LONG_TIMEOUT;
    while harness.leader().await != format!("coordinator-{target}") {
        assert!(std::time::Instant::now() < deadline, "node {target} never led");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert!(mesh.status(false).await.is_ok());

    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
    let file = harness.path("audit.bin");
    let path = file.display().to_string();
    harness.ctl(&["admin", "audit", "export", "--file", &path]).await.expect(0);
    harness.ctl(&["admin", "audit", "verify", &path]).await.expect(0);
    let mut bytes = std::fs::read(&file).expect("the export");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x01;
    std::fs::write(&file, &bytes).expect("a changed export");
    harness.ctl(&["admin", "audit", "verify", &path]).await.expect(1);
}

/// What two people sign, as options of the command that needs it.
async fn approval_args(harness: &Harness, subject: &str) -> Vec<String> {
    let mut options = Vec::new();
    for person in ["ann", "bob"] {
        let file = harness.path(&format!("{person} {subject}.approval")).display().to_string();
        let key = harness.deployment.layout.key(person).display().to_string();
        let sign = ["admin", "key", "sign", "--subject", subject, "--key", &key, "--file", &file, "--yes"];
        harness.ctl_as(person, &sign).await.expect(0);
        options.extend(["--approval".to_owned(), file]);
    }
    options
}

/// Refused without two people, and done with them.
async fn with_two_people(harness: &Harness, subject: &str, command: &[&str]) {
    let refused = harness.ctl(command).await;
    assert_ne!(refused.code, 0, "{refused:?}");
    assert!(refused.stderr.contains("approv"), "{}", refused.stderr);
    let options = approval_args(harness, subject).await;
    let command: Vec<&str> = command.iter().copied().chain(options.iter().map(String::as_str)).collect();
    harness.ctl(&command).await.expect(0);
}

#[tokio::test]
async fn an_erasure_and_a_removal_need_two_people_once_keys_are_enrolled() {
    let harness = Harness::start().await;
    let manifest = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the manifest");
    harness.register_service("shop", &format!("{manifest}# swordfish\n")).await;
    let index_of_last = async |file: &str| {
        let path = harness.path(file).display().to_string();
        harness.ctl(&["admin", "audit", "export", "--file", &path]).await.expect(0);
        let records =
            harness.ctl(&["--json", "admin", "audit", "list", &path, "--service", "shop"]).await.expect(0).json();
        let applied = records.as_array().expect("records").iter().filter(|record| record["kind"] == "apply-manifest");
        applied.filter_map(|record| record["index"].as_u64()).next_back().expect("it was applied").to_string()
    };
    let index = index_of_last("before").await;
    let erase = ["admin", "audit", "erase", "--index", &index, "--yes"];
    let in_force = harness.ctl(&erase).await;
    assert!(in_force.code != 0 && in_force.stderr.contains("in force"), "{in_force:?}");
    harness.register_service("shop", &manifest).await;
    with_two_people(&harness, &format!("erase {index}"), &erase).await;
    index_of_last("after").await;
    let contains_secret =
        |file: &str| String::from_utf8_lossy(&std::fs::read(harness.path(file)).expect("read")).contains("swordfish");
    assert!(contains_secret("before") && !contains_secret("after"));
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0).assert_contains("1 of them have no content");

    let leader = harness.leader().await;
    let other = (1..=3).find(|node| format!("coordinator-{node}") != leader).expect("another node").to_string();
    with_two_people(&harness, &format!("membership remove {other}"), &["admin", "cluster", "remove", &other, "--yes"])
        .await;
    let status = harness.mesh().membership().await.expect("a membership");
    assert_eq!(status.members.len(), 2, "{status:?}");
}
