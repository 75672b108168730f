//! `meshctl migrate` on real processes: Terraform, copies and a cutover that go on through kills; one service is taken back with what the
//! new region has written, and of the other one two people let the old region go.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use aws_sdk_route53::types::RrType;
use mesh_core::ids::ServiceId;
use mesh_suite::Rig;
use mesh_suite::foreign::{Foreign, ZONE, set};
use mesh_suite::policies::limit_to_manifests;
use mesh_suite::rig::LONG;
use serde_json::{Value, json};

const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";
/// The one that comes back, and the one that stays.
const SHOP: &str = "shop-app";
const STORE: &str = "store-app";
const AGENTS: [&str; 6] = ["use1-a", "use1-b", "usw2-a", "usw2-b", "euc1-a", "euc1-b"];
const APPROVERS: [&str; 2] = ["ann", "bob"];
const EXAMPLE: &str = include_str!("../../../../examples/region-migration.yaml");

/// What the example calls it.
fn table(service: &str) -> String {
    format!("{}_primary_prod", service.replace('-', "_"))
}

/// A table and a bucket in each region for each service: nothing replicates them.
fn world() -> String {
    let mut world: Value = serde_json::from_str(mesh_demo::maip::WORLD).expect("a world");
    let tables = world["dynamodb"].as_array_mut().expect("tables");
    let mut buckets = Vec::new();
    for service in [SHOP, STORE] {
        for region in [EAST, WEST] {
            tables.push(json!({ "table": table(service), "regions": [region], "stream": "NEW_AND_OLD_IMAGES" }));
            buckets.push(json!({ "name": format!("{service}-data-{region}"), "region": region, "versioned": true }));
        }
    }
    world["buckets"] = json!(buckets);
    world.to_string()
}

/// It behaves by Terraform's documented exit codes.
fn terraform() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../cli/tests/fixtures/terraform")
}

/// What an operator adds to an agent's configuration: the gate of each service is a file for each region, there while it is closed.
fn configuration(rig: &Rig) -> String {
    let gate = format!("{}/closed-$MESH_SERVICE-$MESH_REGION", rig.path("gates").display());
    let command = |script: String| json!(["/bin/sh", "-c", script]);
    let hook = [
        ("fence", command(format!("touch {gate}"))),
        ("unfence", command(format!("rm -f {gate}"))),
        ("check", command(format!("if [ -e {gate} ]; then exit 0; else exit 1; fi"))),
    ];
    let hook: String = hook.iter().map(|(key, words)| format!("{key} = {words}\n")).collect();
    let program = json!(mesh_suite::binaries().join("meshctl"));
    let state = json!(rig.path("state"));
    format!(
        "\n[hooks.stop-writers]\n{hook}\n[programs.aws]\n[programs.meshctl]\npath = {program}\n\
         allow = [\"check *\", \"copy *\", \"terraform *\"]\n\
         environment = {{ XDG_STATE_HOME = {state} }}\n"
    )
}

/// The example with this world's names, and with seconds for its days.
fn manifest(rig: &Rig, service: &str) -> String {
    let name = format!("{service}.maip.example.com");
    let infra = rig.path(&format!("infra-{service}")).display().to_string();
    let program = format!("--program {} --directory", terraform().display());
    let (own, table) = (rig.path(&format!("{service}.yaml")).display().to_string(), table(service));
    let replaced: [(&str, &str); 11] = [
        ("/srv/serverless-app", &infra),
        ("/etc/mesh/serverless-app.yaml", &own),
        ("--directory", &program),
        ("serverless-app", service),
        ("serverless_app_primary_prod", &table),
        ("us-west-1", EAST),
        ("Z0123456789APPEXAMPLE", ZONE),
        ("api.example.com", &name),
        ("gates: [errors, latency]", "ttl-ahead: 2s"),
        ("watch: 24h", "watch: 2s"),
        ("keep-old: 7d", "keep-old: 3s"),
    ];
    replaced.iter().fold(EXAMPLE.to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "the example has no {old}");
        text.replace(old, new)
    })
}

async fn raise() -> Rig {
    let mut rig = Rig::raise_empty_in(&world()).await;
    std::fs::create_dir_all(rig.path("gates")).expect("a directory");
    let more = configuration(&rig);
    for agent in AGENTS {
        let path = rig.path(&format!("agent-{agent}")).join("agent.toml");
        let text = std::fs::read_to_string(&path).expect("its configuration");
        std::fs::write(&path, format!("{text}{more}")).expect("it can be written");
        rig.kill(&format!("agent-{agent}"));
        rig.restart(&format!("agent-{agent}"));
    }
    rig.until_whole().await;
    for person in APPROVERS {
        let key = rig.stand.layout.key(person).display().to_string();
        rig.ctl(&["keys", "generate", "--name", person, "--owner", person, "-o", &key]).await.expect(0);
        rig.ctl(&["keys", "enroll", &format!("{key}.pub"), "--yes"]).await.expect(0);
    }
    for service in [SHOP, STORE] {
        let infra = rig.path(&format!("infra-{service}"));
        std::fs::create_dir_all(&infra).expect("a directory");
        std::fs::write(infra.join("wanted"), "network\n").expect("it can be written");
        std::fs::write(infra.join(format!("state-{EAST}")), "network\n").expect("it can be written");
        std::fs::write(rig.path("gates").join(format!("closed-{service}-{WEST}")), "").expect("it can be written");
        let name = format!("{service}.maip.example.com");
        let value = format!("d-old1234567.execute-api.{EAST}.amazonaws.com");
        let foreign = Foreign::new(&rig).await;
        foreign.upsert(set(&name, RrType::Cname).values(300, &[&value]).build()).await;
        foreign.put_item(EAST, &table(service), "pk", "before").await;
        rig.adopt(service, &manifest(&rig, service)).await;
        rig.ctl(&["traffic", "setup", "--service", service, "--yes"]).await.expect(0);
    }
    // Every call of the migration has to be in what `meshctl iam` prints.
    let manifests = [SHOP, STORE].map(|service| rig.path(&format!("{service}.yaml")).display().to_string());
    limit_to_manifests(&rig, &manifests).await;
    rig
}

