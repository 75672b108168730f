//! `meshctl migrate` on real processes: Terraform, copies and a cutover that go on through kills; one service is taken back with what the
//! new region has written, and of the other one two people let the old region go. An application that writes all the time loses
//! nothing, neither in the cutover nor in the rollback. `tests/models/tests/migration.rs` has a kill at every boundary of every step.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use aws_sdk_route53::types::RrType;
use mesh_core::model::ids::ServiceId;
use mesh_suite::Rig;
use mesh_suite::application::{Application, Data};
use mesh_suite::foreign::{Foreign, ZONE, set};
use mesh_suite::policies::limit_to_manifests;
use mesh_suite::rig::LONG;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";
/// The one that comes back, and the one that stays.
const SHOP: &str = "shop-app";
const STORE: &str = "store-app";
const AGENTS: [&str; 6] = ["use1-a", "use1-b", "usw2-a", "usw2-b", "euc1-a", "euc1-b"];
const APPROVERS: [&str; 2] = ["ann", "bob"];
const EXAMPLE: &str = include_str!("../../../../examples/region-migration.yaml");
const PROGRAMS: &str = include_str!("../../../../examples/region-migration.toml");
/// And a tenth as many objects. `tests/soak.sh` has a million.
const ITEMS: usize = 2_000;
/// More than a copy can use.
const CAPACITY: i64 = 10_000_000;
/// What the application writes at least between two things that happen.
const WRITES: usize = 30;

fn number<T: std::str::FromStr>(variable: &str, default: T) -> T {
    let given = std::env::var(variable).ok();
    given.map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{variable} is no number")))
}

fn items() -> usize {
    number("COPY_ITEMS", ITEMS)
}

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
            tables.push(json!({
                "table": table(service), "regions": [region], "stream": "NEW_AND_OLD_IMAGES", "capacity": [CAPACITY, CAPACITY],
            }));
            buckets.push(json!({ "name": format!("{service}-data-{region}"), "region": region, "versioned": true }));
        }
    }
    world["buckets"] = json!(buckets);
    world["settings"] = json!({ "log_items": false, "dynamodb_item_count_ms": 3_600_000 });
    world.to_string()
}

/// It behaves by Terraform's documented exit codes.
fn terraform() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../cli/tests/fixtures/terraform")
}

/// What an operator adds to an agent's configuration: the gate of each service is a file for each region, there while it is closed.
/// A region counts as closed only when no write is in progress.
fn configuration(rig: &Rig, aws: &Path) -> String {
    let gate = format!("{}/closed-$MESH_SERVICE-$MESH_REGION", rig.path("gates").display());
    let drain = format!("flock {}/writing true", rig.path("gates").display());
    let command = |script: String| json!(["/bin/sh", "-c", script]);
    let hook = [
        ("fence", command(format!("touch {gate} && {drain}"))),
        ("unfence", command(format!("rm -f {gate}"))),
        ("check", command(format!("if [ -e {gate} ]; then {drain}; else exit 1; fi"))),
    ];
    let hook: String = hook.iter().map(|(key, words)| format!("{key} = {words}\n")).collect();
    let program = json!(mesh_suite::binaries().join("meshctl"));
    let (state, terraform) = (json!(rig.path("state")), json!(terraform()));
    // `s*` stands for both services.
    let replaced = [
        ("[programs.aws]", format!("[programs.aws]\npath = {}", json!(aws))),
        ("[programs.meshctl]", format!("[programs.meshctl]\npath = {program}")),
        ("\"/var/lib/mesh/agent/programs\"", format!("{state}, TERRAFORM_PROGRAM = {terraform}")),
        ("/srv/serverless-app", rig.path("infra-s*").display().to_string()),
        ("/etc/mesh/serverless-app.yaml", rig.path("s*.yaml").display().to_string()),
        ("serverless-app", "s*".to_owned()),
        ("serverless_app", "s*".to_owned()),
        ("us-west-1", EAST.to_owned()),
    ];
    let programs = replaced.iter().fold(PROGRAMS.to_owned(), |text, (old, new)| text.replace(old, new));
    format!("\n[hooks.stop-writers]\n{hook}\n{programs}")
}

