//! Converts the replies of the SDKs. Nearly every field of an SDK's types is optional, and a missing one must not be
//! read as zero or as an empty text.

use std::error::Error;

use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use aws_types::request_id::RequestId;
use mesh_core::plan::job::CallResult;

use super::error::{ErrorCodes, ReadError, call_failure};

pub fn required<T>(value: Option<T>, operation: &str, field: &str) -> Result<T, ReadError> {
    value.ok_or_else(|| ReadError::Unreadable(format!("{operation}: the reply has no valid {field}")))
}

/// A required number that cannot be negative.
pub fn count(value: impl Into<Option<i32>>, operation: &str, field: &str) -> Result<u32, ReadError> {
    required(value.into().and_then(|value| u32::try_from(value).ok()), operation, field)
}

/// The SDKs take signed numbers. A larger one is above every limit of AWS, and so is the largest.
pub fn signed(number: impl TryInto<i32>) -> i32 {
    number.try_into().unwrap_or(i32::MAX)
}

/// The result of a mutating call that returns no change id. Its reference is the request id, as in CloudTrail.
pub fn call_result<E>(
    codes: &ErrorCodes,
    operation: &str,
    result: Result<impl RequestId, SdkError<E, HttpResponse>>,
) -> CallResult
where
    E: ProvideErrorMetadata + Error + 'static,
{
    match result {
        Ok(output) => CallResult::Accepted { reference: output.request_id().unwrap_or("accepted").to_owned() },
        Err(error) => call_failure(codes, operation, &error),
    }
}
