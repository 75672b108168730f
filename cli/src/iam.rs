//! The AWS permissions of a region's agents, as the manifest of a service needs them.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::kinds::{Arn, Change, Permissions, ResourceKind};
use mesh_core::manifest::{Channel, Manifest, Predicate, Probe};
use mesh_core::model::aws::partition;
use mesh_core::model::ids::RegionId;
use serde_json::{Value, json};

pub mod commands;
mod operations;

/// Characters without white space that a managed policy may have (IAM user guide, "IAM and AWS STS quotas").
pub const POLICY_CHARACTERS_MAX: usize = 6_144;

/// Who the policy is for.
pub struct Holder<'a> {
    pub region: &'a RegionId,
    /// Account number, or `*`.
    pub account: &'a str,
}

/// The allowed actions and their resources, by the name of the statement.
#[derive(Default)]
struct Grants {
    /// `Describe…` and `Get…` of everything in a region: AWS knows no narrower permission for most of them.
    looks: BTreeSet<&'static str>,
    /// The same, also in other regions.
    looks_elsewhere: BTreeSet<&'static str>,
    changes: BTreeMap<&'static str, Grant>,
}

#[derive(Default)]
struct Grant {
    actions: BTreeSet<&'static str>,
    resources: BTreeSet<String>,
    /// The allowed values of each condition key.
    conditions: BTreeMap<&'static str, BTreeSet<String>>,
}

/// A policy document in the format of AWS IAM. A region that the manifest does not name gets what its observers need.
pub fn policy(manifest: &Manifest, holder: &Holder<'_>) -> Value {
    let mut grants = Grants::default();
    for resource in &manifest.resources {
        grants.allow(resource.kind.permissions(holder.region), holder);
    }
    grants.checks(manifest);
    grants.counts(manifest, holder);
    if manifest.regions.contains_key(holder.region) {
        let without_account = &Holder { region: holder.region, account: "" };
        grants.names(manifest, without_account);
        grants.topics(manifest, holder);
        for throttle in manifest.throttles() {
            grants.allow(throttle.permissions(holder.region), without_account);
        }
    }
    grants.document(holder, commands::needs(manifest, holder))
}

impl Holder<'_> {
    fn arn_in(&self, service: &str, region: &str, rest: &str) -> String {
        format!("arn:{}:{service}:{region}:{}:{rest}", partition::of_region(self.region.as_str()).id, self.account)
    }
}

