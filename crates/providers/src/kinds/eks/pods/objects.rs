//! Deployments, and the objects that explain why their pods are not ready, as plain values.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::execute::CallResult;
use serde_json::json;

use super::api::Api;
use super::model::{self, HorizontalPodAutoscaler, Kind, ManagedFields, Pod, PodSpec, ResourceQuota, StatefulSet};
use super::quota::{self, Amounts, Quota};
use crate::aws::error::ReadError;
use crate::images;

/// Argo Rollouts labels its pods with it, and names their replica set `ROLLOUT-HASH`.
const ROLLOUT_HASH: &str = "rollouts-pod-template-hash";

/// The annotation with the fencing token of the last mutation, as `GENERATION.INTENT`.
pub(super) const TOKEN: &str = "failover-mesh/token";
/// The annotation with the run that made the last mutation.
pub(super) const RUN: &str = "failover-mesh/run";
/// The annotation with the number of replicas that the last mutation set.
pub(super) const REPLICAS: &str = "failover-mesh/replicas";
const FIELD_MANAGER: &str = "failover-mesh";
/// Field managers that apply manifests from Git again and again.
const KEEPERS: [(&str, &str); 6] = [
    ("argocd", "Argo CD"),
    ("configsync", "Config Sync"),
    ("fleet-agent", "Fleet"),
    ("fleetagent", "Fleet"),
    ("helm-controller", "Flux"),
    ("kustomize-controller", "Flux"),
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Deployment {
    pub name: String,
    /// The desired number of replicas.
    pub replicas: u32,
    pub paused: bool,
    /// The controller has observed the current specification.
    pub observed: bool,
    pub updated: u32,
    pub ready: u32,
    pub resource_version: String,
    /// The annotations of the last mutation of a mesh, as they stand there.
    pub token: Option<String>,
    pub run: Option<String>,
    pub set_by_run: Option<u32>,
    /// Why no pods can be made, if so: a quota, an admission rule.
    pub replica_failure: Option<String>,
    /// The quota that one of its pods uses.
    pub each_pod: Amounts,
    /// The GitOps tool that manages the number of replicas and would revert a change.
    pub kept_by: Option<&'static str>,
    /// Regions whose registries its images come from.
    pub images_from: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Autoscaler {
    pub name: String,
    pub deployment: String,
    pub min: u32,
    pub max: u32,
}

/// A pod that does not start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WaitingPod {
    /// The deployment that it belongs to, according to its owner.
    pub deployment: Option<String>,
    pub unschedulable: bool,
    pub reason: String,
}

/// One deployment's part of a call.
pub(super) struct Wanted<'a> {
    pub deployment: &'a str,
    /// The patch is refused when this is not the present one.
    pub resource_version: &'a str,
    pub replicas: u32,
    pub token: String,
    pub run: &'a str,
}

impl Api {
    pub(super) async fn deployments(&self, cluster: &str, namespace: &str) -> Result<Vec<Deployment>, ReadError> {
        Ok(self.list::<model::Deployment>(cluster, namespace, &[]).await?.iter().map(deployment).collect())
    }

    pub(super) async fn autoscalers(&self, cluster: &str, namespace: &str) -> Result<Vec<Autoscaler>, ReadError> {
        let found = self.list::<HorizontalPodAutoscaler>(cluster, namespace, &[]).await?;
        Ok(found.iter().filter_map(autoscaler).collect())
    }

    /// Quotas that concern the pods of deployments.
    pub(super) async fn quotas(&self, cluster: &str, namespace: &str) -> Result<Vec<Quota>, ReadError> {
        let found = self.list::<ResourceQuota>(cluster, namespace, &[]).await?;
        Ok(found.iter().filter_map(Quota::read).collect())
    }

    /// Stateful sets that want no pods.
    pub(super) async fn idle_sets(&self, cluster: &str, namespace: &str) -> Result<Vec<String>, ReadError> {
        let found = self.list::<StatefulSet>(cluster, namespace, &[]).await?;
        Ok(found.into_iter().filter(|set| set.spec.replicas() == 0).map(|set| set.metadata.name).collect())
    }

    /// Argo Rollouts that have pods. Their pods name them, so this needs no permission for the Rollouts themselves.
    pub(super) async fn rollouts(&self, cluster: &str, namespace: &str) -> Result<BTreeSet<String>, ReadError> {
        let found = self.list::<Pod>(cluster, namespace, &[("labelSelector", ROLLOUT_HASH)]).await?;
        Ok(found.iter().filter_map(rollout).collect())
    }

    pub(super) async fn waiting_pods(&self, cluster: &str, namespace: &str) -> Result<Vec<WaitingPod>, ReadError> {
        let found = self.list::<Pod>(cluster, namespace, &[("fieldSelector", "status.phase=Pending")]).await?;
        Ok(found.iter().filter_map(waiting).collect())
    }

