//! All coordinators, or most of them, lose their disks, and the mesh continues from a backup.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use mesh_core::model::ids::RunId;
use mesh_core::state::run::RunState;
use mesh_demo::failover_report::writers_max;
use mesh_demo::region_loss::LOST;
use mesh_demo::shop::{NEW, SERVICE};
use mesh_suite::harness::{LONG_TIMEOUT, describe};
use mesh_suite::writing::{LEASED, WRITES, until_written};
use mesh_suite::{Harness, manual};

fn config(harness: &Harness, node: u64) -> PathBuf {
    harness.deployment.layout.dir.join(format!("coordinator-{node}")).join("coordinator.toml")
}

/// The same places, and ids that were never used.
fn give_new_ids(harness: &Harness) {
    for node in 1..=3 {
        let path = config(harness, node);
        let text = std::fs::read_to_string(&path).expect("a configuration");
        let renamed = text.lines().map(|line| match line.split_once(" = ") {
            Some((key @ ("id" | "node_id"), id)) => format!("{key} = 1{id}\n"),
            _ => format!("{line}\n"),
        });
        std::fs::write(&path, renamed.collect::<String>()).expect("written");
    }
}

fn lose_every_disk(harness: &mut Harness) {
    for node in 1..=3 {
        let process = format!("coordinator-{node}");
        harness.kill(&process);
        std::fs::remove_dir_all(harness.data_dir(&process)).expect("a disk to lose");
    }
}

fn restore(harness: &Harness, file: &std::path::Path, more: &[&str]) -> (bool, String) {
    let mut command = Command::new(&harness.deployment.programs.coordinator);
    command.arg("restore").arg("--config").arg(config(harness, 1)).arg("--from").arg(file).args(more);
    let output = command.output().expect("it runs");
    let command_output = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&command_output).into_owned())
}

async fn until_three_vote(harness: &Harness) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        if let Ok(membership) = harness.mesh().membership().await {
            let voters: Vec<u64> = membership.members.iter().filter(|m| m.voter).map(|m| m.id).collect();
            if voters == [11, 12, 13] {
                return;
            }
        }
        assert!(Instant::now() < deadline, "three never voted: {}", harness.log("coordinator-1"));
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn a_mesh_that_lost_every_disk_continues_from_its_backup_and_moves_a_service_once_it_is_enabled_again() {
    let mut harness = Harness::start().await;
    let before = harness.ctl(&["--json", "run", "list"]).await.expect(0).json();
    let old = before[0]["run"].as_str().expect("the run that set the traffic up").to_owned();
    let file = harness.path("mesh.backup");
    let name = file.display().to_string();
    // Under load: what is decided meanwhile is in it or not, and nothing is torn.
    let backup = ["--json", "admin", "cluster", "backup", "--file", &name];
    let (result, (), ()) =
        tokio::join!(harness.ctl(&backup), harness.commit_dummy_service("one"), harness.commit_dummy_service("two"));
    let result = result.expect(0).json();
    let checked = harness.ctl(&["--json", "admin", "cluster", "verify-backup", &name]).await.expect(0).json();
    assert_eq!(checked["checksum"], result["checksum"]);
    let head = checked["audit_head"].as_str().expect("a hash").to_owned();
    let [export, redacted] = ["audit.export", "audit.redacted"].map(|name| harness.path(name).display().to_string());
    harness.ctl(&["admin", "audit", "export", "--file", &export]).await.expect(0);
    let records =
        harness.ctl(&["--json", "admin", "audit", "list", &export, "--service", SERVICE]).await.expect(0).json();
    harness
        .ctl(&["admin", "audit", "redact", &export, "--index", &records[0]["index"].to_string(), "--file", &redacted])
        .await
        .expect(0);
    for path in [&name, &export, &redacted] {
        let mode = std::fs::metadata(path).expect("it was written").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{path}: what was in manifests is for the owner only");
    }

    let (beside, output) = restore(&harness, &file, &[]);
    assert!(!beside && output.contains("still answer at"), "the old group goes on: {output}");
    lose_every_disk(&mut harness);
    let (taken, output) = restore(&harness, &file, &[]);
    assert!(!taken && output.contains("never used"), "old ids are refused: {output}");
    give_new_ids(&harness);
    let (taken, output) = restore(&harness, &file, &["--lost-minutes-ago", "11"]);
    assert!(taken && output.contains("NOT KNOWN") && output.contains("meshctl service enable"), "{output}");
    assert!(
        output.contains("repeat every later `meshctl admin pki revoke`"),
        "denials after the backup are lost: {output}"
    );
    let (twice, output) = restore(&harness, &file, &[]);
    assert!(!twice && output.contains("not empty"), "{output}");
    for node in 1..=3 {
        harness.restart(&format!("coordinator-{node}"));
    }
    until_three_vote(&harness).await;
    harness.until_all_connected().await;

    // History, audit and the old run are there, and the audit holds the head that the backup named.
    harness.ctl(&["admin", "audit", "verify", "--head", &head]).await.expect(0);
    harness.ctl(&["run", "show", &old]).await.expect(0);
    let after = harness.ctl(&["--json", "run", "list"]).await.expect(0).json();
    assert_eq!(after, before);

    let refused = harness.ctl(&["failover", "--to", "us-west-2", "--service", "shop", "--yes"]).await;
    assert!(refused.code != 0 && format!("{refused:?}").contains("service enable"), "{refused:?}");
    let unnamed = harness.ctl(&["service", "enable", "shop", "--yes"]).await;
    assert!(unnamed.code != 0 && format!("{unnamed:?}").contains("--writer"), "{unnamed:?}");
    let [designate, _, _] = manual::commands("docs/incident/no-writer.md", "No region may write", &[]);
    harness.run_line(&designate).await.expect(0);
    let output = harness
        .ctl(&["--json", "failover", "--to", "us-west-2", "--service", "shop", "--yes", "--no-wait"])
        .await
        .expect(0);
    let run = RunId::new(output.json()["runs"][0].as_str().expect("a run").to_owned()).expect("a name");
    assert!(run.as_str() > "shop-g1000", "beyond any generation of the old group: {run}");
    let run = harness.until_settled(&run).await;
    assert_eq!(run.state, RunState::Done, "{}", describe(&run));
}

