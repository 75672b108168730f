//! A person at a terminal: watching, stopping, repairing, going on; and what others did to the account meanwhile.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use aws_sdk_route53::types::RrType;
use mesh_core::model::ids::RunId;
use mesh_core::state::run::{ExecutionState, RequiredAction, Run, RunState};
use mesh_suite::external_client::{NEW_ALB, OLD_ALB, set};
use mesh_suite::harness::{LONG_TIMEOUT, describe};
use mesh_suite::processes::Signal;
use mesh_suite::{ExternalClient, Harness, Terminal};
use serde_json::{Value, json};

const RECORD: &str = "api.shop.example.com";

fn state_of<'r>(run: &'r Run, action: &str) -> &'r ExecutionState {
    let step = run.plan.steps.iter().find(|step| step.action.name() == action).expect("a step of the plan");
    &run.steps[&step.id].forward.state
}

fn blocked_at(run: &Run, action: &str) -> bool {
    matches!(&run.state, RunState::Blocked { need: RequiredAction::Decision { step }, .. } if step.as_str().starts_with(action))
}

/// The one record set of the demo's name must point at this load balancer.
async fn assert_points_at(harness: &Harness, (zone, name): (&str, &str)) {
    let records = harness.records(RECORD).await;
    assert_eq!(records.len(), 1, "{records:?}");
    assert_eq!(records[0]["type"].as_str().or(records[0]["kind"].as_str()), Some("A"), "{records:?}");
    assert_eq!(records[0]["alias"]["zone"], zone, "{records:?}");
    assert_eq!(records[0]["alias"]["name"], format!("{name}."), "{records:?}");
}

#[tokio::test]
async fn ctrl_c_stops_the_watching_and_not_the_run() {
    let mut harness = Harness::start().await;
    let hold = harness.fault("rds", "us-west-2", "PromoteReadReplica", "hold-after").await;
    let profile = harness.deployment.layout.profile();
    let failover = Terminal::open(&profile, &["failover", "--to", "us-west-2", "--yes"]);
    harness.until_fired(&hold).await;
    let run: RunId = "shop-g2".parse().expect("the first failover after the set-up");
    failover.until_stderr_contains(run.as_str()).await;
    failover.ctrl_c();
    let output = failover.wait().await.expect(130);
    assert!(output.stderr.contains(&format!("meshctl run watch {run}")), "{}", output.stderr);

    let watch = Terminal::open(&profile, &["run", "watch", run.as_str()]);
    watch.until_stderr_contains("rds-promote").await;
    watch.ctrl_c();
    let output = watch.wait().await.expect(130);
    assert!(output.stderr.contains(&format!("meshctl run watch {run}")), "{}", output.stderr);
    assert_eq!(harness.mesh().run(&run).await.expect("the run").state, RunState::Running);

    // Every coordinator that this watch could be connected to dies once, one after another.
    let watch = Terminal::open(&profile, &["--json", "run", "watch", run.as_str()]);
    watch.until_stderr_contains("rds-promote").await;
    for node in 1..=3 {
        let name = format!("coordinator-{node}");
        harness.kill(&name);
        harness.leader().await;
        harness.restart(&name);
        harness.until_all_connected().await;
    }
    harness.release(&hold).await;
    let output = watch.wait().await.expect(0);
    assert!(output.stderr.contains("connection lost"), "{}", output.stderr);
    assert_eq!(output.json()["state"], "done", "{}", output.stdout);
    let done = harness.until_settled(&run).await;
    harness.assert_failover(&done).await;
}

