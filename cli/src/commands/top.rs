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
use super::follow::fetch_timings;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::Mesh;
use crate::render::status::MeshStatus;
use crate::render::top::{self, ActiveRun, Cursor, Dashboard};
use crate::timings::StepTimings;

mod actions;

use actions::{Dialog, DialogState};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Runs that are shown step by step.
const ACTIVE_RUNS_MAX: usize = 4;
const KEY_QUEUE_LEN: usize = 64;
/// Lines of a page.
const PAGE_LINES: usize = 10;

pub async fn top(context: &Context, once: bool) -> CommandResult {
    let mesh = context.mesh()?;
    if once {
        let dashboard = fetch_dashboard(&mesh, &mut BTreeMap::new()).await?;
        context.output.emit(&dashboard.view.json(), || top::render_text(&dashboard, context.output.style.width))?;
        return Ok(Exit::Ok);
    }
    if context.output.json || !std::io::stdout().is_terminal() {
        return Err(Failure::usage("`top` needs a terminal").hint("`meshctl top --once` prints it once"));
    }
    // An error here is easier to read than on a screen that is drawn over.
    let first = fetch_dashboard(&mesh, &mut BTreeMap::new()).await?;
    let mut terminal =
        ratatui::try_init().map_err(|error| Failure::failed(format!("the terminal cannot be used: {error}")))?;
    let result = event_loop(context, &mut terminal, &mesh, first).await;
    ratatui::restore();
    result
}

/// What the screen shows.
enum Screen<'a> {
    Dashboard,
    /// A call is in flight, and its result decides the next screen. The person can still leave.
    Waiting(LocalBoxFuture<'a, Screen<'a>>),
    Confirming(Dialog),
    Result(String),
}

impl Screen<'_> {
    fn failed(failure: Failure) -> Self {
        let hint = failure.hint.as_ref().map(|hint| format!("\n{hint}")).unwrap_or_default();
        Self::Result(format!("error: {failure}{hint}"))
    }

    /// Returns false if a dialog does not fit on the screen.
    fn draw(&self, dashboard: &Dashboard, cursor: Cursor, frame: &mut Frame<'_>) -> bool {
        let area = frame.area();
        let (text, keys) = match self {
            Self::Dashboard => {
                top::draw(dashboard, cursor, area, frame.buffer_mut());
                return true;
            }
            Self::Waiting(_) => {
                ("Waiting for the mesh …".to_owned(), "Ctrl-C quit; a request that was sent is not cancelled")
            }
            Self::Confirming(dialog) => (dialog.text(), "Enter confirm  Esc cancel"),
            Self::Result(message) => (message.clone(), "Enter or Esc back"),
        };
        top::draw_dialog(dashboard, &text, keys, area, frame.buffer_mut())
    }

    /// The screen that follows a call. Never ready on other screens.
    async fn next(&mut self) -> Self {
        match self {
            Self::Waiting(call) => call.await,
            Self::Dashboard | Self::Confirming(_) | Self::Result(_) => std::future::pending().await,
        }
    }
}

async fn event_loop(context: &Context, terminal: &mut DefaultTerminal, mesh: &Mesh, first: Dashboard) -> CommandResult {
    let (sender, mut updates) = watch::channel(first);
    tokio::spawn(poll_dashboard(context.mesh()?, sender));
    let mut keys = spawn_key_reader();
    let (mut cursor, mut screen, mut fits) = (Cursor::default(), Screen::Dashboard, true);
    loop {
        let draw_result = terminal.draw(|frame| fits = screen.draw(&updates.borrow(), cursor, frame));
        draw_result.map_err(|error| Failure::failed(format!("the terminal cannot be written: {error}")))?;
        let key = tokio::select! {
            changed = updates.changed() => if changed.is_err() { return Ok(Exit::Ok) } else { continue },
            next = screen.next() => { screen = next; continue },
            key = keys.recv() => match key {
                Some(Event::Key(key)) if key.kind != KeyEventKind::Release => key,
                // After a resize, the next iteration redraws.
                Some(_) => continue,
                None => return Ok(Exit::Ok),
            },
        };
        let view = &updates.borrow().view;
        screen = match screen {
            Screen::Dashboard => match actions::request_for_key(key, view, cursor) {
                Some(Ok(request)) => {
                    let prepared = actions::open_dialog(context, mesh, request);
                    Screen::Waiting(
                        prepared.map(|prepared| prepared.map_or_else(Screen::failed, Screen::Confirming)).boxed_local(),
                    )
                }
                Some(Err(failure)) => Screen::failed(failure),
                None => {
                    let Some(next) = handle_key(cursor, key, view.services.len()) else { return Ok(Exit::Ok) };
                    cursor = next;
                    Screen::Dashboard
                }
            },
            Screen::Confirming(mut dialog) => match dialog.handle_key(key) {
                DialogState::Confirmed if fits => {
                    let done = actions::execute(context, mesh, dialog);
                    Screen::Waiting(done.map(|done| done.map_or_else(Screen::failed, Screen::Result)).boxed_local())
                }
                DialogState::Confirmed | DialogState::Typing => Screen::Confirming(dialog),
                DialogState::Cancelled => Screen::Dashboard,
            },
            Screen::Waiting(_) | Screen::Result(_) if is_interrupt(key) => return Ok(Exit::Ok),
            Screen::Result(_) if matches!(key.code, KeyCode::Enter | KeyCode::Esc) => Screen::Dashboard,
            same @ (Screen::Waiting(_) | Screen::Result(_)) => same,
        };
    }
}

