//! What people decide: data-loss approval, pause, abort; and what they are refused.

use std::time::Instant;

use mesh_core::state::run::{ExecutionState, RequiredAction, RunState};
use mesh_suite::Harness;
use mesh_suite::external_client::ExternalClient;
use mesh_suite::harness::LONG_TIMEOUT;

#[tokio::test]
async fn a_dead_region_moves_only_with_the_loss_approval_of_two_people() {
    let mut harness = Harness::start().await;
    // Route 53 survives the region: without it the run would be blocked before anything else.
    harness.post("settings", &serde_json::json!({ "route53_control_plane_region": "us-west-2" })).await;
    harness.region("us-east-1", "down").await;
    harness.kill("agent-use1-a");
    harness.kill("agent-use1-b");
    harness.kill("coordinator-1");
    let output = harness.ctl_as("operator", &["--json", "failover", "--to", "us-west-2", "--yes"]).await.expect(6);
    let run = output.json()["runs"][0]["run"].as_str().expect("a run").parse().expect("its name");
    let blocked = harness.until_settled(&run).await;
    assert!(
        matches!(&blocked.state, RunState::Blocked { need: RequiredAction::LossApproval { region }, .. } if region.as_str() == "us-east-1")
    );
    assert_eq!(harness.applied_mutations().await.get(&("PromoteReadReplica".to_owned(), "us-west-2".to_owned())), None);

    let approve = |person: &'static str| {
        let key = harness.deployment.layout.key(person).display().to_string();
        let harness = &harness;
        let run = run.to_string();
        async move { harness.ctl_as(person, &["run", "approve", &run, "--key", &key, "--yes"]).await }
    };
    approve("ann").await.expect(0);
    let still = harness.until_settled(&run).await;
    assert!(matches!(still.state, RunState::Blocked { .. }), "one person is not two");
    approve("bob").await.expect(0);
    // On a busy machine the expected loss now exceeds what ann approved. Her approval has lapsed, so both approve
    // again.
    let deadline = Instant::now() + LONG_TIMEOUT;
    let mut done = harness.until_settled(&run).await;
    while matches!(done.state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. })
        && Instant::now() < deadline
    {
        for person in ["ann", "bob"] {
            approve(person).await;
        }
        done = harness.until_settled(&run).await;
    }
    assert_eq!(done.state, RunState::Done, "{}", mesh_suite::harness::describe(&done));
    assert!(harness.accepts_writes("us-west-2").await);
    let report = harness.ctl(&["run", "show", run.as_str()]).await.expect(0);
    assert!(report.stdout.contains("ann") && report.stdout.contains("bob"), "{}", report.stdout);
}

#[tokio::test]
async fn an_abort_before_the_promotion_unfences_the_old_region() {
    let harness = Harness::start().await;
    // The replica never catches up, so the run stays before the promotion.
    harness.post("settings", &serde_json::json!({ "replication_lag_ms": 600_000 })).await;
    let run = harness.begin_failover().await;
    harness
        .until(&run, "the wait for the replica", |run| {
            run.steps.iter().any(|(id, step)| {
                id.as_str().starts_with("rds-await-caught-up") && step.forward.state == ExecutionState::Open
            })
        })
        .await;
    assert!(!harness.accepts_writes("us-east-1").await, "the old database is fenced by now");
    let paused = harness.ctl(&["--json", "run", "pause", run.as_str()]).await.expect(0).json();
    assert_eq!(paused["unacknowledged"].as_array().map(Vec::len), Some(0), "{paused}");
    harness.ctl(&["run", "resume", run.as_str()]).await.expect(0);
    harness.ctl(&["run", "abort", run.as_str(), "--reason", "the replica lags", "--yes"]).await;
    // The gate that is still being waited at ends with its own time; retrying is not needed for the undo.
    let result = harness.until(&run, "the end of the undo", |run| run.state.is_terminal()).await;
    assert_eq!(result.state, RunState::Compensated, "{}", mesh_suite::harness::describe(&result));
    assert!(harness.accepts_writes("us-east-1").await, "the old database accepts writes again");
    let service = harness.ctl(&["--json", "status"]).await.expect(0).stdout;
    assert!(service.contains("us-east-1"), "{service}");
}

