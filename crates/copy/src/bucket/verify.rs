//! Do two buckets hold the same objects? Both are listed side by side; where ETags are inconclusive, checksums or the
//! copy's own notes decide. The buckets' settings must be equal too.

use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use aws_sdk_s3::types::ServerSideEncryption;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;

use super::notes::Reader;
use super::{Left, Options, note};
use crate::aws::Aws;
use crate::aws::s3::Bucket;
use crate::error::CopyError;
use crate::plan::merge::{Merge, Step, Which};
use crate::plan::object::{Copied, Known, Object, is_same};
use crate::plan::settings::{Difference, differences};
use crate::report::{Progress, Report};

const CHUNK: usize = 1000;
const LOOKERS: usize = 32;

#[derive(Clone, Debug, Default, Serialize)]
pub struct Comparison {
    pub equal: bool,
    pub source_objects: u64,
    pub target_objects: u64,
    pub source_bytes: u64,
    pub target_bytes: u64,
    pub differing: u64,
    /// The first hundred of them.
    pub objects: Vec<Left>,
    /// Equal in size, but the content cannot be compared: encrypted or copied in parts, without a checksum, and not by
    /// this copy.
    pub unproven: u64,
    /// Settings that differ. `None`: they were not compared.
    pub settings: Option<Vec<Difference>>,
}

pub(super) enum Verdict {
    Equal,
    Differs(&'static str),
    Unproven,
}

pub async fn verify(options: &Options, with_settings: bool, report: &Report) -> Result<Comparison, CopyError> {
    let aws = Aws::load(&options.asked).await?;
    let (source, _) = Bucket::find(&aws, &options.source, &options.asked).await?;
    let (target, _) = Bucket::find(&aws, &options.target, &options.asked).await?;
    let mut notes = Reader::open(&options.home, "")?;
    let (mut merge, mut found) = (Merge::default(), Comparison::default());
    if with_settings {
        let (one, other) = tokio::try_join!(source.compared_settings(), target.compared_settings())?;
        found.settings = Some(differences(&one, &other));
    }
    let (mut source_after, mut target_after) = (String::new(), String::new());
    let mut has_ended = false;
    while !has_ended {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK {
            match merge.step() {
                Step::Needs(Which::Source) => {
                    let (page, is_last) = source.list(&options.prefix, &source_after).await?;
                    source_after = page.last().map_or_else(String::new, |(key, _)| key.clone());
                    merge.source.add(page, is_last);
                }
                Step::Needs(Which::Target) => {
                    let (page, is_last) = target.list(&options.prefix, &target_after).await?;
                    target_after = page.last().map_or_else(String::new, |(key, _)| key.clone());
                    merge.target.add(page, is_last);
                }
                Step::Needs(Which::Copied) => {
                    let (page, is_last) = notes.page()?;
                    merge.copied.add(page, is_last);
                }
                Step::Key(key, _) if options.excludes(&key) => {}
                Step::Key(key, known) => chunk.push((key, known)),
                Step::End => {
                    has_ended = true;
                    break;
                }
            }
        }
        for (_, known) in &chunk {
            add(&mut found.source_objects, &mut found.source_bytes, known.source.as_ref());
            add(&mut found.target_objects, &mut found.target_bytes, known.target.as_ref());
        }
        let verdicts = stream::iter(chunk).map(|(key, known)| compare(&source, &target, key, known)).buffered(LOOKERS);
        for (key, verdict) in verdicts.try_collect::<Vec<_>>().await? {
            match verdict {
                Verdict::Equal => {}
                Verdict::Unproven => found.unproven += 1,
                Verdict::Differs(how) => {
                    found.differing += 1;
                    note(&mut found.objects, &key, how);
                }
            }
        }
        report.set(Progress { seen: found.source_objects, ..Progress::default() });
    }
    found.equal = found.differing == 0 && found.unproven == 0 && found.settings.as_ref().is_none_or(Vec::is_empty);
    Ok(found)
}

fn add(objects: &mut u64, bytes: &mut u64, object: Option<&Object>) {
    *objects += u64::from(object.is_some());
    *bytes += object.map_or(0, |object| object.size);
}

async fn compare(source: &Bucket, target: &Bucket, key: String, known: Known) -> Result<(String, Verdict), CopyError> {
    let verdict = match (&known.source, &known.target) {
        (None, None) => Verdict::Equal,
        (Some(_), None) => Verdict::Differs("missing in the target"),
        (None, Some(_)) => Verdict::Differs("only in the target"),
        (Some(one), Some(other)) if one.size != other.size => Verdict::Differs("another size"),
        (Some(one), Some(other)) if is_same(one, other) => Verdict::Equal,
        (Some(one), Some(other)) => {
            let is_ours = |copied: &Copied| copied.source == one.etag && copied.target == other.etag;
            match known.copied.as_ref().is_some_and(is_ours) {
                true => Verdict::Equal,
                false => contents(source, target, &key).await?,
            }
        }
    };
    Ok((key, verdict))
}

/// What S3 knows about the contents of two objects with different ETags.
pub(super) async fn contents(source: &Bucket, target: &Bucket, key: &str) -> Result<Verdict, CopyError> {
    let (one, other) = tokio::try_join!(source.head(key), target.head(key))?;
    Ok(checksums(one.as_ref(), other.as_ref()))
}

/// The ETag, if it is the MD5 of the content: the object was written in one piece, and not with a KMS key.
fn md5(head: &HeadObjectOutput) -> Option<&str> {
    let is_plain = head.server_side_encryption().is_none_or(|kind| *kind == ServerSideEncryption::Aes256);
    head.e_tag().filter(|etag| is_plain && !etag.contains('-'))
}

/// By algorithm. S3 keeps one of them for each object that was written since the end of 2024.
fn whole_checksums(head: &HeadObjectOutput) -> [Option<&str>; 5] {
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

fn checksums(one: Option<&HeadObjectOutput>, other: Option<&HeadObjectOutput>) -> Verdict {
    let (Some(one), Some(other)) = (one, other) else { return Verdict::Differs("deleted meanwhile") };
    let both = whole_checksums(one).into_iter().zip(whole_checksums(other)).find_map(|(one, other)| one.zip(other));
    match both.or_else(|| md5(one).zip(md5(other))) {
        Some((one, other)) if one == other => Verdict::Equal,
        Some(_) => Verdict::Differs("another content"),
        None => Verdict::Unproven,
    }
}
