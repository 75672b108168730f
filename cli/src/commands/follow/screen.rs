//! Displays runs: redrawn in place on a terminal, and as plain lines elsewhere.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use mesh_core::model::ids::RunId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::Run;

use crate::mesh::Seen;
use crate::output::Output;
use crate::pace::Pace;
use crate::render::{live, progress};

pub struct Screen<'a> {
    output: &'a Output,
    /// Is the frame drawn again in its place?
    redraws: bool,
    several: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    runs: BTreeMap<RunId, Shown>,
    paces: BTreeMap<RunId, Pace>,
    /// The number of lines of the frame that are on the screen.
    drawn: usize,
}

struct Shown {
    seen: Seen,
    at: Instant,
}

impl State {
    /// The escape sequence that erases the frame: move up to its first line, and clear everything below.
    fn take_drawn(&mut self) -> String {
        match std::mem::take(&mut self.drawn) {
            0 => String::new(),
            lines => format!("\x1b[{lines}A\x1b[0J"),
        }
    }
}

impl<'a> Screen<'a> {
    pub fn new(output: &'a Output, several: bool) -> Self {
        let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
        let redraws = !output.json && !dumb && std::io::stdout().is_terminal() && std::io::stderr().is_terminal();
        Self { output, redraws, several, state: Mutex::default() }
    }

    pub fn redraws(&self) -> bool {
        self.redraws
    }

    /// Prints what changed since the run was last shown, then its current status.
    pub fn show(&self, seen: Seen) {
        let mut state = self.lock();
        let before = state.runs.get(&seen.run.id).map(|shown| &shown.seen);
        let lines = if self.redraws { self.milestones(before, &seen) } else { self.changes(before, &seen) };
        self.clear(&mut state);
        for line in lines {
            self.output.note(&self.labelled(&seen.run, &line));
        }
        let ends = super::is_settled(&seen.run) && !super::may_change_target(&seen.run);
        let id = seen.run.id.clone();
        state.runs.insert(id.clone(), Shown { seen, at: Instant::now() });
        if ends && self.redraws {
            state.runs.remove(&id);
        }
        self.draw(&mut state);
    }

    /// How long the steps of a run usually take, once that is known.
    pub fn learn(&self, run: &RunId, pace: Pace) {
        self.lock().paces.insert(run.clone(), pace);
    }

    /// Redraws the frame, to update the elapsed times.
    pub fn tick(&self) {
        self.draw(&mut self.lock());
    }

    /// A line that stays, above the frame.
    pub fn note(&self, line: &str) {
        let mut state = self.lock();
        self.clear(&mut state);
        self.output.note(line);
        self.draw(&mut state);
    }

    /// Nothing is drawn any more.
    pub fn end(&self) {
        let mut state = self.lock();
        self.clear(&mut state);
        state.runs.clear();
    }

    fn milestones(&self, before: Option<&Seen>, now: &Seen) -> Vec<String> {
        let mut lines = live::settled(before.map(|seen| &seen.run), &now.run, self.output.paint);
        lines.extend(progress::run_changes(before.map(|seen| &seen.run), &now.run, self.output.paint));
        lines
    }

    /// Like `milestones`, but also reports steps that begin or wait, because there is no frame to show them.
    fn changes(&self, before: Option<&Seen>, now: &Seen) -> Vec<String> {
        let mut lines = progress::changes(before.map(|seen| &seen.run), &now.run, self.output.paint);
        let is_new = |wait: &&mesh_core::alerts::Wait| {
            let same = |known: &mesh_core::alerts::Wait| (&known.step, &known.reason) == (&wait.step, &wait.reason);
            !before.is_some_and(|before| before.waits.iter().any(same))
        };
        let waits = now.waits.iter().filter(is_new);
        lines.extend(waits.map(|wait| format!("  {}: {}", wait.step, wait.sentence(&now.run.id, now.now))));
        lines
    }

    fn labelled(&self, run: &Run, line: &str) -> String {
        match self.several {
            true => format!("{}{line}", self.output.paint.dim(&format!("{:<12}", run.plan.service.as_str()))),
            false => line.to_owned(),
        }
    }

    fn clear(&self, state: &mut State) {
        self.write(&state.take_drawn());
    }

    fn draw(&self, state: &mut State) {
        if !self.redraws {
            return;
        }
        let unknown = Pace::default();
        let frame = |shown: &Shown| {
            let pace = state.paces.get(&shown.seen.run.id).unwrap_or(&unknown);
            let now: Timestamp = shown.seen.now.plus(shown.at.elapsed());
            live::frame(&shown.seen.run, &shown.seen.waits, pace, now, self.output.paint)
        };
        let lines: Vec<String> = state.runs.values().flat_map(frame).collect();
        // In one piece, so that the terminal never shows it half drawn.
        let mut text = state.take_drawn();
        text.extend(lines.iter().map(|line| format!("{line}\n")));
        state.drawn = lines.len();
        self.write(&text);
    }

    fn write(&self, text: &str) {
        let mut stderr = std::io::stderr().lock();
        let _ = stderr.write_all(text.as_bytes()).and_then(|()| stderr.flush());
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
