//! Checks the configuration and function of buckets and tables. Each check makes a few calls, with the user's
//! credentials or an assumed role, and returns a plain value or the reason why it is unknown.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use aws_credential_types::Credentials;
use aws_sdk_account::types::RegionOptStatus;
use aws_sdk_s3::types::{BucketVersioningStatus, ReplicationRule, ReplicationRuleStatus};
use mesh_core::model::ids::RegionId;
use rand::Rng as _;
use tokio::time::sleep;

use crate::aws::{Aws, CallError, client, dynamodb, s3};
use crate::plan::item::{Attribute, Binary, Item};

const SESSION: &str = "meshctl-check";
const PROBE: &str = "mesh-check";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// S3 replicates most objects within 15 minutes (User Guide, "S3 Replication Time Control"). Younger ones may be in
/// flight.
const REPLICATED_WITHIN_MS: u64 = 15 * 60 * 1000;
/// Keys that are named.
const LISTED_MAX: usize = 5;

/// One AWS account, accessed with one set of credentials.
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

/// The four S3 Block Public Access settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublicAccessBlock {
    pub public_acls: bool,
    pub ignores_acls: bool,
    pub public_policy: bool,
    pub restricts: bool,
}

/// A rule by which S3 replicates objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketReplicationRule {
    /// The name of the other bucket.
    pub target: String,
    /// Only keys that begin with this.
    pub prefix: String,
}

/// The replication result of a test object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicationResult {
    Replicated(Duration),
    /// The status that S3 reports; `None` if no rule matches this object.
    Failed(Option<String>),
    /// Replication was still pending.
    TimedOut(Duration),
}

/// Objects that are overdue in the replica bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MissingObjects {
    pub checked: usize,
    /// Whether all objects were checked.
    pub is_complete: bool,
    pub missing: usize,
    /// The first few of them.
    pub keys: Vec<String>,
}

/// The configuration of a table.
#[derive(Clone, Debug)]
pub struct TableSummary {
    pub status: String,
    pub is_on_demand: bool,
    /// The key attributes with their types.
    key: Vec<(String, String)>,
}

impl Account {
    /// With credentials from the standard chain: environment, profile, container, instance. Calls for no region go to `region`.
    pub async fn load(region: &RegionId) -> Result<Self, CallError> {
        Ok(Self { aws: Aws::load(region).await?.interactive(), region: region.clone() })
    }

    /// Acts as this role. `mfa`: a device, and the code that it shows now.
    pub async fn assume(&self, role: &str, mfa: Option<(&str, &str)>) -> Result<Self, CallError> {
        let action = "sts:AssumeRole";
        let (device, code) = mfa.map(|(device, code)| (device.to_owned(), code.to_owned())).unzip();
        let request = self.sts().assume_role().role_arn(role).role_session_name(SESSION);
        let request = request.set_serial_number(device).set_token_code(code);
        let output = self.aws.call(action, || request.clone().send()).await?;
        let assumed = output.credentials.ok_or_else(|| CallError::incomplete(action, "Credentials"))?;
        let (id, secret, token) = (assumed.access_key_id, assumed.secret_access_key, assumed.session_token);
        let credentials = Credentials::new(id, secret, Some(token), None, "an assumed role");
        Ok(Self { aws: self.aws.with_credentials(credentials), region: self.region.clone() })
    }

    /// The number of the account.
    pub async fn id(&self) -> Result<String, CallError> {
        let action = "sts:GetCallerIdentity";
        let request = self.sts().get_caller_identity();
        let output = self.aws.call(action, || request.clone().send()).await?;
        output.account.ok_or_else(|| CallError::incomplete(action, "Account"))
    }

    fn sts(&self) -> aws_sdk_sts::Client {
        client!(aws_sdk_sts, self.aws, self.region)
    }

