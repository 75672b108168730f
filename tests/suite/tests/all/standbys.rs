//! A service with two standbys: the one that it moves to is lost on the way.

#![allow(clippy::expect_used, clippy::indexing_slicing, reason = "a helper that finds something else fails its test")]

use std::time::Instant;

use aws_sdk_route53::types::RrType;
use mesh_core::model::ids::{RegionId, RunId};
use mesh_core::state::run::RunState;
use mesh_suite::foreign::{ZONE, set};
use mesh_suite::rig::LONG;
use mesh_suite::{Foreign, Rig};
use serde_json::{Value, json};

const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";
const EU: &str = "eu-central-1";
const INSTANCES: [(&str, &str); 3] =
    [(EAST, "maip-prod-postgres"), (WEST, "maip-prod-postgres-replica"), (EU, "maip-prod-postgres-eu")];
/// The name under which applications reach the database.
const NAME: &str = "db.maip.example.com";

/// The demo's, with a second replica.
fn world() -> String {
    let mut world: Value = serde_json::from_str(mesh_demo::maip::WORLD).expect("the shipped world is well formed");
    let mut add = |list: &str, entry: Value| world[list].as_array_mut().expect("a list").push(entry);
    for (id, open) in [("sg-open-eu-central-1", true), ("sg-closed-eu-central-1", false)] {
        add("security_groups", json!({ "id": id, "region": EU, "open": open }));
    }
    let replica = json!({
        "region": EU, "id": "maip-prod-postgres-eu", "engine": "postgres", "security_groups": ["sg-open-eu-central-1"],
        "replica_of": "us-east-1/maip-prod-postgres",
    });
    add("rds", replica);
    world.to_string()
}

fn host(region: &str) -> String {
    format!("database.{region}.rds.amazonaws.com")
}

fn manifest(rig: &Rig) -> String {
    let lines = |line: &dyn Fn(&str, &str) -> String| INSTANCES.map(|(region, id)| line(region, id)).concat();
    let addresses = lines(&|region, _| {
        let address = rig.stand.world.database(&rig.stand.ready, region).expect("a running database");
        format!("        {region}: {address}\n")
    });
    let instances = lines(&|region, id| {
        format!(
            "        {region}: {{ instance: {id}, security-groups: [sg-open-{region}], closed-security-group: sg-closed-{region} }}\n"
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
async fn begin(rig: &Rig) -> RunId {
    let deadline = Instant::now() + LONG;
    while rig.ctl(&["failover", "wiki", "--show-plan"]).await.code != 0 {
        assert!(Instant::now() < deadline, "no standby was ready");
    }
    let said = rig.ctl(&["--json", "failover", "wiki", "--yes", "--no-wait"]).await.expect(0);
    said.json()["runs"][0].as_str().and_then(|run| run.parse().ok()).expect("a run was started")
}

#[tokio::test]
async fn if_the_target_is_lost_on_the_way_the_next_standby_takes_over_with_one_writer() {
    let mut rig = Rig::raise_empty_in(&world()).await;
    Foreign::new(&rig).await.upsert(set(NAME, RrType::Cname).values(5, &[&host(EAST)]).build()).await;
    rig.adopt("wiki", &manifest(&rig)).await;
    rig.ctl(&["traffic", "init", "wiki", "--yes"]).await.expect(0);

    let fence = rig.fault("rds", EAST, "ModifyDBInstance", "hold-before").await;
    let run = begin(&rig).await;
    rig.until_fired(&fence).await;
    let (west, eu) = (RegionId::new(WEST).expect("a region"), RegionId::new(EU).expect("a region"));
    rig.until(&run, "a way to the first standby", |run| run.plan.to == west).await;
    rig.kill("agent-usw2-a");
    rig.kill("agent-usw2-b");
    rig.region(WEST, "down").await;
    rig.release(&fence).await;

    let ended = rig.until_settled(&run).await;
    assert_eq!((&ended.state, &ended.plan.to), (&RunState::Done, &eu), "{ended:?}");
    assert!(ended.former_targets.contains_key(&west), "{:?}", ended.former_targets);
    assert!(rig.writes(EU).await && !rig.writes(EAST).await, "one writer");
    assert_eq!(rig.records(NAME).await.first().map(|set| set["values"][0].clone()), Some(json!(host(EU))));
    rig.region(WEST, "up").await;
    assert!(!rig.writes(WEST).await, "the lost target was never promoted");
    rig.ctl(&["run", "show", run.as_str()]).await.expect(0).says("former target   us-west-2");
}
