//! `/act/VERB`: `GET` shows what would happen, and `POST` does it.
//!
//! The leader's handlers for `meshctl` do the work, in the name of the person, so rules and audit records are the same.
//! Nothing here reads this node's own state: without a quorum there is no form and no action.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Form, Path, Query, State};
use axum::http::HeaderMap;
use axum::response::{Html, IntoResponse, Response};
use mesh_core::auth::Identity;
use mesh_core::model::ids::{RunId, ServiceId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::Run;
use mesh_proto::v1;
use mesh_view::action::{self, ActionPrompt, ActionUnavailable, OperatorAction};
use mesh_view::decode_required;
use mesh_view::page::actions::{self, Approver, ConfirmationForm, Permissions};
use mesh_view::status::MeshStatus;
use serde::Deserialize;
use tokio::time::timeout;
use tonic::Status;
use v1::control_run_request::Operation;

use super::csrf::{self, CsrfGuard, FormClaims};
use super::pages::PageError;
use super::read::{StatusReader, is_leader_unavailable, unreadable};
use super::{BrowserKeys, Viewer};
use crate::node::Node;
use crate::operator::route::{self, Route, forward};
use crate::operator::why::freeze;
use crate::operator::{approvals, control, reads};
use crate::sign_in;

/// Covers a commit and the wait for the agents after a pause.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// The leader's answer to the person. The caller has checked the role.
macro_rules! at_leader {
    ($node:expr, $person:expr, $method:ident, $handler:path, $request:expr) => {{
        let request = $request;
        let asked = async {
            match route::route($node, false).await? {
                Route::Local => match $node.peers.denials().refusal($person) {
                    Some(reason) => Err(Status::permission_denied(reason)),
                    None => $handler($node, $person, request).await,
                },
                Route::Forward(mut leader) => {
                    leader.$method(forward($person, request)).await.map(tonic::Response::into_inner)
                }
            }
        };
        let answered = timeout(RESPONSE_TIMEOUT, asked).await;
        answered.unwrap_or_else(|_| Err(Status::unavailable("the leader has not answered in time")))
    }};
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ActionTarget {
    run: Option<RunId>,
    step: Option<StepId>,
    service: Option<ServiceId>,
}

/// A form as the browser sends it.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ActionForm {
    token: String,
    subject: String,
    shown_at: u64,
    minutes: u32,
    reason: String,
    key: String,
    /// Hex.
    signature: String,
}

pub async fn show_form(
    State(reader): State<Arc<StatusReader>>,
    Extension(forms): Extension<Arc<CsrfGuard>>,
    Extension(Viewer(person)): Extension<Viewer>,
    Extension(browser_keys): Extension<BrowserKeys>,
    Path(verb): Path<String>,
    Query(target): Query<ActionTarget>,
    headers: HeaderMap,
) -> Response {
    let node = reader.node();
    let page = async {
        let action = authorize_action(&person, &verb, target, browser_keys)?;
        let (preview, at) = preview(node, &person, &action).await?;
        let signer = signer(node, &person).await?;
        let session = sign_in::cookies(&headers, node.id);
        let claims = FormClaims {
            person: &person,
            session: &session,
            path: &actions::path(&action),
            subject: &preview.subject,
            at,
        };
        let (mesh, token) = (&node.mesh, &forms.token(claims));
        Ok(actions::confirm(&ConfirmationForm {
            mesh,
            action: &action,
            prompt: &preview,
            signer: &signer,
            shown_at: at,
            token,
        }))
    };
    respond(node, page.await)
}

#[expect(clippy::too_many_arguments, reason = "each is a part of the request")]
pub async fn confirm(
    State(reader): State<Arc<StatusReader>>,
    Extension(forms): Extension<Arc<CsrfGuard>>,
    Extension(Viewer(person)): Extension<Viewer>,
    Extension(browser_keys): Extension<BrowserKeys>,
    Path(verb): Path<String>,
    Query(target): Query<ActionTarget>,
    headers: HeaderMap,
    Form(form): Form<ActionForm>,
) -> Response {
    let node = reader.node();
    let page = async {
        let action = authorize_action(&person, &verb, target, browser_keys)?;
        let (session, at) = (sign_in::cookies(&headers, node.id), Timestamp::from_millis(form.shown_at));
        let claims = FormClaims {
            person: &person,
            session: &session,
            path: &actions::path(&action),
            subject: &form.subject,
            at,
        };
        if !forms.is_own_origin(&headers) || !forms.is_valid(claims, &form.token) {
            return Err(Status::permission_denied(
                "Nothing was changed: this coordinator did not make this form for your session. Open the action again.",
            ));
        }
        let (preview, now) = preview(node, &person, &action).await?;
        if !csrf::is_fresh(at, now) {
            return Err(Status::aborted(
                "Nothing was changed: the form is older than 5 minutes. Open the action again.",
            ));
        }
        if !preview.matches_subject(&form.subject) {
            return Err(Status::aborted(
                "Nothing was changed: the state is no longer the one that you were shown. Open the action again.",
            ));
        }
        let message = execute(node, &person, &action, form).await.map_err(outcome_unknown)?;
        tracing::info!(%person, action = actions::path(&action), "a person has acted on the web page");
        Ok(actions::result_page(&node.mesh, &action, &message))
    };
    respond(node, page.await)
}

/// `/key`.
pub async fn key(
    State(reader): State<Arc<StatusReader>>,
    Extension(Viewer(person)): Extension<Viewer>,
    Extension(BrowserKeys(is_enabled)): Extension<BrowserKeys>,
) -> Response {
    let node = reader.node();
    if !Permissions(Some(person.role)).may_approve() {
        return respond(node, Err(not_allowed(&person, "approve")));
    }
    if !is_enabled {
        return respond(node, Err(no_browser_keys("meshctl run approve RUN")));
    }
    respond(node, signer(node, &person).await.map(|signer| actions::key_page(&node.mesh, &signer)))
}

fn respond(node: &Node, page: Result<String, Status>) -> Response {
    page.map(Html).map_err(|status| PageError(node.mesh.clone(), status)).into_response()
}

/// The action that the address names, if the person's role allows it.
fn authorize_action(
    person: &Identity,
    verb: &str,
    target: ActionTarget,
    BrowserKeys(can_sign): BrowserKeys,
) -> Result<OperatorAction, Status> {
    let action = match (verb, target.run, target.step, target.service) {
        ("approve", Some(run), step, None) => OperatorAction::Approve(run, step),
        ("pause", Some(run), None, None) => OperatorAction::Pause(run),
        ("resume", Some(run), None, None) => OperatorAction::Resume(run),
        ("freeze", None, None, service) => OperatorAction::Freeze(service),
        ("unfreeze", None, None, service) => OperatorAction::Unfreeze(service),
        _ => return Err(Status::not_found("There is no such action.")),
    };
    if !action.is_allowed(person.role) {
        return Err(not_allowed(person, verb));
    }
    if let (OperatorAction::Approve(run, step), false) = (&action, can_sign) {
        let step = step.as_ref().map(|step| format!(" --step {step}")).unwrap_or_default();
        return Err(no_browser_keys(&format!("meshctl run approve {run}{step}")));
    }
    Ok(action)
}

fn no_browser_keys(instead: &str) -> Status {
    Status::permission_denied(format!(
        "Approval keys in the browser are off. Sign with your key file: `{instead}`. To turn them on, an admin adds \
         coordinator-can-use-browser-keys to `accepted_risks` in the [web] table of this coordinator."
    ))
}

fn not_allowed(person: &Identity, verb: &str) -> Status {
    Status::permission_denied(format!(
        "You are signed in with the role {}, which may not {verb}. A link from `meshctl ui --act` signs you in with the \
         role of your certificate, for one hour.",
        person.role
    ))
}

/// What the action would do in the leader's current state, and the mesh's time.
async fn preview(node: &Node, person: &Identity, action: &OperatorAction) -> Result<(ActionPrompt, Timestamp), Status> {
    let (preview, now) = match action {
        OperatorAction::Approve(id, step) => {
            let (run, now) = run(node, person, id).await?;
            (ActionPrompt::approve(&run, step.as_ref(), &person.name), now)
        }
        OperatorAction::Pause(id) => run(node, person, id).await.map(|(run, now)| (ActionPrompt::pause(&run), now))?,
        OperatorAction::Resume(id) => {
            run(node, person, id).await.map(|(run, now)| (ActionPrompt::resume(&run), now))?
        }
        OperatorAction::Freeze(id) => {
            status(node, person).await.map(|view| (ActionPrompt::freeze(&view, id.as_ref()), view.now))?
        }
        OperatorAction::Unfreeze(id) => {
            status(node, person).await.map(|view| (ActionPrompt::unfreeze(&view, id.as_ref()), view.now))?
        }
    };
    let refused = |ActionUnavailable { message, details, hint }| {
        let reasons: Vec<String> = std::iter::once(message).chain(details).chain(hint).collect();
        Status::aborted(format!("Nothing was changed: {}.", reasons.join("; ")))
    };
    Ok((preview.map_err(refused)?, now))
}

async fn run(node: &Node, person: &Identity, id: &RunId) -> Result<(Run, Timestamp), Status> {
    let request = v1::GetRunRequest { run: id.to_string() };
    let response = at_leader!(node, person, get_run, reads::get_run, request).map_err(no_quorum)?;
    Ok((decode_required(response.run, "run").map_err(unreadable)?, Timestamp::from_millis(response.now)))
}

async fn status(node: &Node, person: &Identity) -> Result<MeshStatus, Status> {
    let response = at_leader!(node, person, get_status, reads::get_status, v1::GetStatusRequest::default());
    MeshStatus::from_proto(response.map_err(no_quorum)?).map_err(unreadable)
}

async fn signer(node: &Node, person: &Identity) -> Result<Approver, Status> {
    let response = at_leader!(node, person, list_keys, reads::list_keys, v1::ListKeysRequest {}).map_err(no_quorum)?;
    let own = |named: v1::NamedKey| {
        let key = named.key.filter(|key| key.owner == person.name)?;
        Some((named.name, hex::encode(&key.public_key)))
    };
    Ok(Approver { owner: person.name.clone(), keys: response.keys.into_iter().filter_map(own).collect() })
}

/// Returns the result in words.
async fn execute(node: &Node, person: &Identity, action: &OperatorAction, form: ActionForm) -> Result<String, Status> {
    let name = |service: &Option<ServiceId>| service.as_ref().map(ToString::to_string).unwrap_or_default();
    let order = |run: &RunId, order| v1::ControlRunRequest { run: run.to_string(), operation: Some(order) };
    match action {
        OperatorAction::Approve(run, _) => {
            let request = v1::ApproveRequest { run: run.to_string(), approval: Some(approval(form)?) };
            let response = at_leader!(node, person, approve, approvals::approve, request)?;
            Ok(action::approval_result(run, response.missing))
        }
        OperatorAction::Pause(run) => {
            let request = order(run, Operation::Pause(v1::Nothing {}));
            let response = at_leader!(node, person, control_run, control::control_run, request)?;
            Ok(action::pause_result(run, &response.unacknowledged, Duration::from_millis(response.silent_after_ms)))
        }
        OperatorAction::Resume(run) => {
            at_leader!(node, person, control_run, control::control_run, order(run, Operation::Resume(v1::Nothing {})))?;
            Ok(action::resume_result(run))
        }
        OperatorAction::Freeze(service) => {
            let duration_ms = u64::from(form.minutes) * 60_000;
            let request = v1::FreezeRequest { service: name(service), duration_ms, reason: form.reason };
            let response = at_leader!(node, person, freeze, freeze::freeze, request)?;
            let (until, silent_after) =
                (Timestamp::from_millis(response.until), Duration::from_millis(response.silent_after_ms));
            Ok(action::freeze_result(service.as_ref(), until, &response.unacknowledged, silent_after))
        }
        OperatorAction::Unfreeze(service) => {
            at_leader!(node, person, unfreeze, freeze::unfreeze, v1::UnfreezeRequest { service: name(service) })?;
            Ok(action::unfreeze_result(service.as_ref()))
        }
    }
}

/// The subject and the expiry are those of the form, so a signature over any other text does not verify.
fn approval(form: ActionForm) -> Result<v1::Approval, Status> {
    let signature = hex::decode(&form.signature).map_err(|_| Status::invalid_argument("the signature is not hex"))?;
    let expires_at = actions::expiry(&form.subject, Timestamp::from_millis(form.shown_at)).as_millis();
    Ok(v1::Approval { key: form.key, subject: form.subject, expires_at, signature, ..Default::default() })
}

/// For a read, before anything is sent.
fn no_quorum(status: Status) -> Status {
    if !is_leader_unavailable(&status) {
        return status;
    }
    Status::unavailable(format!("Nothing was changed: no majority of the coordinators answers ({}).", status.message()))
}

/// For a request that was sent.
fn outcome_unknown(status: Status) -> Status {
    if !is_leader_unavailable(&status) {
        return status;
    }
    Status::unavailable(format!(
        "It is not known whether this was carried out ({}). Check the current state before you try again.",
        status.message()
    ))
}
