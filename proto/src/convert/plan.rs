use std::collections::BTreeMap;

use mesh_core::plan::shift::Shares;
use mesh_core::plan::workflow::Workflow;
use mesh_core::plan::{Action, Plan, PlanKind, PredictedLoss, RetryPolicy, Reversibility, STEPS_MAX, Step};

use super::prelude::*;

enums! {
    v1::PlanKind, "PlanKind" => PlanKind { Failover, TrafficSetup, TrafficRepair, Rejoin, Fence, Reprotect, Switchover, Shift, Procedure, Replication }
    v1::Reversibility, "Reversibility" => Reversibility { NothingToUndo, Reversible, OneWay }
}

by_hand!(Action => Action);

messages! {
    Plan => Plan {
        service,
        kind,
        from,
        to,
        manifest_version,
        generation,
        steps: PLAIN.entries(STEPS_MAX),
        warnings: COMPOSED,
        loss,
        shares,
        procedure, workflow,
    } check(check_plan);
    Step => Step { id, title: COMPOSED, region, action, after, timeout as timeout_ms, retry, reversibility, undo };
    RetryPolicy => RetryPolicy { attempts_max, backoff_min as backoff_min_ms, backoff_max as backoff_max_ms };
}

oneofs! {
    Workflow => workflow::Kind in Workflow.kind {
        Rollout(name),
        Drill { kind, until } in DrillWorkflow,
        ScheduledSwitchover(at),
        Failback { at, confirmed, confirms_all } in FailbackWorkflow,
    };
    PredictedLoss => predicted_loss::Loss in PredictedLoss.loss {
        Nothing,
        Lag { lag as lag_ms: MEASURED, age as age_ms: MEASURED, observer, signal, measured_at } in LagLoss,
        Unknown,
    };
}

fn check_plan(plan: &Plan, at: FieldPath<'_>) -> Decoded<()> {
    plan.check().map_err(|reason| at.field("steps").refuse(reason))
}

impl Field<BTreeMap<String, u32>> for Shares {
    fn to_wire(&self) -> BTreeMap<String, u32> {
        self.weights().clone()
    }

    fn from_wire(wire: BTreeMap<String, u32>, at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
        Self::from_weights(limits.decode(wire, at)?).map_err(|error| at.refuse(error.to_string()))
    }
}
