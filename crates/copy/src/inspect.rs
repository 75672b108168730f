//! Are buckets and tables as they should be, and do they work? Each question is one call or a few, with the person's
//! own credentials or as a role, and each answer is a plain value or the reason why it is unknown.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use aws_credential_types::Credentials;
use bytes::Bytes;
use mesh_core::facts::partition;
use mesh_core::ids::RegionId;
use rand::Rng as _;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use crate::aws::xml::{self, Element};
use crate::aws::{Aws, CallError, Outgoing, dynamodb, s3};

const SESSION: &str = "meshctl-check";
const PROBE: &str = "mesh-check";
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// S3 replicates most objects within 15 minutes (User Guide, "S3 Replication Time Control"). Younger ones may be on their way.
const REPLICATED_WITHIN_MS: u64 = 15 * 60 * 1000;
const STATUS: &str = "x-amz-replication-status";
/// Keys that are named.
const NAMED_MAX: usize = 5;

/// One AWS account, as somebody sees it.
#[derive(Clone)]
pub struct Account {
    aws: Aws,
    region: RegionId,
}

pub struct Bucket {
    bucket: s3::Bucket,
    now_ms: Option<u64>,
}

pub struct Table(dynamodb::Table);

/// The four settings that keep a bucket from the public.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Blocked {
    pub public_acls: bool,
    pub ignores_acls: bool,
    pub public_policy: bool,
    pub restricts: bool,
}

/// A rule by which S3 replicates objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The name of the other bucket.
    pub target: String,
    /// Only keys that begin with this.
    pub prefix: String,
}

/// What became of a test object in the other bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Arrival {
    After(Duration),
    /// S3 says so; none: no rule is for this object.
    Failed(Option<String>),
    /// It was still on its way.
    Late(Duration),
}

/// Objects that the other bucket should have had for a while.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    pub looked_at: usize,
    /// Whether all objects were checked.
    pub is_whole: bool,
    pub missing: usize,
    /// The first few of them.
    pub keys: Vec<String>,
}

/// What a table is like.
#[derive(Clone, Debug)]
pub struct Described {
    pub status: String,
    pub is_on_demand: bool,
    /// The key attributes with their types.
    key: Vec<(String, String)>,
}

impl Account {
    /// With credentials from the standard chain: environment, profile, container, instance. Calls for no region go to `region`.
    pub async fn load(region: &RegionId) -> Result<Self, CallError> {
        Ok(Self { aws: Aws::load(region).await?.impatient(), region: region.clone() })
    }

    /// Acts as this role. `mfa`: a device, and the code that it shows now.
    pub async fn assume(&self, role: &str, mfa: Option<(&str, &str)>) -> Result<Self, CallError> {
        let action = "sts:AssumeRole";
        let mut fields =
            vec![("Action", "AssumeRole"), ("Version", STS), ("RoleArn", role), ("RoleSessionName", SESSION)];
        fields.extend(mfa.into_iter().flat_map(|(device, code)| [("SerialNumber", device), ("TokenCode", code)]));
        let root = self.ask_sts(action, &fields).await?;
        let given = root.child("AssumeRoleResult").and_then(|result| result.child("Credentials"));
        let text = |name| given.and_then(|given| given.text_of(name)).map(str::to_owned);
        let (id, secret, token) = (text("AccessKeyId"), text("SecretAccessKey"), text("SessionToken"));
        let (Some(id), Some(secret), Some(_)) = (id, secret, &token) else {
            return Err(CallError::Unreadable { action, reason: "the answer has no credentials".to_owned() });
        };
        let credentials = Credentials::new(id, secret, token, None, "an assumed role");
        Ok(Self { aws: self.aws.with(credentials), region: self.region.clone() })
    }

    /// The number of the account.
    pub async fn number(&self) -> Result<String, CallError> {
        let action = "sts:GetCallerIdentity";
        let root = self.ask_sts(action, &[("Action", "GetCallerIdentity"), ("Version", STS)]).await?;
        let number = root.child("GetCallerIdentityResult").and_then(|result| result.text_of("Account"));
        let missing = || CallError::Unreadable { action, reason: "the answer names no account".to_owned() };
        number.map(str::to_owned).ok_or_else(missing)
    }

    async fn ask_sts(&self, action: &'static str, fields: &[(&str, &str)]) -> Result<Element, CallError> {
        let answer = self.aws.service("sts", "sts", &self.region).call(&Outgoing::form(action, fields)).await?;
        let unreadable = || CallError::Unreadable { action, reason: "the answer cannot be read".to_owned() };
        xml::parse(&answer.body).ok_or_else(unreadable)
    }

