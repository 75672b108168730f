//! Which resources a call touches, as AWS's service authorization reference has it. Where it names none, that is `*`,
//! which only a policy for all resources allows.

use super::policy::RequestContext;
use crate::eks::ClusterKey;
use crate::eks::describe as eks;
use crate::wire::Node;
use crate::wire::request::{Call, Service};
use crate::world::World;
use crate::{ecs, route53};

pub fn for_call(world: &World, call: &Call) -> Vec<String> {
    let arns = match call.service {
        Service::Route53 => route53_of(call),
        Service::Rds => rds_of(world, call),
        Service::Sns => call.input.str("TopicArn").into_iter().collect(),
        Service::Sqs => sqs_of(world, call),
        Service::CloudWatch => cloudwatch_of(world, call),
        Service::DynamoDb => dynamodb_of(world, call),
        Service::Eks => eks_of(world, call),
        Service::Ecs => ecs_of(world, call),
        Service::Kafka => call.input.str("clusterArn").into_iter().collect(),
        Service::ApiGateway => vec![api_of(call)],
        Service::S3 => s3_of(call),
        Service::SecretsManager => {
            let name = call.input.str("SecretId").or_else(|| call.input.str("Name"));
            let arn = |name: String| arn(world, call, "secretsmanager", &format!("secret:{name}-AbCdEf"));
            name.map(|name| if name.starts_with("arn:") { name } else { arn(name) }).into_iter().collect()
        }
        Service::ElastiCache => cache_of(world, call),
        Service::AutoScaling => group_of(world, call),
        Service::ElasticLoadBalancing => Vec::new(),
        Service::Lambda => {
            let mapping = |uuid: String| arn(world, call, "lambda", &format!("event-source-mapping:{uuid}"));
            call.input
                .str("UUID")
                .map(mapping)
                .into_iter()
                .chain(named(world, call, "FunctionName", "function:"))
                .collect()
        }
        Service::Kinesis => named(world, call, "StreamName", "stream/"),
        Service::Firehose => named(world, call, "DeliveryStreamName", "deliverystream/"),
        Service::StepFunctions => named(world, call, "stateMachineArn", ""),
        Service::OpenSearch => named(world, call, "DomainName", "domain/"),
        Service::EventBridge => named(world, call, "Name", "rule/"),
        Service::Ecr => named(world, call, "repositoryName", "repository/"),
        // Stricter than AWS, which can limit most of their calls to a resource.
        Service::Kms | Service::CloudFormation | Service::Ec2 | Service::Dax | Service::Waf => Vec::new(),
        Service::Logs | Service::Ssm | Service::CloudFront | Service::Iam => Vec::new(),
        Service::Sts => call.input.str("RoleArn").into_iter().collect(),
        Service::Account | Service::Kubernetes => Vec::new(),
    };
    if arns.is_empty() { vec!["*".to_owned()] } else { arns }
}

fn arn(world: &World, call: &Call, service: &str, rest: &str) -> String {
    format!("arn:aws:{service}:{}:{}:{rest}", call.region, world.account)
}

/// The resource whose name or ARN is in a parameter.
fn named(world: &World, call: &Call, parameter: &str, kind: &str) -> Vec<String> {
    let full = |name: String| match name.starts_with("arn:") {
        true => name,
        false => arn(world, call, call.service.name(), &format!("{kind}{name}")),
    };
    call.input.str(parameter).map(full).into_iter().collect()
}

fn route53_of(call: &Call) -> Vec<String> {
    let kind = match call.operation.as_str() {
        "ChangeResourceRecordSets"
        | "CreateResourceRecordSetProtections"
        | "DeleteResourceRecordSetProtections"
        | "ListResourceRecordSetProtections"
        | "ListResourceRecordSets"
        | "GetHostedZone" => "hostedzone",
        "GetChange" => "change",
        "GetHealthCheck" | "UpdateHealthCheck" | "DeleteHealthCheck" | "GetHealthCheckStatus" => "healthcheck",
        _ => return Vec::new(),
    };
    let id = call.input.str("Id").unwrap_or_default();
    vec![format!("arn:aws:route53:::{kind}/{}", route53::bare_id(&id))]
}

