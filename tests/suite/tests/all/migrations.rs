//! `meshctl migrate` on real processes: Terraform, copies and a cutover that continue through kills; one service is
//! taken back with what the new region has written, and of the other one two people let the old region go. An
//! application that writes all the time loses nothing, neither in the cutover nor in the rollback.
//! `tests/models/tests/migration.rs` has a kill at every boundary of every step.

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
use mesh_suite::application::{Dataset, MigratingApplication};
use mesh_suite::external_client::{ExternalClient, ZONE, set};
use mesh_suite::harness::LONG_TIMEOUT;
use mesh_suite::policies::limit_to_manifests;
use mesh_suite::{Harness, manual};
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
    let value = std::env::var(variable).ok();
    value.map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{variable} is no number")))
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
    let mut world: Value = serde_json::from_str(mesh_demo::shop::WORLD).expect("a world");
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

/// What an operator adds to an agent's configuration: the gate of each service is a file for each region, there while
/// it is fenced. A region counts as fenced only when no write is in progress.
fn configuration(harness: &Harness, aws: &Path) -> String {
    let gate = format!("{}/closed-$MESH_SERVICE-$MESH_REGION", harness.path("gates").display());
    let drain = format!("flock {}/writing true", harness.path("gates").display());
    let command = |script: String| json!(["/bin/sh", "-c", script]);
    let hook = [
        ("fence", command(format!("touch {gate} && {drain}"))),
        ("unfence", command(format!("rm -f {gate}"))),
        ("check", command(format!("if [ -e {gate} ]; then {drain}; else exit 1; fi"))),
    ];
    let hook: String = hook.iter().map(|(key, words)| format!("{key} = {words}\n")).collect();
    let program = json!(mesh_suite::binaries().join("meshctl"));
    let (state, terraform) = (json!(harness.path("state")), json!(terraform()));
    // `s*` matches both services.
    let replaced = [
        ("[programs.aws]", format!("[programs.aws]\npath = {}", json!(aws))),
        ("[programs.meshctl]", format!("[programs.meshctl]\npath = {program}")),
        ("\"/var/lib/mesh/agent/programs\"", format!("{state}, TERRAFORM_PROGRAM = {terraform}")),
        ("/srv/serverless-app", harness.path("infra-s*").display().to_string()),
        ("/etc/mesh/serverless-app.yaml", harness.path("s*.yaml").display().to_string()),
        ("serverless-app", "s*".to_owned()),
        ("serverless_app", "s*".to_owned()),
        ("us-west-1", EAST.to_owned()),
    ];
    let programs = replaced.iter().fold(PROGRAMS.to_owned(), |text, (old, new)| text.replace(old, new));
    format!("\n[hooks.stop-writers]\n{hook}\n{programs}")
}

/// The example with this world's names, and with seconds for its days. It lacks the steps that ask for keys, security groups and the
/// API itself.
fn manifest(harness: &Harness, service: &str, watch: &str) -> String {
    let name = format!("{service}.shop.example.com");
    let infra = harness.path(&format!("infra-{service}")).display().to_string();
    let (own, table) = (harness.path(&format!("{service}.yaml")).display().to_string(), table(service));
    let (before, rest) = EXAMPLE.split_once("    - name: table-encrypted").expect("the example has this step");
    let (_, after) = rest.split_once("expect: \"403\"\n").expect("the example has this step");
    let watch = format!("watch: {watch}\n  ttl-lead-time: 2s");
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
        ("retain-source: 7d", "retain-source: 3s"),
    ];
    replaced.iter().fold(format!("{before}{after}"), |text, (old, new)| {
        assert!(text.contains(old), "the example has no {old}");
        text.replace(old, new)
    })
}

