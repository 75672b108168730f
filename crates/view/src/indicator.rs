//! A status mark: a shape and a colour, always with a word beside them.

use maud::{Markup, html};
use mesh_core::health::HealthStatus;
use mesh_core::state::run::{ExecutionState, RunState};

/// Most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Indicator {
    Critical,
    InProgress,
    Warning,
    Unknown,
    /// Not started yet.
    Pending,
    Ok,
}

impl Indicator {
    pub const fn class(self) -> &'static str {
        match self {
            Self::Critical => "bad",
            Self::InProgress => "busy",
            Self::Warning => "watch",
            Self::Unknown => "unknown",
            Self::Pending => "later",
            Self::Ok => "good",
        }
    }

    pub const fn symbol(self) -> &'static str {
        match self {
            Self::Critical => "▲",
            Self::InProgress => "▶",
            Self::Warning => "◆",
            Self::Unknown => "?",
            Self::Pending => "○",
            Self::Ok => "✓",
        }
    }

    /// The coloured shape alone. It always has a text label, so screen readers skip it.
    pub fn icon(self) -> Markup {
        html! { i class=(self.class()) aria-hidden="true" { (self.symbol()) "\u{fe0e}" } " " }
    }

    pub fn label(self, label: &str) -> Markup {
        html! { span.word { (self.icon()) (label) } }
    }
}

pub fn for_health(health: HealthStatus) -> (Indicator, &'static str) {
    match health {
        HealthStatus::Healthy => (Indicator::Ok, "healthy"),
        HealthStatus::Suspect => (Indicator::Warning, "suspect"),
        HealthStatus::Down => (Indicator::Critical, "DOWN"),
        HealthStatus::Unknown => (Indicator::Unknown, "unknown"),
    }
}

pub fn for_run(state: &RunState) -> Indicator {
    match state {
        RunState::Running | RunState::RollingBack => Indicator::InProgress,
        RunState::Blocked { .. } => Indicator::Critical,
        RunState::Done => Indicator::Ok,
        RunState::Compensated | RunState::Refused { .. } => Indicator::Warning,
    }
}

pub fn for_step(state: &ExecutionState) -> (Indicator, &'static str) {
    match state {
        ExecutionState::Waiting => (Indicator::Pending, "waits"),
        ExecutionState::Open => (Indicator::InProgress, "running"),
        ExecutionState::Backoff { .. } => (Indicator::Warning, "retrying"),
        ExecutionState::Done => (Indicator::Ok, "done"),
        ExecutionState::Skipped { .. } => (Indicator::Warning, "skipped"),
        ExecutionState::Failed { .. } => (Indicator::Critical, "FAILED"),
    }
}
