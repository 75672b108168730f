use mesh_core::state::run::{Need, Pause, Run, RunState, TimelineEntry, Unwind};

use super::prelude::*;

messages! {
    Run => Run {
        id,
        plan,
        plan_hash,
        requested_by,
        started_at,
        state,
        paused,
        unwind,
        approvals: HISTORY,
        steps,
        timeline: HISTORY,
        events_omitted,
        ended_at,
        cause as cause & despite_freeze,
        loss,
        measured,
        released,
        overrides,
        former_targets,
    } upgrade(loss_from_plan);
    Pause => Pause { by, at };
    Unwind => Unwind { generation, by, reason: COMPOSED, at };
    TimelineEntry => TimelineEntry { at, step, text: COMPOSED };
}

oneofs! {
    RunState => run_state::State in RunState.state {
        Running,
        Unwinding,
        Held { reason: COMPOSED, need },
        Done,
        Compensated,
        Refused(reason: COMPOSED),
    };
    Need => held::Need {
        Consent(region),
        Decision(step),
        Approval { step, people } in ApprovalNeed,
        Discard { step, region, since } in DiscardNeed,
    };
}

/// Runs stored by older versions have no expected loss of their own, so the plan's is used.
fn loss_from_plan(mut wire: v1::Run) -> v1::Run {
    wire.loss = wire.loss.or_else(|| wire.plan.as_ref()?.loss.clone());
    wire
}