#[tokio::test]
async fn a_pause_names_the_executor_that_cannot_answer_and_nothing_more_happens_until_resume() {
    let harness = Harness::start().await;
    let hold = harness.fault("rds", "us-west-2", "PromoteReadReplica", "hold-after").await;
    let run = harness.begin_failover().await;
    harness.until_fired(&hold).await;
    // Only the promotion is certain to stay open.
    let now = harness.mesh().run(&run).await.expect("the run");
    let promotion = now.open_intents().find(|(step, _, _)| step.action.is_promotion());
    let agent = promotion.map(|(_, _, intent)| intent.agent.to_string()).expect("its executor");
    let process = format!("agent-{agent}");
    harness.signal(&process, Signal::STOP);
    // Asked once: a few seconds later the silent agent has lost its intent, and nobody waits for it any more.
    let output = harness.ctl(&["run", "pause", run.as_str()]).await.expect(0);
    let names_it = output.stdout.contains(&format!("not yet confirmed by {agent}:"));
    assert!(names_it && output.stdout.contains("checks again"), "{}", output.stdout);
    harness.signal(&process, Signal::CONT);
    harness.release(&hold).await;
    // The provider finishes what it has begun; nothing new is sent.
    harness
        .until_state("the promotion's end", |state| {
            state["instances"].as_array().is_some_and(|all| all.iter().all(|item| item["read_only"] == false))
        })
        .await;
    harness.until_all_connected().await;
    let paused = harness.ctl(&["--json", "run", "pause", run.as_str()]).await.expect(0).json();
    assert_eq!(paused["unacknowledged"], json!([]), "{paused}");
    let records = harness
        .applied_mutations()
        .await
        .get(&("ChangeResourceRecordSets".to_owned(), "us-east-1".to_owned()))
        .copied();
    assert_eq!(records, Some(1), "only the set-up changed records");
    let now = harness.mesh().run(&run).await.expect("the run");
    assert_eq!(*state_of(&now, "route53-replace"), ExecutionState::Waiting, "{}", describe(&now));

    harness.ctl(&["run", "resume", run.as_str()]).await.expect(0);
    let done = harness.until_settled(&run).await;
    harness.assert_failover(&done).await;
}

#[tokio::test]
async fn a_blocked_step_is_fixed_and_retried_and_a_promotion_is_not_aborted() {
    let harness = Harness::start().await;
    let manifest = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the manifest");
    let impatient = harness.path("impatient.yaml").display().to_string();
    std::fs::write(&impatient, format!("{manifest}policy:\n  verify-timeout: 4s\n")).expect("a manifest");
    harness.ctl(&["apply", "-f", &impatient, "--yes"]).await.expect(0);

    let hold = harness.fault("route53", "us-east-1", "ChangeResourceRecordSets", "hold-after").await;
    let failover =
        Terminal::open(&harness.deployment.layout.profile(), &["--json", "failover", "--to", "us-west-2", "--yes"]);
    harness.until_fired(&hold).await;
    let run: RunId = "shop-g2".parse().expect("a run");
    let refused = harness.ctl(&["run", "abort", run.as_str(), "--reason", "second thoughts", "--yes"]).await.expect(3);
    assert!(refused.stderr.contains("rds-promote-database"), "{}", refused.stderr);
    assert!(refused.stderr.contains("cannot be undone"), "{}", refused.stderr);

    // The new application cannot reach its database, until somebody repairs it.
    // RDS refuses changes during the first backup.
    harness
        .until(&run, "the backup has ended", |run| {
            run.steps
                .iter()
                .any(|(id, work)| id.as_str().starts_with("rds-backup-retention") && work.forward.state.is_settled())
        })
        .await;
    let external = ExternalClient::new(&harness).await;
    external.security_groups("us-west-2", "shop-prod-postgres-replica", "sg-closed-us-west-2").await;
    external.reboot("us-west-2", "shop-prod-postgres-replica").await;
    harness.until_app("us-west-2", 503).await;
    harness.release(&hold).await;
    let blocked = harness.until_settled(&run).await;
    assert!(blocked_at(&blocked, "http-verify"), "{}", describe(&blocked));
    let output = failover.wait().await.expect(6);
    assert_eq!(output.json()["runs"][0]["state"], "blocked", "{}", output.stdout);
    let watched = harness.ctl(&["run", "watch", run.as_str()]).await.expect(6);
    assert!(watched.stderr.contains(&format!("meshctl run retry {run}")), "{}", watched.stderr);

    external.security_groups("us-west-2", "shop-prod-postgres-replica", "sg-open-us-west-2").await;
    harness.until_app("us-west-2", 200).await;
    harness.ctl(&["run", "retry", run.as_str()]).await.expect(0);
    harness.ctl(&["run", "watch", run.as_str()]).await.expect(0);
    let done = harness.until_settled(&run).await;
    harness.assert_failover(&done).await;
    harness.ctl(&["run", "retry", run.as_str()]).await.expect(3);
}