impl Grants {
    fn look(&mut self, actions: &[&'static str]) {
        self.looks.extend(actions);
    }

    fn look_elsewhere(&mut self, actions: &[&'static str]) {
        self.looks_elsewhere.extend(actions);
    }

    fn change(&mut self, name: &'static str, actions: &[&'static str], resources: impl IntoIterator<Item = String>) {
        let grant = self.changes.entry(name).or_default();
        grant.actions.extend(actions);
        grant.resources.extend(resources);
    }

    fn allow(&mut self, Permissions { looks, looks_elsewhere, changes }: Permissions, holder: &Holder<'_>) {
        self.look(looks);
        self.look_elsewhere(looks_elsewhere);
        for change in changes {
            self.declared(change, holder);
        }
    }

    fn declared(&mut self, Change { name, actions, resources }: Change, holder: &Holder<'_>) {
        let arn = |Arn { service, region, rest }| holder.arn_in(service, &region, &rest);
        self.change(name, actions, resources.into_iter().map(arn));
    }

    fn checks(&mut self, manifest: &Manifest) {
        for check in &manifest.checks {
            match check.probe {
                Probe::Cloudwatch { .. } => self.look_elsewhere(&["cloudwatch:GetMetricData"]),
                Probe::Alarm { .. } => self.look_elsewhere(&["cloudwatch:DescribeAlarms"]),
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
    fn counts(&mut self, manifest: &Manifest, holder: &Holder<'_>) {
        for rule in &manifest.safety {
            let Predicate::ItemsEqual { resource: counted, .. } = &rule.rule else { continue };
            let resource = manifest.declared().find(|(name, _)| name == counted);
            if let Some(change) = resource.and_then(|(_, declared)| declared.counting()) {
                self.declared(change, holder);
            }
        }
    }

    /// The records are the same for every region: any of them may have to move one.
    fn names(&mut self, manifest: &Manifest, holder: &Holder<'_>) {
        for traffic in &manifest.traffic {
            // Requests that still reach the old region's load balancers.
            self.look_elsewhere(&["cloudwatch:GetMetricData", "cloudwatch:ListMetrics"]);
            let permissions = traffic.permissions(holder.region);
            if let Some((key, values)) = traffic.steer.provider().iam_condition(traffic) {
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
            self.allow(permissions, holder);
        }
    }

    fn topics(&mut self, manifest: &Manifest, holder: &Holder<'_>) {
        for notice in &manifest.notices {
            let Channel::Sns(topics) = &notice.channel else { continue };
            self.look(&["sns:GetTopicAttributes"]);
            self.change("NotifyPeople", &["sns:Publish"], topics.get(holder.region).cloned());
        }
    }

    fn document(self, holder: &Holder<'_>, of_commands: commands::Needs) -> Value {
        let mut statements = Vec::new();
        let own: BTreeSet<&str> = self.looks.difference(&self.looks_elsewhere).copied().collect();
        if !own.is_empty() {
            let here = json!({ "StringEquals": { "aws:RequestedRegion": holder.region } });
            let look = json!({ "Sid": "Look", "Effect": "Allow", "Action": own, "Resource": "*", "Condition": here });
            statements.push(look);
        }
        if !self.looks_elsewhere.is_empty() {
            let actions = self.looks_elsewhere;
            statements
                .push(json!({ "Sid": "LookAtAllRegions", "Effect": "Allow", "Action": actions, "Resource": "*" }));
        }
        for (name, grant) in self.changes.into_iter().filter(|(_, grant)| !grant.resources.is_empty()) {
            let mut statement =
                json!({ "Sid": name, "Effect": "Allow", "Action": grant.actions, "Resource": grant.resources });
            if let (false, Some(statement)) = (grant.conditions.is_empty(), statement.as_object_mut()) {
                let condition = json!({ "ForAllValues:StringEquals": grant.conditions });
                statement.insert("Condition".to_owned(), condition);
            }
            statements.push(statement);
        }
        for (number, (resources, actions)) in (1..).zip(of_commands.actions) {
            let name = format!("OwnCommands{number}");
            statements.push(json!({ "Sid": name, "Effect": "Allow", "Action": actions, "Resource": resources }));
        }
        json!({ "Version": "2012-10-17", "Statement": statements })
    }
}

/// The size of a policy as IAM counts it, without whitespace.
pub fn characters(policy: &Value) -> usize {
    policy.to_string().chars().filter(|character| !character.is_whitespace()).count()
}

#[cfg(test)]
mod tests {
    use mesh_core::kinds::rds::Rds;
    use mesh_core::manifest::TrafficRecord;

    use super::*;

    fn example(region: &str) -> Value {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/maip.yaml");
        let source = std::fs::read_to_string(path).expect("the example");
        let manifest = mesh_manifest::parse(&source, path).expect("it is valid");
        let region = RegionId::new(region).expect("a region");
        policy(&manifest, &Holder { region: &region, account: "123456789012" })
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
            "route53:ChangeResourceRecordSetsNormalizedRecordNames": ["_mesh.api.maip.example.com", "api.maip.example.com"],
        } });
        assert_eq!(names, Some(&expected));
    }

    #[test]
    fn a_long_name_may_be_shortened_for_the_instance_that_is_kept() {
        let long = "merchant-service-production-postgresql-primary-east-1a";
        let aside = "merchant-service-production-postgresql-primary-e-left-at-g12";
        assert!(aside.starts_with(&kept(long)), "{}", kept(long));
    }

    #[test]
    fn a_database_is_named_as_rds_keeps_its_name() {
        assert_eq!(kept("Shop-DB"), "shop-db");
    }

    #[test]
    fn a_wildcard_is_named_as_iam_compares_it() {
        assert_eq!(normalized("*.shop.example.com"), r"\052.shop.example.com");
        assert_eq!(normalized("api.shop.example.com"), "api.shop.example.com");
    }

    /// RDS asks the source's region in the agent's name.
    #[test]
    fn a_replica_may_be_made_from_a_source_in_another_region() {
        let policy = example("us-west-2");
        let standby = statement(&policy, "MakeAStandbyAgain").expect("it has a database").to_string();
        for group in ["og:*", "pg:*", "subgrp:*"] {
            assert!(standby.contains(&format!("arn:aws:rds:us-west-2:123456789012:{group}")), "{standby}");
        }
        assert!(!standby.contains("us-east-1"), "tags are set in the own region alone: {standby}");
        let source = statement(&policy, "CopyFromOtherRegions").expect("the source is in another region");
        assert!(source.to_string().contains("arn:aws:rds:us-east-1:123456789012:db:maip-prod-postgres*"), "{source}");
        assert_eq!(source.get("Condition"), None, "one on the region would refuse it");
    }

    #[test]
    fn the_look_for_a_dns_controller_is_allowed_to_a_service_without_tables() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/maip.yaml");
        let source = std::fs::read_to_string(path).expect("the example");
        let mut manifest = mesh_manifest::parse(&source, path).expect("it is valid");
        manifest.resources.clear();
        let region = RegionId::new("us-west-2").expect("a region");
        let look = policy(&manifest, &Holder { region: &region, account: "*" });
        let look = statement(&look, "Look").expect("it has names").to_string();
        assert!(look.contains("dynamodb:DescribeTable"), "{look}");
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
        assert!(characters(&policy) <= POLICY_CHARACTERS_MAX, "{}", characters(&policy));
    }

    fn manifest() -> Manifest {
        mesh_manifest::parse(include_str!("../../examples/maip.yaml"), "example").expect("the example")
    }

    /// The prefix of the instances that may be fenced.
    fn kept(instance: &str) -> String {
        let mut rds = manifest().resources_of(Rds::of).next().expect("a database").1.clone();
        rds.instances.values_mut().for_each(|one| instance.clone_into(&mut one.instance));
        let fence = rds.permissions(&"us-west-2".parse().expect("a region")).changes.remove(0);
        fence.resources[0].rest.trim_start_matches("db:").trim_end_matches('*').to_owned()
    }

    fn normalized(record: &str) -> String {
        let name = TrafficRecord { record: record.to_owned(), ..manifest().traffic.remove(0) };
        name.steer.provider().iam_condition(&name).and_then(|(_, mut names)| names.pop()).expect("a condition")
    }
}
