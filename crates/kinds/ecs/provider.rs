//! ECS services: the observations and calls of each step. The decisions are pure functions.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, DiscoveredResource};
use mesh_core::kinds::ecs::{Ecs, EcsService, EcsStep};
use mesh_core::kinds::{ResourceKind, StepParams};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation, WARNINGS};
use mesh_provider_api::probe::ResourceProbe;
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listing;
use mesh_providers::diagnostics::{DiagnosticContext, Discovery, preflight};
use mesh_providers::images;
use mesh_providers::kind::{
    ProviderContext, ResourceProvider, baseline_of, blocked, not_in_manifest, read_back_of, ready, satisfied,
};
use mesh_providers::probe::aws_status;
use mesh_providers::probe_error::ProbeError;
use serde::Deserialize;
use serde_json::json;

use client::{EcsClient as Client, Service, ServiceDeployment};

pub(crate) mod client;
mod discover;
mod health;
#[cfg(test)]
mod tests;

/// A failover waits only this long for a check that can only produce a warning.
const IMAGE_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The part of a step's read-back that the undo uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
struct RecordedCount {
    desired: u32,
}

/// Written by an observation, carried by the journal, read by the call.
#[derive(Deserialize)]
struct CallParams {
    to: u32,
}

pub(crate) struct EcsProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl ResourceProvider for EcsProvider {
    type Resource = Ecs;
    type Step = StepParams<Ecs, EcsStep>;

