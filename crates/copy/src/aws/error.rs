//! The error of a failed call: may it be repeated, did it happen, and which permission is missing?

use serde::Deserialize;
use serde_json::Value;

use super::{Answer, xml};

/// Throttling of the account or the table, or a fault of the service. Any other refusal is permanent.
const PASSING: &[&str] = &[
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
    // S3: another write of the same key is under way.
    "ConditionalRequestConflict",
    "OperationAborted",
];

/// The credentials have expired; there may be new ones.
const EXPIRED: &[&str] = &["ExpiredToken", "ExpiredTokenException", "RequestExpired"];

const DENIED: &[&str] = &["AccessDenied", "AccessDeniedException"];

/// AWS does not know the credentials, or the signature is not theirs.
const UNKNOWN: &[&str] = &[
    "InvalidAccessKeyId",
    "InvalidClientTokenId",
    "SignatureDoesNotMatch",
    "InvalidSignatureException",
    "UnrecognizedClientException",
    // All that S3 says to a HEAD with an expired token.
    BAD_REQUEST,
];
const BAD_REQUEST: &str = "BadRequest";

#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    #[error("{action}: {code}: {message}")]
    Refused {
        action: &'static str,
        code: String,
        message: String,
        status: u16,
        /// The item that a failed condition found.
        found: Option<Box<Value>>,
    },
    #[error("{action} got no answer: {reason}")]
    Unanswered { action: &'static str, reason: String },
    #[error("{action}: {reason}")]
    Unreadable { action: &'static str, reason: String },
    #[error("no AWS credentials: {0}")]
    Credentials(String),
    #[error("this host has no CA certificates: install ca-certificates or set SSL_CERT_FILE")]
    NoAuthorities,
}

/// None: the call succeeded.
pub(super) fn refusal(action: &'static str, answer: &Answer) -> Option<CallError> {
    let status = answer.status.as_u16();
    if answer.status.is_success() && !is_late(&answer.body) {
        return None;
    }
    let (code, message, found) = read(answer);
    let code = code.filter(|code| !code.is_empty()).unwrap_or_else(|| {
        match status {
            // Answers to HEAD have no body.
            400 => BAD_REQUEST,
            403 => "AccessDenied",
            404 => "NotFound",
            412 => "PreconditionFailed",
            500.. => "InternalError",
            _ => "Refused",
        }
        .to_owned()
    });
    Some(CallError::Refused {
        action,
        code,
        message: message.unwrap_or_else(|| answer.status.to_string()),
        status,
        found,
    })
}

/// S3 begins to answer before a copy has ended, and sends spaces until then. So an error may come with status 200.
fn is_late(body: &[u8]) -> bool {
    let body = body.trim_ascii_start();
    let root = match body.starts_with(b"<?xml") {
        true => body.splitn(2, |byte| *byte == b'>').nth(1).unwrap_or_default().trim_ascii_start(),
        false => body,
    };
    root.starts_with(b"<Error>")
}

fn read(answer: &Answer) -> (Option<String>, Option<String>, Option<Box<Value>>) {
    #[derive(Deserialize)]
    struct Body {
        #[serde(rename = "__type")]
        kind: Option<String>,
        #[serde(alias = "Message")]
        message: Option<String>,
        #[serde(rename = "Item")]
        item: Option<Box<Value>>,
    }
    if let Ok(Body { kind, message, item }) = serde_json::from_slice(&answer.body) {
        // Services whose paths name their operations have the code in a header.
        let kind = answer.header("x-amzn-errortype").or(kind.as_deref());
        let code = kind.and_then(|kind| kind.split(':').next()?.rsplit('#').next());
        return (code.map(str::to_owned), message, item);
    }
    let root = xml::parse(&answer.body).unwrap_or_default();
    // S3's root is the error itself.
    let error = root.child("Error").unwrap_or(&root);
    (error.text_of("Code").map(str::to_owned), error.text_of("Message").map(str::to_owned), None)
}

impl CallError {
    pub fn code(&self) -> &str {
        match self {
            Self::Refused { code, .. } => code,
            Self::Unanswered { .. } | Self::Unreadable { .. } | Self::Credentials(_) | Self::NoAuthorities => "",
        }
    }

    pub(crate) fn is(&self, code: &str) -> bool {
        self.code() == code
    }

    pub(super) fn may_pass(&self) -> bool {
        match self {
            Self::Refused { code, status, .. } => {
                *status >= 500 || PASSING.contains(&code.as_str()) || EXPIRED.contains(&code.as_str())
            }
            Self::Unanswered { .. } => true,
            Self::Unreadable { .. } | Self::Credentials(_) | Self::NoAuthorities => false,
        }
    }

    pub(super) fn may_have_happened(&self) -> bool {
        match self {
            Self::Refused { status, .. } => *status >= 500 || *status == 200,
            Self::Unanswered { .. } => true,
            Self::Unreadable { .. } | Self::Credentials(_) | Self::NoAuthorities => false,
        }
    }

    pub(super) fn is_expired(&self) -> bool {
        EXPIRED.contains(&self.code())
    }

    /// AWS rejects the credentials, whatever their permissions are.
    pub fn is_of_credentials(&self) -> bool {
        UNKNOWN.contains(&self.code()) || self.is_expired()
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::{HeaderMap, StatusCode};

    use super::*;

    fn answered(status: u16, body: &'static str) -> Option<CallError> {
        let status = StatusCode::from_u16(status).expect("a status");
        let answer = Answer { status, headers: HeaderMap::new(), body: Bytes::from_static(body.as_bytes()) };
        refusal("s3:PutObject", &answer)
    }

    #[test]
    fn a_denial_names_the_permission() {
        let said = r#"{"__type":"com.amazon.coral.service#AccessDeniedException","Message":"User: arn:aws:iam::1:user/ann is not authorized to perform: dynamodb:Scan on resource: arn:aws:dynamodb:us-east-1:1:table/t"}"#;
        let error = answered(400, said).expect("refused");
        assert_eq!(error.missing_permission().as_deref(), Some("dynamodb:Scan"));
        let silent = answered(403, "").expect("refused");
        assert_eq!(silent.missing_permission().as_deref(), Some("s3:PutObject"), "S3 says nothing to a HEAD");
        assert!(!silent.may_pass());
        let expired = answered(400, r#"{"__type":"x#ExpiredTokenException","message":"m"}"#).expect("refused");
        assert!(expired.is_of_credentials() && expired.missing_permission().is_none());
    }

    #[test]
    fn an_error_under_a_success_is_an_error_that_may_have_had_its_effect() {
        let late = answered(200, "<?xml version=\"1.0\"?><Error><Code>SlowDown</Code><Message>x</Message></Error>");
        let late = late.expect("refused");
        assert!(late.is("SlowDown") && late.may_pass() && late.may_have_happened());
        let waited = format!("<?xml version=\"1.0\"?>\n{}<Error><Code>InternalError</Code></Error>", " ".repeat(500));
        assert!(answered(200, waited.leak()).expect("refused").is("InternalError"), "S3 sends spaces meanwhile");
        assert!(answered(200, "<CopyObjectResult><ETag>1</ETag></CopyObjectResult>").is_none());
        assert!(answered(200, "<p>an object's own content").is_none());
    }

    #[test]
    fn a_code_may_be_in_a_header() {
        let headers = HeaderMap::from_iter([(
            http::HeaderName::from_static("x-amzn-errortype"),
            http::HeaderValue::from_static("TooManyRequestsException:http://internal.amazon.com/"),
        )]);
        let body = Bytes::from_static(br#"{"message":"slower"}"#);
        let answer = Answer { status: StatusCode::TOO_MANY_REQUESTS, headers, body };
        let error = refusal("account:GetRegionOptStatus", &answer).expect("refused");
        assert!(error.is("TooManyRequestsException") && error.may_pass());
    }

    #[test]
    fn a_refused_condition_shows_what_was_found() {
        let body = r#"{"__type":"x#ConditionalCheckFailedException","message":"m","Item":{"pk":{"S":"a"}}}"#;
        let Some(CallError::Refused { found: Some(found), .. }) = answered(400, body) else { panic!("refused") };
        assert_eq!(*found, serde_json::json!({"pk": {"S": "a"}}));
    }
}
