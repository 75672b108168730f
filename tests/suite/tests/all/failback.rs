//! Failback: after a failover the old region becomes a standby again, and the service switches back without loss.

#![allow(clippy::indexing_slicing, clippy::panic, reason = "a failing test")]

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::state::run::{BY_MESH, RunState};
use mesh_suite::Harness;
use mesh_suite::harness::{LONG_TIMEOUT, describe};
use mesh_suite::policies::{limit, statements};
use serde_json::{Value, json};

const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";
const EU: &str = "eu-central-1";
const PRIMARY: &str = "shop-prod-postgres";
const REPLICA: &str = "shop-prod-postgres-replica";

/// What the double shows of an instance.
async fn instance(harness: &Harness, region: &str, id: &str) -> Value {
    let state = harness.get("state").await;
    let all = state["instances"].as_array().cloned().unwrap_or_default();
    all.into_iter().find(|item| item["region"] == region && item["id"] == id).unwrap_or(Value::Null)
}

async fn fail_over(harness: &Harness) {
    let run = harness.begin_failover().await;
    let run = harness.until_settled(&run).await;
    assert_eq!(run.state, RunState::Done, "{}", describe(&run));
}

/// The command waits for its run, and that is done.
async fn run_to_completion(harness: &Harness, args: &[&str]) {
    let output = harness.ctl(&[&["--json"], args].concat()).await.expect(0).json();
    assert_eq!(output["runs"][0]["state"], "done", "{output}");
}