/// The example with this world's names, and with seconds for its days. It lacks the steps that ask for keys, security groups and the
/// API itself.
fn manifest(rig: &Rig, service: &str, watch: &str) -> String {
    let name = format!("{service}.maip.example.com");
    let infra = rig.path(&format!("infra-{service}")).display().to_string();
    let (own, table) = (rig.path(&format!("{service}.yaml")).display().to_string(), table(service));
    let (before, rest) = EXAMPLE.split_once("    - name: table-encrypted").expect("the example has this step");
    let (_, after) = rest.split_once("expect: \"403\"\n").expect("the example has this step");
    let watch = format!("watch: {watch}\n  ttl-ahead: 2s");
    let replaced: [(&str, &str); 12] = [
        ("_prod }]", "_prod, billing: provisioned }]"),
        ("/srv/serverless-app", &infra),
        ("/etc/mesh/serverless-app.yaml", &own),
        ("serverless-app", service),
        ("serverless_app_primary_prod", &table),
        ("us-west-1", EAST),
        ("Z0123456789APPEXAMPLE", ZONE),
        ("api.example.com", &name),
        ("interval: 60s", "interval: 4s\n    timeout: 4s"),
        ("wait: 10m", "wait: 1s"),
        ("watch: 24h", &watch),
        ("keep-old: 7d", "keep-old: 3s"),
    ];
    replaced.iter().fold(format!("{before}{after}"), |text, (old, new)| {
        assert!(text.contains(old), "the example has no {old}");
        text.replace(old, new)
    })
}

async fn raise(services: &[&str], watch: &str) -> Option<Rig> {
    let aws = mesh_suite::aws_command()?;
    let mut rig = Rig::raise_empty_in(&world()).await;
    std::fs::create_dir_all(rig.path("gates")).expect("a directory");
    let more = configuration(&rig, &aws);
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
        rig.ctl(&["admin", "key", "generate", "--name", person, "--owner", person, "--file", &key]).await.expect(0);
        rig.ctl(&["admin", "key", "enroll", &format!("{key}.pub"), "--yes"]).await.expect(0);
    }
    // Only of the new region: a gate that judged the old one would never pass.
    for metric in ["Count", "Latency"] {
        let published = json!({
            "region": WEST, "namespace": "AWS/ApiGateway", "metric": metric, "dimensions": { "ApiId": "new1234567" },
            "value": 20, "minutes": 100,
        });
        rig.post("metrics", &published).await;
    }
    for &service in services {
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
        rig.adopt(service, &manifest(&rig, service, watch)).await;
        rig.ctl(&["traffic", "init", "--service", service, "--yes"]).await.expect(0);
    }
    // Every call of the migration has to be in what `meshctl generate iam` prints.
    let path = |service: &&str| rig.path(&format!("{service}.yaml")).display().to_string();
    let manifests: Vec<String> = services.iter().map(path).collect();
    limit_to_manifests(&rig, &manifests).await;
    Some(rig)
}

async fn status(rig: &Rig, service: &str) -> Value {
    rig.ctl(&["--json", "status", service, "--migration"]).await.json()
}

