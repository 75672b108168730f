//! Deployments of EKS clusters: the observations of a namespace for each step, and the conditional patches.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use mesh_core::kinds::eks::EksCluster;
use mesh_core::model::ids::ServiceId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_providers::aws::error::ReadError;
use serde::{Deserialize, Serialize};

use objects::{Autoscaler, Deployment, ScalePatch};

pub(crate) use api::KubernetesClient;

mod api;
mod check;
mod combine;
mod discover;
mod failure;
mod objects;
mod quota;
mod restore;
mod scale;
#[cfg(test)]
mod tests;

/// Deployments of one namespace that one step handles: its read-back must stay a small document.
const DEPLOYMENTS_MAX: usize = 128;
/// Patches under way at once, so that a namespace of many is done within one call's deadline.
const PATCH_CONCURRENCY: usize = 8;

/// The deployments of one namespace.
pub(super) struct Workloads<'a> {
    pub api: &'a KubernetesClient,
    pub spec: &'a EksCluster,
}

/// The result of a check, which other steps read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeploymentBaseline {
    deployments: BTreeMap<String, u32>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    paused: BTreeSet<String>,
    /// Deployments that lack pods already.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    not_ready: BTreeSet<String>,
    /// See [`mesh_core::plan::job::WARNINGS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Problem>,
}

/// What a call will patch: written by an observation, carried by the journal, read by the call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct CallParams {
    deployments: BTreeMap<String, ReplicaChange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ReplicaChange {
    replicas: u32,
    to: u32,
    resource_version: String,
}

impl Workloads<'_> {
    pub(super) async fn check(&self, job: &Job) -> Result<ResourceObservation, ReadError> {
        let EksCluster { cluster, namespace, .. } = self.spec;
        let (current, autoscalers, quotas, idle_sets, rollouts) = tokio::join!(
            self.api.deployments(cluster, namespace),
            self.api.autoscalers(cluster, namespace),
            self.api.quotas(cluster, namespace),
            self.api.idle_stateful_sets(cluster, namespace),
            self.api.rollouts(cluster, namespace)
        );
        let limits = check::NamespaceConstraints {
            autoscalers: none_if_denied(autoscalers)?,
            quotas: none_if_denied(quotas)?,
            // These cannot prevent pods from starting, so a failure to read them is at most a warning.
            idle_sets: idle_sets.ok(),
            rollouts: rollouts.ok(),
        };
        let current = current?;
        Ok(check_count(&current)
            .unwrap_or_else(|| check::observe(&self.min_replicas(), &current, &limits, &job.region)))
    }

    pub(super) async fn scale(
        &self,
        job: &Job,
        baseline: &DeploymentBaseline,
    ) -> Result<ResourceObservation, ReadError> {
        let EksCluster { cluster, namespace, deployments, .. } = self.spec;
        let (current, autoscalers) = self.deployments().await?;
        let is_selected = |name: &str| deployments.is_empty() || deployments.contains_key(name);
        if let Some(blocked) = check_count(&current).or_else(|| check_ownership(&current, &job.service, is_selected)) {
            return Ok(blocked);
        }
        match scale::observe(job.token, &self.min_replicas(), &current, &autoscalers, &baseline.not_ready) {
            scale::ScaleProgress::Decided(observation) => Ok(observation),
            scale::ScaleProgress::Unready(unready) => {
                let pods = self.api.waiting_pods(cluster, namespace).await;
                Ok(ResourceObservation::Pending { note: scale::pending_reason(&unready, &pods) })
            }
        }
    }

    pub(super) async fn restore(
        &self,
        job: &Job,
        baseline: &DeploymentBaseline,
    ) -> Result<ResourceObservation, ReadError> {
        let (current, autoscalers) = self.deployments().await?;
        let is_selected = |name: &str| baseline.deployments.contains_key(name);
        Ok(check_ownership(&current, &job.service, is_selected)
            .unwrap_or_else(|| restore::observe(job, baseline, &current, &autoscalers)))
    }

    fn min_replicas(&self) -> scale::MinReplicas<'_> {
        scale::MinReplicas {
            namespace: &self.spec.namespace,
            replicas: self.spec.replicas,
            per_deployment: &self.spec.deployments,
        }
    }

    /// Lists deployments and autoscalers. If the role may not list autoscalers, their list is empty; a temporary read
    /// failure is an error.
    async fn deployments(&self) -> Result<(Vec<Deployment>, Vec<Autoscaler>), ReadError> {
        let EksCluster { cluster, namespace, .. } = self.spec;
        let (current, autoscalers) =
            tokio::join!(self.api.deployments(cluster, namespace), self.api.autoscalers(cluster, namespace));
        let autoscalers = match autoscalers {
            Err(ReadError::Denied { .. } | ReadError::NotFound(_)) => Vec::new(),
            read => read?,
        };
        Ok((current?, autoscalers))
    }

    pub(super) async fn call(&self, job: &Job, before: &str) -> CallResult {
        let EksCluster { cluster, namespace, .. } = self.spec;
        let before: CallParams = match serde_json::from_str(before) {
            Ok(before) => before,
            Err(error) => {
                return CallResult::Rejected { reason: format!("cannot parse the previously observed state: {error}") };
            }
        };
        let patch = async |deployment: &String, change: &ReplicaChange| {
            let desired = ScalePatch {
                deployment,
                resource_version: &change.resource_version,
                replicas: change.to,
                token: job.token.to_string(),
                run: job.run.as_str(),
            };
            self.api.set_replicas(cluster, namespace, &desired).await
        };
        let patches: Vec<_> = before.deployments.iter().map(|(name, change)| patch(name, change)).collect();
        let results = futures::stream::iter(patches).buffered(PATCH_CONCURRENCY).collect::<Vec<_>>().await;
        combine::combine(results)
    }
}

