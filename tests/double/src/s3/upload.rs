//! Objects that arrive in parts.

use std::collections::BTreeMap;

use axum::body::Bytes;

use super::bucket::{find, find_mut, malformed};
use super::object::{from_request, part as part_of, source, store};
use super::{Object, body, document, headers};
use crate::error::ApiError;
use crate::wire::{Node, digest, xml};
use crate::world::World;

/// Of every part but the last.
const PART_BYTES_MIN: usize = 5 * 1024 * 1024;
const PARTS: std::ops::RangeInclusive<i64> = 1..=10_000;

#[derive(Debug)]
pub struct Upload {
    pub key: String,
    pub initiated_ms: u64,
    /// Without content: what the object will have beside it.
    object: Object,
    parts: BTreeMap<i64, (String, Bytes)>,
}

pub fn create(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    let (key, object) = (input.required("Key")?, from_request(world, input, Bytes::new())?);
    let (id, initiated_ms) = (world.random_id(40), world.now_ms);
    let upload = Upload { key: key.clone(), initiated_ms, object, parts: BTreeMap::new() };
    find_mut(world, input)?.uploads.insert(id.clone(), upload);
    let result = Node::map().with("Bucket", input.required("Bucket")?).with("Key", key).with("UploadId", id);
    Ok(document("InitiateMultipartUploadResult", result))
}

fn find_upload<'a>(world: &'a mut World, input: &Node) -> Result<&'a mut Upload, ApiError> {
    let (id, key) = (input.required("uploadId")?, input.required("Key")?);
    let upload = find_mut(world, input)?.uploads.get_mut(&id).filter(|upload| upload.key == key);
    upload.ok_or_else(|| {
        ApiError::new(404, "NoSuchUpload", "The specified upload does not exist. The upload ID may be invalid.")
    })
}

fn add(world: &mut World, input: &Node, content: Bytes) -> Result<String, ApiError> {
    let number = input.int("partNumber")?.filter(|number| PARTS.contains(number));
    let number = number.ok_or_else(|| ApiError::bad("InvalidArgument", "Part number must be between 1 and 10000"))?;
    let etag = format!("\"{}\"", digest::md5(&content));
    find_upload(world, input)?.parts.insert(number, (etag.clone(), content));
    Ok(etag)
}

pub fn part(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    let etag = add(world, input, body(input))?;
    Ok(headers([("etag".to_owned(), etag)]))
}

pub fn copy_part(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    let from = source(world, input)?;
    let (content, _) = part_of(&from.content, input.str("x-amz-copy-source-range").as_deref())?;
    let etag = add(world, input, content)?;
    Ok(document("CopyPartResult", Node::map().with("ETag", etag).with("LastModified", Node::Time(world.now_ms))))
}

pub fn complete(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    let text = body(input);
    let (_, requested) = xml::parse(&String::from_utf8_lossy(&text))?;
    let Node::Map(requested) = requested else { return Err(malformed()) };
    let upload = find_upload(world, input)?;
    let (mut content, mut digests, mut last) = (Vec::new(), Vec::new(), 0);
    let count = requested.len();
    for (at, (_, named)) in requested.iter().enumerate() {
        let number = named.int("PartNumber")?.ok_or_else(malformed)?;
        if number <= last {
            return Err(ApiError::bad("InvalidPartOrder", "The list of parts was not in ascending order."));
        }
        last = number;
        let etag = named.str("ETag").unwrap_or_default();
        let matching = upload
            .parts
            .get(&number)
            .filter(|(stored_etag, _)| stored_etag.trim_matches('"') == etag.trim_matches('"'));
        let (stored_etag, bytes) = matching
            .ok_or_else(|| ApiError::bad("InvalidPart", "One or more of the specified parts could not be found."))?;
        if at + 1 < count && bytes.len() < PART_BYTES_MIN {
            return Err(ApiError::bad(
                "EntityTooSmall",
                "Your proposed upload is smaller than the minimum allowed size",
            ));
        }
        content.extend_from_slice(bytes);
        digests.extend_from_slice(stored_etag.as_bytes());
    }
    if count == 0 {
        return Err(malformed());
    }
    let etag = format!("\"{}-{count}\"", digest::md5(&digests));
    let object = Object { content: content.into(), etag, ..upload.object.clone() };
    let (_, object) = store(world, input, object)?;
    find_mut(world, input)?.uploads.remove(&input.required("uploadId")?);
    let result = Node::map().with("Bucket", input.required("Bucket")?).with("Key", input.required("Key")?);
    Ok(document("CompleteMultipartUploadResult", result.with("ETag", object.etag)))
}

pub fn abort(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    find_upload(world, input)?;
    find_mut(world, input)?.uploads.remove(&input.required("uploadId")?);
    Ok(Node::map())
}

pub fn list(world: &World, input: &Node) -> Result<Node, ApiError> {
    let render = |(id, upload): (&String, &Upload)| {
        let node = Node::map().with("Key", &upload.key).with("UploadId", id);
        ("Upload".to_owned(), node.with("Initiated", Node::Time(upload.initiated_ms)))
    };
    let uploads = find(world, input)?.uploads.iter().map(render);
    let is_truncated = ("IsTruncated".to_owned(), Node::Bool(false));
    Ok(document("ListMultipartUploadsResult", Node::Map(std::iter::once(is_truncated).chain(uploads).collect())))
}
