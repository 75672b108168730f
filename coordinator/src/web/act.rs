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
use mesh_view::action::{self, NotNow, Offer, OperatorAction};
use mesh_view::page::act::{self, Confirmation, Rights, Signer};
use mesh_view::present;
use mesh_view::status::View;
use serde::Deserialize;
use tokio::time::timeout;
use tonic::Status;
use v1::control_run_request::Order;

use super::forms::{self, Forms, Shown};
use super::pages::Refused;
use super::read::{Reader, is_lost, unreadable};
use super::{BrowserKeys, Viewer};
use crate::node::Node;
use crate::operator::route::{self, Route, pass_on};
use crate::operator::why::freeze;
use crate::operator::{approvals, control, reads};
use crate::sign_in;

/// Covers a commit and the wait for the agents after a pause.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);

/// The leader's answer to the person. The caller has checked the role.
macro_rules! at_leader {
    ($node:expr, $person:expr, $method:ident, $handler:path, $request:expr) => {{
        let request = $request;
        let asked = async {
            match route::route($node, false).await? {
                Route::Here => match $node.peers.denials().refusal($person) {
                    Some(reason) => Err(Status::permission_denied(reason)),
                    None => $handler($node, $person, request).await,
                },
                Route::There(mut leader) => {
                    leader.$method(pass_on($person, request)).await.map(tonic::Response::into_inner)
                }
            }
        };
        let answered = timeout(ANSWER_WITHIN, asked).await;
        answered.unwrap_or_else(|_| Err(Status::unavailable("the leader has not answered in time")))
    }};
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Target {
    run: Option<RunId>,
    step: Option<StepId>,
    service: Option<ServiceId>,
}

/// A form as the browser sends it.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Filled {
    token: String,
    subject: String,
    shown_at: u64,
    minutes: u32,
    reason: String,
    key: String,
    /// Hex.
    signature: String,
}

pub async fn ask(
    State(reader): State<Arc<Reader>>,
    Extension(forms): Extension<Arc<Forms>>,
    Extension(Viewer(person)): Extension<Viewer>,
    Extension(browser_keys): Extension<BrowserKeys>,
    Path(verb): Path<String>,
    Query(target): Query<Target>,
    headers: HeaderMap,
) -> Response {
    let node = reader.node();
    let page = async {
        let action = allowed(&person, &verb, target, browser_keys)?;
        let (offer, at) = offer(node, &person, &action).await?;
        let signer = signer(node, &person).await?;
        let session = sign_in::cookies(&headers, node.id);
        let shown =
            Shown { person: &person, session: &session, path: &act::path(&action), subject: &offer.subject, at };
        let (mesh, token) = (&node.mesh, &forms.token(shown));
        Ok(act::confirm(&Confirmation { mesh, action: &action, offer: &offer, signer: &signer, shown_at: at, token }))
    };
    answer(node, page.await)
}

#[expect(clippy::too_many_arguments, reason = "each is a part of the request")]
pub async fn confirm(
    State(reader): State<Arc<Reader>>,
    Extension(forms): Extension<Arc<Forms>>,
    Extension(Viewer(person)): Extension<Viewer>,
    Extension(browser_keys): Extension<BrowserKeys>,
    Path(verb): Path<String>,
    Query(target): Query<Target>,
    headers: HeaderMap,
    Form(filled): Form<Filled>,
) -> Response {
    let node = reader.node();
    let page = async {
        let action = allowed(&person, &verb, target, browser_keys)?;
        let (session, at) = (sign_in::cookies(&headers, node.id), Timestamp::from_millis(filled.shown_at));
        let shown =
            Shown { person: &person, session: &session, path: &act::path(&action), subject: &filled.subject, at };
        if !forms.is_own_origin(&headers) || !forms.is_genuine(shown, &filled.token) {
            return Err(Status::permission_denied(
                "Nothing was changed: this coordinator did not make this form for your session. Open the action again.",
            ));
        }
        let (offer, now) = offer(node, &person, &action).await?;
        if !forms::is_fresh(at, now) {
            return Err(Status::aborted(
                "Nothing was changed: the form is older than 5 minutes. Open the action again.",
            ));
        }
        if !offer.is_still(&filled.subject) {
            return Err(Status::aborted(
                "Nothing was changed: the state is no longer the one that you were shown. Open the action again.",
            ));
        }
        let said = carry_out(node, &person, &action, filled).await.map_err(outcome_unknown)?;
        tracing::info!(%person, action = act::path(&action), "a person has acted on the web page");
        Ok(act::done(&node.mesh, &action, &said))
    };
    answer(node, page.await)
}

/// `/key`.
pub async fn key(
    State(reader): State<Arc<Reader>>,
    Extension(Viewer(person)): Extension<Viewer>,
    Extension(BrowserKeys(is_on)): Extension<BrowserKeys>,
) -> Response {
    let node = reader.node();
    if !Rights(Some(person.role)).may_approve() {
        return answer(node, Err(not_allowed(&person, "approve")));
    }
    if !is_on {
        return answer(node, Err(no_browser_keys("meshctl run approve RUN")));
    }
    answer(node, signer(node, &person).await.map(|signer| act::key(&node.mesh, &signer)))
}

fn answer(node: &Node, page: Result<String, Status>) -> Response {
    page.map(Html).map_err(|status| Refused(node.mesh.clone(), status)).into_response()
}

