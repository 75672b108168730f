//! A service's rollout, as the replicated state keeps it. [`crate::controller::rollout`] decides what is due.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::rollouts::RolloutSpec;
use crate::model::time::Timestamp;
use crate::plan::PlanKind;
use crate::plan::shift::Shares;
use crate::state::Service;
use crate::state::run::{Pause, Run};
use crate::state::soak::SoakTimer;

/// The newest rollout of a service. It stays when it has ended, until the next begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    pub name: String,
    pub by: String,
    pub started_at: Timestamp,
    /// What a rollback restores.
    pub before: Shares,
    /// The stage that is wanted or reached, from 0.
    pub stage: u32,
    pub phase: Phase,
    /// When the phase began.
    pub since: Timestamp,
    /// For how long the gates have passed in this stage.
    #[serde(default)]
    pub soak: SoakTimer,
    /// While the rollout is paused, traffic is not changed, not even rolled back.
    pub paused: Option<Pause>,
    /// Why the next stage does not begin though nobody paused it; or why the rollout ended.
    pub note: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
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

impl Phase {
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

/// An order to a rollout, from a person or from the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Order {
    /// `text` is the rollout's name in the manifest.
    Start,
    Pause,
    Resume,
    /// Traffic goes back to where it was. `text`: why.
    Abort,
    /// Leader: the result of the gates has changed, or a checkpoint is due. `text` names the gate and the reason.
    GatesPass,
    GatesFail,
    GatesUnknown,
    /// Leader: an earlier leader committed the last checkpoint of the soak time.
    GatesUnobserved,
    /// Leader: the soak time is over.
    Next,
    /// Leader: a check of `rollback` fails.
    RollBack,
}

impl Order {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Start => "rollout-start",
            Self::Pause => "rollout-pause",
            Self::Resume => "rollout-resume",
            Self::Abort => "rollout-abort",
            Self::GatesPass => "rollout-gates-pass",
            Self::GatesFail => "rollout-gates-fail",
            Self::GatesUnknown => "rollout-gates-unknown",
            Self::GatesUnobserved => "rollout-gates-unobserved",
            Self::Next => "rollout-next",
            Self::RollBack => "rollout-roll-back",
        }
    }

    /// Whether only the leader gives this order.
    pub const fn is_of_leader(self) -> bool {
        match self {
            Self::Start | Self::Pause | Self::Resume | Self::Abort => false,
            Self::GatesPass
            | Self::GatesFail
            | Self::GatesUnknown
            | Self::GatesUnobserved
            | Self::Next
            | Self::RollBack => true,
        }
    }
}

impl Service {
    /// The rollout that has not ended, with its description.
    pub fn rolling(&self) -> Option<(&Rollout, &RolloutSpec)> {
        let rollout = self.rollout.as_ref().filter(|rollout| !rollout.phase.has_ended())?;
        Some((rollout, self.manifest.rollout(&rollout.name)?))
    }
}

impl Rollout {
    /// The shares that the rollout is moving to, or has reached.
    pub fn wanted(&self, spec: &RolloutSpec) -> Option<Shares> {
        if matches!(self.phase, Phase::RollingBack | Phase::RolledBack) {
            return Some(self.before.clone());
        }
        let stage = spec.steps.get(usize::try_from(self.stage).ok()?)?;
        Some(share_of(&self.before, &spec.to, stage.percent))
    }

    /// The soak time of the current stage.
    pub fn soak_time(&self, spec: &RolloutSpec) -> Option<Duration> {
        Some(spec.steps.get(usize::try_from(self.stage).ok()?)?.soak)
    }

    /// How much of the soak time is left.
    pub fn soak_left(&self, spec: &RolloutSpec, now: Timestamp) -> Option<Duration> {
        let required = self.soak_time(spec)?;
        matches!(self.phase, Phase::Soaking | Phase::Unknown).then(|| self.soak.left(required, now))
    }
}

/// Gives `percent` to `to`, and the rest to the destination that had the traffic before.
fn share_of(before: &Shares, to: &str, percent: u32) -> Shares {
    match before.weights().keys().find(|name| *name != to) {
        Some(rest) => Shares::split(to, percent, rest),
        None => Shares::whole(to),
    }
}

impl Service {
    /// Whether a rollback ends `run`. It does not wait for the shift that it reverses.
    pub(crate) fn rolls_back_over(&self, run: &Run) -> bool {
        let back = self.rolling().is_some_and(|(rollout, _)| rollout.phase == Phase::RollingBack);
        back && run.plan.kind == PlanKind::Shift
    }
}
