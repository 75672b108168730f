use std::time::Duration;

use mesh_core::health::SelfReport;
use mesh_core::health::signal::{FenceState, Reading, Signal};
use mesh_core::model::ids::{Generation, IntentSeq, ServiceId, Token};
use mesh_core::model::time::duration_millis;
use mesh_core::plan::job::{CallResult, Job};

use super::prelude::*;
use crate::DecodeError;
use crate::bounds::{TEXT_BYTES_MAX, truncate};

const TOKEN: Custom<Token, (u64, u64)> = Custom {
    encode: |Token { generation, intent }| (generation.0, intent.0),
    decode: |(generation, intent), _| Ok(Token { generation: Generation(generation), intent: IntentSeq(intent) }),
};

messages! {
    // The sender fills in the ages.
    Signal => Signal { observer, observer_region, service, region, subject, reading, answered, at }
        wire_only(age_ms, failing_for_ms, alternations);
    Job => Job {
        service,
        run,
        step,
        direction,
        token as generation & intent: TOKEN,
        key,
        region,
        action,
        time_left as time_left_ms,
        retry,
        maybe_sent_since,
        mesh_time,
        retried_by_person,
        evidence: DOCUMENT,
    };
}

enums! {
    v1::FenceState, "FenceState" => FenceState { Fenced, Partial, Unfenced, Unknown }
}

oneofs! {
    Reading => signal::Reading {
        Passing as PassingMs(latency: MEASURED),
        Failing { reason: Truncated(TEXT_BYTES_MAX), since },
        ReplicaLag as ReplicaLagMs(lag: MEASURED),
        Items { from, source_count, target_count } in ItemsCounted,
        Fence { state, unfenced_for as open_for_ms: MEASURED } in FenceReading,
        Drift { reason: Truncated(TEXT_BYTES_MAX), points_to } in NameDrift,
        Unknown(reason: Truncated(TEXT_BYTES_MAX)),
    };
}

impl From<&SelfReport> for v1::SelfReport {
    fn from(report: &SelfReport) -> Self {
        let SelfReport { timer_delay, peers, peers_unreachable } = report;
        let count = |count: &usize| u32::try_from(*count).unwrap_or(u32::MAX);
        Self {
            timer_delay_ms: duration_millis(*timer_delay),
            peers: count(peers),
            peers_dead: count(peers_unreachable),
        }
    }
}

impl From<v1::SelfReport> for SelfReport {
    fn from(wire: v1::SelfReport) -> Self {
        let v1::SelfReport { timer_delay_ms, peers, peers_dead } = wire;
        let count = |count: u32| usize::try_from(count).unwrap_or(usize::MAX);
        Self {
            timer_delay: Duration::from_millis(timer_delay_ms),
            peers: count(peers),
            peers_unreachable: count(peers_dead),
        }
    }
}

/// The journal's record of how a call ended; read back with `CallResult::try_from`.
pub fn call_ended(service: &ServiceId, intent: IntentSeq, result: &CallResult) -> v1::CallEnded {
    let (wire_result, detail) = match result {
        CallResult::Accepted { reference } => (v1::CallResult::Accepted, reference),
        CallResult::NotApplied { reason } => (v1::CallResult::NotApplied, reason),
        CallResult::Rejected { reason } => (v1::CallResult::Rejected, reason),
        CallResult::Unknown { reason } => (v1::CallResult::Unknown, reason),
    };
    v1::CallEnded {
        service: service.to_string(),
        intent: intent.0,
        result: wire_result.into(),
        detail: truncate(detail, TEXT_BYTES_MAX).to_owned(),
    }
}

impl TryFrom<v1::CallEnded> for CallResult {
    type Error = DecodeError;

    fn try_from(wire: v1::CallEnded) -> Result<Self, DecodeError> {
        let at = FieldPath::Message("CallEnded");
        let reason = PLAIN.decode(wire.detail, at.field("detail"))?;
        match decode_enum(wire.result, at.field("result"))? {
            v1::CallResult::Unspecified => Err(at.field("result").refuse("is unspecified")),
            v1::CallResult::Accepted => Ok(Self::Accepted { reference: reason }),
            v1::CallResult::NotApplied => Ok(Self::NotApplied { reason }),
            v1::CallResult::Rejected => Ok(Self::Rejected { reason }),
            v1::CallResult::Unknown => Ok(Self::Unknown { reason }),
        }
    }
}