/// The action that the address names, if the person's role allows it.
fn allowed(
    person: &Identity,
    verb: &str,
    target: Target,
    BrowserKeys(signs): BrowserKeys,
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
    if let (OperatorAction::Approve(run, step), false) = (&action, signs) {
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
async fn offer(node: &Node, person: &Identity, action: &OperatorAction) -> Result<(Offer, Timestamp), Status> {
    let (offer, now) = match action {
        OperatorAction::Approve(id, step) => {
            let (run, now) = run(node, person, id).await?;
            (Offer::approve(&run, step.as_ref(), &person.name), now)
        }
        OperatorAction::Pause(id) => run(node, person, id).await.map(|(run, now)| (Offer::pause(&run), now))?,
        OperatorAction::Resume(id) => run(node, person, id).await.map(|(run, now)| (Offer::resume(&run), now))?,
        OperatorAction::Freeze(id) => {
            status(node, person).await.map(|view| (Offer::freeze(&view, id.as_ref()), view.now))?
        }
        OperatorAction::Unfreeze(id) => {
            status(node, person).await.map(|view| (Offer::unfreeze(&view, id.as_ref()), view.now))?
        }
    };
    let refused = |NotNow { message, details, hint }| {
        let reasons: Vec<String> = std::iter::once(message).chain(details).chain(hint).collect();
        Status::aborted(format!("Nothing was changed: {}.", reasons.join("; ")))
    };
    Ok((offer.map_err(refused)?, now))
}

async fn run(node: &Node, person: &Identity, id: &RunId) -> Result<(Run, Timestamp), Status> {
    let request = v1::GetRunRequest { run: id.to_string() };
    let answer = at_leader!(node, person, get_run, reads::get_run, request).map_err(no_quorum)?;
    Ok((present(answer.run, "run").map_err(unreadable)?, Timestamp::from_millis(answer.now)))
}

async fn status(node: &Node, person: &Identity) -> Result<View, Status> {
    let answer = at_leader!(node, person, get_status, reads::get_status, v1::GetStatusRequest::default());
    View::of(answer.map_err(no_quorum)?).map_err(unreadable)
}

async fn signer(node: &Node, person: &Identity) -> Result<Signer, Status> {
    let answer = at_leader!(node, person, list_keys, reads::list_keys, v1::ListKeysRequest {}).map_err(no_quorum)?;
    let own = |named: v1::NamedKey| {
        let key = named.key.filter(|key| key.owner == person.name)?;
        Some((named.name, hex::encode(&key.public_key)))
    };
    Ok(Signer { owner: person.name.clone(), keys: answer.keys.into_iter().filter_map(own).collect() })
}

/// Returns the result in words.
async fn carry_out(node: &Node, person: &Identity, action: &OperatorAction, filled: Filled) -> Result<String, Status> {
    let name = |service: &Option<ServiceId>| service.as_ref().map(ToString::to_string).unwrap_or_default();
    let order = |run: &RunId, order| v1::ControlRunRequest { run: run.to_string(), order: Some(order) };
    match action {
        OperatorAction::Approve(run, _) => {
            let request = v1::ApproveRequest { run: run.to_string(), approval: Some(approval(filled)?) };
            let answer = at_leader!(node, person, approve, approvals::approve, request)?;
            Ok(action::approved(run, answer.missing))
        }
        OperatorAction::Pause(run) => {
            let request = order(run, Order::Pause(v1::Nothing {}));
            let answer = at_leader!(node, person, control_run, control::control_run, request)?;
            Ok(action::paused(run, &answer.unacknowledged, Duration::from_millis(answer.silent_after_ms)))
        }
        OperatorAction::Resume(run) => {
            at_leader!(node, person, control_run, control::control_run, order(run, Order::Resume(v1::Nothing {})))?;
            Ok(action::resumed(run))
        }
        OperatorAction::Freeze(service) => {
            let lasting_ms = u64::from(filled.minutes) * 60_000;
            let request = v1::FreezeRequest { service: name(service), lasting_ms, reason: filled.reason };
            let answer = at_leader!(node, person, freeze, freeze::freeze, request)?;
            let (until, silent_after) =
                (Timestamp::from_millis(answer.until), Duration::from_millis(answer.silent_after_ms));
            Ok(action::frozen(service.as_ref(), until, &answer.unacknowledged, silent_after))
        }
        OperatorAction::Unfreeze(service) => {
            at_leader!(node, person, unfreeze, freeze::unfreeze, v1::UnfreezeRequest { service: name(service) })?;
            Ok(action::unfrozen(service.as_ref()))
        }
    }
}

/// The subject and the expiry are those of the form, so a signature over any other text does not verify.
fn approval(filled: Filled) -> Result<v1::Approval, Status> {
    let signature = hex::decode(&filled.signature).map_err(|_| Status::invalid_argument("the signature is not hex"))?;
    let expires_at = act::expiry(&filled.subject, Timestamp::from_millis(filled.shown_at)).as_millis();
    Ok(v1::Approval { key: filled.key, subject: filled.subject, expires_at, signature, ..Default::default() })
}

/// For a read, before anything is sent.
fn no_quorum(status: Status) -> Status {
    if !is_lost(&status) {
        return status;
    }
    Status::unavailable(format!("Nothing was changed: no majority of the coordinators answers ({}).", status.message()))
}

/// For a request that was sent.
fn outcome_unknown(status: Status) -> Status {
    if !is_lost(&status) {
        return status;
    }
    Status::unavailable(format!(
        "It is not known whether this was carried out ({}). Check the current state before you try again.",
        status.message()
    ))
}
