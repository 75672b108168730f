//! All coordinators, or most of them, lose their disks, and the mesh goes on from a backup.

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
use mesh_demo::maip::{NEW, SERVICE};
use mesh_demo::region_loss::LOST;
use mesh_demo::verdict::writers_max;
use mesh_suite::Rig;
use mesh_suite::rig::{LONG, describe};
use mesh_suite::writing::{LEASED, WRITES, until_written};

fn config(rig: &Rig, node: u64) -> PathBuf {
    rig.stand.layout.dir.join(format!("coordinator-{node}")).join("coordinator.toml")
}

/// The same places, and ids that were never used.
fn give_new_ids(rig: &Rig) {
    for node in 1..=3 {
        let path = config(rig, node);
        let text = std::fs::read_to_string(&path).expect("a configuration");
        let renamed = text.lines().map(|line| match line.split_once(" = ") {
            Some((key @ ("id" | "node_id"), id)) => format!("{key} = 1{id}\n"),
            _ => format!("{line}\n"),
        });
        std::fs::write(&path, renamed.collect::<String>()).expect("written");
    }
}

fn lose_every_disk(rig: &mut Rig) {
    for node in 1..=3 {
        let process = format!("coordinator-{node}");
        rig.kill(&process);
        std::fs::remove_dir_all(rig.data_dir(&process)).expect("a disk to lose");
    }
}

fn restore(rig: &Rig, file: &std::path::Path, more: &[&str]) -> (bool, String) {
    let mut command = Command::new(&rig.stand.programs.coordinator);
    command.arg("restore").arg("--config").arg(config(rig, 1)).arg("--from").arg(file).args(more);
    let output = command.output().expect("it runs");
    let said = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&said).into_owned())
}