    /// Is the region enabled in this account? Some are only after somebody has opted in.
    pub async fn has_enabled(&self, region: &RegionId) -> Result<bool, CallError> {
        let action = "account:GetRegionOptStatus";
        let request =
            client!(aws_sdk_account, self.aws, self.region).get_region_opt_status().region_name(region.as_str());
        let output = self.aws.call(action, || request.clone().send()).await?;
        let status = output.region_opt_status.ok_or_else(|| CallError::incomplete(action, "RegionOptStatus"))?;
        Ok([RegionOptStatus::Enabled, RegionOptStatus::EnabledByDefault].contains(&status))
    }

    pub async fn bucket(&self, name: &str) -> Result<Bucket, CallError> {
        let (bucket, now_ms) = s3::Bucket::find(&self.aws, name, &self.region).await?;
        Ok(Bucket { bucket, now_ms })
    }

    pub fn table(&self, region: &RegionId, name: &str) -> Table {
        Table(dynamodb::Table::new(&self.aws, region, name))
    }
}

impl Bucket {
    pub fn region(&self) -> &RegionId {
        self.bucket.region()
    }

    pub async fn has_versioning(&self) -> Result<bool, CallError> {
        Ok(self.bucket.versioning().await?.status == Some(BucketVersioningStatus::Enabled))
    }

    pub async fn public_access_settings(&self) -> Result<PublicAccessBlock, CallError> {
        let Some(block) = self.bucket.public_access_block().await? else { return Ok(PublicAccessBlock::default()) };
        Ok(PublicAccessBlock {
            public_acls: block.block_public_acls == Some(true),
            ignores_acls: block.ignore_public_acls == Some(true),
            public_policy: block.block_public_policy == Some(true),
            restricts: block.restrict_public_buckets == Some(true),
        })
    }

    /// `AES256` or `aws:kms`, if new objects are encrypted by default.
    pub async fn encryption(&self) -> Result<Option<String>, CallError> {
        self.bucket.encryption().await
    }

    /// Those that are enabled.
    pub async fn replication(&self) -> Result<Vec<BucketReplicationRule>, CallError> {
        let rules = self.bucket.replication().await?;
        Ok(rules.iter().filter(|rule| rule.status == ReplicationRuleStatus::Enabled).filter_map(rule).collect())
    }

    /// Writes, reads and deletes an object. With a replica it waits for the object there, too. Also returns what could not be deleted.
    pub async fn probe(
        &self,
        replica: Option<&Self>,
        time_limit: Duration,
    ) -> Result<(Option<ReplicationResult>, Vec<String>), CallError> {
        let key = format!("{PROBE}-{:016x}", rand::rng().random::<u64>());
        let version = self.bucket.put(&key, PROBE).await?;
        let result = self.wait_for_replication(&key, replica, time_limit).await;
        let mut leftovers = Vec::new();
        for location in std::iter::once(self).chain(replica) {
            if let Err(error) = location.bucket.remove(&key, version.as_deref()).await {
                leftovers.push(format!("s3://{}/{key} could not be deleted: {error}", location.bucket.name));
            }
        }
        Ok((result?, leftovers))
    }

    async fn wait_for_replication(
        &self,
        key: &str,
        replica: Option<&Self>,
        time_limit: Duration,
    ) -> Result<Option<ReplicationResult>, CallError> {
        let started_at = Instant::now();
        loop {
            let missing = || CallError::Unreadable {
                action: "s3:GetObject",
                reason: "the test object was not found after it was written".to_owned(),
            };
            let head = self.bucket.head(key).await?.ok_or_else(missing)?;
            let Some(replica) = replica else { return Ok(None) };
            let exists = replica.bucket.head(key).await?.is_some();
            match head.replication_status().map(|status| status.as_str()) {
                Some("COMPLETED" | "COMPLETE") if exists => {
                    return Ok(Some(ReplicationResult::Replicated(started_at.elapsed())));
                }
                Some("PENDING" | "COMPLETED" | "COMPLETE") => {}
                other => return Ok(Some(ReplicationResult::Failed(other.map(str::to_owned)))),
            }
            if started_at.elapsed() >= time_limit {
                return Ok(Some(ReplicationResult::TimedOut(time_limit)));
            }
            sleep(POLL_INTERVAL.min(time_limit)).await;
        }
    }

