//! Checks whether the replica has every write that the fenced primary accepted.
//!
//! After the fence and its reboot nothing more is accepted. A datapoint of ReplicaLag says: at some moment not before
//! its timestamp the replica was at most this much behind. If the timestamp minus the lag is not before the restart,
//! the replica has every write.

use std::time::Duration;

use mesh_core::model::step_output::Findings;
use mesh_core::plan::job::Observation;
use mesh_providers::aws::cloudwatch::LagPoint;
use serde_json::json;

use super::client::{Instance, Replication};
use super::{Readiness, Rebooted, passing, readiness, stuck, waits_for};

/// The primary's reboot breaks replication too, for the seconds until the replica has connected again.
const RECONNECT: Duration = Duration::from_secs(60);

pub(super) fn observe(instance: &Instance, lag: &[LagPoint], rebooted: Option<&Rebooted>) -> Observation {
    if instance.source.is_none() {
        // `standalone` signals to the loss measurement that this result proves nothing.
        let findings = Findings { standalone: true, ..Findings::default() };
        let read_back = json!({
            "status": instance.status,
            "note": "promoted before this run: it lacks what the old primary accepted since",
        });
        return Observation::Satisfied { read_back: mesh_providers::read_back::with(&findings, read_back) };
    }
    if let Readiness::Stuck = readiness(instance) {
        return stuck(instance);
    }
    if let Some(broken) = instance.replication.iter().find(|replication| is_broken(replication)) {
        let just_restarted =
            rebooted.is_some_and(|rebooted| instance.seen_at.since(rebooted.restarted_at_ms) < RECONNECT);
        if just_restarted && broken.status != "terminated" {
            return Observation::Pending {
                note: format!("replication is {} since the primary restarted", broken.status),
            };
        }
        return Observation::blocked(format!(
            "replication is in the state `{}`{}; the replica will not catch up, so promoting it loses what it lacks",
            broken.status,
            if broken.message.is_empty() { String::new() } else { format!(" ({})", broken.message) }
        ));
    }
    if let Readiness::Passing = readiness(instance) {
        return passing(instance);
    }
    let Some(rebooted) = rebooted else {
        return waits_for("the read-back of the reboot");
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
        return Observation::Satisfied { read_back: read_back.to_string() };
    }
    let note = lag.last().map_or_else(
        || "no replication lag was published in the last ten minutes".to_owned(),
        |point| format!("lag {} ms at {}, not yet past the fence", point.lag.as_millis(), point.at),
    );
    Observation::Pending { note }
}

fn is_broken(replication: &Replication) -> bool {
    !replication.normal || matches!(replication.status.as_str(), "error" | "terminated" | "stopped")
}