async fn start(services: &[&str], watch: &str) -> Option<Harness> {
    let aws = mesh_suite::aws_command()?;
    let mut harness = Harness::start_empty_in(&world()).await;
    std::fs::create_dir_all(harness.path("gates")).expect("a directory");
    let more = configuration(&harness, &aws);
    for agent in AGENTS {
        let path = harness.path(&format!("agent-{agent}")).join("agent.toml");
        let text = std::fs::read_to_string(&path).expect("its configuration");
        std::fs::write(&path, format!("{text}{more}")).expect("it can be written");
        harness.kill(&format!("agent-{agent}"));
        harness.restart(&format!("agent-{agent}"));
    }
    harness.until_all_connected().await;
    for person in APPROVERS {
        let key = harness.deployment.layout.key(person).display().to_string();
        harness.ctl(&["admin", "key", "generate", "--name", person, "--owner", person, "--file", &key]).await.expect(0);
        harness.ctl(&["admin", "key", "enroll", &format!("{key}.pub"), "--yes"]).await.expect(0);
    }
    // Only of the new region: a gate that evaluated the old one would never pass.
    for metric in ["Count", "Latency"] {
        let published = json!({
            "region": WEST, "namespace": "AWS/ApiGateway", "metric": metric, "dimensions": { "ApiId": "new1234567" },
            "value": 20, "minutes": 100,
        });
        harness.post("metrics", &published).await;
    }
    for &service in services {
        let infra = harness.path(&format!("infra-{service}"));
        std::fs::create_dir_all(&infra).expect("a directory");
        std::fs::write(infra.join("wanted"), "network\n").expect("it can be written");
        std::fs::write(infra.join(format!("state-{EAST}")), "network\n").expect("it can be written");
        std::fs::write(harness.path("gates").join(format!("closed-{service}-{WEST}")), "").expect("it can be written");
        let name = format!("{service}.shop.example.com");
        let value = format!("d-old1234567.execute-api.{EAST}.amazonaws.com");
        let external = ExternalClient::new(&harness).await;
        external.upsert(set(&name, RrType::Cname).values(300, &[&value]).build()).await;
        external.put_item(EAST, &table(service), "pk", "before").await;
        harness.register_service(service, &manifest(&harness, service, watch)).await;
        harness.ctl(&["traffic", "init", "--service", service, "--yes"]).await.expect(0);
    }
    // Every call of the migration has to be in what `meshctl generate iam` prints.
    let path = |service: &&str| harness.path(&format!("{service}.yaml")).display().to_string();
    let manifests: Vec<String> = services.iter().map(path).collect();
    limit_to_manifests(&harness, &manifests).await;
    Some(harness)
}

async fn status(harness: &Harness, service: &str) -> Value {
    harness.ctl(&["--json", "status", service, "--migration"]).await.json()
}

