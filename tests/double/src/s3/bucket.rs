use std::collections::BTreeMap;

use super::{Bucket, document, headers};
use crate::error::ApiError;
use crate::wire::Node;
use crate::wire::s3::BODY;
use crate::world::World;

const NAME_LENGTHS: std::ops::RangeInclusive<usize> = 3..=63;
const REGION: &str = "x-amz-bucket-region";

pub fn create(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let name = input.required("Bucket")?;
    let is_valid = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
    if !NAME_LENGTHS.contains(&name.len()) || !name.bytes().all(is_valid) {
        return Err(ApiError::bad("InvalidBucketName", "The specified bucket is not valid."));
    }
    if world.s3.buckets.contains_key(&name) {
        let text = "Your previous request to create the named bucket succeeded and you already own it.";
        return Err(ApiError::new(409, "BucketAlreadyOwnedByYou", text));
    }
    add(world, &name, region);
    Ok(headers([("location".to_owned(), format!("/{name}"))]))
}

pub fn add(world: &mut World, name: &str, region: &str) {
    let bucket = Bucket {
        region: region.to_owned(),
        created_ms: world.now_ms,
        is_versioned: false,
        objects: BTreeMap::new(),
        uploads: BTreeMap::new(),
        settings: super::settings::defaults(),
        replicated: BTreeMap::new(),
    };
    world.s3.buckets.insert(name.to_owned(), bucket);
}

pub fn list(world: &World) -> Node {
    let render = |(name, bucket): (&String, &Bucket)| {
        Node::map().with("Name", name).with("CreationDate", Node::Time(bucket.created_ms))
    };
    let buckets = Node::List("Bucket", world.s3.buckets.iter().map(render).collect());
    document("ListAllMyBucketsResult", Node::map().with("Buckets", buckets))
}

pub fn find<'a>(world: &'a World, input: &Node) -> Result<&'a Bucket, ApiError> {
    let name = input.required("Bucket")?;
    world.s3.buckets.get(&name).ok_or_else(not_found)
}

pub fn find_mut<'a>(world: &'a mut World, input: &Node) -> Result<&'a mut Bucket, ApiError> {
    let name = input.required("Bucket")?;
    world.s3.buckets.get_mut(&name).ok_or_else(not_found)
}

fn not_found() -> ApiError {
    ApiError::new(404, "NoSuchBucket", "The specified bucket does not exist")
}

/// Each region answers for its own buckets, and reports where another one is.
pub fn in_region(world: &World, region: &str, input: &Node) -> Result<(), ApiError> {
    let bucket = find(world, input)?;
    if bucket.region == region {
        return Ok(());
    }
    let text = "The bucket you are attempting to access must be addressed using the specified endpoint.";
    let mut error = ApiError::new(301, "PermanentRedirect", text);
    error.details.push((REGION.to_owned(), Node::text(&bucket.region)));
    Err(error)
}

pub fn head(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    in_region(world, region, input)?;
    Ok(headers([(REGION.to_owned(), region.to_owned())]))
}

pub fn location(world: &World, input: &Node) -> Result<Node, ApiError> {
    let bucket = find(world, input)?;
    let region = if bucket.region == "us-east-1" { "" } else { &bucket.region };
    Ok(document("LocationConstraint", Node::text(region)))
}

pub fn set_versioning(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    let Some(Node::Blob(body)) = input.get(BODY) else { return Err(malformed()) };
    let (_, requested) = crate::wire::xml::parse(&String::from_utf8_lossy(body))?;
    let is_versioned = match requested.str("Status").as_deref() {
        Some("Enabled") => true,
        Some("Suspended") => return Err(ApiError::unsupported("suspended versioning")),
        _ => return Err(malformed()),
    };
    find_mut(world, input)?.is_versioned = is_versioned;
    Ok(Node::map())
}

pub fn versioning(world: &World, input: &Node) -> Result<Node, ApiError> {
    let status = find(world, input)?.is_versioned.then_some("Enabled");
    Ok(document("VersioningConfiguration", Node::map().with_some("Status", status)))
}

pub fn malformed() -> ApiError {
    ApiError::bad(
        "MalformedXML",
        "The XML you provided was not well-formed or did not validate against our published schema",
    )
}
