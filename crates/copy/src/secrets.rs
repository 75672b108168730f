//! Copies secrets without local state: each copy has the version id of its source, which shows whether it is up to
//! date.
//!
//! A secret that the copy creates gets a tag with the source's region and the copied version. Only such a secret is ever deleted,
//! and only while it has that version.

use std::time::Duration;

use aws_sdk_secretsmanager::types::StatusType;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use mesh_core::model::ids::RegionId;
use rustix::process::{Resource, Rlimit, setrlimit};
use serde::Serialize;
use tokio::time::sleep;

use crate::aws::Aws;
use crate::aws::secrets::{Secret, Secrets};
use crate::error::CopyError;

/// Secrets Manager makes fifty secrets a second at most.
const CONCURRENCY: usize = 8;
const REPLICA_POLL: Duration = Duration::from_millis(500);
const REPLICA_POLLS_MAX: usize = 240;

#[derive(Clone, Debug)]
pub struct SecretsOptions {
    pub from: RegionId,
    pub to: RegionId,
    /// The prefix of the secrets' names.
    pub prefix: String,
    /// A key of the target's region, for secrets that are made there. None: AWS's own.
    pub kms_key: Option<String>,
    /// Also where the target has a value of its own.
    pub replace: bool,
    /// Creates missing secrets as replicas, which AWS keeps in sync.
    pub replicate: bool,
}

/// The result of copying or verifying a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SecretStatus {
    Created,
    Updated,
    /// AWS keeps it in step with its source.
    Replica,
    Equal,
    /// The target has a value that was not copied. It stays.
    Differs,
    Missing,
    /// The source has no value.
    Empty,
    /// Owned by another service, such as a password that RDS manages. Only that service can create it.
    Managed,
    /// The target secret is scheduled for deletion, and accepts no value.
    Deleted,
    /// It was deleted in the source, and its copy is now scheduled for deletion too.
    Removed,
    /// It was deleted in the source, and its copy is still there.
    Extraneous,
    /// It was deleted in the source, and its copy stays: somebody has changed it.
    Changed,
    /// The source has lost most of its secrets, as after its cleanup. The copy stays: it may be the only one.
    Orphaned,
}

