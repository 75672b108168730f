//! The trait that the provider of every kind of resource implements, and helpers for its observations.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::health::signal::{DnsDrift, FenceState};
use mesh_core::kinds::StepParams;
use mesh_core::model::ids::{RegionId, StepId};
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_provider_api::config::ProvidersConfig;
use mesh_provider_api::probe::ResourceProbe;
use mesh_provider_api::{Lag, Replica};
use serde::Deserialize;

use crate::aws::Aws;
use crate::aws::error::ReadError;
use crate::diagnostics::{DiagnosticContext, Discovery};
use crate::dns::Resolver;
use crate::probe_error::ProbeError;

/// What a provider is built from.
pub struct ProviderContext {
    pub config: ProvidersConfig,
    pub aws: Arc<Aws>,
    pub resolver: Resolver,
}

/// The I/O half of a kind. Only [`ResourceProvider::call`] changes anything.
#[async_trait]
pub trait ResourceProvider: Sized + Sync {
    /// Its entry in a manifest.
    type Resource: Sync;
    type Step: Sync;

    /// Whether it needs AWS credentials.
    const CALLS_AWS: bool = true;

    /// Sends nothing.
    async fn new(context: &ProviderContext) -> Self;

    /// Reads the state that a step acts on. `accepted`: the reference of this intent's call, if one was accepted.
    async fn observe(
        &self,
        job: &Job,
        step: &Self::Step,
        accepted: Option<&str>,
    ) -> Result<ResourceObservation, ReadError>;

    /// Sends one request, and never repeats it. `before` comes from the observation that asked for the call.
    async fn call(&self, job: &Job, _: &Self::Step, _before: &str) -> CallResult {
        no_call(job)
    }

    /// Checks whether the service's resources of this kind could fail over, in the agent's region.
    ///
    /// It uses the reads and rules of the kind's preflight step, which runs, dry runs, preflight drills and readiness
    /// checks observe. Most kinds just run that step ([`crate::diagnostics::preflight`]). Add here only advice that
    /// needs the manifest or that is too slow for a failover.
    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic>;

    /// Lists the resources in the agent's region, for `meshctl import`.
    async fn discover(&self, _: &Discovery<'_>) {}

    /// Runs a health probe of the resource in a region, and returns its latency.
    async fn probe(
        &self,
        _: &Self::Resource,
        request: &ResourceProbe,
        _: &RegionId,
        _timeout: Duration,
    ) -> Result<Duration, ProbeError> {
        Err(ProbeError::prober(format!("{} has no status that can be probed", request.name)))
    }

    /// The replication lag; `None` if there is no recent measurement.
    async fn lag(&self, _: &Self::Resource, _: &Replica, _timeout: Duration) -> Result<Option<Lag>, ReadError> {
        Ok(None)
    }

    /// The number of items in the active region, and in the replica.
    async fn count(&self, _: &Self::Resource, _: &Replica, _table: Option<&str>) -> Result<(u64, u64), ReadError> {
        Err(ReadError::NotFound("this kind of resource has no items".to_owned()))
    }

    /// The state of the fence that a step applies. `None`: the fence records no generation, so the step's observation
    /// shows it.
    async fn fence_state(&self, _: &Self::Step, _undo: Option<&Self::Step>) -> Result<Option<FenceState>, ReadError> {
        Ok(None)
    }

    /// For a DNS provider: the mismatch, if the name does not answer what the manifest specifies for the active region.
    async fn drift(&self, _: &Self::Resource, _active: &RegionId) -> Result<Option<DnsDrift>, ReadError> {
        Err(ReadError::NotFound("this kind of resource has no DNS records".to_owned()))
    }
}

pub fn no_call(job: &Job) -> CallResult {
    CallResult::Rejected { reason: format!("{} changes nothing, so it has no call", job.action.name()) }
}

/// Parses the read-back of a step.
pub fn read_back_of<T: for<'a> Deserialize<'a>>(job: &Job, step: Option<&StepId>) -> Option<T> {
    serde_json::from_str(job.evidence.get(step?)?).ok()
}

/// The name of the check that recorded the state that an undo restores, for messages.
pub fn baseline_of<R, D>(params: &StepParams<R, D>) -> &str {
    params.baseline_step.as_ref().map_or("the preflight check", StepId::as_str)
}

/// The error if the manifest names no resource for a step's region. No valid plan has such a step.
pub fn not_in_manifest(kind: &str, region: &RegionId) -> ReadError {
    ReadError::NotFound(format!("the manifest names no {kind} in {region}"))
}

/// The read-back of step `other` for the same resource, as seen from step `own` or its undo. Step ids are
/// `<name>-<resource>`.
pub fn evidence<T: for<'a> Deserialize<'a>>(job: &Job, own: &str, other: &str) -> Option<T> {
    let resource = job.step.as_str().strip_prefix(own)?;
    read_back_of(job, StepId::new(format!("{other}{resource}")).ok().as_ref())
}

/// Ready, unless a call of this intent was accepted: then its effect is on the way.
pub fn ready(before: &serde_json::Value, accepted: bool) -> ResourceObservation {
    match accepted {
        true => pending("accepted, but not visible yet"),
        false => ResourceObservation::Ready { before: before.to_string() },
    }
}

pub fn satisfied(read_back: &serde_json::Value) -> ResourceObservation {
    ResourceObservation::Satisfied { read_back: read_back.to_string() }
}

pub fn pending(note: impl Into<String>) -> ResourceObservation {
    ResourceObservation::Pending { note: note.into() }
}

pub fn blocked(reason: impl Into<Problem>) -> ResourceObservation {
    ResourceObservation::blocked(reason)
}
