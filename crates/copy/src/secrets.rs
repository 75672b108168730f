//! Secrets, copied without a note on disk: each copy has the version id of its source, which shows whether there is
//! anything to do.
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
const COPIERS: usize = 8;
const REPLICA_POLL: Duration = Duration::from_millis(500);
const REPLICA_POLLS_MAX: usize = 240;

#[derive(Clone, Debug)]
pub struct Options {
    pub from: RegionId,
    pub to: RegionId,
    /// Of the names.
    pub prefix: String,
    /// A key of the target's region, for secrets that are made there. None: AWS's own.
    pub kms_key: Option<String>,
    /// Also where the target has a value of its own.
    pub replace: bool,
    /// What the target lacks becomes a replica, which AWS keeps as its source is.
    pub replicate: bool,
}

/// What became of a secret, or how it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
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
    /// In the target it waits for its deletion, and takes no value.
    Deleted,
    /// It was deleted in the source, and its copy now waits for its deletion too.
    Removed,
    /// It was deleted in the source, and its copy is still there.
    Surplus,
    /// It was deleted in the source, and its copy stays: somebody has changed it.
    Changed,
    /// The source has lost most of its secrets, as after its clean-up. The copy stays: it may be the only one.
    Orphaned,
}

impl Fate {
    /// Does the target have what it should have?
    pub fn is_good(self) -> bool {
        match self {
            Self::Created
            | Self::Updated
            | Self::Replica
            | Self::Equal
            | Self::Empty
            | Self::Managed
            | Self::Removed => true,
            Self::Differs | Self::Missing | Self::Deleted | Self::Surplus | Self::Changed | Self::Orphaned => false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Outcome {
    pub name: String,
    pub fate: Fate,
}

struct Run<'a> {
    options: &'a Options,
    source: Secrets,
    target: Secrets,
}

/// Every secret of the source that fits, by name, then the copies of deleted ones. What was copied before is not opened again.
pub async fn copy(options: &Options) -> Result<Vec<Outcome>, CopyError> {
    let run = Run::new(options).await?;
    let mut outcomes = run.each(async |secret| run.bring(secret).await).await?;
    for Outcome { name, mut fate } in run.left_over(&outcomes).await? {
        if fate == Fate::Surplus {
            run.target.delete(&name).await?;
            fate = Fate::Removed;
        }
        outcomes.push(Outcome { name, fate });
    }
    Ok(outcomes)
}

/// The same without a change.
pub async fn verify(options: &Options) -> Result<Vec<Outcome>, CopyError> {
    let run = Run::new(options).await?;
    let mut outcomes = run.each(async |secret| run.look(secret).await.map(|(fate, _)| fate)).await?;
    outcomes.extend(run.left_over(&outcomes).await?);
    Ok(outcomes)
}

/// Keeps the copies if more of them would go than the source has left. A secret that survived the source's clean-up must not
/// cause the deletion of all others in the region that serves.
fn spare_after_clean_up(left: &mut [Outcome], in_source: &[Outcome]) {
    let remaining = in_source.iter().filter(|one| !matches!(one.fate, Fate::Managed | Fate::Empty)).count();
    if left.iter().filter(|one| one.fate == Fate::Surplus).count() > remaining {
        left.iter_mut().filter(|one| one.fate == Fate::Surplus).for_each(|one| one.fate = Fate::Orphaned);
    }
}

impl<'a> Run<'a> {
    async fn new(options: &'a Options) -> Result<Self, CopyError> {
        if options.from == options.to {
            return Err(CopyError::refused("source and target are the same region"));
        }
        // A crash must not leave values on a disk. Where this is not allowed, it was not allowed to write any either.
        let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
        let aws = Aws::load(&options.from).await?;
        Ok(Self { options, source: Secrets::new(&aws, &options.from), target: Secrets::new(&aws, &options.to) })
    }

    async fn each(&self, work: impl AsyncFn(&Secret) -> Result<Fate, CopyError>) -> Result<Vec<Outcome>, CopyError> {
        let (secrets, work) = (self.source.list(&self.options.prefix).await?, &work);
        let fates = stream::iter(&secrets).map(|secret| async move {
            match work(secret).await {
                // It was deleted since the listing.
                Err(CopyError::Call(error)) if self.source.is_gone(&secret.name, &error).await? => Ok(None),
                fate => fate.map(|fate| Some(Outcome { name: secret.name.clone(), fate })),
            }
        });
        let outcomes: Vec<Option<Outcome>> = fates.buffered(COPIERS).try_collect().await?;
        Ok(outcomes.into_iter().flatten().collect())
    }

    /// The copies of secrets that the source no longer has. `in_source` is sorted by name.
    async fn left_over(&self, in_source: &[Outcome]) -> Result<Vec<Outcome>, CopyError> {
        let Options { from, to, prefix, .. } = self.options;
        let is_copy =
            |secret: &Secret| secret.is_copy_from(from) && !secret.is_replica_in(to) && secret.deleted_date.is_none();
        let mut left = Vec::new();
        for Secret { name, .. } in self.target.list(prefix).await?.into_iter().filter(is_copy) {
            // A listing can be five minutes old (ListSecrets), so both sides are asked about the secret itself.
            if in_source.binary_search_by(|one| one.name.cmp(&name)).is_ok() || !self.source.lacks(&name).await? {
                continue;
            }
            let Some(there) = self.target.describe(&name).await?.filter(is_copy) else { continue };
            let fate = if there.is_as_copied_from(from) { Fate::Surplus } else { Fate::Changed };
            left.push(Outcome { name, fate });
        }
        spare_after_clean_up(&mut left, in_source);
        Ok(left)
    }

    /// How the secret is now, and whether the copy may write to it.
    async fn look(&self, secret: &Secret) -> Result<(Fate, bool), CopyError> {
        if secret.owning_service.is_some() {
            return Ok((Fate::Managed, false));
        }
        let Some(current) = secret.current() else { return Ok((Fate::Empty, false)) };
        let Some(there) = self.target.describe(&secret.name).await? else { return Ok((Fate::Missing, true)) };
        if there.deleted_date.is_some() {
            return Ok((Fate::Deleted, false));
        }
        if there.is_replica_in(self.target.region()) {
            return Ok((Fate::Replica, false));
        }
        let from = &self.options.from;
        if there.current() == Some(current) {
            // A killed copy may have written the value and not yet the tag.
            return Ok((Fate::Equal, there.is_copy_from(from) && !there.is_as_copied_from(from)));
        }
        let Some(held) = there.current() else { return Ok((Fate::Differs, true)) };
        let (one, other) = tokio::try_join!(self.source.open(&secret.name), self.target.open(&secret.name))?;
        if one.has_value_of(&other) {
            return Ok((Fate::Equal, false));
        }
        // A version that the source had before was copied from there.
        let is_older = secret.version_ids_to_stages.contains_key(held) || there.is_as_copied_from(from);
        let may_replace = self.options.replace || is_older || self.source.has_version(&secret.name, held).await?;
        Ok((Fate::Differs, may_replace))
    }

    async fn bring(&self, secret: &Secret) -> Result<Fate, CopyError> {
        let name = &secret.name;
        let (fate, is_open) = self.look(secret).await?;
        if !is_open {
            return Ok(fate);
        }
        let (from, key) = (&self.options.from, self.options.kms_key.as_deref());
        if let Some(version) = secret.current().filter(|_| fate == Fate::Equal) {
            self.target.mark(name, from, version).await?;
            return Ok(fate);
        }
        if fate != Fate::Missing {
            let value = self.source.open(name).await?;
            let version = &value.version;
            self.target.put(name, &value).await?;
            let there = self.target.describe(name).await?;
            if let Some(other) = there.as_ref().and_then(Secret::current).filter(|current| *current != version) {
                self.target.promote(name, version, other).await?;
            }
            if there.is_some_and(|there| there.is_copy_from(from)) {
                self.target.mark(name, from, version).await?;
            }
            return Ok(Fate::Updated);
        }
        if !self.options.replicate {
            self.target.create((from, secret), &self.source.open(name).await?, key).await?;
            return Ok(Fate::Created);
        }
        self.source.replicate(name, &self.options.to, key).await?;
        self.replicated(name).await
    }

    async fn replicated(&self, name: &str) -> Result<Fate, CopyError> {
        for _ in 0..REPLICA_POLLS_MAX {
            let replicas =
                self.source.describe(name).await?.map(|secret| secret.replication_status).unwrap_or_default();
            let replica = replicas.iter().find(|replica| replica.region() == Some(self.options.to.as_str()));
            match replica.and_then(|replica| Some((replica.status()?, replica.status_message().unwrap_or_default()))) {
                Some((StatusType::InSync, _)) => return Ok(Fate::Replica),
                Some((StatusType::Failed, why)) => {
                    return Err(CopyError::refused(format!(
                        "AWS could not replicate {name} to {}: {why}",
                        self.options.to
                    )));
                }
                Some(_) | None => sleep(REPLICA_POLL).await,
            }
        }
        Err(CopyError::refused(format!("AWS still replicates {name} to {}", self.options.to))
            .hint("run the command again"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spared(surplus: usize, in_source: &[Fate]) -> bool {
        let outcome = |fate| Outcome { name: "shop".to_owned(), fate };
        let mut left = vec![outcome(Fate::Surplus); surplus];
        spare_after_clean_up(&mut left, &in_source.iter().copied().map(outcome).collect::<Vec<_>>());
        left.iter().all(|one| one.fate == Fate::Orphaned)
    }

    #[test]
    fn a_secret_that_survives_the_clean_up_does_not_cause_the_deletion_of_the_others() {
        assert!(spared(5, &[Fate::Equal]));
        assert!(spared(1, &[Fate::Managed, Fate::Empty]));
        assert!(!spared(1, &[Fate::Equal]));
    }
}
