//! Approve, pause and freeze from `top`. A key only opens a dialog; the user confirms by typing a line.

use std::time::Duration;

use mesh_core::model::ids::RunId;
use mesh_runtime::clock::unix_now;
use mesh_view::action::{self, ActionPrompt, OperatorAction};
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use crate::args::parse_duration;
use crate::commands::Context;
use crate::commands::keys::approval_key;
use crate::failure::Failure;
use crate::mesh::{Mesh, RunControl};
use crate::render::status::MeshStatus;
use crate::render::top::{Cursor, selected};
use crate::signing::Signer;

/// Longest answer, in bytes: a freeze's reason may have 1,024.
const INPUT_LEN_MAX: usize = 1000;

/// An action that waits for the person's answer. It does not change while the screen is refreshed.
pub struct Dialog {
    action: OperatorAction,
    prompt: ActionPrompt,
    input: String,
}

#[derive(Debug, PartialEq, Eq)]
pub enum DialogState {
    Typing,
    Cancelled,
    Confirmed,
}

impl Dialog {
    pub fn text(&self) -> String {
        format!("{}\n\n{}", self.prompt, self.input_line())
    }

    fn input_line(&self) -> String {
        let instruction = match self.action {
            OperatorAction::Freeze(_) => "Type how long and why, as in `2h database upgrade`".to_owned(),
            OperatorAction::Approve(..)
            | OperatorAction::Pause(_)
            | OperatorAction::Resume(_)
            | OperatorAction::Unfreeze(_) => {
                format!("Type yes to {}", self.action.verb())
            }
        };
        format!("{instruction}: {}_", self.input)
    }

    /// Enter does nothing until the answer is complete.
    pub fn handle_key(&mut self, key: KeyEvent) -> DialogState {
        #[expect(clippy::wildcard_enum_match_arm, reason = "other keys do nothing")]
        match key.code {
            KeyCode::Esc => return DialogState::Cancelled,
            _ if super::is_interrupt(key) => return DialogState::Cancelled,
            KeyCode::Enter if self.is_complete() => return DialogState::Confirmed,
            KeyCode::Backspace => drop(self.input.pop()),
            KeyCode::Char(letter) if self.input.len() < INPUT_LEN_MAX => self.input.push(letter),
            _ => {}
        }
        DialogState::Typing
    }

    fn is_complete(&self) -> bool {
        if matches!(self.action, OperatorAction::Freeze(_)) {
            self.parse_freeze().is_some()
        } else {
            self.input == "yes"
        }
    }

    fn parse_freeze(&self) -> Option<(Duration, &str)> {
        let (time, reason) = self.input.trim().split_once(' ')?;
        Some((parse_duration(time).ok()?, reason.trim()))
    }
}

/// Reads the current state, and builds the dialog.
pub async fn open_dialog(context: &Context, mesh: &Mesh, request: ActionRequest) -> Result<Dialog, Failure> {
    let action = match request {
        ActionRequest::Action(action) => action,
        ActionRequest::PauseOrResume(id) => OperatorAction::pause_or_resume(&mesh.run(&id).await?),
    };
    Ok(Dialog { prompt: build_prompt(context, mesh, &action).await?, action, input: String::new() })
}

/// The action that a key requests.
#[derive(Debug, PartialEq, Eq)]
pub enum ActionRequest {
    Action(OperatorAction),
    PauseOrResume(RunId),
}

/// `None` if the key is not that of an action.
pub fn request_for_key(key: KeyEvent, view: &MeshStatus, cursor: Cursor) -> Option<Result<ActionRequest, Failure>> {
    let service = || selected(view, cursor).ok_or_else(|| Failure::refused("the mesh has no service"));
    let run = || {
        let (id, service) = service()?;
        let run = service.current_run.as_ref().or(service.procedure.as_ref());
        run.cloned().ok_or_else(|| Failure::refused(format!("{id} has no run in progress")))
    };
    match key.code.as_char().filter(|_| !key.modifiers.contains(KeyModifiers::CONTROL))? {
        'a' => Some(run().map(|run| ActionRequest::Action(OperatorAction::Approve(run, None)))),
        'p' => Some(run().map(ActionRequest::PauseOrResume)),
        'f' => Some(service().map(|(id, _)| ActionRequest::Action(OperatorAction::freeze_or_unfreeze(view, Some(id))))),
        'F' => Some(Ok(ActionRequest::Action(OperatorAction::freeze_or_unfreeze(view, None)))),
        _ => None,
    }
}