#[tokio::test]
async fn an_abort_does_not_unfence_the_old_primary_beside_a_replica_that_was_promoted_manually() {
    let harness = Harness::start().await;
    harness.post("settings", &serde_json::json!({ "replication_lag_ms": 600_000 })).await;
    let run = harness.begin_failover().await;
    harness
        .until(&run, "the wait for the replica", |run| {
            run.open_intents().any(|(step, _, _)| step.action.name() == "rds-await-caught-up")
        })
        .await;
    harness.ctl(&["run", "pause", run.as_str()]).await.expect(0);
    ExternalClient::new(&harness).await.promote("us-west-2", "shop-prod-postgres-replica").await;
    harness.ctl(&["run", "abort", run.as_str(), "--reason", "the replica lags", "--yes"]).await.expect(0);
    harness
        .until(&run, "the held undo", |run| run.rollback.is_some() && matches!(run.state, RunState::Blocked { .. }))
        .await;
    assert!(!harness.accepts_writes("us-east-1").await, "the old primary stays fenced");
    harness.ctl(&["status"]).await.assert_contains("somebody has promoted the database in us-west-2");
}

#[tokio::test]
async fn an_abort_in_the_middle_of_a_reboot_unfences_the_old_region_when_the_reboot_has_ended() {
    let harness = Harness::start().await;
    harness.post("settings", &serde_json::json!({ "reboot_ms": 15_000 })).await;
    let run = harness.begin_failover().await;
    harness
        .until(&run, "the reboot", |run| {
            let mut steps = run.steps.iter();
            steps.any(|(id, step)| id.as_str().starts_with("rds-reboot") && step.forward.state == ExecutionState::Open)
        })
        .await;
    harness.ctl(&["run", "abort", run.as_str(), "--reason", "a mistake", "--yes"]).await;
    let result = harness.until(&run, "the end of the undo", |run| run.state.is_terminal()).await;
    assert_eq!(result.state, RunState::Compensated, "{}", mesh_suite::harness::describe(&result));
    assert!(harness.accepts_writes("us-east-1").await, "the old database accepts writes again");
}

#[tokio::test]
async fn what_cannot_be_done_is_refused_with_a_reason_and_changes_nothing() {
    let harness = Harness::start().await;
    let before = harness.ctl(&["--json", "run", "list"]).await.expect(0).json();

    let unknown = harness.ctl(&["failover", "--to", "eu-west-9", "--yes"]).await.expect(3);
    assert!(unknown.stderr.contains("eu-west-9"), "{}", unknown.stderr);
    let active = harness.ctl(&["failover", "--to", "us-east-1", "--yes"]).await.expect(3);
    assert!(active.stderr.contains("active"), "{}", active.stderr);
    let nobody = harness.ctl(&["failover", "--to", "us-west-2", "--service", "nobody", "--yes"]).await.expect(3);
    assert!(nobody.stderr.contains("nobody"), "{}", nobody.stderr);
    harness.ctl(&["failover", "--to", "us-west-2"]).await.expect(2);
    harness.ctl(&["run", "watch", "shop-g99"]).await.expect(3);
    let role = harness.ctl_as("ann", &["failover", "--to", "us-west-2", "--yes"]).await.expect(4);
    assert!(role.stderr.contains("approver"), "{}", role.stderr);
    let stranger = harness
        .ctl_as(
            "operator",
            &[
                "admin",
                "key",
                "generate",
                "--name",
                "x",
                "--owner",
                "x",
                "--file",
                &harness.path("x.key").display().to_string(),
            ],
        )
        .await;
    stranger.expect(0);
    let enroll = harness
        .ctl_as("operator", &["admin", "key", "enroll", &harness.path("x.key.pub").display().to_string(), "--yes"])
        .await;
    assert_eq!(enroll.expect(4).code, 4);

    std::fs::write(harness.path("bad.yaml"), "apiVersion: mesh/v1\nservice: Shop\nwriter: sometimes\nextra: 1\n")
        .expect("a file");
    let bad = harness.ctl(&["validate", "-f", &harness.path("bad.yaml").display().to_string()]).await;
    assert_eq!(bad.code, 1, "{bad:?}");
    for line in ["bad.yaml:2:", "bad.yaml:3:", "bad.yaml:4:"] {
        assert!(bad.stdout.contains(line) || bad.stderr.contains(line), "{line} is missing: {bad:?}");
    }
    harness.ctl(&["apply", "-f", &harness.path("bad.yaml").display().to_string(), "--yes"]).await.expect(3);

    let after = harness.ctl(&["--json", "run", "list"]).await.expect(0).json();
    assert_eq!(before, after);
    assert!(harness.applied_mutations().await.keys().all(|(operation, _)| operation == "ChangeResourceRecordSets"));
}

