//! The plans are those of tests/moto/soak_terraform.py, without the attributes that no rule reads.

use mesh_core::model::ids::RegionId;
use serde_json::{Value, json};

use super::blocks::Blocks;
use super::plan::Plan;
use super::rules::{ProtectedService, check};

const EAST: Option<&str> = Some("us-east-1");
const WEST: Option<&str> = Some("us-west-2");
const ORDERS: &str = "tests/fixtures/plans/orders.yaml";
const PRIMARY: &str = "aws_db_instance.primary";
const REPLICA: &str = "aws_db_instance.replica";
const RECORD: &str = "aws_route53_record.api";

#[test]
fn a_plan_may_not_undo_a_failover_or_a_reprotect() {
    for (plan, address, reason) in [
        ("failover", PRIMARY, "open a fence"),
        ("failover", REPLICA, "changes `replicate_source_db`"),
        ("failover", RECORD, "move the name"),
        ("renamed", PRIMARY, "changes `identifier`"),
        ("cleanup", PRIMARY, "promote a replica"),
        ("replace", REPLICA, "delete the writer"),
        ("replace", PRIMARY, "second writer"),
        ("unknown", REPLICA, "unknown until apply"),
        ("unknown", "aws_vpc_security_group_ingress_rule.all", "open a fence"),
    ] {
        assert_refused(&recorded(plan, address), WEST, reason);
    }
}

#[test]
fn a_new_ttl_passes_only_with_the_address_of_the_active_region() {
    let ttl = recorded("ttl", RECORD);
    assert_eq!(reasons(ORDERS, &ttl, EAST), "");
    assert_refused(&ttl, WEST, "stale");
    assert_refused(&ttl, None, "--active");
}

#[test]
fn a_rule_of_the_fence_group_may_not_admit_other_clients() {
    let mut rule = recorded("unknown", "aws_vpc_security_group_ingress_rule.all");
    rule["change"]["actions"] = json!(["update"]);
    rule["change"]["before"] = rule["change"]["after"].clone();
    rule["change"]["after"]["cidr_ipv4"] = json!("0.0.0.0/0");
    assert_refused(&rule, WEST, "changes `cidr_ipv4`");
}

#[test]
fn only_a_known_standby_may_be_deleted() {
    let replica = deletion(recorded("ttl", REPLICA));
    assert_eq!(reasons(ORDERS, &replica, EAST), "");
    assert_refused(&replica, WEST, "delete the writer");
    assert_refused(&replica, None, "--active");
    assert_refused(&deletion(recorded("renamed", PRIMARY)), WEST, "former primary");
    assert_refused(&deletion(recorded("ttl", RECORD)), EAST, "without an answer");
}

#[test]
fn an_instance_may_be_created_only_as_a_known_replica() {
    let mut replica = creation(recorded("ttl", REPLICA));
    assert_eq!(reasons(ORDERS, &replica, None), "");
    make_unknown(&mut replica, "replicate_source_db");
    assert_refused(&replica, EAST, "second writer");
    make_unknown(&mut replica, "identifier");
    assert_refused(&replica, EAST, "`identifier` is unknown");
}

#[test]
fn a_new_record_is_recognized_in_every_spelling() {
    let mut record = creation(recorded("ttl", RECORD));
    make_unknown(&mut record, "fqdn");
    for name in ["api", "API.example.com."] {
        record["change"]["after"]["name"] = json!(name);
        assert_refused(&record, EAST, "move the name");
    }
}

#[test]
fn other_objects_may_change() {
    for (address, attribute, value) in [
        (PRIMARY, "identifier", "orders-archive"),
        (PRIMARY, "region", "eu-west-1"),
        (RECORD, "zone_id", "ZOTHER"),
        (RECORD, "type", "TXT"),
    ] {
        let mut other = recorded("failover", address);
        for side in ["before", "after"] {
            other["change"][side][attribute] = json!(value);
        }
        assert_eq!(reasons(ORDERS, &other, WEST), "", "{attribute}");
    }
}

