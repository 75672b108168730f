//! AWS of the old region is dead, and its agents live: nobody waits for the fence's time to learn what is needed.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use clap::Parser;
use mesh_core::state::run::RunState;
use mesh_suite::Harness;
use mesh_suite::harness::LONG_TIMEOUT;
use meshctl::args::Cli;
use serde_json::Value;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What has arrived in the on-call queue.
async fn pages(harness: &Harness) -> Vec<String> {
    let queue = harness.deployment.world.queue().expect("the world has a queue");
    let queue = harness.get(&format!("queues/{queue}")).await;
    let messages = queue.as_array().or_else(|| queue["messages"].as_array()).cloned().unwrap_or_default();
    messages.iter().map(Value::to_string).collect()
}

/// Every `meshctl` command in the text of a page, each on a line of its own.
fn commands(page: &str) -> Vec<String> {
    let text = page.replace("\\\\n", "\n").replace("\\n", "\n").replace("\\\\\\\"", "\"").replace("\\\"", "\"");
    text.lines().map(str::trim).filter(|line| line.starts_with("meshctl ")).map(str::to_owned).collect()
}

#[tokio::test]
async fn a_silent_region_pages_once_within_seconds_and_early_approvals_let_the_run_continue() {
    let harness = Harness::start().await;
    // As the plan warns, the control plane of Route 53 must be elsewhere for the traffic to move.
    harness.post("settings", &serde_json::json!({ "route53_control_plane_region": "us-west-2" })).await;
    harness.region("us-east-1", "down").await;
    let run = harness.begin_failover().await;

    let deadline = Instant::now() + LONG_TIMEOUT;
    let item = loop {
        let status = harness.ctl(&["--json", "status"]).await.expect(0).json();
        if let Some(item) = status["alert_conditions"].as_array().and_then(|items| items.first()) {
            break item.clone();
        }
        assert!(Instant::now() < deadline, "nobody was asked: {status}");
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    assert_eq!(item["kind"], "loss-approval", "{item}");
    let text = item["text"].as_str().expect("a sentence");
    assert!(text.starts_with("us-east-1 does not answer") && text.contains("two approvals"), "{text}");
    let now = harness.mesh().run(&run).await.expect("the run");
    assert_eq!(now.state, RunState::Running, "it is not held yet, and asks already");

    let approval_pages =
        |pages: &[String]| pages.iter().filter(|page| page.contains("does not answer")).cloned().collect::<Vec<_>>();
    while approval_pages(&pages(&harness).await).is_empty() {
        assert!(Instant::now() < deadline, "nobody was paged");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    for person in ["ann", "bob"] {
        let key = harness.deployment.layout.key(person).display().to_string();
        harness.ctl_as(person, &["run", "approve", run.as_str(), "--key", &key, "--yes"]).await.expect(0);
    }
    let result = harness.until(&run, "its end", |run| run.state.is_terminal()).await;
    assert_eq!(result.state, RunState::Done, "{}", mesh_suite::harness::describe(&result));
    let requests = approval_pages(&pages(&harness).await);
    assert_eq!(requests.len(), 1, "one page an alert: {requests:?}");
    let commands = commands(&requests[0]);
    assert!(commands.iter().any(|command| *command == format!("meshctl run approve {run}")), "{commands:?}");
    for command in commands {
        let words = shell(&command);
        Cli::try_parse_from(&words).unwrap_or_else(|error| panic!("{command} does not work as it is printed: {error}"));
    }
}

/// The words of a command line, as a shell would make them.
fn shell(line: &str) -> Vec<String> {
    let quoted = line.split('"').enumerate().flat_map(|(nth, part)| match nth % 2 {
        1 => vec![part.to_owned()],
        _ => part.split_whitespace().map(str::to_owned).collect(),
    });
    quoted.collect()
}
