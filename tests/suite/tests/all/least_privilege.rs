//! The policies of deploy/iam, evaluated by the double for every request of every agent: enough for a whole failover,
//! and not more.

use std::collections::BTreeSet;

use mesh_core::state::run::RunState;
use mesh_demo::shop::{self, ManifestOptions};
use mesh_suite::Harness;
use mesh_suite::policies::{limit, limit_to_manifest, statements};
use serde_json::Value;

/// `service:Operation` of every call that one of the agents made, with what came of it.
async fn calls(harness: &Harness) -> Vec<(String, String, Option<String>)> {
    let effects = harness.get("effects").await;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    effects
        .as_array()
        .expect("effects")
        .iter()
        .map(|effect| {
            let call = format!("{}:{}", text(&effect["service"]), text(&effect["operation"]));
            (call, text(&effect["outcome"]), effect["error"].as_str().map(str::to_owned))
        })
        .collect()
}

fn denied(error: Option<&String>) -> bool {
    error.is_some_and(|error| error.contains("AccessDenied") || error.contains("AuthorizationError"))
}

#[tokio::test]
async fn the_policies_are_enough_for_a_failover_and_allow_no_call_that_it_does_not_make() {
    let harness = Harness::start().await;
    limit(&harness, &["agent-observe.json", "agent-act.json"]).await;
    let run = harness.begin_failover().await;
    let run = harness.until_settled(&run).await;
    assert_eq!(run.state, RunState::Done, "{:?}", run.state);
    harness.assert_failover(&run).await;
    let calls = calls(&harness).await;
    let refused: BTreeSet<&String> =
        calls.iter().filter(|(_, _, error)| denied(error.as_ref())).map(|(call, _, _)| call).collect();
    assert_eq!(refused, BTreeSet::new(), "no agent asked for what its policy leaves out");

    let operations: BTreeSet<String> =
        calls.iter().filter(|(_, outcome, _)| outcome == "applied").map(|(call, _, _)| call.clone()).collect();
    // A region that returns needs the snapshot: `fence_on_return` fences one under these policies, and `failback`
    // reprotects one.
    let later = ["SnapshotFormerPrimary", "CreateReplica", "CopyFromOtherRegions", "SetReplicaParameterGroup"];
    let failover = |statement: &Value| later.iter().all(|sid| statement["Sid"] != *sid);
    for statement in statements("agent-act.json", "us-west-2").into_iter().filter(failover) {
        let actions = match &statement["Action"] {
            Value::Array(actions) => actions.clone(),
            item => vec![item.clone()],
        };
        for action in actions {
            let action = action.as_str().expect("an action").to_owned();
            assert!(operations.contains(&action), "{action} is allowed, and a failover does not use it");
        }
    }
}

#[tokio::test]
async fn what_meshctl_iam_prints_is_enough_for_a_doctor_without_unknown_results_and_a_failover() {
    let harness = Harness::start().await;
    let manifest = harness.deployment.layout.manifest().display().to_string();
    limit_to_manifest(&harness, &manifest).await;
    let doctor = harness.ctl(&["--json", "doctor", shop::SERVICE]).await;
    assert!(!doctor.stdout.contains("AccessDenied") && !doctor.stdout.contains("not authorized"), "{}", doctor.stdout);
    let run = harness.begin_failover().await;
    let run = harness.until_settled(&run).await;
    assert_eq!(run.state, RunState::Done, "{:?}", run.state);
    harness.assert_failover(&run).await;
    let calls = calls(&harness).await;
    let refused: BTreeSet<&String> =
        calls.iter().filter(|(_, _, error)| denied(error.as_ref())).map(|(call, _, _)| call).collect();
    assert_eq!(refused, BTreeSet::new(), "an agent needed what the policy leaves out");
}

#[tokio::test]
async fn a_table_is_counted_with_its_own_policy_and_without_it_the_rule_reports_what_is_missing() {
    let harness = Harness::start().await;
    limit(&harness, &["agent-observe.json"]).await;
    let policy = "safety:\n  - { name: same-items, rule: items-equal(merchant-analytics) }\n".to_owned();
    let manifest_options = ManifestOptions { probe_addresses: None, policy };
    let yaml = shop::manifest_with(&harness.deployment.world, &harness.deployment.ready, &manifest_options)
        .expect("a manifest");
    harness.register_service(shop::SERVICE, &yaml).await;
    let rule = |evaluation: &Value, state: &str, words: &str| {
        let rules = evaluation["rules"].as_array().cloned().unwrap_or_default();
        let text = |rule: &Value| rule["text"].as_str().unwrap_or_default().to_owned();
        rules.iter().any(|rule| rule["rule"] == "safety" && rule["state"] == state && text(rule).contains(words))
    };
    let refused = |evaluation: &Value| {
        rule(evaluation, "missing", "not authorized") || rule(evaluation, "missing", "AccessDenied")
    };
    harness.until_evaluated(shop::SERVICE, "no leave to count", refused).await;
    limit(&harness, &["agent-observe.json", "agent-count.json"]).await;
    harness
        .until_evaluated(shop::SERVICE, "a count", |evaluation| {
            rule(evaluation, "passed", "0 items in us-east-1, 0 in us-west-2")
        })
        .await;
}

#[tokio::test]
async fn with_the_observing_policy_alone_nothing_is_changed_and_the_run_reports_why() {
    let harness = Harness::start().await;
    limit(&harness, &["agent-observe.json"]).await;
    let before = harness.applied_mutations().await;
    let run = harness.begin_failover().await;
    let run = harness.until_settled(&run).await;
    let RunState::Blocked { reason, .. } = &run.state else { panic!("it is held: {:?}", run.state) };
    assert!(reason.contains("not authorized") || reason.contains("AccessDenied"), "{reason}");
    assert_eq!(harness.applied_mutations().await, before, "nothing was applied");
    assert!(calls(&harness).await.iter().any(|(_, _, error)| denied(error.as_ref())), "a call was refused");
}
