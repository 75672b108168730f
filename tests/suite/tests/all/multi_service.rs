//! Several services at once: what moves, in which order, and every kind of record there and back.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use aws_sdk_route53::types::{ResourceRecordSetFailover as Role, RrType};
use mesh_core::state::run::{RequiredAction, RunState};
use mesh_suite::external_client::{NEW_ALB, OLD_ALB, set};
use mesh_suite::{ExternalClient, Harness};
use serde_json::{Value, json};

const OLD: &str = "us-east-1";
const NEW: &str = "us-west-2";

/// The names of the three services, one kind of record each.
const ALIAS: &str = "accounts.shop.example.com";
const CNAME: &str = "login.shop.example.com";
const WEIGHTED: &str = "orders.shop.example.com";
const PAIR: &str = "front.shop.example.com";

/// `front` depends on `orders`, which depends on `accounts` and on the demo's own service with its database.
const SERVICES: [(&str, &str); 3] = [("accounts", "[]"), ("orders", "[accounts, shop]"), ("front", "[orders]")];

fn alb(region: &str) -> (&'static str, &'static str) {
    if region == OLD { OLD_ALB } else { NEW_ALB }
}

fn other(region: &str) -> &'static str {
    if region == OLD { NEW } else { OLD }
}

/// What each name answers while `region` is active, as the double shows it.
fn expected(name: &str, region: &str) -> Vec<Value> {
    let set = |kind: &str, ttl: Value, values: Vec<String>, alias: Value| {
        json!({
            "name": format!("{name}."), "kind": kind, "set_identifier": null, "weight": null, "failover": null,
            "ttl": ttl, "values": values, "alias": alias, "health_check": null,
        })
    };
    let alias = |region: &str, evaluate: bool| {
        let (zone, name) = alb(region);
        json!({ "zone": zone, "name": format!("{name}."), "evaluate_target_health": evaluate })
    };
    let cname = |region: &str, ttl: u32| set("CNAME", json!(ttl), vec![alb(region).1.to_owned()], Value::Null);
    let with = |mut set: Value, key: &str, value: Value, identifier: &str| {
        set[key] = value;
        set["set_identifier"] = json!(identifier);
        set
    };
    match name {
        ALIAS => vec![set("A", Value::Null, Vec::new(), alias(region, true))],
        CNAME => vec![cname(region, 45)],
        WEIGHTED => [OLD, NEW]
            .map(|location| {
                with(cname(location, 30), "weight", json!(if location == region { 100 } else { 0 }), location)
            })
            .to_vec(),
        _ => [("first", region, "PRIMARY"), ("second", other(region), "SECONDARY")]
            .map(|(identifier, location, role)| {
                let set = set("A", Value::Null, Vec::new(), alias(location, false));
                with(set, "failover", json!(role), identifier)
            })
            .to_vec(),
    }
}

async fn create_records(external: &ExternalClient) {
    external.upsert(set(ALIAS, RrType::A).alias(OLD_ALB, true).build()).await;
    external.upsert(set(CNAME, RrType::Cname).values(45, &[OLD_ALB.1]).build()).await;
    external.upsert(set(WEIGHTED, RrType::Cname).values(30, &[OLD_ALB.1]).weight(OLD, 100).build()).await;
    external.upsert(set(WEIGHTED, RrType::Cname).values(30, &[NEW_ALB.1]).weight(NEW, 0).build()).await;
    external.upsert(set(PAIR, RrType::A).alias(OLD_ALB, false).failover("first", Role::Primary).build()).await;
    external.upsert(set(PAIR, RrType::A).alias(NEW_ALB, false).failover("second", Role::Secondary).build()).await;
}

