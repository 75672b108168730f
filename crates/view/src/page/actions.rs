//! The pages on which a person acts. A button elsewhere only leads here. These pages never update themselves, so what a
//! person confirms is what they have read.

use maud::{Markup, PreEscaped, html};
use mesh_core::auth::{AccessRole, approval_message};
use mesh_core::model::time::Timestamp;
use mesh_core::policy::progress::pending_prompts;
use mesh_core::state::run::Run;

use super::{SIGNING_SCRIPT, command, document, format_time, inline_code};
use crate::action::{ActionPrompt, OperatorAction, needs_approval, signature_lifetime};
use crate::text;

/// The lengths of a freeze, in minutes. `meshctl freeze` takes any.
const FREEZE_DURATIONS: [(u32, &str); 5] =
    [(30, "30 minutes"), (60, "1 hour"), (240, "4 hours"), (720, "12 hours"), (1440, "1 day")];

/// The role with which the visitor can act now. The default is read-only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Permissions(pub Option<AccessRole>);

impl Permissions {
    pub fn may_approve(self) -> bool {
        self.0.is_some_and(|role| mesh_core::auth::is_allowed(role, "/mesh.v1.Operator/Approve"))
    }

    /// A button for each action that the role allows.
    pub(super) fn buttons(self, actions: impl IntoIterator<Item = OperatorAction>) -> Markup {
        let actions: Vec<OperatorAction> =
            actions.into_iter().filter(|action| self.0.is_some_and(|role| action.is_allowed(role))).collect();
        html! {
            @if !actions.is_empty() { p.buttons { @for action in &actions { a.button href=(path(action)) { (label(action)) " …" } } } }
        }
    }

    pub(super) fn run_buttons(self, run: &Run) -> Markup {
        if run.state.is_terminal() {
            return html! {};
        }
        let mut actions: Vec<OperatorAction> =
            pending_prompts(run).map(|(step, _)| OperatorAction::Approve(run.id.clone(), Some(step.clone()))).collect();
        if actions.is_empty() && needs_approval(run) {
            actions.push(OperatorAction::Approve(run.id.clone(), None));
        }
        actions.push(OperatorAction::pause_or_resume(run));
        self.buttons(actions)
    }
}

/// The person who signs, and their enrolled keys.
#[derive(Clone, Debug)]
pub struct Approver {
    pub owner: String,
    /// The name of each key, and its public key in hex.
    pub keys: Vec<(String, String)>,
}

/// A form that asks for a confirmation.
#[derive(Clone, Debug)]
pub struct ConfirmationForm<'a> {
    pub mesh: &'a str,
    pub action: &'a OperatorAction,
    pub prompt: &'a ActionPrompt,
    pub signer: &'a Approver,
    /// The mesh's time.
    pub shown_at: Timestamp,
    /// Proves that the coordinator made this form for this visitor.
    pub token: &'a str,
}

/// Where the action is confirmed and carried out. Names need no escaping in a URL.
pub fn path(action: &OperatorAction) -> String {
    let verb = action.verb();
    match action {
        OperatorAction::Approve(run, Some(step)) => format!("/act/{verb}?run={run}&step={step}"),
        OperatorAction::Approve(run, None) | OperatorAction::Pause(run) | OperatorAction::Resume(run) => {
            format!("/act/{verb}?run={run}")
        }
        OperatorAction::Freeze(Some(service)) | OperatorAction::Unfreeze(Some(service)) => {
            format!("/act/{verb}?service={service}")
        }
        OperatorAction::Freeze(None) | OperatorAction::Unfreeze(None) => format!("/act/{verb}"),
    }
}

/// When the signature on a form that was shown at `shown_at` expires.
pub fn expiry(subject: &str, shown_at: Timestamp) -> Timestamp {
    shown_at.plus(signature_lifetime(subject))
}

pub fn confirm(form: &ConfirmationForm<'_>) -> String {
    let (action, prompt) = (form.action, form.prompt);
    let is_signed = matches!(action, OperatorAction::Approve(..));
    let body = html! {
        main.act {
            p.quiet { "mesh " b { (form.mesh) } ", as " b { (form.signer.owner) } }
            h1 { (prompt.headline) }
            @if !prompt.fields.is_empty() { dl { @for (name, value) in &prompt.fields { dt { (name) } dd { (inline_code(value)) } } } }
            @for note in &prompt.notes { p { (note) } }
            form #confirm method="post" action=(path(action)) {
                input type="hidden" name="subject" value=(prompt.subject);
                input type="hidden" name="shown_at" value=(form.shown_at.as_millis());
                input type="hidden" name="token" value=(form.token);
                @match action {
                    OperatorAction::Approve(..) => { (statement(form)) (confirmation_checkbox()) },
                    OperatorAction::Pause(_) | OperatorAction::Resume(_) | OperatorAction::Unfreeze(_) => (confirmation_checkbox()),
                    OperatorAction::Freeze(_) => (freeze_fields()),
                }
                p.buttons {
                    button.large disabled[is_signed] { (label(action)) }
                    a.button href=(return_path(action)) { "Cancel" }
                }
            }
        }
        @if is_signed { script { (PreEscaped(SIGNING_SCRIPT)) } }
    };
    document(&format!("{} · mesh {}", label(action), form.mesh), false, &body)
}