async fn assert_one_writer(harness: &Harness, writes: &str, reads: &str) {
    assert!(harness.accepts_writes(writes).await, "{writes} takes no writes");
    assert!(!harness.accepts_writes(reads).await, "{reads} accepts writes, too");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_was_left_replicates_again_and_the_service_switches_back_without_loss() {
    let harness = Harness::start().await;
    limit(&harness, &["agent-observe.json", "agent-act.json"]).await;
    fail_over(&harness).await;
    harness.ctl(&["status"]).await.expect(0).assert_contains("`meshctl failback shop` moves it back");
    let left = instance(&harness, EAST, PRIMARY).await["writes"].clone();

    let path = harness.path("failback.plan");
    let file = path.display().to_string();
    let save_failback = ["failback", "shop", "--save-plan", &file];
    harness.ctl(&save_failback).await.expect(3);
    assert!(!path.exists(), "no plan is saved before the primary region is a standby");

    run_to_completion(&harness, &["service", "reprotect", "shop", "--yes"]).await;
    let replica = instance(&harness, EAST, PRIMARY).await;
    assert_eq!(replica["source"], format!("{WEST}/{REPLICA}"), "{replica}");
    let state = harness.get("state").await;
    let kept: Vec<&Value> = state["instances"]
        .as_array()
        .expect("instances")
        .iter()
        .filter(|item| item["id"].as_str().is_some_and(|id| id.starts_with(&format!("{PRIMARY}-retained-g"))))
        .collect();
    assert_eq!(kept.len(), 1, "the old instance is kept: {state}");
    assert_eq!((&kept[0]["writes"], &kept[0]["security_groups"][0]["id"]), (&left, &json!("sg-closed-us-east-1")));
    assert_one_writer(&harness, WEST, EAST).await;
    let applied = harness.applied_mutations().await;
    let count = |operation: &str| applied.get(&(operation.to_owned(), EAST.to_owned())).copied();
    assert_eq!((count("CreateDBInstanceReadReplica"), count("CreateDBSnapshot")), (Some(1), Some(1)), "{applied:?}");
    assert_eq!(count("DeleteDBInstance"), None);

    // Once more finds everything as it should be, and changes nothing.
    run_to_completion(&harness, &["service", "reprotect", "shop", "--yes"]).await;
    assert_eq!(harness.applied_mutations().await, applied);

    harness.ctl(&save_failback).await.expect(0);
    assert_one_writer(&harness, WEST, EAST).await;
    run_to_completion(&harness, &["switchover", "shop", "--to", EAST, "--plan", &file, "--yes"]).await;
    assert_one_writer(&harness, EAST, WEST).await;
    let primary = instance(&harness, EAST, PRIMARY).await;
    assert_eq!(primary["lost_writes"]["count"], json!(0), "{primary}");
    harness.ctl(&["failback", "shop"]).await.expect(0).assert_contains("is already active in its primary region");

    let called: BTreeSet<String> =
        harness.applied_mutations().await.into_keys().map(|(operation, _)| operation).collect();
    let standby = statements("agent-act.json", EAST).into_iter().find(|item| item["Sid"] == "CreateReplica");
    assert!(standby.is_some() && called.contains("CreateDBInstanceReadReplica"), "{called:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dry_runs_of_switchover_and_failback_start_no_run() {
    let rig = Harness::start().await;
    rig.ctl(&["switchover", "shop", "--to", WEST, "--dry-run"])
        .await
        .expect(0)
        .assert_contains("would block this switchover");
    let file = rig.path("switchover.plan").display().to_string();
    rig.ctl(&["switchover", "shop", "--to", WEST, "--save-plan", &file]).await.expect(0);
    let refused = rig.ctl(&["failover", "shop", "--to", WEST, "--plan", &file, "--yes"]).await.expect(2);
    assert!(refused.stderr.contains("contains the plan of a switchover"), "{}", refused.stderr);
    assert_one_writer(&rig, EAST, WEST).await;
    fail_over(&rig).await;
    let result = rig.ctl(&["--json", "failback", "shop", "--dry-run"]).await.expect(0).json();
    let unchecked = result["services"][0]["not_checked"].as_array().expect("a list");
    assert!(unchecked.contains(&json!("switchover")), "{result}");
    let runs = rig.mesh().runs(None, 10).await.expect("the history");
    assert!(!runs.iter().any(|run| matches!(run.kind.as_str(), "switchover" | "reprotect" | "procedure failback")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failback_returns_a_service_to_its_primary_with_one_command() {
    let harness = Harness::start().await;
    fail_over(&harness).await;
    run_to_completion(&harness, &["failback", "shop", "--yes"]).await;
    assert_one_writer(&harness, EAST, WEST).await;
    let output = harness.ctl(&["status"]).await.expect(0);
    assert!(!output.stdout.contains("its primary region"), "{}", output.stdout);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failback_ends_after_meshctl_is_killed() {
    let harness = Harness::start().await;
    fail_over(&harness).await;
    // A read: after a repeated change, the promotion would wait ten minutes for a late call.
    let hangs =
        json!({ "service": "rds", "region": EAST, "operation": "DescribeDBSnapshots", "kind": "throttle", "count": 0 });
    let fault = harness.post("faults", &hangs).await["id"].to_string();
    // Dropping the future kills the process.
    tokio::select! {
        output = harness.ctl(&["failback", "shop", "--yes"]) => panic!("it ended without a standby: {}", output.stderr),
        () = harness.until_fired(&fault) => {}
    }
    harness.release(&fault).await;

    let runs = harness.mesh().runs(None, 10).await.expect("the history");
    let failback = runs.iter().find(|line| line.kind == "procedure failback").expect("the failback");
    let run = harness.until_settled(&RunId::new(&*failback.run).expect("a run's name")).await;
    assert_eq!(run.state, RunState::Done, "{}", describe(&run));
    assert_one_writer(&harness, EAST, WEST).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switchover_that_cannot_take_over_unfences_the_old_region_again() {
    let harness = Harness::start().await;
    let promote = json!({ "service": "rds", "region": WEST, "operation": "PromoteReadReplica", "kind": "error",
                          "code": "InvalidParameterValue", "status": 400, "count": 0 });
    harness.post("faults", &promote).await;
    let output =
        harness.ctl(&["--json", "switchover", "shop", "--to", WEST, "--yes", "--no-wait"]).await.expect(0).json();
    let run = RunId::new(output["runs"][0].as_str().expect("a run")).expect("a run's name");
    let run = harness.until(&run, "its end", |run| run.state.is_terminal()).await;
    assert_eq!(run.state, RunState::Compensated, "{}", describe(&run));
    assert_one_writer(&harness, EAST, WEST).await;
}

/// Nobody has to end it first, nor to wait until it is undone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planned_move_that_hangs_is_turned_into_a_forced_one() {
    let harness = Harness::start().await;
    let hangs =
        json!({ "service": "rds", "region": EAST, "operation": "RebootDBInstance", "kind": "throttle", "count": 0 });
    let fault = harness.post("faults", &hangs).await["id"].to_string();
    let output =
        harness.ctl(&["--json", "switchover", "shop", "--to", WEST, "--yes", "--no-wait"]).await.expect(0).json();
    let planned = RunId::new(output["runs"][0].as_str().expect("a run")).expect("a run's name");
    harness.until_fired(&fault).await;
    let output = harness.ctl(&["failover", "shop", "--to", WEST, "--yes", "--no-wait"]).await.expect(0);
    let words = output.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
    let ends = format!("run {planned} moves the service to {WEST} now: this ends it");
    assert!(words.contains(&ends), "the plan names the run that it ends: {}", output.stderr);
    harness.release(&fault).await;
    let run = harness.until_settled(&current_run(&harness).await).await;
    assert_eq!(run.state, RunState::Done, "{}", describe(&run));
    assert_one_writer(&harness, WEST, EAST).await;
    let planned = harness.mesh().run(&planned).await.expect("the planned move");
    assert!(matches!(planned.state, RunState::Refused { .. }), "{}", describe(&planned));
}

/// The run that the service has now.
async fn current_run(harness: &Harness) -> RunId {
    for _ in 0..600 {
        let service = harness.ctl(&["--json", "status", "shop"]).await.expect(0).json();
        if let Some(run) = service["current_run"].as_str() {
            return RunId::new(run).expect("a run's name");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("no run has begun");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_switchover_starts_at_its_time_and_a_cancelled_one_never() {
    let harness = Harness::start().await;
    let now = harness.ctl(&["--json", "status"]).await.expect(0).json()["now"].as_u64().expect("the mesh's time");
    let clock = |at: u64| format!("{:02}:{:02}:{:02}", at / 3_600_000 % 24, at / 60_000 % 60, at / 1000 % 60);
    let (soon, later) = (clock(now + 20_000), clock(now + 3_600_000));
    let to_west = ["switchover", "shop", "--to", WEST, "--yes", "--at"];

    harness
        .ctl(&[&to_west[..], &[later.as_str()]].concat())
        .await
        .expect(0)
        .assert_contains("shop switches over to us-west-2 at");
    harness.ctl(&["status"]).await.expect(0).assert_contains("switches over to us-west-2 at");
    harness.ctl(&["run", "pause", "shop"]).await.expect(0).assert_contains("is paused");
    harness.ctl(&["run", "resume", "shop"]).await.expect(0);
    harness.ctl(&[&to_west[..], &["never"]].concat()).await.expect(0).assert_contains("cancelled");
    let gone = harness.ctl(&["--json", "status", "shop"]).await.expect(0).json();
    assert_eq!(gone["scheduled"], Value::Null, "{gone}");

    harness.ctl(&[&to_west[..], &[soon.as_str()]].concat()).await.expect(0);
    let run = harness.until_settled(&current_run(&harness).await).await;
    assert_eq!(run.state, RunState::Done, "{}", describe(&run));
    assert_eq!(run.plan.to.as_str(), WEST);
    assert_one_writer(&harness, WEST, EAST).await;

    // A scheduled failback makes the standby now, and leaves the switchover for its time.
    let failback_at = format!("shop switches over to {EAST} at");
    harness.ctl(&["failback", "shop", "--yes", "--at", &later]).await.expect(0).assert_contains(&failback_at);
    assert_eq!(instance(&harness, EAST, PRIMARY).await["source"], format!("{WEST}/{REPLICA}"));
    assert_one_writer(&harness, WEST, EAST).await;
    harness.ctl(&["status"]).await.expect(0).assert_contains("switches over to us-east-1 at");
    harness.ctl(&["failback", "shop", "--at", "never"]).await.expect(0).assert_contains("cancelled");

    let now = harness.ctl(&["--json", "status"]).await.expect(0).json()["now"].as_u64().expect("the mesh's time");
    harness
        .ctl(&["failback", "shop", "--yes", "--at", &clock(now + 15_000)])
        .await
        .expect(0)
        .assert_contains(&failback_at);
    let run = harness.until_settled(&current_run(&harness).await).await;
    assert_eq!(run.state, RunState::Done, "{}", describe(&run));
    assert_one_writer(&harness, EAST, WEST).await;
}

/// The demo's world with a network for databases in a third region. The double knows a subnet group by an instance in it.
fn world_with_a_third_network() -> String {
    let mut world: Value = serde_json::from_str(mesh_demo::shop::WORLD).expect("the shipped world is well formed");
    let mut add = |list: &str, entry: Value| world[list].as_array_mut().expect("a list").push(entry);
    for (id, open) in [("sg-open-eu-central-1", true), ("sg-closed-eu-central-1", false)] {
        add("security_groups", json!({ "id": id, "region": EU, "open": open }));
    }
    let unrelated = json!({
        "region": EU, "id": "billing", "engine": "postgres", "security_groups": ["sg-open-eu-central-1"],
        "shape": { "subnet_group": "databases" },
    });
    add("rds", unrelated);
    world.to_string()
}

/// Its instance in the third region does not exist yet.
fn manifest_of_three_regions() -> String {
    let instance = |(region, id, more): (&str, &str, &str)| {
        format!(
            "        {region}: {{ instance: {id}, security-groups: [sg-open-{region}], fence-security-group: sg-closed-{region}{more} }}\n"
        )
    };
    let instances = [(EAST, PRIMARY, ""), (WEST, REPLICA, ""), (EU, "wiki-eu", ", subnet-group: databases")];
    format!(
        "apiVersion: mesh/v1\nservice: wiki\nwriter: single\nregions: {{ {EAST}: primary, {WEST}: standby, {EU}: standby }}\n\
         objectives: {{ rto: 15m, rpo: 5m }}\nresources:\n  - name: database\n    rds:\n      instances:\n{}\
         policy: {{ reprotect: automatic }}\n",
        instances.map(instance).concat()
    )
}

/// The first `reprotect` of the service, started by a person or by the mesh.
async fn first_reprotect(harness: &Harness, service: &ServiceId) -> RunId {
    let (mesh, deadline) = (harness.mesh(), Instant::now() + LONG_TIMEOUT);
    loop {
        let runs = mesh.runs(Some(service), 10).await.unwrap_or_default();
        if let Some(line) = runs.iter().find(|line| line.kind == "reprotect") {
            return RunId::new(&*line.run).expect("a run's name");
        }
        assert!(Instant::now() < deadline, "no protect has begun: {}", harness.ctl(&["status"]).await.stdout);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_mesh_reprotects_the_region_that_was_left_and_a_person_names_a_third_one() {
    let mut harness = Harness::start_empty_in(&world_with_a_third_network()).await;
    harness.speed_up_readiness_checks().await;
    harness.register_service("wiki", &manifest_of_three_regions()).await;
    let moved = harness.ctl(&["failover", "wiki", "--to", WEST, "--yes"]).await.expect(0);
    moved.assert_contains("`meshctl service reprotect wiki` makes us-east-1 a standby again");

    let run = first_reprotect(&harness, &ServiceId::new("wiki").expect("a name")).await;
    let run = harness.until_settled(&run).await;
    assert_eq!(run.state, RunState::Done, "{}", describe(&run));
    assert_eq!((run.requested_by.as_str(), run.plan.to.as_str()), (BY_MESH, EAST));
    let writer = format!("{WEST}/{REPLICA}");
    assert_eq!(instance(&harness, EAST, PRIMARY).await["source"], writer);
    assert_eq!(instance(&harness, EU, "wiki-eu").await, Value::Null, "only a person adds a region");

    run_to_completion(&harness, &["service", "reprotect", "wiki", "--in", EU, "--yes"]).await;
    let replica = instance(&harness, EU, "wiki-eu").await;
    assert_eq!(replica["source"], writer, "{replica}");
    assert_eq!(replica["security_groups"][0]["id"], "sg-open-eu-central-1", "{replica}");
    assert_one_writer(&harness, WEST, EAST).await;
}