#[test]
fn clusters_caches_event_sources_and_throttles_are_protected() {
    let mapping = json!({ "uuid": "11111111-1111-4111-8111-111111111111" });
    let cache = json!({ "global_replication_group_id": "ldgnf-shop" });
    let stage = json!({ "api_id": "a1b2c3d4e5", "name": "prod" });
    for (example, resource_type, identity, attribute) in [
        ("aurora", "aws_rds_cluster", json!({ "cluster_identifier": "shop-east" }), "global_cluster_identifier"),
        ("aurora", "aws_elasticache_global_replication_group", cache, "primary_replication_group_id"),
        ("aurora", "aws_lambda_event_source_mapping", mapping, "enabled"),
        ("api-gateway", "aws_apigatewayv2_stage", stage, "default_route_settings"),
    ] {
        let manifest = format!("../examples/{example}.yaml");
        let change = json!({ "actions": ["update"], "before": identity, "after": identity, "after_unknown": {} });
        let mut resource = json!({ "address": "a.b", "mode": "managed", "type": resource_type, "change": change });
        assert_eq!(reasons(&manifest, &resource, WEST), "");
        make_unknown(&mut resource, attribute);
        assert!(reasons(&manifest, &resource, WEST).contains(attribute), "{resource_type}");
    }
}

#[test]
fn only_a_renamed_instance_is_removed_and_its_successor_imported() {
    let imports = |resource: &Value| Blocks::new(&[service(ORDERS, None)], &plan(resource)).imports;
    assert!(imports(&recorded("failover", PRIMARY)).is_empty());
    let mut renamed = recorded("renamed", PRIMARY);
    for (from, to, removal) in [
        ("aws_db_instance.a", "aws_db_instance.a_v2", "destroy = false"),
        ("aws_db_instance.a_v2", "aws_db_instance.a_v3", "destroy = false"),
        ("module.db.aws_db_instance.a[0]", "module.db.aws_db_instance.a[0]", "state rm"),
    ] {
        renamed["address"] = json!(from);
        let hcl = imports(&renamed).remove(0).hcl;
        assert!(hcl.contains(removal) && hcl.contains(&format!("to = {to}\n  id = \"orders@us-east-1\"")), "{hcl}");
    }
}

#[test]
fn only_a_complete_plan_of_a_known_format_is_read() {
    for (text, reason) in [
        ("", "not a plan"),
        ("PK\u{3}\u{4}", "not a plan"),
        (r#"{"format_version":"1.0","values":{}}"#, "a state"),
        (r#"{"format_version":"2.0","planned_values":{}}"#, "version"),
        (r#"{"format_version":"1.2","planned_values":{},"errored":true}"#, "incomplete"),
        (r#"{"resource_changes":[{"change":{"actions":["swap"]}}]}"#, "swap"),
    ] {
        let error = Plan::parse(text.as_bytes()).err().expect("refused").to_string();
        assert!(error.contains(reason), "{error}");
    }
}

fn assert_refused(resource: &Value, active: Option<&str>, reason: &str) {
    let reasons = reasons(ORDERS, resource, active);
    assert!(reasons.contains(reason), "expected {reason:?}, got {reasons:?} for {resource}");
}

fn reasons(manifest: &str, resource: &Value, active: Option<&str>) -> String {
    check(&plan(resource), &[service(manifest, active)], &[]).into_iter().map(|violation| violation.reason).collect()
}

fn service(path: &str, active: Option<&str>) -> ProtectedService {
    let manifest = mesh_manifest::parse(&read(path), path).unwrap();
    ProtectedService::from_manifest(&manifest, active.map(|region| RegionId::new(region).unwrap()).as_ref())
}

fn plan(resource: &Value) -> Plan {
    let plan = json!({ "format_version": "1.2", "planned_values": {}, "resource_changes": [resource] });
    Plan::parse(plan.to_string().as_bytes()).unwrap()
}

fn recorded(plan: &str, address: &str) -> Value {
    let plan: Value = serde_json::from_str(&read(&format!("tests/fixtures/plans/{plan}.json"))).unwrap();
    plan["resource_changes"].as_array().unwrap().iter().find(|resource| resource["address"] == address).unwrap().clone()
}

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn creation(mut resource: Value) -> Value {
    resource["change"]["actions"] = json!(["create"]);
    resource["change"]["before"] = Value::Null;
    resource
}

fn deletion(mut resource: Value) -> Value {
    resource["change"]["actions"] = json!(["delete"]);
    resource["change"]["after"] = Value::Null;
    resource
}

fn make_unknown(resource: &mut Value, attribute: &str) {
    resource["change"]["after"].as_object_mut().unwrap().remove(attribute);
    resource["change"]["after_unknown"][attribute] = json!(true);
}