impl SecretStatus {
    /// Does the target have what it should have?
    pub fn is_in_sync(self) -> bool {
        match self {
            Self::Created
            | Self::Updated
            | Self::Replica
            | Self::Equal
            | Self::Empty
            | Self::Managed
            | Self::Removed => true,
            Self::Differs | Self::Missing | Self::Deleted | Self::Extraneous | Self::Changed | Self::Orphaned => false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SecretOutcome {
    pub name: String,
    pub status: SecretStatus,
}

struct Copier<'a> {
    options: &'a SecretsOptions,
    source: Secrets,
    target: Secrets,
}

/// Copies every matching secret of the source, by name, then handles the copies of deleted ones. Values that were
/// copied before are not read again.
pub async fn copy(options: &SecretsOptions) -> Result<Vec<SecretOutcome>, CopyError> {
    let run = Copier::new(options).await?;
    let mut outcomes = run.for_each_secret(async |secret| run.copy_secret(secret).await).await?;
    for SecretOutcome { name, mut status } in run.find_leftovers(&outcomes).await? {
        if status == SecretStatus::Extraneous {
            run.target.delete(&name).await?;
            status = SecretStatus::Removed;
        }
        outcomes.push(SecretOutcome { name, status });
    }
    Ok(outcomes)
}

/// Like [`copy`], but read-only.
pub async fn verify(options: &SecretsOptions) -> Result<Vec<SecretOutcome>, CopyError> {
    let run = Copier::new(options).await?;
    let mut outcomes = run.for_each_secret(async |secret| run.compare(secret).await.map(|(status, _)| status)).await?;
    outcomes.extend(run.find_leftovers(&outcomes).await?);
    Ok(outcomes)
}

/// Keeps the copies if more of them would go than the source has left. A secret that survived the source's cleanup must not
/// cause the deletion of all others in the region that serves.
fn prevent_mass_deletion(leftovers: &mut [SecretOutcome], in_source: &[SecretOutcome]) {
    let remaining =
        in_source.iter().filter(|entry| !matches!(entry.status, SecretStatus::Managed | SecretStatus::Empty)).count();
    if leftovers.iter().filter(|entry| entry.status == SecretStatus::Extraneous).count() > remaining {
        leftovers
            .iter_mut()
            .filter(|entry| entry.status == SecretStatus::Extraneous)
            .for_each(|entry| entry.status = SecretStatus::Orphaned);
    }
}

impl<'a> Copier<'a> {
    async fn new(options: &'a SecretsOptions) -> Result<Self, CopyError> {
        if options.from == options.to {
            return Err(CopyError::refused("source and target are the same region"));
        }
        // A core dump must not leave values on disk. Where this call is denied, core dumps were not allowed either.
        let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
        let aws = Aws::load(&options.from).await?;
        Ok(Self { options, source: Secrets::new(&aws, &options.from), target: Secrets::new(&aws, &options.to) })
    }

    async fn for_each_secret(
        &self,
        work: impl AsyncFn(&Secret) -> Result<SecretStatus, CopyError>,
    ) -> Result<Vec<SecretOutcome>, CopyError> {
        let (secrets, work) = (self.source.list(&self.options.prefix).await?, &work);
        let statuses = stream::iter(&secrets).map(|secret| async move {
            match work(secret).await {
                // It was deleted since the listing.
                Err(CopyError::Call(error)) if self.source.is_deleted(&secret.name, &error).await? => Ok(None),
                status => status.map(|status| Some(SecretOutcome { name: secret.name.clone(), status })),
            }
        });
        let outcomes: Vec<Option<SecretOutcome>> = statuses.buffered(CONCURRENCY).try_collect().await?;
        Ok(outcomes.into_iter().flatten().collect())
    }

    /// The copies of secrets that the source no longer has. `in_source` is sorted by name.
    async fn find_leftovers(&self, in_source: &[SecretOutcome]) -> Result<Vec<SecretOutcome>, CopyError> {
        let SecretsOptions { from, to, prefix, .. } = self.options;
        let is_copy =
            |secret: &Secret| secret.is_copy_from(from) && !secret.is_replica_in(to) && secret.deleted_date.is_none();
        let mut leftovers = Vec::new();
        for Secret { name, .. } in self.target.list(prefix).await?.into_iter().filter(is_copy) {
            // A listing can be five minutes old (ListSecrets), so both sides are asked about the secret itself.
            if in_source.binary_search_by(|entry| entry.name.cmp(&name)).is_ok()
                || !self.source.is_missing(&name).await?
            {
                continue;
            }
            let Some(target_secret) = self.target.describe(&name).await?.filter(is_copy) else { continue };
            let status = if target_secret.is_unmodified_copy_from(from) {
                SecretStatus::Extraneous
            } else {
                SecretStatus::Changed
            };
            leftovers.push(SecretOutcome { name, status });
        }
        prevent_mass_deletion(&mut leftovers, in_source);
        Ok(leftovers)
    }

    /// How the secret is now, and whether the copy may write to it.
    async fn compare(&self, secret: &Secret) -> Result<(SecretStatus, bool), CopyError> {
        if secret.owning_service.is_some() {
            return Ok((SecretStatus::Managed, false));
        }
        let Some(current) = secret.current() else { return Ok((SecretStatus::Empty, false)) };
        let Some(target_secret) = self.target.describe(&secret.name).await? else {
            return Ok((SecretStatus::Missing, true));
        };
        if target_secret.deleted_date.is_some() {
            return Ok((SecretStatus::Deleted, false));
        }
        if target_secret.is_replica_in(self.target.region()) {
            return Ok((SecretStatus::Replica, false));
        }
        let from = &self.options.from;
        if target_secret.current() == Some(current) {
            // A killed copy may have written the value and not yet the tag.
            return Ok((
                SecretStatus::Equal,
                target_secret.is_copy_from(from) && !target_secret.is_unmodified_copy_from(from),
            ));
        }
        let Some(existing) = target_secret.current() else { return Ok((SecretStatus::Differs, true)) };
        let (source_value, target_value) =
            tokio::try_join!(self.source.current_value(&secret.name), self.target.current_value(&secret.name))?;
        if source_value.has_value_of(&target_value) {
            return Ok((SecretStatus::Equal, false));
        }
        // A version that the source had before was copied from there.
        let is_older =
            secret.version_ids_to_stages.contains_key(existing) || target_secret.is_unmodified_copy_from(from);
        let may_replace = self.options.replace || is_older || self.source.has_version(&secret.name, existing).await?;
        Ok((SecretStatus::Differs, may_replace))
    }

    async fn copy_secret(&self, secret: &Secret) -> Result<SecretStatus, CopyError> {
        let name = &secret.name;
        let (status, may_write) = self.compare(secret).await?;
        if !may_write {
            return Ok(status);
        }
        let (from, key) = (&self.options.from, self.options.kms_key.as_deref());
        if let Some(version) = secret.current().filter(|_| status == SecretStatus::Equal) {
            self.target.set_marker(name, from, version).await?;
            return Ok(status);
        }
        if status != SecretStatus::Missing {
            let value = self.source.current_value(name).await?;
            let version = &value.version;
            self.target.put(name, &value).await?;
            let target_secret = self.target.describe(name).await?;
            if let Some(previous) =
                target_secret.as_ref().and_then(Secret::current).filter(|current| *current != version)
            {
                self.target.promote(name, version, previous).await?;
            }
            if target_secret.is_some_and(|target_secret| target_secret.is_copy_from(from)) {
                self.target.set_marker(name, from, version).await?;
            }
            return Ok(SecretStatus::Updated);
        }
        if !self.options.replicate {
            self.target.create((from, secret), &self.source.current_value(name).await?, key).await?;
            return Ok(SecretStatus::Created);
        }
        self.source.replicate(name, &self.options.to, key).await?;
        self.wait_for_replica(name).await
    }

    async fn wait_for_replica(&self, name: &str) -> Result<SecretStatus, CopyError> {
        for _ in 0..REPLICA_POLLS_MAX {
            let replicas =
                self.source.describe(name).await?.map(|secret| secret.replication_status).unwrap_or_default();
            let replica = replicas.iter().find(|replica| replica.region() == Some(self.options.to.as_str()));
            match replica.and_then(|replica| Some((replica.status()?, replica.status_message().unwrap_or_default()))) {
                Some((StatusType::InSync, _)) => return Ok(SecretStatus::Replica),
                Some((StatusType::Failed, reason)) => {
                    return Err(CopyError::refused(format!(
                        "AWS could not replicate {name} to {}: {reason}",
                        self.options.to
                    )));
                }
                Some(_) | None => sleep(REPLICA_POLL).await,
            }
        }
        Err(CopyError::refused(format!("AWS is still replicating {name} to {}", self.options.to))
            .hint("run the command again"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn are_retained(extraneous: usize, in_source: &[SecretStatus]) -> bool {
        let outcome = |status| SecretOutcome { name: "shop".to_owned(), status };
        let mut leftovers = vec![outcome(SecretStatus::Extraneous); extraneous];
        prevent_mass_deletion(&mut leftovers, &in_source.iter().copied().map(outcome).collect::<Vec<_>>());
        leftovers.iter().all(|entry| entry.status == SecretStatus::Orphaned)
    }

    #[test]
    fn a_secret_that_survives_the_cleanup_does_not_cause_the_deletion_of_the_others() {
        assert!(are_retained(5, &[SecretStatus::Equal]));
        assert!(are_retained(1, &[SecretStatus::Managed, SecretStatus::Empty]));
        assert!(!are_retained(1, &[SecretStatus::Equal]));
    }
}
