//! EC2 Auto Scaling groups, and the health of their instances in target groups of Elastic Load Balancing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cloudwatch::{Datum, MetricKey};
use crate::error::ApiError;
use crate::rds::check_supported;
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

/// A group in the world file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AutoScalingEntry {
    pub region: String,
    pub name: String,
    pub min: u32,
    pub max: u32,
    pub desired: u32,
    /// Its instances are registered there.
    #[serde(default)]
    pub target_group: Option<String>,
    /// Processes that do not run, such as `Launch`.
    #[serde(default)]
    pub suspended: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct GroupInstance {
    pub id: String,
    pub in_service_ms: u64,
    /// From then on the load balancer finds it healthy.
    pub healthy_ms: u64,
}

#[derive(Clone, Debug)]
pub struct AutoScalingGroup {
    pub min: u32,
    pub max: u32,
    pub desired: u32,
    pub instances: Vec<GroupInstance>,
    pub target_group: Option<String>,
    pub suspended: Vec<String>,
    pub created_ms: u64,
}

/// By region and name.
pub type AutoScalingGroups = BTreeMap<(String, String), AutoScalingGroup>;

pub fn add(world: &mut World, entry: &AutoScalingEntry) {
    let arn = |name: &String| {
        format!("arn:aws:elasticloadbalancing:{}:{}:targetgroup/{name}/0123456789abcdef", entry.region, world.account)
    };
    let group = AutoScalingGroup {
        min: entry.min,
        max: entry.max,
        desired: entry.desired,
        instances: Vec::new(),
        target_group: entry.target_group.as_ref().map(arn),
        suspended: entry.suspended.clone(),
        created_ms: world.now_ms,
    };
    let key = (entry.region.clone(), entry.name.clone());
    world.groups.insert(key.clone(), group);
    // They run since long ago.
    launch(world, &key, 0, 0);
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "DescribeAutoScalingGroups" => {
            check_supported(input, &["AutoScalingGroupNames", "IncludeInstances", "MaxRecords", "NextToken"])?;
            describe(world, region, input)
        }
        "UpdateAutoScalingGroup" => {
            check_supported(input, &["AutoScalingGroupName", "MinSize", "MaxSize", "DesiredCapacity"])?;
            update(world, region, input)
        }
        other => Err(ApiError::unsupported(format!("autoscaling {other}"))),
    }
}

/// The other service: its part that is about these instances.
pub fn call_elb(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    if call.operation != "DescribeTargetHealth" {
        return Err(ApiError::unsupported(format!("elasticloadbalancing {}", call.operation)));
    }
    check_supported(&call.input, &["TargetGroupArn"])?;
    let arn = call.input.required("TargetGroupArn")?;
    let in_region = world.groups.iter().filter(|((region, _), _)| *region == call.region).map(|(_, group)| group);
    let groups: Vec<&AutoScalingGroup> = in_region.filter(|group| group.target_group.as_ref() == Some(&arn)).collect();
    if groups.is_empty() {
        return Err(ApiError::bad("TargetGroupNotFound", format!("Target groups '{arn}' not found")));
    }
    let now_ms = world.now_ms;
    let registered = groups.iter().flat_map(|group| &group.instances);
    let health = registered.filter(|instance| instance.in_service_ms <= now_ms).map(|instance| {
        let state = if instance.healthy_ms <= now_ms { "healthy" } else { "initial" };
        Node::map()
            .with("Target", Node::map().with("Id", &instance.id).with("Port", 80i64))
            .with("TargetHealth", Node::map().with("State", state))
    });
    Ok(Node::map().with("TargetHealthDescriptions", Node::List("member", health.collect())))
}

fn describe(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    if input.get("NextToken").is_some() {
        return Err(ApiError::unsupported("pages of Auto Scaling groups"));
    }
    let requested = input.str_list("AutoScalingGroupNames");
    let instances = input.bool("IncludeInstances")? != Some(false);
    let is_requested = |name: &String| requested.is_empty() || requested.contains(name);
    let matching = world.groups.iter().filter(|((group_region, name), _)| group_region == region && is_requested(name));
    let rendered = matching.map(|((_, name), group)| render(world, region, name, group, instances)).collect();
    Ok(Node::map().with("AutoScalingGroups", Node::List("member", rendered)))
}

