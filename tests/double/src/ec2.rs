//! EC2: VPCs, security groups, and the instances that SSM sends commands to. Their members are named as on the wire.

use std::collections::BTreeMap;

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Span, Store};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

/// Far below AWS's quotas, and enough for a test.
const INSTANCES_MAX: i64 = 100;

type Tags = BTreeMap<String, String>;

/// Each by its id.
#[derive(Debug, Default)]
pub struct Ec2 {
    vpcs: Store<Vpc>,
    groups: Store<Group>,
    instances: Store<Instance>,
}

#[derive(Debug)]
struct Vpc {
    creation: Span,
    cidr: String,
    tags: Tags,
}

#[derive(Debug)]
struct Group {
    name: String,
    vpc: String,
    ingress: Vec<Rule>,
}

#[derive(Debug, PartialEq, Eq)]
struct Rule {
    protocol: String,
    ports: (Option<i64>, Option<i64>),
    cidr: String,
}

#[derive(Debug)]
struct Instance {
    creation: Span,
    tags: Tags,
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "CreateVpc" => {
            check_supported(input, &["CidrBlock", "TagSpecification"])?;
            let vpc = Vpc { creation: Span::creation(world), cidr: input.required("CidrBlock")?, tags: tags(input) };
            let id = new_id(world, "vpc");
            let rendered = render_vpc(world, &id, &vpc);
            world.ec2.vpcs.set(region, &id, vpc);
            Ok(Node::map().with("vpc", rendered))
        }
        "DescribeVpcs" => {
            let filters = filters(input, |name| name.starts_with("tag:"))?;
            let matching = world.ec2.vpcs.all(region).filter(|(_, vpc)| {
                filters
                    .iter()
                    .all(|(name, values)| matches_filter(values, vpc.tags.get(name.trim_start_matches("tag:"))))
            });
            let rendered = matching.map(|(id, vpc)| render_vpc(world, id, vpc)).collect();
            Ok(Node::map().with("vpcSet", Node::List("item", rendered)))
        }
        "CreateSecurityGroup" => create_group(world, region, input),
        "AuthorizeSecurityGroupIngress" => authorize(world, region, input),
        "DescribeSecurityGroups" => {
            let filters = filters(input, |name| name == "group-name")?;
            let matching = world.ec2.groups.all(region);
            let matching = matching
                .filter(|(_, group)| filters.iter().all(|(_, values)| matches_filter(values, Some(&group.name))));
            let rendered = matching.map(|(id, group)| render_group(id, group)).collect();
            Ok(Node::map().with("securityGroupInfo", Node::List("item", rendered)))
        }
        "RunInstances" => run_instances(world, region, input),
        other => Err(ApiError::unsupported(format!("ec2 {other}"))),
    }
}

/// The tags of each running instance of a region.
pub fn running<'a>(world: &'a World, region: &'a str) -> impl Iterator<Item = &'a Tags> {
    world
        .ec2
        .instances
        .all(region)
        .filter(|(_, instance)| instance.creation.is_over(world))
        .map(|(_, instance)| &instance.tags)
}

fn create_group(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["GroupName", "GroupDescription", "VpcId"])?;
    let (name, vpc) = (input.required("GroupName")?, input.required("VpcId")?);
    if world.ec2.vpcs.get(region, &vpc).is_none() {
        return Err(ApiError::bad("InvalidVpcID.NotFound", format!("The vpc ID '{vpc}' does not exist")));
    }
    if world.ec2.groups.all(region).any(|(_, group)| group.name == name && group.vpc == vpc) {
        return Err(ApiError::bad("InvalidGroup.Duplicate", format!("The security group '{name}' already exists")));
    }
    let id = new_id(world, "sg");
    world.ec2.groups.set(region, &id, Group { name, vpc, ingress: Vec::new() });
    Ok(Node::map().with("groupId", id))
}

