//! The state of automatic decisions (why a run began, freezes, notes, losses), and their rules in the manifest.

use mesh_core::controller::schedule::ScheduledMove;
use mesh_core::manifest::{LossPolicy, RuleScope, SafetyRule};
use mesh_core::state::Freeze;
use mesh_core::state::run::{MeasuredLoss, PromotionApproval, RunCause};

use super::prelude::*;
use crate::v1::measured_loss::Loss;

flag!(RuleScope { false => Service, true => Mesh });

messages! {
    SafetyRule => SafetyRule { name, scope as mesh, rule };
    Freeze => Freeze { until, by, reason, at };
    ScheduledMove => ScheduledMove { run, to, at, by, missed: COMPOSED };
    PromotionApproval => PromotionApproval { keys, at };
}

type EvaluationOrReason = (Option<v1::FailoverEvaluation>, Option<String>);

impl Field<EvaluationOrReason> for RunCause {
    fn to_wire(&self) -> EvaluationOrReason {
        match self {
            Self::Manual => (None, None),
            Self::OverrideFreeze { reason } => (None, Some(reason.clone())),
            Self::Automatic { evaluation } => (evaluation.to_wire(), None),
        }
    }

    fn from_wire(wire: EvaluationOrReason, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        let override_freeze = at.sibling("override_freeze");
        match wire {
            (None, None) => Ok(Self::Manual),
            (None, Some(reason)) => Ok(Self::OverrideFreeze { reason: PLAIN.decode(reason, override_freeze)? }),
            (Some(evaluation), None) => Ok(Self::Automatic { evaluation: PLAIN.decode(evaluation, at)? }),
            (Some(_), Some(_)) => Err(override_freeze.refuse("nothing automatic ignores a freeze")),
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

    fn from_wire(wire: i32, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        Ok(match decode_enum(wire, at)? {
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
            Self::Nothing { basis: explanation } => (Loss::Nothing(explanation), String::new()),
            Self::Time { lost, source } => (Loss::TimeMs(lost.to_wire()), source),
            Self::Bytes { lost, source } => (Loss::Bytes(lost), source),
            Self::After { replicated_through, outage, fenced_at: fenced, bytes_at_least, source } => {
                let (through, outage, fenced) = (replicated_through.to_wire(), outage.to_wire(), fenced.to_wire());
                (Loss::After(v1::LostAfter { through, outage, fenced, bytes_at_least }), source)
            }
            Self::Unknown { reason } => (Loss::Unknown(reason), String::new()),
        };
        v1::MeasuredLoss { loss: Some(loss), source }
    }

    fn from_wire(wire: v1::MeasuredLoss, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        let source = PLAIN.decode(wire.source, at.field("source"))?;
        Ok(match required(wire.loss, at.field("loss"))? {
            Loss::Nothing(explanation) => Self::Nothing { basis: PLAIN.decode(explanation, at.field("nothing"))? },
            Loss::TimeMs(lost) => Self::Time { lost: MEASURED.decode(lost, at)?, source },
            Loss::Bytes(lost) => Self::Bytes { lost, source },
            Loss::After(v1::LostAfter { through, outage, fenced, bytes_at_least }) => Self::After {
                replicated_through: PLAIN.decode(through, at)?,
                outage: PLAIN.decode(outage, at)?,
                fenced_at: PLAIN.decode(fenced, at)?,
                bytes_at_least,
                source,
            },
            Loss::Unknown(reason) => Self::Unknown { reason: PLAIN.decode(reason, at.field("unknown"))? },
        })
    }
}
