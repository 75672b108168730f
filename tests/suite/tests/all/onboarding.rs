//! The first hour: what `doctor` reports about a healthy mesh and of broken ones, and the way from `import` to a
//! failover that nothing would stop.

#![allow(clippy::indexing_slicing, reason = "JSON of a failing test")]

use std::net::TcpListener;
use std::time::{Duration, Instant};

use aws_sdk_route53::types::RrType;
use mesh_suite::ctl::CommandOutput;
use mesh_suite::external_client::{NEW_ALB, OLD_ALB, set};
use mesh_suite::harness::LONG_TIMEOUT;
use mesh_suite::{ExternalClient, Harness};
use serde_json::Value;

const RECORD: &str = "api.shop.example.com";

/// Findings of a level, as `subject: text -> remediation`.
fn findings_of_level(report: &Value, level: &str) -> Vec<String> {
    let parts = report["parts"].as_array().cloned().unwrap_or_default();
    let findings = parts.iter().filter_map(|part| part["findings"].as_array()).flatten();
    let text = |finding: &Value, key: &str| finding[key].as_str().unwrap_or_default().to_owned();
    findings
        .filter(|finding| finding["level"] == level)
        .map(|finding| {
            format!("{}: {} -> {}", text(finding, "subject"), text(finding, "text"), text(finding, "remediation"))
        })
        .collect()
}

#[track_caller]
fn assert_finding(findings: &[String], words: &[&str]) {
    let result = findings.iter().any(|finding| words.iter().all(|word| finding.contains(word)));
    assert!(result, "no finding holds {words:?}: {findings:#?}");
}

/// Waits until the leader has sessions with so many agents.
async fn until_connected(harness: &Harness, expected: usize) {
    let mesh = harness.mesh();
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let connected = mesh.status(false).await.map(|status| status.agents.iter().filter(|a| a.connected).count());
        if connected.as_ref().is_ok_and(|connected| *connected == expected) {
            return;
        }
        assert!(Instant::now() < deadline, "{expected} agents are never connected: {connected:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The output of `doctor` once no agent times out, which can happen on a busy machine.
async fn run_doctor(harness: &Harness, service: &str) -> CommandOutput {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let output = harness.ctl(&["--json", "doctor", service]).await;
        if findings_of_level(&output.json(), "unknown").is_empty() || Instant::now() > deadline {
            return output;
        }
    }
}

/// Drafts a manifest once every region has reported its resources.
async fn run_import(harness: &Harness, file: &str) -> CommandOutput {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let output = harness.ctl(&["import", "--service", "shop", "--file", file]).await;
        if output.code == 0 && !output.stderr.contains("not discovered") || Instant::now() > deadline {
            return output;
        }
        // A draft of a part of the world is no draft of this one.
        let _ = std::fs::remove_file(file);
    }
}

#[tokio::test]
async fn a_healthy_mesh_has_no_problems_and_each_problem_is_reported_with_its_remedy() {
    let mut harness = Harness::start().await;
    let healthy = run_doctor(&harness, "shop").await;
    let report = healthy.json();
    assert_eq!(findings_of_level(&report, "problem"), Vec::<String>::new(), "{report:#}");
    assert_eq!(findings_of_level(&report, "unknown"), Vec::<String>::new(), "{report:#}");
    assert_eq!((healthy.code, &report["ok"]), (0, &Value::Bool(true)));
    let ok_findings = findings_of_level(&report, "ok");
    for words in [
        &["rds shop-prod-postgres-replica", "replicates from shop-prod-postgres"][..],
        &["rds shop-prod-postgres", "security groups of the manifest"],
        &["route53 api.shop.example.com", "matches the manifest for us-east-1"],
        &["route53 api.shop.example.com", "fencing token"],
        &["agent use1-a", "AWS account 123456789012"],
        &["sns shop-prod-alerts.fifo"],
    ] {
        assert_finding(&ok_findings, words);
    }

    let external = ExternalClient::new(&harness).await;
    external.remove_token(&harness, RECORD).await;
    external.upsert(set(RECORD, RrType::A).alias(NEW_ALB, true).build()).await;
    harness.kill("agent-usw2-a");
    harness.kill("coordinator-3");
    until_connected(&harness, 5).await;
    let broken = harness.ctl(&["--json", "doctor", "shop"]).await.expect(1).json();
    let problems = findings_of_level(&broken, "problem");
    assert_finding(&problems, &["no fencing token", "meshctl traffic init --service shop"]);
    assert_finding(&problems, &["the manifest's records for us-west-2", "us-east-1 is the active region"]);
    assert_finding(&problems, &["coordinator 127.", "start it"]);
    let warnings = findings_of_level(&broken, "warning");
    assert_finding(&warnings, &["us-west-2 agents", "one is connected"]);
    let text = harness.ctl(&["doctor", "shop"]).await.expect(1).stdout;
    assert!(text.contains("✗") && text.contains("→ meshctl traffic init --service shop"), "{text}");
}

