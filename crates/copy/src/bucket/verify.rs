//! Do two buckets hold the same objects? Both are listed side by side; where ETags are inconclusive, checksums or the
//! copy's own records decide. The buckets' settings must be equal too.

use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use aws_sdk_s3::types::ServerSideEncryption;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;

use super::index::Reader;
use super::{BucketOptions, SkippedObject, record_skipped};
use crate::aws::Aws;
use crate::aws::s3::Bucket;
use crate::error::CopyError;
use crate::plan::merge::{Listing, Merge, MergeStep};
use crate::plan::object::{CopyRecord, KeyState, Object, is_same};
use crate::plan::settings::{Difference, differences};
use crate::progress::{Progress, ProgressTracker};

const CHUNK: usize = 1000;
const CONCURRENCY: usize = 32;

#[derive(Clone, Debug, Default, Serialize)]
pub struct BucketComparison {
    pub equal: bool,
    pub source_objects: u64,
    pub target_objects: u64,
    pub source_bytes: u64,
    pub target_bytes: u64,
    pub differing: u64,
    /// The first hundred of them.
    pub objects: Vec<SkippedObject>,
    /// Equal in size, but the content cannot be compared: encrypted or copied in parts, without a checksum, and not by
    /// this copy.
    pub unverified: u64,
    /// Settings that differ. `None`: they were not compared.
    pub settings: Option<Vec<Difference>>,
}

pub(super) enum ObjectComparison {
    Equal,
    Differs(&'static str),
    Unverified,
}

pub async fn verify(
    options: &BucketOptions,
    with_settings: bool,
    tracker: &ProgressTracker,
) -> Result<BucketComparison, CopyError> {
    let aws = Aws::load(&options.lookup_region).await?;
    let (source, _) = Bucket::find(&aws, &options.source, &options.lookup_region).await?;
    let (target, _) = Bucket::find(&aws, &options.target, &options.lookup_region).await?;
    let mut index = Reader::open(&options.state_dir, "")?;
    let (mut merge, mut comparison) = (Merge::default(), BucketComparison::default());
    if with_settings {
        let (left, right) = tokio::try_join!(source.compared_settings(), target.compared_settings())?;
        comparison.settings = Some(differences(&left, &right));
    }
    let (mut source_after, mut target_after) = (String::new(), String::new());
    let mut has_ended = false;
    while !has_ended {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK {
            match merge.step() {
                MergeStep::NeedsPage(Listing::Source) => {
                    let (page, is_last) = source.list(&options.prefix, &source_after).await?;
                    source_after = page.last().map_or_else(String::new, |(key, _)| key.clone());
                    merge.source.add(page, is_last);
                }
                MergeStep::NeedsPage(Listing::Target) => {
                    let (page, is_last) = target.list(&options.prefix, &target_after).await?;
                    target_after = page.last().map_or_else(String::new, |(key, _)| key.clone());
                    merge.target.add(page, is_last);
                }
                MergeStep::NeedsPage(Listing::Copied) => {
                    let (page, is_last) = index.page()?;
                    merge.copied.add(page, is_last);
                }
                MergeStep::Key(key, _) if options.excludes(&key) => {}
                MergeStep::Key(key, key_state) => chunk.push((key, key_state)),
                MergeStep::End => {
                    has_ended = true;
                    break;
                }
            }
        }
        for (_, key_state) in &chunk {
            add(&mut comparison.source_objects, &mut comparison.source_bytes, key_state.source.as_ref());
            add(&mut comparison.target_objects, &mut comparison.target_bytes, key_state.target.as_ref());
        }
        let results =
            stream::iter(chunk).map(|(key, key_state)| compare(&source, &target, key, key_state)).buffered(CONCURRENCY);
        for (key, result) in results.try_collect::<Vec<_>>().await? {
            match result {
                ObjectComparison::Equal => {}
                ObjectComparison::Unverified => comparison.unverified += 1,
                ObjectComparison::Differs(reason) => {
                    comparison.differing += 1;
                    record_skipped(&mut comparison.objects, &key, reason);
                }
            }
        }
        tracker.set(Progress { processed: comparison.source_objects, ..Progress::default() });
    }
    comparison.equal = comparison.differing == 0
        && comparison.unverified == 0
        && comparison.settings.as_ref().is_none_or(Vec::is_empty);
    Ok(comparison)
}

fn add(objects: &mut u64, bytes: &mut u64, object: Option<&Object>) {
    *objects += u64::from(object.is_some());
    *bytes += object.map_or(0, |object| object.size);
}

async fn compare(
    source: &Bucket,
    target: &Bucket,
    key: String,
    key_state: KeyState,
) -> Result<(String, ObjectComparison), CopyError> {
    let result = match (&key_state.source, &key_state.target) {
        (None, None) => ObjectComparison::Equal,
        (Some(_), None) => ObjectComparison::Differs("missing in the target"),
        (None, Some(_)) => ObjectComparison::Differs("only in the target"),
        (Some(left), Some(right)) if left.size != right.size => ObjectComparison::Differs("different size"),
        (Some(left), Some(right)) if is_same(left, right) => ObjectComparison::Equal,
        (Some(left), Some(right)) => {
            let is_ours = |copied: &CopyRecord| copied.source == left.etag && copied.target == right.etag;
            match key_state.copied.as_ref().is_some_and(is_ours) {
                true => ObjectComparison::Equal,
                false => compare_contents(source, target, &key).await?,
            }
        }
    };
    Ok((key, result))
}

/// What S3 knows about the contents of two objects with different ETags.
pub(super) async fn compare_contents(
    source: &Bucket,
    target: &Bucket,
    key: &str,
) -> Result<ObjectComparison, CopyError> {
    let (left, right) = tokio::try_join!(source.head(key), target.head(key))?;
    Ok(compare_checksums(left.as_ref(), right.as_ref()))
}

/// The ETag, if it is the MD5 of the content: the object was written in one piece, and not with a KMS key.
fn md5(head: &HeadObjectOutput) -> Option<&str> {
    let is_plain = head.server_side_encryption().is_none_or(|kind| *kind == ServerSideEncryption::Aes256);
    head.e_tag().filter(|etag| is_plain && !etag.contains('-'))
}

/// By algorithm. S3 keeps one of them for each object that was written since the end of 2024.
fn full_object_checksums(head: &HeadObjectOutput) -> [Option<&str>; 5] {
    let all = [
        head.checksum_crc64_nvme(),
        head.checksum_crc32(),
        head.checksum_crc32_c(),
        head.checksum_sha1(),
        head.checksum_sha256(),
    ];
    // A checksum of checksums, with the number of parts behind a hyphen, depends on the parts.
    all.map(|sum| sum.filter(|sum| !sum.contains('-')))
}

fn compare_checksums(left: Option<&HeadObjectOutput>, right: Option<&HeadObjectOutput>) -> ObjectComparison {
    let (Some(left), Some(right)) = (left, right) else { return ObjectComparison::Differs("deleted meanwhile") };
    let both = full_object_checksums(left)
        .into_iter()
        .zip(full_object_checksums(right))
        .find_map(|(left, right)| left.zip(right));
    match both.or_else(|| md5(left).zip(md5(right))) {
        Some((left, right)) if left == right => ObjectComparison::Equal,
        Some(_) => ObjectComparison::Differs("different content"),
        None => ObjectComparison::Unverified,
    }
}
