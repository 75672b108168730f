//! Calls for replacing an instance: read its settings, rename it, and create a replica with the same settings.

use std::collections::BTreeMap;

use aws_sdk_rds::operation::RequestId;
use aws_sdk_rds::types::{DbInstance, Tag};
use mesh_core::kinds::rds::{FormerInstance, ReplicaPlacement};
use mesh_core::plan::job::CallResult;
use mesh_providers::aws::error::{ReadError, call_failure};
use serde::{Deserialize, Serialize};

use super::{ERROR_CODES, RdsClient, accepted};

/// AWS reserves tags with this prefix.
const RESERVED_TAG_PREFIX: &str = "aws:";
/// The storage types for which RDS requires provisioned IOPS.
const PROVISIONED_IOPS_TYPES: [&str; 2] = ["io1", "io2"];

/// What a replica does not inherit from its source in another region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InstanceSettings {
    /// `arn:aws:rds:REGION:ACCOUNT:db:NAME`
    pub arn: String,
    pub engine_version: String,
    pub class: Option<String>,
    pub subnet_group: Option<String>,
    /// Its name, and whether it is in effect: `in-sync`, `applying`, `pending-reboot`.
    pub parameter_group: Option<(String, String)>,
    /// The KMS key in this region; `None` if the storage is not encrypted.
    pub kms_key: Option<String>,
    pub multi_az: bool,
    pub deletion_protection: bool,
    pub publicly_accessible: bool,
    pub copies_tags: bool,
    pub iam_authentication: bool,
    /// The storage type and IOPS, if IOPS are provisioned.
    pub provisioned: Option<(String, i32)>,
    pub tags: BTreeMap<String, String>,
}

impl InstanceSettings {
    /// The ARN of an instance of the same account in another region.
    fn arn_of(&self, region: &str, instance: &str) -> Option<String> {
        let parts: Vec<&str> = self.arn.split(':').collect();
        let ["arn", partition, "rds", _, account, "db", _] = parts.as_slice() else { return None };
        Some(format!("arn:{partition}:rds:{region}:{account}:db:{}", instance.to_lowercase()))
    }

    /// The settings for a replica in a region that has no instance of the database yet: those of its source, except the
    /// regional ones. The error names the missing manifest key.
    pub(crate) fn with_placement(self, placement: &ReplicaPlacement) -> Result<Self, String> {
        let ReplicaPlacement { subnet_group, kms_key, parameter_group: _ } = placement.clone();
        if self.kms_key.is_some() && kms_key.is_none() {
            return Err(
                "the database is encrypted, and KMS keys are regional: set `kms-key` in the manifest".to_owned()
            );
        }
        let kms_key = kms_key.filter(|_| self.kms_key.is_some());
        Ok(Self { subnet_group, kms_key, parameter_group: None, ..self })
    }

    /// Outside the `aws` partition, an encrypted replica needs a URL pre-signed for the source's region, which this SDK
    /// does not create.
    pub(crate) fn needs_presigned_url(&self) -> bool {
        self.kms_key.is_some() && !self.arn.starts_with("arn:aws:")
    }
}

impl RdsClient {
    /// Returns `None` if there is no instance with this name.
    pub(crate) async fn settings(&self, instance: &str) -> Result<Option<InstanceSettings>, ReadError> {
        let operation = "rds:DescribeDBInstances";
        match self.0.describe_db_instances().db_instance_identifier(instance).send().await {
            Ok(output) => Ok(output.db_instances().first().map(convert_settings)),
            Err(error) => match ReadError::from_sdk(&ERROR_CODES, operation, &error) {
                ReadError::NotFound(_) => Ok(None),
                error @ (ReadError::Denied { .. } | ReadError::Unreadable(_)) => Err(error),
            },
        }
    }

    pub(crate) async fn rename(&self, instance: &str, name: &str) -> CallResult {
        let call = self.0.modify_db_instance().db_instance_identifier(instance).new_db_instance_identifier(name);
        match call.apply_immediately(true).send().await {
            Ok(output) => accepted(output.request_id()),
            Err(error) => call_failure(&ERROR_CODES, "rds:ModifyDBInstance", &error),
        }
    }

