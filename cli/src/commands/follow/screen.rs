//! Displays runs: redrawn in place on a terminal, and as plain lines elsewhere.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use mesh_core::model::ids::RunId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::Run;

use crate::mesh::RunSnapshot;
use crate::output::Output;
use crate::render::{live, progress};
use crate::timings::StepTimings;

pub struct ProgressDisplay<'a> {
    output: &'a Output,
    /// Is the frame drawn again in its place?
    is_interactive: bool,
    has_multiple_runs: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    runs: BTreeMap<RunId, DisplayedRun>,
    timings_by_run: BTreeMap<RunId, StepTimings>,
    /// The number of lines of the frame that are on the screen.
    drawn_lines: usize,
}

struct DisplayedRun {
    snapshot: RunSnapshot,
    at: Instant,
}

impl State {
    /// The escape sequence that erases the frame: move up to its first line, and clear everything below.
    fn take_erase_sequence(&mut self) -> String {
        match std::mem::take(&mut self.drawn_lines) {
            0 => String::new(),
            lines => format!("\x1b[{lines}A\x1b[0J"),
        }
    }
}

impl<'a> ProgressDisplay<'a> {
    pub fn new(output: &'a Output, has_multiple_runs: bool) -> Self {
        let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
        let is_interactive =
            !output.json && !dumb && std::io::stdout().is_terminal() && std::io::stderr().is_terminal();
        Self { output, is_interactive, has_multiple_runs, state: Mutex::default() }
    }

    pub fn is_interactive(&self) -> bool {
        self.is_interactive
    }

    /// Prints what changed since the run was last shown, then its current status.
    pub fn show(&self, snapshot: RunSnapshot) {
        let mut state = self.lock();
        let before = state.runs.get(&snapshot.run.id).map(|displayed| &displayed.snapshot);
        let lines =
            if self.is_interactive { self.milestones(before, &snapshot) } else { self.changes(before, &snapshot) };
        self.clear(&mut state);
        for line in lines {
            self.output.note(&self.labelled(&snapshot.run, &line));
        }
        let is_finished = super::is_settled(&snapshot.run) && !super::may_change_target(&snapshot.run);
        let id = snapshot.run.id.clone();
        state.runs.insert(id.clone(), DisplayedRun { snapshot, at: Instant::now() });
        if is_finished && self.is_interactive {
            state.runs.remove(&id);
        }
        self.draw(&mut state);
    }

    /// How long the steps of a run usually take, once that is known.
    pub fn set_timings(&self, run: &RunId, timings: StepTimings) {
        self.lock().timings_by_run.insert(run.clone(), timings);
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

    fn milestones(&self, before: Option<&RunSnapshot>, now: &RunSnapshot) -> Vec<String> {
        let mut lines = live::finished_steps(before.map(|snapshot| &snapshot.run), &now.run, self.output.style);
        lines.extend(progress::run_changes(before.map(|snapshot| &snapshot.run), &now.run, self.output.style));
        lines
    }

    /// Like `milestones`, but also reports steps that begin or wait, because there is no frame to show them.
    fn changes(&self, before: Option<&RunSnapshot>, now: &RunSnapshot) -> Vec<String> {
        let mut lines = progress::changes(before.map(|snapshot| &snapshot.run), &now.run, self.output.style);
        let is_new = |wait: &&mesh_core::alerts::WaitingStep| {
            let same = |previous: &mesh_core::alerts::WaitingStep| {
                (&previous.step, &previous.reason) == (&wait.step, &wait.reason)
            };
            !before.is_some_and(|before| before.waits.iter().any(same))
        };
        let waits = now.waits.iter().filter(is_new);
        lines.extend(waits.map(|wait| format!("  {}: {}", wait.step, wait.describe(&now.run.id, now.now))));
        lines
    }

    fn labelled(&self, run: &Run, line: &str) -> String {
        match self.has_multiple_runs {
            true => format!("{}{line}", self.output.style.dim(&format!("{:<12}", run.plan.service.as_str()))),
            false => line.to_owned(),
        }
    }

    fn clear(&self, state: &mut State) {
        self.write(&state.take_erase_sequence());
    }

    fn draw(&self, state: &mut State) {
        if !self.is_interactive {
            return;
        }
        let no_timings = StepTimings::default();
        let frame = |displayed: &DisplayedRun| {
            let timings = state.timings_by_run.get(&displayed.snapshot.run.id).unwrap_or(&no_timings);
            let now: Timestamp = displayed.snapshot.now.plus(displayed.at.elapsed());
            live::frame(&displayed.snapshot.run, &displayed.snapshot.waits, timings, now, self.output.style)
        };
        let lines: Vec<String> = state.runs.values().flat_map(frame).collect();
        // In one piece, so that the terminal never shows it half drawn.
        let mut text = state.take_erase_sequence();
        text.extend(lines.iter().map(|line| format!("{line}\n")));
        state.drawn_lines = lines.len();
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
