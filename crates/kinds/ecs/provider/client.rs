//! ECS services of this region, as plain values.

use aws_config::SdkConfig;
use aws_sdk_ecs::Client;
use aws_sdk_ecs::types::{self, SchedulingStrategy};
use mesh_core::plan::job::CallResult;
use mesh_providers::aws::error::{ErrorCodes, ReadError};
use mesh_providers::aws::reply::{call_result, count, required, signed};

pub(crate) const ERROR_CODES: ErrorCodes =
    ErrorCodes { not_found: &["ClusterNotFoundException", "ServiceNotFoundException"], ..ErrorCodes::NONE };

pub(super) const DESCRIBE: &str = "ecs:DescribeServices";

#[derive(Clone, Debug)]
pub(crate) struct EcsClient(Client);

/// What DescribeServices shows of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Service {
    pub status: String,
    pub desired: u32,
    pub running: u32,
    pub pending: u32,
    /// A daemon service runs one task per instance and has no count to set.
    pub daemon: bool,
    pub deployments: Vec<ServiceDeployment>,
    /// The service's newest event.
    pub newest_event: Option<String>,
    pub task_definition: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServiceDeployment {
    /// `PRIMARY`, `ACTIVE`, `INACTIVE`.
    pub status: String,
    /// `COMPLETED`, `IN_PROGRESS`, `FAILED`; `None` if ECS itself does not do the rollout.
    pub rollout: Option<String>,
    pub rollout_reason: Option<String>,
    pub failed_tasks: u32,
}

impl EcsClient {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Client::new(config))
    }

    pub(crate) async fn service(&self, cluster: &str, service: &str) -> Result<Service, ReadError> {
        let result = self.0.describe_services().cluster(cluster).services(service).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, DESCRIBE, &error))?;
        let matches_name = |raw: &&types::Service| [raw.service_name(), raw.service_arn()].contains(&Some(service));
        let Some(raw) = output.services().iter().find(matches_name) else {
            let reason = output.failures().iter().find_map(|failure| failure.reason()).unwrap_or("MISSING");
            let text = format!("{DESCRIBE}: there is no service {service} in {cluster} ({reason})");
            return Err(ReadError::NotFound(text));
        };
        Ok(Service {
            status: required(raw.status(), DESCRIBE, "status")?.to_owned(),
            desired: count(raw.desired_count(), DESCRIBE, "desiredCount")?,
            running: count(raw.running_count(), DESCRIBE, "runningCount")?,
            pending: count(raw.pending_count(), DESCRIBE, "pendingCount")?,
            daemon: raw.scheduling_strategy() == Some(&SchedulingStrategy::Daemon),
            deployments: raw.deployments().iter().map(deployment).collect::<Result<_, _>>()?,
            newest_event: raw.events().first().and_then(|event| event.message.clone()),
            // A service with an external deployment controller has none.
            task_definition: raw.task_definition().unwrap_or_default().to_owned(),
        })
    }

    /// The images of a task definition.
    pub(crate) async fn images(&self, task_definition: &str) -> Result<Vec<String>, ReadError> {
        let operation = "ecs:DescribeTaskDefinition";
        let result = self.0.describe_task_definition().task_definition(task_definition).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error))?;
        let containers = required(output.task_definition(), operation, "taskDefinition")?.container_definitions();
        Ok(containers.iter().filter_map(|container| container.image.clone()).collect())
    }

    pub(crate) async fn set_desired(&self, cluster: &str, service: &str, tasks: u32) -> CallResult {
        let call = self.0.update_service().cluster(cluster).service(service).desired_count(signed(tasks));
        call_result(&ERROR_CODES, "ecs:UpdateService", call.send().await)
    }
}

fn deployment(raw: &types::Deployment) -> Result<ServiceDeployment, ReadError> {
    Ok(ServiceDeployment {
        status: required(raw.status(), DESCRIBE, "status of a deployment")?.to_owned(),
        rollout: raw.rollout_state().map(ToString::to_string),
        rollout_reason: raw.rollout_state_reason.clone(),
        failed_tasks: count(raw.failed_tasks(), DESCRIBE, "failedTasks")?,
    })
}