async fn until(rig: &Rig, service: &str, what: &str, reached: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + LONG * u32::try_from(1 + items() / 100_000).expect("a size that fits");
    loop {
        let seen = status(rig, service).await;
        if reached(&seen) {
            return seen;
        }
        let has_failed = seen["failed"].as_array().is_some_and(|failed| !failed.is_empty());
        assert!(!has_failed && Instant::now() < deadline, "{service} did not reach: {what}; {seen}");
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
    rig.ctl_as(person, &["run", "approve", run, "--step", step, "--yes"]).await.expect(0);
}

async fn active(rig: &Rig, service: &str) -> String {
    let id = ServiceId::new(service).expect("a name");
    let found = rig.mesh().find_service(&id).await.expect("the mesh answers");
    found.expect("it is known").active.to_string()
}

/// The leader and the agents of both regions die at once, and the commands that they run with them.
async fn kill_all(rig: &mut Rig) {
    let leader = rig.leader().await;
    let names = [leader.as_str(), "agent-use1-a", "agent-use1-b", "agent-usw2-a", "agent-usw2-b"];
    assert!(rig.stand.mesh.first_ended().is_none(), "a process has ended before it was killed");
    names.iter().for_each(|name| rig.kill(name));
    names.iter().for_each(|name| rig.restart(name));
}

/// Kills the `meshctl tools copy` that an agent of this mesh runs.
fn kill_copy(rig: &Rig, kind: &str) {
    let command = format!("{}\0tools\0copy\0{kind}\0", mesh_suite::binaries().join("meshctl").display());
    let state = format!("XDG_STATE_HOME={}\0", rig.path("state").display());
    let found = std::fs::read_dir("/proc").expect("processes").flatten().find_map(|process| {
        let read = |name: &str| std::fs::read_to_string(process.path().join(name)).unwrap_or_default();
        let is_it = read("cmdline").starts_with(&command) && read("environ").contains(&state);
        Pid::from_raw(process.file_name().to_str()?.parse().ok()?).filter(|_| is_it)
    });
    kill_process(found.unwrap_or_else(|| panic!("no {kind} is being copied")), Signal::KILL).expect("it runs");
}

/// Counts the kills of a migration. A benchmark has none.
struct Killer {
    is_armed: bool,
    fired: Vec<String>,
}

impl Killer {
    /// The next such call waits in the double, so that a kill meets it.
    async fn hold(&self, rig: &Rig, service: &str, region: &str, operation: &str) -> Option<String> {
        if self.is_armed { Some(rig.fault(service, region, operation, "hold-after").await) } else { None }
    }

    async fn all(&mut self, rig: &mut Rig, phase: &str, held: Option<String>) {
        if let Some(fault) = &held {
            rig.until_fired(fault).await;
        }
        if self.is_armed {
            kill_all(rig).await;
            self.fired.push(phase.to_owned());
        }
        if let Some(fault) = &held {
            rig.release(fault).await;
        }
    }

    async fn copy(&mut self, rig: &Rig, kind: &str, held: Option<String>) {
        let Some(fault) = held else { return };
        rig.until_fired(&fault).await;
        kill_copy(rig, kind);
        rig.release(&fault).await;
        self.fired.push(kind.to_owned());
    }
}

/// `tests/bench.sh cutover_pause` runs this with `MIGRATION_KILLS=0`, and takes the line that it prints.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_in_a_cutover_and_its_rollback_whichever_phase_is_killed() {
    let (items, seed) = (items(), number("MESH_SOAK_SEED", 1));
    eprintln!("MESH_SOAK_SEED={seed} COPY_ITEMS={items}");
    let mut killer = Killer { is_armed: number("MIGRATION_KILLS", 1) != 0, fired: Vec::new() };
    let Some(mut rig) = raise(&[SHOP], "1h").await else { return };
    let data = Data {
        endpoint: rig.stand.ready.aws.trim_end_matches('/').to_owned(),
        service: SHOP.to_owned(),
        table: table(SHOP),
        regions: [EAST, WEST],
        items,
        objects: items / 10,
        http: reqwest::Client::new(),
    };
    data.fill().await;
    let application = Application::start(data.clone(), rig.path("gates"), seed);

    let slow = rig.path(&format!("infra-{SHOP}")).join("slow");
    rig.ctl(&["migrate", "start", SHOP, "--yes"]).await.expect(0);
    approve(&rig, "ann", SHOP, "prepare.inventory").await;
    approve(&rig, "ann", SHOP, "prepare.customers").await;
    killer.all(&mut rig, "prepare", None).await;
    let of_table = killer.hold(&rig, "dynamodb", WEST, "BatchExecuteStatement").await;
    let of_bucket = killer.hold(&rig, "s3", WEST, "CopyObject").await;
    if killer.is_armed {
        std::fs::write(&slow, "").expect("it can be written");
    }
    approve(&rig, "bob", SHOP, "prepare.rollback").await;
    if killer.is_armed {
        until_there(&slow.with_file_name("applying")).await;
        std::fs::remove_file(&slow).expect("it can be removed");
    }
    killer.all(&mut rig, "build", None).await;

    killer.copy(&rig, "bucket", of_bucket).await;
    if let Some(fault) = &of_table {
        rig.until_fired(fault).await;
    }
    // The first call of the copy that continues.
    let resumed = killer.hold(&rig, "dynamodb", EAST, "DescribeTable").await;
    killer.copy(&rig, "table", of_table).await;
    killer.all(&mut rig, "copy", resumed).await;
    approve(&rig, "ann", SHOP, "test.load").await;
    killer.all(&mut rig, "test", None).await;

    until(&rig, SHOP, "the cutover is asked for", asks("cutover.go")).await;
    application.until_written(0, WRITES).await;
    // Only `verify` scans from now on, and nobody may write meanwhile.
    let verifies = killer.hold(&rig, "dynamodb", EAST, "Scan").await;
    rig.ctl_as("ann", &["migrate", "cutover", SHOP, "--yes", "--no-wait"]).await.expect(0);
    killer.all(&mut rig, "cutover", verifies).await;
    let is_done = |phase: &Value| phase["phase"] == "cutover" && phase["done"] == phase["steps"];
    let has_moved = |status: &Value| status["phases"].as_array().is_some_and(|phases| phases.iter().any(is_done));
    let moved = until(&rig, SHOP, "it has moved", has_moved).await;
    killer.all(&mut rig, "watch", None).await;
    application.until_written(1, WRITES).await;

    let comes_back = killer.hold(&rig, "dynamodb", EAST, "PutItem").await;
    let verifies = killer.hold(&rig, "dynamodb", EAST, "Scan").await;
    rig.ctl(&["migrate", "rollback", SHOP, "--reason", "customers see errors", "--yes", "--no-wait"]).await.expect(0);
    killer.copy(&rig, "table", comes_back).await;
    killer.all(&mut rig, "rollback", verifies).await;
    until(&rig, SHOP, "it is back", |status| status["state"] == "compensated").await;
    assert_eq!(active(&rig, SHOP).await, EAST);
    let ledger = application.ended().await;
    data.assert_whole(&ledger).await;

    if killer.is_armed {
        let all = ["prepare", "build", "bucket", "table", "copy", "test", "cutover", "watch", "table", "rollback"];
        assert_eq!(killer.fired, all);
        return;
    }
    let line = json!({
        "bench": "cutover_pause", "value": moved["nobody_could_write_ms"], "unit": "ms", "parts": moved["pause_parts"],
        "peer": "the gap between two writes of the application", "peer_value": ledger.pause.as_millis(),
        "goal": 300_000, "items": items, "objects": data.objects,
    });
    println!("\n{line}");
}

#[tokio::test]
async fn a_migration_goes_on_through_kills_and_can_be_taken_back_until_two_people_end_it() {
    let Some(mut rig) = raise(&[SHOP, STORE], "2s").await else { return };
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
        rig.ctl(&["status", service, "--migration"])
            .await
            .expect(0)
            .says(&format!("meshctl migrate cutover {service}"));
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
    kill_all(&mut rig).await;
    rig.ctl_as("bob", &["migrate", "finish", STORE, "--yes"]).await.expect(0);
    until(&rig, STORE, "the old region is removed", asks("clean-up.documents")).await;
    kill_all(&mut rig).await;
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
