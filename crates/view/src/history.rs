//! Runs, a line each.

use mesh_core::model::time::Timestamp;
use mesh_core::plan::PlanKind;
use mesh_core::state::run::RunState;
use mesh_proto::v1;
use serde_json::{Value, json};

use crate::{InvalidResponse, decode_required};

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct RunSummary {
    pub run: String,
    pub service: String,
    pub kind: String,
    pub from: String,
    pub to: String,
    pub state: String,
    pub paused: bool,
    pub requested_by: String,
    pub started_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    /// Why it makes no progress now.
    pub waits: Option<String>,
}

impl RunSummary {
    pub fn from_proto(run: v1::RunSummary) -> Result<Self, InvalidResponse> {
        let kind = PlanKind::try_from(run.kind()).map_err(InvalidResponse::new)?;
        let state: RunState = decode_required(run.state, "state")?;
        Ok(Self {
            kind: run.procedure.map_or_else(|| kind.to_string(), |name| format!("{kind} {name}")),
            state: state.name().to_owned(),
            run: run.run,
            service: run.service,
            from: run.from,
            to: run.to,
            paused: run.paused,
            requested_by: run.requested_by,
            started_at: Timestamp::from_millis(run.started_at),
            ended_at: run.ended_at.map(Timestamp::from_millis),
            waits: run.waits,
        })
    }

    /// One value of `run list --json`.
    pub fn json(&self) -> Value {
        json!(self)
    }
}
