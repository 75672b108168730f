//! `top`: the web page's content on a terminal, also over ssh.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use mesh_core::ids::RunId;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use tokio::sync::{mpsc, watch};

use super::Context;
use super::follow::pace_of;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::Mesh;
use crate::pace::Pace;
use crate::render::status::View;
use crate::render::top::{self, Going, Place, Shown};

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
    let ended = stay(&mut terminal, mesh, first).await;
    ratatui::restore();
    ended
}

async fn stay(terminal: &mut DefaultTerminal, mesh: Mesh, first: Shown) -> Outcome {
    let (sender, mut looks) = watch::channel(first);
    tokio::spawn(keep_looking(mesh, sender));
    let mut keys = keys();
    let mut place = Place::default();
    loop {
        let drawn = terminal.draw(|frame| {
            let area = frame.area();
            top::draw(&looks.borrow(), place, area, frame.buffer_mut());
        });
        drawn.map_err(|error| Failure::failed(format!("the terminal cannot be written: {error}")))?;
        tokio::select! {
            changed = looks.changed() => if changed.is_err() { return Ok(Exit::Ok) },
            key = keys.recv() => match key {
                Some(Event::Key(key)) if key.kind != KeyEventKind::Release => {
                    let services = looks.borrow().view.services.len();
                    match pressed(place, key, services) {
                        Some(next) => place = next,
                        None => return Ok(Exit::Ok),
                    }
                }
                // Another size is drawn in the next round.
                Some(_) => {}
                None => return Ok(Exit::Ok),
            },
        }
    }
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
    let interrupts = key.modifiers.contains(KeyModifiers::CONTROL) && key.code == KeyCode::Char('c');
    let last = services.saturating_sub(1);
    let (chosen, scrolled) = (place.chosen, place.scrolled);
    #[expect(clippy::wildcard_enum_match_arm, reason = "other keys do nothing")]
    match key.code {
        _ if interrupts => None,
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
