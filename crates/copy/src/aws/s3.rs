//! The calls to S3. Contents are copied by S3 itself and never pass through this process.

mod settings;

use std::error::Error;
use std::time::Duration;

use aws_sdk_s3::Client;
use aws_sdk_s3::config::RequestChecksumCalculation;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use aws_sdk_s3::primitives::ByteStream;
use aws_sdk_s3::types::{
    self, ChecksumMode, CompletedMultipartUpload, CompletedPart, EncodingType, ServerSideEncryption, StorageClass,
};
use aws_types::service_config::ServiceConfigKey;
use mesh_core::model::ids::RegionId;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::{Aws, CallError, CallOutcome, client, unix_ms};
use crate::plan::object::{Object, Precondition};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// S3 copies up to 5 GB in one call.
const COPY_TIMEOUT: Duration = Duration::from_secs(1800);
/// Everything but unreserved characters. The SDK leaves it to the caller to encode tags and the source of a copy.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');
const LIST: &str = "s3:ListBucket";
const PUT: &str = "s3:PutObject";

#[derive(Clone)]
pub(crate) struct Bucket {
    aws: Aws,
    client: Client,
    region: RegionId,
    pub name: String,
}

/// How the target stores copied objects.
#[derive(Clone, Debug, Default)]
pub(crate) struct TargetEncryption {
    /// A KMS key of the target's region. None: as the target bucket encrypts by default.
    pub kms_key: Option<String>,
}

/// A multipart copy that is in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Upload {
    pub key: String,
    pub id: String,
}

impl Bucket {
    /// Looks up the bucket's region, which any other region knows. Also returns S3's own time.
    pub async fn find(aws: &Aws, name: &str, lookup_region: &RegionId) -> Result<(Self, Option<u64>), CallError> {
        let request = s3_client(aws, lookup_region).head_bucket().bucket(name);
        let send = || async {
            let error = match request.clone().send().await {
                Ok(output) => return Ok(output.bucket_region),
                Err(error) => error,
            };
            // Another region responds with a redirect, or with 400 for a region that needs an opt-in.
            let redirect = error.raw_response().filter(|response| matches!(response.status().as_u16(), 300..=400));
            let region = redirect.and_then(|response| response.headers().get("x-amz-bucket-region"));
            region.map(|region| Some(region.to_owned())).ok_or(error)
        };
        let outcome = aws.interactive().call_with_retries(LIST, RESPONSE_TIMEOUT, send).await;
        let region = outcome.result?.and_then(|region| RegionId::new(region).ok());
        let region = region.ok_or_else(|| CallError::incomplete(LIST, &format!("region of {name}")))?;
        Ok((Self { aws: aws.clone(), client: s3_client(aws, &region), region, name: name.to_owned() }, outcome.date_ms))
    }

    pub fn region(&self) -> &RegionId {
        &self.region
    }

    /// Up to a thousand keys after this one, in the order of their bytes; and whether there are no more. The page is
    /// never empty while keys remain.
    pub async fn list(&self, prefix: &str, after: &str) -> Result<(Vec<(String, Object)>, bool), CallError> {
        self.page(prefix, after, None).await
    }

    async fn page(
        &self,
        prefix: &str,
        after: &str,
        keys_max: Option<i32>,
    ) -> Result<(Vec<(String, Object)>, bool), CallError> {
        // XML cannot hold every character of a key.
        let listing = self.client.list_objects_v2().bucket(&self.name).encoding_type(EncodingType::Url);
        let listing = listing.prefix(prefix).set_max_keys(keys_max);
        let mut request = listing.clone().start_after(after);
        loop {
            let output = self.call(LIST, || request.clone().send()).await?;
            // The SDK stops at malformed XML without an error. The keys after it would look deleted.
            let is_complete =
                output.key_count.is_none_or(|count| usize::try_from(count) == Ok(output.contents().len()));
            let objects: Option<Vec<_>> = output.contents.into_iter().flatten().map(parse_entry).collect();
            let (Some(objects), Some(is_truncated), true) = (objects, output.is_truncated, is_complete) else {
                return Err(CallError::incomplete(LIST, "listing"));
            };
            if !is_truncated || !objects.is_empty() {
                return Ok((objects, !is_truncated));
            }
            // A page of a bucket with versions may have nothing but deleted keys.
            let token =
                output.next_continuation_token.ok_or_else(|| CallError::incomplete(LIST, "NextContinuationToken"))?;
            request = listing.clone().continuation_token(token);
        }
    }

    /// One object as a listing shows it now. None: there is no such object.
    pub async fn list_one(&self, key: &str) -> Result<Option<Object>, CallError> {
        // A key is the first of those that begin with it.
        let (first, _) = self.page(key, "", Some(1)).await?;
        Ok(first.into_iter().find(|(listed_key, _)| listed_key == key).map(|(_, object)| object))
    }

