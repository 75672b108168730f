//! All coordinators and a region are lost at once: two people have an agent move the service, and the mesh accepts it afterwards.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use mesh_demo::failover_report::writers_max;
use mesh_demo::{ports, region_loss};
use mesh_suite::harness::LONG_TIMEOUT;
use mesh_suite::writing::{LEASED, WRITES, until_written};
use mesh_suite::{Harness, manual};
use rustix::process::Signal;
use serde_json::Value;

const LOST: &str = "us-east-1";
const TARGET: &str = "us-west-2";
const WITNESS: &str = "eu-central-1";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// `meshctl` refuses with it what a rule or the present state forbids.
const REFUSED: i32 = 3;

fn agents(harness: &Harness, region: &str) -> Vec<String> {
    harness.deployment.world.agent_keys(region).map(|key| key.name.clone()).collect()
}

/// Where the first agent of the region gives promises from now on.
async fn enable_promises(harness: &mut Harness, region: &str) -> String {
    let name = agents(harness, region).first().expect("an agent").clone();
    let address = ports::free(1).expect("a port")[0];
    let path = harness.path(&format!("agent-{name}")).join("agent.toml");
    let config = std::fs::read_to_string(&path).expect("its configuration");
    let table = format!("[lease]\npromise_listen = \"{address}\"\n");
    let with = config.replace("[lease]\n", &table);
    assert_ne!(with, config, "{config}");
    std::fs::write(&path, with).expect("written");
    harness.kill(&format!("agent-{name}"));
    harness.restart(&format!("agent-{name}"));
    format!("{name}={address}")
}

