//! How far the correction of a drift has come. The name of the phase is the subject of its alert.

use serde::{Deserialize, Serialize};

use super::Alert;

/// The most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DriftPhase {
    /// The active region is not seen to serve, so a fence could leave the service without a writer.
    NoWriter,
    /// The mesh may not correct it now.
    Blocked,
    Correcting,
    Corrected,
}

impl DriftPhase {
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoWriter => "no-writer",
            Self::Blocked => "blocked",
            Self::Correcting => "correcting",
            Self::Corrected => "corrected",
        }
    }
}

impl Alert {
    pub fn is_in_phase(&self, phase: DriftPhase) -> bool {
        self.has_subject(phase.name())
    }
}