fn rds_of(world: &World, call: &Call) -> Vec<String> {
    let named = |name: &str| arn(world, call, "rds", &format!("db:{}", name.to_lowercase()));
    let id = call.input.str("DBInstanceIdentifier");
    match call.operation.as_str() {
        "DescribeDBInstances" => vec![named(id.as_deref().unwrap_or("*"))],
        "DescribeEvents" => Vec::new(),
        // Both the replica and what it is made from.
        "CreateDBInstanceReadReplica" => {
            let source = call
                .input
                .str("SourceDBInstanceIdentifier")
                .map(|source| if source.starts_with("arn:") { source } else { named(&source) });
            let subnets = input_group(world, call, "DBSubnetGroupName", "subgrp");
            id.map(|id| named(&id)).into_iter().chain(source).chain(subnets).collect()
        }
        "ModifyDBInstance" => {
            let parameters = input_group(world, call, "DBParameterGroupName", "pg");
            let name = call.input.str("NewDBInstanceIdentifier");
            id.into_iter().chain(name).map(|id| named(&id)).chain(parameters).collect()
        }
        "CreateDBSnapshot" | "DescribeDBSnapshots" => {
            let snapshot = call.input.str("DBSnapshotIdentifier").unwrap_or_else(|| "*".to_owned());
            let snapshot = arn(world, call, "rds", &format!("snapshot:{}", snapshot.to_lowercase()));
            id.map(|id| named(&id)).into_iter().chain([snapshot]).collect()
        }
        "DescribeDBClusters" | "DescribeDBClusterSnapshots" => {
            let cluster = call.input.str("DBClusterIdentifier").unwrap_or_else(|| "*".to_owned());
            vec![arn(world, call, "rds", &format!("cluster:{}", cluster.to_lowercase()))]
        }
        "DescribeGlobalClusters" | "FailoverGlobalCluster" | "SwitchoverGlobalCluster" => {
            let global = call.input.str("GlobalClusterIdentifier").unwrap_or_else(|| "*".to_owned());
            let global = format!("arn:aws:rds::{}:global-cluster:{}", world.account, global.to_lowercase());
            call.input.str("TargetDbClusterIdentifier").into_iter().chain([global]).collect()
        }
        _ => id.map(|id| named(&id)).into_iter().collect(),
    }
}

/// Both the datastore and the group that is to accept the writes.
fn cache_of(world: &World, call: &Call) -> Vec<String> {
    if !call.operation.contains("Global") {
        return named(world, call, "ReplicationGroupId", "replicationgroup:");
    }
    let id = call.input.str("GlobalReplicationGroupId").unwrap_or_else(|| "*".to_owned());
    let global = format!("arn:aws:elasticache::{}:globalreplicationgroup:{id}", world.account);
    let named = call.input.str("PrimaryRegion").zip(call.input.str("PrimaryReplicationGroupId"));
    let group =
        named.map(|(region, id)| format!("arn:aws:elasticache:{region}:{}:replicationgroup:{id}", world.account));
    group.into_iter().chain([global]).collect()
}

/// Groups are described without one.
fn group_of(world: &World, call: &Call) -> Vec<String> {
    let named = |name: String| {
        let rest = format!("autoScalingGroup:0f0e0d0c-0000-4000-8000-000000000000:autoScalingGroupName/{name}");
        arn(world, call, "autoscaling", &rest)
    };
    call.input.str("AutoScalingGroupName").map(named).into_iter().collect()
}

fn input_group(world: &World, call: &Call, parameter: &str, kind: &str) -> Option<String> {
    call.input.str(parameter).map(|name| arn(world, call, "rds", &format!("{kind}:{name}")))
}

fn sqs_of(world: &World, call: &Call) -> Vec<String> {
    let url = call.input.str("QueueUrl").and_then(|url| url.rsplit('/').next().map(str::to_owned));
    let name = url.or_else(|| call.input.str("QueueName"));
    name.map(|name| arn(world, call, "sqs", &name)).into_iter().collect()
}

fn cloudwatch_of(world: &World, call: &Call) -> Vec<String> {
    let named = |name: &str| arn(world, call, "cloudwatch", &format!("alarm:{name}"));
    match call.operation.as_str() {
        "DescribeAlarms" => vec![named("*")],
        "PutMetricAlarm" | "SetAlarmState" => {
            call.input.str("AlarmName").map(|name| named(&name)).into_iter().collect()
        }
        _ => Vec::new(),
    }
}

fn s3_of(call: &Call) -> Vec<String> {
    let part = |name: &str| call.input.str(name).filter(|text| !text.is_empty());
    let Some(bucket) = part("Bucket") else { return Vec::new() };
    vec![part("Key").map_or_else(|| format!("arn:aws:s3:::{bucket}"), |key| format!("arn:aws:s3:::{bucket}/{key}"))]
}

/// What a copy reads, beside what it writes.
pub fn copy_source(call: &Call) -> Option<String> {
    let source = call.input.str("x-amz-copy-source").filter(|_| call.service == Service::S3)?;
    Some(format!("arn:aws:s3:::{}", crate::wire::s3::decoded(source.trim_start_matches('/'))))
}

