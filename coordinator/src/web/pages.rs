//! Renders the data of [`super::read`] as HTML pages.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, Form, FromRef, FromRequestParts, Path, Query, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use mesh_core::controller::evaluation::JudgementRecord;
use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::state::Service;
use mesh_view::page::act::Rights;
use mesh_view::page::{self, Frame, Markup, Tab};
use mesh_view::{notifications, present, text};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tonic::Status;

use super::read::{Reader, Seen};
use super::{Viewer, Visitor, api};
use crate::node::Node;
use crate::operator::reads::{no_service, run_id, service_id};
use crate::sign_in;

/// Maximum number of active runs on the first page; each needs its own read.
const GOING_MAX: usize = 4;
const RUNS_SHORT: u32 = 6;
const RUNS_LONG: u32 = 100;
/// Indexes that one page of the audit covers.
const AUDIT_SPAN: u64 = 100;

/// The header with which the script requests only `<main>`.
const PART: HeaderName = HeaderName::from_static("mesh-part");
/// The time of what is shown, as the page's footer has it.
const NOW: HeaderName = HeaderName::from_static("mesh-now");

type Page = Result<Response, Refused>;

pub struct Refused(pub String, pub Status);

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        (api::http_status(&self.1), Html(page::sign_in::failed(&self.0, self.1.message()))).into_response()
    }
}

/// One request for a page.
pub struct Asked {
    reader: Arc<Reader>,
    viewer: Viewer,
    headers: HeaderMap,
}

impl<S: Send + Sync> FromRequestParts<S> for Asked
where
    Arc<Reader>: FromRef<S>,
{
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Response> {
        let reader = <Arc<Reader>>::from_ref(state);
        let viewer = parts.extensions.get::<Viewer>().cloned();
        let viewer = viewer.ok_or_else(|| StatusCode::UNAUTHORIZED.into_response())?;
        Ok(Self { reader, viewer, headers: parts.headers.clone() })
    }
}

impl Asked {
    fn refused(&self) -> impl Fn(Status) -> Refused {
        let mesh = self.reader.node().mesh.clone();
        move |status| Refused(mesh.clone(), status)
    }

    /// Without a quorum nobody can act.
    fn rights(&self, seen: &Seen) -> Rights {
        Rights(seen.is_confirmed().then_some(self.viewer.0.role))
    }

    /// Returns the whole page. The script gets only `<main>`, or no content if its copy is current.
    fn answer(&self, seen: &Seen, title: &str, tab: Tab, body: &Markup) -> Response {
        let (node, now) = (self.reader.node(), seen.view.now);
        let around = Frame {
            mesh: node.mesh.clone(),
            viewer: text::person(&self.viewer.0.to_string()),
            answered_by: format!("coordinator {} in {}", node.id, node.region),
            now,
            known: seen.known.clone(),
            rights: self.rights(seen),
        };
        let main = page::content(&around, body);
        if !self.headers.contains_key(PART) {
            return Html(page::whole(&around, title, tab, &main)).into_response();
        }
        let mark = format!("\"{}\"", hex::encode(Sha256::digest(main.as_bytes())));
        let is_known = self.headers.get(header::IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == mark.as_bytes());
        let headers = [(header::ETAG, mark), (NOW, page::clock(now, now))];
        if is_known {
            (StatusCode::NOT_MODIFIED, headers).into_response()
        } else {
            (headers, Html(main)).into_response()
        }
    }

    async fn going(&self, seen: &Seen, services: &[&Service]) -> Result<Vec<mesh_view::run::RunView>, Status> {
        let runs = services.iter().flat_map(|service| service.current_run.iter().chain(&service.procedure));
        let runs: Vec<&RunId> = runs.take(GOING_MAX).collect();
        let mut going = Vec::new();
        for run in runs {
            match self.reader.run(seen, run).await {
                Ok((run, _)) => going.push(run),
                // It has ended and left the state since the status was read.
                Err(status) if status.code() == tonic::Code::NotFound => {}
                Err(status) => return Err(status),
            }
        }
        Ok(going)
    }
}

pub async fn overview(asked: Asked) -> Page {
    let refused = asked.refused();
    let seen = asked.reader.status().await.map_err(&refused)?;
    let services: Vec<&Service> = seen.view.services.values().collect();
    let beside = page::overview::Activity {
        going: asked.going(&seen, &services).await.map_err(&refused)?,
        runs: asked.reader.runs(&seen, None, RUNS_SHORT).await.map_err(&refused)?,
        rights: asked.rights(&seen),
    };
    Ok(asked.answer(&seen, "Now", Tab::Now, &page::overview::overview(&seen.view, &seen.known, &beside)))
}

