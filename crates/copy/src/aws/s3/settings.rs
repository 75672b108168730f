//! The configuration of a bucket.

use std::fmt::Display;

use aws_sdk_s3::operation::get_bucket_versioning::GetBucketVersioningOutput;
use aws_sdk_s3::types::{
    CorsRule, DefaultRetention, LifecycleRule, LifecycleRuleFilter, PublicAccessBlockConfiguration, ReplicationRule,
    Tag,
};

use super::{Bucket, CallError};
use crate::plan::settings::Settings;

/// A setting as text, whatever the order of its parts: `Rule(Expiration(Days(30)) Status(Enabled))`.
#[derive(Default)]
struct CanonicalText(Vec<String>);

impl Bucket {
    /// The settings that must be equal on both sides of a copy. Not compared are the names of rules, a key that belongs
    /// to one region, and defaults of AWS that depend on a bucket's age.
    pub async fn compared_settings(&self) -> Result<Settings, CallError> {
        let versioning = self.versioning().await?;
        let compared = [
            (
                "versioning",
                CanonicalText::default().with("Status", versioning.status).with("MfaDelete", versioning.mfa_delete),
            ),
            ("lifecycle", CanonicalText::default().with("Rule", self.lifecycle().await?.iter().map(lifecycle_rule))),
            ("encryption", CanonicalText::default().with("SSEAlgorithm", self.encryption().await?)),
            ("publicAccessBlock", self.public_access_block().await?.as_ref().map(public_access).unwrap_or_default()),
            ("cors", CanonicalText::default().with("CORSRule", self.cors().await?.iter().map(cors_rule))),
            ("object-lock", self.object_lock().await?),
        ];
        let present = compared.into_iter().filter(|(_, text)| !text.0.is_empty());
        Ok(present.map(|(name, text)| (name.to_owned(), text.to_string())).collect())
    }

    pub async fn versioning(&self) -> Result<GetBucketVersioningOutput, CallError> {
        self.call("s3:GetBucketVersioning", || self.client.get_bucket_versioning().bucket(&self.name).send()).await
    }

    pub async fn public_access_block(&self) -> Result<Option<PublicAccessBlockConfiguration>, CallError> {
        let send = || self.client.get_public_access_block().bucket(&self.name).send();
        let output =
            self.call_optional("s3:GetBucketPublicAccessBlock", "NoSuchPublicAccessBlockConfiguration", send).await?;
        Ok(output.and_then(|output| output.public_access_block_configuration))
    }

    /// The algorithm with which new objects are encrypted by default.
    pub async fn encryption(&self) -> Result<Option<String>, CallError> {
        let send = || self.client.get_bucket_encryption().bucket(&self.name).send();
        let missing = "ServerSideEncryptionConfigurationNotFoundError";
        let output = self.call_optional("s3:GetEncryptionConfiguration", missing, send).await?;
        let rules = output
            .and_then(|output| output.server_side_encryption_configuration)
            .map(|configuration| configuration.rules);
        let default = rules.into_iter().flatten().find_map(|rule| rule.apply_server_side_encryption_by_default);
        Ok(default.map(|default| default.sse_algorithm.to_string()))
    }

    pub async fn replication(&self) -> Result<Vec<ReplicationRule>, CallError> {
        let send = || self.client.get_bucket_replication().bucket(&self.name).send();
        let output =
            self.call_optional("s3:GetReplicationConfiguration", "ReplicationConfigurationNotFoundError", send).await?;
        Ok(output
            .and_then(|output| output.replication_configuration)
            .map(|configuration| configuration.rules)
            .unwrap_or_default())
    }

    async fn lifecycle(&self) -> Result<Vec<LifecycleRule>, CallError> {
        let send = || self.client.get_bucket_lifecycle_configuration().bucket(&self.name).send();
        let output = self.call_optional("s3:GetLifecycleConfiguration", "NoSuchLifecycleConfiguration", send).await?;
        Ok(output.and_then(|output| output.rules).unwrap_or_default())
    }

    async fn cors(&self) -> Result<Vec<CorsRule>, CallError> {
        let send = || self.client.get_bucket_cors().bucket(&self.name).send();
        let output = self.call_optional("s3:GetBucketCORS", "NoSuchCORSConfiguration", send).await?;
        Ok(output.and_then(|output| output.cors_rules).unwrap_or_default())
    }

    async fn object_lock(&self) -> Result<CanonicalText, CallError> {
        let send = || self.client.get_object_lock_configuration().bucket(&self.name).send();
        let missing = "ObjectLockConfigurationNotFoundError";
        let output = self.call_optional("s3:GetBucketObjectLockConfiguration", missing, send).await?;
        let Some(lock) = output.and_then(|output| output.object_lock_configuration) else {
            return Ok(CanonicalText::default());
        };
        let default = lock.rule().and_then(|rule| rule.default_retention()).map(retention);
        Ok(CanonicalText::default()
            .with("ObjectLockEnabled", lock.object_lock_enabled())
            .with("DefaultRetention", default))
    }
}

impl CanonicalText {
    fn with(mut self, name: &str, values: impl IntoIterator<Item = impl Display>) -> Self {
        self.0.extend(values.into_iter().map(|value| format!("{name}({value})")));
        self.0.sort();
        self
    }
}

impl Display for CanonicalText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0.join(" "))
    }
}

