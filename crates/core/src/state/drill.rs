//! A service's drills, as the replicated state keeps them. [`crate::controller::drill`] decides what is due.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::AutomaticMode;
use crate::manifest::drills::Kind;
use crate::model::ids::{RegionId, RunId};
use crate::model::text::quoted;
use crate::model::time::Timestamp;
use crate::plan::{Plan, PlanKind};
use crate::state::run::{BY_MESH, Run, RunState, WorkState};
use crate::state::soak::SoakTimer;
use crate::state::{Service, has_databases};

/// Results of one service that stay in the state, for people and for `required-within`.
pub const DRILLS_KEPT: usize = 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drill {
    pub kind: Kind,
    pub home: RegionId,
    pub away: RegionId,
    /// The SPIFFE id of the person who started the drill, or `mesh`. Its runs are started in that name.
    pub by: String,
    pub started_at: Timestamp,
    /// It does not leave `home` after this.
    pub until: Timestamp,
    pub stage: Stage,
    /// When the stage became due.
    pub since: Timestamp,
    /// For how long the checks of `away` have passed during [`Stage::Stay`].
    #[serde(default)]
    pub soak: SoakTimer,
    /// Oldest first.
    pub runs: Vec<RunId>,
    /// `None` while the drill is in progress.
    pub ended: Option<Ended>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// The only stage of a rehearsal.
    Look,
    /// The service moves to the other region.
    Out,
    /// The databases of `home` follow the other region.
    FollowAway,
    /// The service stays in the other region until its clients have moved, and its checks have passed under their load.
    Stay,
    /// The service moves back.
    Home,
    /// The databases of the other region follow `home` again, as before the drill.
    FollowHome,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    pub at: Timestamp,
    pub result: Outcome,
    /// Which step failed and why, or who ended it. If it passed: the steps that were not checked, if any.
    pub reason: String,
    /// The service was left in the other region, and has not moved since. A run that is still in progress when the
    /// drill ends sets it again at its own end.
    pub left_away: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    Passed,
    Failed,
    /// A person or another run ended it: it proves nothing.
    EndedEarly,
}

impl Outcome {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::EndedEarly => "ended early",
        }
    }
}

impl Stage {
    const fn first(kind: Kind) -> Self {
        match kind {
            Kind::Rehearse => Self::Look,
            Kind::Switchover => Self::Out,
        }
    }

    /// The next stage, or `None` if the drill has passed.
    const fn next(self, has_databases: bool) -> Option<Self> {
        match self {
            Self::Out if has_databases => Some(Self::FollowAway),
            Self::Out | Self::FollowAway => Some(Self::Stay),
            Self::Stay => Some(Self::Home),
            Self::Home if has_databases => Some(Self::FollowHome),
            Self::Home | Self::FollowHome | Self::Look => None,
        }
    }

    /// Has the service not left its region yet?
    pub const fn is_first(self) -> bool {
        matches!(self, Self::Look | Self::Out)
    }
}

impl Drill {
    pub fn new(kind: Kind, home: &RegionId, away: &RegionId, by: &str, now: Timestamp, until: Timestamp) -> Self {
        Self {
            kind,
            home: home.clone(),
            away: away.clone(),
            by: by.to_owned(),
            started_at: now,
            until,
            stage: Stage::first(kind),
            since: now,
            soak: SoakTimer::default(),
            runs: Vec::new(),
            ended: None,
        }
    }

    /// The run that the current stage consists of, if it has one.
    pub fn wanted(&self) -> Option<(PlanKind, &RegionId)> {
        match self.stage {
            Stage::Look | Stage::Stay => None,
            Stage::Out => Some((PlanKind::Switchover, &self.away)),
            Stage::FollowAway => Some((PlanKind::Protect, &self.home)),
            Stage::Home => Some((PlanKind::Switchover, &self.home)),
            Stage::FollowHome => Some((PlanKind::Protect, &self.away)),
        }
    }

    fn wants(&self, plan: &Plan) -> bool {
        self.wanted() == Some((plan.kind, &plan.to))
    }

    pub fn passed(&self) -> Option<Timestamp> {
        self.ended.as_ref().filter(|ended| ended.result == Outcome::Passed).map(|ended| ended.at)
    }
}

impl Service {
    /// The drill that is in progress.
    pub fn drill(&self) -> Option<&Drill> {
        self.drills.last().filter(|drill| drill.ended.is_none())
    }