    /// With its checksums, if it has any. None: there is no such object.
    pub async fn head(&self, key: &str) -> Result<Option<HeadObjectOutput>, CallError> {
        let request = self.client.head_object().bucket(&self.name).key(key).checksum_mode(ChecksumMode::Enabled);
        self.call_optional("s3:GetObject", "NotFound", || request.clone().send()).await
    }

    /// The new object's ETag. Also reports whether an attempt that got no response may have been the one that wrote.
    pub async fn copy(
        &self,
        from: &Self,
        (key, object): (&str, &Object),
        precondition: &Precondition,
        encryption: &TargetEncryption,
    ) -> (Result<String, CallError>, bool) {
        let (if_match, if_none_match) = conditions(precondition);
        let request = self
            .client
            .copy_object()
            .bucket(&self.name)
            .key(key)
            .copy_source(from.copy_source(key))
            .copy_source_if_match(&object.etag)
            .set_if_match(if_match)
            .set_if_none_match(if_none_match)
            .set_storage_class(storage_class(object))
            .set_server_side_encryption(encryption.algorithm())
            .set_ssekms_key_id(encryption.kms_key.clone());
        let CallOutcome { result, may_have_applied, .. } =
            self.aws.call_with_retries(PUT, COPY_TIMEOUT, || request.clone().send()).await;
        (result.and_then(|output| etag(output.copy_object_result.and_then(|result| result.e_tag))), may_have_applied)
    }

    /// Begins a multipart copy. S3 takes neither metadata nor tags from the source then.
    pub async fn create_upload(
        &self,
        from: &Self,
        (key, object): (&str, &Object),
        encryption: &TargetEncryption,
    ) -> Result<Upload, CallError> {
        let not_found = || CallError::Refused {
            action: "s3:GetObject",
            code: "NoSuchKey".to_owned(),
            message: "The specified key does not exist.".to_owned(),
            status: 404,
        };
        let head = from.head(key).await?.ok_or_else(not_found)?;
        let request = self
            .client
            .create_multipart_upload()
            .bucket(&self.name)
            .key(key)
            .set_content_type(head.content_type)
            .set_cache_control(head.cache_control)
            .set_content_disposition(head.content_disposition)
            .set_content_encoding(head.content_encoding)
            .set_content_language(head.content_language)
            .set_website_redirect_location(head.website_redirect_location)
            .set_metadata(head.metadata)
            .set_tagging(from.tags(key).await?)
            .set_storage_class(storage_class(object))
            .set_server_side_encryption(encryption.algorithm())
            .set_ssekms_key_id(encryption.kms_key.clone());
        let send = || {
            // The SDK's setter takes only a date, but S3 stores any text, such as `0`.
            let expires = head.expires_string.clone();
            let request = request.clone().customize().map_request(move |mut request| {
                let inserted = expires.clone().map(|expires| request.headers_mut().try_insert("expires", expires));
                inserted.transpose().map(|_| request)
            });
            request.send()
        };
        let id = self.call(PUT, send).await?.upload_id.ok_or_else(|| CallError::incomplete(PUT, "UploadId"))?;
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
        let request = self
            .client
            .upload_part_copy()
            .bucket(&self.name)
            .key(&upload.key)
            .upload_id(&upload.id)
            .part_number(i32::try_from(number).unwrap_or(i32::MAX))
            .copy_source(from.copy_source(&upload.key))
            .copy_source_if_match(&object.etag)
            .copy_source_range(format!("bytes={first}-{last}"));
        let output = self.aws.call_with_retries(PUT, COPY_TIMEOUT, || request.clone().send()).await.result?;
        etag(output.copy_part_result.and_then(|result| result.e_tag))
    }

    /// As [`Self::copy`].
    pub async fn complete(
        &self,
        upload: &Upload,
        parts: &[String],
        precondition: &Precondition,
    ) -> (Result<String, CallError>, bool) {
        let parts = parts
            .iter()
            .zip(1..)
            .map(|(etag, number)| CompletedPart::builder().part_number(number).e_tag(etag).build());
        let (if_match, if_none_match) = conditions(precondition);
        let request = self
            .client
            .complete_multipart_upload()
            .bucket(&self.name)
            .key(&upload.key)
            .upload_id(&upload.id)
            .multipart_upload(CompletedMultipartUpload::builder().set_parts(Some(parts.collect())).build())
            .set_if_match(if_match)
            .set_if_none_match(if_none_match);
        let CallOutcome { result, may_have_applied, .. } =
            self.aws.call_with_retries(PUT, COPY_TIMEOUT, || request.clone().send()).await;
        (result.and_then(|output| etag(output.e_tag)), may_have_applied)
    }

