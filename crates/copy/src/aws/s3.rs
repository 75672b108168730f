//! Buckets, by S3's REST protocol. Contents are copied by S3 itself and never pass through this process.

use std::borrow::Cow;
use std::time::Duration;

use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use bytes::Bytes;
use mesh_core::facts::partition;
use mesh_core::ids::RegionId;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::xml::{self, Element};
use super::{Answer, Aws, CallError, IMPATIENT_ATTEMPTS_MAX, Outgoing, Service, pause};
use crate::plan::object::{Held, Object};

const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// S3 copies up to 5 GB in one call.
const COPIED_WITHIN: Duration = Duration::from_secs(1800);
/// Everything but unreserved characters.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');
/// What an object has beside its content and its tags.
const METADATA: [&str; 7] = [
    "content-type",
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "expires",
    "x-amz-website-redirect-location",
];
const REGION: &str = "x-amz-bucket-region";

type Headers = Vec<(Cow<'static, str>, String)>;

mod settings;

#[derive(Clone)]
pub(crate) struct Bucket {
    service: Service,
    pub name: String,
    /// The path prefix of every key: empty where the bucket has a host of its own.
    path: String,
}

/// How the target keeps what is copied.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keeping {
    /// A KMS key of the target's region. None: as the target bucket encrypts by default.
    pub kms_key: Option<String>,
}

/// A copy in parts that is under way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Upload {
    pub key: String,
    pub id: String,
}

impl Bucket {
    /// Looks up the bucket's region, which any other region knows. Also returns S3's own time.
    pub async fn find(aws: &Aws, name: &str, asked: &RegionId) -> Result<(Self, Option<u64>), CallError> {
        let action = "s3:ListBucket";
        let global = aws.service("s3", "s3", asked);
        let outgoing = request(action, "HEAD", format!("/{name}"), Headers::new());
        let mut attempt = 0;
        let answer = loop {
            attempt += 1;
            let answered = global.once(&outgoing).await;
            let may_pass = match &answered {
                Ok(answer) => answer.status.is_server_error(),
                Err(error) => error.may_pass(),
            };
            if !may_pass || attempt >= IMPATIENT_ATTEMPTS_MAX {
                break answered?;
            }
            sleep(pause(attempt)).await;
        };
        let Some(region) = answer.header(REGION).and_then(|region| RegionId::new(region).ok()) else {
            let unknown = || CallError::Unreadable { action, reason: format!("the region of {name} is not known") };
            return Err(super::error::refusal(action, &answer).unwrap_or_else(unknown));
        };
        if answer.status == http::StatusCode::FORBIDDEN || answer.status == http::StatusCode::NOT_FOUND {
            return Err(super::error::refusal(action, &answer)
                .unwrap_or(CallError::Unreadable { action, reason: format!("{name} cannot be read") }));
        }
        let service = aws.service("s3", "s3", &region);
        // A certificate of S3 does not cover names with dots.
        let (service, path) = match aws.has_own_endpoint() || name.contains('.') {
            true => (service, format!("/{name}")),
            false => {
                let suffix = partition::of_region(region.as_str()).dns_suffix;
                (service.at(format!("https://{name}.s3.{region}.{suffix}")), String::new())
            }
        };
        Ok((Self { service, name: name.to_owned(), path }, answer.date_ms()))
    }

    pub fn region(&self) -> &RegionId {
        self.service.region()
    }

    /// Up to a thousand keys after this one, in the order of their bytes; and whether there are no more. The page is
    /// never empty while keys remain.
    pub async fn list(&self, prefix: &str, after: &str) -> Result<(Vec<(String, Object)>, bool), CallError> {
        self.page(prefix, after, "").await
    }

    async fn page(&self, prefix: &str, after: &str, more: &str) -> Result<(Vec<(String, Object)>, bool), CallError> {
        let action = "s3:ListBucket";
        let encoded = |text: &str| utf8_percent_encode(text, IN_QUERY).to_string();
        let (prefix, after) = (encoded(prefix), encoded(after));
        let path = if self.path.is_empty() { "/" } else { &self.path };
        let mut begin = format!("&start-after={after}");
        loop {
            let target = format!("{path}?encoding-type=url&list-type=2{more}&prefix={prefix}{begin}");
            let answer = self.service.call(&request(action, "GET", target, Headers::new())).await?;
            let unreadable = || CallError::Unreadable { action, reason: "the listing cannot be read".to_owned() };
            let root = xml::parse(&answer.body).ok_or_else(unreadable)?;
            let objects = root.children.iter().filter(|child| child.name == "Contents").map(listed);
            let objects = objects.collect::<Option<Vec<_>>>().ok_or_else(unreadable)?;
            let is_last = root.text_of("IsTruncated") != Some("true");
            if is_last || !objects.is_empty() {
                return Ok((objects, is_last));
            }
            // A page of a bucket with versions may have nothing but deleted keys.
            let token = root.text_of("NextContinuationToken").ok_or_else(unreadable)?;
            begin = format!("&continuation-token={}", encoded(token));
        }
    }

