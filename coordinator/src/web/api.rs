//! `/api/…`: what `meshctl --json` prints.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use mesh_core::controller::evaluation::JudgementRecord;
use mesh_core::model::ids::{RunId, ServiceId};
use mesh_view::history::RunLine;
use mesh_view::{all, audit as records, evaluation, notifications, present};
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::read::{Reader, Seen};
use crate::operator::reads::{no_service, run_id, service_id};

/// Records in one answer.
const AUDIT_LIMIT_DEFAULT: usize = 100;
pub const AUDIT_LIMIT_MAX: usize = 1000;

/// `yes`, or `no` where only this coordinator's own state could be read.
const QUORUM: HeaderName = HeaderName::from_static("mesh-quorum");
/// Unix milliseconds: without a quorum, when a majority last confirmed what the agents see.
const SEEN_AT: HeaderName = HeaderName::from_static("mesh-seen-at");

type Answer = Result<Response, Refused>;

#[derive(Debug)]
pub struct Refused(Status);

impl From<Status> for Refused {
    fn from(status: Status) -> Self {
        Self(status)
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        refusal(http_status(&self.0), self.0.message())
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

pub fn refusal(status: StatusCode, reason: &str) -> Response {
    (status, Json(json!({ "error": reason }))).into_response()
}

fn answer(seen: &Seen, value: &Value) -> Response {
    let mut headers = HeaderMap::new();
    let is_confirmed = seen.is_confirmed();
    headers.insert(QUORUM, HeaderValue::from_static(if is_confirmed { "yes" } else { "no" }));
    if let Some(at) = seen.confirmed_at.filter(|_| !is_confirmed) {
        headers.insert(SEEN_AT, HeaderValue::from(at.as_millis()));
    }
    (headers, Json(value)).into_response()
}

pub async fn status(State(reader): State<Arc<Reader>>) -> Answer {
    let seen = reader.status().await?;
    Ok(answer(&seen, &seen.view.json()))
}

pub async fn service(State(reader): State<Arc<Reader>>, Path(service): Path<String>) -> Answer {
    let (seen, id) = (reader.status().await?, service_id(&service)?);
    let value = seen.view.service(&id).ok_or_else(|| no_service(&id))?;
    Ok(answer(&seen, &value))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct To {
    #[serde(default)]
    to: String,
}

pub async fn why_not(State(reader): State<Arc<Reader>>, Path(service): Path<String>, Query(to): Query<To>) -> Answer {
    let (seen, id) = (reader.status().await?, service_id(&service)?);
    let judged = reader.why_not(&seen, &id, &to.to).await?;
    let judged = judged.ok_or_else(|| Status::unavailable("no leader is known, and only a leader judges services"))?;
    let unreadable = |error: mesh_view::Unreadable| Status::internal(error.to_string());
    let record: JudgementRecord = present(judged.judgement, "judgement").map_err(unreadable)?;
    let service = seen.view.services.get(&id);
    let beside = evaluation::WhyNotContext {
        attention: all(judged.attention).map_err(unreadable)?,
        episodes: service.map(|service| service.episodes.clone()).unwrap_or_default(),
        aws_health: service.map(|service| seen.view.aws_health(service, seen.view.now)).unwrap_or_default(),
        passed_on: judged.passed_on,
    };
    Ok(answer(&seen, &evaluation::why_not(&record, &beside)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Runs {
    service: Option<ServiceId>,
    #[serde(default)]
    limit: u32,
}

pub async fn runs(State(reader): State<Arc<Reader>>, Query(asked): Query<Runs>) -> Answer {
    let seen = reader.status().await?;
    let runs = reader.runs(&seen, asked.service.as_ref(), asked.limit).await?;
    Ok(answer(&seen, &runs.iter().map(RunLine::json).collect()))
}

pub async fn run(State(reader): State<Arc<Reader>>, Path(run): Path<String>) -> Answer {
    let (seen, id): (_, RunId) = (reader.status().await?, run_id(&run)?);
    let (going, left_out) = reader.run(&seen, &id).await?;
    let run = &going.run;
    let service = seen.view.services.get(&run.plan.service);
    let aws = service.map(|service| seen.view.aws_health(service, run.started_at)).unwrap_or_default();
    Ok(answer(&seen, &evaluation::why(run, left_out, &going.attention, &aws)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Notices {
    service: Option<ServiceId>,
}

pub async fn notices(State(reader): State<Arc<Reader>>, Query(asked): Query<Notices>) -> Answer {
    let seen = reader.status().await?;
    if let Some(missing) = asked.service.as_ref().filter(|id| !seen.view.services.contains_key(*id)) {
        return Err(no_service(missing).into());
    }
    let lines = notifications::all(&seen.view, &|id| asked.service.as_ref().is_none_or(|wanted| wanted == id));
    Ok(answer(&seen, &notifications::json(&lines)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Audit {
    #[serde(default)]
    from: u64,
    limit: Option<usize>,
}

pub async fn audit(State(reader): State<Arc<Reader>>, Query(asked): Query<Audit>) -> Answer {
    let limit = asked.limit.unwrap_or(AUDIT_LIMIT_DEFAULT);
    if !(1..=AUDIT_LIMIT_MAX).contains(&limit) {
        return Err(Status::invalid_argument(format!("limit {limit}: 1 to {AUDIT_LIMIT_MAX}")).into());
    }
    let seen = reader.status().await?;
    let page = reader.audit(&seen, asked.from, limit).await?;
    Ok(answer(&seen, &page.iter().map(records::json).collect()))
}
