//! What needs a person, and why steps make no progress.

use mesh_core::alerts::wait::TimeoutAction;
use mesh_core::alerts::{AlertCondition, AlertKind, Remediation, WaitingStep};
use mesh_core::state::alert::DriftPhase;
use mesh_core::state::run::{Stall, StallKind};

use super::prelude::*;
use crate::v1::step_wait::OnTimeout as On;

const ON_TIMEOUT: Custom<TimeoutAction, Option<On>> = Custom {
    encode: |then| match then {
        TimeoutAction::Continue => None,
        TimeoutAction::NeedsLossApproval { people } => Some(On::NeedsLossApproval(*people)),
        TimeoutAction::NeedsDecision => Some(On::NeedsDecision(v1::Nothing {})),
    },
    decode: |wire, _| match wire {
        None => Ok(TimeoutAction::Continue),
        Some(On::NeedsLossApproval(people)) => Ok(TimeoutAction::NeedsLossApproval { people }),
        Some(On::NeedsDecision(v1::Nothing {})) => Ok(TimeoutAction::NeedsDecision),
    },
};

enums! {
    v1::AlertKind, "AlertKind" => AlertKind {
        SecondWriter, FenceDrift, DnsDrift, CommitsBlocked, NotSynchronous, StalePool, RollbackIncomplete,
        LossApproval, Approval, Decision, FailoverBlocked, FailoverRecommended, Started, Unfenced, NotReady, StandbyOverdue, ReadinessRestored, WriterUnconfirmed, SwitchoverMissed,
        StateDivergence, Moved, RolledBack, AwsHealth, Test, Drill, Down, Recovered, Certificate,
        Outage, RollbackBlocked, NoHealthData, TrafficReverted, Shifted
    }
    v1::DriftPhase, "DriftPhase" => DriftPhase { NoWriter, Blocked, Correcting, Corrected }
    v1::StallKind, "StallKind" => StallKind { Unanswered, Pending }
}

messages! {
    AlertCondition => AlertCondition { kind, service, subject, to, since, text: COMPOSED, remediations };
    Remediation => Remediation { description, command };
    WaitingStep => StepWait { step, direction, reason: COMPOSED, since, until, on_timeout: ON_TIMEOUT };
    Stall => Stall { kind, reason: COMPOSED, since };
}
