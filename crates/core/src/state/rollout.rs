//! The summary of a service's newest rollout. It is computed from the rollout's run, and outlives it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::rollouts::RolloutSpec;
use crate::model::ids::RunId;
use crate::model::time::Timestamp;
use crate::plan::PlanKind;
use crate::plan::shift::Shares;
use crate::state::Service;
use crate::state::run::{Pause, Run};
use crate::state::soak::SoakTimer;

/// The newest rollout of a service. It stays when it has ended, until the next begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// The run of the workflow.
    pub run: RunId,
    pub name: String,
    pub by: String,
    pub started_at: Timestamp,
    /// What a rollback restores.
    pub before: Shares,
    /// The stage that is wanted or reached, from 0.
    pub stage: u32,
    pub phase: RolloutPhase,
    /// When the phase began.
    pub since: Timestamp,
    /// For how long the gates have passed in this stage.
    #[serde(default)]
    pub soak: SoakTimer,
    /// While the rollout is paused, traffic is not changed, not even rolled back.
    pub paused: Option<Pause>,
    /// A shift was aborted or cannot be planned, and the rollout waits for a retry.
    pub blocked: bool,
    /// Why the next stage does not begin though nobody paused it; or why the rollout ended.
    pub note: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RolloutPhase {
    /// Traffic is being shifted to the stage's share.
    Shifting,
    /// The share is reached, and every gate passed its last check.
    Soaking,
    /// A gate fails: the soak time begins again when it passes.
    Failing,
    /// A gate has no result: the soak time does not count, and the next stage waits.
    Unknown,
    /// Traffic is being rolled back.
    RollingBack,
    Done,
    RolledBack,
    /// By a person, or by a move of the whole service. Traffic stayed as it was then.
    Ended,
}

impl RolloutPhase {
    pub const fn has_ended(self) -> bool {
        match self {
            Self::Done | Self::RolledBack | Self::Ended => true,
            Self::Shifting | Self::Soaking | Self::Failing | Self::Unknown | Self::RollingBack => false,
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Shifting => "shifting",
            Self::Soaking => "soaking",
            Self::Failing => "gate failing",
            Self::Unknown => "gate inconclusive",
            Self::RollingBack => "rolling back",
            Self::Done => "done",
            Self::RolledBack => "rolled back",
            Self::Ended => "ended",
        }
    }
}

impl Service {
    /// The rollout that has not ended, with its description.
    pub fn active_rollout(&self) -> Option<(&Rollout, &RolloutSpec)> {
        let rollout = self.rollout.as_ref().filter(|rollout| !rollout.phase.has_ended())?;
        Some((rollout, self.manifest.rollout(&rollout.name)?))
    }
}

impl Rollout {
    /// The command that starts, continues or follows the rollback. A second abort would give the rollback up.
    pub(crate) fn rollback_command(&self, reason: &str) -> String {
        let run = &self.run;
        if self.phase != RolloutPhase::RollingBack {
            format!("meshctl run abort {run} --reason \"{reason}\"")
        } else if self.paused.is_some() {
            format!("meshctl run resume {run}")
        } else if self.blocked {
            format!("meshctl run retry {run}")
        } else {
            format!("meshctl run watch {run}")
        }
    }

    /// The shares that the rollout is moving to, or has reached.
    pub fn desired_shares(&self, spec: &RolloutSpec) -> Option<Shares> {
        if matches!(self.phase, RolloutPhase::RollingBack | RolloutPhase::RolledBack) {
            return Some(self.before.clone());
        }
        let stage = spec.steps.get(usize::try_from(self.stage).ok()?)?;
        Some(stage_shares(&self.before, &spec.to, stage.percent))
    }

    /// The soak time of the current stage.
    pub fn soak_time(&self, spec: &RolloutSpec) -> Option<Duration> {
        Some(spec.steps.get(usize::try_from(self.stage).ok()?)?.soak)
    }

    /// How much of the soak time is left.
    pub fn soak_remaining(&self, spec: &RolloutSpec, now: Timestamp) -> Option<Duration> {
        let required = self.soak_time(spec)?;
        matches!(self.phase, RolloutPhase::Soaking | RolloutPhase::Unknown).then(|| self.soak.remaining(required, now))
    }
}

/// Gives `percent` to `to`, and the rest to the destination that had the traffic before.
pub(crate) fn stage_shares(before: &Shares, to: &str, percent: u32) -> Shares {
    match before.weights().keys().find(|name| *name != to) {
        Some(rest) => Shares::split(to, percent, rest),
        None => Shares::all_to(to),
    }
}

impl Service {
    /// Whether a rollback ends `run`. It does not wait for the shift that it reverses.
    pub(crate) fn rollback_preempts(&self, run: &Run) -> bool {
        self.is_rolling_back() && run.plan.kind == PlanKind::Shift
    }

    /// A move ends a rollout when it starts. If the move is rolled back, the rollout's weights return without its checks.
    pub(crate) fn stranded_rollout_warning(&self, run: &Run) -> Option<String> {
        let rollout =
            self.rollout.as_ref().filter(|it| it.phase == RolloutPhase::Ended && it.since == run.started_at)?;
        let (id, shares) = (&self.manifest.service, self.current_shares());
        let weights: Vec<String> =
            rollout.before.weights().iter().map(|(name, weight)| format!("{name}={weight}")).collect();
        (run.rollback.is_some() && shares != rollout.before).then(|| {
            format!(
                "The run ended rollout {}: traffic stays at {shares}, and no check rolls it back. To restore it, run \
                 `meshctl traffic shift {id} {}`.",
                rollout.name,
                weights.join(" ")
            )
        })
    }

    pub(crate) fn is_rolling_back(&self) -> bool {
        self.active_rollout().is_some_and(|(rollout, _)| rollout.phase == RolloutPhase::RollingBack)
    }
}
