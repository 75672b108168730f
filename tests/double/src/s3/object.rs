use std::collections::BTreeMap;

use axum::body::Bytes;

use super::bucket::{find, find_mut};
use super::{Bucket, Object, ObjectVersion, body, document, etag, headers, no_key, precondition_failed, replication};
use crate::error::ApiError;
use crate::wire::s3::{BODY, decoded};
use crate::wire::{Node, clock, query};
use crate::world::World;

const KEY_BYTES_MAX: usize = 1024;
/// More than any test leaves in a bucket of the double.
const OBJECTS_MAX: usize = 1_000_000;
/// What `CopyObject` takes.
const COPY_BYTES_MAX: usize = 5 * 1024 * 1024 * 1024;
const METADATA: [&str; 6] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];

pub fn put(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    let uploaded = from_request(world, input, body(input))?;
    store(world, input, uploaded).map(|(version, object)| headers(version_headers(&version, &object)))
}

/// An object with the metadata, tags, class and key that the headers name.
pub fn from_request(world: &mut World, input: &Node, content: Bytes) -> Result<Object, ApiError> {
    let kms_key = kms_key(world, input)?;
    let tags = input.str("x-amz-tagging").unwrap_or_default();
    Ok(Object {
        etag: etag(world, &content, kms_key.as_ref()),
        content,
        metadata: metadata(input),
        tags: query::pairs(&tags).into_iter().collect(),
        storage_class: input.str("x-amz-storage-class").unwrap_or_else(|| "STANDARD".to_owned()),
        kms_key,
    })
}

fn metadata(input: &Node) -> BTreeMap<String, String> {
    let Node::Map(entries) = input else { return BTreeMap::new() };
    let is_own = |name: &str| METADATA.contains(&name) || name.starts_with("x-amz-meta-");
    let own = entries.iter().filter(|(name, _)| is_own(name));
    own.filter_map(|(name, value)| Some((name.clone(), value.as_string()?))).collect()
}

/// A key is known in its own region only.
fn kms_key(world: &World, input: &Node) -> Result<Option<String>, ApiError> {
    let key = input.str("x-amz-server-side-encryption-aws-kms-key-id");
    let region = &find(world, input)?.region;
    match (input.str("x-amz-server-side-encryption").as_deref(), key) {
        (Some("aws:kms"), Some(key)) if key.starts_with("arn:") && !key.contains(&format!(":{region}:")) => {
            Err(ApiError::bad("KMS.NotFoundException", format!("Invalid arn {region}")))
        }
        (Some("aws:kms"), key) => Ok(Some(key.unwrap_or_else(|| "aws/s3".to_owned()))),
        (None | Some("AES256"), None) => Ok(None),
        _ => Err(ApiError::bad(
            "InvalidArgument",
            "Server Side Encryption with AWS KMS managed key requires HTTP header",
        )),
    }
}

/// The object becomes the current version, if the conditions of the call hold.
pub fn store(world: &mut World, input: &Node, object: Object) -> Result<(ObjectVersion, Object), ApiError> {
    let key = input.required("Key")?;
    if key.len() > KEY_BYTES_MAX {
        return Err(ApiError::bad("KeyTooLongError", "Your key is too long"));
    }
    let (now_ms, id) = (world.now_ms, world.random_id(32));
    let bucket = find_mut(world, input)?;
    check(bucket, &key, input)?;
    if bucket.objects.len() >= OBJECTS_MAX {
        return Err(ApiError::new(500, "InternalError", "the double keeps no more objects"));
    }
    let id = if bucket.is_versioned { id } else { "null".to_owned() };
    let version = ObjectVersion { id, modified_ms: now_ms, object: Some(object.clone()) };
    let versions = bucket.objects.entry(key.clone()).or_default();
    if !bucket.is_versioned {
        versions.clear();
    }
    versions.push(version.clone());
    replication::begin(world, &input.required("Bucket")?, &key, &version);
    Ok((version, object))
}

