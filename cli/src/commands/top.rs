//! `top`: the web page's content on a terminal, also over ssh.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use futures::future::{FutureExt, LocalBoxFuture};
use mesh_core::model::ids::RunId;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use ratatui::{DefaultTerminal, Frame};
use tokio::sync::{mpsc, watch};

use super::Context;
use super::follow::pace_of;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::Mesh;
use crate::pace::Pace;
use crate::render::status::View;
use crate::render::top::{self, Going, Place, Shown};

mod act;

use act::{Answer, Question};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Runs that are shown step by step.
const GOING_MAX: usize = 4;
const KEYS_MAX: usize = 64;
/// Lines of a page.
const PAGE: usize = 10;

pub async fn top(context: &Context, once: bool) -> Outcome {
    let mesh = context.mesh()?;
    if once {
        let shown = look(&mesh, &mut BTreeMap::new()).await?;
        context.output.either(&shown.view.json(), || top::whole(&shown, context.output.paint.width))?;
        return Ok(Exit::Ok);
    }
    if context.output.json || !std::io::stdout().is_terminal() {
        return Err(Failure::usage("`top` needs a terminal").hint("`meshctl top --once` prints it once"));
    }
    // An error here is easier to read than on a screen that is drawn over.
    let first = look(&mesh, &mut BTreeMap::new()).await?;
    let mut terminal =
        ratatui::try_init().map_err(|error| Failure::failed(format!("the terminal cannot be used: {error}")))?;
    let ended = stay(context, &mut terminal, &mesh, first).await;
    ratatui::restore();
    ended
}

/// What the screen shows.
enum Screen<'a> {
    Mesh,
    /// A call is in flight, and its result decides the next screen. The person can still leave.
    Waiting(LocalBoxFuture<'a, Screen<'a>>),
    Asking(Question),
    Result(String),
}

impl Screen<'_> {
    fn failed(failure: Failure) -> Self {
        let hint = failure.hint.as_ref().map(|hint| format!("\n{hint}")).unwrap_or_default();
        Self::Result(format!("error: {failure}{hint}"))
    }

    /// Returns false if a part of a question is not on the screen.
    fn draw(&self, shown: &Shown, place: Place, frame: &mut Frame<'_>) -> bool {
        let area = frame.area();
        let (text, keys) = match self {
            Self::Mesh => {
                top::draw(shown, place, area, frame.buffer_mut());
                return true;
            }
            Self::Waiting(_) => {
                ("Waiting for the mesh …".to_owned(), "Ctrl-C end; a request that was sent still counts")
            }
            Self::Asking(question) => (question.text(), "Enter confirm  Esc cancel"),
            Self::Result(said) => (said.clone(), "Enter or Esc back"),
        };
        top::draw_dialog(shown, &text, keys, area, frame.buffer_mut())
    }

    /// The screen that follows a call. Never ready on other screens.
    async fn next(&mut self) -> Self {
        match self {
            Self::Waiting(call) => call.await,
            Self::Mesh | Self::Asking(_) | Self::Result(_) => std::future::pending().await,
        }
    }
}

async fn stay(context: &Context, terminal: &mut DefaultTerminal, mesh: &Mesh, first: Shown) -> Outcome {
    let (sender, mut looks) = watch::channel(first);
    tokio::spawn(keep_looking(context.mesh()?, sender));
    let mut keys = keys();
    let (mut place, mut screen, mut fits) = (Place::default(), Screen::Mesh, true);
    loop {
        let drawn = terminal.draw(|frame| fits = screen.draw(&looks.borrow(), place, frame));
        drawn.map_err(|error| Failure::failed(format!("the terminal cannot be written: {error}")))?;
        let key = tokio::select! {
            changed = looks.changed() => if changed.is_err() { return Ok(Exit::Ok) } else { continue },
            next = screen.next() => { screen = next; continue },
            key = keys.recv() => match key {
                Some(Event::Key(key)) if key.kind != KeyEventKind::Release => key,
                // Another size is drawn in the next round.
                Some(_) => continue,
                None => return Ok(Exit::Ok),
            },
        };
        let view = &looks.borrow().view;
        screen = match screen {
            Screen::Mesh => match act::wish(key, view, place) {
                Some(Ok(wish)) => {
                    let asked = act::ask(context, mesh, wish);
                    Screen::Waiting(asked.map(|asked| asked.map_or_else(Screen::failed, Screen::Asking)).boxed_local())
                }
                Some(Err(failure)) => Screen::failed(failure),
                None => {
                    let Some(next) = pressed(place, key, view.services.len()) else { return Ok(Exit::Ok) };
                    place = next;
                    Screen::Mesh
                }
            },
            Screen::Asking(mut question) => match question.press(key) {
                Answer::Confirmed if fits => {
                    let done = act::carry_out(context, mesh, question);
                    Screen::Waiting(done.map(|done| done.map_or_else(Screen::failed, Screen::Result)).boxed_local())
                }
                Answer::Confirmed | Answer::Typing => Screen::Asking(question),
                Answer::Cancelled => Screen::Mesh,
            },
            Screen::Waiting(_) | Screen::Result(_) if interrupts(key) => return Ok(Exit::Ok),
            Screen::Result(_) if matches!(key.code, KeyCode::Enter | KeyCode::Esc) => Screen::Mesh,
            same @ (Screen::Waiting(_) | Screen::Result(_)) => same,
        };
    }
}

