//! A service with two standbys: the one that it moves to is lost on the way.

#![allow(clippy::expect_used, clippy::indexing_slicing, reason = "a helper that finds something else fails its test")]

use std::time::Instant;

use aws_sdk_route53::types::RrType;
use mesh_core::model::ids::{RegionId, RunId};
use mesh_core::state::run::RunState;
use mesh_suite::external_client::{ZONE, set};
use mesh_suite::harness::LONG_TIMEOUT;
use mesh_suite::{ExternalClient, Harness};
use serde_json::{Value, json};

const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";
const EU: &str = "eu-central-1";
const INSTANCES: [(&str, &str); 3] =
    [(EAST, "shop-prod-postgres"), (WEST, "shop-prod-postgres-replica"), (EU, "shop-prod-postgres-eu")];
/// The name under which applications reach the database.
const NAME: &str = "db.shop.example.com";

/// The demo's, with a second replica.
fn world() -> String {
    let mut world: Value = serde_json::from_str(mesh_demo::shop::WORLD).expect("the shipped world is well formed");
    let mut add = |list: &str, entry: Value| world[list].as_array_mut().expect("a list").push(entry);
    for (id, open) in [("sg-open-eu-central-1", true), ("sg-closed-eu-central-1", false)] {
        add("security_groups", json!({ "id": id, "region": EU, "open": open }));
    }
    let replica = json!({
        "region": EU, "id": "shop-prod-postgres-eu", "engine": "postgres", "security_groups": ["sg-open-eu-central-1"],
        "replica_of": "us-east-1/shop-prod-postgres",
    });
    add("rds", replica);
    world.to_string()
}

fn host(region: &str) -> String {
    format!("database.{region}.rds.amazonaws.com")
}

fn manifest(harness: &Harness) -> String {
    let lines = |line: &dyn Fn(&str, &str) -> String| INSTANCES.map(|(region, id)| line(region, id)).concat();
    let addresses = lines(&|region, _| {
        let address = harness.deployment.world.database(&harness.deployment.ready, region).expect("a running database");
        format!("        {region}: {address}\n")
    });
    let instances = lines(&|region, id| {
        format!(
            "        {region}: {{ instance: {id}, security-groups: [sg-open-{region}], fence-security-group: sg-closed-{region} }}\n"
        )
    });
    let hosts = lines(&|region, _| format!("      {region}: {}\n", host(region)));
    format!(
        "apiVersion: mesh/v1\nservice: wiki\nwriter: single\n\
         regions: {{ {EAST}: primary, {WEST}: standby, {EU}: standby }}\n\
         standbys: {{ {WEST}: {{ rank: 1 }}, {EU}: {{ rank: 2 }} }}\nobjectives: {{ rto: 15m, rpo: 5m }}\n\
         checks:\n  - name: port\n    tcp:\n      addresses:\n{addresses}    interval: 1s\n    timeout: 500ms\n\
         resources:\n  - name: database\n    rds:\n      instances:\n{instances}\
         traffic:\n  - name: writer\n    zone-id: {ZONE}\n    record: {NAME}\n    writer:\n{hosts}\
         policy: {{ loss: accept }}\n"
    )
}

/// `failover` without a region, as soon as the mesh has seen that a standby is ready.
async fn begin(harness: &Harness) -> RunId {
    let deadline = Instant::now() + LONG_TIMEOUT;
    while harness.ctl(&["failover", "wiki", "--show-plan"]).await.code != 0 {
        assert!(Instant::now() < deadline, "no standby was ready");
    }
    let output = harness.ctl(&["--json", "failover", "wiki", "--yes", "--no-wait"]).await.expect(0);
    output.json()["runs"][0].as_str().and_then(|run| run.parse().ok()).expect("a run was started")
}

#[tokio::test]
async fn if_the_target_is_lost_on_the_way_the_next_standby_takes_over_with_one_writer() {
    let mut harness = Harness::start_empty_in(&world()).await;
    ExternalClient::new(&harness).await.upsert(set(NAME, RrType::Cname).values(5, &[&host(EAST)]).build()).await;
    harness.register_service("wiki", &manifest(&harness)).await;
    harness.ctl(&["traffic", "init", "wiki", "--yes"]).await.expect(0);

    let fence = harness.fault("rds", EAST, "ModifyDBInstance", "hold-before").await;
    let run = begin(&harness).await;
    harness.until_fired(&fence).await;
    let (west, eu) = (RegionId::new(WEST).expect("a region"), RegionId::new(EU).expect("a region"));
    harness.until(&run, "a way to the first standby", |run| run.plan.to == west).await;
    harness.kill("agent-usw2-a");
    harness.kill("agent-usw2-b");
    harness.region(WEST, "down").await;
    harness.release(&fence).await;

    let result = harness.until_settled(&run).await;
    assert_eq!((&result.state, &result.plan.to), (&RunState::Done, &eu), "{result:?}");
    assert!(result.former_targets.contains_key(&west), "{:?}", result.former_targets);
    assert!(harness.accepts_writes(EU).await && !harness.accepts_writes(EAST).await, "one writer");
    assert_eq!(harness.records(NAME).await.first().map(|set| set["values"][0].clone()), Some(json!(host(EU))));
    harness.region(WEST, "up").await;
    assert!(!harness.accepts_writes(WEST).await, "the lost target was never promoted");
    harness.ctl(&["run", "show", run.as_str()]).await.expect(0).assert_contains("former target   us-west-2");
}
