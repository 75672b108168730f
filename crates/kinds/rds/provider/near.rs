//! Is a replica close enough behind its source?

use std::time::Duration;

use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::job::Observation;
use mesh_providers::aws::cloudwatch::LagPoint;
use serde::Deserialize;
use serde_json::json;

use super::client::Instance;
use super::{Readiness, passing, readiness, stuck};

/// The read-back of the step that made the replica. Earlier metrics belong to another instance with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Created {
    provider_time_ms: Timestamp,
}

pub(super) fn observe(
    instance: &Instance,
    lag: &[LagPoint],
    created: Option<Created>,
    lag_max: Duration,
) -> Observation {
    match readiness(instance) {
        Readiness::Stuck => return stuck(instance),
        Readiness::Passing => return passing(instance),
        Readiness::Ready => {}
    }
    if instance.source.is_none() {
        return Observation::blocked("the instance is not a replica: it has no source");
    }
    if let Some(broken) = instance.replication.iter().find(|one| !one.normal || one.status == "terminated") {
        let reason = format!("replication is in the state `{}` {}", broken.status, broken.message);
        return match broken.status.as_str() {
            "terminated" => Observation::blocked(reason),
            _ => Observation::Pending { note: reason },
        };
    }
    let since = created.map(|created| created.provider_time_ms).unwrap_or_default();
    match lag.last().filter(|point| point.at >= since) {
        Some(point) if point.lag <= lag_max => {
            let read_back = json!({ "lag_ms": duration_millis(point.lag), "measured_at_ms": point.at });
            Observation::Satisfied { read_back: read_back.to_string() }
        }
        Some(point) => Observation::Pending {
            note: format!(
                "{} ms behind at {}, {} ms are allowed",
                point.lag.as_millis(),
                point.at,
                lag_max.as_millis()
            ),
        },
        None => Observation::Pending { note: "no replication lag is published yet".to_owned() },
    }
}
