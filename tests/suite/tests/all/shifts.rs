//! Traffic in steps, on real processes: the share that clients get, the rollouts of `examples/`, and what overrides them.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use aws_sdk_route53::types::RrType;
use mesh_demo::lookup;
use mesh_suite::Harness;
use mesh_suite::external_client::{ExternalClient, NEW_ALB, OLD_ALB, ZONE, set};
use mesh_suite::harness::LONG_TIMEOUT;
use serde_json::{Value, json};

const EAST: &str = "192.0.2.1";
const WEST: &str = "192.0.2.2";
/// At 10 % so many draws lie within 2.7 points of it, but for one test in ten thousand.
const SAMPLES: u32 = 2_000;

/// Weights of the name's record sets, by what they answer; none for a simple one.
async fn weights(harness: &Harness, record: &str) -> Vec<(String, Option<u64>)> {
    let target = |set: &Value| {
        let value = set["values"][0].as_str().or_else(|| set["alias"]["name"].as_str());
        value.unwrap_or_else(|| panic!("{set} answers nothing")).trim_end_matches('.').to_owned()
    };
    let mut all: Vec<_> =
        harness.records(record).await.iter().map(|set| (target(set), set["weight"].as_u64())).collect();
    all.sort();
    all
}

async fn until_ttl(harness: &Harness, record: &str, ttl: u64) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let sets = harness.records(record).await;
        if !sets.is_empty() && sets.iter().all(|set| set["ttl"] == ttl) {
            return;
        }
        assert!(Instant::now() < deadline, "the TTL is not {ttl}: {sets:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn register_service(harness: &Harness, service: &str, record: &str, east: &str, yaml: &str) {
    let existing = match east == OLD_ALB.1 {
        true => set(record, RrType::A).alias(OLD_ALB, false),
        false => set(record, RrType::A).values(30, &[east]),
    };
    ExternalClient::new(harness).await.upsert(existing.build()).await;
    harness.register_service(service, yaml).await;
    harness.ctl(&["traffic", "init", "--service", service, "--yes"]).await.expect(0);
}

#[tokio::test]
async fn clients_get_the_stated_share_and_a_failover_leaves_no_weight() {
    let harness = Harness::start_empty().await;
    let record = "web.shop.example.com";
    let yaml = format!(
        "apiVersion: mesh/v1\nservice: web\nwriter: multi\nregions: {{ us-east-1: primary, us-west-2: standby }}\n\
         objectives: {{ rto: 2m, rpo: 0s }}\ntraffic:\n  - name: www\n    zone-id: {ZONE}\n    record: {record}\n    active:\n      \
         us-east-1: [{{ type: A, ttl: 30s, values: [{EAST}] }}]\n      us-west-2: [{{ type: A, ttl: 30s, values: [{WEST}] }}]\n\
         policy: {{ ttl-before-move: 10s }}\n"
    );
    register_service(&harness, "web", record, EAST, &yaml).await;

    let none = harness.ctl(&["traffic", "shift", "web", "us-east-1=0", "us-west-2=0", "--yes"]).await;
    assert!(none.code != 0 && none.stderr.contains("every weight is 0"), "{}", none.stderr);
    let output = harness.ctl(&["traffic", "shift", "web", "us-east-1=90", "us-west-2=10", "--yes"]).await.expect(0);
    assert!(output.stderr.contains("before  A 192.0.2.1 (TTL 30 s)"), "the plan shows the records: {}", output.stderr);
    assert!(output.stderr.contains("A weight 10 192.0.2.2"), "{}", output.stderr);
    assert_eq!(weights(&harness, record).await, [(EAST.to_owned(), Some(90)), (WEST.to_owned(), Some(10))]);
    harness.ctl(&["status"]).await.expect(0).assert_contains("us-east-1 90 %, us-west-2 10 %");

    let mut west = 0;
    for _ in 0..SAMPLES {
        let address = lookup::resolve(&harness.deployment.ready.dns, record).await.expect("an address");
        west += u32::from(address.to_string() == WEST);
    }
    let percent = f64::from(west) * 100.0 / f64::from(SAMPLES);
    assert!((7.3..12.7).contains(&percent), "{percent} % of the answers are {WEST}");

    // From a day before a planned move on, resolvers forget the answers sooner.
    let now = harness.ctl(&["--json", "status"]).await.expect(0).json()["now"].as_u64().expect("the mesh's time");
    let later = format!("{:02}:00", (now / 3_600_000 + 2) % 24);
    for (at, ttl) in [(later.as_str(), 10), ("never", 30)] {
        harness.ctl(&["switchover", "web", "--to", "us-west-2", "--yes", "--at", at]).await.expect(0);
        until_ttl(&harness, record, ttl).await;
    }
    assert_eq!(weights(&harness, record).await, [(EAST.to_owned(), Some(90)), (WEST.to_owned(), Some(10))]);

    let moved = harness.ctl(&["failover", "web", "--to", "us-west-2", "--yes"]).await.expect(0);
    assert!(moved.stderr.contains("this ends the shift"), "{}", moved.stderr);
    assert_eq!(weights(&harness, record).await, [(WEST.to_owned(), None)]);
}

