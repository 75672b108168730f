//! Names that are moved otherwise than by records of Route 53.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mesh_core::state::run::RunState;
use mesh_demo::double::Double;
use mesh_demo::maip::{NEW, OLD};
use mesh_demo::{lookup, ports};
use mesh_suite::Rig;
use mesh_suite::foreign::Foreign;
use mesh_suite::rig::{LONG, describe};
use mesh_support::name_server::{self, KEY, Kind, NameServer};

/// Without them nothing can be committed.
const MAJORITY: [&str; 2] = ["coordinator-2", "coordinator-3"];

async fn fail_over(rig: &Rig) {
    let run = rig.begin_failover().await;
    let ended = rig.until_settled(&run).await;
    assert_eq!(ended.state, RunState::Done, "{}", describe(&ended));
}

/// Changes of Route 53 that anybody has asked for.
async fn changes(rig: &Rig) -> usize {
    let effects = rig.get("effects").await;
    let is_change = |one: &&serde_json::Value| one["service"] == "route53" && one["mutating"] == true;
    effects.as_array().expect("a list").iter().filter(is_change).count()
}

#[tokio::test]
async fn a_name_follows_a_failover_without_route_53_s_control_plane_and_stays_when_the_old_region_is_back() {
    let mut rig = Rig::raise_steered().await;
    assert_eq!(rig.named().await, OLD);
    let doctor = rig.ctl(&["--json", "doctor", "maip"]).await.stdout;
    for region in [OLD, NEW] {
        assert!(doctor.contains(&format!("health check of {region}")), "{doctor}");
    }
    assert!(!doctor.contains("traffic init"), "nothing is left to set up: {doctor}");
    let before = changes(&rig).await;

    let double = Double::new(&rig.stand.ready.aws).expect("it answers");
    rig.stand.lose(&double, OLD).await.unwrap_or_else(|failure| panic!("{failure}"));
    fail_over(&rig).await;
    assert_eq!(rig.named().await, NEW, "the run is done when the name servers answer the target");
    assert_eq!(changes(&rig).await, before, "nobody needed the control plane");

    rig.stand.revive(&double, OLD).await.unwrap_or_else(|failure| panic!("{failure}"));
    rig.until_whole().await;
    let refused = |checked: &mesh_suite::steered::Checked| checked.last.contains("503") && !checked.healthy;
    rig.until_checked(OLD, NEW, "its agents are back, and say no", refused).await;
}

#[tokio::test]
async fn without_a_quorum_the_name_stays_where_it_is_in_either_region() {
    let mut rig = Rig::raise_steered().await;
    MAJORITY.iter().for_each(|name| rig.kill(name));
    rig.until_without_lease(OLD).await;
    rig.until_checked(OLD, OLD, "its right to write has ended, and it says no", |checked| !checked.healthy).await;

    MAJORITY.iter().for_each(|name| rig.restart(name));
    rig.until_whole().await;
    rig.until_checked(OLD, OLD, "it may write again", |checked| checked.healthy).await;
    fail_over(&rig).await;
    rig.until_checked(NEW, NEW, "the name follows it", |checked| checked.healthy).await;
    MAJORITY.iter().for_each(|name| rig.kill(name));
    rig.until_without_lease(NEW).await;
    assert_eq!((rig.answer(NEW).await, rig.answer(OLD).await), (200, 503));
    rig.until_checked(OLD, NEW, "the old region says no", |checked| !checked.healthy).await;
}

#[tokio::test]
async fn people_are_alerted_if_health_checks_send_clients_back_to_the_fenced_region() {
    let mut rig = Rig::raise_steered().await;
    fail_over(&rig).await;
    let agents = ["agent-usw2-a", "agent-usw2-b"];
    agents.iter().for_each(|name| rig.kill(name));
    until_alert(&rig, "no agent of us-west-2 is connected. If none answers").await;

    Foreign::new(&rig).await.disable_health_checks().await;
    agents.iter().for_each(|name| rig.restart(name));
    until_alert(&rig, "does not lead to us-west-2").await;
    assert_eq!(rig.named().await, OLD);
}

