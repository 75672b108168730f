//! Jobs for the tests of this crate and of `mesh-kinds`.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::model::ids::{RegionId, RunId, ServiceId, StepId};
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_core::plan::{Action, Direction, RetryPolicy};

pub fn local_region() -> RegionId {
    RegionId::new("us-west-2").expect("a name")
}

pub fn job(step: &str, action: Action) -> Job {
    Job {
        service: ServiceId::new("shop").expect("a name"),
        run: RunId::new("shop-g7").expect("a name"),
        step: StepId::new(step).expect("a name"),
        direction: Direction::Forward,
        token: "7.12".parse().expect("a token"),
        key: format!("shop-g7/{step}"),
        region: local_region(),
        action,
        time_left: Duration::from_secs(60),
        retry: RetryPolicy {
            attempts_max: 3,
            backoff_min: Duration::from_millis(10),
            backoff_max: Duration::from_millis(100),
        },
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    }
}

pub fn kind(observation: &ResourceObservation) -> &'static str {
    match observation {
        ResourceObservation::Satisfied { .. } => "satisfied",
        ResourceObservation::Ready { .. } => "ready",
        ResourceObservation::Pending { .. } => "pending",
        ResourceObservation::Blocked { .. }
        | ResourceObservation::Denied { .. }
        | ResourceObservation::Standalone { .. } => "blocked",
        ResourceObservation::Superseded { .. } => "superseded",
        ResourceObservation::Ambiguous { .. } => "ambiguous",
        ResourceObservation::OtherHost { .. } => "other host",
        ResourceObservation::Unreadable { .. } => "unreadable",
    }
}
