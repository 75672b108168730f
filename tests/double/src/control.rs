//! `/_double/`: what a test sees and does from outside the simulated world.

pub mod compute;
pub mod data;

use axum::body::{Body, Bytes};
use http::{Request, Response, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cloudwatch::{Datum, MetricKey};
use crate::double::Double;
use crate::faults::FaultSpec;
use crate::http as web;
use crate::rds::{Instance, Write, replication};
use crate::world::{RegionState, World};
use crate::{autoscaling, dynamodb, elasticache, lambda, rds};

pub const PREFIX: &str = "/_double/";

pub fn handle(double: &Double, request: &Request<Bytes>) -> Response<Body> {
    let path = request.uri().path().strip_prefix(PREFIX).unwrap_or_default();
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let result = match (request.method().as_str(), parts.as_slice()) {
        ("GET", ["effects"]) => Ok(double.log(|log| json!(log.all()))),
        ("GET", ["activities"]) => Ok(double.world(|world| json!(world.activities.all()))),
        ("GET", ["faults"]) => Ok(double.faults(|faults| json!(faults.all()))),
        ("POST", ["faults"]) => add_fault(double, request.body()),
        ("DELETE", ["faults", id]) => remove_fault(double, id),
        ("POST", ["regions", region]) => set_region(double, region, request.body()),
        ("GET", ["settings"]) => Ok(double.world(|world| json!(world.settings))),
        ("POST", ["settings"]) => change_settings(double, request.body()),
        ("GET", ["state"]) => Ok(double.world(state)),
        ("GET", ["writing"]) => Ok(double.world(|world| json!(world.rds.writing.all()))),
        ("POST", ["metrics"]) => publish(double, request.body()),
        ("POST", ["zones", id]) => lock_zone(double, id, request.body()),
        ("POST", ["rds", region, id]) => optimize_storage(double, region, id, request.body()),
        ("POST", ["links"]) => set_links(double, request.body()),
        ("GET", ["queues", name]) => Ok(double.world(|world| queue_messages(world, name))),
        ("POST", ["eks", region, cluster, group]) => {
            compute::patch_node_group(double, region, cluster, group, request.body())
        }
        ("POST", ["kubernetes", region, cluster, namespace]) => {
            compute::set_quota(double, region, cluster, namespace, request.body())
        }
        ("POST", ["access", region, cluster]) => compute::set_access(double, region, cluster, request.body()),
        ("POST", ["msk", region, name]) => compute::set_msk_state(double, region, name, request.body()),
        ("POST", ["policies", name]) => compute::set_policy(double, name, request.body()),
        ("POST", ["tables", region, name]) => data::table(double, region, name, request.body()),
        ("POST", ["buckets", name]) => data::bucket(double, name, request.body()),
        ("GET", ["tables", name, first, other]) => data::compare_tables(double, name, first, other),
        ("GET", ["buckets", first, other]) => data::compare_buckets(double, first, other),
        ("GET", ["health"]) => Ok(json!({ "status": "UP" })),
        _ => Err((StatusCode::NOT_FOUND, format!("no such control: {} {path}", request.method()))),
    };
    match result {
        Ok(value) => web::json(StatusCode::OK, &value),
        Err((status, reason)) => web::json(status, &json!({ "error": reason })),
    }
}

type ControlResult = Result<Value, (StatusCode, String)>;

fn bad(reason: impl ToString) -> (StatusCode, String) {
    (StatusCode::BAD_REQUEST, reason.to_string())
}

fn add_fault(double: &Double, body: &[u8]) -> ControlResult {
    let spec: FaultSpec = serde_json::from_slice(body).map_err(bad)?;
    double.faults(|faults| faults.add(spec)).map(|id| json!({ "id": id })).map_err(bad)
}

fn remove_fault(double: &Double, id: &str) -> ControlResult {
    let id = id.parse().map_err(bad)?;
    if double.faults(|faults| faults.remove(id)) {
        Ok(json!({ "id": id }))
    } else {
        Err((StatusCode::NOT_FOUND, format!("no fault {id}")))
    }
}

fn set_region(double: &Double, region: &str, body: &[u8]) -> ControlResult {
    let body: Value = serde_json::from_slice(body).map_err(bad)?;
    let state = body.get("state").cloned().unwrap_or_default();
    let state: RegionState = serde_json::from_value(state).map_err(bad)?;
    if double.world(|world| world.set_region(region, state)) {
        Ok(json!({ "region": region, "state": state }))
    } else {
        Err((StatusCode::NOT_FOUND, format!("no region {region}")))
    }
}

fn lock_zone(double: &Double, id: &str, body: &[u8]) -> ControlResult {
    let locked = flag(body, "locked")?;
    double.world(|world| {
        world.route53.zones.get_mut(id).ok_or_else(|| bad(format!("no zone {id}")))?.locked = locked;
        Ok(json!({ "zone": id, "locked": locked }))
    })
}

fn optimize_storage(double: &Double, region: &str, id: &str, body: &[u8]) -> ControlResult {
    let optimizing = flag(body, "storage_optimization")?;
    double.world(|world| {
        world.rds.find_mut(region, id).map_err(|error| bad(error.message))?.optimizing_storage = optimizing;
        Ok(json!({ "instance": format!("{region}/{id}"), "storage_optimization": optimizing }))
    })
}

fn flag(body: &[u8], name: &str) -> Result<bool, (StatusCode, String)> {
    let body: Value = serde_json::from_slice(body).map_err(bad)?;
    body.get(name).and_then(Value::as_bool).ok_or_else(|| bad(format!("the body needs {name}")))
}

/// All pairs of regions that do not reach each other; the others do from now on.
fn set_links(double: &Double, body: &[u8]) -> ControlResult {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Links {
        cut: Vec<(String, String)>,
    }
    let Links { cut } = serde_json::from_slice(body).map_err(bad)?;
    double
        .world(|world| world.set_links(&cut))
        .map_err(|region| (StatusCode::NOT_FOUND, format!("no region {region}")))?;
    Ok(json!({ "cut": cut }))
}

/// A value of a metric for each minute from so many before now to so many after: AWS's own services publish without a call.
fn publish(double: &Double, body: &[u8]) -> ControlResult {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct MetricRequest {
        region: String,
        namespace: String,
        metric: String,
        dimensions: std::collections::BTreeMap<String, String>,
        value: f64,
        minutes: u64,
    }
    const MINUTE_MS: u64 = 60_000;
    let MetricRequest { region, namespace, metric, dimensions, value, minutes } =
        serde_json::from_slice(body).map_err(bad)?;
    double.world(|world| {
        let first = world.now_ms.saturating_sub(minutes.saturating_mul(MINUTE_MS));
        let key = MetricKey { region, namespace, name: metric, dimensions: dimensions.into_iter().collect() };
        for minute in 0..=minutes.saturating_mul(2) {
            let datum = Datum::single(first + minute * MINUTE_MS, value);
            world.cloudwatch.record(key.clone(), "None", datum).map_err(|error| bad(error.message))?;
        }
        Ok(json!({ "published": minutes * 2 + 1 }))
    })
}

fn change_settings(double: &Double, body: &[u8]) -> ControlResult {
    let patch: Value = serde_json::from_slice(body).map_err(bad)?;
    double.world(|world| {
        world.settings = world.settings.patched(&patch).map_err(bad)?;
        Ok(json!(world.settings))
    })
}

fn state(world: &mut World) -> Value {
    let instances: Vec<Value> = world
        .rds
        .instances
        .values()
        .map(|instance| {
            let groups: Vec<Value> =
                instance.groups.iter().map(|(id, state)| json!({ "id": id, "status": state.name() })).collect();
            json!({
                "region": instance.key.region,
                "id": instance.key.id,
                "status": instance.status.name(),
                "port": instance.port(),
                "read_only": instance.read_only,
                "serving": instance.serving,
                "source": instance.source.as_ref().map(ToString::to_string),
                "security_groups": groups,
                "backup_retention": instance.backup_retention,
                "writes": instance.writes.len(),
                "lost_writes": lost_writes(world, instance),
                "replica_lag_ms": replication::lag_ms(instance, world.now_ms),
            })
        })
        .collect();
    let zones: Vec<Value> = world
        .route53
        .zones
        .values()
        .map(|zone| json!({ "id": zone.id, "name": zone.name, "records": zone.records, "published": zone.published }))
        .collect();
    let checks = world.route53.health_checks.values();
    let checks = checks
        .map(|check| json!({ "id": check.id, "path": check.path, "healthy": check.is_healthy(), "last": check.last }));
    let checks: Vec<Value> = checks.collect();
    json!({
        "now_ms": world.now_ms,
        "health_checks": checks,
        "regions": world.regions,
        "links_cut": world.links_cut,
        "instances": instances,
        "zones": zones,
        "tables": dynamodb::describe::state(world),
        "buckets": data::buckets(world),
        "eks": compute::eks(world),
        "ecs": compute::ecs(world),
        "msk": compute::msk(world),
        "apis": compute::apis(world),
        "aurora": rds::global::state(world),
        "caches": elasticache::state(world),
        "auto_scaling": autoscaling::state(world),
        "event_sources": lambda::state(world),
        "settings": world.settings,
    })
}

/// How many, and when the first and the last of them were accepted.
fn lost_writes(world: &World, instance: &Instance) -> Value {
    let lost = replication::lost_writes(world, instance);
    let at = |write: Option<&Write>| write.map(|write| write.at_ms);
    json!({ "count": lost.len(), "first_at_ms": at(lost.first()), "last_at_ms": at(lost.last()) })
}

/// Every message that ever arrived in the queues of that name, also those that a client has deleted.
fn queue_messages(world: &mut World, name: &str) -> Value {
    let queues = world.sqs.queues.iter().filter(|(key, _)| key.name == name);
    let messages = queues.flat_map(|(key, queue)| {
        queue.arrived.iter().map(|message| {
            json!({
                "region": key.region,
                "message_id": message.id,
                "body": message.body,
                "group": message.group,
                "deduplication_id": message.deduplication,
                "at_ms": message.sent_ms,
            })
        })
    });
    messages.collect()
}