    /// Is the region enabled in this account? Some are only after somebody has opted in.
    pub async fn has_enabled(&self, region: &RegionId) -> Result<bool, CallError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Answer {
            region_opt_status: String,
        }
        let action = "account:GetRegionOptStatus";
        let unreadable = |reason: String| CallError::Unreadable { action, reason };
        let home = RegionId::new(partition::of_region(region.as_str()).global_region);
        let home = home.map_err(|error| unreadable(error.to_string()))?;
        let body = Bytes::from(json!({ "RegionName": region }).to_string());
        let outgoing = Outgoing::rest(action, "/getRegionOptStatus", body);
        let answer = self.aws.service("account", "account", &home).call(&outgoing).await?;
        let Answer { region_opt_status } =
            serde_json::from_slice(&answer.body).map_err(|error| unreadable(error.to_string()))?;
        Ok(["ENABLED", "ENABLED_BY_DEFAULT"].contains(&region_opt_status.as_str()))
    }

    pub async fn bucket(&self, name: &str) -> Result<Bucket, CallError> {
        let (bucket, now_ms) = s3::Bucket::find(&self.aws, name, &self.region).await?;
        Ok(Bucket { bucket, now_ms })
    }

    pub fn table(&self, region: &RegionId, name: &str) -> Table {
        Table(dynamodb::Table::new(&self.aws, region, name))
    }
}

const STS: &str = "2011-06-15";

impl Bucket {
    pub fn region(&self) -> &RegionId {
        self.bucket.region()
    }

    pub async fn has_versions(&self) -> Result<bool, CallError> {
        let found = self.bucket.setting("s3:GetBucketVersioning", "versioning", None).await?;
        Ok(found.and_then(|found| found.text_of("Status").map(str::to_owned)).as_deref() == Some("Enabled"))
    }

    pub async fn blocked(&self) -> Result<Blocked, CallError> {
        let missing = "NoSuchPublicAccessBlockConfiguration";
        let found = self.bucket.setting("s3:GetBucketPublicAccessBlock", "publicAccessBlock", Some(missing)).await?;
        let is = |name| found.as_ref().and_then(|found| found.text_of(name)).is_some_and(|text| text == "true");
        Ok(Blocked {
            public_acls: is("BlockPublicAcls"),
            ignores_acls: is("IgnorePublicAcls"),
            public_policy: is("BlockPublicPolicy"),
            restricts: is("RestrictPublicBuckets"),
        })
    }

    /// `AES256` or `aws:kms`, if new objects are encrypted by default.
    pub async fn encryption(&self) -> Result<Option<String>, CallError> {
        let missing = "ServerSideEncryptionConfigurationNotFoundError";
        let found = self.bucket.setting("s3:GetEncryptionConfiguration", "encryption", Some(missing)).await?;
        let by_default =
            found.as_ref().and_then(|found| found.child("Rule")?.child("ApplyServerSideEncryptionByDefault"));
        Ok(by_default.and_then(|by_default| by_default.text_of("SSEAlgorithm")).map(str::to_owned))
    }

    /// Those that are enabled.
    pub async fn replication(&self) -> Result<Vec<Rule>, CallError> {
        let missing = "ReplicationConfigurationNotFoundError";
        let found = self.bucket.setting("s3:GetReplicationConfiguration", "replication", Some(missing)).await?;
        let rules = found.iter().flat_map(|found| &found.children).filter(|child| child.name == "Rule");
        Ok(rules.filter(|rule| rule.text_of("Status") == Some("Enabled")).filter_map(rule).collect())
    }

    /// Writes, reads and deletes an object. With a replica it waits for the object there, too. Also returns what could not be deleted.
    pub async fn probe(
        &self,
        replica: Option<&Self>,
        within: Duration,
    ) -> Result<(Option<Arrival>, Vec<String>), CallError> {
        let key = format!("{PROBE}-{:016x}", rand::rng().random::<u64>());
        let version = self.bucket.put(&key, PROBE).await?;
        let seen = self.seen(&key, replica, within).await;
        let mut left = Vec::new();
        for at in std::iter::once(self).chain(replica) {
            if let Err(error) = at.bucket.remove(&key, version.as_deref()).await {
                left.push(format!("s3://{}/{key} is left: {error}", at.bucket.name));
            }
        }
        Ok((seen?, left))
    }

    async fn seen(&self, key: &str, replica: Option<&Self>, within: Duration) -> Result<Option<Arrival>, CallError> {
        let begun = Instant::now();
        loop {
            let missing = || CallError::Unreadable {
                action: "s3:GetObject",
                reason: "the object that was written is not there".to_owned(),
            };
            let found = self.bucket.head(key).await?.ok_or_else(missing)?;
            let Some(replica) = replica else { return Ok(None) };
            let is_there = replica.bucket.head(key).await?.is_some();
            match found.header(STATUS) {
                Some("COMPLETED" | "COMPLETE") if is_there => {
                    return Ok(Some(Arrival::After(begun.elapsed())));
                }
                Some("PENDING" | "COMPLETED" | "COMPLETE") => {}
                other => return Ok(Some(Arrival::Failed(other.map(str::to_owned)))),
            }
            if begun.elapsed() >= within {
                return Ok(Some(Arrival::Late(within)));
            }
            sleep(LOOK_EVERY.min(within)).await;
        }
    }

