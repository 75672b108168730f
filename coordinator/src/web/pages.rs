//! Renders the data of [`super::read`] as HTML pages.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, Form, FromRef, FromRequestParts, Path, Query, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use mesh_core::controller::evaluation::EvaluationRecord;
use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::state::Service;
use mesh_view::page::actions::Permissions;
use mesh_view::page::{self, Markup, PageContext, Tab};
use mesh_view::{decode_required, notifications, text};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tonic::Status;

use super::read::{StatusReader, StatusSnapshot};
use super::{ClientIdentity, Viewer, api};
use crate::node::Node;
use crate::operator::reads::{run_id, service_id, service_not_found};
use crate::sign_in;

/// Maximum number of active runs on the first page; each needs its own read.
const ACTIVE_RUNS_MAX: usize = 4;
const RECENT_RUNS_MAX: u32 = 6;
const LISTED_RUNS_MAX: u32 = 100;
/// Indexes that one page of the audit covers.
const AUDIT_SPAN: u64 = 100;

/// The header with which the script requests only `<main>`.
const PARTIAL_HEADER: HeaderName = HeaderName::from_static("mesh-part");
/// The time of what is shown, as the page's footer has it.
const NOW_HEADER: HeaderName = HeaderName::from_static("mesh-now");

type PageResult = Result<Response, PageError>;

pub struct PageError(pub String, pub Status);

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        (api::http_status(&self.1), Html(page::sign_in::failed(&self.0, self.1.message()))).into_response()
    }
}

/// One request for a page.
pub struct PageRequest {
    reader: Arc<StatusReader>,
    viewer: Viewer,
    headers: HeaderMap,
}

impl<S: Send + Sync> FromRequestParts<S> for PageRequest
where
    Arc<StatusReader>: FromRef<S>,
{
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Response> {
        let reader = <Arc<StatusReader>>::from_ref(state);
        let viewer = parts.extensions.get::<Viewer>().cloned();
        let viewer = viewer.ok_or_else(|| StatusCode::UNAUTHORIZED.into_response())?;
        Ok(Self { reader, viewer, headers: parts.headers.clone() })
    }
}

impl PageRequest {
    fn page_error(&self) -> impl Fn(Status) -> PageError {
        let mesh = self.reader.node().mesh.clone();
        move |status| PageError(mesh.clone(), status)
    }

    /// Without a quorum nobody can act.
    fn permissions(&self, snapshot: &StatusSnapshot) -> Permissions {
        Permissions(snapshot.is_confirmed().then_some(self.viewer.0.role))
    }

    /// Returns the whole page. The script gets only `<main>`, or no content if its copy is current.
    fn respond(&self, snapshot: &StatusSnapshot, title: &str, tab: Tab, body: &Markup) -> Response {
        let (node, now) = (self.reader.node(), snapshot.view.now);
        let frame = PageContext {
            mesh: node.mesh.clone(),
            viewer: text::person(&self.viewer.0.to_string()),
            answered_by: format!("coordinator {} in {}", node.id, node.region),
            now,
            freshness: snapshot.freshness.clone(),
            permissions: self.permissions(snapshot),
        };
        let main = page::content(&frame, body);
        if !self.headers.contains_key(PARTIAL_HEADER) {
            return Html(page::render(&frame, title, tab, &main)).into_response();
        }
        let etag = format!("\"{}\"", hex::encode(Sha256::digest(main.as_bytes())));
        let is_cached =
            self.headers.get(header::IF_NONE_MATCH).is_some_and(|cached| cached.as_bytes() == etag.as_bytes());
        let headers = [(header::ETAG, etag), (NOW_HEADER, page::format_time(now, now))];
        if is_cached {
            (StatusCode::NOT_MODIFIED, headers).into_response()
        } else {
            (headers, Html(main)).into_response()
        }
    }

    async fn active_runs(
        &self,
        snapshot: &StatusSnapshot,
        services: &[&Service],
    ) -> Result<Vec<mesh_view::run::RunView>, Status> {
        let runs = services.iter().flat_map(|service| service.current_run.iter().chain(&service.procedure));
        let runs: Vec<&RunId> = runs.take(ACTIVE_RUNS_MAX).collect();
        let mut active_runs = Vec::new();
        for run in runs {
            match self.reader.run(snapshot, run).await {
                Ok((run, _)) => active_runs.push(run),
                // It has ended and left the state since the status was read.
                Err(status) if status.code() == tonic::Code::NotFound => {}
                Err(status) => return Err(status),
            }
        }
        Ok(active_runs)
    }
}

pub async fn overview(request: PageRequest) -> PageResult {
    let page_error = request.page_error();
    let snapshot = request.reader.status().await.map_err(&page_error)?;
    let services: Vec<&Service> = snapshot.view.services.values().collect();
    let activity = page::overview::Activity {
        active_runs: request.active_runs(&snapshot, &services).await.map_err(&page_error)?,
        runs: request.reader.runs(&snapshot, None, RECENT_RUNS_MAX).await.map_err(&page_error)?,
        permissions: request.permissions(&snapshot),
    };
    Ok(request.respond(
        &snapshot,
        "Now",
        Tab::Overview,
        &page::overview::overview(&snapshot.view, &snapshot.freshness, &activity),
    ))
}

