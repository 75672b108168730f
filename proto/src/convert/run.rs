use mesh_core::state::run::{Pause, RequiredAction, Rollback, Run, RunState, TimelineEntry};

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
        rollback,
        approvals: HISTORY,
        steps,
        timeline: HISTORY,
        events_omitted,
        ended_at,
        cause as cause & override_freeze,
        loss,
        measured_loss,
        promotion_approval,
        overrides,
        former_targets,
    } upgrade(loss_from_plan);
    Pause => Pause { by, at };
    Rollback => Rollback { generation, by, reason: COMPOSED, at };
    TimelineEntry => TimelineEntry { at, step, text: COMPOSED };
}

oneofs! {
    RunState => run_state::State in RunState.state {
        Running,
        RollingBack,
        Blocked { reason: COMPOSED, need },
        Done,
        Compensated,
        Refused(reason: COMPOSED),
    };
    RequiredAction => blocked::Need {
        LossApproval(region),
        Decision(step),
        Approval { step, people } in ApprovalRequired,
        Discard { step, region, since } in DiscardRequired,
    };
}

/// Runs stored by older versions have no expected loss of their own, so the plan's is used.
fn loss_from_plan(mut wire: v1::Run) -> v1::Run {
    wire.loss = wire.loss.or_else(|| wire.plan.as_ref()?.loss.clone());
    wire
}