    /// Which of the objects with this prefix does the replica lack? Checks about the given number of objects.
    pub async fn missing_in(&self, replica: &Self, prefix: &str, most: usize) -> Result<Missing, CallError> {
        let (mut after, mut found) = (String::new(), Missing::default());
        loop {
            let (page, is_last) = self.bucket.list(prefix, &after).await?;
            let there = replica.keys(prefix, &after, page.last().map(|(key, _)| key.as_str())).await?;
            found.looked_at += page.len();
            let settled = |modified_ms: u64| self.now_ms.is_none_or(|now| modified_ms + REPLICATED_WITHIN_MS <= now);
            after = page.last().map(|(key, _)| key.clone()).unwrap_or_default();
            for (key, object) in page {
                if settled(object.modified_ms) && !there.contains(&key) {
                    found.missing += 1;
                    if found.keys.len() < NAMED_MAX {
                        found.keys.push(key);
                    }
                }
            }
            if is_last || found.looked_at >= most {
                found.is_whole = is_last;
                return Ok(found);
            }
        }
    }

    /// Its keys after `after`, at least up to `last`.
    async fn keys(&self, prefix: &str, after: &str, last: Option<&str>) -> Result<BTreeSet<String>, CallError> {
        let mut keys = BTreeSet::new();
        let Some(last) = last else { return Ok(keys) };
        let mut after = after.to_owned();
        loop {
            let (page, is_last) = self.bucket.list(prefix, &after).await?;
            let reached = page.last().map(|(key, _)| key.clone());
            keys.extend(page.into_iter().map(|(key, _)| key));
            match reached {
                Some(key) if !is_last && key.as_str() < last => after = key,
                Some(_) | None => return Ok(keys),
            }
        }
    }
}

fn rule(rule: &Element) -> Option<Rule> {
    let target = rule.child("Destination")?.text_of("Bucket")?;
    let filter = rule.child("Filter");
    let both = filter.and_then(|filter| filter.child("And"));
    let prefix = [both, filter, Some(rule)].into_iter().flatten().find_map(|part| part.text_of("Prefix"));
    let target = target.rsplit(':').next().unwrap_or(target).to_owned();
    Some(Rule { target, prefix: prefix.unwrap_or_default().to_owned() })
}

impl Table {
    pub async fn describe(&self) -> Result<Described, CallError> {
        let found = self.0.settings().await?;
        let is_on_demand = found.is_on_demand();
        let kind = |name: &str| {
            let attribute = found.attribute_definitions.iter().find(|attribute| attribute.attribute_name == name)?;
            Some((name.to_owned(), attribute.attribute_type.clone()))
        };
        let key = found.key_schema.iter().filter_map(|part| kind(&part.attribute_name)).collect();
        Ok(Described { status: found.table_status, is_on_demand, key })
    }

    /// Writes, reads and deletes an item. Also returns what could not be deleted.
    pub async fn probe(&self, described: &Described) -> Result<Option<String>, CallError> {
        let random = rand::rng().random::<u64>();
        let value = |kind: &str| match kind {
            "N" => json!({ "N": random.to_string() }),
            // In Base64, as DynamoDB wants it: each letter and digit is six bits.
            "B" => json!({ "B": format!("{random:016x}") }),
            _ => json!({ "S": format!("{PROBE}-{random:016x}") }),
        };
        let key: Map<String, Value> = described.key.iter().map(|(name, kind)| (name.clone(), value(kind))).collect();
        let key = Value::Object(key);
        self.0.put(&key, None).await?;
        let found = self.0.get(&key).await;
        let left =
            self.0.delete(&key, None).await.err().map(|error| format!("the item {key} could not be deleted: {error}"));
        let missing = || CallError::Unreadable {
            action: "dynamodb:GetItem",
            reason: "the item that was written is not there".to_owned(),
        };
        found?.ok_or_else(missing)?;
        Ok(left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_names_the_other_bucket_and_the_keys_that_it_is_for() {
        let text = "<R><Rule><Filter><And><Prefix>a/</Prefix><Tag/></And></Filter><Destination>\
                    <Bucket>arn:aws:s3:::data-failover</Bucket></Destination></Rule><Rule><Prefix/><Destination>\
                    <Bucket>arn:aws:s3:::x</Bucket></Destination></Rule></R>";
        let root = xml::parse(text.as_bytes()).expect("well formed");
        let rules: Vec<Rule> = root.children.iter().filter_map(rule).collect();
        let read: Vec<_> = rules.iter().map(|rule| (rule.target.as_str(), rule.prefix.as_str())).collect();
        assert_eq!(read, [("data-failover", "a/"), ("x", "")]);
    }
}
