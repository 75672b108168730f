//! The calls to Secrets Manager.

use std::collections::HashMap;

use aws_sdk_secretsmanager::Client;
use aws_sdk_secretsmanager::operation::describe_secret::DescribeSecretOutput;
use aws_sdk_secretsmanager::primitives::{Blob, DateTime};
use aws_sdk_secretsmanager::types::{
    Filter, FilterNameStringType, ReplicaRegionType, ReplicationStatusType, SecretListEntry, Tag,
};
use mesh_core::model::ids::RegionId;

use super::{Aws, CallError, client};

/// An account has 500,000 secrets at most, and each page names a hundred.
const PAGES_MAX: usize = 5001;
const CURRENT: &str = "AWSCURRENT";
/// The tag of a secret that a copy has created. Its value is a [`marker`].
const MARKER_TAG: &str = "mesh:copied-from";
/// The limit of AWS for one secret.
const TAGS_MAX: usize = 50;
/// The longest time for which AWS can restore a deleted secret.
const RECOVERY_DAYS: i64 = 30;

#[derive(Clone)]
pub(crate) struct Secrets {
    aws: Aws,
    client: Client,
    region: RegionId,
}

/// The metadata of a secret, which is safe to display.
#[derive(Clone, Debug)]
pub(crate) struct Secret {
    pub name: String,
    description: Option<String>,
    tags: Vec<Tag>,
    pub version_ids_to_stages: HashMap<String, Vec<String>>,
    /// Owned by another service, such as a password that RDS manages. Only that service can create it.
    pub owning_service: Option<String>,
    /// For a replica, this is another region.
    primary_region: Option<String>,
    pub deleted_date: Option<DateTime>,
    /// Empty in a listing.
    pub replication_status: Vec<ReplicationStatusType>,
}

/// A version of a secret with its value. It has no `Debug`, so that no message can show it.
pub(crate) struct SecretValue {
    pub version: String,
    string: Option<String>,
    binary: Option<Blob>,
}

impl Secret {
    fn from_listing(entry: SecretListEntry) -> Option<Self> {
        Some(Self {
            name: entry.name?,
            description: entry.description,
            tags: entry.tags.unwrap_or_default(),
            version_ids_to_stages: entry.secret_versions_to_stages.unwrap_or_default(),
            owning_service: entry.owning_service,
            primary_region: entry.primary_region,
            deleted_date: entry.deleted_date,
            replication_status: Vec::new(),
        })
    }

    fn from_description(output: DescribeSecretOutput) -> Option<Self> {
        Some(Self {
            name: output.name?,
            description: output.description,
            tags: output.tags.unwrap_or_default(),
            version_ids_to_stages: output.version_ids_to_stages.unwrap_or_default(),
            owning_service: output.owning_service,
            primary_region: output.primary_region,
            deleted_date: output.deleted_date,
            replication_status: output.replication_status.unwrap_or_default(),
        })
    }

    pub fn current(&self) -> Option<&String> {
        let has = |stages: &Vec<String>| stages.iter().any(|stage| stage == CURRENT);
        self.version_ids_to_stages.iter().find(|(_, stages)| has(stages)).map(|(id, _)| id)
    }

    fn marker(&self) -> Option<&str> {
        self.tags.iter().find(|tag| is_marker(tag))?.value()
    }

    /// Has a copy from this region created it?
    pub fn is_copy_from(&self, region: &RegionId) -> bool {
        self.marker().and_then(|marker| marker.split_once(' ')).is_some_and(|(from, _)| from == region.as_str())
    }

    /// Has a copy from this region created it, and written its current value?
    pub fn is_unmodified_copy_from(&self, region: &RegionId) -> bool {
        self.current().is_some_and(|version| self.marker() == Some(&marker(region, version)))
    }

    pub fn is_replica_in(&self, region: &RegionId) -> bool {
        self.primary_region.as_deref().is_some_and(|primary| primary != region.as_str())
    }
}

