//! `/api/…`: what `meshctl --json` prints.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use mesh_core::controller::evaluation::EvaluationRecord;
use mesh_core::model::ids::{RunId, ServiceId};
use mesh_view::history::RunSummary;
use mesh_view::{audit as records, decode_all, decode_required, evaluation, notifications};
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::read::{StatusReader, StatusSnapshot};
use crate::operator::reads::{run_id, service_id, service_not_found};

/// Records in one answer.
const AUDIT_LIMIT_DEFAULT: usize = 100;
pub const AUDIT_LIMIT_MAX: usize = 1000;

/// `yes`, or `no` where only this coordinator's own state could be read.
const QUORUM_HEADER: HeaderName = HeaderName::from_static("mesh-quorum");
/// Unix milliseconds: without a quorum, when a majority last confirmed the agents' observations.
const SEEN_AT_HEADER: HeaderName = HeaderName::from_static("mesh-seen-at");

type ApiResult = Result<Response, ApiError>;

#[derive(Debug)]
pub struct ApiError(Status);

impl From<Status> for ApiError {
    fn from(status: Status) -> Self {
        Self(status)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        error_response(http_status(&self.0), self.0.message())
    }
}

pub fn http_status(status: &Status) -> StatusCode {
    #[expect(clippy::wildcard_enum_match_arm, reason = "all other gRPC codes are treated alike")]
    match status.code() {
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

pub fn error_response(status: StatusCode, reason: &str) -> Response {
    (status, Json(json!({ "error": reason }))).into_response()
}

fn respond(snapshot: &StatusSnapshot, value: &Value) -> Response {
    let mut headers = HeaderMap::new();
    let is_confirmed = snapshot.is_confirmed();
    headers.insert(QUORUM_HEADER, HeaderValue::from_static(if is_confirmed { "yes" } else { "no" }));
    if let Some(at) = snapshot.confirmed_at.filter(|_| !is_confirmed) {
        headers.insert(SEEN_AT_HEADER, HeaderValue::from(at.as_millis()));
    }
    (headers, Json(value)).into_response()
}

pub async fn status(State(reader): State<Arc<StatusReader>>) -> ApiResult {
    let snapshot = reader.status().await?;
    Ok(respond(&snapshot, &snapshot.view.json()))
}

pub async fn service(State(reader): State<Arc<StatusReader>>, Path(service): Path<String>) -> ApiResult {
    let (snapshot, id) = (reader.status().await?, service_id(&service)?);
    let value = snapshot.view.service(&id).ok_or_else(|| service_not_found(&id))?;
    Ok(respond(&snapshot, &value))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EvaluationQuery {
    #[serde(default)]
    to: String,
}

pub async fn get_evaluation(
    State(reader): State<Arc<StatusReader>>,
    Path(service): Path<String>,
    Query(to): Query<EvaluationQuery>,
) -> ApiResult {
    let (snapshot, id) = (reader.status().await?, service_id(&service)?);
    let response = reader.get_evaluation(&snapshot, &id, &to.to).await?;
    let response =
        response.ok_or_else(|| Status::unavailable("no leader is known, and only a leader evaluates services"))?;
    let unreadable = |error: mesh_view::InvalidResponse| Status::internal(error.to_string());
    let record: EvaluationRecord = decode_required(response.evaluation, "evaluation").map_err(unreadable)?;
    let service = snapshot.view.services.get(&id);
    let context = evaluation::EvaluationContext {
        alert_conditions: decode_all(response.alert_conditions).map_err(unreadable)?,
        alerts: service.map(|service| service.alerts.clone()).unwrap_or_default(),
        aws_health: service.map(|service| snapshot.view.aws_health(service, snapshot.view.now)).unwrap_or_default(),
        forwarded: response.forwarded,
    };
    Ok(respond(&snapshot, &evaluation::service_json(&record, &context)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunsQuery {
    service: Option<ServiceId>,
    #[serde(default)]
    limit: u32,
}

pub async fn runs(State(reader): State<Arc<StatusReader>>, Query(query): Query<RunsQuery>) -> ApiResult {
    let snapshot = reader.status().await?;
    let runs = reader.runs(&snapshot, query.service.as_ref(), query.limit).await?;
    Ok(respond(&snapshot, &runs.iter().map(RunSummary::json).collect()))
}

pub async fn run(State(reader): State<Arc<StatusReader>>, Path(run): Path<String>) -> ApiResult {
    let (snapshot, id): (_, RunId) = (reader.status().await?, run_id(&run)?);
    let (run_view, omitted) = reader.run(&snapshot, &id).await?;
    let run = &run_view.run;
    let service = snapshot.view.services.get(&run.plan.service);
    let aws = service.map(|service| snapshot.view.aws_health(service, run.started_at)).unwrap_or_default();
    Ok(respond(&snapshot, &evaluation::run_json(run, omitted, &run_view.alert_conditions, &aws)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NotificationsQuery {
    service: Option<ServiceId>,
}

pub async fn notifications(
    State(reader): State<Arc<StatusReader>>,
    Query(query): Query<NotificationsQuery>,
) -> ApiResult {
    let snapshot = reader.status().await?;
    if let Some(missing) = query.service.as_ref().filter(|id| !snapshot.view.services.contains_key(*id)) {
        return Err(service_not_found(missing).into());
    }
    let lines = notifications::all(&snapshot.view, &|id| query.service.as_ref().is_none_or(|filter| filter == id));
    Ok(respond(&snapshot, &notifications::json(&lines)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditQuery {
    #[serde(default)]
    from: u64,
    limit: Option<usize>,
}

pub async fn audit(State(reader): State<Arc<StatusReader>>, Query(query): Query<AuditQuery>) -> ApiResult {
    let limit = query.limit.unwrap_or(AUDIT_LIMIT_DEFAULT);
    if !(1..=AUDIT_LIMIT_MAX).contains(&limit) {
        return Err(Status::invalid_argument(format!("limit {limit}: 1 to {AUDIT_LIMIT_MAX}")).into());
    }
    let snapshot = reader.status().await?;
    let page = reader.audit(&snapshot, query.from, limit).await?;
    Ok(respond(&snapshot, &page.iter().map(records::json).collect()))
}