    /// One object as a listing shows it now. None: there is no such object.
    pub async fn listed(&self, key: &str) -> Result<Option<Object>, CallError> {
        // A key is the first of those that begin with it.
        let (first, _) = self.page(key, "", "&max-keys=1").await?;
        Ok(first.into_iter().find(|(found, _)| found == key).map(|(_, object)| object))
    }

    /// With its checksums, if it has any. None: there is no such object.
    pub async fn head(&self, key: &str) -> Result<Option<Answer>, CallError> {
        let headers = vec![("x-amz-checksum-mode".into(), "ENABLED".to_owned())];
        match self.service.call(&request("s3:GetObject", "HEAD", self.target(key), headers)).await {
            Err(error) if error.is("NotFound") || error.is("NoSuchKey") => Ok(None),
            answered => answered.map(Some),
        }
    }

    /// The new object's ETag. Also says whether an attempt that got no answer may have been the one that wrote.
    pub async fn copy(
        &self,
        from: &Self,
        (key, object): (&str, &Object),
        over: &Held,
        keeping: &Keeping,
    ) -> (Result<String, CallError>, bool) {
        let mut headers = source(from, key, object);
        headers.push(condition(over));
        headers.extend(kept(object, keeping));
        let outgoing = Outgoing { within: COPIED_WITHIN, ..request("s3:PutObject", "PUT", self.target(key), headers) };
        let (answered, is_doubtful) = self.service.tried(&outgoing).await;
        (answered.and_then(|answer| etag(outgoing.action, &answer)), is_doubtful)
    }

    /// Begins a copy in parts. S3 takes neither metadata nor tags from the source then.
    pub async fn begin(
        &self,
        from: &Self,
        (key, object): (&str, &Object),
        keeping: &Keeping,
    ) -> Result<Upload, CallError> {
        let gone = || CallError::Refused {
            action: "s3:GetObject",
            code: "NoSuchKey".to_owned(),
            message: "The specified key does not exist.".to_owned(),
            status: 404,
            found: None,
        };
        let found = from.head(key).await?.ok_or_else(gone)?;
        let own = |name: &str| METADATA.contains(&name) || name.starts_with("x-amz-meta-");
        let text = |value: &http::HeaderValue| value.to_str().map(str::to_owned).ok();
        let metadata = found.headers.iter().filter(|(name, _)| own(name.as_str()));
        let mut headers: Headers =
            metadata.filter_map(|(name, value)| Some((Cow::Owned(name.as_str().to_owned()), text(value)?))).collect();
        let tags = from.tags(key).await?;
        if !tags.is_empty() {
            headers.push(("x-amz-tagging".into(), tags));
        }
        headers.extend(kept(object, keeping));
        let action = "s3:PutObject";
        let answer =
            self.service.call(&request(action, "POST", format!("{}?uploads=", self.target(key)), headers)).await?;
        let id = xml::parse(&answer.body).and_then(|root| root.text_of("UploadId").map(str::to_owned));
        let id = id.ok_or_else(|| CallError::Unreadable { action, reason: "the answer names no upload".to_owned() })?;
        Ok(Upload { key: key.to_owned(), id })
    }

    /// Copies the bytes from `first` to `last` as the part with that number, and returns its ETag.
    pub async fn copy_part(
        &self,
        from: &Self,
        object: &Object,
        upload: &Upload,
        (number, first, last): (u32, u64, u64),
    ) -> Result<String, CallError> {
        let mut headers = source(from, &upload.key, object);
        headers.push(("x-amz-copy-source-range".into(), format!("bytes={first}-{last}")));
        let target = format!("{}?partNumber={number}&uploadId={}", self.target(&upload.key), id(upload));
        let outgoing = Outgoing { within: COPIED_WITHIN, ..request("s3:PutObject", "PUT", target, headers) };
        etag(outgoing.action, &self.service.call(&outgoing).await?)
    }

    /// As [`Self::copy`].
    pub async fn complete(&self, upload: &Upload, parts: &[String], over: &Held) -> (Result<String, CallError>, bool) {
        let part = |(at, etag): (usize, &String)| {
            let etag = etag.replace('"', "&quot;");
            format!("<Part><PartNumber>{}</PartNumber><ETag>{etag}</ETag></Part>", at + 1)
        };
        let parts: String = parts.iter().enumerate().map(part).collect();
        let namespace = "http://s3.amazonaws.com/doc/2006-03-01/";
        let body = format!("<CompleteMultipartUpload xmlns=\"{namespace}\">{parts}</CompleteMultipartUpload>");
        let target = format!("{}?uploadId={}", self.target(&upload.key), id(upload));
        let outgoing = Outgoing {
            within: COPIED_WITHIN,
            body: Bytes::from(body),
            ..request("s3:PutObject", "POST", target, vec![condition(over)])
        };
        let (answered, is_doubtful) = self.service.tried(&outgoing).await;
        (answered.and_then(|answer| etag(outgoing.action, &answer)), is_doubtful)
    }