async fn until_three_vote(rig: &Rig) {
    let deadline = Instant::now() + LONG;
    loop {
        if let Ok(membership) = rig.mesh().membership().await {
            let voters: Vec<u64> = membership.members.iter().filter(|m| m.voter).map(|m| m.id).collect();
            if voters == [11, 12, 13] {
                return;
            }
        }
        assert!(Instant::now() < deadline, "three never voted: {}", rig.log("coordinator-1"));
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn a_mesh_that_lost_every_disk_goes_on_from_its_backup_and_moves_a_service_once_it_is_armed_again() {
    let mut rig = Rig::raise().await;
    let before = rig.ctl(&["--json", "run", "list"]).await.expect(0).json();
    let old = before[0]["run"].as_str().expect("the run that set the traffic up").to_owned();
    let file = rig.path("mesh.backup");
    let name = file.display().to_string();
    // Under load: what is decided meanwhile is in it or not, and nothing is torn.
    let backup = ["--json", "admin", "cluster", "backup", "--file", &name];
    let (made, (), ()) = tokio::join!(rig.ctl(&backup), rig.decide("one"), rig.decide("two"));
    let made = made.expect(0).json();
    let checked = rig.ctl(&["--json", "admin", "cluster", "verify-backup", &name]).await.expect(0).json();
    assert_eq!(checked["checksum"], made["checksum"]);
    let head = checked["audit_head"].as_str().expect("a hash").to_owned();
    let [export, redacted] = ["audit.export", "audit.redacted"].map(|name| rig.path(name).display().to_string());
    rig.ctl(&["admin", "audit", "export", "--file", &export]).await.expect(0);
    let records = rig.ctl(&["--json", "admin", "audit", "list", &export, "--service", SERVICE]).await.expect(0).json();
    rig.ctl(&["admin", "audit", "redact", &export, "--index", &records[0]["index"].to_string(), "--file", &redacted])
        .await
        .expect(0);
    for path in [&name, &export, &redacted] {
        let mode = std::fs::metadata(path).expect("it was written").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{path}: what was in manifests is for the owner only");
    }

    let (beside, said) = restore(&rig, &file, &[]);
    assert!(!beside && said.contains("still answer at"), "the old group goes on: {said}");
    lose_every_disk(&mut rig);
    let (taken, said) = restore(&rig, &file, &[]);
    assert!(!taken && said.contains("never used"), "old ids are refused: {said}");
    give_new_ids(&rig);
    let (taken, said) = restore(&rig, &file, &["--lost-minutes-ago", "11"]);
    assert!(taken && said.contains("NOT KNOWN") && said.contains("meshctl service enable"), "{said}");
    assert!(
        said.contains("repeat every later `meshctl admin pki revoke`"),
        "denials after the backup are lost: {said}"
    );
    let (twice, said) = restore(&rig, &file, &[]);
    assert!(!twice && said.contains("not empty"), "{said}");
    for node in 1..=3 {
        rig.restart(&format!("coordinator-{node}"));
    }
    until_three_vote(&rig).await;
    rig.until_whole().await;

    // History, audit and the old run are there, and the audit holds the head that the backup named.
    rig.ctl(&["admin", "audit", "verify", "--head", &head]).await.expect(0);
    rig.ctl(&["run", "show", &old]).await.expect(0);
    let after = rig.ctl(&["--json", "run", "list"]).await.expect(0).json();
    assert_eq!(after, before);

    let refused = rig.ctl(&["failover", "--to", "us-west-2", "--service", "maip", "--yes"]).await;
    assert!(refused.code != 0 && format!("{refused:?}").contains("service enable"), "{refused:?}");
    let unnamed = rig.ctl(&["service", "enable", "maip", "--yes"]).await;
    assert!(unnamed.code != 0 && format!("{unnamed:?}").contains("--writer"), "{unnamed:?}");
    rig.ctl(&["service", "enable", "maip", "--writer", "us-east-1", "--yes"]).await.expect(0);
    let said = rig
        .ctl(&["--json", "failover", "--to", "us-west-2", "--service", "maip", "--yes", "--no-wait"])
        .await
        .expect(0);
    let run = RunId::new(said.json()["runs"][0].as_str().expect("a run").to_owned()).expect("a name");
    assert!(run.as_str() > "maip-g1000", "beyond any generation of the old group: {run}");
    let run = rig.until_settled(&run).await;
    assert_eq!(run.state, RunState::Done, "{}", describe(&run));
}

#[tokio::test]
async fn a_service_that_moved_after_the_backup_is_written_in_one_region_once_a_person_has_named_it() {
    let mut rig = Rig::raise_by_itself(LEASED).await;
    let writers = rig.writers(LOST).await;
    let file = rig.path("mesh.backup");
    rig.ctl(&["admin", "cluster", "backup", "--file", &file.display().to_string()]).await.expect(0);
    let run = rig.begin_failover().await;
    let moved = rig.until_settled(&run).await;
    assert_eq!(moved.state, RunState::Done, "{}", describe(&moved));
    until_written(&writers, NEW, WRITES).await;

    lose_every_disk(&mut rig);
    give_new_ids(&rig);
    let (taken, said) = restore(&rig, &file, &["--lost-minutes-ago", "11"]);
    assert!(taken, "{said}");
    for node in 1..=3 {
        rig.restart(&format!("coordinator-{node}"));
    }
    until_three_vote(&rig).await;
    rig.until_whole().await;

    // The backup says that the service runs where it did before.
    let service = SERVICE.parse().expect("a name");
    let wrong = rig.mesh().name_writer(&service, &LOST.parse().expect("a region"), None).await;
    let wrong = wrong.expect_err("its database is closed");
    assert!(wrong.to_string().contains("accepts no writes"), "{wrong}");
    rig.ctl(&["service", "enable", SERVICE, "--writer", NEW, "--yes"]).await.expect(0);
    until_written(&writers, NEW, WRITES).await;
    let accepted = writers.stop().await;
    assert_eq!(writers_max(&accepted, LOST, NEW), Some(1), "OneWriter");
    rig.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

#[tokio::test]
async fn a_mesh_that_lost_its_majority_for_good_goes_on_from_the_disk_that_is_left() {
    let mut rig = Rig::raise().await;
    rig.decide("last").await;
    rig.until_replicas_agree().await;
    for name in ["coordinator-1", "coordinator-2"] {
        rig.kill(name);
    }
    let file = rig.path("mesh.backup");
    let backup = |rig: &Rig| {
        let mut command = Command::new(&rig.stand.programs.coordinator);
        command.arg("backup").arg("--config").arg(config(rig, 3)).arg("--to").arg(&file).output().expect("it runs")
    };
    assert!(!backup(&rig).status.success(), "the disk of a running coordinator is refused");
    rig.kill("coordinator-3");
    let made = backup(&rig);
    assert!(made.status.success(), "{made:?}");

    for node in 1..=3 {
        std::fs::remove_dir_all(rig.data_dir(&format!("coordinator-{node}"))).expect("a data directory");
    }
    give_new_ids(&rig);
    let (taken, said) = restore(&rig, &file, &["--lost-minutes-ago", "11"]);
    assert!(taken, "{said}");
    for node in 1..=3 {
        rig.restart(&format!("coordinator-{node}"));
    }
    until_three_vote(&rig).await;
    rig.until_whole().await;
    rig.ctl(&["status", "decided-last"]).await.expect(0);
    rig.ctl(&["admin", "audit", "verify"]).await.expect(0);
    rig.ctl(&["service", "enable", SERVICE, "--writer", "us-east-1", "--yes"]).await.expect(0);
}