/// Executes a confirmed action, unless the state has changed since the dialog opened. Returns the result message.
pub async fn execute(context: &Context, mesh: &Mesh, dialog: Dialog) -> Result<String, Failure> {
    let subject = &dialog.prompt.subject;
    if !build_prompt(context, mesh, &dialog.action).await?.matches_subject(subject) {
        return Err(Failure::refused("nothing was changed: the state is no longer the one that you were shown"));
    }
    match &dialog.action {
        OperatorAction::Approve(run, _) => {
            let approval =
                load_signer(context)?.sign(mesh.name(), subject, unix_now(), action::signature_lifetime(subject))?;
            Ok(action::approval_result(run, mesh.approve(run, &approval).await?.1))
        }
        OperatorAction::Pause(run) => {
            let response = mesh.control(run, RunControl::Pause).await?;
            Ok(action::pause_result(run, &response.unacknowledged, Duration::from_millis(response.silent_after_ms)))
        }
        OperatorAction::Resume(run) => mesh.control(run, RunControl::Resume).await.map(|_| action::resume_result(run)),
        OperatorAction::Freeze(service) => {
            let (duration, reason) =
                dialog.parse_freeze().ok_or_else(|| Failure::usage("a freeze needs a time and a reason"))?;
            let frozen = mesh.freeze(service.as_ref(), duration, reason).await?;
            Ok(action::freeze_result(service.as_ref(), frozen.until, &frozen.unacknowledged, frozen.silent_after))
        }
        OperatorAction::Unfreeze(service) => {
            mesh.unfreeze(service.as_ref()).await.map(|()| action::unfreeze_result(service.as_ref()))
        }
    }
}

async fn build_prompt(context: &Context, mesh: &Mesh, action: &OperatorAction) -> Result<ActionPrompt, Failure> {
    let prompt = match action {
        OperatorAction::Approve(run, step) => {
            ActionPrompt::approve(&mesh.run(run).await?, step.as_ref(), &load_signer(context)?.owner)
        }
        OperatorAction::Pause(run) => ActionPrompt::pause(&mesh.run(run).await?),
        OperatorAction::Resume(run) => ActionPrompt::resume(&mesh.run(run).await?),
        OperatorAction::Freeze(service) => {
            ActionPrompt::freeze(&MeshStatus::from_proto(mesh.status(false).await?)?, service.as_ref())
        }
        OperatorAction::Unfreeze(service) => {
            ActionPrompt::unfreeze(&MeshStatus::from_proto(mesh.status(false).await?)?, service.as_ref())
        }
    };
    Ok(prompt?)
}

/// The key that `meshctl run approve` uses without `--key`.
fn load_signer(context: &Context) -> Result<Signer, Failure> {
    let key_path = std::env::var_os("MESH_KEY").map(std::path::PathBuf::from);
    Signer::load(&approval_key(context, key_path.as_deref())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Types `input` into a dialog and presses Enter.
    fn submit(action: OperatorAction, input: &str) -> (Dialog, DialogState) {
        let prompt =
            ActionPrompt { headline: String::new(), fields: Vec::new(), notes: Vec::new(), subject: String::new() };
        let mut dialog = Dialog { action, prompt, input: String::new() };
        for letter in input.chars() {
            assert_eq!(dialog.handle_key(KeyCode::Char(letter).into()), DialogState::Typing, "no single key confirms");
        }
        let state = dialog.handle_key(KeyCode::Enter.into());
        (dialog, state)
    }

    #[test]
    fn only_yes_and_enter_confirm_an_action() {
        assert_eq!(submit(OperatorAction::Unfreeze(None), "yes").1, DialogState::Confirmed);
        for input in ["", "y", "F", "no", "yes!"] {
            let (mut dialog, state) = submit(OperatorAction::Unfreeze(None), input);
            assert_eq!(
                (state, dialog.handle_key(KeyCode::Esc.into())),
                (DialogState::Typing, DialogState::Cancelled),
                "{input}"
            );
        }
    }

    #[test]
    fn a_freeze_needs_a_time_and_a_reason() {
        let (dialog, state) = submit(OperatorAction::Freeze(None), "2h quarterly release");
        assert_eq!(
            (dialog.parse_freeze(), state),
            (Some((Duration::from_secs(7200), "quarterly release")), DialogState::Confirmed)
        );
        for input in ["yes", "2h", "2h  ", "soon a release"] {
            assert_eq!(submit(OperatorAction::Freeze(None), input).1, DialogState::Typing, "{input}");
        }
    }
}
