//! The service of examples/aurora.yaml, on Aurora, ElastiCache, Auto Scaling and Lambda: there and back, then with its region lost.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use aws_sdk_route53::types::RrType;
use mesh_core::model::ids::{RunId, StepId};
use mesh_core::state::run::{ExecutionState, RequiredAction, Run, RunState};
use mesh_suite::Harness;
use mesh_suite::external_client::{ExternalClient, ZONE, set};
use mesh_suite::harness::describe;
use mesh_suite::policies::limit_to_manifest;
use serde_json::Value;

const EXAMPLE: &str = include_str!("../../../../examples/aurora.yaml");
const KINDS: &str = include_str!("../../../double/worlds/kinds.json");
const STORE: &str = "store";
const NAME: &str = "store.shop.example.com";
const BALANCERS: [&str; 2] =
    ["shop-prod-alb.us-east-1.elb.amazonaws.com", "shop-prod-dr-alb.us-west-2.elb.amazonaws.com"];
const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";
const AGENTS: [&str; 2] = ["agent-use1-a", "agent-use1-b"];
const TIMEOUT: Duration = Duration::from_secs(120);

/// The demo's world, and what the example names.
fn world() -> String {
    let read = |text: &str| -> Value { serde_json::from_str(text).expect("a world is JSON") };
    let (mut world, kinds) = (read(mesh_demo::shop::WORLD), read(KINDS));
    let kinds = kinds.as_object().expect("an object").clone();
    world.as_object_mut().expect("an object").extend(kinds);
    world.to_string()
}

/// The example with a name in the double's zone, and with the demo's load balancers. They do not serve the shop, so nobody asks them.
fn manifest() -> String {
    let text = EXAMPLE.replace("Z0123456789SHOPEXAMPLE", ZONE).replace("www.shop.example.com", NAME);
    let text = text.replace("service: shop", "service: store");
    let text = text.replace("shop-1.us-east-1.elb.amazonaws.com", BALANCERS[0]);
    let text = text.replace("shop-2.us-west-2.elb.amazonaws.com", BALANCERS[1]);
    let (head, rest) = text.split_once("\nchecks:\n").expect("it has checks");
    let (_, rest) = rest.split_once("\nresources:\n").expect("it has resources");
    format!("{head}\nresources:\n{rest}")
}

async fn begin(harness: &Harness, region: &str) -> RunId {
    let output = harness.ctl(&["--json", "failover", STORE, "--to", region, "--yes", "--no-wait"]).await.expect(0);
    RunId::new(output.json()["runs"][0].as_str().expect("a run was started")).expect("a name")
}

async fn move_to(harness: &Harness, region: &str) {
    let run = begin(harness, region).await;
    let run = harness.until_settled(&run).await;
    assert_eq!(run.state, RunState::Done, "{}", describe(&run));
}

/// What the outside shows, whatever the mesh believes: which regions' databases accept writes, which cache does, and
/// where functions get events.
async fn assert_served_from(harness: &Harness, region: &str) {
    let state = harness.get("state").await;
    let regions = |list: &str, flag: &str| -> Vec<String> {
        let all = state[list].as_array().expect("a list").iter().filter(|item| item[flag] == true);
        all.map(|item| item["region"].as_str().expect("a region").to_owned()).collect()
    };
    assert_eq!(regions("aurora", "open"), [region], "OneWriter: {state}");
    assert_eq!(regions("event_sources", "works"), [region], "{state}");
    assert_eq!(state["caches"][0]["primary"], region, "{state}");
    let groups = state["auto_scaling"].as_array().expect("groups");
    let group = groups.iter().find(|item| item["region"] == region).expect("a group");
    assert!(group["healthy"].as_u64() >= Some(6), "{group}");
}

/// Operation and region of every change that AWS accepted, in their order.
async fn changes(harness: &Harness) -> Vec<(String, String)> {
    let effects = harness.get("effects").await;
    let applied = effects.as_array().expect("effects").iter().filter(|item| item["outcome"] == "applied");
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let names = ["SwitchoverGlobalCluster", "FailoverGlobalCluster", "UpdateEventSourceMapping"];
    let all = applied.map(|item| (text(&item["operation"]), text(&item["region"])));
    all.filter(|(operation, _)| names.contains(&operation.as_str())).collect()
}