    async fn new(context: &ProviderContext) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        job: &Job,
        params: &StepParams<Ecs, EcsStep>,
        accepted: Option<&str>,
    ) -> Result<ResourceObservation, ReadError> {
        let spec = params.resource.services.get(&params.to).ok_or_else(|| not_in_manifest("service", &params.to))?;
        let ecs = Client::new(&self.aws.config);
        let current = ecs.service(&spec.cluster, &spec.service).await?;
        let observation = decide(job, params, spec.tasks, &current, accepted.is_some());
        if params.step != EcsStep::Check || !matches!(observation, ResourceObservation::Satisfied { .. }) {
            return Ok(observation);
        }
        let request = tokio::time::timeout(IMAGE_CHECK_TIMEOUT, ecs.images(&current.task_definition));
        let timed_out = |_| Err(ReadError::Unreadable("ecs:DescribeTaskDefinition: no answer".to_owned()));
        let images = request.await.unwrap_or_else(timed_out);
        Ok(ResourceObservation::Satisfied { read_back: preflight_output(job, &current, images).to_string() })
    }

    async fn call(&self, _: &Job, params: &StepParams<Ecs, EcsStep>, before: &str) -> CallResult {
        let (Some(spec), Ok(CallParams { to })) =
            (params.resource.services.get(&params.to), serde_json::from_str(before))
        else {
            return CallResult::Rejected { reason: "the check did not record a task count for the service".to_owned() };
        };
        Client::new(&self.aws.config).set_desired(&spec.cluster, &spec.service, to).await
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        preflight::check_resources(context, request, Ecs::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(Ecs::KEY, discover_resources(&self.aws)).await;
    }

    async fn probe(
        &self,
        resource: &Self::Resource,
        _: &ResourceProbe,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, ProbeError> {
        let read = async {
            let spec = resource.services.get(region).ok_or_else(|| not_in_manifest("service", region))?;
            Ok(health::evaluate(
                &Client::new(&self.aws.probe_config(region)).service(&spec.cluster, &spec.service).await?,
            ))
        };
        aws_status::probe(region, timeout, read).await
    }
}

async fn discover_resources(aws: &Aws) -> Result<Listing<DiscoveredResource>, ReadError> {
    let Listing { items, truncated } = discover::services(&aws.config).await?;
    let to_resource = |spec: EcsService| DiscoveredResource {
        name: format!("{}/{}", spec.cluster, spec.service),
        keys: Ecs { services: [(aws.region.clone(), spec)].into() }.to_fields(),
    };
    Ok(Listing { items: items.into_iter().map(to_resource).collect(), truncated })
}

fn decide(
    job: &Job,
    params: &StepParams<Ecs, EcsStep>,
    tasks: u32,
    current: &Service,
    accepted: bool,
) -> ResourceObservation {
    if current.status != "ACTIVE" {
        return ResourceObservation::blocked(format!(
            "the service is {}, and will not recover automatically: create it again",
            current.status
        ));
    }
    if current.daemon {
        return ResourceObservation::blocked(
            "the service runs one task on each instance (DAEMON): it has no count, scale its instances",
        );
    }
    match params.step {
        EcsStep::Scale => scale(current, tasks, accepted),
        EcsStep::Restore => restore(job, params, current, accepted),
        // The scaling would find a failed deployment only after the old region was fenced.
        EcsStep::Check => failed_deployment(current).unwrap_or_else(|| satisfied(&read_back(current))),
    }
}

/// Satisfied when the service has at least `tasks` tasks and is steady.
fn scale(current: &Service, tasks: u32, accepted: bool) -> ResourceObservation {
    if current.desired < tasks {
        return change(current, tasks, accepted);
    }
    if let Some(blocked) = failed_deployment(current) {
        return blocked;
    }
    let primary = primary(current);
    let rolled_out = primary.is_none_or(|primary| primary.rollout.as_deref().is_none_or(|state| state == "COMPLETED"));
    let is_only_deployment =
        current.deployments.iter().filter(|deployment| deployment.status != "INACTIVE").count() <= 1;
    if current.running == current.desired && current.pending == 0 && rolled_out && is_only_deployment {
        return ResourceObservation::Satisfied { read_back: read_back(current).to_string() };
    }
    ResourceObservation::Pending { note: pending_reason(current, primary) }
}

fn primary(current: &Service) -> Option<&ServiceDeployment> {
    current.deployments.iter().find(|deployment| deployment.status == "PRIMARY")
}

/// Blocks the step if the current deployment has failed, because ECS starts no more tasks for it.
fn failed_deployment(current: &Service) -> Option<ResourceObservation> {
    let failed = primary(current).filter(|primary| primary.rollout.as_deref() == Some("FAILED"))?;
    let reason = failed.rollout_reason.as_deref().unwrap_or("no reason reported");
    Some(blocked(Problem::new(format!("the deployment failed: {reason}"), "deploy the service again, then retry")))
}

fn pending_reason(current: &Service, primary: Option<&ServiceDeployment>) -> String {
    let mut note = format!("{} of {} tasks run, {} pending", current.running, current.desired, current.pending);
    if let Some(primary) = primary {
        if let Some(state) = primary.rollout.as_deref().filter(|state| *state != "COMPLETED") {
            note.push_str(&format!(", the deployment is {state}"));
        }
        if primary.failed_tasks > 0 {
            note.push_str(&format!(", {} tasks failed", primary.failed_tasks));
        }
    }
    if let Some(event) = &current.newest_event {
        note.push_str(&format!("; ECS says: {event}"));
    }
    note
}

/// A service carries no token, so its current count is compared with the count that this run set. If the end of the
/// scaling was not observed, that count is unknown, and a person decides.
fn restore(job: &Job, params: &StepParams<Ecs, EcsStep>, current: &Service, accepted: bool) -> ResourceObservation {
    let Some(before) = read_back_of::<RecordedCount>(job, params.baseline_step.as_ref()) else {
        return ResourceObservation::blocked(format!(
            "there is no read-back of {}, so the previous count is unknown",
            baseline_of(params)
        ));
    };
    let scaled = read_back_of::<RecordedCount>(job, Some(&job.step));
    // If the scaling left the count as it was, any other count is somebody else's.
    if current.desired == before.desired || scaled == Some(before) {
        return satisfied(&read_back(current));
    }
    let is_ours = match scaled {
        Some(scaled) => current.desired == scaled.desired,
        None => false,
    };
    if is_ours {
        return change(current, before.desired, accepted);
    }
    if job.retried_by_person {
        let mut read_back = read_back(current);
        if let Some(object) = read_back.as_object_mut() {
            object.insert("left_as_others_set_it".to_owned(), json!(true));
        }
        return ResourceObservation::Satisfied { read_back: read_back.to_string() };
    }
    ResourceObservation::blocked(format!(
        "the service's desired count is {}, and was {} before this run{}: someone, or an autoscaler, changed it \
         since. Set it to {}, or retry to leave it unchanged",
        current.desired,
        before.desired,
        scaled.map(|scaled| format!(", which set it to {}", scaled.desired)).unwrap_or_default(),
        before.desired
    ))
}

fn change(current: &Service, to: u32, accepted: bool) -> ResourceObservation {
    ready(&json!({ "desired": current.desired, "to": to }), accepted)
}

/// The read-back of the check before a failover, with warnings that do not stop it.
fn preflight_output(job: &Job, current: &Service, images: Result<Vec<String>, ReadError>) -> serde_json::Value {
    let warnings = match images {
        Ok(images) => {
            let regions = images::regions(images.iter().map(String::as_str));
            let name = job.action.resource(&job.region);
            images::cross_region_warnings(std::iter::once((name.as_str(), &regions)), &job.region)
        }
        Err(error) => {
            let hint = match &error {
                ReadError::Denied { .. } => {
                    "allow ecs:DescribeTaskDefinition to the agents' role (deploy/iam has the policy)"
                }
                ReadError::NotFound(_) | ReadError::Unreadable(_) => "check its task definition",
            };
            vec![Problem::new(format!("it is not known from which region its images come ({})", error.reason()), hint)]
        }
    };
    let mut read_back = read_back(current);
    if let (false, Some(object)) = (warnings.is_empty(), read_back.as_object_mut()) {
        object.insert(WARNINGS.to_owned(), json!(warnings));
    }
    read_back
}

fn read_back(current: &Service) -> serde_json::Value {
    json!({ "desired": current.desired, "running": current.running, "status": current.status })
}