#[tokio::test]
async fn a_service_that_moved_after_the_backup_is_written_in_one_region_once_a_person_has_named_it() {
    let mut harness = Harness::start_automatic(LEASED).await;
    let writers = harness.writers(LOST).await;
    let file = harness.path("mesh.backup");
    harness.ctl(&["admin", "cluster", "backup", "--file", &file.display().to_string()]).await.expect(0);
    let run = harness.begin_failover().await;
    let moved = harness.until_settled(&run).await;
    assert_eq!(moved.state, RunState::Done, "{}", describe(&moved));
    until_written(&writers, NEW, WRITES).await;

    lose_every_disk(&mut harness);
    give_new_ids(&harness);
    let (taken, output) = restore(&harness, &file, &["--lost-minutes-ago", "11"]);
    assert!(taken, "{output}");
    for node in 1..=3 {
        harness.restart(&format!("coordinator-{node}"));
    }
    until_three_vote(&harness).await;
    harness.until_all_connected().await;

    // The backup reports that the service runs where it did before.
    let service = SERVICE.parse().expect("a name");
    let wrong = harness.mesh().designate_writer(&service, &LOST.parse().expect("a region"), None).await;
    let wrong = wrong.expect_err("its database is closed");
    assert!(wrong.to_string().contains("accepts no writes"), "{wrong}");
    harness.ctl(&["service", "enable", SERVICE, "--writer", NEW, "--yes"]).await.expect(0);
    until_written(&writers, NEW, WRITES).await;
    let accepted = writers.stop().await;
    assert_eq!(writers_max(&accepted, LOST, NEW), Some(1), "OneWriter");
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

#[tokio::test]
async fn a_mesh_that_lost_its_majority_permanently_continues_from_the_disk_that_is_left() {
    let mut harness = Harness::start().await;
    harness.commit_dummy_service("last").await;
    harness.until_replicas_agree().await;
    for name in ["coordinator-1", "coordinator-2"] {
        harness.kill(name);
    }
    let file = harness.path("mesh.backup");
    let backup = |harness: &Harness| {
        let mut command = Command::new(&harness.deployment.programs.coordinator);
        command.arg("backup").arg("--config").arg(config(harness, 3)).arg("--to").arg(&file).output().expect("it runs")
    };
    assert!(!backup(&harness).status.success(), "the disk of a running coordinator is refused");
    harness.kill("coordinator-3");
    let result = backup(&harness);
    assert!(result.status.success(), "{result:?}");

    for node in 1..=3 {
        std::fs::remove_dir_all(harness.data_dir(&format!("coordinator-{node}"))).expect("a data directory");
    }
    give_new_ids(&harness);
    let (taken, output) = restore(&harness, &file, &["--lost-minutes-ago", "11"]);
    assert!(taken, "{output}");
    for node in 1..=3 {
        harness.restart(&format!("coordinator-{node}"));
    }
    until_three_vote(&harness).await;
    harness.until_all_connected().await;
    harness.ctl(&["status", "decided-last"]).await.expect(0);
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
    harness.ctl(&["service", "enable", SERVICE, "--writer", "us-east-1", "--yes"]).await.expect(0);
}
