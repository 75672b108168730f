//! The summaries of a service's drills. Each is computed from the drill's run, and outlives it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::AutomaticMode;
use crate::manifest::drills::DrillKind;
use crate::model::ids::{RegionId, RunId};
use crate::model::text::excerpt;
use crate::model::time::Timestamp;
use crate::state::Service;
use crate::state::run::{BY_MESH, Run};

/// Results of one service that stay in the state, for people and for `required-within`.
pub const DRILLS_KEPT: usize = 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drill {
    /// The run of the workflow.
    pub run: RunId,
    pub kind: DrillKind,
    pub source: RegionId,
    pub target: RegionId,
    /// The SPIFFE id of the person who started the drill, or `mesh`. Its runs are started in that name.
    pub by: String,
    pub started_at: Timestamp,
    /// The drill does not leave its source region after this.
    pub until: Timestamp,
    pub stage: DrillStage,
    /// Oldest first.
    pub runs: Vec<RunId>,
    /// `None` while the drill is in progress.
    pub ended: Option<DrillEnd>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DrillStage {
    /// The only stage of a preflight drill.
    Preflight,
    /// The service moves to the other region.
    Switchover,
    /// The databases of the source region replicate from the other region.
    ReprotectSource,
    /// The service stays in the other region until its clients have moved, and its checks have passed under their load.
    Soak,
    /// The service moves back.
    Failback,
    /// The databases of the other region replicate from the source region again, as before the drill.
    ReprotectTarget,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillEnd {
    pub at: Timestamp,
    pub result: DrillOutcome,
    /// Which step failed and why, or who ended it. If it passed: the steps that were not checked, if any.
    pub reason: String,
    /// The service was left in the other region, and has not moved since. A run that is still in progress when the
    /// drill ends sets it again at its own end.
    pub failback_pending: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DrillOutcome {
    Passed,
    Failed,
    /// A person or another run ended it: it proves nothing.
    EndedEarly,
}

impl DrillOutcome {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::EndedEarly => "ended early",
        }
    }
}

impl Drill {
    pub fn passed_at(&self) -> Option<Timestamp> {
        self.ended.as_ref().filter(|ended| ended.result == DrillOutcome::Passed).map(|ended| ended.at)
    }
}

impl Service {
    /// The drill that is in progress.
    pub fn drill(&self) -> Option<&Drill> {
        self.drills.last().filter(|drill| drill.ended.is_none())
    }

    /// Updates [`DrillEnd::failback_pending`] when a run starts or ends after the last drill.
    pub(crate) fn update_failback_pending(&mut self, run: &Run) {
        let Some(Drill { target, runs, ended: Some(ended), .. }) = self.drills.last_mut() else { return };
        if runs.last() == Some(&run.id) {
            ended.failback_pending = self.active == *target;
        } else if run.plan.kind.moves() {
            ended.failback_pending = false;
        }
    }

    /// The newest drill that proves as much as the manifest requires, however it ended.
    pub(crate) fn last_required_drill(&self) -> Option<&Drill> {
        let min_kind = self.manifest.drills.as_ref().map_or(DrillKind::Preflight, |policy| policy.kind);
        self.drills.iter().rev().find(|drill| drill.kind >= min_kind)
    }

    /// When a drill of the kind that the manifest requires last passed.
    pub fn drill_passed_at(&self) -> Option<Timestamp> {
        let min_kind = self.manifest.drills.as_ref().map_or(DrillKind::Preflight, |policy| policy.kind);
        self.drills.iter().filter(|drill| drill.kind >= min_kind).filter_map(Drill::passed_at).max()
    }

    /// The effective failover mode. `full` needs an approval if a drill is required and none has passed recently.
    pub fn automatic_mode(&self, now: Timestamp) -> AutomaticMode {
        let mode = self.manifest.policy.automatic;
        if mode == AutomaticMode::Full && self.lacks_drill(now).is_some() { AutomaticMode::Fence } else { mode }
    }

    /// The period within which a drill is required, if none has passed in it.
    pub fn lacks_drill(&self, now: Timestamp) -> Option<Duration> {
        let within = self.manifest.drills.as_ref()?.required_within?;
        let is_recent = self.drill_passed_at().is_some_and(|at| now.since(at) <= within);
        (!is_recent).then_some(within)
    }
}

/// Which step failed, or who gave the run up. The result follows from facts: versions may word a reason differently.
pub(crate) fn failure_outcome(run: &Run) -> (DrillOutcome, String) {
    let failed = run.failed_step().map(|(step, reason)| format!("{step}: {}", excerpt(reason)));
    let id = &run.id;
    match (failed, &run.rollback) {
        (Some(failed), _) => (DrillOutcome::Failed, format!("run {id}, {failed}")),
        (None, Some(rollback)) if rollback.by == BY_MESH => {
            (DrillOutcome::Failed, format!("run {id}: {}", excerpt(&rollback.reason)))
        }
        (None, Some(rollback)) => {
            (DrillOutcome::EndedEarly, format!("run {id} was aborted: {}", excerpt(&rollback.reason)))
        }
        (None, None) => (DrillOutcome::Failed, format!("run {id} is {}", run.state.name())),
    }
}
