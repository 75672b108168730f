//! Deployments, and the objects that explain why their pods are not ready, as plain values.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::{Pod, PodSpec, ResourceQuota};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::ResourceExt;
use kube::api::ListParams;
use mesh_core::plan::job::CallResult;
use mesh_providers::aws::error::ReadError;
use mesh_providers::images;
use serde_json::json;

use super::api::KubernetesClient;
use super::quota::{self, Quota, ResourceAmounts};

/// Argo Rollouts labels its pods with it, and names their replica set `ROLLOUT-HASH`.
const ROLLOUT_HASH: &str = "rollouts-pod-template-hash";

/// The annotation with the fencing token of the last mutation, as `GENERATION.INTENT`.
pub(super) const TOKEN_ANNOTATION: &str = "failover-mesh/token";
/// The annotation with the run that made the last mutation.
pub(super) const RUN_ANNOTATION: &str = "failover-mesh/run";
/// The annotation with the number of replicas that the last mutation set.
pub(super) const REPLICAS_ANNOTATION: &str = "failover-mesh/replicas";
/// Field managers that apply manifests from Git again and again.
const GITOPS_MANAGERS: [(&str, &str); 6] = [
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
    /// The raw annotations of the mesh's last mutation.
    pub token: Option<String>,
    pub run: Option<String>,
    pub set_by_run: Option<u32>,
    /// Why no pods can be made, if so: a quota, an admission rule.
    pub replica_failure: Option<String>,
    /// The quota that one of its pods uses.
    pub quota_per_pod: ResourceAmounts,
    /// The GitOps tool that manages the number of replicas and would revert a change.
    pub managed_by: Option<&'static str>,
    /// Regions whose registries its images come from.
    pub image_regions: BTreeSet<String>,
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
pub(super) struct ScalePatch<'a> {
    pub deployment: &'a str,
    /// The patch is refused when this is not the present one.
    pub resource_version: &'a str,
    pub replicas: u32,
    pub token: String,
    pub run: &'a str,
}

impl KubernetesClient {
    pub(super) async fn deployments(&self, cluster: &str, namespace: &str) -> Result<Vec<Deployment>, ReadError> {
        Ok(self
            .list::<apps::Deployment>(cluster, namespace, ListParams::default())
            .await?
            .iter()
            .map(deployment)
            .collect())
    }

    pub(super) async fn autoscalers(&self, cluster: &str, namespace: &str) -> Result<Vec<Autoscaler>, ReadError> {
        let objects = self.list::<HorizontalPodAutoscaler>(cluster, namespace, ListParams::default()).await?;
        Ok(objects.iter().filter_map(autoscaler).collect())
    }

    /// Quotas that concern the pods of deployments.
    pub(super) async fn quotas(&self, cluster: &str, namespace: &str) -> Result<Vec<Quota>, ReadError> {
        let objects = self.list::<ResourceQuota>(cluster, namespace, ListParams::default()).await?;
        Ok(objects.iter().filter_map(Quota::read).collect())
    }

    /// Stateful sets that are scaled to zero.
    pub(super) async fn idle_stateful_sets(&self, cluster: &str, namespace: &str) -> Result<Vec<String>, ReadError> {
        let objects = self.list::<StatefulSet>(cluster, namespace, ListParams::default()).await?;
        let is_idle = |set: &&StatefulSet| set.spec.as_ref().is_some_and(|spec| spec.replicas == Some(0));
        Ok(objects.iter().filter(is_idle).map(ResourceExt::name_any).collect())
    }

    /// Argo Rollouts that have pods. Their pods name them, so this needs no permission for the Rollouts themselves.
    pub(super) async fn rollouts(&self, cluster: &str, namespace: &str) -> Result<BTreeSet<String>, ReadError> {
        let objects = self.list::<Pod>(cluster, namespace, ListParams::default().labels(ROLLOUT_HASH)).await?;
        Ok(objects.iter().filter_map(rollout).collect())
    }

    pub(super) async fn waiting_pods(&self, cluster: &str, namespace: &str) -> Result<Vec<WaitingPod>, ReadError> {
        let objects =
            self.list::<Pod>(cluster, namespace, ListParams::default().fields("status.phase=Pending")).await?;
        Ok(objects.iter().filter_map(waiting_pod).collect())
    }

    pub(super) async fn set_replicas(&self, cluster: &str, namespace: &str, desired: &ScalePatch<'_>) -> CallResult {
        let operation = format!("kubernetes: patch deployment {}", desired.deployment);
        let patch = json!({
            "metadata": {
                "resourceVersion": desired.resource_version,
                "annotations": { TOKEN_ANNOTATION: desired.token, RUN_ANNOTATION: desired.run, REPLICAS_ANNOTATION: desired.replicas.to_string() },
            },
            "spec": { "replicas": desired.replicas },
        });
        match self.patch::<apps::Deployment>(cluster, namespace, desired.deployment, &patch, &operation).await {
            Ok(()) => CallResult::Accepted { reference: format!("{}={}", desired.deployment, desired.replicas) },
            Err(result) => result,
        }
    }
}

