//! What needs a person, and why steps make no progress.

use mesh_core::alerts::wait::Then;
use mesh_core::alerts::{Item, Kind, Remedy, Wait};
use mesh_core::state::alert::DriftPhase;
use mesh_core::state::run::{Stall, StallKind};

use super::prelude::*;
use crate::v1::step_wait::Then as On;

const THEN: Custom<Then, Option<On>> = Custom {
    encode: |then| match then {
        Then::GoesOn => None,
        Then::NeedsConsent { people } => Some(On::NeedsConsent(*people)),
        Then::NeedsDecision => Some(On::NeedsDecision(v1::Nothing {})),
    },
    decode: |wire, _| match wire {
        None => Ok(Then::GoesOn),
        Some(On::NeedsConsent(people)) => Ok(Then::NeedsConsent { people }),
        Some(On::NeedsDecision(v1::Nothing {})) => Ok(Then::NeedsDecision),
    },
};

enums! {
    v1::AttentionKind, "AttentionKind" => Kind {
        SecondWriter, Unfenced, DnsDrift,
        Consent, Approval, Decision, Blocked, ShouldMove, Began, Unclosed, Unprotected, Overdue, ProtectedAgain, Unconfirmed, Missed,
        Replica, Moved, RolledBack, Health, Test, Drill, Down, Recovered, Certificate,
        Outage, RollbackBlocked, Unobserved, TrafficReverted, Shifted
    }
    v1::DriftPhase, "DriftPhase" => DriftPhase { NoWriter, Blocked, Correcting, Corrected }
    v1::StallKind, "StallKind" => StallKind { Unanswered, Pending }
}

messages! {
    Item => AttentionItem { kind, service, subject, to, since, text: COMPOSED, remedies };
    Remedy => Remedy { does, command };
    Wait => StepWait { step, direction, reason: COMPOSED, since, until, then: THEN };
    Stall => Stall { kind, reason: COMPOSED, since };
}
