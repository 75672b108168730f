//! Classifies SDK errors: whether the call may be retried, and whether it took effect.
//!
//! The codes here are those that AWS's services share. Each service's module declares its own as [`ErrorCodes`], and
//! they count for that service alone: another service may use the same code after it has executed a call.

use std::error::Error;
use std::io::ErrorKind;

use aws_credential_types::provider::error::CredentialsError;
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, ResourceObservation};
use mesh_provider_api::permit::PermitExpired;

use super::http::NoCaCertificates;
use crate::probe_error::chain;

/// Error codes for throttling.
const THROTTLED: &[&str] = &[
    "Throttling",
    "ThrottlingException",
    "ThrottledException",
    "Throttled",
    "TooManyRequestsException",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestThrottledException",
    "SlowDown",
];

/// The meaning of one service's error codes.
#[derive(Debug)]
pub struct ErrorCodes {
    pub not_found: &'static [&'static str],
    pub denied: &'static [&'static str],
    /// The call was not executed, for a temporary reason.
    pub transient: &'static [&'static str],
    /// Returns true for a refusal, by code and message, of a call that was made from a state which has changed since.
    pub is_stale: fn(&str, &str) -> bool,
}

impl ErrorCodes {
    pub const NONE: Self = Self { not_found: &[], denied: &[], transient: &[], is_stale: |_, _| false };

    fn with_common(&self) -> [&Self; 2] {
        [self, &COMMON]
    }

    fn is_transient(&self, code: &str) -> bool {
        THROTTLED.contains(&code) || self.with_common().iter().any(|codes| codes.transient.contains(&code))
    }
}

const COMMON: ErrorCodes = ErrorCodes {
    not_found: &["NotFound", "NotFoundException", "ResourceNotFoundException"],
    denied: &[
        "AccessDenied",
        "AccessDeniedException",
        "UnauthorizedOperation",
        "InvalidClientTokenId",
        "UnrecognizedClientException",
        "SignatureDoesNotMatch",
        "OptInRequired",
    ],
    // The credentials are renewed, or the clock is set, before the next attempt.
    transient: &["ExpiredToken", "ExpiredTokenException", "RequestExpired", "RequestTimeTooSkewed"],
    ..ErrorCodes::NONE
};

/// Signature errors, as caused by a stepped clock. The same request succeeds when it is signed again by another agent
/// or a moment later.
const SIGNATURE_ERRORS: &[&str] = &["SignatureDoesNotMatch", "InvalidSignatureException"];

fn is_clock_skew(code: &str, message: Option<&str>) -> bool {
    let message = message.unwrap_or_default();
    SIGNATURE_ERRORS.contains(&code)
        && ["Signature expired", "Signature not yet current"].iter().any(|it| message.contains(it))
}

/// Classifies the failure of a mutating call. The default is an unknown outcome, never "not applied".
pub fn call_failure<E>(codes: &ErrorCodes, operation: &str, error: &SdkError<E, HttpResponse>) -> CallResult
where
    E: ProvideErrorMetadata + Error + 'static,
{
    let reason = describe(operation, error);
    match error {
        SdkError::ConstructionFailure(_) => CallResult::Rejected { reason },
        SdkError::DispatchFailure(failure) => {
            match failure.as_connector_error().is_some_and(|error| never_sent(error)) {
                true => CallResult::NotApplied { reason },
                false => CallResult::Unknown { reason },
            }
        }
        SdkError::ServiceError(failure) => {
            let status = failure.raw().status().as_u16();
            service_failure(codes, failure.err().code(), failure.err().message(), status, reason)
        }
        SdkError::TimeoutError(_) | SdkError::ResponseError(_) | _ => CallResult::Unknown { reason },
    }
}

/// Classifies an error that the service returned for a mutating call.
pub fn service_failure(
    codes: &ErrorCodes,
    code: Option<&str>,
    message: Option<&str>,
    status: u16,
    reason: String,
) -> CallResult {
    let Some(code) = code else {
        return CallResult::Unknown { reason };
    };
    if codes.is_transient(code) || is_clock_skew(code, message) {
        return CallResult::NotApplied { reason };
    }
    if status >= 500 {
        return CallResult::Unknown { reason };
    }
    if (codes.is_stale)(code, message.unwrap_or_default()) {
        return CallResult::NotApplied { reason };
    }
    match (400..500).contains(&status) {
        true => CallResult::Rejected { reason },
        false => CallResult::Unknown { reason },
    }
}