async fn until(harness: &Harness, service: &str, description: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + LONG_TIMEOUT * u32::try_from(1 + items() / 100_000).expect("a size that fits");
    loop {
        let observed = status(harness, service).await;
        if condition(&observed) {
            return observed;
        }
        let has_failed = observed["failed"].as_array().is_some_and(|failed| !failed.is_empty());
        assert!(!has_failed && Instant::now() < deadline, "{service} did not reach: {description}; {observed}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn awaits_approval(step: &str) -> impl Fn(&Value) -> bool {
    move |status| {
        status["pending_approvals"]
            .as_array()
            .is_some_and(|awaits_approval| awaits_approval.iter().any(|item| item["step"] == step))
    }
}

async fn until_exists(path: &Path) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    while !path.exists() {
        assert!(Instant::now() < deadline, "there is no {}", path.display());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A person answers a question of the migration, as soon as it is asked.
async fn approve(harness: &Harness, person: &str, service: &str, step: &str) {
    let pending = until(harness, service, step, awaits_approval(step)).await;
    let run = pending["run"].as_str().expect("a run");
    harness.ctl_as(person, &["run", "approve", run, "--step", step, "--yes"]).await.expect(0);
}

async fn active(harness: &Harness, service: &str) -> String {
    let id = ServiceId::new(service).expect("a name");
    let result = harness.mesh().find_service(&id).await.expect("the mesh answers");
    result.expect("it is known").active.to_string()
}

/// The leader and the agents of both regions die at once, and the commands that they run with them.
async fn kill_all(harness: &mut Harness) {
    let leader = harness.leader().await;
    let names = [leader.as_str(), "agent-use1-a", "agent-use1-b", "agent-usw2-a", "agent-usw2-b"];
    assert!(harness.deployment.mesh.first_exited().is_none(), "a process has ended before it was killed");
    names.iter().for_each(|name| harness.kill(name));
    names.iter().for_each(|name| harness.restart(name));
}

/// Kills the `meshctl tools copy` that an agent of this mesh runs.
fn kill_copy(harness: &Harness, kind: &str) {
    let command = format!("{}\0tools\0copy\0{kind}\0", mesh_suite::binaries().join("meshctl").display());
    let state = format!("XDG_STATE_HOME={}\0", harness.path("state").display());
    let result = std::fs::read_dir("/proc").expect("processes").flatten().find_map(|process| {
        let read = |name: &str| std::fs::read_to_string(process.path().join(name)).unwrap_or_default();
        let predicate = read("cmdline").starts_with(&command) && read("environ").contains(&state);
        Pid::from_raw(process.file_name().to_str()?.parse().ok()?).filter(|_| predicate)
    });
    kill_process(result.unwrap_or_else(|| panic!("no {kind} is being copied")), Signal::KILL).expect("it runs");
}

/// Counts the kills of a migration. A benchmark has none.
struct Killer {
    is_enabled: bool,
    fired: Vec<String>,
}

impl Killer {
    /// The next such call waits in the double, so that a kill meets it.
    async fn hold(&self, harness: &Harness, service: &str, region: &str, operation: &str) -> Option<String> {
        if self.is_enabled { Some(harness.fault(service, region, operation, "hold-after").await) } else { None }
    }

    async fn all(&mut self, harness: &mut Harness, phase: &str, fault_id: Option<String>) {
        if let Some(fault) = &fault_id {
            harness.until_fired(fault).await;
        }
        if self.is_enabled {
            kill_all(harness).await;
            self.fired.push(phase.to_owned());
        }
        if let Some(fault) = &fault_id {
            harness.release(fault).await;
        }
    }

    async fn copy(&mut self, harness: &Harness, kind: &str, fault_id: Option<String>) {
        let Some(fault) = fault_id else { return };
        harness.until_fired(&fault).await;
        kill_copy(harness, kind);
        harness.release(&fault).await;
        self.fired.push(kind.to_owned());
    }
}

/// `tests/bench.sh cutover_pause` runs this with `MIGRATION_KILLS=0`, and takes the line that it prints.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_in_a_cutover_and_its_rollback_whichever_phase_is_killed() {
    let (items, seed) = (items(), number("MESH_SOAK_SEED", 1));
    eprintln!("MESH_SOAK_SEED={seed} COPY_ITEMS={items}");
    let mut killer = Killer { is_enabled: number("MIGRATION_KILLS", 1) != 0, fired: Vec::new() };
    let Some(mut harness) = start(&[SHOP], "1h").await else { return };
    let data = Dataset {
        endpoint: harness.deployment.ready.aws.trim_end_matches('/').to_owned(),
        service: SHOP.to_owned(),
        table: table(SHOP),
        regions: [EAST, WEST],
        items,
        objects: items / 10,
        http: reqwest::Client::new(),
    };
    data.fill().await;
    let application = MigratingApplication::start(data.clone(), harness.path("gates"), seed);

    let slow = harness.path(&format!("infra-{SHOP}")).join("slow");
    harness.ctl(&["migrate", "start", SHOP, "--yes"]).await.expect(0);
    approve(&harness, "ann", SHOP, "prepare.inventory").await;
    approve(&harness, "ann", SHOP, "prepare.customers").await;
    killer.all(&mut harness, "prepare", None).await;
    let of_table = killer.hold(&harness, "dynamodb", WEST, "BatchExecuteStatement").await;
    let of_bucket = killer.hold(&harness, "s3", WEST, "CopyObject").await;
    if killer.is_enabled {
        std::fs::write(&slow, "").expect("it can be written");
    }
    approve(&harness, "bob", SHOP, "prepare.rollback").await;
    if killer.is_enabled {
        until_exists(&slow.with_file_name("applying")).await;
        std::fs::remove_file(&slow).expect("it can be removed");
    }
    killer.all(&mut harness, "build", None).await;

    killer.copy(&harness, "bucket", of_bucket).await;
    if let Some(fault) = &of_table {
        harness.until_fired(fault).await;
    }
    // The first call of the copy that continues.
    let resumed = killer.hold(&harness, "dynamodb", EAST, "DescribeTable").await;
    killer.copy(&harness, "table", of_table).await;
    killer.all(&mut harness, "copy", resumed).await;
    approve(&harness, "ann", SHOP, "test.load").await;
    killer.all(&mut harness, "test", None).await;

    until(&harness, SHOP, "the cutover is asked for", awaits_approval("cutover.go")).await;
    application.until_written(0, WRITES).await;
    // Only `verify` scans from now on, and nobody may write meanwhile.
    let verifies = killer.hold(&harness, "dynamodb", EAST, "Scan").await;
    harness.ctl_as("ann", &["migrate", "cutover", SHOP, "--yes", "--no-wait"]).await.expect(0);
    killer.all(&mut harness, "cutover", verifies).await;
    let is_done = |phase: &Value| phase["phase"] == "cutover" && phase["done"] == phase["steps"];
    let has_moved = |status: &Value| status["phases"].as_array().is_some_and(|phases| phases.iter().any(is_done));
    let moved = until(&harness, SHOP, "it has moved", has_moved).await;
    killer.all(&mut harness, "watch", None).await;
    application.until_written(1, WRITES).await;

    let comes_back = killer.hold(&harness, "dynamodb", EAST, "PutItem").await;
    let verifies = killer.hold(&harness, "dynamodb", EAST, "Scan").await;
    harness
        .ctl(&["migrate", "rollback", SHOP, "--reason", "customers see errors", "--yes", "--no-wait"])
        .await
        .expect(0);
    killer.copy(&harness, "table", comes_back).await;
    killer.all(&mut harness, "rollback", verifies).await;
    until(&harness, SHOP, "it is back", |status| status["state"] == "compensated").await;
    assert_eq!(active(&harness, SHOP).await, EAST);
    let ledger = application.join().await;
    data.assert_consistent(&ledger).await;

    if killer.is_enabled {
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
async fn a_migration_continues_through_kills_and_can_be_rolled_back_until_two_people_end_it() {
    let Some(mut harness) = start(&[SHOP, STORE], "2s").await else { return };
    let [dry_run, begin, show_status, cutover, finish] =
        manual::commands("docs/guides/migration.md", "Migrate to another region", &[("serverless-app", STORE)]);
    harness.until_accepted(&dry_run).await;
    let slow = harness.path(&format!("infra-{SHOP}")).join("slow");
    std::fs::write(&slow, "").expect("it can be written");
    for service in [SHOP, STORE] {
        harness.run_line(&begin.replace(STORE, service)).await.expect(0);
        for (person, step) in [("bob", "prepare.rollback"), ("ann", "prepare.inventory"), ("ann", "prepare.customers")]
        {
            approve(&harness, person, service, step).await;
        }
    }

    // Terraform is killed with the agents of its region, and leaves its lock.
    until_exists(&slow.with_file_name("applying")).await;
    for agent in ["agent-usw2-a", "agent-usw2-b"] {
        harness.kill(agent);
    }
    std::fs::remove_file(&slow).expect("it can be removed");
    for agent in ["agent-usw2-a", "agent-usw2-b"] {
        harness.restart(agent);
    }
    for service in [SHOP, STORE] {
        approve(&harness, "ann", service, "test.load").await;
        until(&harness, service, "the cutover is asked for", awaits_approval("cutover.go")).await;
        assert_eq!(active(&harness, service).await, EAST);
        harness
            .run_line(&show_status.replace(STORE, service))
            .await
            .expect(0)
            .assert_contains(&format!("meshctl migrate cutover {service}"));
    }

    for service in [SHOP, STORE] {
        harness.run_line_as("ann", &format!("{cutover} --no-wait").replace(STORE, service)).await.expect(0);
    }
    let leader = harness.leader().await;
    harness.kill(&leader);
    harness.restart(&leader);
    for service in [SHOP, STORE] {
        let moved = until(&harness, service, "it has moved", |status| status["active"] == WEST).await;
        let pause = moved["nobody_could_write_ms"].as_u64().expect("the length of the pause");
        let parts = moved["pause_parts"].as_array().expect("its parts");
        assert!(parts.iter().all(|part| part["ms"].as_u64().is_some_and(|took| took <= pause)), "{moved}");
        for name in ["fence", "table", "files", "secrets"] {
            assert!(parts.iter().any(|part| part["step"].to_string().contains(name)), "{name}: {moved}");
        }
        ExternalClient::new(&harness).await.put_item(WEST, &table(service), "pk", "after").await;
    }

    let back = ["migrate", "rollback", SHOP, "--reason", "customers see errors", "--yes", "--no-wait"];
    harness.ctl(&back).await.expect(0);
    let leader = harness.leader().await;
    harness.kill(&leader);
    harness.restart(&leader);
    until(&harness, SHOP, "it is back", |status| status["state"] == "compensated").await;
    assert_eq!(active(&harness, SHOP).await, EAST);
    let compared = harness.get(&format!("tables/{}/{EAST}/{WEST}", table(SHOP))).await;
    assert_eq!(compared["equal"], true, "the old region has what the new one has written: {compared}");

    until(&harness, STORE, "the old region is asked for", awaits_approval("finish.approval")).await;
    harness.run_line_as("ann", &finish).await.expect(0).assert_contains("Signatures still needed: 1");
    kill_all(&mut harness).await;
    harness.run_line_as("bob", &finish).await.expect(0);
    until(&harness, STORE, "the old region is removed", awaits_approval("cleanup.documents")).await;
    kill_all(&mut harness).await;
    approve(&harness, "bob", STORE, "cleanup.documents").await;
    until(&harness, STORE, "it is done", |status| status["state"] == "done").await;
    assert_eq!(active(&harness, STORE).await, WEST);
    let state = |region: &str| {
        let path = harness.path(&format!("infra-{STORE}")).join(format!("state-{region}"));
        std::fs::read_to_string(path).expect("a state")
    };
    assert_eq!((state(EAST).as_str(), state(WEST).as_str()), ("", "network\n"));
    harness.ctl(&["migrate", "rollback", STORE, "--reason", "late", "--yes"]).await.expect(3);
}
