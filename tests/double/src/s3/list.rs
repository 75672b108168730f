//! Keys in the order of their bytes, a page at a time.

use std::ops::Bound;

use super::bucket::find;
use super::{ObjectVersion, document};
use crate::error::ApiError;
use crate::wire::{Node, query};
use crate::world::World;

const PAGE_MAX: usize = 1000;

pub fn objects(world: &World, input: &Node) -> Result<Node, ApiError> {
    if input.str("delimiter").is_some_and(|delimiter| !delimiter.is_empty()) {
        return Err(ApiError::unsupported("listings with a delimiter"));
    }
    let bucket = find(world, input)?;
    let prefix = input.str("prefix").unwrap_or_default();
    let size = input.int("max-keys")?.and_then(|size| usize::try_from(size).ok()).unwrap_or(PAGE_MAX).min(PAGE_MAX);
    let after = input.str("continuation-token").or_else(|| input.str("start-after")).unwrap_or_default();
    let start = if after.is_empty() { Bound::Included(prefix.clone()) } else { Bound::Excluded(after) };
    let encodes = input.str("encoding-type").as_deref() == Some("url");
    let mut contents = Vec::new();
    let mut last = None;
    let mut is_truncated = false;
    for (key, versions) in bucket.objects.range((start, Bound::Unbounded)) {
        if !key.starts_with(&prefix) {
            // Keys before the prefix come where the page begins after one of them.
            if *key < prefix {
                continue;
            }
            break;
        }
        let Some(ObjectVersion { modified_ms, object: Some(object), .. }) = versions.last() else { continue };
        if contents.len() == size {
            is_truncated = true;
            break;
        }
        let rendered = if encodes { encoded(key) } else { key.clone() };
        let node = Node::map()
            .with("Key", rendered)
            .with("LastModified", Node::Time(modified_ms / 1000 * 1000))
            .with("ETag", &object.etag)
            .with("Size", object.content.len())
            .with("StorageClass", &object.storage_class);
        contents.push(("Contents".to_owned(), node));
        last = Some(key.clone());
    }
    let mut result = vec![
        ("Name".to_owned(), Node::text(input.required("Bucket")?)),
        ("Prefix".to_owned(), Node::text(if encodes { encoded(&prefix) } else { prefix })),
        ("KeyCount".to_owned(), contents.len().into()),
        ("MaxKeys".to_owned(), size.into()),
        ("IsTruncated".to_owned(), is_truncated.into()),
    ];
    if encodes {
        result.push(("EncodingType".to_owned(), Node::text("url")));
    }
    if let Some(last) = last.filter(|_| is_truncated) {
        result.push(("NextContinuationToken".to_owned(), Node::text(last)));
    }
    result.extend(contents);
    Ok(document("ListBucketResult", Node::Map(result)))
}

pub fn versions(world: &World, input: &Node) -> Result<Node, ApiError> {
    let bucket = find(world, input)?;
    let prefix = input.str("prefix").unwrap_or_default();
    let mut result = vec![("IsTruncated".to_owned(), false.into())];
    for (key, versions) in bucket.objects.iter().filter(|(key, _)| key.starts_with(&prefix)) {
        for (at, version) in versions.iter().rev().enumerate() {
            let node = Node::map()
                .with("Key", key)
                .with("VersionId", &version.id)
                .with("IsLatest", at == 0)
                .with("LastModified", Node::Time(version.modified_ms));
            match &version.object {
                None => result.push(("DeleteMarker".to_owned(), node)),
                Some(object) => {
                    let node = node.with("ETag", &object.etag).with("Size", object.content.len());
                    result.push(("Version".to_owned(), node.with("StorageClass", &object.storage_class)));
                }
            }
        }
    }
    if result.len() > PAGE_MAX {
        return Err(ApiError::unsupported("pages of versions"));
    }
    Ok(document("ListVersionsResult", Node::Map(result)))
}

/// As S3 encodes keys in answers: a space is a plus there.
fn encoded(key: &str) -> String {
    query::encode(key, true).replace("%20", "+")
}