/// The example with the names of the double's world, and each soak time a second long.
fn example(text: &str, record: (&str, &str), replaced: &[(&str, &str)]) -> String {
    let mut yaml = text.replace(record.0, record.1);
    for (from, to) in replaced {
        assert!(yaml.contains(from), "the example has no {from}");
        yaml = yaml.replace(from, to);
    }
    let soak = |line: &str| match line.split_once("soak: ") {
        Some((before, _)) => format!("{before}soak: 1s }}"),
        None => line.to_owned(),
    };
    yaml.lines().map(soak).collect::<Vec<_>>().join("\n")
}

async fn publish(harness: &Harness, metric: &str, value: f64) {
    let body = json!({
        "region": "us-east-1", "namespace": "AWS/ApiGateway", "metric": metric,
        "dimensions": { "ApiId": "a1b2c3d4e5" }, "value": value, "minutes": 12,
    });
    harness.post("metrics", &body).await;
}

/// Polls `meshctl status SERVICE --rollout` until it is in this phase.
async fn until_phase(harness: &Harness, service: &str, phase: &str) -> Value {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let status = harness.ctl(&["--json", "status", service, "--rollout"]).await.expect(0).json();
        if status["rollout"]["phase"] == phase {
            return status;
        }
        assert!(Instant::now() < deadline, "{service} is not {phase}: {status}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test]
async fn the_blue_green_runbook_goes_to_lambda_and_back_when_errors_rise() {
    let mut harness = Harness::start_empty().await;
    let record = "store.shop.example.com";
    let yaml = example(
        include_str!("../../../../examples/blue-green.yaml"),
        ("api.shop.example.com", record),
        &[
            ("Z0123456789SHOPEXAMPLE", ZONE),
            ("shop-ecs.us-east-1.elb.amazonaws.com", OLD_ALB.1),
            ("shop-ecs-dr.us-west-2.elb.amazonaws.com", NEW_ALB.1),
            // The double has no API Gateway domain: the other load balancer substitutes for Lambda.
            ("Z1UJRXOUMOOFQ8", NEW_ALB.0),
            ("d-a1b2c3d4e5.execute-api.us-east-1.amazonaws.com", NEW_ALB.1),
            ("interval: 30s", "interval: 1s"),
            ("interval: 10s", "interval: 1s"),
        ],
    );
    let slow = yaml.replacen("soak: 1s", "soak: 48h", 1);
    for (metric, value) in [("5xx", 0.0), ("Count", 100.0), ("Latency", 120.0)] {
        publish(&harness, metric, value).await;
    }
    register_service(&harness, "shop", record, OLD_ALB.1, &slow).await;
    harness.ctl(&["traffic", "rollout", "shop", "--yes"]).await.expect(0);
    until_phase(&harness, "shop", "soaking").await;
    let ecs = |weight| (OLD_ALB.1.to_owned(), weight);
    let lambda = |weight| (NEW_ALB.1.to_owned(), weight);
    let mut ten = vec![ecs(Some(90)), lambda(Some(10))];
    ten.sort();
    assert_eq!(weights(&harness, record).await, ten);

    // The soak time survives a change of leader.
    let before = until_phase(&harness, "shop", "soaking").await["rollout"]["since"].clone();
    let leader = harness.leader().await;
    harness.kill(&leader);
    harness.restart(&leader);
    assert_eq!(until_phase(&harness, "shop", "soaking").await["rollout"]["since"], before);

    // Shorter soak times take effect at once, and the rollout continues to the end.
    harness.register_service("shop", &yaml).await;
    until_phase(&harness, "shop", "done").await;
    assert_eq!(weights(&harness, record).await, [lambda(None)]);

    harness.ctl(&["traffic", "shift", "shop", "us-east-1=100", "--yes"]).await.expect(0);
    harness.register_service("shop", &slow).await;
    harness.ctl(&["traffic", "rollout", "shop", "--yes"]).await.expect(0);
    until_phase(&harness, "shop", "soaking").await;
    publish(&harness, "5xx", 50.0).await;
    let status = until_phase(&harness, "shop", "rolled-back").await;
    let note = status["rollout"]["note"].as_str().unwrap_or_default();
    assert!(note.starts_with("lambda-errors-high: "), "{note}");
    assert_eq!(weights(&harness, record).await, [ecs(None)], "all traffic is back, and no weight is left");
}

#[tokio::test]
async fn the_failback_returns_in_four_steps_and_makes_the_old_region_active() {
    let harness = Harness::start_empty().await;
    let record = "www.shop.example.com";
    let app = |region: &str| harness.deployment.ready.apps[region].clone();
    let yaml = example(
        include_str!("../../../../examples/failback.yaml"),
        ("www.web.example.com", record),
        &[
            ("Z0123456789WEBEXAMPLE", ZONE),
            ("http://web-1.us-east-1.elb.amazonaws.com/health", &format!("http://{}/", app("us-east-1"))),
            ("http://web-2.us-west-2.elb.amazonaws.com/health", &format!("http://{}/", app("us-west-2"))),
            ("web-1.us-east-1.elb.amazonaws.com", OLD_ALB.1),
            ("web-2.us-west-2.elb.amazonaws.com", NEW_ALB.1),
            ("evaluate-target-health: true", "evaluate-target-health: false"),
            ("interval: 10s", "interval: 1s"),
        ],
    );
    register_service(&harness, "web", record, OLD_ALB.1, &yaml).await;
    harness.ctl(&["failover", "web", "--to", "us-west-2", "--yes"]).await.expect(0);
    harness.ctl(&["traffic", "rollout", "web", "failback", "--yes"]).await.expect(0);
    until_phase(&harness, "web", "done").await;
    let history = harness.ctl(&["--json", "run", "list", "web"]).await.expect(0).json();
    let shifts =
        history.as_array().expect("runs").iter().filter(|run| run["kind"] == "shift" && run["state"] == "done");
    assert_eq!(shifts.count(), 4, "10, 50, 90 and 100 %: {history}");
    assert_eq!(weights(&harness, record).await, [(OLD_ALB.1.to_owned(), None)]);
    let web = harness.ctl(&["--json", "status", "web"]).await.expect(0).json();
    assert_eq!(web["active"], "us-east-1", "{web}");

    // The records point to the primary region, and a tenth of the requests still reaches the other load balancer.
    for (region, balancer, requests) in
        [("us-east-1", "app/shop-prod-alb/1", 900.0), ("us-west-2", "app/shop-prod-dr-alb/2", 100.0)]
    {
        let body = json!({
            "region": region, "namespace": "AWS/ApplicationELB", "metric": "RequestCount",
            "dimensions": { "LoadBalancer": balancer }, "value": requests, "minutes": 12,
        });
        harness.post("metrics", &body).await;
    }
    let result = harness.ctl(&["--json", "traffic", "shift", "web"]).await.expect(0).json();
    let text = result["measured"][0]["text"].as_str().unwrap_or_default();
    assert!(text.contains("us-west-2 gets 10.0 % (0 % set)"), "{result}");
    assert_eq!(result["measured"][0]["level"], "warning", "{result}");
}
