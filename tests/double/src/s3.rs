//! S3: buckets of a region with their objects, versions, uploads in parts and replication. Access and lifecycle are not modelled.

pub mod bucket;
pub mod list;
pub mod object;
pub mod replication;
pub mod settings;
pub mod upload;

use std::collections::BTreeMap;

use axum::body::Bytes;

use crate::error::ApiError;
use crate::wire::request::Call;
use crate::wire::s3::{BODY, CONTENT, HEADERS, ROOT};
use crate::wire::{Node, digest};
use crate::world::World;

#[derive(Debug, Default)]
pub struct S3 {
    /// Their names are unique among all regions and accounts.
    pub buckets: BTreeMap<String, Bucket>,
    pub transfers: Vec<replication::Transfer>,
}

#[derive(Debug)]
pub struct Bucket {
    pub region: String,
    pub created_ms: u64,
    pub is_versioned: bool,
    /// The versions of each key, the current one last. Without versioning there is one.
    pub objects: BTreeMap<String, Vec<ObjectVersion>>,
    pub uploads: BTreeMap<String, upload::Upload>,
    /// By the root element of each part.
    pub settings: BTreeMap<&'static str, Node>,
    /// By the id of a version: its `x-amz-replication-status`.
    pub replicated: BTreeMap<String, &'static str>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ObjectVersion {
    pub id: String,
    pub modified_ms: u64,
    /// None: a delete marker.
    pub object: Option<Object>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    pub content: Bytes,
    /// With its quotes.
    pub etag: String,
    /// Content type and its kin, and the caller's own metadata.
    pub metadata: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
    pub storage_class: String,
    pub kms_key: Option<String>,
}

impl Bucket {
    pub fn current(&self, key: &str) -> Option<(&ObjectVersion, &Object)> {
        let version = self.objects.get(key)?.last()?;
        Some((version, version.object.as_ref()?))
    }
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "CreateBucket" => return bucket::create(world, region, input),
        "ListBuckets" => return Ok(bucket::list(world)),
        "HeadBucket" => return bucket::head(world, region, input),
        "GetBucketLocation" => return bucket::location(world, input),
        _ => {}
    }
    bucket::in_region(world, region, input)?;
    replication::deliver(world);
    match call.operation.as_str() {
        "PutBucketVersioning" => bucket::set_versioning(world, input),
        "GetBucketVersioning" => bucket::versioning(world, input),
        "GetPublicAccessBlock" => settings::get(world, input, &settings::PUBLIC),
        "PutPublicAccessBlock" => settings::put(world, input, &settings::PUBLIC),
        "DeletePublicAccessBlock" => settings::delete(world, input, &settings::PUBLIC),
        "GetBucketEncryption" => settings::get(world, input, &settings::ENCRYPTION),
        "PutBucketEncryption" => settings::put(world, input, &settings::ENCRYPTION),
        "GetBucketReplication" => settings::get(world, input, &settings::REPLICATION),
        "PutBucketReplication" => settings::put(world, input, &settings::REPLICATION),
        "DeleteBucketReplication" => settings::delete(world, input, &settings::REPLICATION),
        "GetBucketLifecycleConfiguration" => settings::get(world, input, &settings::LIFECYCLE),
        "GetBucketCors" => settings::get(world, input, &settings::CORS),
        "GetObjectLockConfiguration" => settings::get(world, input, &settings::OBJECT_LOCK),
        "ListObjectsV2" => list::objects(world, input),
        "ListObjectVersions" => list::versions(world, input),
        "PutObject" => object::put(world, input),
        "GetObject" => object::get(world, input, true),
        "HeadObject" => object::get(world, input, false),
        "GetObjectTagging" => object::tags(world, input),
        "CopyObject" => object::copy(world, input),
        "DeleteObject" => object::delete(world, input),
        "CreateMultipartUpload" => upload::create(world, input),
        "UploadPart" => upload::part(world, input),
        "UploadPartCopy" => upload::copy_part(world, input),
        "CompleteMultipartUpload" => upload::complete(world, input),
        "AbortMultipartUpload" => upload::abort(world, input),
        "ListMultipartUploads" => upload::list(world, input),
        other => Err(ApiError::unsupported(format!("s3 {other}"))),
    }
}

fn document(root: &str, content: Node) -> Node {
    Node::map().with(ROOT, root).with(CONTENT, content)
}

fn headers(headers: impl IntoIterator<Item = (String, String)>) -> Node {
    let headers = headers.into_iter().map(|(name, value)| (name, Node::Text(value))).collect();
    Node::map().with(HEADERS, Node::Map(headers))
}

fn body(input: &Node) -> Bytes {
    match input.get(BODY) {
        Some(Node::Blob(bytes)) => bytes.clone(),
        _ => Bytes::new(),
    }
}

/// A hash of the content, except where KMS encrypts it: then it is none.
fn etag(world: &mut World, content: &[u8], kms_key: Option<&String>) -> String {
    let hash = match kms_key {
        Some(_) => world.random_id(32).to_lowercase(),
        None => digest::md5(content),
    };
    format!("\"{hash}\"")
}

fn no_key() -> ApiError {
    ApiError::new(404, "NoSuchKey", "The specified key does not exist.")
}

fn precondition_failed() -> ApiError {
    ApiError::new(412, "PreconditionFailed", "At least one of the pre-conditions you specified did not hold")
}