/// One set of a name while a region is active, as a line of the manifest.
fn line(set: &Value) -> String {
    let mut fields = vec![format!("type: {}", set["kind"].as_str().expect("a kind"))];
    match &set["alias"] {
        Value::Null => {
            fields.push(format!("ttl: {}s", set["ttl"]));
            fields.push(format!("values: [{}]", set["values"][0].as_str().expect("a value")));
        }
        alias => fields.push(format!(
            "alias: {{ zone-id: {}, dns-name: {}, evaluate-target-health: {} }}",
            alias["zone"].as_str().expect("a zone"),
            alias["name"].as_str().expect("a name").trim_end_matches('.'),
            alias["evaluate_target_health"]
        )),
    }
    for (key, name) in [("set_identifier", "set-identifier"), ("failover", "failover")] {
        if let Some(value) = set[key].as_str() {
            fields.push(format!("{name}: {}", if key == "failover" { value.to_lowercase() } else { value.to_owned() }));
        }
    }
    if let Some(weight) = set["weight"].as_u64() {
        fields.push(format!("weight: {weight}"));
    }
    format!("        - {{ {} }}\n", fields.join(", "))
}

fn manifest(service: &str, needs: &str, port: u16) -> String {
    let names: &[&str] = match service {
        "accounts" => &[ALIAS, CNAME],
        "orders" => &[WEIGHTED],
        _ => &[PAIR],
    };
    let (mut traffic, mut verify) = (String::new(), String::new());
    for (name, nth) in names.iter().zip(1..) {
        traffic.push_str(&format!(
            "  - name: record-{nth}\n    zone-id: ZMAIP0000000000\n    record: {name}\n    active:\n"
        ));
        for region in [OLD, NEW] {
            let sets: String = expected(name, region).iter().map(line).collect();
            traffic.push_str(&format!("      {region}:\n{sets}"));
        }
        verify.push_str(&format!(
            "  - name: record-{nth}\n    url: http://{name}:{port}/\n    body-contains: '\"region\":\"{{region}}\"'\n"
        ));
    }
    format!(
        "apiVersion: mesh/v1\nservice: {service}\nwriter: multi\nregions: {{ {OLD}: primary, {NEW}: standby }}\n\
         depends-on: {needs}\nobjectives: {{ rto: 2m, rpo: 0s }}\ntraffic:\n{traffic}verify:\n{verify}"
    )
}

/// The three services, stored and set up.
async fn start() -> Harness {
    let harness = Harness::start().await;
    create_records(&ExternalClient::new(&harness).await).await;
    let port = mesh_demo::shop::app_port(&harness.deployment.ready).expect("the double runs applications");
    for (service, needs) in SERVICES {
        harness.register_service(service, &manifest(service, needs, port)).await;
    }
    let setup = ["traffic", "init", "--service", "accounts", "--service", "orders", "--service", "front", "--yes"];
    harness.ctl(&setup).await.expect(0);
    for name in [ALIAS, CNAME, WEIGHTED, PAIR] {
        assert_eq!(harness.records(name).await, expected(name, OLD), "the set-up adopts the records as they are");
    }
    harness
}

fn names(value: &Value) -> Vec<String> {
    let all = value.as_array().cloned().unwrap_or_default();
    all.iter().map(|item| item["service"].as_str().unwrap_or_default().to_owned()).collect()
}

