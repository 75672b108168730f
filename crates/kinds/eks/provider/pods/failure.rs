//! Classifies a failed Kubernetes request: whether it can be retried, and whether it may have been applied.

use hyper_util::client::legacy;
use kube::core::Status;
use mesh_core::plan::job::CallResult;
use mesh_providers::aws::error::ReadError;
use mesh_providers::probe_error::{cause, chain};

/// An answer that is not a `Status`, such as the page of a proxy, is quoted up to this length.
const QUOTED_CHARS_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RequestError {
    ErrorResponse {
        code: u16,
        message: String,
    },
    /// Nothing left this process.
    NeverSent(String),
    /// It was sent, or may have been, and no answer came.
    NoResponse(String),
}

impl RequestError {
    pub(super) fn from_response(code: u16, body: &[u8]) -> Self {
        let message = match serde_json::from_slice(body) {
            Ok(Status { reason, message, .. }) if !reason.is_empty() => format!("{reason}: {message}"),
            Ok(Status { message, .. }) if !message.is_empty() => message,
            Ok(_) | Err(_) => String::from_utf8_lossy(body).trim().chars().take(QUOTED_CHARS_MAX).collect(),
        };
        Self::ErrorResponse { code, message }
    }

    /// Only a failure of the name lookup, of TCP or of the TLS handshake proves that nothing was sent.
    pub(super) fn from_transport(error: &kube::Error) -> Self {
        let connecting = cause::<legacy::Error>(error).is_some_and(legacy::Error::is_connect);
        if connecting { Self::NeverSent(chain(error)) } else { Self::NoResponse(chain(error)) }
    }

    pub(super) fn read_error(self, operation: &str) -> ReadError {
        match self {
            Self::ErrorResponse { code: 401, message } => ReadError::denied(
                operation,
                &format!("401 {message}: the cluster does not know the agent's role (it needs an EKS access entry)"),
            ),
            Self::ErrorResponse { code: 403, message } => ReadError::denied(operation, &format!("403 {message}")),
            Self::ErrorResponse { code: 404, message } => ReadError::NotFound(format!("{operation}: 404 {message}")),
            Self::ErrorResponse { code, message } => ReadError::Unreadable(format!("{operation}: {code} {message}")),
            Self::NeverSent(reason) | Self::NoResponse(reason) => {
                ReadError::Unreadable(format!("{operation}: {reason}"))
            }
        }
    }

    pub(super) fn call_result(self, operation: &str) -> CallResult {
        match self {
            // 409: the object changed after it was observed. 429: the request was throttled without being processed.
            Self::ErrorResponse { code: code @ (409 | 429), message } => {
                CallResult::NotApplied { reason: format!("{operation}: {code} {message}") }
            }
            Self::ErrorResponse { code, message } => {
                let reason = format!("{operation}: {code} {message}");
                match (400..500).contains(&code) {
                    true => CallResult::Rejected { reason },
                    false => CallResult::Unknown { reason },
                }
            }
            Self::NeverSent(reason) => CallResult::NotApplied { reason: format!("{operation}: {reason}") },
            Self::NoResponse(reason) => CallResult::Unknown { reason: format!("{operation}: {reason}") },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_quoted_from_its_status_or_else_from_its_first_characters() {
        let status = br#"{"kind":"Status","reason":"Forbidden","message":"no access","code":403}"#;
        let response = |code, message: &str| RequestError::ErrorResponse { code, message: message.to_owned() };
        assert_eq!(RequestError::from_response(403, status), response(403, "Forbidden: no access"));
        assert_eq!(RequestError::from_response(502, &[b'x'; 5000]), response(502, &"x".repeat(QUOTED_CHARS_MAX)));
    }

    #[test]
    fn a_conflict_is_not_applied_and_a_lost_response_is_unknown() {
        let response = |code| RequestError::ErrorResponse { code, message: String::new() };
        for (failure, expected) in [
            (response(409), "not-applied"),
            (response(429), "not-applied"),
            (RequestError::NeverSent(String::new()), "not-applied"),
            (response(403), "rejected"),
            (response(404), "rejected"),
            (response(422), "rejected"),
            (response(500), "unknown"),
            (response(504), "unknown"),
            (RequestError::NoResponse(String::new()), "unknown"),
        ] {
            let kind = match failure.clone().call_result("patch") {
                CallResult::Accepted { .. } => "accepted",
                CallResult::NotApplied { .. } => "not-applied",
                CallResult::Rejected { .. } => "rejected",
                CallResult::Unknown { .. } => "unknown",
            };
            assert_eq!(kind, expected, "{failure:?}");
        }
    }
}