fn is_interrupt(key: KeyEvent) -> bool {
    key.modifiers.contains(KeyModifiers::CONTROL) && key.code == KeyCode::Char('c')
}

/// On a thread of its own: reading a key blocks.
fn spawn_key_reader() -> mpsc::Receiver<Event> {
    let (sender, keys) = mpsc::channel(KEY_QUEUE_LEN);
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
fn handle_key(cursor: Cursor, key: KeyEvent, services: usize) -> Option<Cursor> {
    let last = services.saturating_sub(1);
    let (selected, scroll) = (cursor.selected, cursor.scroll);
    #[expect(clippy::wildcard_enum_match_arm, reason = "other keys do nothing")]
    match key.code {
        _ if is_interrupt(key) => None,
        KeyCode::Char('q') => None,
        KeyCode::Esc | KeyCode::Left | KeyCode::Backspace if cursor.in_detail => {
            Some(Cursor { in_detail: false, scroll: 0, ..cursor })
        }
        KeyCode::Esc => None,
        KeyCode::Up | KeyCode::Char('k') if cursor.in_detail => {
            Some(Cursor { scroll: scroll.saturating_sub(1), ..cursor })
        }
        KeyCode::Down | KeyCode::Char('j') if cursor.in_detail => {
            Some(Cursor { scroll: scroll.saturating_add(1), ..cursor })
        }
        KeyCode::Up | KeyCode::Char('k') => {
            Some(Cursor { selected: selected.saturating_sub(1), scroll: 0, selection_changed: true, ..cursor })
        }
        KeyCode::Down | KeyCode::Char('j') => Some(Cursor {
            selected: selected.saturating_add(1).min(last),
            scroll: 0,
            selection_changed: true,
            ..cursor
        }),
        KeyCode::PageUp => {
            Some(Cursor { scroll: scroll.saturating_sub(PAGE_LINES), selection_changed: false, ..cursor })
        }
        KeyCode::PageDown => {
            Some(Cursor { scroll: scroll.saturating_add(PAGE_LINES), selection_changed: false, ..cursor })
        }
        KeyCode::Enter | KeyCode::Right if services > 0 => Some(Cursor { in_detail: true, scroll: 0, ..cursor }),
        _ => Some(cursor),
    }
}

/// Refreshes the data periodically. On failure the last data stays, with the reason why it is out of date.
async fn poll_dashboard(mesh: Mesh, sender: watch::Sender<Dashboard>) {
    let mut timings_by_run = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        match fetch_dashboard(&mesh, &mut timings_by_run).await {
            Ok(dashboard) => sender.send_replace(dashboard),
            Err(failure) => {
                sender.send_modify(|dashboard| {
                    dashboard.stale_reason = Some(format!("no answer, so this screen is out of date: {failure}"))
                });
                continue;
            }
        };
    }
}

async fn fetch_dashboard(mesh: &Mesh, timings_by_run: &mut BTreeMap<RunId, StepTimings>) -> Result<Dashboard, Failure> {
    let view = MeshStatus::from_proto(mesh.status(false).await?)?;
    let runs = view.services.iter().filter_map(|(id, service)| Some((id, service.current_run.clone()?)));
    let mut active_runs = Vec::new();
    for (service, id) in runs.take(ACTIVE_RUNS_MAX) {
        // It may have ended a moment ago.
        let Ok(run) = mesh.run(&id).await else { continue };
        let timings = match timings_by_run.get(&id) {
            Some(timings) => timings.clone(),
            None => {
                let timings = fetch_timings(mesh, &id).await.unwrap_or_default();
                timings_by_run.insert(id, timings.clone());
                timings
            }
        };
        let waits = view.runs.get(service).map(|(_, waits)| waits.clone()).unwrap_or_default();
        active_runs.push(ActiveRun { run, waits, timings });
    }
    timings_by_run.retain(|id, _| active_runs.iter().any(|active| active.run.id == *id));
    Ok(Dashboard { view, active_runs, stale_reason: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn press(cursor: Cursor, code: KeyCode) -> Option<Cursor> {
        handle_key(cursor, KeyEvent::new(code, KeyModifiers::NONE), 3)
    }

    #[test]
    fn keys_select_a_service_open_its_details_and_return() {
        let second = press(Cursor::default(), KeyCode::Down).expect("it stays");
        assert_eq!(second.selected, 1);
        let last = (0..9).fold(second, |cursor, _| press(cursor, KeyCode::Char('j')).expect("it stays"));
        assert_eq!(last.selected, 2, "there are three");
        let detail = press(second, KeyCode::Enter).expect("it stays");
        assert!(
            detail.in_detail
                && press(detail, KeyCode::Down).is_some_and(|cursor| cursor.scroll == 1 && cursor.selected == 1)
        );
        assert_eq!(press(detail, KeyCode::Esc), Some(second));
        assert_eq!(press(second, KeyCode::Esc), None);
        assert_eq!(handle_key(detail, KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL), 3), None);
    }
}
