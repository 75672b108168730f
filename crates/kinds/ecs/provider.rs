//! ECS services: what is observed of one, for each action on it. The decisions are functions of plain values.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::diagnostics::{Examination, Finding, Thing};
use mesh_core::kinds::ecs::{Ecs, EcsService, Step};
use mesh_core::kinds::{ResourceKind, StepParams};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, Observation, WARNINGS};
use mesh_provider_api::probe::ResourceQuestion;
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listed;
use mesh_providers::images;
use mesh_providers::kind::{Context, Kind, as_of, blocked, ready, recorded, satisfied, unnamed};
use mesh_providers::probe::aws_status;
use mesh_providers::survey::{Discovery, Scene, preflight};
use mesh_providers::trouble::Trouble;
use serde::Deserialize;
use serde_json::json;

use client::{Deployment, Ecs as Client, Service};

pub(crate) mod client;
mod discover;
mod health;
#[cfg(test)]
mod tests;

/// A failover waits only this long for a check that can only produce a warning.
const WARNING_WITHIN: Duration = Duration::from_secs(2);

/// The part of a step's read-back that the undo uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
struct Counted {
    desired: u32,
}

/// Written by an observation, carried by the journal, read by the call.
#[derive(Deserialize)]
struct Before {
    to: u32,
}

pub(crate) struct EcsProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl Kind for EcsProvider {
    type Resource = Ecs;
    type Step = StepParams<Ecs, Step>;

