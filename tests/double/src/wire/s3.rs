//! S3's REST protocol: the operation is in the method, the path, the query and a header; the input is in all of them, and an
//! object's content is the body as it is.

use axum::body::Bytes;
use http::{HeaderMap, Method};

use super::reply::Reply;
use super::{Node, query, xml};
use crate::error::ApiError;

const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
/// Members of an output of S3: headers, an XML document as its root's name and content, or bytes.
pub const HEADERS: &str = "Headers";
pub const ROOT: &str = "Root";
pub const CONTENT: &str = "Content";
pub const BODY: &str = "Body";

/// Headers that ask for something which the double does, or that change nothing.
const SUPPORTED_HEADERS: [&str; 19] = [
    "x-amz-content-sha256",
    "x-amz-copy-source",
    "x-amz-copy-source-if-match",
    "x-amz-copy-source-range",
    "x-amz-checksum-algorithm",
    "x-amz-checksum-mode",
    "x-amz-date",
    "x-amz-metadata-directive",
    "x-amz-mp-object-size",
    "x-amz-sdk-checksum-algorithm",
    "x-amz-security-token",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-storage-class",
    "x-amz-tagging",
    "x-amz-tagging-directive",
    "x-amz-te",
    "x-amz-trailer",
    "x-amz-user-agent",
];
const PREFIXES: [&str; 3] = ["x-amz-meta-", "x-amz-checksum-crc", "x-amz-checksum-sha"];
/// Headers without that prefix that are input.
const PLAIN: [&str; 9] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "if-match",
    "if-none-match",
    "range",
];

pub fn operation(method: &Method, path: &str, query: &str, headers: &HeaderMap) -> Option<&'static str> {
    let (bucket, key) = parts(path);
    let has = |name: &str| query::pairs(query).iter().any(|(key, _)| key == name);
    let copies = headers.contains_key("x-amz-copy-source");
    if bucket.is_empty() {
        return (method == Method::GET).then_some("ListBuckets");
    }
    let matched = match (method.as_str(), key.is_empty()) {
        ("GET", true) if has("location") => "GetBucketLocation",
        ("GET", true) if has("versioning") => "GetBucketVersioning",
        ("GET", true) if has("publicAccessBlock") => "GetPublicAccessBlock",
        ("PUT", true) if has("publicAccessBlock") => "PutPublicAccessBlock",
        ("DELETE", true) if has("publicAccessBlock") => "DeletePublicAccessBlock",
        ("GET", true) if has("encryption") => "GetBucketEncryption",
        ("PUT", true) if has("encryption") => "PutBucketEncryption",
        ("GET", true) if has("replication") => "GetBucketReplication",
        ("PUT", true) if has("replication") => "PutBucketReplication",
        ("DELETE", true) if has("replication") => "DeleteBucketReplication",
        ("GET", true) if has("lifecycle") => "GetBucketLifecycleConfiguration",
        ("GET", true) if has("cors") => "GetBucketCors",
        ("GET", true) if has("object-lock") => "GetObjectLockConfiguration",
        ("GET", true) if has("versions") => "ListObjectVersions",
        ("GET", true) if has("uploads") => "ListMultipartUploads",
        ("GET", true) if has("list-type") => "ListObjectsV2",
        ("HEAD", true) => "HeadBucket",
        ("PUT", true) if has("versioning") => "PutBucketVersioning",
        ("PUT", true) if query.is_empty() => "CreateBucket",
        ("GET", false) if has("tagging") => "GetObjectTagging",
        ("GET", false) => "GetObject",
        ("HEAD", false) => "HeadObject",
        ("PUT", false) if has("partNumber") && copies => "UploadPartCopy",
        ("PUT", false) if has("partNumber") => "UploadPart",
        ("PUT", false) if copies => "CopyObject",
        ("PUT", false) if !has("tagging") && !has("acl") => "PutObject",
        ("POST", false) if has("uploads") => "CreateMultipartUpload",
        ("POST", false) if has("uploadId") => "CompleteMultipartUpload",
        ("DELETE", false) if has("uploadId") => "AbortMultipartUpload",
        ("DELETE", false) => "DeleteObject",
        _ => return None,
    };
    Some(matched)
}