pub(super) fn rollout(pod: &Pod) -> Option<String> {
    owner(pod, ROLLOUT_HASH)
}

/// The desired number of replicas. Kubernetes defaults to one.
pub(super) fn replicas(object: &apps::Deployment) -> u32 {
    count(object.spec.as_ref().and_then(|spec| spec.replicas).or(Some(1)))
}

/// Kubernetes leaves out a count of zero.
fn count(number: Option<i32>) -> u32 {
    number.and_then(|number| u32::try_from(number).ok()).unwrap_or_default()
}

pub(super) fn deployment(object: &apps::Deployment) -> Deployment {
    let (spec, status) = (object.spec.as_ref(), object.status.clone().unwrap_or_default());
    let pod = spec.and_then(|spec| spec.template.spec.clone()).unwrap_or_default();
    let annotation = |name: &str| object.annotations().get(name).cloned();
    let mut conditions = status.conditions.iter().flatten();
    let failure = conditions.find(|condition| condition.type_ == "ReplicaFailure" && condition.status == "True");
    Deployment {
        name: object.name_any(),
        replicas: replicas(object),
        paused: spec.is_some_and(|spec| spec.paused == Some(true)),
        observed: status.observed_generation.unwrap_or_default() >= object.metadata.generation.unwrap_or_default(),
        updated: count(status.updated_replicas),
        ready: count(status.ready_replicas),
        resource_version: object.resource_version().unwrap_or_default(),
        token: annotation(TOKEN_ANNOTATION),
        run: annotation(RUN_ANNOTATION),
        set_by_run: annotation(REPLICAS_ANNOTATION).and_then(|replicas| replicas.parse().ok()),
        replica_failure: failure.and_then(|condition| condition.message.clone()),
        quota_per_pod: quota::pod_usage(&pod),
        managed_by: gitops_manager(object.managed_fields()),
        image_regions: image_regions(&pod),
    }
}

fn image_regions(pod: &PodSpec) -> BTreeSet<String> {
    let containers = pod.containers.iter().chain(pod.init_containers.iter().flatten());
    images::regions(containers.filter_map(|container| container.image.as_deref()))
}

/// The GitOps tool that owns the `replicas` field. Only that owner counts, because manifests without the field leave it
/// unchanged.
fn gitops_manager(managed: &[ManagedFieldsEntry]) -> Option<&'static str> {
    let owns_replicas = |entry: &&ManagedFieldsEntry| {
        entry.fields_v1.as_ref().is_some_and(|fields| fields.0.pointer("/f:spec/f:replicas").is_some())
    };
    let mut owners = managed.iter().filter(owns_replicas).filter_map(|entry| entry.manager.as_deref());
    owners.find_map(|owner| GITOPS_MANAGERS.iter().find(|(name, _)| owner.starts_with(name))).map(|(_, tool)| *tool)
}

fn autoscaler(object: &HorizontalPodAutoscaler) -> Option<Autoscaler> {
    let spec = object.spec.as_ref()?;
    (spec.scale_target_ref.kind == "Deployment").then(|| Autoscaler {
        name: object.name_any(),
        deployment: spec.scale_target_ref.name.clone(),
        min: count(spec.min_replicas.or(Some(1))),
        max: count(Some(spec.max_replicas)),
    })
}

fn waiting_pod(object: &Pod) -> Option<WaitingPod> {
    let status = object.status.as_ref()?;
    let mut conditions = status.conditions.iter().flatten();
    let unscheduled = conditions.find(|condition| condition.type_ == "PodScheduled" && condition.status == "False");
    let text = |reason: Option<&str>, message: Option<&str>| match (reason, message) {
        (Some(reason), Some(message)) => format!("{reason}: {message}"),
        (Some(text), None) | (None, Some(text)) => text.to_owned(),
        (None, None) => "not ready".to_owned(),
    };
    let reason = match unscheduled {
        // Use the scheduler's message, which names what is lacking. Its reason is always the same word.
        Some(condition) => text(None, condition.message.as_deref().or(condition.reason.as_deref())),
        None => {
            let mut containers = status.container_statuses.iter().flatten();
            let waiting = containers.find_map(|container| container.state.as_ref()?.waiting.as_ref())?;
            text(waiting.reason.as_deref(), waiting.message.as_deref())
        }
    };
    Some(WaitingPod { deployment: owner(object, "pod-template-hash"), unschedulable: unscheduled.is_some(), reason })
}

/// A replica set is named `<owner>-<hash>`, and its pods carry the hash in the label `hash_label`.
fn owner(pod: &Pod, hash_label: &str) -> Option<String> {
    let set = pod.owner_references().iter().find(|owner| owner.kind == "ReplicaSet")?;
    let hash = pod.labels().get(hash_label)?;
    Some(set.name.strip_suffix(hash.as_str())?.strip_suffix('-')?.to_owned())
}

/// Indexes autoscalers by their target deployment.
pub(super) fn by_deployment(autoscalers: &[Autoscaler]) -> BTreeMap<&str, &Autoscaler> {
    autoscalers.iter().map(|autoscaler| (autoscaler.deployment.as_str(), autoscaler)).collect()
}