/// Returns `None` if the role may not list the objects, so that their existence is unknown.
fn none_if_denied<T>(read: Result<Vec<T>, ReadError>) -> Result<Option<Vec<T>>, ReadError> {
    match read {
        Ok(current) => Ok(Some(current)),
        Err(ReadError::Denied { .. } | ReadError::NotFound(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

fn check_count(current: &[Deployment]) -> Option<ResourceObservation> {
    (current.len() > DEPLOYMENTS_MAX).then(|| {
        ResourceObservation::blocked(format!(
            "the namespace has {} deployments; at most {DEPLOYMENTS_MAX} are handled",
            current.len()
        ))
    })
}

/// Blocks the step if another service last scaled a deployment. Tokens of two services cannot be compared, so a
/// deployment belongs to only one.
fn check_ownership(
    current: &[Deployment],
    service: &ServiceId,
    is_selected: impl Fn(&str) -> bool,
) -> Option<ResourceObservation> {
    let other = current.iter().filter(|deployment| is_selected(&deployment.name)).find_map(|deployment| {
        let run = deployment.run.as_deref()?;
        let owner = run.rsplit_once("-g").map_or(run, |(service, _)| service);
        (owner != service.as_str()).then_some((deployment, owner))
    });
    other.map(|(deployment, owner)| {
        ResourceObservation::blocked(format!(
            "deployment {} was last scaled for service {owner}: list each service's own under `deployments`, or, \
             if {owner} no longer uses it, remove the annotation {}",
            deployment.name,
            objects::RUN_ANNOTATION
        ))
    })
}

/// Compares a deployment's token with `own_token`. Returns an observation if the token is newer or invalid.
fn check_token(current: &Deployment, own_token: mesh_core::model::ids::Token) -> Option<ResourceObservation> {
    let annotation = current.token.as_ref()?;
    match annotation.parse::<mesh_core::model::ids::Token>() {
        Ok(token) if token > own_token => Some(ResourceObservation::Superseded {
            current: format!("deployment {} carries token {token}, ours is {own_token}", current.name),
        }),
        Ok(_) => None,
        Err(_) => Some(ResourceObservation::blocked(format!(
            "the annotation {} of deployment {} is {annotation:?}, which is not a valid token: find out who \
             wrote it, then remove it",
            objects::TOKEN_ANNOTATION,
            current.name
        ))),
    }
}

fn ready(changes: BTreeMap<String, ReplicaChange>) -> ResourceObservation {
    match serde_json::to_string(&CallParams { deployments: changes }) {
        Ok(before) => ResourceObservation::Ready { before },
        Err(error) => ResourceObservation::blocked(format!("cannot serialize the state of the deployments: {error}")),
    }
}

fn change(current: &Deployment, to: u32) -> (String, ReplicaChange) {
    let change = ReplicaChange { replicas: current.replicas, to, resource_version: current.resource_version.clone() };
    (current.name.clone(), change)
}
