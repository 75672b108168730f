//! The error of a failed call: may it be repeated, did it happen, and which permission is missing?

use std::error::Error;
use std::iter::successors;

use aws_credential_types::provider::error::CredentialsError;
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;

/// Throttling of the account or the table, or a fault of the service. Any other refusal is permanent.
const RETRYABLE: &[&str] = &[
    "InternalError",
    "InternalServerError",
    "InternalServiceError",
    "ProvisionedThroughputExceededException",
    "ReplicatedWriteConflictException",
    "RequestLimitExceeded",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
    "TooManyRequestsException",
    "TransactionConflictException",
    // S3: another write of the same key is in progress.
    "ConditionalRequestConflict",
    "OperationAborted",
];

/// The credentials have expired; there may be new ones.
const EXPIRED: &[&str] = &["ExpiredToken", "ExpiredTokenException", "RequestExpired"];

const DENIED: &[&str] = &["AccessDenied", "AccessDeniedException"];

/// AWS does not know the credentials, or the signature is not theirs.
const INVALID_CREDENTIALS: &[&str] = &[
    "InvalidAccessKeyId",
    "InvalidClientTokenId",
    "SignatureDoesNotMatch",
    "InvalidSignatureException",
    "UnrecognizedClientException",
    // The only error that S3 returns for a HEAD with an expired token.
    BAD_REQUEST,
];
const BAD_REQUEST: &str = "BadRequest";

#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    #[error("{action}: {code}: {message}")]
    Refused { action: &'static str, code: String, message: String, status: u16 },
    #[error("{action} got no answer: {reason}")]
    Unanswered { action: &'static str, reason: String },
    #[error("{action}: {reason}")]
    Unreadable { action: &'static str, reason: String },
    #[error("no AWS credentials: {0}")]
    Credentials(String),
    #[error("this host has no CA certificates: install ca-certificates or set SSL_CERT_FILE")]
    NoCaCertificates,
}

impl CallError {
    pub(super) fn from_sdk<E: ProvideErrorMetadata + Error + 'static>(
        action: &'static str,
        error: &SdkError<E, HttpResponse>,
        is_sent: bool,
    ) -> Self {
        if let SdkError::ServiceError(failed) = error {
            return Self::from_response(action, failed.raw().status().as_u16(), failed.err());
        }
        let cause = error.source().unwrap_or(error);
        if is_sent {
            return Self::Unanswered { action, reason: describe(cause) };
        }
        match chain(cause).find(|cause| cause.is::<CredentialsError>()) {
            Some(cause) => Self::Credentials(describe(cause)),
            None => Self::Unreadable { action, reason: format!("the request cannot be made: {}", describe(cause)) },
        }
    }

    /// S3 begins to respond before a copy has ended, so an error may come with status 200.
    fn from_response(action: &'static str, status: u16, error: &dyn ProvideErrorMetadata) -> Self {
        let code = match (error.code().filter(|code| !code.is_empty()), status) {
            (Some(code), _) => code,
            // The parser's message is left out: it can quote a secret or an item.
            (None, 200..300) => return Self::Unreadable { action, reason: "the response cannot be read".to_owned() },
            // Responses to HEAD have no body.
            (None, 400) => BAD_REQUEST,
            (None, 403) => "AccessDenied",
            (None, 404) => "NotFound",
            (None, 412) => "PreconditionFailed",
            (None, 500..) => "InternalError",
            (None, _) => "Refused",
        };
        let message = error.message().map_or_else(|| format!("HTTP status {status}"), str::to_owned);
        Self::Refused { action, code: code.to_owned(), message, status }
    }

    /// The SDK accepts a response without its members, which must not pass for an empty result.
    pub(crate) fn incomplete(action: &'static str, member: &str) -> Self {
        Self::Unreadable { action, reason: format!("the response has no valid {member}") }
    }

    pub fn code(&self) -> &str {
        match self {
            Self::Refused { code, .. } => code,
            Self::Unanswered { .. } | Self::Unreadable { .. } | Self::Credentials(_) | Self::NoCaCertificates => "",
        }
    }

    pub(crate) fn has_code(&self, code: &str) -> bool {
        self.code() == code
    }

    pub(super) fn is_retryable(&self) -> bool {
        match self {
            Self::Refused { code, status, .. } => {
                *status >= 500 || RETRYABLE.contains(&code.as_str()) || EXPIRED.contains(&code.as_str())
            }
            Self::Unanswered { .. } => true,
            Self::Unreadable { .. } | Self::Credentials(_) | Self::NoCaCertificates => false,
        }
    }

    pub(super) fn may_have_applied(&self) -> bool {
        match self {
            Self::Refused { status, .. } => *status >= 500 || *status == 200,
            Self::Unanswered { .. } => true,
            Self::Unreadable { .. } | Self::Credentials(_) | Self::NoCaCertificates => false,
        }
    }

    /// AWS rejects the credentials, whatever their permissions are.
    pub fn is_credentials_error(&self) -> bool {
        INVALID_CREDENTIALS.contains(&self.code()) || EXPIRED.contains(&self.code())
    }

    /// The permission without which the call was refused, as IAM names it.
    pub fn missing_permission(&self) -> Option<String> {
        let Self::Refused { action, code, message, .. } = self else { return None };
        if !DENIED.contains(&code.as_str()) {
            return None;
        }
        let named = message.split_once("to perform: ").and_then(|(_, rest)| rest.split_whitespace().next());
        Some(named.unwrap_or(action).to_owned())
    }
}

fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    successors(Some(error), |error| (*error).source())
}