    pub async fn abort(&self, upload: &Upload) -> Result<(), CallError> {
        let request = self.client.abort_multipart_upload().bucket(&self.name).key(&upload.key).upload_id(&upload.id);
        self.call_optional("s3:AbortMultipartUpload", "NoSuchUpload", || request.clone().send()).await.map(drop)
    }

    /// Deletes the object if it has this ETag.
    pub async fn delete(&self, key: &str, etag: &str) -> Result<(), CallError> {
        let request = self.client.delete_object().bucket(&self.name).key(key).if_match(etag);
        self.call_optional("s3:DeleteObject", "NoSuchKey", || request.clone().send()).await.map(drop)
    }

    /// Writes a test object. Returns its version, if the bucket has versions.
    pub async fn put(&self, key: &str, content: &'static str) -> Result<Option<String>, CallError> {
        let body = || ByteStream::from_static(content.as_bytes());
        let output =
            self.call(PUT, || self.client.put_object().bucket(&self.name).key(key).body(body()).send()).await?;
        Ok(output.version_id)
    }

    /// Deletes a test object. With its version, nothing is left of it.
    pub async fn remove(&self, key: &str, version: Option<&str>) -> Result<(), CallError> {
        let action = if version.is_some() { "s3:DeleteObjectVersion" } else { "s3:DeleteObject" };
        let request =
            self.client.delete_object().bucket(&self.name).key(key).set_version_id(version.map(str::to_owned));
        self.call(action, || request.clone().send()).await.map(drop)
    }

    /// As a header has them: `a=1&b=2`.
    async fn tags(&self, key: &str) -> Result<Option<String>, CallError> {
        let request = self.client.get_object_tagging().bucket(&self.name).key(key);
        let output = self.call("s3:GetObjectTagging", || request.clone().send()).await?;
        let pair = |tag: &types::Tag| {
            format!("{}={}", utf8_percent_encode(&tag.key, IN_QUERY), utf8_percent_encode(&tag.value, IN_QUERY))
        };
        Ok(Some(output.tag_set.iter().map(pair).collect::<Vec<_>>().join("&")).filter(|tags| !tags.is_empty()))
    }

    fn copy_source(&self, key: &str) -> String {
        format!("{}/{}", self.name, utf8_percent_encode(key, IN_PATH))
    }

    /// None: S3 responded with the error code `missing`.
    async fn call_optional<T, E, F>(
        &self,
        action: &'static str,
        missing: &str,
        send: impl Fn() -> F,
    ) -> Result<Option<T>, CallError>
    where
        F: Future<Output = Result<T, SdkError<E>>>,
        E: ProvideErrorMetadata + Error + 'static,
    {
        match self.call(action, send).await {
            Err(error) if error.has_code(missing) => Ok(None),
            output => output.map(Some),
        }
    }

    async fn call<T, E, F>(&self, action: &'static str, send: impl Fn() -> F) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, SdkError<E>>>,
        E: ProvideErrorMetadata + Error + 'static,
    {
        self.aws.call_with_retries(action, RESPONSE_TIMEOUT, send).await.result
    }
}

impl TargetEncryption {
    fn algorithm(&self) -> Option<ServerSideEncryption> {
        self.kms_key.as_ref().map(|_| ServerSideEncryption::AwsKms)
    }
}

/// A custom endpoint rarely has a host name for each bucket. And only without a checksum does a bucket with a default
/// retention refuse a test object, which nobody could delete.
fn s3_client(aws: &Aws, region: &RegionId) -> Client {
    let key = ServiceConfigKey::builder().service_id("S3").env("AWS_ENDPOINT_URL").profile("endpoint_url").build();
    let for_s3 = aws.config().service_config().zip(key.ok()).and_then(|(config, key)| config.load_config(key));
    let is_custom = for_s3.is_some() || aws.config().endpoint_url().is_some();
    let checksums = RequestChecksumCalculation::WhenRequired;
    client!(aws_sdk_s3, aws, region, force_path_style(is_custom), request_checksum_calculation(checksums))
}

/// `If-Match` and `If-None-Match`.
fn conditions(precondition: &Precondition) -> (Option<String>, Option<String>) {
    match precondition {
        Precondition::Absent => (None, Some("*".to_owned())),
        Precondition::Object(etag) => (Some(etag.clone()), None),
    }
}

fn storage_class(object: &Object) -> Option<StorageClass> {
    Some(object.storage_class.as_str()).filter(|class| !["", "STANDARD"].contains(class)).map(StorageClass::from)
}

fn etag(value: Option<String>) -> Result<String, CallError> {
    value.ok_or_else(|| CallError::incomplete(PUT, "ETag"))
}

fn parse_entry(entry: types::Object) -> Option<(String, Object)> {
    // S3 writes a space as a plus there.
    let key = percent_decode_str(&entry.key?.replace('+', " ")).decode_utf8().ok()?.into_owned();
    let object = Object {
        etag: entry.e_tag?,
        size: u64::try_from(entry.size?).ok()?,
        modified_ms: unix_ms(&entry.last_modified?)?,
        storage_class: entry.storage_class.map(|class| class.as_str().to_owned()).unwrap_or_default(),
    };
    Some((key, object))
}

#[cfg(test)]
mod tests {
    use aws_smithy_runtime_api::client::orchestrator::HttpResponse;

