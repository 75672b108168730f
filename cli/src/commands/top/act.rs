//! Approve, pause and freeze from `top`. A key only opens a question; the person answers it by typing a line.

use std::time::Duration;

use mesh_core::model::ids::RunId;
use mesh_runtime::clock::unix_now;
use mesh_view::action::{self, Offer, OperatorAction};
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use crate::args::lasting;
use crate::commands::Context;
use crate::commands::keys::approval_key;
use crate::failure::Failure;
use crate::mesh::{Mesh, Order};
use crate::render::status::View;
use crate::render::top::{Place, chosen};
use crate::signing::Signer;

/// Longest answer, in bytes: a freeze's reason may have 1,024.
const TYPED_MAX: usize = 1000;

/// An action that waits for the person's answer. It does not change while the screen is refreshed.
pub struct Question {
    action: OperatorAction,
    offer: Offer,
    typed: String,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Answer {
    Typing,
    Cancelled,
    Confirmed,
}

impl Question {
    pub fn text(&self) -> String {
        format!("{}\n\n{}", self.offer, self.prompt())
    }

    fn prompt(&self) -> String {
        let asked = match self.action {
            OperatorAction::Freeze(_) => "Type how long and why, as in `2h database upgrade`".to_owned(),
            OperatorAction::Approve(..)
            | OperatorAction::Pause(_)
            | OperatorAction::Resume(_)
            | OperatorAction::Unfreeze(_) => {
                format!("Type yes to {}", self.action.verb())
            }
        };
        format!("{asked}: {}_", self.typed)
    }

    /// Enter does nothing until the answer is complete.
    pub fn press(&mut self, key: KeyEvent) -> Answer {
        #[expect(clippy::wildcard_enum_match_arm, reason = "other keys do nothing")]
        match key.code {
            KeyCode::Esc => return Answer::Cancelled,
            _ if super::interrupts(key) => return Answer::Cancelled,
            KeyCode::Enter if self.is_complete() => return Answer::Confirmed,
            KeyCode::Backspace => drop(self.typed.pop()),
            KeyCode::Char(letter) if self.typed.len() < TYPED_MAX => self.typed.push(letter),
            _ => {}
        }
        Answer::Typing
    }

    fn is_complete(&self) -> bool {
        if matches!(self.action, OperatorAction::Freeze(_)) { self.freeze().is_some() } else { self.typed == "yes" }
    }