/// Whether the service or the network failed, rather than this one request.
pub fn is_unreachable<E>(codes: &ErrorCodes, error: &SdkError<E, HttpResponse>) -> bool
where
    E: ProvideErrorMetadata + Error + 'static,
{
    #[expect(clippy::wildcard_enum_match_arm, reason = "`SdkError` is open-ended")]
    match error {
        // Missing credentials or CA certificates also end up here, and are no evidence about the service.
        SdkError::DispatchFailure(failure) => failure.as_connector_error().is_some_and(|error| {
            !has_cause::<CredentialsError>(error)
                && !has_cause::<PermitExpired>(error)
                && !has_cause::<NoCaCertificates>(error)
        }),
        SdkError::TimeoutError(_) | SdkError::ResponseError(_) => true,
        SdkError::ServiceError(failure) => {
            let is_transient = failure.err().code().is_some_and(|code| codes.is_transient(code));
            failure.raw().status().as_u16() >= 500 && !is_transient
        }
        _ => false,
    }
}

fn has_cause<T: Error + 'static>(error: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if error.is::<T>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Whether the failure happened before any byte was sent. Only errors that can occur solely before or while connecting
/// count.
fn never_sent(error: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        // A request is signed, and so needs its credentials, before it is sent.
        if error.is::<PermitExpired>() || error.is::<CredentialsError>() || error.is::<NoCaCertificates>() {
            return true;
        }
        if let Some(io) = error.downcast_ref::<std::io::Error>()
            && matches!(
                io.kind(),
                ErrorKind::ConnectionRefused
                    | ErrorKind::AddrNotAvailable
                    | ErrorKind::HostUnreachable
                    | ErrorKind::NetworkUnreachable
            )
        {
            return true;
        }
        // The types of these two are private to the SDK's HTTP client; only their messages can be matched.
        let text = error.to_string();
        if text.starts_with("HTTP connect timeout") || text.starts_with("dns error") {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Why a read failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    NotFound(String),
    Denied { operation: String, reason: String },
    Unreadable(String),
}

pub fn is_throttled<E: ProvideErrorMetadata>(error: &SdkError<E, HttpResponse>) -> bool {
    error.as_service_error().and_then(ProvideErrorMetadata::code).is_some_and(|code| THROTTLED.contains(&code))
}

impl ReadError {
    pub fn from_sdk<E>(codes: &ErrorCodes, operation: &str, error: &SdkError<E, HttpResponse>) -> Self
    where
        E: ProvideErrorMetadata + Error + 'static,
    {
        let reason = describe(operation, error);
        let message = error.as_service_error().and_then(ProvideErrorMetadata::message);
        let all_codes = codes.with_common();
        match error.as_service_error().and_then(ProvideErrorMetadata::code) {
            Some(code) if is_clock_skew(code, message) => Self::Unreadable(reason),
            Some(code) if all_codes.iter().any(|codes| codes.not_found.contains(&code)) => Self::NotFound(reason),
            Some(code) if all_codes.iter().any(|codes| codes.denied.contains(&code)) => {
                Self::Denied { operation: operation.to_owned(), reason }
            }
            Some(_) | None => Self::Unreadable(reason),
        }
    }

    pub fn denied(operation: &str, reason: &str) -> Self {
        Self::Denied { operation: operation.to_owned(), reason: format!("{operation}: {reason}") }
    }

    pub fn reason(self) -> String {
        match self {
            Self::NotFound(reason) | Self::Denied { reason, .. } | Self::Unreadable(reason) => reason,
        }
    }
}

impl From<ReadError> for ResourceObservation {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotFound(reason) => {
                Self::Blocked { reason: Problem::new(reason, "correct the manifest, or create the missing resource") }
            }
            ReadError::Denied { reason, .. } => Self::Denied {
                reason: Problem::new(reason, "allow this operation in the agent's IAM role, then retry"),
            },
            ReadError::Unreadable(reason) => Self::Unreadable { reason },
        }
    }
}

fn describe<E>(operation: &str, error: &SdkError<E, HttpResponse>) -> String
where
    E: ProvideErrorMetadata + Error + 'static,
{
    #[expect(clippy::wildcard_enum_match_arm, reason = "`SdkError` is open-ended")]
    match error {
        SdkError::ServiceError(failure) => {
            let status = failure.raw().status().as_u16();
            let code = failure.err().code().map_or_else(|| format!("status {status}"), str::to_owned);
            match failure.err().message() {
                Some(message) => format!("{operation}: {code}: {message}"),
                None => format!("{operation}: {code}"),
            }
        }
        other => format!("{operation}: {}", chain(other)),
    }
}

#[cfg(test)]
mod tests {
    use aws_smithy_runtime_api::client::result::ConnectorError;

    use super::*;