/// Each table once, of a batch or transaction, too. A stream is a resource of its own.
fn dynamodb_of(world: &World, call: &Call) -> Vec<String> {
    let iterator = call.input.str("ShardIterator");
    let stream = iterator.as_ref().and_then(|provided| provided.split('|').next().map(str::to_owned));
    if let Some(stream) = call.input.str("StreamArn").or(stream) {
        return vec![stream];
    }
    let statements = call.input.list("Statements").into_iter().filter_map(|statement| statement.str("Statement"));
    let inserted = statements.filter_map(|text| text.split('"').nth(1).map(str::to_owned));
    let batch = call.input.get("RequestItems").map(Node::keys).unwrap_or_default();
    let transaction = call.input.list("TransactItems").into_iter().flat_map(|item| {
        let extract = |action: &str| item.get(action).and_then(|inner| inner.str("TableName"));
        item.keys().into_iter().filter_map(extract).collect::<Vec<_>>()
    });
    let single = call.input.str("TableName");
    let mut names: Vec<String> =
        single.into_iter().chain(batch.into_iter().map(str::to_owned)).chain(transaction).chain(inserted).collect();
    names.sort();
    names.dedup();
    let table = |name: String| match name.starts_with("arn:") {
        true => name,
        false => arn(world, call, "dynamodb", &format!("table/{name}")),
    };
    names.into_iter().map(table).collect()
}

fn eks_of(world: &World, call: &Call) -> Vec<String> {
    let name = call.input.str("clusterName").or_else(|| call.input.str("name"));
    let Some(name) = name else { return Vec::new() };
    let key = ClusterKey { region: call.region.clone(), name };
    match (call.operation.as_str(), call.input.str("nodegroupName")) {
        ("DescribeNodegroup" | "UpdateNodegroupConfig", Some(group)) => vec![eks::group_arn(world, &key, &group)],
        (_, Some(group)) => vec![eks::arn(world, &key), eks::group_arn(world, &key, &group)],
        (_, None) => vec![eks::arn(world, &key)],
    }
}

/// The path of the request, without its version. The ARN has no account.
fn api_of(call: &Call) -> String {
    let stages = if call.operation.contains("Stage") { "/stages" } else { "" };
    let id = call.input.str("apiId").map(|id| format!("/{id}{stages}")).unwrap_or_default();
    let stage = call.input.str("stageName").map(|name| format!("/{name}")).unwrap_or_default();
    format!("arn:aws:apigateway:{}::/apis{id}{stage}", call.region)
}

fn ecs_of(world: &World, call: &Call) -> Vec<String> {
    let cluster = call.input.str("cluster").unwrap_or_else(|| "default".to_owned());
    let cluster = ecs::short_name(&cluster);
    let service = |name: &str| arn(world, call, "ecs", &format!("service/{cluster}/{}", ecs::short_name(name)));
    match call.operation.as_str() {
        "DescribeClusters" => {
            let names = call.input.str_list("clusters");
            names.iter().map(|name| arn(world, call, "ecs", &format!("cluster/{}", ecs::short_name(name)))).collect()
        }
        "DescribeServices" => call.input.str_list("services").iter().map(|name| service(name)).collect(),
        "UpdateService" => call.input.str("service").iter().map(|name| service(name)).collect(),
        _ => Vec::new(),
    }
}

pub fn context(world: &World, call: &Call, user: &str) -> RequestContext {
    let region = if call.service == Service::Route53 { "us-east-1" } else { call.region.as_str() };
    let mut context = RequestContext::new();
    let mut set = |key: &str, values: Vec<String>| context.insert(key.to_owned(), values);
    set("aws:requestedregion", vec![region.to_owned()]);
    set("aws:principalarn", vec![user.to_owned()]);
    // The endpoint override of tests is plain; AWS's own are not.
    set("aws:securetransport", vec!["true".to_owned()]);
    if call.service == Service::CloudWatch {
        set("cloudwatch:namespace", call.input.str("Namespace").into_iter().collect());
    }
    if let (Service::Ecs, Some(cluster)) = (call.service, call.input.str("cluster")) {
        set("ecs:cluster", vec![arn(world, call, "ecs", &format!("cluster/{}", ecs::short_name(&cluster)))]);
    }
    if call.operation == "ChangeResourceRecordSets" {
        let batch = call.input.get("ChangeBatch");
        let changes = batch.map(|batch| batch.list("Changes")).unwrap_or_default();
        let extract = |read: &dyn Fn(&Node) -> Option<String>| -> Vec<String> {
            changes.iter().filter_map(|change| read(change)).collect()
        };
        let set_of = |change: &Node, name: &str| change.get("ResourceRecordSet").and_then(|set| set.str(name));
        let normal = |name: String| name.trim_end_matches('.').to_lowercase().replace('*', "\\052");
        set("route53:changeresourcerecordsetsactions", extract(&|change| change.str("Action")));
        set("route53:changeresourcerecordsetsrecordtypes", extract(&|change| set_of(change, "Type")));
        set(
            "route53:changeresourcerecordsetsnormalizedrecordnames",
            extract(&|change| set_of(change, "Name").map(normal)),
        );
    }
    context
}
