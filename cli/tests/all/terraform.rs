//! `meshctl tools terraform` with a program that behaves by Terraform's documented exit codes. tests/deploy has a test with Terraform itself.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test that finds something else fails"
)]

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use tempfile::TempDir;

const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/terraform");
const PLANS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/plans");

struct Harness(TempDir);

impl Harness {
    fn new(desired: &str) -> Self {
        let harness = Self(tempfile::tempdir().expect("a directory"));
        std::fs::create_dir(harness.path("infra")).expect("it can be made");
        harness.set_desired(desired);
        harness
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.0.path().join(name)
    }

    fn set_desired(&self, resources: &str) {
        std::fs::write(self.path("infra/wanted"), resources).expect("it can be written");
    }

    fn state(&self) -> String {
        std::fs::read_to_string(self.path("infra/state-west")).expect("a state")
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
        command.args(["tools", "terraform", args[0], "--workspace", "west", "--json"]).args(&args[1..]);
        command
            .env("TERRAFORM_PROGRAM", PROGRAM)
            .env("XDG_CONFIG_HOME", self.path("config"))
            .env_remove("MESH_PROFILE");
        command.arg("-C").arg(self.path("infra")).arg("--state").arg(self.path("notes")).stdin(Stdio::null());
        command
    }

    /// The exit code, and the JSON value.
    fn run(&self, args: &[&str]) -> (i32, Value) {
        let Output { status, stdout, stderr } = self.command(args).output().expect("meshctl runs");
        let value = serde_json::from_slice(&stdout);
        (status.code().expect("it ends"), value.unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&stderr))))
    }
}

fn wait_for(path: &Path) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !path.exists() {
        assert!(Instant::now() < deadline, "there is no {}", path.display());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn apply_is_idempotent_backs_up_the_state_and_deletes_only_if_allowed() {
    let harness = Harness::new("network\ntable\n");
    assert_eq!(harness.run(&["check"]).0, 1, "it differs");
    assert_eq!(harness.run(&["apply"]).0, 2, "without a terminal and --yes the answer is no");
    assert_eq!(harness.state(), "");
    let (code, value) = harness.run(&["apply", "--yes"]);
    assert_eq!((code, value["changed"].as_bool(), value["resources"].as_u64()), (0, Some(true), Some(2)));
    assert_eq!(harness.state(), "network\ntable\n");
    assert_eq!(harness.run(&["check"]).0, 0);
    assert_eq!(harness.run(&["apply", "--yes"]).1["changed"], false, "the same command again changes nothing");

    harness.set_desired("network\nqueue\n");
    let (code, value) = harness.run(&["apply", "--yes"]);
    assert_eq!(code, 3);
    assert!(value["error"].as_str().expect("why").contains("table"), "{value}");
    let (code, value) = harness.run(&["apply", "--yes", "--delete"]);
    assert_eq!((code, harness.state().as_str()), (0, "network\nqueue\n"));
    let backup = value["state_before"].as_str().expect("a file");
    assert_eq!(std::fs::read_to_string(backup).expect("it can be read"), "network\ntable\n");
    assert_eq!(harness.run(&["apply", "--yes", "--destroy"]).0, 0);
    assert_eq!(harness.state(), "");

    std::fs::remove_file(harness.path("infra/wanted")).expect("it can be removed");
    let (code, value) = harness.run(&["check"]);
    assert_eq!(code, 1);
    assert!(value["error"].as_str().expect("why").ends_with("exit code 1: Error: No configuration files"), "{value}");
    let output = harness.command(&["output", "url"]).output().expect("meshctl runs");
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(String::from_utf8_lossy(&output.stdout), "\"url in west\"\n");
}

#[test]
fn a_lock_of_a_killed_apply_does_not_stop_the_next_one_and_that_of_somebody_else_does() {
    let harness = Harness::new("network\n");
    let (slow, lock) = (harness.path("infra/slow"), harness.path("infra/lock-west"));
    std::fs::write(&slow, "").expect("it can be written");
    let mut killed =
        harness.command(&["apply", "--yes"]).process_group(0).stdout(Stdio::null()).spawn().expect("meshctl runs");
    wait_for(&harness.path("infra/applying"));
    let group = Pid::from_raw(i32::try_from(killed.id()).expect("a number")).expect("a process");
    // As an agent ends a command: all of it at once.
    kill_process_group(group, Signal::KILL).expect("it runs");
    killed.wait().expect("it ends");
    assert!(lock.exists(), "nobody could remove it");
    std::fs::remove_file(&slow).expect("it can be removed");
    assert_eq!(harness.run(&["apply", "--yes"]).0, 0);
    assert_eq!(harness.state(), "network\n");

    harness.set_desired("network\ntable\n");
    let foreign_lock = "ID:        of-ann\nWho:       ann@laptop\nCreated:   2026-08-01 12:00:00.1 +0000 UTC\n";
    std::fs::write(&lock, foreign_lock).expect("it can be written");
    let (code, value) = harness.run(&["apply", "--yes"]);
    assert_eq!(code, 3);
    assert!(value["error"].as_str().expect("why").contains("ann@laptop"), "{value}");
    assert!(value["hint"].as_str().expect("a way").contains("meshctl tools terraform unlock"), "{value}");
    assert_eq!(harness.run(&["unlock", "of-ann", "--yes"]).0, 0);
    assert_eq!(harness.run(&["apply", "--yes"]).0, 0);
    assert_eq!(harness.state(), "network\ntable\n");
}

#[test]
fn apply_refuses_a_plan_that_undoes_a_failover_unless_each_change_is_allowed() {
    let harness = Harness::new("record\n");
    std::fs::copy(format!("{PLANS}/ttl.json"), harness.path("infra/plan.json")).expect("it can be copied");
    let manifest = format!("{PLANS}/orders.yaml");
    let apply = |allowed| harness.run(&["apply", "--yes", "--delete", "-f", &manifest, "--allow", allowed]).0;
    assert_eq!((apply("aws_route53_record.other"), harness.state().as_str()), (3, ""));
    assert_eq!((apply("aws_route53_record.api"), harness.state().as_str()), (0, "record\n"));
}

#[test]
fn plans_are_checked_and_blocks_are_printed_without_a_mesh() {
    for (args, code, text) in [
        ("check-plan ttl.json --active us-east-1", 0, "3 of 3"),
        ("check-plan failover.json", 1, "aws_db_instance.primary"),
        ("check-plan ttl.json --active eu-west-1", 2, "not a region"),
        ("check-plan orders.yaml", 2, "not a plan"),
        ("blocks", 0, "ignore_changes"),
        ("blocks --plan renamed.json", 0, "removed {"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
        command.current_dir(PLANS).args(["tools", "terraform"]).args(args.split(' ')).args(["-f", "orders.yaml"]);
        let Output { status, stdout, stderr } = command.output().expect("meshctl runs");
        let printed = String::from_utf8([stdout, stderr].concat()).expect("text");
        assert!(status.code() == Some(code) && printed.contains(text), "{args}: {status}: {printed}");
    }
}
