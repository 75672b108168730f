//! Record protections (AWS, "ListResourceRecordSetProtections", since December 2026): Route 53 refuses every batch that
//! changes a protected name and type. The SDK has no call for them yet, so this module redirects the SDK's request for
//! record sets to the path for protections, and parses the answer.

use std::collections::BTreeSet;
use std::time::Duration;

use aws_sdk_route53::config::Config;
use aws_sdk_route53::config::retry::RetryConfig;
use aws_sdk_route53::error::SdkError;
use aws_sdk_route53::operation::list_resource_record_sets::ListResourceRecordSetsError as ListError;
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};

use super::{Route53Client, is_same_name, normalize_name, token_name};

const NOT_FOUND: u16 = 404;
/// A failover waits for this answer, so the limit is short: the check is only a precaution.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Route 53 answers five requests a second for the whole account.
const ATTEMPTS_MAX: u32 = 5;

impl Route53Client {
    /// The name and type of each protected set of `record` and of its token. `None` if that is unknown, because the
    /// request was denied or got no response.
    pub(super) async fn protected_records(&self, zone_id: &str, record: &str) -> Option<BTreeSet<(String, String)>> {
        let request = async {
            for _ in 0..ATTEMPTS_MAX {
                self.rate_limit().await;
                if let Some(body) = self.request_protections(zone_id, record).await {
                    return Some(parse_protections(&body, record));
                }
            }
            None
        };
        tokio::time::timeout(TIMEOUT, request).await.ok()?
    }

    async fn request_protections(&self, zone_id: &str, record: &str) -> Option<String> {
        let request = self.client.list_resource_record_sets().hosted_zone_id(zone_id).start_record_name(record);
        // The SDK would retry on an answer that it does not expect, so retries are turned off.
        let no_retries = Config::builder().retry_config(RetryConfig::disabled());
        match request.customize().config_override(no_retries).mutate_request(to_protections).send().await {
            Ok(_) => Some(String::new()),
            Err(error) => response_body(&error),
        }
    }
}

fn to_protections(request: &mut HttpRequest) {
    let uri = request.uri().replacen("/rrset?", "/rrsetprotection?", 1);
    // This cannot fail: the URI differs from a valid one by only one word.
    let _ = request.set_uri(uri);
}

/// Extracts the answer from the SDK's error. The SDK expects another format, so it treats every answer as an error.
fn response_body(error: &SdkError<ListError, HttpResponse>) -> Option<String> {
    let response = error.raw_response()?;
    let text = response.body().bytes().map(|bytes| String::from_utf8_lossy(bytes).into_owned()).unwrap_or_default();
    match response.status() {
        status if status.is_success() => Some(text),
        // A server of Route 53's API that does not know the path has no protections.
        status if status.as_u16() == NOT_FOUND && !text.contains("NoSuchHostedZone") => Some(String::new()),
        _ => None,
    }
}

fn parse_protections(body: &str, record: &str) -> BTreeSet<(String, String)> {
    let inner = |text: &str, tag: &str| {
        let (_, rest) = text.split_once(&format!("<{tag}>"))?;
        Some(rest.split_once(&format!("</{tag}>"))?.0.to_owned())
    };
    let protections = body.split("<ResourceRecordSetProtection>").skip(1);
    let all = protections
        .filter_map(|element| Some((normalize_name(&inner(element, "RecordName")?), inner(element, "RecordType")?)));
    all.filter(|(name, _)| is_same_name(name, record) || is_same_name(name, &token_name(record))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_protections_of_the_name_itself_count() {
        let element = |name: &str, kind: &str| {
            format!(
                "<ResourceRecordSetProtection><RecordName>{name}</RecordName><RecordType>{kind}</RecordType>\
                 <Comment>by legal</Comment></ResourceRecordSetProtection>"
            )
        };
        let body =
            [element("api.example.com.", "A"), element("api.example.com.", "AAAA"), element("www.example.com.", "TXT")];
        let records = parse_protections(&body.concat(), "api.example.com");
        assert_eq!(records.into_iter().map(|(_, kind)| kind).collect::<Vec<_>>(), ["A", "AAAA"]);
        assert!(parse_protections("", "api.example.com").is_empty());
    }
}
