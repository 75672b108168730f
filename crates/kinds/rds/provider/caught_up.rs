//! Checks whether the replica has every write that the fenced primary accepted.
//!
//! After the fence and its reboot no more writes are accepted. A datapoint of ReplicaLag means: at some moment not
//! before its timestamp the replica was at most this much behind. If the timestamp minus the lag is not before the
//! restart, the replica has every write.

use std::time::Duration;

use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::ResourceObservation;
use mesh_providers::aws::cloudwatch::LagPoint;
use serde_json::json;

use super::client::{Instance, ReplicationStatus};
use super::{Availability, RebootOutput, availability, blocked_as_stuck, pending_on, pending_transition};

/// The primary's reboot breaks replication too, for the seconds until the replica has connected again.
const RECONNECT_GRACE_PERIOD: Duration = Duration::from_secs(60);

pub(super) fn observe(instance: &Instance, lag: &[LagPoint], rebooted: Option<&RebootOutput>) -> ResourceObservation {
    if instance.source.is_none() {
        // `standalone` signals to the loss measurement that this result proves nothing.
        let output = StepOutput { standalone: true, ..StepOutput::default() };
        let read_back = json!({
            "status": instance.status,
            "note": "promoted before this run: it lacks what the old primary accepted since",
        });
        return ResourceObservation::Satisfied { read_back: mesh_providers::read_back::encode(&output, read_back) };
    }
    if let Availability::Stuck = availability(instance) {
        return blocked_as_stuck(instance);
    }
    if let Some(broken) = instance.replication.iter().find(|replication| is_broken(replication)) {
        let just_restarted = rebooted
            .is_some_and(|rebooted| instance.observed_at.since(rebooted.restarted_at_ms) < RECONNECT_GRACE_PERIOD);
        if just_restarted && broken.status != "terminated" {
            return ResourceObservation::Pending {
                note: format!("replication is {} since the primary restarted", broken.status),
            };
        }
        return ResourceObservation::blocked(format!(
            "replication is in the state `{}`{}; the replica will not catch up, so promoting it loses what it lacks",
            broken.status,
            if broken.message.is_empty() { String::new() } else { format!(" ({})", broken.message) }
        ));
    }
    if let Availability::Transitioning = availability(instance) {
        return pending_transition(instance);
    }
    let Some(rebooted) = rebooted else {
        return pending_on("the read-back of the reboot");
    };
    let last_write = rebooted.restarted_at_ms.max(rebooted.provider_time_ms);
    let covers = |point: &&LagPoint| {
        let lag_ms = mesh_core::model::time::duration_millis(point.lag);
        point.at.as_millis().checked_sub(lag_ms).is_some_and(|reached| reached >= last_write.as_millis())
    };
    if let Some(point) = lag.iter().find(covers) {
        let read_back = json!({
            "lag_ms": mesh_core::model::time::duration_millis(point.lag),
            "measured_at_ms": point.at,
            "last_write_before_ms": last_write,
        });
        return ResourceObservation::Satisfied { read_back: read_back.to_string() };
    }
    let note = lag.last().map_or_else(
        || "no replication lag was published in the last ten minutes".to_owned(),
        |point| format!("lag {} ms at {}, not yet past the fence", point.lag.as_millis(), point.at),
    );
    ResourceObservation::Pending { note }
}

fn is_broken(replication: &ReplicationStatus) -> bool {
    !replication.normal || matches!(replication.status.as_str(), "error" | "terminated" | "stopped")
}
