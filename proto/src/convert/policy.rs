//! The state of automatic decisions (why a run began, freezes, notes, losses), and their rules in the manifest.

use mesh_core::controller::schedule::Scheduled;
use mesh_core::manifest::{LossPolicy, RuleScope, SafetyRule};
use mesh_core::state::Freeze;
use mesh_core::state::run::{Cause, MeasuredLoss, Release};

use super::prelude::*;
use crate::v1::measured_loss::Loss;

flag!(RuleScope { false => Service, true => Mesh });

messages! {
    SafetyRule => SafetyRule { name, scope as mesh, rule };
    Freeze => Freeze { until, by, reason, at };
    Scheduled => Scheduled { run, to, at, by, missed: COMPOSED };
    Release => Release { keys, at };
}

type JudgementOrReason = (Option<v1::Judgement>, Option<String>);

impl Field<JudgementOrReason> for Cause {
    fn to_wire(&self) -> JudgementOrReason {
        match self {
            Self::Asked => (None, None),
            Self::DespiteFreeze { reason } => (None, Some(reason.clone())),
            Self::Automatic { judgement } => (judgement.to_wire(), None),
        }
    }

    fn from_wire(wire: JudgementOrReason, at: At<'_>, _: Limits) -> Decoded<Self> {
        let despite_freeze = at.beside("despite_freeze");
        match wire {
            (None, None) => Ok(Self::Asked),
            (None, Some(reason)) => Ok(Self::DespiteFreeze { reason: PLAIN.decode(reason, despite_freeze)? }),
            (Some(judgement), None) => Ok(Self::Automatic { judgement: PLAIN.decode(judgement, at)? }),
            (Some(_), Some(_)) => Err(despite_freeze.refuse("nothing automatic ignores a freeze")),
        }
    }
}

impl Field<i32> for LossPolicy {
    fn to_wire(&self) -> i32 {
        i32::from(match self {
            Self::Block => v1::LossPolicy::Unspecified,
            Self::Accept => v1::LossPolicy::Accept,
        })
    }

    fn from_wire(wire: i32, at: At<'_>, _: Limits) -> Decoded<Self> {
        Ok(match known(wire, at)? {
            v1::LossPolicy::Unspecified | v1::LossPolicy::Block => Self::Block,
            v1::LossPolicy::Accept => Self::Accept,
        })
    }
}

standalone!(MeasuredLoss => MeasuredLoss);

/// By hand, because `source` stands beside the oneof on the wire and inside the variants in the core.
impl Field<v1::MeasuredLoss> for MeasuredLoss {
    fn to_wire(&self) -> v1::MeasuredLoss {
        let (loss, source) = match self.clone() {
            Self::Nothing { because } => (Loss::Nothing(because), String::new()),
            Self::Time { lost, source } => (Loss::TimeMs(lost.to_wire()), source),
            Self::Bytes { lost, source } => (Loss::Bytes(lost), source),
            Self::After { through, outage, closed, bytes_at_least, source } => {
                let (through, outage, closed) = (through.to_wire(), outage.to_wire(), closed.to_wire());
                (Loss::After(v1::LostAfter { through, outage, closed, bytes_at_least }), source)
            }
            Self::Unknown { reason } => (Loss::Unknown(reason), String::new()),
        };
        v1::MeasuredLoss { loss: Some(loss), source }
    }

    fn from_wire(wire: v1::MeasuredLoss, at: At<'_>, _: Limits) -> Decoded<Self> {
        let source = PLAIN.decode(wire.source, at.field("source"))?;
        Ok(match required(wire.loss, at.field("loss"))? {
            Loss::Nothing(because) => Self::Nothing { because: PLAIN.decode(because, at.field("nothing"))? },
            Loss::TimeMs(lost) => Self::Time { lost: MEASURED.decode(lost, at)?, source },
            Loss::Bytes(lost) => Self::Bytes { lost, source },
            Loss::After(v1::LostAfter { through, outage, closed, bytes_at_least }) => Self::After {
                through: PLAIN.decode(through, at)?,
                outage: PLAIN.decode(outage, at)?,
                closed: PLAIN.decode(closed, at)?,
                bytes_at_least,
                source,
            },
            Loss::Unknown(reason) => Self::Unknown { reason: PLAIN.decode(reason, at.field("unknown"))? },
        })
    }
}