    pub(crate) fn drill_mut(&mut self) -> Option<&mut Drill> {
        self.drills.last_mut().filter(|drill| drill.ended.is_none())
    }

    pub(crate) fn end_drill(&mut self, result: Outcome, reason: String, now: Timestamp) {
        let active = self.active.clone();
        let Some(drill) = self.drill_mut() else { return };
        let left_away = active == drill.away;
        drill.ended = Some(Ended { at: now, result, reason, left_away });
    }

    /// A run of the service has begun.
    pub(crate) fn drill_sees_start(&mut self, id: &RunId, plan: &Plan, now: Timestamp) {
        let wanted = self.drill().map(|drill| drill.wants(plan));
        if wanted == Some(true) {
            self.drill_mut().into_iter().for_each(|drill| drill.runs.push(id.clone()));
        } else if wanted == Some(false) && plan.kind.moves() {
            let reason = format!("run {id} ({} to {}) took its place", plan.kind, plan.to);
            self.end_drill(Outcome::EndedEarly, reason, now);
        }
        if plan.kind.moves()
            && let Some(ended) = self.drills.last_mut().and_then(|drill| drill.ended.as_mut())
        {
            // From now on, that run determines where the service is.
            ended.left_away = false;
        }
    }

    /// A run of the service has ended, and the service is where it left it.
    pub(crate) fn drill_sees_end(&mut self, run: &Run, now: Timestamp) {
        let (follows, active) = (has_databases(self), self.active.clone());
        let Some(drill) = self.drills.last_mut().filter(|drill| drill.runs.last() == Some(&run.id)) else { return };
        if let Some(ended) = &mut drill.ended {
            ended.left_away = active == drill.away;
            return;
        }
        if run.state != RunState::Done {
            let (result, reason) = why_not_done(run);
            return self.end_drill(result, reason, now);
        }
        match drill.stage.next(follows) {
            Some(next) => (drill.stage, drill.since) = (next, now),
            None => self.end_drill(Outcome::Passed, String::new(), now),
        }
    }

    /// The newest drill that proves as much as the manifest wants, however it ended.
    pub(crate) fn last_wanted_drill(&self) -> Option<&Drill> {
        let least = self.manifest.drills.as_ref().map_or(Kind::Rehearse, |policy| policy.kind);
        self.drills.iter().rev().find(|drill| drill.kind >= least)
    }

    /// When a drill of the kind that the manifest wants last passed.
    pub fn drilled_at(&self) -> Option<Timestamp> {
        let least = self.manifest.drills.as_ref().map_or(Kind::Rehearse, |policy| policy.kind);
        self.drills.iter().filter(|drill| drill.kind >= least).filter_map(Drill::passed).max()
    }

    /// The effective failover mode. `full` needs an approval if a drill is required and none has passed recently.
    pub fn automatic_mode(&self, now: Timestamp) -> AutomaticMode {
        let mode = self.manifest.policy.automatic;
        if mode == AutomaticMode::Full && self.lacks_drill(now).is_some() { AutomaticMode::Fence } else { mode }
    }

    /// The period within which a drill is required, if none has passed in it.
    pub fn lacks_drill(&self, now: Timestamp) -> Option<Duration> {
        let within = self.manifest.drills.as_ref()?.required_within?;
        let is_recent = self.drilled_at().is_some_and(|at| now.since(at) <= within);
        (!is_recent).then_some(within)
    }
}

/// Which step failed, or who gave the run up. The result follows from facts: versions may word a reason differently.
pub(crate) fn why_not_done(run: &Run) -> (Outcome, String) {
    let failed = run.plan.steps.iter().find_map(|step| match &run.steps.get(&step.id)?.forward.state {
        WorkState::Failed { reason } => Some(format!("{}: {}", step.id, quoted(reason))),
        WorkState::Waiting
        | WorkState::Open
        | WorkState::Backoff { .. }
        | WorkState::Done
        | WorkState::Skipped { .. } => None,
    });
    let id = &run.id;
    match (failed, &run.unwind) {
        (Some(failed), _) => (Outcome::Failed, format!("run {id}, {failed}")),
        (None, Some(unwind)) if unwind.by == BY_MESH => {
            (Outcome::Failed, format!("run {id}: {}", quoted(&unwind.reason)))
        }
        (None, Some(unwind)) => (Outcome::EndedEarly, format!("run {id} was aborted: {}", quoted(&unwind.reason))),
        (None, None) => (Outcome::Failed, format!("run {id} is {}", run.state.name())),
    }
}
