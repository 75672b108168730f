use mesh_core::plan::Direction;
use mesh_core::state::run::{ExecutionState, Intent, Outcome, OutcomeResult, StepExecution, StepRun};

use super::prelude::*;
use super::soak::SOAK;
use crate::bounds::{DOCUMENT_BYTES_MAX, TEXT_BYTES_MAX};

const DOCUMENT_OR_SIZE: Custom<String, String> = Custom {
    encode: |json| match json.len() {
        len if len > DOCUMENT_BYTES_MAX => format!("{{\"omitted_bytes\":{len}}}"),
        _ => json.clone(),
    },
    decode: |wire, at| DOCUMENT.decode(wire, at),
};

enums! {
    v1::Direction, "Direction" => Direction { Forward, Undo }
}

messages! {
    StepRun => StepRun { forward, undo };
    StepExecution => StepExecution { state, started_at, ended_at, intents: HISTORY, stall, retried_at, runs, soak: SOAK, gates };
    Intent => Intent { seq, key, generation, agent, opened_at, finished_at, outcome };
    // The sender cuts what is above its bound: an outcome that nobody accepts would be reported for ever.
    Outcome => Outcome {
        result,
        detail: Truncated(TEXT_BYTES_MAX),
        read_back: DOCUMENT_OR_SIZE,
        before: DOCUMENT_OR_SIZE,
        calls,
        provider_wait as provider_wait_ms: MEASURED,
    };
}

oneofs! {
    ExecutionState => execution_state::State in ExecutionState.state {
        Waiting,
        Open,
        Backoff { until, reason: COMPOSED },
        Done,
        Skipped(reason: COMPOSED),
        Failed(reason: COMPOSED),
    };
}

impl Field<i32> for OutcomeResult {
    fn to_wire(&self) -> i32 {
        i32::from(match self {
            Self::Done => v1::OutcomeResult::Done,
            Self::Refused { retry: true } => v1::OutcomeResult::RefusedRetry,
            Self::Refused { retry: false } => v1::OutcomeResult::Refused,
            Self::Unknown => v1::OutcomeResult::Unknown,
        })
    }

    fn from_wire(wire: i32, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        match decode_enum(wire, at)? {
            v1::OutcomeResult::Unspecified => Err(at.refuse("is unspecified")),
            v1::OutcomeResult::Done => Ok(Self::Done),
            v1::OutcomeResult::RefusedRetry => Ok(Self::Refused { retry: true }),
            v1::OutcomeResult::Refused => Ok(Self::Refused { retry: false }),
            v1::OutcomeResult::Unknown => Ok(Self::Unknown),
        }
    }
}
