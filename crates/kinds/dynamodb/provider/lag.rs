//! Checks that the replication lag is within the allowed loss. The lag is read in the old region; if that is down,
//! there is nothing to measure and nothing to wait for.

use std::time::Duration;

use mesh_core::model::ids::RegionId;
use mesh_core::model::time::duration_millis;
use mesh_core::plan::job::ResourceObservation;
use mesh_providers::aws::cloudwatch::LagReading;
use serde_json::json;

pub(super) fn observe(latency: &LagReading, from: &RegionId, lag_max: Duration) -> ResourceObservation {
    match latency {
        LagReading::Unreachable(reason) => unmeasured(&format!("CloudWatch of {from} does not answer: {reason}")),
        LagReading::Measured(points) => match points.last() {
            // DynamoDB publishes a latency only when it has replicated something.
            None => {
                unmeasured(&format!("{from} has published no latency in the last ten minutes: nothing was written"))
            }
            Some(newest) if newest.lag <= lag_max => {
                let read_back = json!({ "lag_ms": duration_millis(newest.lag), "at_ms": newest.at });
                ResourceObservation::Satisfied { read_back: read_back.to_string() }
            }
            Some(newest) => ResourceObservation::Pending {
                note: format!(
                    "replication from {from} is {} ms behind (at {}), {} ms may be lost",
                    duration_millis(newest.lag),
                    newest.at,
                    duration_millis(lag_max)
                ),
            },
        },
    }
}

pub(super) fn strongly_consistent() -> ResourceObservation {
    let note = "the table is strongly consistent: it loses no write, and publishes no latency";
    ResourceObservation::Satisfied { read_back: json!({ "lag_ms": 0, "note": note }).to_string() }
}

fn unmeasured(reason: &str) -> ResourceObservation {
    ResourceObservation::Satisfied { read_back: json!({ "lag_ms": null, "unmeasured": reason }).to_string() }
}
