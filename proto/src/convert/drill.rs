use mesh_core::controller::drill::{Drill, DrillPolicy, Ended, Kind, Outcome, Stage};

use super::prelude::*;

enums! {
    v1::DrillKind, "DrillKind" => Kind { Rehearse, Switchover }
    v1::DrillStage, "DrillStage" => Stage { Look, Out, FollowAway, Stay, Home, FollowHome }
    v1::DrillOutcome, "DrillOutcome" => Outcome { Passed, Failed, EndedEarly }
}

messages! {
    DrillPolicy => DrillPolicy { every as every_ms, window, kind, required_within as required_within_ms, stay as stay_ms };
    Drill => Drill { run, kind, home, away, by, started_at, until, stage, runs, ended };
    Ended => DrillEnded { at, result, reason: COMPOSED, left_away };
}