#[tokio::test]
async fn a_record_that_others_changed_since_the_set_up_is_replaced_by_what_the_plan_specifies() {
    let harness = Harness::start().await;
    let external = ExternalClient::new(&harness).await;
    // Changed before the run, and again between its observation and its change.
    external.upsert(set(RECORD, RrType::A).values(30, &["192.0.2.7", "192.0.2.8"]).build()).await;
    let hold = harness.fault("route53", "us-east-1", "ChangeResourceRecordSets", "hold-before").await;
    let run = harness.begin_failover().await;
    harness.until_fired(&hold).await;
    external.upsert(set(RECORD, RrType::A).values(45, &["192.0.2.9"]).build()).await;
    harness.release(&hold).await;
    let done = harness.until_settled(&run).await;
    assert_eq!(done.state, RunState::Done, "{}", describe(&done));
    assert_points_at(&harness, NEW_ALB).await;
    let report = harness.ctl(&["--json", "run", "show", run.as_str()]).await.expect(0);
    assert!(report.stdout.contains("192.0.2.9"), "the report shows what was replaced: {}", report.stdout);
}

#[tokio::test]
async fn a_removed_token_blocks_the_run_with_the_command_that_fixes_it() {
    let harness = Harness::start().await;
    let external = ExternalClient::new(&harness).await;
    external.remove_token(&harness, RECORD).await;
    let dry = harness.ctl(&["failover", "--to", "us-west-2", "--dry-run"]).await.expect(3);
    assert!(dry.stdout.contains("meshctl traffic init"), "a preflight drill finds it: {}", dry.stdout);
    let run = harness.begin_failover().await;
    let blocked = harness.until_settled(&run).await;
    assert!(blocked_at(&blocked, "route53-check"), "{}", describe(&blocked));
    assert_points_at(&harness, OLD_ALB).await;
    let watched = harness.ctl(&["run", "watch", run.as_str()]).await.expect(6);
    assert!(watched.stderr.contains("has no fencing token"), "{}", watched.stderr);
    assert!(watched.stderr.contains(&format!("meshctl run retry {run}")), "{}", watched.stderr);
    // The service is moving already, so this is not the time for a set-up of its own.
    harness.ctl(&["traffic", "init", "--yes"]).await.expect(3);
    harness.ctl(&["run", "retry", run.as_str()]).await.expect(0);
    let done = harness.until(&run, "an end", |run| run.state.is_terminal()).await;
    assert_eq!(done.state, RunState::Done, "{}", describe(&done));
    assert_points_at(&harness, NEW_ALB).await;
    let token = harness.token(RECORD).await.expect("a token again");
    assert!(token.starts_with("\"2."), "{token}");
}

#[tokio::test]
async fn a_replica_that_somebody_promoted_already_is_a_step_that_is_done() {
    let harness = Harness::start().await;
    let external = ExternalClient::new(&harness).await;
    until_both_agents_saw_the_replica(&harness).await;
    external.promote("us-west-2", "shop-prod-postgres-replica").await;
    harness
        .until_state("the promotion's end", |state| {
            state["instances"]
                .as_array()
                .is_some_and(|all| all.iter().all(|item| item["read_only"] == false && item["status"] == "available"))
        })
        .await;
    let run = harness.begin_failover().await;
    let done = harness.until_settled(&run).await;
    // Promoted once, by the other client; everything else as in any failover.
    harness.assert_failover(&done).await;
    let report = harness.ctl(&["run", "show", run.as_str()]).await.expect(0);
    assert!(report.stdout.contains("already in the desired state"), "{}", report.stdout);
    assert!(!report.stdout.contains("had every write"), "nobody compared it with the old primary: {}", report.stdout);
}

/// RDS forgets a source with the promotion.
async fn until_both_agents_saw_the_replica(harness: &Harness) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    let is_preflight = |effect: &&Value| {
        effect["operation"] == "DescribeDBInstances"
            && effect["region"] == "us-west-2"
            && effect["outcome"] == "applied"
    };
    let agents = |all: &Vec<Value>| {
        all.iter()
            .filter(is_preflight)
            .map(|effect| effect["access_key"].to_string())
            .collect::<std::collections::BTreeSet<_>>()
            .len()
    };
    while harness.get("effects").await.as_array().is_none_or(|all| agents(all) < 2) {
        assert!(Instant::now() < deadline, "the agents of us-west-2 never checked the replica");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
