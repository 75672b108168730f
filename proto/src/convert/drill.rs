use mesh_core::controller::drill::{Drill, DrillEnd, DrillKind, DrillOutcome, DrillPolicy, DrillStage};

use super::prelude::*;

enums! {
    v1::DrillKind, "DrillKind" => DrillKind { Preflight, Switchover }
    v1::DrillStage, "DrillStage" => DrillStage { Preflight, Switchover, ReprotectSource, Soak, Failback, ReprotectTarget }
    v1::DrillOutcome, "DrillOutcome" => DrillOutcome { Passed, Failed, EndedEarly }
}

messages! {
    DrillPolicy => DrillPolicy { every as every_ms, window, kind, required_within as required_within_ms, duration as duration_ms };
    Drill => Drill { run, kind, source, target, by, started_at, until, stage, runs, ended };
    DrillEnd => DrillEnd { at, result, reason: COMPOSED, failback_pending };
}