    pub async fn abort(&self, upload: &Upload) -> Result<(), CallError> {
        let target = format!("{}?uploadId={}", self.target(&upload.key), id(upload));
        match self.service.call(&request("s3:AbortMultipartUpload", "DELETE", target, Headers::new())).await {
            Err(error) if !error.is("NoSuchUpload") => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the object if it has this ETag.
    pub async fn delete(&self, key: &str, etag: &str) -> Result<(), CallError> {
        let headers = vec![("if-match".into(), etag.to_owned())];
        match self.service.call(&request("s3:DeleteObject", "DELETE", self.target(key), headers)).await {
            Err(error) if !error.is("NoSuchKey") => Err(error),
            _ => Ok(()),
        }
    }

    /// As a header has them: `a=1&b=2`.
    async fn tags(&self, key: &str) -> Result<String, CallError> {
        let target = format!("{}?tagging=", self.target(key));
        let answer = self.service.call(&request("s3:GetObjectTagging", "GET", target, Headers::new())).await?;
        let root = xml::parse(&answer.body).unwrap_or_default();
        let tags = root.child("TagSet").map(|set| set.children.as_slice()).unwrap_or_default();
        let pair = |tag: &Element| {
            let encoded = |name| utf8_percent_encode(tag.text_of(name).unwrap_or_default(), IN_QUERY).to_string();
            format!("{}={}", encoded("Key"), encoded("Value"))
        };
        Ok(tags.iter().map(pair).collect::<Vec<_>>().join("&"))
    }

    fn target(&self, key: &str) -> String {
        format!("{}/{}", self.path, utf8_percent_encode(key, IN_PATH))
    }
}

fn request(action: &'static str, method: &'static str, target: String, headers: Headers) -> Outgoing {
    Outgoing { action, method, target, headers, body: Bytes::new(), within: ANSWER_WITHIN }
}

/// Exactly the object that was listed, or none.
fn source(from: &Bucket, key: &str, object: &Object) -> Headers {
    vec![
        ("x-amz-copy-source".into(), format!("{}/{}", from.name, utf8_percent_encode(key, IN_PATH))),
        ("x-amz-copy-source-if-match".into(), object.etag.clone()),
    ]
}

fn condition(over: &Held) -> (Cow<'static, str>, String) {
    match over {
        Held::Nothing => ("if-none-match".into(), "*".to_owned()),
        Held::Object(etag) => ("if-match".into(), etag.clone()),
    }
}

fn kept(object: &Object, keeping: &Keeping) -> Headers {
    let mut headers = Headers::new();
    if !["", "STANDARD"].contains(&object.storage_class.as_str()) {
        headers.push(("x-amz-storage-class".into(), object.storage_class.clone()));
    }
    if let Some(key) = &keeping.kms_key {
        headers.push(("x-amz-server-side-encryption".into(), "aws:kms".to_owned()));
        headers.push(("x-amz-server-side-encryption-aws-kms-key-id".into(), key.clone()));
    }
    headers
}

fn id(upload: &Upload) -> String {
    utf8_percent_encode(&upload.id, IN_QUERY).to_string()
}

fn etag(action: &'static str, answer: &Answer) -> Result<String, CallError> {
    let found = xml::parse(&answer.body).and_then(|root| root.text_of("ETag").map(str::to_owned));
    found.ok_or_else(|| CallError::Unreadable { action, reason: "the answer names no ETag".to_owned() })
}

fn listed(entry: &Element) -> Option<(String, Object)> {
    // S3 writes a space as a plus there.
    let key = percent_decode_str(&entry.text_of("Key")?.replace('+', " ")).decode_utf8().ok()?.into_owned();
    let modified = DateTime::from_str(entry.text_of("LastModified")?, Format::DateTimeWithOffset).ok()?;
    let object = Object {
        etag: entry.text_of("ETag")?.to_owned(),
        size: entry.text_of("Size")?.parse().ok()?,
        modified_ms: u64::try_from(modified.to_millis().ok()?).ok()?,
        storage_class: entry.text_of("StorageClass").unwrap_or_default().to_owned(),
    };
    Some((key, object))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listed_key_is_the_key_that_it_was() {
        let entry = "<Contents><Key>a%2Bb+c/%C3%A9%0A</Key><LastModified>2026-01-02T03:04:05.000Z</LastModified>\
                     <ETag>&quot;1&quot;</ETag><Size>7</Size><StorageClass>STANDARD</StorageClass></Contents>";
        let (key, object) = listed(&xml::parse(entry.as_bytes()).expect("well formed")).expect("whole");
        assert_eq!(key, "a+b c/é\n");
        assert_eq!((object.etag.as_str(), object.modified_ms), ("\"1\"", 1_767_323_045_000));
        assert_eq!(utf8_percent_encode(&key, IN_PATH).to_string(), "a%2Bb%20c/%C3%A9%0A");
    }
}
