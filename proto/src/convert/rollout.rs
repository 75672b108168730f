use mesh_core::controller::rollout::{Rollout, RolloutPhase, RolloutSpec, RolloutStage};

use super::prelude::*;
use super::soak::SOAK;

const PERCENT: Custom<u32, u32> = Custom {
    encode: |percent| *percent,
    decode: |percent, at| match percent {
        1..=100 => Ok(percent),
        _ => Err(at.refuse(format!("is {percent}, 1 to 100 are accepted"))),
    },
};

enums! {
    v1::RolloutPhase, "RolloutPhase" => RolloutPhase {
        Shifting, Soaking, Failing, Unknown, RollingBack, Done, RolledBack, Ended
    }
}

messages! {
    RolloutSpec => RolloutSpec { name, to, steps, gates, rollback };
    RolloutStage => RolloutStage { percent: PERCENT, soak as soak_ms };
    Rollout => Rollout { run, name, by, started_at, before, stage, phase, since, soak: SOAK, paused, blocked, note: COMPOSED };
}
