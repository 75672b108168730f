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
use mesh_demo::double::DoubleClient;
use mesh_demo::shop::{NEW, OLD};
use mesh_demo::{lookup, ports};
use mesh_suite::Harness;
use mesh_suite::external_client::ExternalClient;
use mesh_suite::harness::{LONG_TIMEOUT, describe};
use mesh_support::name_server::{self, KEY, Kind, NameServer};

/// Without them nothing can be committed.
const MAJORITY: [&str; 2] = ["coordinator-2", "coordinator-3"];

async fn fail_over(harness: &Harness) {
    let run = harness.begin_failover().await;
    let result = harness.until_settled(&run).await;
    assert_eq!(result.state, RunState::Done, "{}", describe(&result));
}

/// Changes of Route 53 that anybody has asked for.
async fn changes(harness: &Harness) -> usize {
    let effects = harness.get("effects").await;
    let is_change = |item: &&serde_json::Value| item["service"] == "route53" && item["mutating"] == true;
    effects.as_array().expect("a list").iter().filter(is_change).count()
}

#[tokio::test]
async fn a_name_follows_a_failover_without_route_53_s_control_plane_and_stays_when_the_old_region_is_back() {
    let mut harness = Harness::start_with_health_routing().await;
    assert_eq!(harness.resolved_region().await, OLD);
    let doctor = harness.ctl(&["--json", "doctor", "shop"]).await.stdout;
    for region in [OLD, NEW] {
        assert!(doctor.contains(&format!("health check of {region}")), "{doctor}");
    }
    assert!(!doctor.contains("traffic init"), "nothing is left to set up: {doctor}");
    let before = changes(&harness).await;

    let double = DoubleClient::new(&harness.deployment.ready.aws).expect("it answers");
    harness.deployment.kill_region(&double, OLD).await.unwrap_or_else(|failure| panic!("{failure}"));
    fail_over(&harness).await;
    assert_eq!(harness.resolved_region().await, NEW, "the run is done when the name servers answer the target");
    assert_eq!(changes(&harness).await, before, "nobody needed the control plane");

    harness.deployment.revive(&double, OLD).await.unwrap_or_else(|failure| panic!("{failure}"));
    harness.until_all_connected().await;
    let refused =
        |checked: &mesh_suite::health_routing::HealthCheckStatus| checked.last.contains("503") && !checked.healthy;
    harness.until_health_check(OLD, NEW, "its agents are back, and fail the check", refused).await;
}

#[tokio::test]
async fn without_a_quorum_the_name_stays_where_it_is_in_either_region() {
    let mut harness = Harness::start_with_health_routing().await;
    MAJORITY.iter().for_each(|name| harness.kill(name));
    harness.until_without_lease(OLD).await;
    harness
        .until_health_check(OLD, OLD, "its write lease has ended, and it reports unhealthy", |checked| !checked.healthy)
        .await;

    MAJORITY.iter().for_each(|name| harness.restart(name));
    harness.until_all_connected().await;
    harness.until_health_check(OLD, OLD, "it may write again", |checked| checked.healthy).await;
    fail_over(&harness).await;
    harness.until_health_check(NEW, NEW, "the name follows it", |checked| checked.healthy).await;
    MAJORITY.iter().for_each(|name| harness.kill(name));
    harness.until_without_lease(NEW).await;
    assert_eq!((harness.health_endpoint_status(NEW).await, harness.health_endpoint_status(OLD).await), (200, 503));
    harness.until_health_check(OLD, NEW, "the old region fails the check", |checked| !checked.healthy).await;
}

#[tokio::test]
async fn people_are_alerted_if_health_checks_send_clients_back_to_the_fenced_region() {
    let mut harness = Harness::start_with_health_routing().await;
    fail_over(&harness).await;
    let agents = ["agent-usw2-a", "agent-usw2-b"];
    agents.iter().for_each(|name| harness.kill(name));
    until_alert(&harness, "no agent of us-west-2 is connected. If none answers").await;

    ExternalClient::new(&harness).await.disable_health_checks().await;
    agents.iter().for_each(|name| harness.restart(name));
    until_alert(&harness, "does not resolve to us-west-2").await;
    assert_eq!(harness.resolved_region().await, OLD);
}

async fn until_alert(harness: &Harness, text: &str) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let status = harness.ctl(&["--json", "status"]).await.stdout;
        let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
        if status["alert_conditions"].to_string().contains(text) {
            return;
        }
        assert!(Instant::now() < deadline, "no alert contains {text:?}: {}", status["alert_conditions"]);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