/// The result of an action.
pub fn result_page(mesh: &str, action: &OperatorAction, message: &str) -> String {
    let body = html! {
        main.act {
            p.quiet { "mesh " b { (mesh) } }
            h1 { (label(action)) }
            p role="status" { (message) }
            p.buttons { a.button href=(return_path(action)) { "See the current state" } }
        }
    };
    document(&format!("{} · mesh {mesh}", label(action)), false, &body)
}

/// `/key`: makes this browser's key, and shows how to enroll it. The script fills in the commands.
pub fn key_page(mesh: &str, signer: &Approver) -> String {
    let body = html! {
        main.act {
            p.quiet { "mesh " b { (mesh) } ", as " b { (signer.owner) } }
            h1 { "This browser's approval key" }
            (key_state(mesh, signer))
            p { button #make .large hidden { "Generate a key" } }
            div #enroll hidden {
                (command("1. Two people check with you that this key is yours. Each signs, and names their own files", ""))
                (command("2. An admin enrolls it with both files", ""))
            }
            p.quiet {
                "The key cannot be exported, and works only at this address. The script that uses it comes from this "
                "coordinator: anybody who controls the coordinator or its address can have the key sign when you open the page."
            }
            p.buttons { a.button href="/" { "Back" } }
        }
        script { (PreEscaped(SIGNING_SCRIPT)) }
    };
    document(&format!("Approval key · mesh {mesh}"), false, &body)
}

/// The script signs the text of `#statement` and nothing else.
fn statement(form: &ConfirmationForm<'_>) -> Markup {
    let expires_at = expiry(&form.prompt.subject, form.shown_at);
    let message = approval_message(form.mesh, &form.prompt.subject, expires_at);
    html! {
        p {
            "You sign this text. It is valid for " (text::duration(signature_lifetime(&form.prompt.subject))) ", until "
            (format_time(expires_at, form.shown_at)) "."
        }
        pre #statement { (String::from_utf8_lossy(&message)) }
        (key_state(form.mesh, form.signer))
        p #help hidden { a href="/key" { "Set up a key for this browser" } ", or use " code { "meshctl run approve" } "." }
        input type="hidden" name="key";
        input type="hidden" name="signature";
    }
}

fn key_state(mesh: &str, signer: &Approver) -> Markup {
    html! {
        p #state role="status" data-mesh=(mesh) data-owner=(signer.owner) { "Signing needs JavaScript." }
        @for (name, public) in &signer.keys { data.enrolled value=(public) hidden { (name) } }
    }
}

/// An action that lets the mesh change something takes two clicks in different places. Another site that opens this
/// page under a person's pointer gets only one.
fn confirmation_checkbox() -> Markup {
    html! { label.check { input type="checkbox" required; "I have read this" } }
}

fn freeze_fields() -> Markup {
    html! {
        label { "For" select name="minutes" { @for (minutes, name) in FREEZE_DURATIONS { option value=(minutes) { (name) } } } }
        label { "Reason, for the audit and for your colleagues" input name="reason" required maxlength="250" autocomplete="off"; }
    }
}

fn label(action: &OperatorAction) -> String {
    match action {
        OperatorAction::Approve(_, Some(step)) => format!("Approve {step}"),
        OperatorAction::Approve(run, None) => format!("Approve {run}"),
        OperatorAction::Pause(run) => format!("Pause {run}"),
        OperatorAction::Resume(run) => format!("Resume {run}"),
        OperatorAction::Freeze(Some(service)) => format!("Freeze {service}"),
        OperatorAction::Freeze(None) => "Freeze the mesh".to_owned(),
        OperatorAction::Unfreeze(Some(service)) => format!("Unfreeze {service}"),
        OperatorAction::Unfreeze(None) => "Unfreeze the mesh".to_owned(),
    }
}

fn return_path(action: &OperatorAction) -> String {
    match action {
        OperatorAction::Approve(run, _) | OperatorAction::Pause(run) | OperatorAction::Resume(run) => {
            format!("/runs/{run}")
        }
        OperatorAction::Freeze(Some(service)) | OperatorAction::Unfreeze(Some(service)) => {
            format!("/services/{service}")
        }
        OperatorAction::Freeze(None) | OperatorAction::Unfreeze(None) => "/".to_owned(),
    }
}
