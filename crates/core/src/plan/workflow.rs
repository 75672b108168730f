//! Workflows: the procedures that are built into the mesh.
//!
//! A workflow only waits and starts other runs. Those change the service, each with its own plan, generation and guard.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::drills;
use crate::model::ids::RunId;
use crate::model::time::Timestamp;

/// The longest delay of a scheduled switchover. Later, people may have come to work, or clients may be back.
pub const START_DELAY_MAX: Duration = Duration::from_secs(15 * 60);

/// The id of the step that switches over to the plan's target.
pub const MOVE: &str = "move";
/// The id of the step that makes the plan's target a standby.
pub const REPROTECT_TARGET: &str = "reprotect-target";
/// The ids of the steps that only drills have.
pub const PREFLIGHT: &str = "preflight";
pub const REPROTECT_SOURCE: &str = "reprotect-source";
pub const SOAK: &str = "soak";
pub const FAILBACK: &str = "return";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "type")]
pub enum Workflow {
    /// A shift and a soak time for each stage of the manifest's rollout `name`.
    Rollout {
        name: String,
    },
    /// A switchover and back, or a preflight drill. Neither starts after `until`.
    Drill {
        kind: drills::DrillKind,
        until: Timestamp,
    },
    ScheduledSwitchover {
        at: Timestamp,
    },
    /// Makes the primary region a standby now, and switches over to it at `at`, or as soon as possible.
    Failback {
        at: Option<Timestamp>,
        /// The entries of lost writes that the requester has confirmed. Any other entry blocks the failback before it
        /// rebuilds the databases that have those writes.
        confirmed: BTreeSet<RunId>,
        /// The requester has confirmed all entries in advance (`--yes`).
        confirms_all: bool,
    },
}

impl Workflow {
    /// The procedure name of its plan.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Rollout { .. } => "rollout",
            Self::Drill { .. } => "drill",
            Self::ScheduledSwitchover { .. } => "scheduled-switchover",
            Self::Failback { .. } => "failback",
        }
    }

    /// The earliest start of the step [`MOVE`].
    pub const fn scheduled_at(&self) -> Option<Timestamp> {
        match self {
            Self::ScheduledSwitchover { at } => Some(*at),
            Self::Failback { at, .. } => *at,
            Self::Rollout { .. } | Self::Drill { .. } => None,
        }
    }

    /// Whether it leaves the service in another region. A service has one such workflow: a new one replaces it.
    pub const fn is_planned_move(&self) -> bool {
        matches!(self, Self::ScheduledSwitchover { .. } | Self::Failback { .. })
    }
}
