//! The AWS permissions of a region's agents, as the manifest of a service needs them.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::kinds::{Arn, IamStatement, Permissions, ResourceKind};
use mesh_core::manifest::{Channel, Manifest, Predicate, Probe};
use mesh_core::model::aws::partition;
use mesh_core::model::ids::RegionId;
use serde_json::{Value, json};

pub mod commands;
mod operations;

/// Characters without white space that a managed policy may have (IAM user guide, "IAM and AWS STS quotas").
pub const POLICY_CHARACTERS_MAX: usize = 6_144;

/// Who the policy is for.
pub struct IamPrincipal<'a> {
    pub region: &'a RegionId,
    /// Account number, or `*`.
    pub account: &'a str,
}

/// The allowed actions and their resources, by the name of the statement.
#[derive(Default)]
struct PolicyBuilder {
    /// `Describe…` and `Get…` of everything in a region: AWS knows no narrower permission for most of them.
    reads: BTreeSet<&'static str>,
    /// The same, also in other regions.
    cross_region_reads: BTreeSet<&'static str>,
    changes: BTreeMap<&'static str, Statement>,
}

#[derive(Default)]
struct Statement {
    actions: BTreeSet<&'static str>,
    resources: BTreeSet<String>,
    /// The allowed values of each condition key.
    conditions: BTreeMap<&'static str, BTreeSet<String>>,
}

/// A policy document in the format of AWS IAM. A region that the manifest does not name gets what its observers need.
pub fn policy(manifest: &Manifest, principal: &IamPrincipal<'_>) -> Value {
    let mut builder = PolicyBuilder::default();
    for resource in &manifest.resources {
        builder.allow(resource.kind.permissions(principal.region), principal);
    }
    builder.allow_checks(manifest);
    builder.allow_item_counts(manifest, principal);
    if manifest.regions.contains_key(principal.region) {
        let without_account = &IamPrincipal { region: principal.region, account: "" };
        builder.allow_dns_records(manifest, without_account);
        builder.allow_topics(manifest, principal);
        for throttle in manifest.throttles() {
            builder.allow(throttle.permissions(principal.region), without_account);
        }
    }
    builder.document(principal, commands::required_permissions(manifest, principal))
}

impl IamPrincipal<'_> {
    fn arn_in(&self, service: &str, region: &str, rest: &str) -> String {
        format!("arn:{}:{service}:{region}:{}:{rest}", partition::of_region(self.region.as_str()).id, self.account)
    }
}