    /// Which of the objects with this prefix does the replica lack? Checks about the given number of objects.
    pub async fn missing_in(&self, replica: &Self, prefix: &str, limit: usize) -> Result<MissingObjects, CallError> {
        let (mut after, mut result) = (String::new(), MissingObjects::default());
        loop {
            let (page, is_last) = self.bucket.list(prefix, &after).await?;
            let replica_keys = replica.keys(prefix, &after, page.last().map(|(key, _)| key.as_str())).await?;
            result.checked += page.len();
            let is_due = |modified_ms: u64| self.now_ms.is_none_or(|now| modified_ms + REPLICATED_WITHIN_MS <= now);
            after = page.last().map(|(key, _)| key.clone()).unwrap_or_default();
            for (key, object) in page {
                if is_due(object.modified_ms) && !replica_keys.contains(&key) {
                    result.missing += 1;
                    if result.keys.len() < LISTED_MAX {
                        result.keys.push(key);
                    }
                }
            }
            if is_last || result.checked >= limit {
                result.is_complete = is_last;
                return Ok(result);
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

fn rule(rule: &ReplicationRule) -> Option<BucketReplicationRule> {
    let target = rule.destination()?.bucket();
    let filtered = rule.filter().and_then(|filter| filter.and().and_then(|and| and.prefix()).or(filter.prefix()));
    #[allow(deprecated, reason = "older rules have their prefix there")]
    let prefix = filtered.or(rule.prefix());
    let target = target.rsplit(':').next().unwrap_or(target).to_owned();
    Some(BucketReplicationRule { target, prefix: prefix.unwrap_or_default().to_owned() })
}

impl Table {
    pub async fn describe(&self) -> Result<TableSummary, CallError> {
        let (description, _) = self.0.describe().await?;
        let typed = |name: String| description.attribute_type(&name).map(|kind| (name, kind.to_owned()));
        let key = description.key_names().into_iter().filter_map(typed).collect();
        Ok(TableSummary { status: description.status().to_owned(), is_on_demand: description.is_on_demand(), key })
    }

    /// Writes, reads and deletes an item. Also returns what could not be deleted.
    pub async fn probe(&self, description: &TableSummary) -> Result<Option<String>, CallError> {
        let random = rand::rng().random::<u64>();
        let value = |kind: &str| match kind {
            "N" => Attribute::N(random.to_string()),
            "B" => Attribute::B(Binary(random.to_be_bytes().to_vec())),
            _ => Attribute::S(format!("{PROBE}-{random:016x}")),
        };
        let key = Item(description.key.iter().map(|(name, kind)| (name.clone(), value(kind))).collect());
        self.0.put(&key, None).await?;
        let item = self.0.get(&key).await;
        let leftovers =
            self.0.delete(&key, None).await.err().map(|error| format!("the item {key} could not be deleted: {error}"));
        let missing = || CallError::Unreadable {
            action: "dynamodb:GetItem",
            reason: "the test item was not found after it was written".to_owned(),
        };
        item?.ok_or_else(missing)?;
        Ok(leftovers)
    }
}

#[cfg(test)]
mod tests {
    use aws_sdk_s3::types::{Destination, ReplicationRuleAndOperator, ReplicationRuleFilter};

    use super::*;

    #[test]
    fn a_rule_names_the_other_bucket_and_the_keys_that_it_is_for() {
        let to = |bucket: &str| {
            let destination =
                Destination::builder().bucket(format!("arn:aws:s3:::{bucket}")).build().expect("complete");
            ReplicationRule::builder().status(ReplicationRuleStatus::Enabled).destination(destination)
        };
        let filter = ReplicationRuleFilter::builder().and(ReplicationRuleAndOperator::builder().prefix("a/").build());
        let rules = [to("data-failover").filter(filter.build()), to("x")].map(|rule| rule.build().expect("complete"));
        let rules: Vec<BucketReplicationRule> = rules.iter().filter_map(rule).collect();
        let read: Vec<_> = rules.iter().map(|rule| (rule.target.as_str(), rule.prefix.as_str())).collect();
        assert_eq!(read, [("data-failover", "a/"), ("x", "")]);
    }
}