/// The source's region and the version that was copied last, in the characters that a tag may have.
fn marker(from: &RegionId, version: &str) -> String {
    format!("{from} {}", version.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-', "_"))
}

fn marker_tag(from: &RegionId, version: &str) -> Tag {
    Tag::builder().key(MARKER_TAG).value(marker(from, version)).build()
}

fn is_marker(tag: &Tag) -> bool {
    tag.key() == Some(MARKER_TAG)
}

impl SecretValue {
    pub fn has_value_of(&self, other: &Self) -> bool {
        self.string == other.string && self.binary == other.binary
    }
}

impl Secrets {
    pub fn new(aws: &Aws, region: &RegionId) -> Self {
        Self { aws: aws.clone(), client: client!(aws_sdk_secretsmanager, aws, region), region: region.clone() }
    }

    pub fn region(&self) -> &RegionId {
        &self.region
    }

    /// Those whose name begins with the prefix, by name.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Secret>, CallError> {
        let action = "secretsmanager:ListSecrets";
        let filter = Filter::builder().key(FilterNameStringType::Name).values(prefix).build();
        let request =
            self.client.list_secrets().max_results(100).set_filters((!prefix.is_empty()).then(|| vec![filter]));
        let (mut all, mut token) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let page = self.aws.call(action, || request.clone().set_next_token(token.clone()).send()).await?;
            let secrets: Option<Vec<Secret>> =
                page.secret_list.into_iter().flatten().map(Secret::from_listing).collect();
            let secrets = secrets.ok_or_else(|| CallError::incomplete(action, "Name"))?;
            // AWS also finds names in which a later word begins like this.
            all.extend(secrets.into_iter().filter(|secret| secret.name.starts_with(prefix)));
            token = page.next_token;
            if token.is_none() {
                all.sort_by(|left: &Secret, right| left.name.cmp(&right.name));
                return Ok(all);
            }
        }
        Err(CallError::Unreadable { action, reason: "the list of secrets exceeds the page limit".to_owned() })
    }

    pub async fn describe(&self, name: &str) -> Result<Option<Secret>, CallError> {
        let action = "secretsmanager:DescribeSecret";
        match self.aws.call(action, || self.client.describe_secret().secret_id(name).send()).await {
            Err(error) if error.has_code("ResourceNotFoundException") => Ok(None),
            output => Secret::from_description(output?).map(Some).ok_or_else(|| CallError::incomplete(action, "Name")),
        }
    }

    pub async fn current_value(&self, name: &str) -> Result<SecretValue, CallError> {
        self.value(name, None).await
    }

    /// Also one without a label, which a listing does not show.
    pub async fn has_version(&self, name: &str, version: &str) -> Result<bool, CallError> {
        match self.value(name, Some(version)).await {
            Err(error) if error.has_code("ResourceNotFoundException") => Ok(false),
            value => value.map(|_| true),
        }
    }

    async fn value(&self, name: &str, version: Option<&str>) -> Result<SecretValue, CallError> {
        let action = "secretsmanager:GetSecretValue";
        let request = self.client.get_secret_value().secret_id(name).set_version_id(version.map(str::to_owned));
        let output = self.aws.call(action, || request.clone().send()).await?;
        let version = output.version_id.ok_or_else(|| CallError::incomplete(action, "VersionId"))?;
        Ok(SecretValue { version, string: output.secret_string, binary: output.secret_binary })
    }

    /// Under the same version id as in the source, so that a repetition changes nothing, and the two can be compared without
    /// their values.
    pub async fn create(
        &self,
        (from, secret): (&RegionId, &Secret),
        value: &SecretValue,
        key: Option<&str>,
    ) -> Result<(), CallError> {
        let mut tags: Vec<Tag> = secret.tags.iter().filter(|tag| !is_marker(tag)).cloned().collect();
        if tags.len() < TAGS_MAX {
            tags.push(marker_tag(from, &value.version));
        }
        let request = self
            .client
            .create_secret()
            .name(&secret.name)
            .set_description(secret.description.clone().filter(|text| !text.is_empty()))
            .set_kms_key_id(key.map(str::to_owned))
            .set_tags(Some(tags))
            .client_request_token(&value.version)
            .set_secret_string(value.string.clone())
            .set_secret_binary(value.binary.clone());
        self.aws.call("secretsmanager:CreateSecret", || request.clone().send()).await.map(drop)
    }

    /// The same for a secret that exists.
    pub async fn put(&self, name: &str, value: &SecretValue) -> Result<(), CallError> {
        let request = self.client.put_secret_value().secret_id(name).client_request_token(&value.version);
        let request = request.set_secret_string(value.string.clone()).set_secret_binary(value.binary.clone());
        self.aws.call("secretsmanager:PutSecretValue", || request.clone().send()).await.map(drop)
    }

    /// Makes a version that the secret has already its current one: to put the same value again would change nothing.
    pub async fn promote(&self, name: &str, version: &str, instead_of: &str) -> Result<(), CallError> {
        let request = self.client.update_secret_version_stage().secret_id(name).version_stage(CURRENT);
        let request = request.move_to_version_id(version).remove_from_version_id(instead_of);
        self.aws.call("secretsmanager:UpdateSecretVersionStage", || request.clone().send()).await.map(drop)
    }

    /// Tags a secret that a copy has created with the last copied version.
    pub async fn set_marker(&self, name: &str, from: &RegionId, version: &str) -> Result<(), CallError> {
        let request = self.client.tag_resource().secret_id(name).tags(marker_tag(from, version));
        self.aws.call("secretsmanager:TagResource", || request.clone().send()).await.map(drop)
    }

    /// Schedules the deletion. Nobody can read the secret from now on, but it can be restored.
    pub async fn delete(&self, name: &str) -> Result<(), CallError> {
        let request = self.client.delete_secret().secret_id(name).recovery_window_in_days(RECOVERY_DAYS);
        match self.aws.call("secretsmanager:DeleteSecret", || request.clone().send()).await {
            // An earlier attempt may have done it.
            Err(error) if self.is_deleted(name, &error).await? => Ok(()),
            deleted => deleted.map(drop),
        }
    }

    /// Did a call about this secret fail because the secret is deleted?
    pub async fn is_deleted(&self, name: &str, error: &CallError) -> Result<bool, CallError> {
        let may_be_deleted = error.has_code("InvalidRequestException") || error.has_code("ResourceNotFoundException");
        Ok(may_be_deleted && self.is_missing(name).await?)
    }

    /// True also while the secret is scheduled for deletion.
    pub async fn is_missing(&self, name: &str) -> Result<bool, CallError> {
        Ok(self.describe(name).await?.is_none_or(|secret| secret.deleted_date.is_some()))
    }

    /// Creates a replica, which AWS keeps in sync.
    pub async fn replicate(&self, name: &str, to: &RegionId, key: Option<&str>) -> Result<(), CallError> {
        let replica = ReplicaRegionType::builder().region(to.as_str()).set_kms_key_id(key.map(str::to_owned));
        let request = self.client.replicate_secret_to_regions().secret_id(name).add_replica_regions(replica.build());
        self.aws.call("secretsmanager:ReplicateSecretToRegions", || request.clone().send()).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::aws::fake::{Fake, region, response};

    #[tokio::test]
    async fn a_value_is_written_unchanged_under_the_version_of_its_source() {
        for (member, value) in [("SecretString", "{\"password\":\"päss\"}"), ("SecretBinary", "AP8=")] {
            let source = json!({"VersionId": "0123", member: value}).to_string();
            let fake = Fake::new([response(200, &[], &source), response(200, &[], "{}")]);
            let secrets = Secrets::new(&fake.aws(), &region());
            secrets.put("a/b", &secrets.current_value("a/b").await.expect("readable")).await.expect("accepted");
            let sent: Value =
                serde_json::from_slice(fake.take_requests()[1].body().bytes().expect("a body")).expect("JSON");
            assert_eq!(sent, json!({"SecretId": "a/b", "ClientRequestToken": "0123", member: value}));
        }
    }

    #[tokio::test]
    async fn no_error_shows_a_value() {
        let fake = Fake::new([response(200, &[], r#"{"VersionId": 7, "SecretString": "hunter2"}"#)]);
        let error = Secrets::new(&fake.aws(), &region()).current_value("a/b").await.err().expect("no version id");
        assert_eq!(error.to_string(), "secretsmanager:GetSecretValue: the response cannot be read");
    }

    #[test]
    fn equal_values_are_equal_whatever_their_version() {
        let of = |version: &str, value: &str| SecretValue {
            version: version.to_owned(),
            string: Some(value.to_owned()),
            binary: None,
        };
        assert!(of("1", "a").has_value_of(&of("2", "a")));
        assert!(!of("1", "a").has_value_of(&of("1", "b")));
    }
}