impl PolicyBuilder {
    fn allow_reads(&mut self, actions: &[&'static str]) {
        self.reads.extend(actions);
    }

    fn allow_cross_region_reads(&mut self, actions: &[&'static str]) {
        self.cross_region_reads.extend(actions);
    }

    fn allow_writes(
        &mut self,
        name: &'static str,
        actions: &[&'static str],
        resources: impl IntoIterator<Item = String>,
    ) {
        let entry = self.changes.entry(name).or_default();
        entry.actions.extend(actions);
        entry.resources.extend(resources);
    }

    fn allow(&mut self, Permissions { reads, cross_region_reads, changes }: Permissions, principal: &IamPrincipal<'_>) {
        self.allow_reads(reads);
        self.allow_cross_region_reads(cross_region_reads);
        for change in changes {
            self.allow_change(change, principal);
        }
    }

    fn allow_change(&mut self, IamStatement { name, actions, resources }: IamStatement, principal: &IamPrincipal<'_>) {
        let arn = |Arn { service, region, resource }| principal.arn_in(service, &region, &resource);
        self.allow_writes(name, actions, resources.into_iter().map(arn));
    }

    fn allow_checks(&mut self, manifest: &Manifest) {
        for check in &manifest.checks {
            match check.probe {
                Probe::Cloudwatch { .. } => self.allow_cross_region_reads(&["cloudwatch:GetMetricData"]),
                Probe::Alarm { .. } => self.allow_cross_region_reads(&["cloudwatch:DescribeAlarms"]),
                // The permissions for `aws-status` are granted with the resource.
                Probe::AwsStatus { .. }
                | Probe::Http { .. }
                | Probe::Tcp { .. }
                | Probe::Grpc { .. }
                | Probe::Dns { .. }
                | Probe::Postgresql { .. }
                | Probe::Prometheus { .. } => {}
            }
        }
    }

    /// A safety rule that counts the items of a table reads all of it.
    fn allow_item_counts(&mut self, manifest: &Manifest, principal: &IamPrincipal<'_>) {
        for rule in &manifest.safety {
            let Predicate::ItemsEqual { resource: counted, .. } = &rule.rule else { continue };
            let resource = manifest.resource_specs().find(|(name, _)| name == counted);
            if let Some(change) = resource.and_then(|(_, spec)| spec.item_count_permission()) {
                self.allow_change(change, principal);
            }
        }
    }

    /// The records are the same for every region: any of them may have to move one.
    fn allow_dns_records(&mut self, manifest: &Manifest, principal: &IamPrincipal<'_>) {
        for traffic in &manifest.traffic {
            // Requests that still reach the old region's load balancers.
            self.allow_cross_region_reads(&["cloudwatch:GetMetricData", "cloudwatch:ListMetrics"]);
            let permissions = traffic.permissions(principal.region);
            if let Some((key, values)) = traffic.routing.provider().iam_condition(traffic) {
                for change in &permissions.changes {
                    self.changes
                        .entry(change.name)
                        .or_default()
                        .conditions
                        .entry(key)
                        .or_default()
                        .extend(values.clone());
                }
            }
            self.allow(permissions, principal);
        }
    }

    fn allow_topics(&mut self, manifest: &Manifest, principal: &IamPrincipal<'_>) {
        for notification in &manifest.notifications {
            let Channel::Sns(topics) = &notification.channel else { continue };
            self.allow_reads(&["sns:GetTopicAttributes"]);
            self.allow_writes("NotifyPeople", &["sns:Publish"], topics.get(principal.region).cloned());
        }
    }

    fn document(self, principal: &IamPrincipal<'_>, command_permissions: commands::CommandPermissions) -> Value {
        let mut statements = Vec::new();
        let regional_reads: BTreeSet<&str> = self.reads.difference(&self.cross_region_reads).copied().collect();
        if !regional_reads.is_empty() {
            let region_condition = json!({ "StringEquals": { "aws:RequestedRegion": principal.region } });
            let read_statement = json!({ "Sid": "Look", "Effect": "Allow", "Action": regional_reads, "Resource": "*", "Condition": region_condition });
            statements.push(read_statement);
        }
        if !self.cross_region_reads.is_empty() {
            let actions = self.cross_region_reads;
            statements.push(json!({ "Sid": "ReadAllRegions", "Effect": "Allow", "Action": actions, "Resource": "*" }));
        }
        for (name, entry) in self.changes.into_iter().filter(|(_, entry)| !entry.resources.is_empty()) {
            let mut statement =
                json!({ "Sid": name, "Effect": "Allow", "Action": entry.actions, "Resource": entry.resources });
            if let (false, Some(statement)) = (entry.conditions.is_empty(), statement.as_object_mut()) {
                let condition = json!({ "ForAllValues:StringEquals": entry.conditions });
                statement.insert("Condition".to_owned(), condition);
            }
            statements.push(statement);
        }
        for (number, (resources, actions)) in (1..).zip(command_permissions.actions) {
            let name = format!("OwnCommands{number}");
            statements.push(json!({ "Sid": name, "Effect": "Allow", "Action": actions, "Resource": resources }));
        }
        json!({ "Version": "2012-10-17", "Statement": statements })
    }
}

/// The size of a policy as IAM counts it, without whitespace.
pub fn policy_size(policy: &Value) -> usize {
    policy.to_string().chars().filter(|character| !character.is_whitespace()).count()
}

#[cfg(test)]
mod tests {
    use mesh_core::kinds::rds::Rds;
    use mesh_core::manifest::TrafficRecord;

    use super::*;

    fn example(region: &str) -> Value {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/shop.yaml");
        let source = std::fs::read_to_string(path).expect("the example");
        let manifest = mesh_manifest::parse(&source, path).expect("it is valid");
        let region = RegionId::new(region).expect("a region");
        policy(&manifest, &IamPrincipal { region: &region, account: "123456789012" })
    }

    fn statement<'v>(policy: &'v Value, name: &str) -> Option<&'v Value> {
        policy
            .get("Statement")?
            .as_array()?
            .iter()
            .find(|statement| statement.get("Sid").is_some_and(|sid| sid == name))
    }

    #[test]
    fn a_region_s_agents_may_change_their_own_database_and_no_other() {
        for (region, other) in [("us-east-1", "us-west-2"), ("us-west-2", "us-east-1")] {
            let policy = example(region);
            let fence = statement(&policy, "FenceAndPromote").expect("it has a database").to_string();
            assert!(fence.contains(&format!("arn:aws:rds:{region}:123456789012:db:")), "{fence}");
            assert!(!fence.contains(other), "{fence}");
        }
    }

    #[test]
    fn only_the_service_s_own_names_and_their_tokens_may_be_changed() {
        let policy = example("us-west-2");
        let names = statement(&policy, "MoveRecordsAndTheirTokens").and_then(|statement| statement.get("Condition"));
        let expected = json!({ "ForAllValues:StringEquals": {
            "route53:ChangeResourceRecordSetsNormalizedRecordNames": ["_mesh.api.shop.example.com", "api.shop.example.com"],
        } });
        assert_eq!(names, Some(&expected));
    }

    #[test]
    fn a_long_name_may_be_shortened_for_the_instance_that_is_kept() {
        let long = "merchant-service-production-postgresql-primary-east-1a";
        let renamed = "merchant-service-production-postgresql-primary-e-retained-g12";
        assert!(renamed.starts_with(&instance_prefix(long)), "{}", instance_prefix(long));
    }

    #[test]
    fn instance_names_are_lowercased_as_in_rds() {
        assert_eq!(instance_prefix("Shop-DB"), "shop-db");
    }

    #[test]
    fn a_wildcard_is_named_as_iam_compares_it() {
        assert_eq!(normalized("*.shop.example.com"), r"\052.shop.example.com");
        assert_eq!(normalized("api.shop.example.com"), "api.shop.example.com");
    }

    /// RDS calls the source's region on behalf of the agent.
    #[test]
    fn a_replica_may_be_made_from_a_source_in_another_region() {
        let policy = example("us-west-2");
        let standby = statement(&policy, "CreateReplica").expect("it has a database").to_string();
        for group in ["og:*", "pg:*", "subgrp:*"] {
            assert!(standby.contains(&format!("arn:aws:rds:us-west-2:123456789012:{group}")), "{standby}");
        }
        assert!(!standby.contains("us-east-1"), "tags are set in the own region alone: {standby}");
        let source = statement(&policy, "CopyFromOtherRegions").expect("the source is in another region");
        assert!(source.to_string().contains("arn:aws:rds:us-east-1:123456789012:db:shop-prod-postgres*"), "{source}");
        assert_eq!(source.get("Condition"), None, "one on the region would refuse it");
    }

    #[test]
    fn dns_controller_detection_is_allowed_for_a_service_without_tables() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/shop.yaml");
        let source = std::fs::read_to_string(path).expect("the example");
        let mut manifest = mesh_manifest::parse(&source, path).expect("it is valid");
        manifest.resources.clear();
        let region = RegionId::new("us-west-2").expect("a region");
        let read_statement = policy(&manifest, &IamPrincipal { region: &region, account: "*" });
        let read_statement = statement(&read_statement, "Look").expect("it has names").to_string();
        assert!(read_statement.contains("dynamodb:DescribeTable"), "{read_statement}");
    }