fn interrupts(key: KeyEvent) -> bool {
    key.modifiers.contains(KeyModifiers::CONTROL) && key.code == KeyCode::Char('c')
}

/// On a thread of its own: reading a key blocks.
fn keys() -> mpsc::Receiver<Event> {
    let (sender, keys) = mpsc::channel(KEYS_MAX);
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            if sender.blocking_send(event).is_err() {
                return;
            }
        }
    });
    keys
}

/// The position after a key press. `None` means quit.
fn pressed(place: Place, key: KeyEvent, services: usize) -> Option<Place> {
    let last = services.saturating_sub(1);
    let (chosen, scrolled) = (place.chosen, place.scrolled);
    #[expect(clippy::wildcard_enum_match_arm, reason = "other keys do nothing")]
    match key.code {
        _ if interrupts(key) => None,
        KeyCode::Char('q') => None,
        KeyCode::Esc | KeyCode::Left | KeyCode::Backspace if place.inside => {
            Some(Place { inside: false, scrolled: 0, ..place })
        }
        KeyCode::Esc => None,
        KeyCode::Up | KeyCode::Char('k') if place.inside => {
            Some(Place { scrolled: scrolled.saturating_sub(1), ..place })
        }
        KeyCode::Down | KeyCode::Char('j') if place.inside => {
            Some(Place { scrolled: scrolled.saturating_add(1), ..place })
        }
        KeyCode::Up | KeyCode::Char('k') => {
            Some(Place { chosen: chosen.saturating_sub(1), scrolled: 0, moved: true, ..place })
        }
        KeyCode::Down | KeyCode::Char('j') => {
            Some(Place { chosen: chosen.saturating_add(1).min(last), scrolled: 0, moved: true, ..place })
        }
        KeyCode::PageUp => Some(Place { scrolled: scrolled.saturating_sub(PAGE), moved: false, ..place }),
        KeyCode::PageDown => Some(Place { scrolled: scrolled.saturating_add(PAGE), moved: false, ..place }),
        KeyCode::Enter | KeyCode::Right if services > 0 => Some(Place { inside: true, scrolled: 0, ..place }),
        _ => Some(place),
    }
}

/// Refreshes the data periodically. On failure the last data stays, with the reason why it is out of date.
async fn keep_looking(mesh: Mesh, sender: watch::Sender<Shown>) {
    let mut paces = BTreeMap::new();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        match look(&mesh, &mut paces).await {
            Ok(shown) => sender.send_replace(shown),
            Err(failure) => {
                sender.send_modify(|shown| {
                    shown.lost = Some(format!("no answer, so this screen is out of date: {failure}"))
                });
                continue;
            }
        };
    }
}

async fn look(mesh: &Mesh, paces: &mut BTreeMap<RunId, Pace>) -> Result<Shown, Failure> {
    let view = View::of(mesh.status(false).await?)?;
    let runs = view.services.iter().filter_map(|(id, service)| Some((id, service.current_run.clone()?)));
    let mut going = Vec::new();
    for (service, id) in runs.take(GOING_MAX) {
        // It may have ended a moment ago.
        let Ok(run) = mesh.run(&id).await else { continue };
        let pace = match paces.get(&id) {
            Some(pace) => pace.clone(),
            None => {
                let pace = pace_of(mesh, &id).await.unwrap_or_default();
                paces.insert(id, pace.clone());
                pace
            }
        };
        let waits = view.runs.get(service).map(|(_, waits)| waits.clone()).unwrap_or_default();
        going.push(Going { run, waits, pace });
    }
    paces.retain(|id, _| going.iter().any(|going| going.run.id == *id));
    Ok(Shown { view, going, lost: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn go(place: Place, code: KeyCode) -> Option<Place> {
        pressed(place, KeyEvent::new(code, KeyModifiers::NONE), 3)
    }

    #[test]
    fn keys_choose_a_service_look_into_it_and_come_back() {
        let second = go(Place::default(), KeyCode::Down).expect("it stays");
        assert_eq!(second.chosen, 1);
        let last = (0..9).fold(second, |place, _| go(place, KeyCode::Char('j')).expect("it stays"));
        assert_eq!(last.chosen, 2, "there are three");
        let inside = go(second, KeyCode::Enter).expect("it stays");
        assert!(
            inside.inside && go(inside, KeyCode::Down).is_some_and(|place| place.scrolled == 1 && place.chosen == 1)
        );
        assert_eq!(go(inside, KeyCode::Esc), Some(second));
        assert_eq!(go(second, KeyCode::Esc), None);
        assert_eq!(pressed(inside, KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL), 3), None);
    }
}
