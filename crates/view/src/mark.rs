//! A status mark: a shape and a colour, always with a word beside them.

use maud::{Markup, html};
use mesh_core::health::Verdict;
use mesh_core::state::run::{RunState, WorkState};

/// Most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    Bad,
    Busy,
    Watch,
    Unknown,
    /// Its turn has not come.
    Later,
    Good,
}

impl Mark {
    pub const fn class(self) -> &'static str {
        match self {
            Self::Bad => "bad",
            Self::Busy => "busy",
            Self::Watch => "watch",
            Self::Unknown => "unknown",
            Self::Later => "later",
            Self::Good => "good",
        }
    }

    pub const fn shape(self) -> &'static str {
        match self {
            Self::Bad => "▲",
            Self::Busy => "▶",
            Self::Watch => "◆",
            Self::Unknown => "?",
            Self::Later => "○",
            Self::Good => "✓",
        }
    }

    /// The shape alone, in its colour. A word stands beside it, so a screen reader skips it.
    pub fn sign(self) -> Markup {
        html! { i class=(self.class()) aria-hidden="true" { (self.shape()) "\u{fe0e}" } " " }
    }

    pub fn word(self, word: &str) -> Markup {
        html! { span.word { (self.sign()) (word) } }
    }
}

pub fn of_verdict(verdict: Verdict) -> (Mark, &'static str) {
    match verdict {
        Verdict::Healthy => (Mark::Good, "healthy"),
        Verdict::Suspect => (Mark::Watch, "suspect"),
        Verdict::Down => (Mark::Bad, "DOWN"),
        Verdict::Unknown => (Mark::Unknown, "unknown"),
    }
}

pub fn of_run(state: &RunState) -> Mark {
    match state {
        RunState::Running | RunState::Unwinding => Mark::Busy,
        RunState::Held { .. } => Mark::Bad,
        RunState::Done => Mark::Good,
        RunState::Compensated | RunState::Refused { .. } => Mark::Watch,
    }
}

pub fn of_work(state: &WorkState) -> (Mark, &'static str) {
    match state {
        WorkState::Waiting => (Mark::Later, "waits"),
        WorkState::Open => (Mark::Busy, "at work"),
        WorkState::Backoff { .. } => (Mark::Watch, "tries again"),
        WorkState::Done => (Mark::Good, "done"),
        WorkState::Skipped { .. } => (Mark::Watch, "skipped"),
        WorkState::Failed { .. } => (Mark::Bad, "FAILED"),
    }
}