/// An error with its causes.
fn describe(error: &(dyn Error + 'static)) -> String {
    chain(error).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use aws_credential_types::credential_fn::provide_credentials_fn;
    use aws_credential_types::provider::SharedCredentialsProvider;

    use super::*;
    use crate::aws::attempt::BODY_MAX;
    use crate::aws::dynamodb::Table;
    use crate::aws::fake::{Fake, region, response};
    use crate::aws::{Aws, INTERACTIVE_ATTEMPTS_MAX};

    async fn scan_error(aws: &Aws) -> CallError {
        Table::new(aws, &region(), "orders").has_items().await.expect_err("the scan fails")
    }

    #[tokio::test]
    async fn a_denial_names_the_permission_and_is_not_retried() {
        let body = r#"{"__type":"com.amazon.coral.service#AccessDeniedException","Message":"User: arn:aws:iam::1:user/ann is not authorized to perform: kms:Decrypt on resource: arn:aws:kms:us-east-1:1:key/k"}"#;
        let fake = Fake::new([response(400, &[], body), response(403, &[], "")]);
        assert_eq!(scan_error(&fake.aws()).await.missing_permission().as_deref(), Some("kms:Decrypt"));
        let without_body = scan_error(&fake.aws()).await;
        assert_eq!(
            without_body.missing_permission().as_deref(),
            Some("dynamodb:Scan"),
            "a response to HEAD has no body"
        );
        assert_eq!(fake.take_requests().len(), 2);
    }

    #[test]
    fn expired_credentials_are_not_a_missing_permission() {
        let metadata = aws_smithy_types::error::ErrorMetadata::builder().code("ExpiredTokenException").build();
        let expired = CallError::from_response("dynamodb:Scan", 400, &metadata);
        assert!(expired.is_credentials_error() && expired.missing_permission().is_none());
    }

    #[tokio::test]
    async fn throttling_is_retried_a_bounded_number_of_times_and_only_by_us() {
        let code = [("x-amzn-errortype", "TooManyRequestsException:http://internal.amazon.com/")];
        let fake = Fake::new((0..20).map(|_| response(429, &code, r#"{"message":"slower"}"#)));
        assert!(scan_error(&fake.aws()).await.has_code("TooManyRequestsException"), "the code may be in a header");
        assert_eq!(u32::try_from(fake.take_requests().len()), Ok(INTERACTIVE_ATTEMPTS_MAX));
    }

    #[tokio::test]
    async fn an_oversized_response_and_a_lost_connection_have_an_unknown_outcome() {
        let oversized = format!(r#"{{"Items":[]}}{}"#, " ".repeat(BODY_MAX));
        let error = scan_error(&Fake::new([response(200, &[], &oversized)]).aws()).await;
        assert!(matches!(error, CallError::Unanswered { .. }) && error.may_have_applied(), "{error}");
    }

    #[tokio::test]
    async fn a_request_that_was_not_sent_is_not_retried() {
        let fake = Fake::new([]);
        let none = provide_credentials_fn(|| async { Err(CredentialsError::not_loaded("no profile")) });
        let error =
            scan_error(&fake.aws_with(|aws| aws.credentials_provider(SharedCredentialsProvider::new(none)))).await;
        assert!(matches!(&error, CallError::Credentials(reason) if reason.contains("no profile")), "{error}");
        let error = scan_error(&fake.aws_with(|aws| aws.use_fips(true).endpoint_url("http://localhost"))).await;
        assert!(!error.is_retryable() && error.to_string().contains("FIPS"), "{error}");
        assert!(fake.take_requests().is_empty());
    }
}