async fn status(rig: &Rig, service: &str) -> Value {
    rig.ctl(&["--json", "migrate", "status", service]).await.json()
}

async fn until(rig: &Rig, service: &str, what: &str, reached: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + LONG;
    loop {
        let seen = status(rig, service).await;
        if reached(&seen) {
            return seen;
        }
        assert!(Instant::now() < deadline, "{service} did not reach: {what}; {seen}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn asks(step: &str) -> impl Fn(&Value) -> bool {
    move |status| status["asks"].as_array().is_some_and(|asks| asks.iter().any(|one| one["step"] == step))
}

async fn until_there(path: &Path) {
    let deadline = Instant::now() + LONG;
    while !path.exists() {
        assert!(Instant::now() < deadline, "there is no {}", path.display());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A person answers a question of the migration, as soon as it is asked.
async fn approve(rig: &Rig, person: &str, service: &str, step: &str) {
    let asked = until(rig, service, step, asks(step)).await;
    let run = asked["run"].as_str().expect("a run");
    rig.ctl_as(person, &["approve", run, "--step", step, "--yes"]).await.expect(0);
}

async fn active(rig: &Rig, service: &str) -> String {
    let id = ServiceId::new(service).expect("a name");
    let found = rig.mesh().find_service(&id).await.expect("the mesh answers");
    found.expect("it is known").active.to_string()
}

#[tokio::test]
async fn a_migration_goes_on_through_kills_and_can_be_taken_back_until_two_people_end_it() {
    let mut rig = raise().await;
    let slow = rig.path(&format!("infra-{SHOP}")).join("slow");
    std::fs::write(&slow, "").expect("it can be written");
    for service in [SHOP, STORE] {
        rig.ctl(&["migrate", "start", service, "--yes"]).await.expect(0);
        for (person, step) in [("bob", "prepare.rollback"), ("ann", "prepare.inventory"), ("ann", "prepare.customers")]
        {
            approve(&rig, person, service, step).await;
        }
    }

    // Terraform is killed with the agents of its region, and leaves its lock.
    until_there(&slow.with_file_name("applying")).await;
    for agent in ["agent-usw2-a", "agent-usw2-b"] {
        rig.kill(agent);
    }
    std::fs::remove_file(&slow).expect("it can be removed");
    for agent in ["agent-usw2-a", "agent-usw2-b"] {
        rig.restart(agent);
    }
    for service in [SHOP, STORE] {
        approve(&rig, "ann", service, "test.load").await;
        until(&rig, service, "the cutover is asked for", asks("cutover.go")).await;
        assert_eq!(active(&rig, service).await, EAST);
        rig.ctl(&["migrate", "status", service]).await.expect(0).says(&format!("meshctl migrate cutover {service}"));
    }

    for service in [SHOP, STORE] {
        rig.ctl_as("ann", &["migrate", "cutover", service, "--yes", "--no-wait"]).await.expect(0);
    }
    let leader = rig.leader().await;
    rig.kill(&leader);
    rig.restart(&leader);
    for service in [SHOP, STORE] {
        let moved = until(&rig, service, "it has moved", |status| status["active"] == WEST).await;
        let pause = moved["nobody_could_write_ms"].as_u64().expect("the length of the pause");
        let parts = moved["pause_parts"].as_array().expect("its parts");
        assert!(parts.iter().all(|part| part["ms"].as_u64().is_some_and(|took| took <= pause)), "{moved}");
        for name in ["fence", "table", "files", "secrets"] {
            assert!(parts.iter().any(|part| part["step"].to_string().contains(name)), "{name}: {moved}");
        }
        Foreign::new(&rig).await.put_item(WEST, &table(service), "pk", "after").await;
    }

    let back = ["migrate", "rollback", SHOP, "--reason", "customers see errors", "--yes", "--no-wait"];
    rig.ctl(&back).await.expect(0);
    let leader = rig.leader().await;
    rig.kill(&leader);
    rig.restart(&leader);
    until(&rig, SHOP, "it is back", |status| status["state"] == "compensated").await;
    assert_eq!(active(&rig, SHOP).await, EAST);
    let compared = rig.get(&format!("tables/{}/{EAST}/{WEST}", table(SHOP))).await;
    assert_eq!(compared["equal"], true, "the old region has what the new one has written: {compared}");

    until(&rig, STORE, "the old region is asked for", asks("finish.approval")).await;
    rig.ctl_as("ann", &["migrate", "finish", STORE, "--yes"]).await.expect(0).says("Signatures still needed: 1");
    rig.ctl_as("bob", &["migrate", "finish", STORE, "--yes"]).await.expect(0);
    approve(&rig, "bob", STORE, "clean-up.documents").await;
    until(&rig, STORE, "it is done", |status| status["state"] == "done").await;
    assert_eq!(active(&rig, STORE).await, WEST);
    let state = |region: &str| {
        let path = rig.path(&format!("infra-{STORE}")).join(format!("state-{region}"));
        std::fs::read_to_string(path).expect("a state")
    };
    assert_eq!((state(EAST).as_str(), state(WEST).as_str()), ("", "network\n"));
    rig.ctl(&["migrate", "rollback", STORE, "--reason", "late", "--yes"]).await.expect(3);
}
