//! Deployments of EKS clusters: what is observed of a namespace, for each action on it, and the guarded patches.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use mesh_core::kinds::eks::EksCluster;
use mesh_core::model::ids::ServiceId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_providers::aws::error::ReadError;
use serde::{Deserialize, Serialize};

use objects::{Autoscaler, Deployment, Wanted};

pub(crate) use api::Api;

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
const PATCHES_AT_ONCE: usize = 8;

/// The deployments of one namespace.
pub(super) struct Workloads<'a> {
    pub api: &'a Api,
    pub own: &'a EksCluster,
}

/// The result of a check, which other steps read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recorded {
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
struct Before {
    deployments: BTreeMap<String, Change>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Change {
    replicas: u32,
    to: u32,
    resource_version: String,
}

impl Workloads<'_> {
    pub(super) async fn check(&self, job: &Job) -> Result<Observation, ReadError> {
        let EksCluster { cluster, namespace, .. } = self.own;
        let (found, autoscalers, quotas, idle_sets, rollouts) = tokio::join!(
            self.api.deployments(cluster, namespace),
            self.api.autoscalers(cluster, namespace),
            self.api.quotas(cluster, namespace),
            self.api.idle_sets(cluster, namespace),
            self.api.rollouts(cluster, namespace)
        );
        let limits = check::Limits {
            autoscalers: allowed(autoscalers)?,
            quotas: allowed(quotas)?,
            // These cannot prevent pods from starting, so a failure to read them is at most a warning.
            idle_sets: idle_sets.ok(),
            rollouts: rollouts.ok(),
        };
        let found = found?;
        Ok(bounded(&found).unwrap_or_else(|| check::observe(&self.floor(), &found, &limits, &job.region)))
    }

    pub(super) async fn scale(&self, job: &Job, looked: &Recorded) -> Result<Observation, ReadError> {
        let EksCluster { cluster, namespace, deployments, .. } = self.own;
        let (found, autoscalers) = self.deployments().await?;
        let meant = |name: &str| deployments.is_empty() || deployments.contains_key(name);
        if let Some(blocked) = bounded(&found).or_else(|| moved_by_another(&found, &job.service, meant)) {
            return Ok(blocked);
        }
        match scale::observe(job.token, &self.floor(), &found, &autoscalers, &looked.not_ready) {
            scale::Seen::Clear(observation) => Ok(observation),
            scale::Seen::Unready(unready) => {
                let pods = self.api.waiting_pods(cluster, namespace).await;
                Ok(Observation::Pending { note: scale::why(&unready, &pods) })
            }
        }
    }

    pub(super) async fn restore(&self, job: &Job, looked: &Recorded) -> Result<Observation, ReadError> {
        let (found, autoscalers) = self.deployments().await?;
        let meant = |name: &str| looked.deployments.contains_key(name);
        Ok(moved_by_another(&found, &job.service, meant)
            .unwrap_or_else(|| restore::observe(job, looked, &found, &autoscalers)))
    }

    fn floor(&self) -> scale::Floor<'_> {
        scale::Floor { namespace: &self.own.namespace, replicas: self.own.replicas, named: &self.own.deployments }
    }

    /// Lists deployments and autoscalers. If the role may not list autoscalers, their list is empty; a temporary read
    /// failure is an error.
    async fn deployments(&self) -> Result<(Vec<Deployment>, Vec<Autoscaler>), ReadError> {
        let EksCluster { cluster, namespace, .. } = self.own;
        let (found, autoscalers) =
            tokio::join!(self.api.deployments(cluster, namespace), self.api.autoscalers(cluster, namespace));
        let autoscalers = match autoscalers {
            Err(ReadError::Denied { .. } | ReadError::NotFound(_)) => Vec::new(),
            read => read?,
        };
        Ok((found?, autoscalers))
    }

    pub(super) async fn call(&self, job: &Job, before: &str) -> CallResult {
        let EksCluster { cluster, namespace, .. } = self.own;
        let before: Before = match serde_json::from_str(before) {
            Ok(before) => before,
            Err(error) => return CallResult::Rejected { reason: format!("what was there before: {error}") },
        };
        let patch = async |deployment: &String, change: &Change| {
            let wanted = Wanted {
                deployment,
                resource_version: &change.resource_version,
                replicas: change.to,
                token: job.token.to_string(),
                run: job.run.as_str(),
            };
            self.api.set_replicas(cluster, namespace, &wanted).await
        };
        let patches: Vec<_> = before.deployments.iter().map(|(name, change)| patch(name, change)).collect();
        let results = futures::stream::iter(patches).buffered(PATCHES_AT_ONCE).collect::<Vec<_>>().await;
        combine::combine(results)
    }
}

/// `None`: the role may not list them, which says nothing about whether there are any.
fn allowed<T>(read: Result<Vec<T>, ReadError>) -> Result<Option<Vec<T>>, ReadError> {
    match read {
        Ok(found) => Ok(Some(found)),
        Err(ReadError::Denied { .. } | ReadError::NotFound(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

fn bounded(found: &[Deployment]) -> Option<Observation> {
    (found.len() > DEPLOYMENTS_MAX).then(|| {
        Observation::blocked(format!(
            "the namespace has {} deployments; at most {DEPLOYMENTS_MAX} are handled",
            found.len()
        ))
    })
}

/// Blocks the step if another service last scaled a deployment. Tokens of two services cannot be compared, so a
/// deployment belongs to only one.
fn moved_by_another(found: &[Deployment], service: &ServiceId, meant: impl Fn(&str) -> bool) -> Option<Observation> {
    let other = found.iter().filter(|one| meant(&one.name)).find_map(|one| {
        let run = one.run.as_deref()?;
        let whose = run.rsplit_once("-g").map_or(run, |(service, _)| service);
        (whose != service.as_str()).then_some((one, whose))
    });
    other.map(|(one, whose)| Observation::blocked(format!(
            "deployment {} was last scaled for service {whose}: name each service's own under `deployments`, or, if {whose} \
             has nothing to do with it any more, remove the annotation {}",
            one.name,
            objects::RUN
        )))
}

/// Compares a deployment's token with `ours`. Returns an observation if the token is newer or invalid.
fn fenced(found: &Deployment, ours: mesh_core::model::ids::Token) -> Option<Observation> {
    let there = found.token.as_ref()?;
    match there.parse::<mesh_core::model::ids::Token>() {
        Ok(token) if token > ours => Some(Observation::Superseded {
            found: format!("deployment {} carries token {token}, ours is {ours}", found.name),
        }),
        Ok(_) => None,
        Err(_) => Some(Observation::blocked(format!(
            "the annotation {} of deployment {} is {there:?}, which is no token: find out who wrote it, then remove \
             it",
            objects::TOKEN,
            found.name
        ))),
    }
}

fn ready(changes: BTreeMap<String, Change>) -> Observation {
    match serde_json::to_string(&Before { deployments: changes }) {
        Ok(before) => Observation::Ready { before },
        Err(error) => Observation::blocked(format!("what is there cannot be written down: {error}")),
    }
}

fn change(found: &Deployment, to: u32) -> (String, Change) {
    let change = Change { replicas: found.replicas, to, resource_version: found.resource_version.clone() };
    (found.name.clone(), change)
}