/// `Bucket` and `Key`, the query's parameters and the headers by their names, and the body.
pub fn input(path: &str, query: &str, headers: &HeaderMap, body: &[u8]) -> Result<Node, ApiError> {
    let (bucket, key) = parts(path);
    let mut input = Node::map().with("Bucket", query::decode(bucket)).with("Key", decoded(key));
    for (name, value) in query::pairs(query) {
        input = input.with(&name, value);
    }
    for (name, value) in headers {
        let name = name.as_str();
        let is_supported = SUPPORTED_HEADERS.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        if name.starts_with("x-amz-") && !is_supported {
            return Err(ApiError::unsupported(format!("the header {name}")));
        }
        if name.starts_with("x-amz-") || PLAIN.contains(&name) {
            input = input.with(name, String::from_utf8_lossy(value.as_bytes()).into_owned());
        }
    }
    Ok(if body.is_empty() { input } else { input.with(BODY, Node::Blob(Bytes::copy_from_slice(body))) })
}

fn parts(path: &str) -> (&str, &str) {
    let path = path.strip_prefix('/').unwrap_or(path);
    path.split_once('/').unwrap_or((path, ""))
}

/// In a path, a plus is a plus.
pub fn decoded(path: &str) -> String {
    query::decode(&path.replace('+', "%2B"))
}

pub fn encode(operation: &str, request_id: &str, result: &Result<Node, ApiError>) -> Reply {
    let mut reply = match result {
        Ok(output) => success(operation, output),
        Err(error) => {
            let node =
                Node::map().with("Code", &error.code).with("Message", &error.message).with("RequestId", request_id);
            let mut body = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n".to_owned();
            xml::write(&mut body, "Error", &node);
            // An answer to HEAD has none.
            let body = if operation.starts_with("Head") { Vec::new() } else { body.into_bytes() };
            let mut reply = Reply::bare(error.status, body);
            reply.headers.push(("content-type", "application/xml".to_owned()));
            reply
                .extra_headers
                .extend(error.details.iter().filter_map(|(name, value)| Some((name.clone(), value.as_string()?))));
            reply
        }
    };
    reply.headers.push(("x-amz-request-id", request_id.to_owned()));
    reply
}

fn success(operation: &str, output: &Node) -> Reply {
    let body = match (output.get(BODY), output.str(ROOT)) {
        (Some(Node::Blob(bytes)), _) => bytes.to_vec(),
        (_, Some(root)) => {
            let mut body = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<{root} xmlns=\"{NAMESPACE}\">");
            xml::write_content(&mut body, output.get(CONTENT).unwrap_or(&Node::Null));
            body.push_str(&format!("</{root}>"));
            body.into_bytes()
        }
        _ => Vec::new(),
    };
    let status = match operation {
        "DeleteObject" | "AbortMultipartUpload" | "DeletePublicAccessBlock" | "DeleteBucketReplication" => 204,
        "GetObject" if output.get(HEADERS).is_some_and(|headers| headers.get("content-range").is_some()) => 206,
        _ => 200,
    };
    let mut reply = Reply::bare(status, body);
    if let Some(Node::Map(headers)) = output.get(HEADERS) {
        reply.extra_headers.extend(headers.iter().filter_map(|(name, value)| Some((name.clone(), value.as_string()?))));
    }
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(method: Method, path: &str, query: &str) -> Option<&'static str> {
        operation(&method, path, query, &HeaderMap::new())
    }

    #[test]
    fn method_path_and_query_name_the_operation() {
        assert_eq!(named(Method::GET, "/data", "list-type=2&prefix="), Some("ListObjectsV2"));
        assert_eq!(named(Method::GET, "/data/a/b", ""), Some("GetObject"));
        assert_eq!(named(Method::POST, "/data/a", "uploads"), Some("CreateMultipartUpload"));
        assert_eq!(named(Method::PUT, "/data/a", "partNumber=1&uploadId=x"), Some("UploadPart"));
        assert_eq!(named(Method::PUT, "/data", "acl"), None);
    }

    #[test]
    fn a_key_is_read_as_it_was_written() {
        let input = input("/data/a%2Bb+c%20d//e", "", &HeaderMap::new(), b"").expect("readable");
        assert_eq!(input.str("Key").as_deref(), Some("a+b+c d//e"));
    }
}