#[tokio::test]
async fn services_move_in_dependency_order_and_back_with_every_kind_of_record() {
    let harness = start().await;
    let plan = async |extra: &[&str]| {
        let args = [&["--json", "failover", "--show-plan", "--to", NEW], extra].concat();
        harness.ctl(&args).await
    };
    let all = plan(&[]).await.expect(0).json();
    let waves: Vec<(String, u64)> = all["plans"]
        .as_array()
        .expect("plans")
        .iter()
        .map(|plan| (plan["service"].as_str().unwrap_or_default().to_owned(), plan["wave"].as_u64().unwrap_or(99)))
        .collect();
    let wave = |service: &str| waves.iter().find(|(name, _)| name == service).map(|(_, wave)| *wave);
    assert_eq!(wave("accounts"), wave("shop"), "{waves:?}");
    assert!(wave("accounts") < wave("orders") && wave("orders") < wave("front"), "{waves:?}");

    // Only what is named.
    harness.ctl(&["failover", "--to", NEW, "--service", "accounts", "--yes"]).await.expect(0);
    for (name, region) in [(ALIAS, NEW), (CNAME, NEW), (WEIGHTED, OLD), (PAIR, OLD)] {
        assert_eq!(harness.records(name).await, expected(name, region));
    }
    let from = plan(&["--from", OLD]).await.expect(0).json();
    assert_eq!(names(&from["plans"]).len(), 3, "{from}");
    assert_eq!(names(&from["skipped"]), ["accounts"], "{from}");
    let nothing = plan(&["--from", NEW]).await.expect(3);
    assert!(nothing.stderr.contains("it is active in us-east-1, not in us-west-2"), "{}", nothing.stderr);
    let twice = harness.ctl(&["failover", "--to", NEW, "--service", "accounts", "--service", "orders", "--yes"]).await;
    assert!(twice.expect(3).stderr.contains("accounts"));

    // The rest, each after what it depends on.
    let output = harness.ctl(&["--json", "failover", "--to", NEW, "--yes"]).await.expect(0);
    let moved = output.json();
    assert_eq!(names(&moved["skipped"]), ["accounts"], "{moved}");
    assert!(
        moved["skipped"][0]["reason"].as_str().is_some_and(|reason| reason.contains("active in us-west-2 already"))
    );
    let run = |service: &str| {
        let runs = moved["runs"].as_array().expect("runs");
        runs.iter().find(|run| run["service"] == service).cloned().unwrap_or_else(|| panic!("{service}: {moved}"))
    };
    let (started_at, result) =
        (|service: &str| run(service)["started_at"].as_u64(), |service: &str| run(service)["ended_at"].as_u64());
    assert!(started_at("shop").is_some() && result("front").is_some(), "{moved}");
    assert!(result("shop") <= started_at("orders") && result("orders") <= started_at("front"), "{moved}");
    for name in [ALIAS, CNAME, WEIGHTED, PAIR] {
        assert_eq!(harness.records(name).await, expected(name, NEW));
    }
    assert!(harness.accepts_writes(NEW).await && !harness.accepts_writes(OLD).await);

    // A multi-writer service goes back as it came; the database stays.
    let back = ["--service", "accounts", "--service", "orders", "--service", "front", "--yes"];
    harness.ctl(&[&["failover", "--to", OLD], &back[..]].concat()).await.expect(0);
    for name in [ALIAS, CNAME, WEIGHTED, PAIR] {
        assert_eq!(harness.records(name).await, expected(name, OLD));
    }
    assert!(harness.accepts_writes(NEW).await && !harness.accepts_writes(OLD).await);
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

#[tokio::test]
async fn a_wave_that_is_blocked_lets_no_later_one_begin_and_an_abort_rolls_it_back() {
    let harness = start().await;
    let external = ExternalClient::new(&harness).await;
    external.remove_token(&harness, WEIGHTED).await;
    let output = harness
        .ctl(&["--json", "failover", "--to", NEW, "--service", "orders", "--service", "front", "--yes"])
        .await
        .expect(6);
    let blocked = output.json();
    assert_eq!(blocked["not_started"], json!(["front"]), "{blocked}");
    assert!(output.stderr.contains("not started, since an earlier wave is not done: front"), "{}", output.stderr);
    let id = blocked["runs"][0]["run"].as_str().expect("a run").parse().expect("its name");
    let run = harness.mesh().run(&id).await.expect("the run");
    assert!(matches!(&run.state, RunState::Blocked { need: RequiredAction::Decision { .. }, .. }), "{:?}", run.state);
    assert_eq!(harness.records(WEIGHTED).await, expected(WEIGHTED, OLD));

    // Nothing was changed, so an abort has nothing to fear; then the token is set up again and the service moves.
    harness.ctl(&["run", "abort", id.as_str(), "--reason", "the token is gone", "--yes"]).await.expect(0);
    let result = harness.until_settled(&id).await;
    assert_eq!(result.state, RunState::Compensated, "{}", mesh_suite::harness::describe(&result));
    harness.ctl(&["traffic", "init", "--service", "orders", "--yes"]).await.expect(0);
    harness.ctl(&["failover", "--to", NEW, "--service", "orders", "--service", "front", "--yes"]).await.expect(0);
    assert_eq!(harness.records(WEIGHTED).await, expected(WEIGHTED, NEW));
    assert_eq!(harness.records(PAIR).await, expected(PAIR, NEW));
}
