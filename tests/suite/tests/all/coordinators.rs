//! Membership, leadership, and the audit of what was decided.

#![allow(clippy::expect_used, reason = "a helper that finds something else fails its test")]

use mesh_suite::{Harness, manual};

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

async fn assert_needs_approvals(harness: &Harness, command: &str) {
    let (unapproved, _) = command.split_once(" --approval").expect("the command has approvals");
    let refused = harness.run_line(unapproved).await;
    assert!(refused.code != 0 && refused.stderr.contains("approv"), "{refused:?}");
}

#[tokio::test]
async fn two_people_erase_a_secret_from_the_audit_log() {
    let harness = Harness::start().await;
    let manifest = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the manifest");
    for version in 1..=2 {
        harness.register_service("shop", &format!("{manifest}# swordfish {version}\n")).await;
    }
    let [export, list, rest @ ..] = manual::commands::<7>("docs/admin/security.md", "A secret in a manifest", &[]);
    harness.run_line(&export).await.expect(0);
    let records = harness.run_line(&format!("{list} --json")).await.expect(0).json();
    let applied = records.as_array().expect("records").iter().filter(|record| record["kind"] == "apply-manifest");
    let indexes: Vec<String> = applied.map(|record| record["index"].to_string()).collect();
    let [first, second] = indexes.last_chunk().expect("both were applied");
    let [sign_ann, sign_bob, erase, redact, verify] =
        rest.map(|line| line.replace("4711", first).replace("4802", second));

    let in_force = harness.ctl(&["admin", "audit", "erase", "--index", second, "--yes"]).await;
    assert!(in_force.code != 0 && in_force.stderr.contains("in force"), "{in_force:?}");
    harness.register_service("shop", &manifest).await;
    assert_needs_approvals(&harness, &erase).await;
    harness.run_line_as("ann", &sign_ann).await.expect(0);
    harness.run_line_as("bob", &sign_bob).await.expect(0);
    harness.run_line(&erase).await.expect(0);
    harness.run_line(&redact).await.expect(0);
    harness.run_line(&verify).await.expect(0).assert_contains("2 of them have no content");

    harness.run_line("meshctl admin audit export --file audit.erased").await.expect(0);
    let contains_secret = |file| {
        String::from_utf8_lossy(&std::fs::read(harness.working_dir().join(file)).expect("read")).contains("swordfish")
    };
    assert_eq!(["audit.export", "audit.redacted", "audit.erased"].map(contains_secret), [true, false, false]);
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0).assert_contains("2 of them have no content");
}

#[tokio::test]
async fn a_removal_needs_two_people_once_keys_are_enrolled() {
    let harness = Harness::start_empty().await;
    let removal = if harness.leader().await == "coordinator-3" { "remove 2" } else { "remove 3" };
    let [generate, enroll, sign, remove] =
        manual::commands("docs/admin/security.md", "Two-person approval", &[("remove 3", removal)]);
    for person in ["ann", "bob"] {
        for command in [&generate, &enroll, &sign] {
            harness.run_line(&command.replace("ann", person)).await.expect(0);
        }
    }
    assert_needs_approvals(&harness, &remove).await;
    harness.until_accepted(&remove).await;
    let status = harness.mesh().membership().await.expect("a membership");
    assert_eq!(status.members.len(), 2, "{status:?}");
}