pub async fn service(request: PageRequest, Path(service): Path<String>) -> PageResult {
    let page_error = request.page_error();
    let id: ServiceId = service_id(&service).map_err(&page_error)?;
    let snapshot = request.reader.status().await.map_err(&page_error)?;
    let service = snapshot.view.services.get(&id).ok_or_else(|| page_error(service_not_found(&id)))?;
    let evaluation = request.reader.get_evaluation(&snapshot, &id, "").await.map_err(&page_error)?;
    // Without the evaluation the page still shows the data from the status.
    let evaluation: Option<EvaluationRecord> =
        evaluation.and_then(|evaluation| decode_required(evaluation.evaluation, "evaluation").ok());
    let active_runs = request.active_runs(&snapshot, &[service]).await.map_err(&page_error)?;
    let runs = request.reader.runs(&snapshot, Some(&id), RECENT_RUNS_MAX).await.map_err(&page_error)?;
    let body = page::service::service(
        &snapshot.view,
        &id,
        service,
        evaluation.as_ref(),
        &active_runs,
        &runs,
        request.permissions(&snapshot),
    );
    Ok(request.respond(&snapshot, id.as_str(), Tab::Overview, &body))
}

pub async fn runs(request: PageRequest) -> PageResult {
    let page_error = request.page_error();
    let snapshot = request.reader.status().await.map_err(&page_error)?;
    let runs = request.reader.runs(&snapshot, None, LISTED_RUNS_MAX).await.map_err(&page_error)?;
    Ok(request.respond(&snapshot, "Runs", Tab::Runs, &page::lists::runs(&runs, snapshot.view.now)))
}

pub async fn run(request: PageRequest, Path(run): Path<String>) -> PageResult {
    let page_error = request.page_error();
    let id = run_id(&run).map_err(&page_error)?;
    let snapshot = request.reader.status().await.map_err(&page_error)?;
    let (run, _) = request.reader.run(&snapshot, &id).await.map_err(&page_error)?;
    Ok(request.respond(
        &snapshot,
        id.as_str(),
        Tab::Runs,
        &page::run::page(&run, snapshot.view.now, request.permissions(&snapshot)),
    ))
}

pub async fn notifications(request: PageRequest) -> PageResult {
    let page_error = request.page_error();
    let snapshot = request.reader.status().await.map_err(&page_error)?;
    let lines = notifications::all(&snapshot.view, &|_| true);
    Ok(request.respond(
        &snapshot,
        "Notifications",
        Tab::Notifications,
        &page::lists::notifications(&lines, snapshot.view.now),
    ))
}

#[derive(Deserialize)]
pub struct AuditPageQuery {
    before: Option<u64>,
}

pub async fn audit(request: PageRequest, Query(AuditPageQuery { before }): Query<AuditPageQuery>) -> PageResult {
    let page_error = request.page_error();
    let snapshot = request.reader.status().await.map_err(&page_error)?;
    let before = before.unwrap_or_else(|| snapshot.view.applied_index.saturating_add(1));
    let from = before.saturating_sub(AUDIT_SPAN);
    let span = usize::try_from(before - from).unwrap_or_default();
    let mut records = request.reader.audit(&snapshot, from, span).await.map_err(&page_error)?;
    records.retain(|record| record.index < before);
    records.reverse();
    let older = (from > 1).then_some(from);
    Ok(request.respond(&snapshot, "Audit", Tab::Audit, &page::lists::audit(&records, older, snapshot.view.now)))
}

pub async fn not_found(request: PageRequest) -> Response {
    request.page_error()(Status::not_found("There is no such page.")).into_response()
}

/// The response for a visitor who is not admitted: a page, or JSON for the API.
pub fn refuse(node: &Node, path: &str, status: StatusCode, reason: &str) -> Response {
    if path.starts_with("/api/") {
        return api::error_response(status, reason);
    }
    (status, Html(page::sign_in::signed_out(&node.mesh, reason))).into_response()
}

const LINK_EXPIRED: &str = "This link was used already, or is older than 5 minutes.";

pub async fn sign_in_form(State(reader): State<Arc<StatusReader>>, Path(token): Path<String>) -> Response {
    let node = reader.node();
    match node.sign_ins.peek_link(&token) {
        Some(principal) => {
            Html(page::sign_in::sign_in_page(&node.mesh, &principal.person.name, principal.role, &token))
                .into_response()
        }
        None => refuse(node, "/", StatusCode::UNAUTHORIZED, LINK_EXPIRED),
    }
}

#[derive(Deserialize)]
pub struct SignInForm {
    token: String,
}

pub async fn redeem_link(
    State(reader): State<Arc<StatusReader>>,
    Extension(ClientIdentity(certified)): Extension<ClientIdentity>,
    Form(SignInForm { token }): Form<SignInForm>,
) -> Response {
    let node = reader.node();
    // The certificate decides every later request, so the link's owner would act under another name.
    if let Some(person) = certified {
        let reason =
            format!("This browser is signed in with the certificate of {person}. Open the link in another one.");
        return refuse(node, "/", StatusCode::CONFLICT, &reason);
    }
    match node.sign_ins.redeem_link(&token) {
        Some(Ok(secret)) => redirect_to_overview(&sign_in::cookie(node.id, &secret, sign_in::SESSION_TTL)),
        Some(Err(status)) => PageError(node.mesh.clone(), status).into_response(),
        None => refuse(node, "/", StatusCode::UNAUTHORIZED, LINK_EXPIRED),
    }
}

pub async fn sign_out(State(reader): State<Arc<StatusReader>>, headers: HeaderMap) -> Response {
    let node = reader.node();
    node.sign_ins.sign_out(&sign_in::cookies(&headers, node.id));
    redirect_to_overview(&sign_in::cookie(node.id, "", Duration::ZERO))
}

fn redirect_to_overview(cookie: &str) -> Response {
    (StatusCode::SEE_OTHER, [(header::LOCATION, "/"), (header::SET_COOKIE, cookie)]).into_response()
}