#[tokio::test]
async fn a_partly_available_mesh_is_still_diagnosed() {
    let mut harness = Harness::start().await;
    harness.kill("coordinator-2");
    harness.kill("coordinator-3");
    let report = harness.ctl(&["--json", "--timeout", "5", "doctor"]).await.expect(1).json();
    assert_finding(&findings_of_level(&report, "problem"), &["quorum", "1 of 3", "majority"]);
    assert_finding(&findings_of_level(&report, "ok"), &["your certificate", "admin"]);
    assert_finding(&findings_of_level(&report, "ok"), &["manifest", "version 1 is stored"]);
}

#[tokio::test]
async fn a_manifest_with_the_runbook_s_wrong_alias_zone_is_found_before_it_is_applied() {
    let harness = Harness::start().await;
    let good = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the rig's manifest");
    let path = harness.path("draft.yaml");
    std::fs::write(&path, good.replace(NEW_ALB.0, OLD_ALB.0)).expect("a manifest");
    let file = path.display().to_string();
    let report = harness.ctl(&["--json", "doctor", "-f", &file]).await.expect(1).json();
    assert_finding(
        &findings_of_level(&report, "problem"),
        &["write `zone-id: Z1H1FL5HABSF5` for the alias of us-west-2"],
    );
    assert_finding(&findings_of_level(&report, "warning"), &["differs from version 1"]);
    // An operator's draft is examined, and its endpoints are not checked.
    let report = harness.ctl_as("operator", &["--json", "doctor", "-f", &file]).await.expect(1).json();
    assert_finding(&findings_of_level(&report, "warning"), &["checks", "its endpoints were not checked"]);
}

#[tokio::test]
async fn agents_connect_to_the_databases_of_a_draft_only_for_who_may_apply_it() {
    let harness = Harness::start().await;
    let good = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the rig's manifest");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.set_nonblocking(true).expect("a socket");
    let port = listener.local_addr().expect("bound").port();
    let server = format!("{{host: 127.0.0.1, port: {port}, database: postgres, user: mesh}}");
    let resource = format!(
        "resources:\n  - name: somebody-elses\n    postgresql:\n      instances:\n        us-east-1: {server}\n        \
         us-west-2: {}\n",
        server.replace("127.0.0.1", "localhost")
    );
    let path = harness.path("draft.yaml");
    std::fs::write(&path, good.replace("resources:\n", &resource)).expect("a manifest");
    let file = path.display().to_string();
    let connected = || listener.accept().is_ok();

    let report = harness.ctl_as("operator", &["--json", "doctor", "-f", &file]).await.json();
    assert_finding(&findings_of_level(&report, "warning"), &["us-east-1 postgresql 127.0.0.1", "was not checked"]);
    assert!(!connected(), "an agent connected to a host that an operator's draft names");
    harness.ctl(&["--json", "doctor", "-f", &file]).await;
    assert!(connected(), "an admin's draft is checked in full");
}

