//! All coordinators and a region are lost at once: two people have an agent move the service, and the mesh accepts it afterwards.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use mesh_demo::verdict::writers_max;
use mesh_demo::{ports, region_loss};
use mesh_suite::Rig;
use mesh_suite::ctl::Said;
use mesh_suite::rig::LONG;
use mesh_suite::writing::{LEASED, WRITES, until_written};
use rustix::process::Signal;
use serde_json::Value;

const LOST: &str = "us-east-1";
const TARGET: &str = "us-west-2";
const WITNESS: &str = "eu-central-1";
const POLL: Duration = Duration::from_millis(500);
/// `meshctl` refuses with it what a rule or the present state forbids.
const REFUSED: i32 = 3;

fn agents(rig: &Rig, region: &str) -> Vec<String> {
    rig.stand.world.callers(region).map(|key| key.name.clone()).collect()
}

/// Where the first agent of the region gives promises from now on.
async fn gives_promises(rig: &mut Rig, region: &str) -> String {
    let name = agents(rig, region).first().expect("an agent").clone();
    let address = ports::free(1).expect("a port")[0];
    let path = rig.path(&format!("agent-{name}")).join("agent.toml");
    let config = std::fs::read_to_string(&path).expect("its configuration");
    let table = format!("[lease]\npromise_listen = \"{address}\"\n");
    let with = config.replace("[lease]\n", &table);
    assert_ne!(with, config, "{config}");
    std::fs::write(&path, with).expect("written");
    rig.kill(&format!("agent-{name}"));
    rig.restart(&format!("agent-{name}"));
    format!("{name}={address}")
}

/// What agents know when the coordinators are gone: whose signatures count, and where other agents are.
async fn until_told_of(rig: &Rig, agent: &str, other: &str) {
    let path = rig.path(&format!("agent-{agent}")).join("data/watchlist");
    let deadline = Instant::now() + LONG;
    let tells = |bytes: &[u8], text: &str| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    while !std::fs::read(&path).is_ok_and(|bytes| tells(&bytes, other) && tells(&bytes, "maip")) {
        assert!(Instant::now() < deadline, "{agent} was never told of {other}: {}", rig.log(&format!("agent-{agent}")));
        tokio::time::sleep(POLL).await;
    }
}

async fn ctl(rig: &Rig, person: &str, args: Vec<String>) -> Said {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    rig.ctl_as(person, &args).await
}

fn plan(agent: &str, file: &str) -> Vec<String> {
    ["emergency", "plan", "maip", "--to", TARGET, "--agent", agent, "--file", file].map(str::to_owned).to_vec()
}

fn sign(file: &str) -> Vec<String> {
    ["emergency", "sign", file, "--yes"].map(str::to_owned).to_vec()
}

fn run(agent: &str, file: &str) -> Vec<String> {
    ["--json", "emergency", "run", file, "--agent", agent, "--yes"].map(str::to_owned).to_vec()
}