/// `If-Match` and `If-None-Match`, of a write.
fn check(bucket: &Bucket, key: &str, input: &Node) -> Result<(), ApiError> {
    let current_etag = bucket.current(key).map(|(_, object)| object.etag.as_str());
    match (input.str("if-none-match").as_deref(), input.str("if-match").as_deref()) {
        (None, None) => Ok(()),
        (Some("*"), None) if current_etag.is_none() => Ok(()),
        (Some("*"), None) => Err(precondition_failed()),
        (None, Some(_)) if current_etag.is_none() => Err(no_key()),
        (None, Some(expected)) if expected == "*" || current_etag == Some(expected) => Ok(()),
        (None, Some(_)) => Err(precondition_failed()),
        _ => Err(ApiError::new(
            501,
            "NotImplemented",
            "A header you provided implies functionality that is not implemented.",
        )),
    }
}

fn version_headers(version: &ObjectVersion, object: &Object) -> Vec<(String, String)> {
    let mut headers = vec![("etag".to_owned(), object.etag.clone())];
    if version.id != "null" {
        headers.push(("x-amz-version-id".to_owned(), version.id.clone()));
    }
    if let Some(key) = &object.kms_key {
        headers.push(("x-amz-server-side-encryption".to_owned(), "aws:kms".to_owned()));
        headers.push(("x-amz-server-side-encryption-aws-kms-key-id".to_owned(), key.clone()));
    }
    headers
}

pub fn get(world: &World, input: &Node, with_content: bool) -> Result<Node, ApiError> {
    let bucket = find(world, input)?;
    let key = input.required("Key")?;
    let matching = match input.str("versionId") {
        None => bucket.current(&key),
        Some(id) => {
            let version = bucket.objects.get(&key).and_then(|all| all.iter().find(|version| version.id == id));
            version.and_then(|version| Some((version, version.object.as_ref()?)))
        }
    };
    let (version, object) = matching.ok_or_else(no_key)?;
    if input.str("if-match").is_some_and(|expected| expected != object.etag) {
        return Err(precondition_failed());
    }
    let (content, range) = part(&object.content, input.str("range").as_deref())?;
    let mut response_headers = version_headers(version, object);
    response_headers.extend(object.metadata.clone());
    response_headers.push(("last-modified".to_owned(), clock::http_date(version.modified_ms)));
    response_headers.push(("accept-ranges".to_owned(), "bytes".to_owned()));
    if object.storage_class != "STANDARD" {
        response_headers.push(("x-amz-storage-class".to_owned(), object.storage_class.clone()));
    }
    response_headers.extend(range.map(|range| ("content-range".to_owned(), range)));
    let status = bucket.replicated.get(&version.id);
    response_headers.extend(status.map(|status| ("x-amz-replication-status".to_owned(), (*status).to_owned())));
    response_headers.push(("content-length".to_owned(), content.len().to_string()));
    let response = headers(response_headers);
    Ok(if with_content { response.with(BODY, Node::Blob(content)) } else { response })
}

/// `bytes=0-99`, and what the answer reports about it.
pub fn part(content: &Bytes, range: Option<&str>) -> Result<(Bytes, Option<String>), ApiError> {
    let Some(range) = range else { return Ok((content.clone(), None)) };
    let invalid_value = || ApiError::new(416, "InvalidRange", "The requested range is not satisfiable");
    let (first, last) =
        range.strip_prefix("bytes=").and_then(|range| range.split_once('-')).ok_or_else(invalid_value)?;
    let first: usize = first.parse().map_err(|_| invalid_value())?;
    let last = last.parse().unwrap_or(usize::MAX).min(content.len().saturating_sub(1));
    if first > last || first >= content.len() {
        return Err(invalid_value());
    }
    Ok((content.slice(first..=last), Some(format!("bytes {first}-{last}/{}", content.len()))))
}