#[tokio::test]
async fn from_import_to_a_failover_that_nothing_would_stop() {
    let harness = Harness::start_empty().await;
    let report = harness.ctl(&["--json", "doctor"]).await.expect(1).json();
    assert_finding(&findings_of_level(&report, "problem"), &["approval keys", "meshctl admin key generate"]);
    assert_finding(&findings_of_level(&report, "warning"), &["services", "meshctl import"]);

    let path = harness.path("drafted.yaml");
    let file = path.display().to_string();
    let output = run_import(&harness, &file).await.expect(0);
    assert!(output.stdout.contains("3 placeholders to fill"), "{} {}", output.stdout, output.stderr);
    harness.ctl(&["import", "--service", "shop", "--file", &file]).await.expect(2);
    let draft = std::fs::read_to_string(&path).expect("the draft");
    let open = harness.ctl(&["--json", "validate", "-f", &file]).await.expect(1).json();
    let diagnostics = open["diagnostics"].as_array().expect("diagnostics");
    let lines: Vec<u64> = diagnostics.iter().filter_map(|item| item["line"].as_u64()).collect();
    let placeholders: Vec<u64> =
        draft.lines().zip(1..).filter(|(line, _)| line.contains("\"<")).map(|(_, number)| number).collect();
    assert_eq!(lines, placeholders, "{draft}");
    harness.ctl(&["apply", "-f", &file, "--yes"]).await.expect(3);

    let filled = draft
        .replace("\"<fence security group in us-east-1>\"", "sg-closed-us-east-1")
        .replace("\"<fence security group in us-west-2>\"", "sg-closed-us-west-2")
        .replace("\"<DNS name of the load balancer in us-west-2>\"", NEW_ALB.1);
    std::fs::write(&path, &filled).expect("the manifest");
    harness.ctl(&["validate", "-f", &file]).await.expect(0);
    let applied = harness.ctl(&["apply", "-f", &file, "--yes"]).await.expect(0);
    assert!(applied.stderr.contains("meshctl service enable shop"), "{}", applied.stderr);
    assert!(harness.ctl(&["status"]).await.expect(0).stdout.contains("disabled"));
    harness.ctl(&["traffic", "init", "--service", "shop", "--yes"]).await.expect(3);
    let records = harness.records(RECORD).await;

    let report = harness.ctl(&["--json", "doctor", "shop"]).await.json();
    assert_finding(&findings_of_level(&report, "warning"), &["disabled", "meshctl service enable shop"]);
    let of_service: Vec<String> = findings_of_level(&report, "problem")
        .into_iter()
        .filter(|finding| !finding.contains("approval keys"))
        .collect();
    assert_eq!(of_service, Vec::<String>::new(), "{filled}");
    harness.ctl(&["service", "enable", "shop"]).await.expect(2);
    let enabled = harness.ctl(&["--json", "service", "enable", "shop", "--yes"]).await.expect(0).json();
    assert_eq!((&enabled["enabled"], &enabled["changed"]), (&Value::Bool(true), &Value::Bool(true)));
    harness.ctl(&["traffic", "init", "--service", "shop", "--yes"]).await.expect(0);
    assert_eq!(harness.records(RECORD).await, records, "adoption changes no record");
    let dry = harness.ctl(&["--json", "failover", "--to", "us-west-2", "--dry-run"]).await;
    assert_eq!(dry.code, 0, "{}\n{}", dry.stdout, dry.stderr);
    harness.ctl(&["service", "disable", "shop", "--yes"]).await.expect(0);
    harness.ctl(&["failover", "--to", "us-west-2", "--yes"]).await.expect(3);
}

#[tokio::test]
async fn a_new_user_without_a_profile_is_shown_the_first_step() {
    let nowhere = tempfile::tempdir().expect("a directory");
    let output = mesh_suite::ctl::meshctl(&nowhere.path().join("none.toml"), &["--json", "doctor"]).await.expect(1);
    let report = output.json();
    assert_finding(&findings_of_level(&report, "problem"), &["profile", "meshctl admin pki init"]);
}

#[tokio::test]
async fn a_removed_service_keeps_its_history_and_is_enabled_again_only_if_it_could_fail_over() {
    let harness = Harness::start().await;
    let run = harness.begin_failover().await;
    let during = harness.ctl(&["service", "delete", "shop", "--yes"]).await.expect(3);
    assert!(during.stderr.contains(run.as_str()), "{}", during.stderr);
    harness.until_settled(&run).await;
    harness.ctl(&["service", "delete", "shop"]).await.expect(2);
    harness.ctl(&["service", "delete", "shop", "--yes"]).await.expect(0);
    let status = harness.ctl(&["--json", "status"]).await.expect(0).json();
    assert_eq!(status["services"], Value::Array(Vec::new()));
    let history = harness.ctl(&["--json", "run", "list", "shop", "-n", "1"]).await.expect(0).json();
    assert_eq!(history[0]["run"], run.as_str(), "{history}");

    // Its file still names the region that it has left as the primary.
    let file = harness.deployment.layout.manifest().display().to_string();
    let applied = harness.ctl(&["--json", "apply", &file, "--yes"]).await.expect(0).json();
    assert!(applied["version"].as_u64() > Some(1), "{applied}");
    let refused = harness.ctl(&["service", "enable", "shop", "--yes"]).await.expect(3);
    assert!(refused.stderr.contains("--force"), "{}", refused.stderr);
    harness.ctl(&["service", "enable", "shop", "--yes", "--force"]).await.expect(0);
}