const ZONE: &str = "svc.example.com";
const AGENTS: [&str; 6] =
    ["agent-use1-a", "agent-use1-b", "agent-usw2-a", "agent-usw2-b", "agent-euc1-a", "agent-euc1-b"];

/// A service that is nothing but a name.
fn web(routing: &str, zone: &str) -> String {
    format!(
        "apiVersion: mesh/v1\nservice: web\nwriter: multi\nregions: {{ us-east-1: primary, us-west-2: standby }}\n\
         objectives: {{ rto: 2m, rpo: 0s }}\ntraffic:\n  - name: api\n    routing: {routing}\n    zone-id: {zone}\n    \
         record: api.{zone}\n    active:\n      us-east-1: [{{ type: A, ttl: 5s, values: [192.0.2.1] }}]\n      \
         us-west-2: [{{ type: A, ttl: 5s, values: [192.0.2.2] }}]\n"
    )
}

/// Adds keys and tables to the configuration of each agent, and starts it again.
async fn configure(harness: &mut Harness, keys: &str, tables: impl Fn(usize) -> String) {
    for (nth, agent) in AGENTS.iter().enumerate() {
        let path = harness.path(&format!("{agent}/agent.toml"));
        let text = std::fs::read_to_string(&path).expect("its configuration");
        std::fs::write(&path, format!("{keys}\n{text}\n{}", tables(nth))).expect("written");
        harness.kill(agent);
        harness.restart(agent);
    }
    harness.until_all_connected().await;
}

async fn until_answered(server: SocketAddr, name: &str, expected: &str) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let result = lookup::resolve(&server.to_string(), name).await.map(|address| address.to_string());
        if result.as_deref() == Ok(expected) {
            return;
        }
        assert!(Instant::now() < deadline, "{server} answers {result:?} for {name}, not {expected}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_name_on_another_server_follows_a_failover() {
    let Some(server) = NameServer::start(Kind::Bind).await else { return };
    let mut harness = Harness::start_empty().await;
    let credentials = harness.path("credentials");
    std::fs::create_dir(&credentials).expect("a directory");
    std::fs::write(credentials.join("key"), KEY).expect("a file");
    let table =
        format!("[dns.zones.\"{}\"]\nservers = [\"{}\"]\nkey_file = \"key\"\n", name_server::ZONE, server.address);
    configure(&mut harness, &format!("credentials_dir = {credentials:?}"), |_| table.clone()).await;
    harness.register_service("web", &web("rfc2136", name_server::ZONE)).await;
    let before = harness.ctl(&["failover", "web", "--to", NEW, "--dry-run"]).await;
    assert!(before.stdout.contains("traffic init"), "{before:?}");
    harness.ctl(&["traffic", "init", "web", "--yes"]).await.expect(0);
    let doctor = harness.ctl(&["--json", "doctor", "web"]).await.stdout;
    assert!(doctor.contains("accepts updates from this agent"), "{doctor}");
    harness.ctl(&["failover", "web", "--to", NEW, "--yes"]).await.expect(0);
    until_answered(server.address, name_server::RECORD, "192.0.2.2").await;
}

#[tokio::test]
async fn agents_answer_a_name_as_committed_and_continue_without_a_quorum() {
    let mut harness = Harness::start_empty().await;
    let addresses = ports::free(AGENTS.len()).expect("free ports");
    let servers: String =
        addresses.iter().zip(1..).map(|(at, nth)| format!("\"ns{nth}.{ZONE}\" = \"{at}\"\n")).collect();
    let table = |nth: usize| {
        format!("[name_server]\nlisten = \"{}\"\n[name_server.zones.\"{ZONE}\"]\n{servers}", addresses[nth])
    };
    configure(&mut harness, "", table).await;
    harness.register_service("web", &web("mesh-dns", ZONE)).await;
    let name = format!("api.{ZONE}");
    harness.ctl(&["traffic", "init", "web", "--yes"]).await.expect(0);
    for at in &addresses {
        until_answered(*at, &name, "192.0.2.1").await;
    }
    harness.ctl(&["failover", "web", "--to", NEW, "--yes"]).await.expect(0);
    MAJORITY.iter().for_each(|name| harness.kill(name));
    // One that starts without a leader gives the answer that it stored.
    harness.kill(AGENTS[0]);
    harness.restart(AGENTS[0]);
    for at in &addresses {
        until_answered(*at, &name, "192.0.2.2").await;
    }
}