fn authorize(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["GroupId", "IpProtocol", "FromPort", "ToPort", "CidrIp"])?;
    let (id, ports) = (input.required("GroupId")?, (input.int("FromPort")?, input.int("ToPort")?));
    let rule = Rule { protocol: input.required("IpProtocol")?, ports, cidr: input.required("CidrIp")? };
    let missing = || ApiError::bad("InvalidGroup.NotFound", format!("The security group '{id}' does not exist"));
    let group = world.ec2.groups.get_mut(region, &id).ok_or_else(missing)?;
    if group.ingress.contains(&rule) {
        return Err(ApiError::bad("InvalidPermission.Duplicate", "the specified rule already exists"));
    }
    group.ingress.push(rule);
    Ok(Node::map().with("return", true))
}

/// SDKs always send a `ClientToken`. A repeated one is not recognized.
fn run_instances(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["ImageId", "MinCount", "MaxCount", "TagSpecification", "ClientToken"])?;
    let count = input.int("MaxCount")?.filter(|count| (1..=INSTANCES_MAX).contains(count));
    let count = count.ok_or_else(|| ApiError::unsupported(format!("a MaxCount outside 1 to {INSTANCES_MAX}")))?;
    let mut rendered = Vec::new();
    for _ in 0..count {
        let (id, instance) = (new_id(world, "i"), Instance { creation: Span::creation(world), tags: tags(input) });
        world.ec2.instances.set(region, &id, instance);
        let state = Node::map().with("code", 0i64).with("name", "pending");
        rendered.push(Node::map().with("instanceId", id).with("instanceState", state));
    }
    Ok(Node::map().with("instancesSet", Node::List("item", rendered)))
}

fn new_id(world: &mut World, prefix: &str) -> String {
    format!("{prefix}-{:017x}", world.next_number())
}

fn tags(input: &Node) -> Tags {
    let provided = input.list("TagSpecification").into_iter().flat_map(|spec| spec.list("Tag"));
    provided.filter_map(|tag| tag.str("Key").zip(tag.str("Value"))).collect()
}

/// The name and the values of each filter.
fn filters(input: &Node, is_supported: fn(&str) -> bool) -> Result<Vec<(String, Vec<String>)>, ApiError> {
    check_supported(input, &["Filter"])?;
    let read = |filter: &Node| {
        let (name, values) = (filter.required("Name")?, filter.str_list("Value"));
        if !is_supported(&name) || values.iter().any(|value| value.trim_end_matches('*').contains(['*', '?'])) {
            return Err(ApiError::unsupported(format!("the filter {name}={}", values.join(","))));
        }
        Ok((name, values))
    };
    input.list("Filter").into_iter().map(read).collect()
}

/// A value may end with the wildcard `*`.
fn matches_filter(values: &[String], actual: Option<&String>) -> bool {
    let Some(actual) = actual else { return false };
    values.iter().any(|value| value.strip_suffix('*').map_or(value == actual, |start| actual.starts_with(start)))
}

fn render_vpc(world: &World, id: &str, vpc: &Vpc) -> Node {
    let tags = vpc.tags.iter().map(|(key, value)| Node::map().with("key", key).with("value", value));
    Node::map()
        .with("vpcId", id)
        .with("state", vpc.creation.status(world, "pending", "available"))
        .with("cidrBlock", &vpc.cidr)
        .with("tagSet", Node::List("item", tags.collect()))
}

fn render_group(id: &str, group: &Group) -> Node {
    let rules = group.ingress.iter().map(|rule| {
        Node::map()
            .with("ipProtocol", &rule.protocol)
            .with_some("fromPort", rule.ports.0)
            .with_some("toPort", rule.ports.1)
            .with("ipRanges", Node::List("item", vec![Node::map().with("cidrIp", &rule.cidr)]))
    });
    Node::map()
        .with("groupId", id)
        .with("groupName", &group.name)
        .with("vpcId", &group.vpc)
        .with("ipPermissions", Node::List("item", rules.collect()))
}