pub fn tags(world: &World, input: &Node) -> Result<Node, ApiError> {
    let (_, object) = find(world, input)?.current(&input.required("Key")?).ok_or_else(no_key)?;
    let render = |(key, value): (&String, &String)| Node::map().with("Key", key).with("Value", value);
    let tags = Node::List("Tag", object.tags.iter().map(render).collect());
    Ok(document("Tagging", Node::map().with("TagSet", tags)))
}

/// The object that `x-amz-copy-source` names, if it is as the caller expects. Its bucket may be in any region.
pub fn source(world: &World, input: &Node) -> Result<Object, ApiError> {
    let named = input.required("x-amz-copy-source")?;
    let named = named.strip_prefix('/').unwrap_or(&named);
    if named.contains("?versionId=") {
        return Err(ApiError::unsupported("copies of older versions"));
    }
    let (bucket, key) = named.split_once('/').ok_or_else(no_key)?;
    let bucket = find(world, &Node::map().with("Bucket", bucket))?;
    let (_, object) = bucket.current(&decoded(key)).ok_or_else(no_key)?;
    if input
        .str("x-amz-copy-source-if-match")
        .is_some_and(|expected| expected.trim_matches('"') != object.etag.trim_matches('"'))
    {
        return Err(precondition_failed());
    }
    if ["GLACIER", "DEEP_ARCHIVE"].contains(&object.storage_class.as_str()) {
        let text =
            "The source object of the COPY action is not in the active tier and is only stored in Amazon S3 Glacier.";
        return Err(ApiError::new(403, "ObjectNotInActiveTierError", text));
    }
    Ok(object.clone())
}

pub fn copy(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    let from = source(world, input)?;
    if from.content.len() > COPY_BYTES_MAX {
        return Err(ApiError::bad(
            "InvalidRequest",
            "The specified copy source is larger than the maximum allowable size",
        ));
    }
    let own = from_request(world, input, from.content.clone())?;
    let replaces = |directive| input.str(directive).as_deref() == Some("REPLACE");
    let object = Object {
        metadata: if replaces("x-amz-metadata-directive") { own.metadata } else { from.metadata },
        tags: if replaces("x-amz-tagging-directive") { own.tags } else { from.tags },
        ..own
    };
    let (version, object) = store(world, input, object)?;
    let result = Node::map().with("ETag", &object.etag).with("LastModified", Node::Time(version.modified_ms));
    let Node::Map(mut response) = headers(version_headers(&version, &object)) else { return Ok(Node::Null) };
    let Node::Map(document) = document("CopyObjectResult", result) else { return Ok(Node::Null) };
    response.extend(document);
    Ok(Node::Map(response))
}

pub fn delete(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    let key = input.required("Key")?;
    if let Some(id) = input.str("versionId") {
        return delete_version(find_mut(world, input)?, &key, &id);
    }
    let (now_ms, id) = (world.now_ms, world.random_id(32));
    let bucket = find_mut(world, input)?;
    if input.get("if-match").is_some() {
        check(bucket, &key, input)?;
    }
    if !bucket.is_versioned {
        bucket.objects.remove(&key);
        return Ok(Node::map());
    }
    bucket.objects.entry(key).or_default().push(ObjectVersion { id: id.clone(), modified_ms: now_ms, object: None });
    Ok(headers([("x-amz-delete-marker".to_owned(), "true".to_owned()), ("x-amz-version-id".to_owned(), id)]))
}

/// Nothing is left of it. One that does not exist is deleted all the same.
fn delete_version(bucket: &mut Bucket, key: &str, id: &str) -> Result<Node, ApiError> {
    if let Some(versions) = bucket.objects.get_mut(key) {
        versions.retain(|version| version.id != id);
        if versions.is_empty() {
            bucket.objects.remove(key);
        }
    }
    Ok(headers([("x-amz-version-id".to_owned(), id.to_owned())]))
}
