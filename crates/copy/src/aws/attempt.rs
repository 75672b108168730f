//! One attempt of a call, with two facts that the SDK's result lacks: whether the request was sent, and the date of the
//! response.

use std::cell::Cell;
use std::error::Error;
use std::time::Duration;

use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::interceptors::Intercept;
use aws_smithy_runtime_api::client::interceptors::context::{
    AfterDeserializationInterceptorContextRef, BeforeDeserializationInterceptorContextMut,
    BeforeTransmitInterceptorContextRef,
};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponents;
use aws_smithy_runtime_api::http::Headers;
use aws_smithy_types::DateTime;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::config_bag::ConfigBag;
use aws_smithy_types::date_time::Format;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use http_body_util::Limited;
use tokio::time::timeout;

use super::{CallError, unix_ms};

/// DynamoDB responds with 16 MB at most.
pub(super) const BODY_MAX: usize = 32 * 1024 * 1024;

tokio::task_local! {
    static ATTEMPT: Cell<AttemptInfo>;
}

#[derive(Clone, Copy, Default)]
struct AttemptInfo {
    is_sent: bool,
    date_ms: Option<u64>,
}

/// Reports to the [`run`] that polls the request, limits the size of the response, and refuses truncated XML.
#[derive(Debug)]
pub(crate) struct AttemptInterceptor;

/// Also returns the date of the response.
pub(super) async fn run<T, E: ProvideErrorMetadata + Error + 'static>(
    action: &'static str,
    time_limit: Duration,
    request: impl Future<Output = Result<T, SdkError<E, HttpResponse>>>,
) -> (Result<T, CallError>, Option<u64>) {
    let observing = async { (timeout(time_limit, request).await, ATTEMPT.with(Cell::get)) };
    let (outcome, AttemptInfo { is_sent, date_ms }) = ATTEMPT.scope(Cell::default(), observing).await;
    let timed_out = || format!("timed out after {} s", time_limit.as_secs());
    let result = match outcome {
        Ok(result) => result.map_err(|error| CallError::from_sdk(action, &error, is_sent)),
        Err(_) if is_sent => Err(CallError::Unanswered { action, reason: timed_out() }),
        // Before it sends, the SDK waits only for credentials.
        Err(_) => Err(CallError::Credentials(timed_out())),
    };
    (result, date_ms)
}

impl Intercept for AttemptInterceptor {
    fn name(&self) -> &'static str {
        "Observer"
    }

    fn read_before_transmit(
        &self,
        _: &BeforeTransmitInterceptorContextRef<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        Ok(ATTEMPT.try_with(|observed| observed.set(AttemptInfo { is_sent: true, date_ms: None }))?)
    }

    fn modify_before_deserialization(
        &self,
        context: &mut BeforeDeserializationInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let response = context.response_mut();
        remove_non_utf8(response.headers_mut());
        let body = response.take_body();
        *response.body_mut() = SdkBody::from_body_1_x(Limited::new(body, BODY_MAX));
        let date = response.headers().get("date").and_then(|date| DateTime::from_str(date, Format::HttpDate).ok());
        let date_ms = date.as_ref().and_then(unix_ms);
        Ok(ATTEMPT.try_with(|observed| observed.set(AttemptInfo { is_sent: true, date_ms }))?)
    }

    fn read_after_deserialization(
        &self,
        context: &AfterDeserializationInterceptorContextRef<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let response = context.response();
        let body = std::str::from_utf8(response.body().bytes().unwrap_or_default()).unwrap_or_default();
        if response.status().is_success() && is_truncated_xml(body) {
            return Err("the response is truncated".into());
        }
        Ok(())
    }
}

/// One object with a file name in Latin-1 must not end the copy of its bucket. The SDK's own way to skip such a header
/// drops all of the object's metadata with it.
fn remove_non_utf8(headers: &mut Headers) {
    let invalid = headers.iter_bytes().filter(|(_, value)| std::str::from_utf8(value).is_err());
    let names: Vec<String> = invalid.map(|(name, _)| name.to_owned()).collect();
    for name in names {
        headers.remove(name);
    }
}

/// Whether the root element is not closed. The SDK parses such a document without an error, so its missing rules or tags
/// would look absent.
fn is_truncated_xml(body: &str) -> bool {
    let Some(markup) = body.trim_start().strip_prefix('<') else { return false };
    let mut tags = markup.split('<').map(str::trim_end).filter(|tag| !tag.starts_with(['?', '!']));
    let Some(root) = tags.next() else { return false };
    let name = root.split(['>', ' ', '\t', '\r', '\n']).next().unwrap_or_default();
    match tags.next_back() {
        Some(last) => last.strip_prefix('/').and_then(|last| last.strip_suffix('>')) != Some(name),
        None => !root.ends_with("/>"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn xml_is_truncated_until_its_root_is_closed() {
        for complete in ["", r#"{"a":"<b>"}"#, "<A/>", "<?xml version=\"1.0\"?>\n <A xmlns=\"a/b\"><B/></A>\n"] {
            assert!(!is_truncated_xml(complete), "{complete}");
        }
        for truncated in ["<A", "<A>", "<A><B/>", "<A><B>1</B>", "<A><B>1</B><", "<?xml version=\"1.0\"?><A></A"] {
            assert!(is_truncated_xml(truncated), "{truncated}");
        }
    }
}