pub async fn service(asked: Asked, Path(service): Path<String>) -> Page {
    let refused = asked.refused();
    let id: ServiceId = service_id(&service).map_err(&refused)?;
    let seen = asked.reader.status().await.map_err(&refused)?;
    let service = seen.view.services.get(&id).ok_or_else(|| refused(no_service(&id)))?;
    let judged = asked.reader.why_not(&seen, &id, "").await.map_err(&refused)?;
    // Without the judgement the page still shows the data from the status.
    let judged: Option<JudgementRecord> = judged.and_then(|judged| present(judged.judgement, "judgement").ok());
    let going = asked.going(&seen, &[service]).await.map_err(&refused)?;
    let runs = asked.reader.runs(&seen, Some(&id), RUNS_SHORT).await.map_err(&refused)?;
    let body = page::service::service(&seen.view, &id, service, judged.as_ref(), &going, &runs, asked.rights(&seen));
    Ok(asked.answer(&seen, id.as_str(), Tab::Now, &body))
}

pub async fn runs(asked: Asked) -> Page {
    let refused = asked.refused();
    let seen = asked.reader.status().await.map_err(&refused)?;
    let runs = asked.reader.runs(&seen, None, RUNS_LONG).await.map_err(&refused)?;
    Ok(asked.answer(&seen, "Runs", Tab::Runs, &page::lists::runs(&runs, seen.view.now)))
}

pub async fn run(asked: Asked, Path(run): Path<String>) -> Page {
    let refused = asked.refused();
    let id = run_id(&run).map_err(&refused)?;
    let seen = asked.reader.status().await.map_err(&refused)?;
    let (run, _) = asked.reader.run(&seen, &id).await.map_err(&refused)?;
    Ok(asked.answer(&seen, id.as_str(), Tab::Runs, &page::run::page(&run, seen.view.now, asked.rights(&seen))))
}

pub async fn notices(asked: Asked) -> Page {
    let refused = asked.refused();
    let seen = asked.reader.status().await.map_err(&refused)?;
    let lines = notifications::all(&seen.view, &|_| true);
    Ok(asked.answer(&seen, "Notices", Tab::Notices, &page::lists::notices(&lines, seen.view.now)))
}

#[derive(Deserialize)]
pub struct Before {
    before: Option<u64>,
}

pub async fn audit(asked: Asked, Query(Before { before }): Query<Before>) -> Page {
    let refused = asked.refused();
    let seen = asked.reader.status().await.map_err(&refused)?;
    let before = before.unwrap_or_else(|| seen.view.applied_index.saturating_add(1));
    let from = before.saturating_sub(AUDIT_SPAN);
    let span = usize::try_from(before - from).unwrap_or_default();
    let mut records = asked.reader.audit(&seen, from, span).await.map_err(&refused)?;
    records.retain(|record| record.index < before);
    records.reverse();
    let older = (from > 1).then_some(from);
    Ok(asked.answer(&seen, "Audit", Tab::Audit, &page::lists::audit(&records, older, seen.view.now)))
}

pub async fn missing(asked: Asked) -> Response {
    asked.refused()(Status::not_found("There is no such page.")).into_response()
}

/// The response for a visitor who is not admitted: a page, or JSON for the API.
pub fn refuse(node: &Node, path: &str, status: StatusCode, reason: &str) -> Response {
    if path.starts_with("/api/") {
        return api::refusal(status, reason);
    }
    (status, Html(page::sign_in::signed_out(&node.mesh, reason))).into_response()
}

const USED_UP: &str = "This link was used already, or is older than 5 minutes.";

pub async fn ask_to_enter(State(reader): State<Arc<Reader>>, Path(token): Path<String>) -> Response {
    let node = reader.node();
    match node.sign_ins.invited(&token) {
        Some(invited) => {
            Html(page::sign_in::enter(&node.mesh, &invited.person.name, invited.role, &token)).into_response()
        }
        None => refuse(node, "/", StatusCode::UNAUTHORIZED, USED_UP),
    }
}

#[derive(Deserialize)]
pub struct Token {
    token: String,
}

pub async fn enter(
    State(reader): State<Arc<Reader>>,
    Extension(Visitor(certified)): Extension<Visitor>,
    Form(Token { token }): Form<Token>,
) -> Response {
    let node = reader.node();
    // The certificate decides every later request, so the link's owner would act under another name.
    if let Some(person) = certified {
        let reason =
            format!("This browser is signed in with the certificate of {person}. Open the link in another one.");
        return refuse(node, "/", StatusCode::CONFLICT, &reason);
    }
    match node.sign_ins.enter(&token) {
        Some(Ok(secret)) => to_start(&sign_in::cookie(node.id, &secret, sign_in::SESSION_FOR)),
        Some(Err(status)) => Refused(node.mesh.clone(), status).into_response(),
        None => refuse(node, "/", StatusCode::UNAUTHORIZED, USED_UP),
    }
}

pub async fn leave(State(reader): State<Arc<Reader>>, headers: HeaderMap) -> Response {
    let node = reader.node();
    node.sign_ins.leave(&sign_in::cookies(&headers, node.id));
    to_start(&sign_in::cookie(node.id, "", Duration::ZERO))
}

fn to_start(cookie: &str) -> Response {
    (StatusCode::SEE_OTHER, [(header::LOCATION, "/"), (header::SET_COOKIE, cookie)]).into_response()
}
