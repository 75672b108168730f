//! Transfers one object to the target.

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::Copier;
use crate::aws::CallError;
use crate::aws::s3::Upload;
use crate::error::CopyError;
use crate::plan::object::{CopyRecord, Object, Precondition};

/// Parts of one object that are copied concurrently.
const CONCURRENCY: usize = 8;
/// S3 takes 10,000 parts.
const PARTS_MAX: u64 = 10_000;

/// Error codes for objects that S3 cannot copy in their current state.
const NOT_COPYABLE: [&str; 4] =
    ["InvalidObjectState", "ObjectNotInActiveTierError", "InvalidRequest", "EntityTooLarge"];
/// The object changed between the listing and the copy.
const CHANGED: [&str; 4] = ["PreconditionFailed", "NoSuchKey", "NotFound", NO_UPLOAD];
/// The upload was aborted, or an earlier attempt has completed it.
const NO_UPLOAD: &str = "NoSuchUpload";

pub(super) enum TransferResult {
    Copied(CopyRecord),
    /// It has changed meanwhile: it must be listed again.
    Deferred,
    Failed(String),
}

impl Copier<'_> {
    pub(super) async fn transfer(
        &self,
        key: &str,
        object: &Object,
        precondition: &Precondition,
    ) -> Result<TransferResult, CopyError> {
        let (written, may_have_applied) = match object.size > self.options.part_bytes {
            true => self.transfer_multipart(key, object, precondition).await?,
            false => self.target.copy(&self.source, (key, object), precondition, &self.encryption).await,
        };
        let copied = |target| CopyRecord::new(object, target);
        let error = match written {
            Ok(etag) => return Ok(TransferResult::Copied(copied(etag))),
            Err(error) => error,
        };
        if may_have_applied && CHANGED.contains(&error.code()) {
            // An earlier attempt got no response. If it has written, the target no longer holds what this one
            // expected.
            let existing = self.target.head(key).await?.and_then(|head| head.e_tag);
            let expected = match precondition {
                Precondition::Absent => None,
                Precondition::Object(etag) => Some(etag),
            };
            if let Some(etag) = existing.filter(|etag| Some(etag) != expected) {
                return Ok(TransferResult::Copied(copied(etag)));
            }
        }
        match error.code() {
            code if CHANGED.contains(&code) => Ok(TransferResult::Deferred),
            code if NOT_COPYABLE.contains(&code) => Ok(TransferResult::Failed(error.to_string())),
            _ => Err(error.into()),
        }
    }

    /// The outer error is one that ends the copy of the bucket.
    async fn transfer_multipart(
        &self,
        key: &str,
        object: &Object,
        precondition: &Precondition,
    ) -> Result<(Result<String, CallError>, bool), CopyError> {
        let upload = match self.target.create_upload(&self.source, (key, object), &self.encryption).await {
            Ok(upload) => upload,
            Err(error) => return Ok((Err(error), false)),
        };
        // Record the upload first, so that the next run can clean up its parts.
        self.state().uploads.push(upload.clone());
        self.save()?;
        let parts = self.parts(object, &upload).await;
        let (written, may_have_applied) = match parts {
            Ok(parts) => self.target.complete(&upload, &parts, precondition).await,
            Err(error) => (Err(error), false),
        };
        if written.is_err() {
            self.target.abort(&upload).await?;
        }
        self.state().uploads.retain(|active| *active != upload);
        Ok((written, may_have_applied))
    }

    async fn parts(&self, object: &Object, upload: &Upload) -> Result<Vec<String>, CallError> {
        let parts = ranges(object.size, self.options.part_bytes);
        let copies = stream::iter(parts).map(|part| self.target.copy_part(&self.source, object, upload, part));
        copies.buffered(CONCURRENCY).try_collect().await
    }
}

/// Number, first and last byte of each part.
fn ranges(size: u64, part_bytes: u64) -> Vec<(u32, u64, u64)> {
    let step = part_bytes.max(size.div_ceil(PARTS_MAX)).max(1);
    let count = u32::try_from(size.div_ceil(step)).unwrap_or(u32::MAX);
    let part = |at: u32| {
        let first = u64::from(at) * step;
        (at + 1, first, (first + step).min(size) - 1)
    };
    (0..count).map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_cover_every_byte_once_and_are_not_too_many() {
        const MIB: u64 = 1024 * 1024;
        for (size, part) in
            [(11 * MIB, 5 * MIB), (10 * MIB, 5 * MIB), (50 * 1024 * 1024 * MIB, 256 * MIB), (1, 5 * MIB)]
        {
            let parts = ranges(size, part);
            assert!(parts.len() <= 10_000, "{size}");
            let mut next = 0;
            for (at, (number, first, last)) in parts.iter().enumerate() {
                assert_eq!((usize::try_from(*number), *first), (Ok(at + 1), next), "{size}");
                assert!(*last >= *first);
                next = last + 1;
            }
            assert_eq!(next, size);
        }
    }
}
