//! A sequence as text, which can be played again and shrunk.

use std::fmt;
use std::str::FromStr;

use mesh_core::state::ClusterState;

use crate::checker::{Violation, Violations};
use crate::plant::Bug;
use crate::setup::{OPTIONS, ROUTINGS, Setup};
use crate::simulation::Simulation;

/// Every sequence ends with this line, so that the deadlines of the checkers pass.
pub(crate) const LAST_LINE: &str = "wait 2400s";

/// Written as the setup and the lines, separated by semicolons.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    pub setup: Setup,
    pub lines: Vec<String>,
}

impl Script {
    /// `is_traced`: prints every line, commit and call.
    pub fn play(&self, bug: Option<Bug>, is_traced: bool) -> Violations {
        self.simulate(bug, is_traced).checkers.violations
    }

    /// The replicated state at the end of the sequence.
    pub fn final_state(&self) -> ClusterState {
        self.simulate(None, false).cluster
    }

    fn simulate(&self, bug: Option<Bug>, is_traced: bool) -> Simulation {
        let mut simulation = Simulation::new(self.setup, bug, is_traced);
        for line in self.lines.iter().map(String::as_str).chain([LAST_LINE]) {
            let existing = simulation.checkers.violations.clone();
            simulation.play(line);
            for violation in simulation.checkers.violations.difference(&existing) {
                simulation.trace(|| format!("VIOLATION {violation}"));
            }
        }
        simulation
    }

    /// Removes lines and options for as long as the violation remains.
    pub fn shrink(mut self, violation: &Violation, bug: Option<Bug>) -> Self {
        loop {
            let mut smaller = self.smaller().into_iter();
            match smaller.find(|script| script.play(bug, false).contains(violation)) {
                Some(script) => self = script,
                None => return self,
            }
        }
    }

    /// The largest reductions come first.
    fn smaller(&self) -> Vec<Self> {
        let mut scripts = Vec::new();
        for length in [16, 8, 4, 2, 1].into_iter().filter(|length| *length <= self.lines.len()) {
            for start in (0..=self.lines.len() - length).rev().step_by(length.div_ceil(2)) {
                let mut script = self.clone();
                script.lines.drain(start..start + length);
                scripts.push(script);
            }
        }
        let words = OPTIONS.iter().map(|option| format!("no-{option}")).chain(["off", ROUTINGS[0]].map(str::to_owned));
        let setups = words.filter_map(|word| self.setup.with(&word)).filter(|setup| *setup != self.setup);
        scripts.extend(setups.map(|setup| Self { setup, lines: self.lines.clone() }));
        scripts
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.setup)?;
        self.lines.iter().try_for_each(|line| write!(f, "; {line}"))
    }
}

impl FromStr for Script {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut lines = text.split(';').map(str::trim);
        let mut words = lines.next().unwrap_or_default().split(' ');
        let setup =
            words.try_fold(Setup::default(), |setup, word| setup.with(word).ok_or(format!("no option {word}")))?;
        Ok(Self { setup, lines: lines.map(str::to_owned).collect() })
    }
}