    pub(crate) async fn set_parameter_group(&self, instance: &str, group: &str) -> CallResult {
        let call = self.0.modify_db_instance().db_instance_identifier(instance).db_parameter_group_name(group);
        match call.apply_immediately(true).send().await {
            Ok(output) => accepted(output.request_id()),
            Err(error) => call_failure(&ERROR_CODES, "rds:ModifyDBInstance", &error),
        }
    }

    /// Creates a replica with the settings of the instance that it replaces.
    pub(crate) async fn create_replica(&self, former: &FormerInstance, settings: &InstanceSettings) -> CallResult {
        let Some(source) = settings.arn_of(former.source_region.as_str(), &former.source_instance) else {
            return CallResult::Rejected { reason: format!("{} is not the ARN of a DB instance", settings.arn) };
        };
        let (storage_type, iops) = settings.provisioned.clone().unzip();
        let tags: Vec<Tag> =
            settings.tags.iter().map(|(key, value)| Tag::builder().key(key).value(value).build()).collect();
        let result = self
            .0
            .create_db_instance_read_replica()
            .db_instance_identifier(&former.instance)
            .source_db_instance_identifier(source)
            .set_db_instance_class(settings.class.clone())
            .set_db_subnet_group_name(settings.subnet_group.clone())
            .set_vpc_security_group_ids(Some(former.security_groups.iter().cloned().collect()))
            .set_kms_key_id(settings.kms_key.clone())
            .multi_az(settings.multi_az)
            .deletion_protection(settings.deletion_protection)
            .publicly_accessible(settings.publicly_accessible)
            .copy_tags_to_snapshot(settings.copies_tags)
            .enable_iam_database_authentication(settings.iam_authentication)
            .set_storage_type(storage_type)
            .set_iops(iops)
            .set_tags((!tags.is_empty()).then_some(tags))
            .send()
            .await;
        match result {
            Ok(output) => accepted(output.request_id()),
            Err(error) => call_failure(&ERROR_CODES, "rds:CreateDBInstanceReadReplica", &error),
        }
    }
}

fn convert_settings(raw: &DbInstance) -> InstanceSettings {
    let text = |field: Option<&str>| field.filter(|text| !text.is_empty()).map(str::to_owned);
    let group = raw.db_parameter_groups().first().and_then(|group| {
        Some((text(group.db_parameter_group_name())?, group.parameter_apply_status().unwrap_or_default().to_owned()))
    });
    let is_provisioned = |kind: &String| PROVISIONED_IOPS_TYPES.contains(&kind.as_str());
    let tags = raw.tag_list().iter().filter_map(|tag| Some((text(tag.key())?, tag.value().unwrap_or_default())));
    InstanceSettings {
        arn: raw.db_instance_arn().unwrap_or_default().to_owned(),
        engine_version: raw.engine_version().unwrap_or_default().to_owned(),
        class: text(raw.db_instance_class()),
        subnet_group: raw.db_subnet_group().and_then(|group| text(group.db_subnet_group_name())),
        parameter_group: group,
        kms_key: text(raw.kms_key_id()).filter(|_| raw.storage_encrypted().unwrap_or_default()),
        multi_az: raw.multi_az().unwrap_or_default(),
        deletion_protection: raw.deletion_protection().unwrap_or_default(),
        publicly_accessible: raw.publicly_accessible().unwrap_or_default(),
        copies_tags: raw.copy_tags_to_snapshot().unwrap_or_default(),
        iam_authentication: raw.iam_database_authentication_enabled().unwrap_or_default(),
        provisioned: text(raw.storage_type()).filter(is_provisioned).zip(raw.iops()),
        tags: tags
            .filter(|(key, _)| !key.starts_with(RESERVED_TAG_PREFIX))
            .map(|(key, value)| (key, value.to_owned()))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_named_in_its_own_region_and_partition() {
        let settings = |arn: &str| InstanceSettings {
            arn: arn.to_owned(),
            kms_key: Some("key".to_owned()),
            ..InstanceSettings::default()
        };
        let china = settings("arn:aws-cn:rds:cn-north-1:1:db:shop");
        assert_eq!(
            china.arn_of("cn-northwest-1", "Shop-2").as_deref(),
            Some("arn:aws-cn:rds:cn-northwest-1:1:db:shop-2")
        );
        assert!(china.needs_presigned_url());
        assert!(!settings("arn:aws:rds:us-east-1:1:db:shop").needs_presigned_url());
        assert_eq!(settings("shop").arn_of("us-east-1", "shop"), None);
    }
}
