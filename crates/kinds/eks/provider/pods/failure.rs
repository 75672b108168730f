//! How a request to a Kubernetes API failed: may I try again, and did it happen?

use hyper_util::client::legacy;
use kube::core::Status;
use mesh_core::plan::job::CallResult;
use mesh_providers::aws::error::ReadError;
use mesh_providers::trouble::{cause, chain};

/// An answer that is not a `Status`, such as the page of a proxy, is quoted up to this length.
const QUOTED_CHARS_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Answered {
        code: u16,
        message: String,
    },
    /// Nothing left this process.
    NeverSent(String),
    /// It was sent, or may have been, and no answer came.
    Lost(String),
}

impl Failure {
    pub(super) fn answered(code: u16, body: &[u8]) -> Self {
        let message = match serde_json::from_slice(body) {
            Ok(Status { reason, message, .. }) if !reason.is_empty() => format!("{reason}: {message}"),
            Ok(Status { message, .. }) if !message.is_empty() => message,
            Ok(_) | Err(_) => String::from_utf8_lossy(body).trim().chars().take(QUOTED_CHARS_MAX).collect(),
        };
        Self::Answered { code, message }
    }

    /// Only a failure of the name lookup, of TCP or of the TLS handshake proves that nothing was sent.
    pub(super) fn unanswered(error: &kube::Error) -> Self {
        let connecting = cause::<legacy::Error>(error).is_some_and(legacy::Error::is_connect);
        if connecting { Self::NeverSent(chain(error)) } else { Self::Lost(chain(error)) }
    }

    pub(super) fn read_error(self, what: &str) -> ReadError {
        match self {
            Self::Answered { code: 401, message } => ReadError::denied(
                what,
                &format!("401 {message}: the cluster does not know the agent's role (it needs an EKS access entry)"),
            ),
            Self::Answered { code: 403, message } => ReadError::denied(what, &format!("403 {message}")),
            Self::Answered { code: 404, message } => ReadError::NotFound(format!("{what}: 404 {message}")),
            Self::Answered { code, message } => ReadError::Unreadable(format!("{what}: {code} {message}")),
            Self::NeverSent(reason) | Self::Lost(reason) => ReadError::Unreadable(format!("{what}: {reason}")),
        }
    }

    pub(super) fn call_result(self, what: &str) -> CallResult {
        match self {
            // 409: the object changed after it was observed. 429: the request was throttled without being processed.
            Self::Answered { code: code @ (409 | 429), message } => {
                CallResult::NotApplied { reason: format!("{what}: {code} {message}") }
            }
            Self::Answered { code, message } => {
                let reason = format!("{what}: {code} {message}");
                match (400..500).contains(&code) {
                    true => CallResult::Rejected { reason },
                    false => CallResult::Unknown { reason },
                }
            }
            Self::NeverSent(reason) => CallResult::NotApplied { reason: format!("{what}: {reason}") },
            Self::Lost(reason) => CallResult::Unknown { reason: format!("{what}: {reason}") },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_quoted_from_its_status_or_else_from_its_first_characters() {
        let status = br#"{"kind":"Status","reason":"Forbidden","message":"no access","code":403}"#;
        let answered = |code, message: &str| Failure::Answered { code, message: message.to_owned() };
        assert_eq!(Failure::answered(403, status), answered(403, "Forbidden: no access"));
        assert_eq!(Failure::answered(502, &[b'x'; 5000]), answered(502, &"x".repeat(QUOTED_CHARS_MAX)));
    }

    #[test]
    fn a_conflict_is_certainly_not_applied_and_a_lost_answer_is_unknown() {
        let answered = |code| Failure::Answered { code, message: String::new() };
        for (failure, expected) in [
            (answered(409), "not-applied"),
            (answered(429), "not-applied"),
            (Failure::NeverSent(String::new()), "not-applied"),
            (answered(403), "rejected"),
            (answered(404), "rejected"),
            (answered(422), "rejected"),
            (answered(500), "unknown"),
            (answered(504), "unknown"),
            (Failure::Lost(String::new()), "unknown"),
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
