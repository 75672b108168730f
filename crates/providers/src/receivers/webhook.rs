//! One POST to a webhook, and what its answer means for the notification.

use std::time::Duration;

use http::{HeaderMap, StatusCode, header};
use http_body_util::Full;
use hyper::body::Bytes;
use mesh_core::plan::job::CallResult;

use super::DeliveryResult;
use super::payload::Request;
use super::target::Target;
use crate::exchange::{ExchangeError, HttpResponse, authority, exchange};
use crate::probe::{Deadline, Dialer};

const BODY_MAX: usize = 64 * 1024;
/// Maximum length shown of a refusal.
const EXCERPT_MAX: usize = 200;
/// The pause before a retry, if the receiver asks for one without saying when.
const RETRY_AFTER_DEFAULT: Duration = Duration::from_secs(1);

pub(super) async fn post(dialer: &Dialer, target: &Target, request: &Request, timeout: Duration) -> DeliveryResult {
    let result = |result| DeliveryResult { result, pause: None };
    let http_request = match build_request(target, request) {
        Ok(http_request) => http_request,
        Err(reason) => return result(CallResult::Rejected { reason }),
    };
    match exchange(dialer, &target.url, http_request, BODY_MAX, Deadline::after(timeout)).await {
        Ok(response) => classify(&response),
        Err(ExchangeError::NotSent(reason)) => result(CallResult::NotApplied { reason }),
        Err(ExchangeError::Unknown(reason)) => result(CallResult::Unknown { reason }),
    }
}

fn build_request(target: &Target, request: &Request) -> Result<http::Request<Full<Bytes>>, String> {
    let mut builder = http::Request::post(&request.path)
        .header(header::HOST, authority(&target.url))
        .header(header::USER_AGENT, concat!("mesh-agent/", env!("CARGO_PKG_VERSION")))
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::CONNECTION, "close");
    if let Some(authorization) = &request.authorization {
        builder = builder.header(header::AUTHORIZATION, authorization);
    }
    if let Some(key) = &request.idempotency_key {
        builder = builder.header("idempotency-key", key);
    }
    // The error quotes nothing of the path, which may be a secret.
    builder.body(Full::from(request.body.to_string())).map_err(|_| "cannot build the request".to_owned())
}

fn classify(HttpResponse { address, status, headers, body }: &HttpResponse) -> DeliveryResult {
    let body = String::from_utf8_lossy(body);
    let body: String = body.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(EXCERPT_MAX).collect();
    let reason = format!("{address} answered {status}: {body}");
    let (result, pause) = match *status {
        status if status.is_success() => (CallResult::Accepted { reference: format!("{status} {body}") }, None),
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
            (CallResult::NotApplied { reason }, Some(retry_after(headers).unwrap_or(RETRY_AFTER_DEFAULT)))
        }
        // A gateway returns these after forwarding the request, so the outcome is unknown.
        StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT => (CallResult::Unknown { reason }, None),
        status if status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT => {
            (CallResult::NotApplied { reason }, None)
        }
        _ => (CallResult::Rejected { reason }, None),
    };
    DeliveryResult { result, pause }
}

/// The `Retry-After` header in seconds. Its date form is ignored, because it would depend on this host's clock.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim().parse().ok().map(Duration::from_secs)
}