    async fn new(context: &Context) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        job: &Job,
        params: &StepParams<Ecs, Step>,
        accepted: Option<&str>,
    ) -> Result<Observation, ReadError> {
        let own = params.resource.services.get(&params.to).ok_or_else(|| unnamed("service", &params.to))?;
        let ecs = Client::new(&self.aws.config);
        let found = ecs.service(&own.cluster, &own.service).await?;
        let decided = decide(job, params, own.tasks, &found, accepted.is_some());
        if params.step != Step::Check || !matches!(decided, Observation::Satisfied { .. }) {
            return Ok(decided);
        }
        let asked = tokio::time::timeout(WARNING_WITHIN, ecs.images(&found.task_definition));
        let silent = |_| Err(ReadError::Unreadable("ecs:DescribeTaskDefinition: no answer".to_owned()));
        let images = asked.await.unwrap_or_else(silent);
        Ok(Observation::Satisfied { read_back: checked(job, &found, images).to_string() })
    }

    async fn call(&self, _: &Job, params: &StepParams<Ecs, Step>, before: &str) -> CallResult {
        let (Some(own), Ok(Before { to })) = (params.resource.services.get(&params.to), serde_json::from_str(before))
        else {
            return CallResult::Rejected { reason: "the check left no count for the service".to_owned() };
        };
        Client::new(&self.aws.config).set_desired(&own.cluster, &own.service, to).await
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        preflight::declared(scene, examination, Ecs::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(Ecs::KEY, things(&self.aws)).await;
    }

    async fn probe(
        &self,
        resource: &Self::Resource,
        _: &ResourceQuestion,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, Trouble> {
        let read = async {
            let own = resource.services.get(region).ok_or_else(|| unnamed("service", region))?;
            Ok(health::judge(&Client::new(&self.aws.probe_config(region)).service(&own.cluster, &own.service).await?))
        };
        aws_status::probe(region, timeout, read).await
    }
}

async fn things(aws: &Aws) -> Result<Listed<Thing>, ReadError> {
    let Listed { items, more } = discover::services(&aws.config).await?;
    let thing = |own: EcsService| Thing {
        name: format!("{}/{}", own.cluster, own.service),
        keys: Ecs { services: [(aws.region.clone(), own)].into() }.write(),
    };
    Ok(Listed { items: items.into_iter().map(thing).collect(), more })
}

fn decide(job: &Job, params: &StepParams<Ecs, Step>, tasks: u32, found: &Service, accepted: bool) -> Observation {
    if found.status != "ACTIVE" {
        return Observation::blocked(format!(
            "the service is {}, and will not recover automatically: create it again",
            found.status
        ));
    }
    if found.daemon {
        return Observation::blocked(
            "the service runs one task on each instance (DAEMON): it has no count, scale its instances",
        );
    }
    match params.step {
        Step::Scale => scale(found, tasks, accepted),
        Step::Restore => restore(job, params, found, accepted),
        // The scaling would find a failed deployment only after the old region was closed.
        Step::Check => failed(found).unwrap_or_else(|| satisfied(&read_back(found))),
    }
}

/// Satisfied when the service has at least `tasks` tasks and is steady.
fn scale(found: &Service, tasks: u32, accepted: bool) -> Observation {
    if found.desired < tasks {
        return change(found, tasks, accepted);
    }
    if let Some(blocked) = failed(found) {
        return blocked;
    }
    let primary = primary(found);
    let rolled_out = primary.is_none_or(|primary| primary.rollout.as_deref().is_none_or(|state| state == "COMPLETED"));
    let alone = found.deployments.iter().filter(|deployment| deployment.status != "INACTIVE").count() <= 1;
    if found.running == found.desired && found.pending == 0 && rolled_out && alone {
        return Observation::Satisfied { read_back: read_back(found).to_string() };
    }
    Observation::Pending { note: why(found, primary) }
}

fn primary(found: &Service) -> Option<&Deployment> {
    found.deployments.iter().find(|deployment| deployment.status == "PRIMARY")
}

/// Blocks the step if the current deployment has failed, because ECS starts no more tasks for it.
fn failed(found: &Service) -> Option<Observation> {
    let failed = primary(found).filter(|primary| primary.rollout.as_deref() == Some("FAILED"))?;
    let reason = failed.rollout_reason.as_deref().unwrap_or("without a reason");
    Some(blocked(Problem::new(format!("the deployment failed: {reason}"), "deploy the service again, then retry")))
}

fn why(found: &Service, primary: Option<&Deployment>) -> String {
    let mut note = format!("{} of {} tasks run, {} pending", found.running, found.desired, found.pending);
    if let Some(primary) = primary {
        if let Some(state) = primary.rollout.as_deref().filter(|state| *state != "COMPLETED") {
            note.push_str(&format!(", the deployment is {state}"));
        }
        if primary.failed_tasks > 0 {
            note.push_str(&format!(", {} tasks failed", primary.failed_tasks));
        }
    }
    if let Some(event) = &found.newest_event {
        note.push_str(&format!("; ECS says: {event}"));
    }
    note
}

/// A service carries no token, so its current count is compared with the count that this run set. If the end of the
/// scaling was not observed, that count is unknown, and a person decides.
fn restore(job: &Job, params: &StepParams<Ecs, Step>, found: &Service, accepted: bool) -> Observation {
    let Some(before) = recorded::<Counted>(job, params.as_of.as_ref()) else {
        return Observation::blocked(format!(
            "there is no read-back of {}, so the count before is not known",
            as_of(params)
        ));
    };
    let left = recorded::<Counted>(job, Some(&job.step));
    // If the scaling left the count as it was, any other count is somebody else's.
    if found.desired == before.desired || left == Some(before) {
        return satisfied(&read_back(found));
    }
    let is_ours = match left {
        Some(left) => found.desired == left.desired,
        None => false,
    };
    if is_ours {
        return change(found, before.desired, accepted);
    }
    if job.retried_by_person {
        let mut read_back = read_back(found);
        if let Some(object) = read_back.as_object_mut() {
            object.insert("left_as_others_set_it".to_owned(), json!(true));
        }
        return Observation::Satisfied { read_back: read_back.to_string() };
    }
    Observation::blocked(format!(
        "the service wants {} tasks, before this run it wanted {}{}: someone, or an autoscaler, changed it since. Set \
         it to {}, or retry to leave it as it is",
        found.desired,
        before.desired,
        left.map(|left| format!(", and it left {}", left.desired)).unwrap_or_default(),
        before.desired
    ))
}

fn change(found: &Service, to: u32, accepted: bool) -> Observation {
    ready(&json!({ "desired": found.desired, "to": to }), accepted)
}

/// The read-back of the check before a failover, with warnings that do not stop it.
fn checked(job: &Job, found: &Service, images: Result<Vec<String>, ReadError>) -> serde_json::Value {
    let warnings = match images {
        Ok(images) => {
            let regions = images::regions(images.iter().map(String::as_str));
            let name = job.action.resource(&job.region);
            images::from_elsewhere(std::iter::once((name.as_str(), &regions)), &job.region)
        }
        Err(error) => {
            let remedy = match &error {
                ReadError::Denied { .. } => {
                    "allow ecs:DescribeTaskDefinition to the agents' role (deploy/iam has the policy)"
                }
                ReadError::NotFound(_) | ReadError::Unreadable(_) => "check its task definition",
            };
            vec![Problem::new(
                format!("it is not known from which region its images come ({})", error.reason()),
                remedy,
            )]
        }
    };
    let mut read_back = read_back(found);
    if let (false, Some(object)) = (warnings.is_empty(), read_back.as_object_mut()) {
        object.insert(WARNINGS.to_owned(), json!(warnings));
    }
    read_back
}

fn read_back(found: &Service) -> serde_json::Value {
    json!({ "desired": found.desired, "running": found.running, "status": found.status })
}
