//! The record sets of a name in Terraform.

use serde_json::{Value, json};

use crate::dns::{RecordData, RecordKind, RecordSet, RoutingPolicy, TrafficRecord};
use crate::terraform::{Hazard, Selector, TerraformResource, TerraformType};

const MOVES_NAME: Hazard = "move the name";

const RECORD: TerraformType = TerraformType {
    name: "aws_route53_record",
    protected: &[
        ("alias", MOVES_NAME),
        ("failover_routing_policy", MOVES_NAME),
        ("health_check_id", MOVES_NAME),
        ("records", MOVES_NAME),
        ("set_identifier", MOVES_NAME),
        ("type", MOVES_NAME),
        ("weighted_routing_policy", MOVES_NAME),
    ],
    ignore_changes: &["alias", "failover_routing_policy", "health_check_id", "records", "weighted_routing_policy"],
    on_create: Some(MOVES_NAME),
    replica_attribute: None,
    on_delete: Some("leave the name without an answer"),
};

pub(super) fn resource(name: &TrafficRecord) -> TerraformResource {
    let TrafficRecord { record, zone_id, .. } = name;
    // `name` may be relative to the zone, and `fqdn` is unknown until the record exists.
    let relative = record.match_indices('.').filter_map(|(end, _)| record.get(..end));
    let resource = RECORD
        .select(None, Selector::any_of("name", [record.as_str(), ""].into_iter().chain(relative)))
        .and(Selector::new("fqdn", record))
        .and(Selector::any_of("zone_id", [zone_id.as_str(), &format!("/hostedzone/{zone_id}")]))
        .and(Selector::any_of("type", [RecordKind::A, RecordKind::Aaaa, RecordKind::Cname].map(RecordKind::as_str)));
    // Route 53 has no partial update: a new TTL is sent with the addresses that the plan has read.
    let answers = name.active.iter().map(|(region, sets)| (region.clone(), sets.iter().map(attributes).collect()));
    TerraformResource { rewrites: name.routing.changes_records().then(|| answers.collect()), ..resource }
}

fn attributes(set: &RecordSet) -> Value {
    let (records, alias) = match &set.data {
        RecordData::Values { values, .. } => (json!(values), Value::Null),
        RecordData::Alias { dns_name, .. } => (Value::Null, json!([{ "name": dns_name }])),
    };
    let (weighted, failover) = match set.routing {
        RoutingPolicy::Simple => (Value::Null, Value::Null),
        RoutingPolicy::Weighted(weight) => (json!([{ "weight": weight }]), Value::Null),
        RoutingPolicy::FailoverPrimary => (Value::Null, json!([{ "type": "PRIMARY" }])),
        RoutingPolicy::FailoverSecondary => (Value::Null, json!([{ "type": "SECONDARY" }])),
    };
    json!({
        "type": set.kind.as_str(),
        "set_identifier": set.set_identifier,
        "health_check_id": set.health_check_id,
        "records": records,
        "alias": alias,
        "weighted_routing_policy": weighted,
        "failover_routing_policy": failover,
    })
}