    fn freeze(&self) -> Option<(Duration, &str)> {
        let (time, reason) = self.typed.trim().split_once(' ')?;
        Some((lasting(time).ok()?, reason.trim()))
    }
}

/// Reads the current state, and words the question.
pub async fn ask(context: &Context, mesh: &Mesh, wish: Wish) -> Result<Question, Failure> {
    let action = match wish {
        Wish::Action(action) => action,
        Wish::PauseOrResume(id) => OperatorAction::pause_or_resume(&mesh.run(&id).await?),
    };
    Ok(Question { offer: offer(context, mesh, &action).await?, action, typed: String::new() })
}

/// What a key asks for.
#[derive(Debug, PartialEq, Eq)]
pub enum Wish {
    Action(OperatorAction),
    PauseOrResume(RunId),
}

/// `None` if the key is not that of an action.
pub fn wish(key: KeyEvent, view: &View, place: Place) -> Option<Result<Wish, Failure>> {
    let service = || chosen(view, place).ok_or_else(|| Failure::refused("the mesh has no service"));
    let run = || {
        let (id, service) = service()?;
        let run = service.current_run.as_ref().or(service.procedure.as_ref());
        run.cloned().ok_or_else(|| Failure::refused(format!("{id} has no run in progress")))
    };
    match key.code.as_char().filter(|_| !key.modifiers.contains(KeyModifiers::CONTROL))? {
        'a' => Some(run().map(|run| Wish::Action(OperatorAction::Approve(run, None)))),
        'p' => Some(run().map(Wish::PauseOrResume)),
        'f' => Some(service().map(|(id, _)| Wish::Action(OperatorAction::freeze_or_unfreeze(view, Some(id))))),
        'F' => Some(Ok(Wish::Action(OperatorAction::freeze_or_unfreeze(view, None)))),
        _ => None,
    }
}

/// Carries out a confirmed action, unless the state has changed since the question. Returns the result in words.
pub async fn carry_out(context: &Context, mesh: &Mesh, question: Question) -> Result<String, Failure> {
    let subject = &question.offer.subject;
    if !offer(context, mesh, &question.action).await?.is_still(subject) {
        return Err(Failure::refused("nothing was changed: the state is no longer the one that you were shown"));
    }
    match &question.action {
        OperatorAction::Approve(run, _) => {
            let approval = signer(context)?.sign(mesh.name(), subject, unix_now(), action::valid_for(subject))?;
            Ok(action::approved(run, mesh.approve(run, &approval).await?.1))
        }
        OperatorAction::Pause(run) => {
            let answer = mesh.control(run, Order::Pause).await?;
            Ok(action::paused(run, &answer.unacknowledged, Duration::from_millis(answer.silent_after_ms)))
        }
        OperatorAction::Resume(run) => mesh.control(run, Order::Resume).await.map(|_| action::resumed(run)),
        OperatorAction::Freeze(service) => {
            let (lasting, reason) =
                question.freeze().ok_or_else(|| Failure::usage("a freeze needs a time and a reason"))?;
            let frozen = mesh.freeze(service.as_ref(), lasting, reason).await?;
            Ok(action::frozen(service.as_ref(), frozen.until, &frozen.unacknowledged, frozen.silent_after))
        }
        OperatorAction::Unfreeze(service) => {
            mesh.unfreeze(service.as_ref()).await.map(|()| action::unfrozen(service.as_ref()))
        }
    }
}

async fn offer(context: &Context, mesh: &Mesh, action: &OperatorAction) -> Result<Offer, Failure> {
    let offer = match action {
        OperatorAction::Approve(run, step) => {
            Offer::approve(&mesh.run(run).await?, step.as_ref(), &signer(context)?.owner)
        }
        OperatorAction::Pause(run) => Offer::pause(&mesh.run(run).await?),
        OperatorAction::Resume(run) => Offer::resume(&mesh.run(run).await?),
        OperatorAction::Freeze(service) => Offer::freeze(&View::of(mesh.status(false).await?)?, service.as_ref()),
        OperatorAction::Unfreeze(service) => Offer::unfreeze(&View::of(mesh.status(false).await?)?, service.as_ref()),
    };
    Ok(offer?)
}

/// The key that `meshctl run approve` uses without `--key`.
fn signer(context: &Context) -> Result<Signer, Failure> {
    let named = std::env::var_os("MESH_KEY").map(std::path::PathBuf::from);
    Signer::load(&approval_key(context, named.as_deref())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The question after these keys, and the answer to Enter.
    fn answered(action: OperatorAction, typed: &str) -> (Question, Answer) {
        let offer = Offer { headline: String::new(), facts: Vec::new(), notes: Vec::new(), subject: String::new() };
        let mut question = Question { action, offer, typed: String::new() };
        for letter in typed.chars() {
            assert_eq!(question.press(KeyCode::Char(letter).into()), Answer::Typing, "no single key confirms");
        }
        let answer = question.press(KeyCode::Enter.into());
        (question, answer)
    }

    #[test]
    fn only_yes_and_enter_confirm_an_action() {
        assert_eq!(answered(OperatorAction::Unfreeze(None), "yes").1, Answer::Confirmed);
        for typed in ["", "y", "F", "no", "yes!"] {
            let (mut question, answer) = answered(OperatorAction::Unfreeze(None), typed);
            assert_eq!((answer, question.press(KeyCode::Esc.into())), (Answer::Typing, Answer::Cancelled), "{typed}");
        }
    }

    #[test]
    fn a_freeze_needs_a_time_and_a_reason() {
        let (question, answer) = answered(OperatorAction::Freeze(None), "2h quarterly release");
        assert_eq!(
            (question.freeze(), answer),
            (Some((Duration::from_secs(7200), "quarterly release")), Answer::Confirmed)
        );
        for typed in ["yes", "2h", "2h  ", "soon a release"] {
            assert_eq!(answered(OperatorAction::Freeze(None), typed).1, Answer::Typing, "{typed}");
        }
    }
}