    use super::*;
    use crate::aws::fake::{Fake, region, response};

    const ENTRY: &str = "<Contents><Key>a%2Bb+c/%C3%A9%0A</Key><LastModified>2026-01-02T03:04:05.000Z</LastModified>\
                         <ETag>&quot;1&quot;</ETag><Size>7</Size><StorageClass>STANDARD</StorageClass></Contents>";

    pub(super) fn bucket(fake: &Fake) -> Bucket {
        let aws = fake.aws();
        Bucket { client: s3_client(&aws, &region()), aws, region: region(), name: "data".to_owned() }
    }

    fn listing(key_count: usize, rest: &str) -> HttpResponse {
        let head = format!("<ListBucketResult><KeyCount>{key_count}</KeyCount><IsTruncated>false</IsTruncated>");
        response(200, &[], &format!("{head}{rest}"))
    }

    #[tokio::test]
    async fn a_listed_key_is_decoded() {
        let bucket = bucket(&Fake::new([listing(1, &format!("{ENTRY}</ListBucketResult>"))]));
        let (page, _) = bucket.list("", "").await.expect("a listing");
        let (key, object) = &page[0];
        assert_eq!(key, "a+b c/é\n");
        assert_eq!((object.etag.as_str(), object.modified_ms), ("\"1\"", 1_767_323_045_000));
        assert_eq!(bucket.copy_source(key), "data/a%2Bb%20c/%C3%A9%0A");
    }

    #[tokio::test]
    async fn a_listing_that_lacks_keys_is_refused() {
        for truncated in [listing(2, &format!("{ENTRY}</ListBucketResult>")), response(200, &[], "<ListBucketResult/>")]
        {
            let listed = bucket(&Fake::new([truncated])).list("", "").await;
            assert!(matches!(listed, Err(CallError::Unreadable { .. })), "{listed:?}");
        }
    }

    #[tokio::test]
    async fn an_error_with_status_200_may_have_been_applied() {
        let late = format!("<?xml version=\"1.0\"?>\n{}<Error><Code>SlowDown</Code></Error>", " ".repeat(500));
        let bucket = bucket(&Fake::new([response(200, &[], &late), response(412, &[], "")]));
        let object = Object { etag: "1".to_owned(), size: 1, modified_ms: 0, storage_class: String::new() };
        let (copied, may_have_applied) =
            bucket.copy(&bucket, ("key", &object), &Precondition::Absent, &TargetEncryption::default()).await;
        assert!(copied.expect_err("refused").has_code("PreconditionFailed") && may_have_applied);
    }

    #[tokio::test]
    async fn a_header_in_latin_1_does_not_hide_the_other_metadata() {
        let mut sent = response(200, &[("x-amz-meta-owner", "ann")], "").try_into_http1x().expect("a response");
        sent.headers_mut().insert("x-amz-meta-city", b"M\xfcnchen".as_slice().try_into().expect("a header value"));
        let fake = Fake::new([HttpResponse::try_from(sent).expect("a response")]);
        let head = bucket(&fake).head("key").await.expect("readable").expect("it exists");
        assert_eq!(head.metadata, Some([("owner".to_owned(), "ann".to_owned())].into()));
    }

    #[tokio::test]
    async fn a_bucket_is_called_in_its_own_region_at_the_configured_endpoint() {
        let headers = [("x-amz-bucket-region", "us-west-2"), ("date", "Tue, 29 Apr 2014 18:30:38 GMT")];
        for (endpoint, is_fips, name, url) in [
            (None, false, "data", "https://data.s3.us-west-2.amazonaws.com/key"),
            (None, false, "da.ta", "https://s3.us-west-2.amazonaws.com/da.ta/key"),
            (None, true, "data", "https://data.s3-fips.us-west-2.amazonaws.com/key"),
            (Some("http://localhost"), false, "data", "http://localhost/data/key"),
        ] {
            let fake = Fake::new([response(301, &headers, ""), response(404, &[], "")]);
            let aws = fake.aws_with(|mut config| {
                config.set_endpoint_url(endpoint.map(str::to_owned));
                config.use_fips(is_fips)
            });
            let (bucket, date_ms) = Bucket::find(&aws, name, &region()).await.expect("it exists");
            assert_eq!(date_ms, Some(1_398_796_238_000));
            assert!(bucket.head("key").await.expect("a response").is_none());
            assert_eq!(fake.take_requests()[1].uri(), url);
        }
    }
}