fn update(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let name = input.required("AutoScalingGroupName")?;
    let invalid = |message: &str| ApiError::bad("ValidationError", message);
    let key = (region.to_owned(), name);
    let Some(group) = world.groups.get_mut(&key) else {
        return Err(invalid("AutoScalingGroup name not found - null"));
    };
    let size = |key: &str, now: u32| -> Result<u32, ApiError> {
        match input.int(key)? {
            None => Ok(now),
            Some(provided) => {
                u32::try_from(provided).map_err(|_| ApiError::bad("ValidationError", format!("{key} is negative")))
            }
        }
    };
    let (min, max) = (size("MinSize", group.min)?, size("MaxSize", group.max)?);
    let desired = size("DesiredCapacity", group.desired)?;
    if min > max {
        return Err(invalid("Max bound must be greater than or equal to min bound"));
    }
    if !(min..=max).contains(&desired) {
        return Err(invalid("Desired capacity must be between the specified min size and max size"));
    }
    (group.min, group.max, group.desired) = (min, max, desired);
    let in_service = world.now_ms + world.settings.instance_ms;
    let healthy = in_service + world.settings.target_healthy_ms;
    launch(world, &key, in_service, healthy);
    Ok(Node::map())
}

/// Starts what is missing, and ends the newest of what is too much.
fn launch(world: &mut World, key: &(String, String), in_service_ms: u64, healthy_ms: u64) {
    let Some(group) = world.groups.get(key) else { return };
    let desired = usize::try_from(group.desired).unwrap_or(usize::MAX);
    let is_suspended = |process: &str| group.suspended.iter().any(|name| name == process);
    let missing = if is_suspended("Launch") { 0 } else { desired.saturating_sub(group.instances.len()) };
    let new: Vec<GroupInstance> = (0..missing)
        .map(|_| GroupInstance { id: format!("i-{:017x}", world.next_number()), in_service_ms, healthy_ms })
        .collect();
    if let Some(group) = world.groups.get_mut(key) {
        group.instances.truncate(desired);
        group.instances.extend(new);
    }
}

fn render(world: &World, region: &str, name: &str, group: &AutoScalingGroup, instances: bool) -> Node {
    let instance = |instance: &GroupInstance| {
        Node::map()
            .with("InstanceId", &instance.id)
            .with("AvailabilityZone", format!("{region}a"))
            .with("LifecycleState", if instance.in_service_ms <= world.now_ms { "InService" } else { "Pending" })
            .with("HealthStatus", "Healthy")
            .with("ProtectedFromScaleIn", false)
    };
    let rendered = if instances { group.instances.iter().map(instance).collect() } else { Vec::new() };
    let suspended = group.suspended.iter().map(|process| Node::map().with("ProcessName", process)).collect();
    Node::map()
        .with("AutoScalingGroupName", name)
        .with("MinSize", group.min)
        .with("MaxSize", group.max)
        .with("DesiredCapacity", group.desired)
        .with("DefaultCooldown", 300i64)
        .with("AvailabilityZones", Node::texts("member", [format!("{region}a")]))
        .with("HealthCheckType", "EC2")
        .with("CreatedTime", Node::Time(group.created_ms))
        .with("TargetGroupARNs", Node::texts("member", group.target_group.clone()))
        .with("SuspendedProcesses", Node::List("member", suspended))
        .with("Instances", Node::List("member", rendered))
}

/// What groups with metrics publish.
pub fn sizes(world: &World) -> Vec<(MetricKey, Datum)> {
    let alive = world.groups.iter().filter(|((region, _), _)| world.is_alive(region));
    let metric = |((region, name), group): (&(String, String), &AutoScalingGroup)| {
        let key = MetricKey {
            region: region.clone(),
            namespace: "AWS/AutoScaling".to_owned(),
            name: "GroupDesiredCapacity".to_owned(),
            dimensions: vec![("AutoScalingGroupName".to_owned(), name.clone())],
        };
        (key, Datum::single(world.now_ms, f64::from(group.desired)))
    };
    alive.map(metric).collect()
}

/// For the control API.
pub fn state(world: &World) -> Value {
    let entries = world.groups.iter().map(|((region, name), group)| {
        let healthy = group.instances.iter().filter(|instance| instance.healthy_ms <= world.now_ms).count();
        json!({
            "region": region,
            "name": name,
            "min": group.min,
            "max": group.max,
            "desired": group.desired,
            "healthy": healthy,
        })
    });
    entries.collect()
}
