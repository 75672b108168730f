//! What is copied to another region, and how.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use mesh_core::model::ids::RegionId;

use super::parse_duration;

#[derive(Debug, Subcommand)]
pub enum CopyCommand {
    /// Copy a DynamoDB table, with the changes and deletions made meanwhile.
    ///
    /// Ends when the target has everything that was written before the command started. Never replaces items that
    /// somebody else has written to the target. The target table must exist.
    Table(CopyTableArgs),
    /// Copy an S3 bucket, with the changes and deletions made meanwhile.
    ///
    /// S3 copies the objects directly; they do not pass through this machine. Never replaces or deletes objects that
    /// somebody else has written to the target. The target bucket must exist.
    Bucket(CopyBucketArgs),
    /// Copy secrets. Their values are never written to disk or shown.
    ///
    /// Creates secrets that the target does not have. If the source no longer has one that this command created,
    /// schedules its deletion in 30 days. Run the command again after a rotation.
    Secrets(CopySecretsArgs),
    /// Compare source and target, and list the differences. Exit code 1 if there are any.
    Verify {
        #[command(subcommand)]
        verify: VerifyCommand,
    },
}

#[derive(Debug, Subcommand)]
pub enum VerifyCommand {
    /// Compare two tables, and list the items and the settings (keys, indexes, time to live) that differ. Reads both
    /// tables completely.
    Table(VerifyTableArgs),
    /// Compare two buckets object by object, and their settings: versioning, lifecycle, encryption, public access, CORS,
    /// object lock.
    Bucket(VerifyBucketArgs),
    /// Compare secrets. Their values are never written to disk or shown.
    Secrets(SecretSelector),
}

#[derive(Debug, Args)]
pub struct VerifyTableArgs {
    #[command(flatten)]
    pub table: TablePair,
    /// Compare only the items.
    #[arg(long)]
    pub ignore_settings: bool,
}

#[derive(Debug, Args)]
pub struct VerifyBucketArgs {
    #[command(flatten)]
    pub bucket: BucketPair,
    /// Compare only the objects.
    #[arg(long)]
    pub ignore_settings: bool,
}

#[derive(Debug, Args)]
pub struct TablePair {
    #[arg(value_name = "TABLE")]
    pub name: String,
    /// The region that has the table.
    #[arg(long, value_name = "REGION")]
    pub from: RegionId,
    /// The region that gets it.
    #[arg(long, value_name = "REGION")]
    pub to: RegionId,
    /// The name of the target table, if it differs.
    #[arg(long, value_name = "TABLE")]
    pub to_name: Option<String>,
    /// Share of both tables' capacity that the copy may use. For an on-demand table: of the capacity that it can serve
    /// now.
    #[arg(long, value_name = "PERCENT", default_value_t = 25, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub share: u32,
}

#[derive(Debug, Args)]
pub struct CopyTableArgs {
    #[command(flatten)]
    pub table: TablePair,
    /// Keep the target in sync until Ctrl-C.
    #[arg(long)]
    pub follow: bool,
    /// Copy only what was written since --begin. Begin before the first write in a new region, and you can return
    /// without loss.
    #[arg(long, conflicts_with_all = ["without_changes", "keep_existing"])]
    pub only_changes: bool,
    /// With --only-changes: both sides are equal now, so begin if there is no saved progress. A cutover of `meshctl
    /// migrate` does this itself; never put it into a manifest.
    #[arg(long, requires = "only_changes")]
    pub begin: bool,
    /// Copy deletions even if the source has lost more than it still has.
    #[arg(long)]
    pub allow_deletions: bool,
    /// Copy without changes made meanwhile: nobody may write until the copy ends. Needs no stream.
    #[arg(long, conflicts_with = "follow")]
    pub without_changes: bool,
    /// Allow a target that already has items. They stay as they are.
    #[arg(long)]
    pub keep_existing: bool,
    /// Where the copy saves its progress. Default: below ~/.local/state/mesh-copy.
    #[arg(long, value_name = "DIR")]
    pub state: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct BucketPair {
    pub source: String,
    pub target: String,
    /// Only keys that begin with this.
    #[arg(long, default_value = "")]
    pub prefix: String,
    /// Skip keys that match this pattern, with `*` and `?`; can be given several times.
    #[arg(long, value_name = "PATTERN")]
    pub exclude: Vec<String>,
    /// The region in which to look up the location of the buckets.
    #[arg(long, value_name = "REGION", env = "AWS_REGION", default_value = "us-east-1")]
    pub region: RegionId,
    /// Where the copy saves its progress and what it has copied. Default: below ~/.local/state/mesh-copy.
    #[arg(long, value_name = "DIR")]
    pub state: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct CopyBucketArgs {
    #[command(flatten)]
    pub bucket: BucketPair,
    /// Encrypt the copies with this KMS key of the target's region. Default: the encryption of the target bucket.
    #[arg(long, value_name = "KEY")]
    pub kms_key: Option<String>,
    /// Keep the target in sync until Ctrl-C.
    #[arg(long)]
    pub follow: bool,
    /// With --follow: the time between two comparisons of the whole bucket.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_duration)]
    pub every: Duration,
    /// Both buckets were equal at --begin: objects of the same size count as copied, unless S3 shows that they differ.
    /// Begin before the first write in a new region, and you can return without loss.
    #[arg(long, conflicts_with = "keep_existing")]
    pub only_changes: bool,
    /// With --only-changes: both sides are equal now, so begin if there is no saved progress. A cutover of `meshctl
    /// migrate` does this itself; never put it into a manifest.
    #[arg(long, requires = "only_changes")]
    pub begin: bool,
    /// Copy deletions even if the source has lost more than it still has.
    #[arg(long)]
    pub allow_deletions: bool,
    /// Allow a target that has other objects with the same keys. They stay as they are.
    #[arg(long)]
    pub keep_existing: bool,
    /// Copy larger objects in parts of this size, several at a time.
    #[arg(long, value_name = "MIB", default_value_t = 256, value_parser = clap::value_parser!(u64).range(5..=5120))]
    pub part_size: u64,
}

#[derive(Debug, Args)]
pub struct SecretSelector {
    /// The region that has the secrets.
    #[arg(long, value_name = "REGION")]
    pub from: RegionId,
    /// The region that gets them.
    #[arg(long, value_name = "REGION")]
    pub to: RegionId,
    /// Only secrets whose name begins with this.
    #[arg(long, default_value = "")]
    pub prefix: String,
}

#[derive(Debug, Args)]
pub struct CopySecretsArgs {
    #[command(flatten)]
    pub secrets: SecretSelector,
    /// Encrypt new secrets with this KMS key of the target's region. Default: AWS's own key.
    #[arg(long, value_name = "KEY")]
    pub kms_key: Option<String>,
    /// Also replace values in the target that were not copied from the source.
    #[arg(long)]
    pub replace: bool,
    /// Create replicas, which AWS keeps in sync. Only useful if the source region stays.
    #[arg(long)]
    pub replicate: bool,
}