    fn kind(result: &CallResult) -> &'static str {
        match result {
            CallResult::Accepted { .. } => "accepted",
            CallResult::NotApplied { .. } => "not-applied",
            CallResult::Rejected { .. } => "rejected",
            CallResult::Unknown { .. } => "unknown",
        }
    }

    #[test]
    fn a_service_error_is_unknown_unless_it_proves_that_nothing_was_done() {
        for (code, message, status, expected) in [
            (Some("Throttling"), "Rate exceeded", 400, "not-applied"),
            (Some("RequestLimitExceeded"), "", 503, "not-applied"),
            (Some("DBInstanceNotFound"), "", 404, "rejected"),
            (Some("AccessDenied"), "", 403, "rejected"),
            (Some("SignatureDoesNotMatch"), "The request signature we calculated does not match", 403, "rejected"),
            (
                Some("SignatureDoesNotMatch"),
                "Signature expired: 20260101T000000Z is now earlier than",
                403,
                "not-applied",
            ),
            (Some("InvalidSignatureException"), "Signature not yet current: 20260101T000000Z", 400, "not-applied"),
            (Some("InvalidParameterValue"), "", 400, "rejected"),
            (Some("ResourceLimitExceededException"), "", 400, "rejected"),
            (Some("InvalidRequestException"), "", 400, "rejected"),
            (Some("InternalFailure"), "", 500, "unknown"),
            (Some("ServiceUnavailable"), "", 503, "unknown"),
            (None, "", 502, "unknown"),
            (None, "", 400, "unknown"),
        ] {
            let result = service_failure(&ErrorCodes::NONE, code, Some(message), status, String::new());
            assert_eq!(kind(&result), expected, "{code:?} {message} {status}");
        }
    }

    #[test]
    fn clock_skew_is_not_a_missing_permission() {
        type Failure = SdkError<aws_smithy_types::error::ErrorMetadata, HttpResponse>;
        let read = |message: &str| {
            let response = HttpResponse::new(403_u16.try_into().expect("a status"), String::new().into());
            let error =
                aws_smithy_types::error::ErrorMetadata::builder().code("SignatureDoesNotMatch").message(message);
            ReadError::from_sdk(
                &ErrorCodes::NONE,
                "DescribeDBInstances",
                &Failure::service_error(error.build(), response),
            )
        };
        assert!(matches!(read("Signature expired: 1 is now earlier than 2"), ReadError::Unreadable(_)));
        assert!(matches!(read("Check your AWS Secret Access Key"), ReadError::Denied { .. }));
    }

    #[test]
    fn a_region_does_not_count_as_dead_because_our_credentials_or_our_permission_ended() {
        type Failure = SdkError<aws_smithy_types::error::ErrorMetadata, HttpResponse>;
        let dispatch = |error| Failure::dispatch_failure(ConnectorError::other(error, None));
        assert!(is_unreachable(&ErrorCodes::NONE, &dispatch(std::io::Error::from(ErrorKind::ConnectionReset).into())));
        assert!(!is_unreachable(
            &ErrorCodes::NONE,
            &dispatch(CredentialsError::not_loaded("the chain is empty").into())
        ));
        assert!(!is_unreachable(&ErrorCodes::NONE, &dispatch(PermitExpired.into())));
        assert!(!is_unreachable(&ErrorCodes::NONE, &dispatch(NoCaCertificates.into())));
        let throttled = |status: u16, code: &str| {
            let response = HttpResponse::new(status.try_into().expect("a status"), String::new().into());
            Failure::service_error(aws_smithy_types::error::ErrorMetadata::builder().code(code).build(), response)
        };
        assert!(is_unreachable(&ErrorCodes::NONE, &throttled(500, "InternalFailure")));
        assert!(!is_unreachable(&ErrorCodes::NONE, &throttled(503, "RequestLimitExceeded")));
        assert!(!is_unreachable(&ErrorCodes::NONE, &throttled(403, "AccessDenied")));
    }

    #[test]
    fn only_a_failure_to_sign_or_to_connect_was_never_sent() {
        for (io, expected) in [
            (ErrorKind::ConnectionRefused, true),
            (ErrorKind::NetworkUnreachable, true),
            (ErrorKind::ConnectionReset, false),
            (ErrorKind::BrokenPipe, false),
            (ErrorKind::TimedOut, false),
            (ErrorKind::UnexpectedEof, false),
        ] {
            let error = ConnectorError::io(std::io::Error::from(io).into());
            assert_eq!(never_sent(&error), expected, "{io}");
        }
        let unsigned = ConnectorError::other(CredentialsError::not_loaded("the chain is empty").into(), None);
        assert!(never_sent(&unsigned));
    }
}