fn lifecycle_rule(rule: &LifecycleRule) -> CanonicalText {
    let expiration = rule.expiration().map(|expiration| {
        let text = CanonicalText::default().with("Date", expiration.date).with("Days", expiration.days);
        text.with("ExpiredObjectDeleteMarker", expiration.expired_object_delete_marker)
    });
    let transitions = rule.transitions().iter().map(|transition| {
        let text = CanonicalText::default().with("Date", transition.date).with("Days", transition.days);
        text.with("StorageClass", transition.storage_class())
    });
    let noncurrent =
        |days, newer| CanonicalText::default().with("NoncurrentDays", days).with("NewerNoncurrentVersions", newer);
    let noncurrent_expiration = rule
        .noncurrent_version_expiration()
        .map(|expiration| noncurrent(expiration.noncurrent_days, expiration.newer_noncurrent_versions));
    let noncurrent_transitions = rule.noncurrent_version_transitions().iter().map(|transition| {
        noncurrent(transition.noncurrent_days, transition.newer_noncurrent_versions)
            .with("StorageClass", transition.storage_class())
    });
    let abort = rule.abort_incomplete_multipart_upload().and_then(|abort| abort.days_after_initiation);
    #[allow(deprecated, reason = "older rules have their prefix there")]
    let prefix = rule.prefix();
    CanonicalText::default()
        .with("Status", [rule.status()])
        .with("Prefix", prefix)
        .with("Filter", rule.filter().map(lifecycle_filter))
        .with("Expiration", expiration)
        .with("Transition", transitions)
        .with("NoncurrentVersionExpiration", noncurrent_expiration)
        .with("NoncurrentVersionTransition", noncurrent_transitions)
        .with("AbortIncompleteMultipartUpload", abort)
}

fn lifecycle_filter(filter: &LifecycleRuleFilter) -> CanonicalText {
    let tag = |tag: &Tag| CanonicalText::default().with("Key", [tag.key()]).with("Value", [tag.value()]);
    let and = filter.and().map(|and| {
        CanonicalText::default()
            .with("Prefix", and.prefix())
            .with("Tag", and.tags().iter().map(tag))
            .with("ObjectSizeGreaterThan", and.object_size_greater_than)
            .with("ObjectSizeLessThan", and.object_size_less_than)
    });
    CanonicalText::default()
        .with("Prefix", filter.prefix())
        .with("Tag", filter.tag().map(tag))
        .with("ObjectSizeGreaterThan", filter.object_size_greater_than)
        .with("ObjectSizeLessThan", filter.object_size_less_than)
        .with("And", and)
}

fn public_access(block: &PublicAccessBlockConfiguration) -> CanonicalText {
    CanonicalText::default()
        .with("BlockPublicAcls", block.block_public_acls)
        .with("IgnorePublicAcls", block.ignore_public_acls)
        .with("BlockPublicPolicy", block.block_public_policy)
        .with("RestrictPublicBuckets", block.restrict_public_buckets)
}

fn cors_rule(rule: &CorsRule) -> CanonicalText {
    CanonicalText::default()
        .with("AllowedHeader", rule.allowed_headers())
        .with("AllowedMethod", rule.allowed_methods())
        .with("AllowedOrigin", rule.allowed_origins())
        .with("ExposeHeader", rule.expose_headers())
        .with("MaxAgeSeconds", rule.max_age_seconds)
}

fn retention(retention: &DefaultRetention) -> CanonicalText {
    let period = |days, years| CanonicalText::default().with("Days", days).with("Years", years);
    let hold = retention.default_event_hold().map(|hold| period(hold.days, hold.years));
    period(retention.days, retention.years).with("Mode", retention.mode()).with("DefaultEventHold", hold)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aws::fake::{Fake, response};
    use crate::aws::s3::tests::bucket;

    async fn lifecycle(rules: &str) -> String {
        let body = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        let rules = bucket(&Fake::new([response(200, &[], &body)])).lifecycle().await.expect("readable");
        CanonicalText::default().with("Rule", rules.iter().map(lifecycle_rule)).to_string()
    }

    #[tokio::test]
    async fn a_configuration_that_ends_too_early_is_read_again() {
        let rule = "<Rule><Status>Enabled</Status></Rule>";
        let truncated = format!("<LifecycleConfiguration>{rule}");
        let complete = format!("{truncated}{rule}</LifecycleConfiguration>");
        let fake = Fake::new([response(200, &[], &truncated), response(200, &[], &complete)]);
        assert_eq!(bucket(&fake).lifecycle().await.expect("readable").len(), 2);
    }

    #[tokio::test]
    async fn the_names_and_the_order_of_lifecycle_rules_are_not_compared_but_their_filters_are() {
        let rule = |id: &str, prefix: &str| {
            let filter = format!("<Filter><And><Prefix>{prefix}</Prefix></And></Filter>");
            format!(
                "<Rule><ID>{id}</ID>{filter}<Status>Enabled</Status><Expiration><Days>30</Days></Expiration></Rule>"
            )
        };
        let source = lifecycle(&(rule("1", "a/") + &rule("2", "b/"))).await;
        assert_eq!(source, lifecycle(&(rule("3", "b/") + &rule("4", "a/"))).await);
        assert_ne!(source, lifecycle(&(rule("1", "a/") + &rule("2", "c/"))).await);
    }
}