fn change(operation: &str, region: &str) -> (String, String) {
    (operation.to_owned(), region.to_owned())
}

fn is_promoted(run: &Run) -> bool {
    let done = |id: &StepId| run.steps.get(id).is_some_and(|work| work.forward.state == ExecutionState::Done);
    run.plan.steps.iter().any(|step| step.action.is_promotion() && done(&step.id))
}

/// Two people accept that the lost region is not verified as fenced, until the other region's database is promoted.
async fn approve_loss(harness: &Harness, run: &RunId) {
    let is_stopped = |run: &Run| {
        is_promoted(run) || matches!(run.state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. })
    };
    let until = Instant::now() + TIMEOUT;
    while !is_promoted(&harness.until(run, "a promotion or a wait for people", is_stopped).await) {
        assert!(Instant::now() < until, "two people's approval did not move the service");
        for person in ["ann", "bob"] {
            let key = harness.deployment.layout.key(person).display().to_string();
            let _ = harness.ctl_as(person, &["run", "approve", run.as_str(), "--key", &key, "--yes"]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_moves_there_and_back_without_loss_and_with_loss_only_when_two_people_accept_it() {
    let mut harness = Harness::start_in(&world()).await;
    ExternalClient::new(&harness).await.upsert(set(NAME, RrType::Cname).values(30, &[BALANCERS[0]]).build()).await;
    harness.register_service(STORE, &manifest()).await;
    harness.ctl(&["traffic", "init", "--service", STORE, "--yes"]).await.expect(0);
    limit_to_manifest(&harness, &harness.path("store.yaml").display().to_string()).await;

    move_to(&harness, WEST).await;
    assert_served_from(&harness, WEST).await;
    move_to(&harness, EAST).await;
    assert_served_from(&harness, EAST).await;
    let there_and_back = changes(&harness).await;
    let switched: Vec<_> =
        there_and_back.iter().filter(|(operation, _)| operation.ends_with("GlobalCluster")).collect();
    let (east, west) = (change("SwitchoverGlobalCluster", EAST), change("SwitchoverGlobalCluster", WEST));
    assert_eq!(switched, [&east, &west], "each from the region that wrote, and none with loss");
    let events: Vec<&str> = there_and_back
        .iter()
        .filter(|(operation, _)| operation == "UpdateEventSourceMapping")
        .map(|(_, region)| region.as_str())
        .collect();
    assert_eq!(events, [EAST, WEST, WEST, EAST], "the old region's are disabled first");

    harness.region(EAST, "down").await;
    AGENTS.iter().for_each(|agent| harness.kill(agent));
    let run = begin(&harness, WEST).await;
    approve_loss(&harness, &run).await;
    assert!(changes(&harness).await.contains(&change("FailoverGlobalCluster", WEST)));

    harness.region(EAST, "up").await;
    AGENTS.iter().for_each(|agent| harness.restart(agent));
    let closing = RunId::new(format!("{run}-fence")).expect("a run's name");
    let closed = harness.until(&closing, "the end of the fence", |run| run.state.is_terminal()).await;
    assert_eq!(closed.state, RunState::Done, "{}", describe(&closed));
    let moved = harness.until_settled(&run).await;
    assert_eq!(moved.state, RunState::Done, "{}", describe(&moved));
    assert_served_from(&harness, WEST).await;
    harness.ctl(&["run", "resolve"]).await.expect(0).assert_contains("rds:unplanned-global-failover-shop-east-");

    let effects = harness.get("effects").await;
    let denied = |item: &&Value| item["error"].as_str().is_some_and(|error| error.contains("Denied"));
    let ours = |item: &&Value| {
        let of = |key: &str| item[key].as_str().unwrap_or_default();
        ["elasticache", "autoscaling", "elasticloadbalancing", "lambda"].contains(&of("service"))
            || of("operation").contains("Cluster") && of("service") == "rds"
    };
    let denied: Vec<&Value> = effects.as_array().expect("effects").iter().filter(denied).filter(ours).collect();
    assert!(denied.is_empty(), "what `meshctl generate iam` prints is enough: {denied:?}");
}