    #[test]
    fn a_region_that_only_observes_may_change_nothing() {
        let policy = example("eu-central-1");
        let actions = policy.to_string();
        assert!(actions.contains("rds:DescribeDBInstances"), "{actions}");
        for change in ["Modify", "Promote", "Reboot", "Update", "Change", "Create", "Publish"] {
            assert!(!actions.contains(&format!(":{change}")), "{change}: {actions}");
        }
    }

    #[test]
    fn the_example_s_policy_fits_into_a_managed_policy() {
        let policy = example("us-east-1");
        assert!(policy_size(&policy) <= POLICY_CHARACTERS_MAX, "{}", policy_size(&policy));
    }

    fn manifest() -> Manifest {
        mesh_manifest::parse(include_str!("../../examples/shop.yaml"), "example").expect("the example")
    }

    /// The prefix of the instances that may be fenced.
    fn instance_prefix(instance: &str) -> String {
        let mut rds = manifest().resources_of(Rds::of).next().expect("a database").1.clone();
        rds.instances.values_mut().for_each(|spec| instance.clone_into(&mut spec.instance));
        let fence = rds.permissions(&"us-west-2".parse().expect("a region")).changes.remove(0);
        fence.resources[0].resource.trim_start_matches("db:").trim_end_matches('*').to_owned()
    }

    fn normalized(record: &str) -> String {
        let name = TrafficRecord { record: record.to_owned(), ..manifest().traffic.remove(0) };
        name.routing.provider().iam_condition(&name).and_then(|(_, mut names)| names.pop()).expect("a condition")
    }
}
