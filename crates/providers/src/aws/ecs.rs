//! ECS services of this region, as plain values.

use aws_config::SdkConfig;
use mesh_core::execute::CallResult;
use serde::Deserialize;
use serde_json::json;

use super::error::{Codes, ReadError};
use super::plain::Plain;

pub(super) const CODES: Codes =
    Codes { not_found: &["ClusterNotFoundException", "ServiceNotFoundException"], ..Codes::NONE };

#[derive(Clone, Debug)]
pub(crate) struct Ecs(Plain);

/// What DescribeServices shows of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Service {
    pub status: String,
    pub desired: u32,
    pub running: u32,
    pub pending: u32,
    /// A daemon service runs one task per instance and has no count to set.
    pub daemon: bool,
    pub deployments: Vec<Deployment>,
    /// The service's newest event.
    pub newest_event: Option<String>,
    pub task_definition: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Deployment {
    /// `PRIMARY`, `ACTIVE`, `INACTIVE`.
    #[serde(default)]
    pub status: String,
    /// `COMPLETED`, `IN_PROGRESS`, `FAILED`; `None` if ECS itself does not do the rollout.
    #[serde(rename = "rolloutState")]
    pub rollout: Option<String>,
    #[serde(rename = "rolloutStateReason")]
    pub rollout_reason: Option<String>,
    #[serde(rename = "failedTasks", default)]
    pub failed_tasks: u32,
}

/// DescribeServices, as ECS answers it.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Described {
    pub services: Vec<Shown>,
    failures: Vec<Failure>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Shown {
    service_arn: String,
    pub service_name: String,
    pub status: String,
    pub desired_count: u32,
    pub running_count: u32,
    pending_count: u32,
    scheduling_strategy: String,
    deployments: Vec<Deployment>,
    events: Vec<Event>,
    task_definition: String,
}

#[derive(Deserialize)]
struct Event {
    message: Option<String>,
}

#[derive(Deserialize)]
struct Failure {
    reason: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Definition {
    container_definitions: Vec<Container>,
}

#[derive(Deserialize)]
struct Container {
    image: Option<String>,
}

impl Ecs {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Plain::new(config, "ecs"))
    }

    pub(crate) async fn service(&self, cluster: &str, service: &str) -> Result<Service, ReadError> {
        let operation = "DescribeServices";
        let input = json!({ "cluster": cluster, "services": [service] });
        let Described { services, failures } = self.0.read_as(operation, input).await?;
        let named = |found: &Shown| found.service_name == service || found.service_arn == service;
        let Some(found) = services.into_iter().find(named) else {
            let reason = failures.into_iter().find_map(|failure| failure.reason);
            let reason = reason.unwrap_or_else(|| "MISSING".to_owned());
            let text = format!("ecs:{operation}: there is no service {service} in {cluster} ({reason})");
            return Err(ReadError::NotFound(text));
        };
        Ok(Service {
            status: found.status,
            desired: found.desired_count,
            running: found.running_count,
            pending: found.pending_count,
            daemon: found.scheduling_strategy == "DAEMON",
            deployments: found.deployments,
            newest_event: found.events.into_iter().next().and_then(|event| event.message),
            task_definition: found.task_definition,
        })
    }

    /// The images of a task definition.
    pub(crate) async fn images(&self, task_definition: &str) -> Result<Vec<String>, ReadError> {
        #[derive(Deserialize)]
        struct Answer {
            #[serde(rename = "taskDefinition", default)]
            definition: Definition,
        }
        let input = json!({ "taskDefinition": task_definition });
        let answer: Answer = self.0.read_as("DescribeTaskDefinition", input).await?;
        Ok(answer.definition.container_definitions.into_iter().filter_map(|container| container.image).collect())
    }

    pub(crate) async fn set_desired(&self, cluster: &str, service: &str, tasks: u32) -> CallResult {
        let input = json!({ "cluster": cluster, "service": service, "desiredCount": tasks });
        match self.0.change("UpdateService", input).await {
            Ok(answer) => answer.accepted(),
            Err(result) => result,
        }
    }
}
