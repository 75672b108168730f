//! Checks that a replica's lag is within the limit.

use std::time::Duration;

use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::job::ResourceObservation;
use mesh_providers::aws::cloudwatch::LagPoint;
use serde::Deserialize;
use serde_json::json;

use super::client::Instance;
use super::{Availability, availability, blocked_as_stuck, pending_transition};

/// The read-back of the step that made the replica. Earlier metrics belong to another instance with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct CreateReplicaOutput {
    provider_time_ms: Timestamp,
}

pub(super) fn observe(
    instance: &Instance,
    lag: &[LagPoint],
    created: Option<CreateReplicaOutput>,
    lag_max: Duration,
) -> ResourceObservation {
    match availability(instance) {
        Availability::Stuck => return blocked_as_stuck(instance),
        Availability::Transitioning => return pending_transition(instance),
        Availability::Ready => {}
    }
    if instance.source.is_none() {
        return ResourceObservation::blocked("the instance is not a replica: it has no source");
    }
    if let Some(broken) =
        instance.replication.iter().find(|replication| !replication.normal || replication.status == "terminated")
    {
        let reason = format!("replication is in the state `{}` {}", broken.status, broken.message);
        return match broken.status.as_str() {
            "terminated" => ResourceObservation::blocked(reason),
            _ => ResourceObservation::Pending { note: reason },
        };
    }
    let since = created.map(|created| created.provider_time_ms).unwrap_or_default();
    match lag.last().filter(|point| point.at >= since) {
        Some(point) if point.lag <= lag_max => {
            let read_back = json!({ "lag_ms": duration_millis(point.lag), "measured_at_ms": point.at });
            ResourceObservation::Satisfied { read_back: read_back.to_string() }
        }
        Some(point) => ResourceObservation::Pending {
            note: format!(
                "{} ms behind at {}, {} ms are allowed",
                point.lag.as_millis(),
                point.at,
                lag_max.as_millis()
            ),
        },
        None => ResourceObservation::Pending { note: "no replication lag is published yet".to_owned() },
    }
}
