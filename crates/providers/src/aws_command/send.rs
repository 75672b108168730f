//! One call, repeated where that can do no harm.

use std::time::Duration;

use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use mesh_core::execute::CallResult;
use serde_json::Value;

use super::Failed;
use crate::aws::error::{call_failure, is_unreachable, is_without_credentials};
use crate::aws::plain::{Answer, Failure, Plain};

const ATTEMPTS_MAX: u32 = 4;
const PAUSE: Duration = Duration::from_millis(500);
/// Operations whose names begin with these words change nothing.
const READS: [&str; 7] = ["Describe", "Get", "List", "Head", "Query", "Scan", "BatchGet"];

pub(super) async fn send(plain: &Plain, operation: &str, input: &Value) -> Result<Answer, Failed> {
    let answer = attempts(plain, operation, input).await;
    answer.map_err(|error| {
        let failed = described(operation, &error);
        let is_unknown = matches!(call_failure(plain.codes, operation, &error), CallResult::Unknown { .. });
        let was_redirected = matches!(failed, Failed::Bucket { .. });
        if is_unknown && !is_read(operation) && !was_redirected { failed.may_have_run() } else { failed }
    })
}

fn is_read(operation: &str) -> bool {
    READS.iter().any(|read| operation.starts_with(read))
}

/// A change is sent again only if it certainly was not applied.
pub(super) async fn attempts(plain: &Plain, operation: &str, input: &Value) -> Result<Answer, Failure> {
    let mut attempt = 1;
    loop {
        let error = match plain.send(operation, input).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        let nothing_happened = matches!(call_failure(plain.codes, operation, &error), CallResult::NotApplied { .. });
        let reads = is_read(operation) && is_unreachable(plain.codes, &error);
        // The SDK has already retried to load the credentials.
        if attempt >= ATTEMPTS_MAX || is_without_credentials(&error) || !(nothing_happened || reads) {
            return Err(error);
        }
        tokio::time::sleep(PAUSE * 2_u32.pow(attempt - 1)).await;
        attempt += 1;
    }
}

/// The error's code; without one, as after `HEAD`, the status.
pub(super) fn code(error: &Failure) -> Option<String> {
    let refused = error.as_service_error()?;
    let status = || error.raw_response().map(|response| response.status().as_u16().to_string());
    refused.code().map(str::to_owned).or_else(status)
}

fn described(operation: &str, error: &Failure) -> Failed {
    if is_without_credentials(error) {
        return Failed::Configuration(crate::trouble::chain(error));
    }
    let Some(code) = code(error) else { return Failed::Other(crate::trouble::chain(error)) };
    let message = error.as_service_error().and_then(ProvideErrorMetadata::message).unwrap_or("Unknown");
    let reason = format!("An error occurred ({code}) when calling the {operation} operation: {message}");
    match error.raw_response().and_then(|response| response.headers().get("x-amz-bucket-region")) {
        Some(region) => Failed::Bucket { region: region.to_owned(), reason },
        None => Failed::Service(reason),
    }
}

#[cfg(test)]
mod tests {
    use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
    use aws_smithy_types::error::ErrorMetadata;

    use super::*;

    #[test]
    fn a_bucket_of_another_region_is_known_by_the_answer() {
        let mut response = HttpResponse::new(301_u16.try_into().expect("a status"), String::new().into());
        response.headers_mut().insert("x-amz-bucket-region", "us-east-1");
        let refused = ErrorMetadata::builder().code("PermanentRedirect").message("use another endpoint").build();
        let Failed::Bucket { region, reason } = described("ListObjectsV2", &Failure::service_error(refused, response))
        else {
            panic!("the answer names its region")
        };
        assert_eq!(region, "us-east-1");
        assert!(reason.contains("(PermanentRedirect) when calling the ListObjectsV2 operation"), "{reason}");
    }
}