async fn until_alert(rig: &Rig, text: &str) {
    let deadline = Instant::now() + LONG;
    loop {
        let status = rig.ctl(&["--json", "status"]).await.stdout;
        let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
        if status["attention"].to_string().contains(text) {
            return;
        }
        assert!(Instant::now() < deadline, "no alert contains {text:?}: {}", status["attention"]);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

const ZONE: &str = "svc.example.com";
const AGENTS: [&str; 6] =
    ["agent-use1-a", "agent-use1-b", "agent-usw2-a", "agent-usw2-b", "agent-euc1-a", "agent-euc1-b"];

/// A service that is nothing but a name.
fn web(steer: &str, zone: &str) -> String {
    format!(
        "apiVersion: mesh/v1\nservice: web\nwriter: multi\nregions: {{ us-east-1: primary, us-west-2: standby }}\n\
         objectives: {{ rto: 2m, rpo: 0s }}\ntraffic:\n  - name: api\n    steer: {steer}\n    zone-id: {zone}\n    \
         record: api.{zone}\n    active:\n      us-east-1: [{{ type: A, ttl: 5s, values: [192.0.2.1] }}]\n      \
         us-west-2: [{{ type: A, ttl: 5s, values: [192.0.2.2] }}]\n"
    )
}

/// Adds keys and tables to the configuration of each agent, and starts it again.
async fn configure(rig: &mut Rig, keys: &str, tables: impl Fn(usize) -> String) {
    for (nth, agent) in AGENTS.iter().enumerate() {
        let path = rig.path(&format!("{agent}/agent.toml"));
        let text = std::fs::read_to_string(&path).expect("its configuration");
        std::fs::write(&path, format!("{keys}\n{text}\n{}", tables(nth))).expect("written");
        rig.kill(agent);
        rig.restart(agent);
    }
    rig.until_whole().await;
}

async fn until_answered(server: SocketAddr, name: &str, wanted: &str) {
    let deadline = Instant::now() + LONG;
    loop {
        let found = lookup::resolve(&server.to_string(), name).await.map(|address| address.to_string());
        if found.as_deref() == Ok(wanted) {
            return;
        }
        assert!(Instant::now() < deadline, "{server} answers {found:?} for {name}, not {wanted}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_name_on_another_server_follows_a_failover() {
    let Some(server) = NameServer::start(Kind::Bind).await else { return };
    let mut rig = Rig::raise_empty().await;
    let credentials = rig.path("credentials");
    std::fs::create_dir(&credentials).expect("a directory");
    std::fs::write(credentials.join("key"), KEY).expect("a file");
    let table =
        format!("[dns.zones.\"{}\"]\nservers = [\"{}\"]\nkey_file = \"key\"\n", name_server::ZONE, server.address);
    configure(&mut rig, &format!("credentials_dir = {credentials:?}"), |_| table.clone()).await;
    rig.adopt("web", &web("rfc2136", name_server::ZONE)).await;
    let before = rig.ctl(&["failover", "web", "--to", NEW, "--dry-run"]).await;
    assert!(before.stdout.contains("traffic init"), "{before:?}");
    rig.ctl(&["traffic", "init", "web", "--yes"]).await.expect(0);
    let doctor = rig.ctl(&["--json", "doctor", "web"]).await.stdout;
    assert!(doctor.contains("takes updates from here"), "{doctor}");
    rig.ctl(&["failover", "web", "--to", NEW, "--yes"]).await.expect(0);
    until_answered(server.address, name_server::RECORD, "192.0.2.2").await;
}

#[tokio::test]
async fn agents_answer_a_name_as_committed_and_go_on_without_a_quorum() {
    let mut rig = Rig::raise_empty().await;
    let addresses = ports::free(AGENTS.len()).expect("free ports");
    let servers: String =
        addresses.iter().zip(1..).map(|(at, nth)| format!("\"ns{nth}.{ZONE}\" = \"{at}\"\n")).collect();
    let table = |nth: usize| {
        format!("[name_server]\nlisten = \"{}\"\n[name_server.zones.\"{ZONE}\"]\n{servers}", addresses[nth])
    };
    configure(&mut rig, "", table).await;
    rig.adopt("web", &web("mesh-dns", ZONE)).await;
    let name = format!("api.{ZONE}");
    rig.ctl(&["traffic", "init", "web", "--yes"]).await.expect(0);
    for at in &addresses {
        until_answered(*at, &name, "192.0.2.1").await;
    }
    rig.ctl(&["failover", "web", "--to", NEW, "--yes"]).await.expect(0);
    MAJORITY.iter().for_each(|name| rig.kill(name));
    // One that starts without a leader gives the answer that it stored.
    rig.kill(AGENTS[0]);
    rig.restart(AGENTS[0]);
    for at in &addresses {
        until_answered(*at, &name, "192.0.2.2").await;
    }
}
