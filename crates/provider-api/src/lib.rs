//! The traits and the configuration through which an agent reaches external systems. This crate links no SDK:
//! `mesh-kinds` implements the traits in production, and tests and the simulation supply their own.

use std::time::Duration;

use async_trait::async_trait;
use mesh_core::diagnostics::{DiagnosticRequest, DiagnosticResponse};
use mesh_core::health::signal::{DnsDrift, FenceState};
use mesh_core::kinds::ResourceSpec;
use mesh_core::manifest::TrafficRecord;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Step;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};

pub mod allow;
pub mod config;
pub mod inbox;
pub mod permit;
pub mod probe;
pub mod records;

/// Carries out some kinds of action for an agent.
///
/// `observe` never changes anything. `call` sends exactly one mutating request, without retries of its own, and
/// classifies how it ended; a timeout or a connection lost after sending is [`CallResult::Unknown`].
#[async_trait]
pub trait Provider: Send + Sync {
    /// Observes the resource that `job` acts on. `accepted` is the reference of this intent's own accepted call, if it
    /// is known (a change id, a message id).
    async fn observe(&self, job: &Job, accepted: Option<&str>) -> ResourceObservation;

    /// Sends the call. `before` is the content of [`ResourceObservation::Ready`].
    async fn call(&self, job: &Job, before: &str) -> CallResult;
}

/// The reads that an agent repeats for each service that it watches. Errors are messages for people.
#[async_trait]
pub trait Probes: Send + Sync {
    /// Runs one health probe against a region.
    async fn probe(&self, request: &probe::ProbeRequest, region: &RegionId, timeout: Duration) -> probe::ProbeResult;

    /// The replication lag. `None`: there is no recent measurement, or the replica does not replicate.
    async fn lag(&self, _: &Replica, _timeout: Duration) -> Result<Option<Lag>, String> {
        Ok(None)
    }

    /// The number of items in the active region, and in the replica. `table` selects one table of a database.
    async fn count(&self, replica: &Replica, _table: Option<&str>) -> Result<(u64, u64), String> {
        Err(format!("this agent cannot count items in {}", replica.region))
    }

    /// The name's actual answer, if it differs from what the manifest specifies for the active region.
    async fn record_drift(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<DnsDrift>, String> {
        Err(format!("this agent cannot check {} for {active}", traffic.record))
    }

    /// The state of this step's fence in the agent's region, whoever applied it and at whichever generation.
    async fn fence_state(&self, _: &ServiceId, fence: &Step) -> Result<FenceState, String> {
        Err(format!("this agent cannot read the fence {}", fence.id))
    }
}

/// Handles diagnostic and discovery requests. The providers implement it in production, a script in tests.
#[async_trait]
pub trait Diagnostics: Send + Sync {
    /// Returns `Err` if the request failed as a whole.
    async fn inspect(&self, request: &DiagnosticRequest) -> Result<DiagnosticResponse, String>;
}

/// The copy of a resource in a region that is not the active one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    pub resource: ResourceSpec,
    pub region: RegionId,
    pub active: RegionId,
}

/// How far a replica is behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lag {
    /// Measured by this query.
    Current(Duration),
    /// The newest value of a metric, and the time of its measurement.
    Published(Duration, Timestamp),
}