/// What agents know when the coordinators are gone: whose signatures count, and where other agents are.
async fn until_peer_known(harness: &Harness, agent: &str, other: &str) {
    let path = harness.path(&format!("agent-{agent}")).join("data/watchlist");
    let deadline = Instant::now() + LONG_TIMEOUT;
    let reports = |bytes: &[u8], text: &str| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    while !std::fs::read(&path).is_ok_and(|bytes| reports(&bytes, other) && reports(&bytes, "shop")) {
        assert!(
            Instant::now() < deadline,
            "{agent} never learned of {other}: {}",
            harness.log(&format!("agent-{agent}"))
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The commands that plan, sign and run an order.
fn order_commands(agent: &str, file: &str) -> [String; 3] {
    let values = [("usw2-a=10.2.0.10:9181", agent), ("shop.order", file)];
    manual::commands("docs/incident/emergency.md", "Emergency failover", &values)
}

/// Submits the signed order until no agent has seen a leader for long enough, and waits for its completion.
async fn execute_order(harness: &Harness, run: &str) -> Value {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let output = harness.run_line_as("operator", &format!("{run} --json")).await;
        if output.code != REFUSED || Instant::now() > deadline {
            return output.expect(0).json();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The old region's database is still open, so that takes two people.
async fn confirm_writer(harness: &Harness) {
    let [designate, sign, force] =
        manual::commands("docs/incident/no-writer.md", "No region may write", &[("us-east-1", TARGET)]);
    harness.run_line_as("operator", &format!("{designate} --force")).await.expect(REFUSED);
    for person in ["ann", "bob"] {
        harness.run_line_as(person, &sign.replace("ann", person)).await.expect(0);
    }
    harness.run_line_as("operator", &force).await.expect(0);
}

/// Until people are asked which region writes, for this reason.
async fn until_writer_unconfirmed(harness: &Harness, reason: &str) {
    let is_unconfirmed = |item: &Value| item["kind"] == "writer-unconfirmed" && item.to_string().contains(reason);
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let status = harness.ctl(&["--json", "status"]).await.expect(0).json();
        if status["alert_conditions"].as_array().is_some_and(|items| items.iter().any(is_unconfirmed)) {
            return;
        }
        assert!(Instant::now() < deadline, "nobody is asked where the service is: {status}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test]
async fn without_coordinators_two_people_move_a_service_and_the_mesh_requires_writer_confirmation_when_it_returns() {
    let mut harness = Harness::start().await;
    harness.post("settings", &serde_json::json!({ "route53_control_plane_region": TARGET })).await;
    let agent = enable_promises(&mut harness, TARGET).await;
    let witness = enable_promises(&mut harness, WITNESS).await;
    harness.until_all_connected().await;
    let (name, _) = agent.split_once('=').expect("a name");
    until_peer_known(&harness, name, witness.split_once('=').expect("an address").1).await;

    // While a leader answers, nothing of this is possible.
    let [plan, sign, run] = order_commands(&agent, "early.order");
    harness.run_line_as("operator", &plan).await.expect(0);
    for person in ["ann", "bob"] {
        harness.run_line_as(person, &sign).await.expect(0);
    }
    let early = harness.run_line_as("operator", &run).await.expect(REFUSED);
    assert!(format!("{early:?}").contains("meshctl failover"), "{early:?}");

    for node in 1..=3 {
        harness.kill(&format!("coordinator-{node}"));
    }
    for agent in agents(&harness, LOST) {
        harness.kill(&format!("agent-{agent}"));
    }
    harness.region(LOST, "down").await;
    // It knows on its own what it needs.
    harness.kill(&format!("agent-{name}"));
    harness.restart(&format!("agent-{name}"));

    let [plan, sign, run] = order_commands(&agent, "shop.order");
    let deadline = Instant::now() + LONG_TIMEOUT;
    while harness.run_line_as("operator", &plan).await.code != 0 {
        assert!(Instant::now() < deadline, "the agent never answered: {}", harness.log(&format!("agent-{name}")));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    harness.run_line_as("ann", &sign).await.expect(0);
    let alone = harness.run_line_as("operator", &run).await.expect(REFUSED);
    assert!(format!("{alone:?}").contains("signatures of 2 people"), "{alone:?}");
    harness.run_line_as("bob", &sign).await.expect(0);

    let moved = execute_order(&harness, &run).await;
    assert_eq!(moved["run"]["state"], "done", "{moved}");
    assert_eq!(moved["run"]["to"], TARGET, "{moved}");
    let generation = moved["run"]["generation"].as_u64().expect("a number");

    // The coordinators return with their old state, and with them the lost region.
    harness.region(LOST, "up").await;
    for node in 1..=3 {
        harness.restart(&format!("coordinator-{node}"));
    }
    for agent in agents(&harness, LOST) {
        harness.restart(&format!("agent-{agent}"));
    }
    harness.until_all_connected().await;
    until_writer_unconfirmed(&harness, "has seen generation").await;
    let refused = harness.ctl(&["failover", "--to", TARGET, "--service", "shop", "--yes"]).await;
    assert_ne!(refused.code, 0, "the mesh moves nothing that it does not know: {refused:?}");
    confirm_writer(&harness).await;
    let service =
        harness.mesh().find_service(&"shop".parse().expect("a name")).await.expect("an answer").expect("it is there");
    assert_eq!(service.active.as_str(), TARGET);
    assert!(service.generation.0 > generation, "what comes next is newer than what the agents did");
}

#[tokio::test]
async fn where_leases_decide_the_region_that_took_over_writes_alone_also_when_everything_returns() {
    let mut harness = Harness::start_automatic(LEASED).await;
    let lost = region_loss::LOST;
    let writers = harness.writers(lost).await;
    let agent = enable_promises(&mut harness, TARGET).await;
    harness.until_all_connected().await;
    until_peer_known(&harness, agent.split_once('=').expect("a name").0, "bob").await;
    for node in 1..=3 {
        harness.kill(&format!("coordinator-{node}"));
    }
    let gone = agents(&harness, lost);
    for agent in &gone {
        harness.kill(&format!("agent-{agent}"));
    }
    harness.region(lost, "down").await;
    let [plan, sign, run] = order_commands(&agent, "shop.order");
    harness.run_line_as("operator", &plan).await.expect(0);
    for person in ["ann", "bob"] {
        harness.run_line_as(person, &sign).await.expect(0);
    }
    let moved = execute_order(&harness, &run).await;
    assert_eq!(moved["run"]["state"], "done", "{moved}");
    until_written(&writers, TARGET, WRITES).await;

    // The coordinators and the old region return, and reach no agent that knows of the order.
    let signal = |harness: &Harness, signal| {
        agents(harness, TARGET).iter().for_each(|item| harness.signal(&format!("agent-{item}"), signal))
    };
    signal(&harness, Signal::STOP);
    let before = writers.accepted_in(lost);
    for node in 1..=3 {
        harness.restart(&format!("coordinator-{node}"));
    }
    harness.region(lost, "up").await;
    for agent in &gone {
        harness.restart(&format!("agent-{agent}"));
    }
    until_writer_unconfirmed(&harness, "have not reported").await;
    harness.ctl(&["service", "enable", "shop", "--writer", lost, "--force", "--yes"]).await.expect(REFUSED);
    assert_eq!(writers.accepted_in(lost), before, "the old region got no lease");
    signal(&harness, Signal::CONT);
    until_writer_unconfirmed(&harness, "has seen generation").await;
    harness.until_all_connected().await;
    until_written(&writers, TARGET, WRITES).await;
    confirm_writer(&harness).await;
    until_written(&writers, TARGET, WRITES).await;
    let accepted = writers.stop().await;
    assert_eq!(writers_max(&accepted, lost, TARGET), Some(1), "OneWriter");
}

#[tokio::test]
async fn an_order_through_an_agent_that_missed_a_failover_is_refused_by_the_others() {
    let mut harness = Harness::start().await;
    let agent = enable_promises(&mut harness, TARGET).await;
    let witness = enable_promises(&mut harness, WITNESS).await;
    harness.until_all_connected().await;
    let (name, _) = agent.split_once('=').expect("a name");
    until_peer_known(&harness, name, witness.split_once('=').expect("an address").1).await;
    harness.kill(&format!("agent-{name}"));
    harness.ctl(&["failover", "--to", TARGET, "--service", "shop", "--yes"]).await.expect(0);
    for node in 1..=3 {
        harness.kill(&format!("coordinator-{node}"));
    }
    harness.restart(&format!("agent-{name}"));

    let [plan, sign, run] = order_commands(&agent, "shop.order");
    let deadline = Instant::now() + LONG_TIMEOUT;
    while harness.run_line_as("operator", &plan).await.code != 0 {
        assert!(Instant::now() < deadline, "the agent never answered: {}", harness.log(&format!("agent-{name}")));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    for person in ["ann", "bob"] {
        harness.run_line_as(person, &sign).await.expect(0);
    }
    // At first it is refused since the agent has just started.
    let output = loop {
        let output = harness.run_line_as("operator", &run).await;
        if output.code != REFUSED || Instant::now() > deadline {
            break output;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    assert!(output.code != 0 && format!("{output:?}").contains("knows us-west-2 as the active region"), "{output:?}");
}