    pub(super) async fn set_replicas(&self, cluster: &str, namespace: &str, wanted: &Wanted<'_>) -> CallResult {
        let what = format!("kubernetes: patch deployment {}", wanted.deployment);
        let patch = json!({
            "metadata": {
                "resourceVersion": wanted.resource_version,
                "annotations": { TOKEN: wanted.token, RUN: wanted.run, REPLICAS: wanted.replicas.to_string() },
            },
            "spec": { "replicas": wanted.replicas },
        });
        let path = format!("{}/{}", model::Deployment::path(namespace), wanted.deployment);
        match self.patch(cluster, &path, FIELD_MANAGER, &patch, &what).await {
            Ok(()) => CallResult::Accepted { reference: format!("{}={}", wanted.deployment, wanted.replicas) },
            Err(result) => result,
        }
    }
}

pub(super) fn rollout(pod: &Pod) -> Option<String> {
    owner(pod, ROLLOUT_HASH)
}

pub(super) fn deployment(found: &model::Deployment) -> Deployment {
    let model::Deployment { metadata, spec, status } = found;
    let annotation = |name: &str| metadata.annotations.get(name).cloned();
    let failure =
        status.conditions.iter().find(|condition| condition.r#type == "ReplicaFailure" && condition.status == "True");
    Deployment {
        name: metadata.name.clone(),
        replicas: spec.replicas(),
        paused: spec.paused,
        observed: status.observed_generation >= metadata.generation,
        updated: status.updated_replicas,
        ready: status.ready_replicas,
        resource_version: metadata.resource_version.clone(),
        token: annotation(TOKEN),
        run: annotation(RUN),
        set_by_run: annotation(REPLICAS).and_then(|replicas| replicas.parse().ok()),
        replica_failure: failure.and_then(|condition| condition.message.clone()),
        each_pod: quota::of_pod(&spec.template.spec),
        kept_by: keeper(&metadata.managed_fields),
        images_from: images_from(&spec.template.spec),
    }
}

fn images_from(pod: &PodSpec) -> BTreeSet<String> {
    images::regions(pod.containers.iter().chain(&pod.init_containers).map(|container| container.image.as_str()))
}

/// The GitOps tool that owns the `replicas` field. Only that owner counts, because manifests without the field leave it
/// unchanged.
fn keeper(managed: &[ManagedFields]) -> Option<&'static str> {
    let mut owners = managed.iter().filter(|entry| entry.fields_v1.pointer("/f:spec/f:replicas").is_some());
    owners.find_map(|owner| KEEPERS.iter().find(|(name, _)| owner.manager.starts_with(name))).map(|(_, tool)| *tool)
}

fn autoscaler(found: &HorizontalPodAutoscaler) -> Option<Autoscaler> {
    let spec = &found.spec;
    (spec.scale_target_ref.kind == "Deployment").then(|| Autoscaler {
        name: found.metadata.name.clone(),
        deployment: spec.scale_target_ref.name.clone(),
        min: spec.min_replicas.unwrap_or(1),
        max: spec.max_replicas,
    })
}

fn waiting(found: &Pod) -> Option<WaitingPod> {
    let status = &found.status;
    let unscheduled =
        status.conditions.iter().find(|condition| condition.r#type == "PodScheduled" && condition.status == "False");
    let text = |reason: Option<&str>, message: Option<&str>| match (reason, message) {
        (Some(reason), Some(message)) => format!("{reason}: {message}"),
        (Some(text), None) | (None, Some(text)) => text.to_owned(),
        (None, None) => "not ready".to_owned(),
    };
    let reason = match unscheduled {
        // Use the scheduler's message, which names what is lacking. Its reason is always the same word.
        Some(condition) => text(None, condition.message.as_deref().or(condition.reason.as_deref())),
        None => {
            let waiting = status.container_statuses.iter().find_map(|container| container.state.waiting.as_ref())?;
            text(waiting.reason.as_deref(), waiting.message.as_deref())
        }
    };
    Some(WaitingPod { deployment: owner(found, "pod-template-hash"), unschedulable: unscheduled.is_some(), reason })
}

/// A replica set is named `<owner>-<hash>`, and its pods carry the hash in the label `hash_label`.
fn owner(pod: &Pod, hash_label: &str) -> Option<String> {
    let set = pod.metadata.owner_references.iter().find(|owner| owner.kind == "ReplicaSet")?;
    let hash = pod.metadata.labels.get(hash_label)?;
    Some(set.name.strip_suffix(hash.as_str())?.strip_suffix('-')?.to_owned())
}

/// By the deployment that each one sets the replicas of.
pub(super) fn by_deployment(autoscalers: &[Autoscaler]) -> BTreeMap<&str, &Autoscaler> {
    autoscalers.iter().map(|autoscaler| (autoscaler.deployment.as_str(), autoscaler)).collect()
}