#[tokio::test]
async fn the_same_command_twice_is_the_same_run_and_another_target_is_refused() {
    let harness = Harness::start().await;
    let hold = harness.fault("rds", "us-west-2", "PromoteReadReplica", "hold-before").await;
    let first = harness.begin_failover().await;
    let second = harness.begin_failover().await;
    assert_eq!(first, second);
    harness.until_fired(&hold).await;
    let other = harness.ctl(&["traffic", "init", "--yes"]).await.expect(3);
    assert!(other.stderr.contains(first.as_str()), "{}", other.stderr);
    harness.release(&hold).await;
    let run = harness.until_settled(&first).await;
    harness.assert_failover(&run).await;
    harness.ctl(&["failover", "--to", "us-west-2", "--yes"]).await.expect(3);
}

#[tokio::test]
async fn a_dry_run_checks_every_provider_and_changes_nothing() {
    let harness = Harness::start().await;
    let before = harness.applied_mutations().await;
    harness.ctl(&["failover", "--to", "us-west-2", "--dry-run"]).await.expect(0);
    let plan = harness.ctl(&["--json", "failover", "--show-plan", "--to", "us-west-2"]).await.expect(0);
    assert!(plan.stdout.contains("rds-promote"), "{}", plan.stdout);
    assert_eq!(before, harness.applied_mutations().await);
    harness.region("us-west-2", "down").await;
    harness.ctl(&["failover", "--to", "us-west-2", "--dry-run"]).await.expect(3);
}

#[tokio::test]
async fn a_region_with_the_old_data_is_no_target_and_nothing_is_fenced_for_it() {
    let harness = Harness::start().await;
    let run = harness.begin_failover().await;
    let run = harness.until_settled(&run).await;
    harness.assert_failover(&run).await;
    let before = harness.applied_mutations().await;
    let back = harness.ctl(&["failover", "--to", "us-east-1", "--yes"]).await.expect(6);
    assert!(back.stdout.contains("fenced") || back.stderr.contains("fenced"), "{back:?}");
    assert!(harness.accepts_writes("us-west-2").await, "the active database must stay open");
    assert_eq!(before, harness.applied_mutations().await, "nothing was changed");
    let blocked = harness.ctl(&["--json", "run", "list"]).await.expect(0).json();
    let name =
        blocked[0]["run"].as_str().or_else(|| blocked["runs"][0]["run"].as_str()).expect("the newest run").to_owned();
    harness.ctl(&["run", "abort", &name, "--reason", "no replica there", "--yes"]).await.expect(0);
}

#[tokio::test]
async fn nothing_is_fenced_for_a_move_that_route_53_cannot_make() {
    let harness = Harness::start().await;
    let manifest = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the rig's manifest");
    let path = harness.path("impatient.yaml");
    std::fs::write(&path, format!("{manifest}\npolicy:\n  gate-timeout: 3s\n")).expect("a manifest");
    harness.ctl(&["apply", "-f", &path.display().to_string(), "--yes"]).await.expect(0);
    harness.post("settings", &serde_json::json!({ "route53_control_plane_region": "eu-central-1" })).await;
    harness.region("eu-central-1", "down").await;

    let run = harness.begin_failover().await;
    let blocked = harness.until_settled(&run).await;
    let RunState::Blocked { need: RequiredAction::Decision { step }, .. } = &blocked.state else {
        panic!("{}", mesh_suite::harness::describe(&blocked));
    };
    assert!(step.as_str().starts_with("route53-check"), "{step}");
    assert!(harness.accepts_writes("us-east-1").await, "the old region goes on while people decide");

    harness.region("eu-central-1", "up").await;
    harness.ctl(&["run", "retry", run.as_str()]).await.expect(0);
    let done = harness.until_settled(&run).await;
    assert_eq!(done.state, RunState::Done, "{}", mesh_suite::harness::describe(&done));
}