/// Gives the signed order until nobody has heard a leader for long enough, and waits for its end.
async fn carried_out(rig: &Rig, agent: &str, file: &str) -> Value {
    let deadline = Instant::now() + LONG;
    loop {
        let said = ctl(rig, "operator", run(agent, file)).await;
        if said.code != REFUSED || Instant::now() > deadline {
            return said.expect(0).json();
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The old region's database is still open, so that takes two people.
async fn name_target(rig: &Rig) {
    let alone = ["service", "enable", "maip", "--writer", TARGET, "--force", "--yes"].map(str::to_owned).to_vec();
    ctl(rig, "operator", alone.clone()).await.expect(REFUSED);
    let approvals = rig.approvals(&format!("name-writer maip {TARGET}")).await;
    ctl(rig, "operator", [alone, approvals].concat()).await.expect(0);
}

/// Until people are asked which region writes, for this reason.
async fn until_asked(rig: &Rig, reason: &str) {
    let asks = |item: &Value| item["kind"] == "unconfirmed" && item.to_string().contains(reason);
    let deadline = Instant::now() + LONG;
    loop {
        let status = rig.ctl(&["--json", "status"]).await.expect(0).json();
        if status["attention"].as_array().is_some_and(|items| items.iter().any(asks)) {
            return;
        }
        assert!(Instant::now() < deadline, "nobody is asked where the service is: {status}");
        tokio::time::sleep(POLL).await;
    }
}

#[tokio::test]
async fn without_coordinators_two_people_move_a_service_and_the_mesh_asks_where_it_is_when_it_returns() {
    let mut rig = Rig::raise().await;
    rig.post("settings", &serde_json::json!({ "route53_control_plane_region": TARGET })).await;
    let agent = gives_promises(&mut rig, TARGET).await;
    let witness = gives_promises(&mut rig, WITNESS).await;
    rig.until_whole().await;
    let (name, _) = agent.split_once('=').expect("a name");
    until_told_of(&rig, name, witness.split_once('=').expect("an address").1).await;

    // While a leader answers, nothing of this is possible.
    let file = rig.path("early.order").display().to_string();
    ctl(&rig, "operator", plan(&agent, &file)).await.expect(0);
    for person in ["ann", "bob"] {
        ctl(&rig, person, sign(&file)).await.expect(0);
    }
    let early = ctl(&rig, "operator", run(&agent, &file)).await.expect(REFUSED);
    assert!(format!("{early:?}").contains("meshctl failover"), "{early:?}");

    for node in 1..=3 {
        rig.kill(&format!("coordinator-{node}"));
    }
    for agent in agents(&rig, LOST) {
        rig.kill(&format!("agent-{agent}"));
    }
    rig.region(LOST, "down").await;
    // It knows on its own what it needs.
    rig.kill(&format!("agent-{name}"));
    rig.restart(&format!("agent-{name}"));

    let file = rig.path("maip.order").display().to_string();
    let deadline = Instant::now() + LONG;
    while ctl(&rig, "operator", plan(&agent, &file)).await.code != 0 {
        assert!(Instant::now() < deadline, "the agent never answered: {}", rig.log(&format!("agent-{name}")));
        tokio::time::sleep(POLL).await;
    }
    ctl(&rig, "ann", sign(&file)).await.expect(0);
    let alone = ctl(&rig, "operator", run(&agent, &file)).await.expect(REFUSED);
    assert!(format!("{alone:?}").contains("signatures of 2 people"), "{alone:?}");
    ctl(&rig, "bob", sign(&file)).await.expect(0);

    let moved = carried_out(&rig, &agent, &file).await;
    assert_eq!(moved["run"]["state"], "done", "{moved}");
    assert_eq!(moved["run"]["to"], TARGET, "{moved}");
    let generation = moved["run"]["generation"].as_u64().expect("a number");

    // The coordinators return with their old state, and with them the lost region.
    rig.region(LOST, "up").await;
    for node in 1..=3 {
        rig.restart(&format!("coordinator-{node}"));
    }
    for agent in agents(&rig, LOST) {
        rig.restart(&format!("agent-{agent}"));
    }
    rig.until_whole().await;
    until_asked(&rig, "has seen generation").await;
    let refused = rig.ctl(&["failover", "--to", TARGET, "--service", "maip", "--yes"]).await;
    assert_ne!(refused.code, 0, "the mesh moves nothing that it does not know: {refused:?}");
    name_target(&rig).await;
    let service =
        rig.mesh().find_service(&"maip".parse().expect("a name")).await.expect("an answer").expect("it is there");
    assert_eq!(service.active.as_str(), TARGET);
    assert!(service.generation.0 > generation, "what comes next is newer than what the agents did");
}

#[tokio::test]
async fn where_leases_decide_the_region_that_took_over_writes_alone_also_when_everything_returns() {
    let mut rig = Rig::raise_by_itself(LEASED).await;
    let lost = region_loss::LOST;
    let writers = rig.writers(lost).await;
    let agent = gives_promises(&mut rig, TARGET).await;
    rig.until_whole().await;
    until_told_of(&rig, agent.split_once('=').expect("a name").0, "bob").await;
    for node in 1..=3 {
        rig.kill(&format!("coordinator-{node}"));
    }
    let gone = agents(&rig, lost);
    for agent in &gone {
        rig.kill(&format!("agent-{agent}"));
    }
    rig.region(lost, "down").await;
    let file = rig.path("maip.order").display().to_string();
    ctl(&rig, "operator", plan(&agent, &file)).await.expect(0);
    for person in ["ann", "bob"] {
        ctl(&rig, person, sign(&file)).await.expect(0);
    }
    let moved = carried_out(&rig, &agent, &file).await;
    assert_eq!(moved["run"]["state"], "done", "{moved}");
    until_written(&writers, TARGET, WRITES).await;

    // The coordinators and the old region return, and reach no agent that knows of the order.
    let signal =
        |rig: &Rig, signal| agents(rig, TARGET).iter().for_each(|it| rig.signal(&format!("agent-{it}"), signal));
    signal(&rig, Signal::STOP);
    let before = writers.accepted_in(lost);
    for node in 1..=3 {
        rig.restart(&format!("coordinator-{node}"));
    }
    rig.region(lost, "up").await;
    for agent in &gone {
        rig.restart(&format!("agent-{agent}"));
    }
    until_asked(&rig, "have not reported").await;
    rig.ctl(&["service", "enable", "maip", "--writer", lost, "--force", "--yes"]).await.expect(REFUSED);
    assert_eq!(writers.accepted_in(lost), before, "the old region got no lease");
    signal(&rig, Signal::CONT);
    until_asked(&rig, "has seen generation").await;
    rig.until_whole().await;
    until_written(&writers, TARGET, WRITES).await;
    name_target(&rig).await;
    until_written(&writers, TARGET, WRITES).await;
    let accepted = writers.stop().await;
    assert_eq!(writers_max(&accepted, lost, TARGET), Some(1), "OneWriter");
}

#[tokio::test]
async fn an_order_through_an_agent_that_missed_a_failover_is_refused_by_the_others() {
    let mut rig = Rig::raise().await;
    let agent = gives_promises(&mut rig, TARGET).await;
    let witness = gives_promises(&mut rig, WITNESS).await;
    rig.until_whole().await;
    let (name, _) = agent.split_once('=').expect("a name");
    until_told_of(&rig, name, witness.split_once('=').expect("an address").1).await;
    rig.kill(&format!("agent-{name}"));
    rig.ctl(&["failover", "--to", TARGET, "--service", "maip", "--yes"]).await.expect(0);
    for node in 1..=3 {
        rig.kill(&format!("coordinator-{node}"));
    }
    rig.restart(&format!("agent-{name}"));

    let (file, deadline) = (rig.path("maip.order").display().to_string(), Instant::now() + LONG);
    while ctl(&rig, "operator", plan(&agent, &file)).await.code != 0 {
        assert!(Instant::now() < deadline, "the agent never answered: {}", rig.log(&format!("agent-{name}")));
        tokio::time::sleep(POLL).await;
    }
    for person in ["ann", "bob"] {
        ctl(&rig, person, sign(&file)).await.expect(0);
    }
    // At first it is refused since the agent has just started.
    let said = loop {
        let said = ctl(&rig, "operator", run(&agent, &file)).await;
        if said.code != REFUSED || Instant::now() > deadline {
            break said;
        }
        tokio::time::sleep(POLL).await;
    };
    assert!(said.code != 0 && format!("{said:?}").contains("knows us-west-2 as the active region"), "{said:?}");
}
