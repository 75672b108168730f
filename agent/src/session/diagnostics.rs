//! Answers a diagnostics request within a time limit, and within the size of a message.

use std::time::Duration;

use mesh_core::diagnostics::DiagnosticRequest;
use mesh_proto::v1;
use mesh_provider_api::Diagnostics;
use prost::Message;
use tokio::time::timeout;
use v1::diagnostics_report::Result as WireResult;

/// The leader waits 45 s.
const DIAGNOSTICS_TIMEOUT: Duration = Duration::from_secs(40);
/// A quarter of the largest message, so that the answers of several regions fit one.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

pub async fn report(diagnostics: &dyn Diagnostics, request: v1::DiagnosticsRequest) -> v1::DiagnosticsReport {
    let v1::DiagnosticsRequest { id, query } = request;
    let result = run_query(diagnostics, query).await.map_or_else(WireResult::Failed, WireResult::Completed);
    v1::DiagnosticsReport { id, result: Some(result) }
}

async fn run_query(
    diagnostics: &dyn Diagnostics,
    query: Option<v1::DiagnosticsQuery>,
) -> Result<v1::DiagnosticsResult, String> {
    let query = query.ok_or_else(|| "the request contains no query".to_owned())?;
    let query = DiagnosticRequest::try_from(query).map_err(|error| format!("invalid query: {error}"))?;
    let result = timeout(DIAGNOSTICS_TIMEOUT, diagnostics.inspect(&query)).await;
    let response = result.map_err(|_| format!("no answer within {} s", DIAGNOSTICS_TIMEOUT.as_secs()))??;
    let response = v1::DiagnosticsResult::from(&response);
    match response.encoded_len() {
        size if size > RESPONSE_BYTES_MAX => Err(format!("the answer is too large: {size} bytes")),
        _ => Ok(response),
    }
}
