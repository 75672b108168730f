//! EKS clusters: the observations and calls of each node group step. The decisions are pure functions. The steps on
//! deployments are in [`pods`].

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, ResourceListing};
use mesh_core::kinds::eks::{Eks, EksCluster, EksStep, NodeScaling};
use mesh_core::kinds::{ResourceKind, ResourceStep, StepParams};
use mesh_core::model::aws::states::{Availability, of_eks_issue, of_eks_nodegroup};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_provider_api::probe::ResourceProbe;
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::ReadError;
use mesh_providers::diagnostics::{DiagnosticContext, Discovery, preflight};
use mesh_providers::kind::{
    ProviderContext, ResourceProvider, baseline_of, blocked, not_in_manifest, pending, read_back_of,
};
use mesh_providers::probe::aws_status;
use mesh_providers::probe_error::ProbeError;
use serde_json::json;
use sha2::{Digest, Sha256};

use client::{EksClient as Client, HealthIssue, NodeGroup, ScalingConfig, UpdateStatus};

pub(crate) mod bearer;
pub(crate) mod client;
mod discover;
mod health;
pub(crate) mod pods;
mod restore;
mod scale;
#[cfg(test)]
mod tests;

pub(crate) struct EksProvider {
    aws: Arc<Aws>,
    /// It keeps the connections to clusters.
    kubernetes: pods::KubernetesClient,
}

#[async_trait]
impl ResourceProvider for EksProvider {
    type Resource = Eks;
    type Step = StepParams<Eks, EksStep>;

    async fn new(context: &ProviderContext) -> Self {
        Self { aws: Arc::clone(&context.aws), kubernetes: kubernetes(&context.aws) }
    }

    async fn observe(
        &self,
        job: &Job,
        params: &StepParams<Eks, EksStep>,
        accepted: Option<&str>,
    ) -> Result<ResourceObservation, ReadError> {
        let spec = params.resource.clusters.get(&params.to).ok_or_else(|| not_in_manifest("cluster", &params.to))?;
        let (preflight, pods) = (params.baseline_step.as_ref(), pods::Workloads { api: &self.kubernetes, spec });
        match params.step {
            EksStep::CheckNodes => observe_nodes(&self.aws, spec, accepted, |current, _| check(current)).await,
            EksStep::ScaleNodes => observe_nodes(&self.aws, spec, accepted, scale::observe).await,
            EksStep::RestoreNodes => {
                let (before, left) = (read_back_of(job, preflight), read_back_of(job, Some(&job.step)));
                observe_nodes(&self.aws, spec, accepted, |current, _| {
                    restore::observe(current, before, left, job.retried_by_person)
                })
                .await
            }
            EksStep::CheckPods => pods.check(job).await,
            EksStep::ScalePods => pods.scale(job, &read_back_of(job, preflight).unwrap_or_default()).await,
            EksStep::RestorePods => match read_back_of(job, preflight) {
                Some(before) => pods.restore(job, &before).await,
                None => Ok(blocked(format!(
                    "there is no read-back of {}, so the previous replica counts are unknown",
                    baseline_of(params)
                ))),
            },
        }
    }

    async fn call(&self, job: &Job, params: &StepParams<Eks, EksStep>, before: &str) -> CallResult {
        let rejected = |reason: &str| CallResult::Rejected { reason: reason.to_owned() };
        let Some(spec) = params.resource.clusters.get(&params.to) else {
            return rejected("the manifest names no cluster here");
        };
        match params.step {
            EksStep::ScaleNodes | EksStep::RestoreNodes => {
                let (Some((group, _)), Ok(CallParams { to, .. })) = (spec.group(), serde_json::from_str(before)) else {
                    return rejected("the check did not record sizes for the node group");
                };
                Client::new(&self.aws.config).scale(&spec.cluster, group, to, &request_token(job, to)).await
            }
            EksStep::ScalePods | EksStep::RestorePods => {
                pods::Workloads { api: &self.kubernetes, spec }.call(job, before).await
            }
            EksStep::CheckNodes | EksStep::CheckPods => rejected("a check makes no call"),
        }
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        preflight::check_resources_with_advice(context, request, Eks::KEY, capacity_warning).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        let mut clusters = discovery.list(Eks::KEY, discover::clusters(&self.aws.config)).await;
        // A separate client, so that the connections to other teams' clusters are not kept.
        let api = kubernetes(&self.aws);
        join_all(
            clusters.items_mut().iter_mut().map(|cluster| discover::with_namespaces(&self.aws.region, &api, cluster)),
        )
        .await;
        let mut inventory = discovery.inventory();
        inventory.clusters = clusters;
        // A draft needs more than the keys, so clusters have their own list. This entry shows that they were searched for.
        inventory.resources.insert(Eks::KEY.to_owned(), ResourceListing::new(Vec::new(), None));
    }

    async fn probe(
        &self,
        resource: &Self::Resource,
        _: &ResourceProbe,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, ProbeError> {
        let read = async {
            let spec = resource.clusters.get(region).ok_or_else(|| not_in_manifest("cluster", region))?;
            let eks = Client::new(&self.aws.probe_config(region));
            Ok(match (eks.cluster_status(&spec.cluster).await?.as_str(), &spec.node_group) {
                ("ACTIVE" | "UPDATING", Some(group)) => health::evaluate(&eks.node_group(&spec.cluster, group).await?),
                ("ACTIVE" | "UPDATING", None) => Ok(()),
                (status, _) => Err(ProbeError::Target(format!("the cluster is {status}"))),
            })
        };
        aws_status::probe(region, timeout, read).await
    }
}

fn kubernetes(aws: &Aws) -> pods::KubernetesClient {
    pods::KubernetesClient::new(
        Client::new(&aws.config),
        bearer::TokenSigner::new(&aws.config, &aws.region),
        aws.call_timeout,
    )
}

/// The plan may raise a node group's maximum; whether AWS has that many instances is known only then.
fn capacity_warning(resource_step: &ResourceStep, subject: &str, read_back: &str) -> Option<Diagnostic> {
    let ResourceStep::Eks(params) = resource_step else { return None };
    let spec = params.resource.clusters.get(&params.to).filter(|_| params.step == EksStep::CheckNodes)?;
    let (group, NodeScaling { max, desired, .. }) = spec.group()?;
    let current: ScalingConfig = serde_json::from_str(read_back).ok()?;
    (current.max < *desired).then(|| {
        let text = format!("allows at most {} nodes now, but a failover needs {desired}", current.max);
        let hint = format!(
            "the failover raises it to {max}; check the instance quota, or raise it now: aws eks update-nodegroup-config \
             --cluster-name {} --nodegroup-name {group} --scaling-config maxSize={max}",
            spec.cluster
        );
        Diagnostic::warning(subject, text, hint)
    })
}

/// `decide` gets the node group as it is, and the sizes that the manifest names.
async fn observe_nodes(
    aws: &Aws,
    spec: &EksCluster,
    accepted: Option<&str>,
    decide: impl FnOnce(&NodeGroup, ScalingConfig) -> ResourceObservation,
) -> Result<ResourceObservation, ReadError> {
    let (group, &NodeScaling { min, max, desired }) =
        spec.group().ok_or_else(|| not_in_manifest("node group", &aws.region))?;
    let eks = Client::new(&aws.config);
    let observed = decide(&eks.node_group(&spec.cluster, group).await?, ScalingConfig { min, max, desired });
    // The change was accepted but is not in effect yet, so check whether it is pending or has failed.
    let (ResourceObservation::Ready { .. }, Some(update)) = (&observed, accepted) else { return Ok(observed) };
    Ok(match eks.update(&spec.cluster, group, update).await {
        Ok(UpdateStatus::Failed(reason)) => blocked(format!("EKS update {update} did not succeed: {reason}")),
        Ok(UpdateStatus::InProgress(status)) => pending(format!("update {update} is {status}")),
        Ok(UpdateStatus::Successful) => pending(format!("update {update} succeeded, but is not visible yet")),
        Err(error) => pending(format!("accepted as update {update}, but not visible yet ({})", error.reason())),
    })
}

/// Written by an observation, carried by the journal, read by the call.
#[derive(serde::Serialize, serde::Deserialize)]
struct CallParams {
    #[serde(flatten)]
    sizes: ScalingConfig,
    to: ScalingConfig,
}

/// The idempotency token, in the form of a UUID as the SDKs send it. It depends on the sizes, because EKS refuses the
/// same token with other sizes. A person's retry gets a new token, because EKS answers a repeated token with the first
/// update, even if that failed.
fn request_token(job: &Job, to: ScalingConfig) -> String {
    let mut hash = Sha256::new();
    hash.update(job.key.as_bytes());
    hash.update(format!("/{}/{}/{}", to.min, to.max, to.desired).as_bytes());
    if job.retried_by_person {
        hash.update(format!("/{}", job.token).as_bytes());
    }
    let digits = hex::encode(hash.finalize());
    let part = |from: usize, to: usize| digits.get(from..to).unwrap_or_default();
    [part(0, 8), part(8, 12), part(12, 16), part(16, 20), part(20, 32)].join("-")
}

enum NodeGroupState {
    Active,
    Transitioning,
    /// It will not become active without a person.
    Stuck,
}

fn node_group_state(current: &NodeGroup) -> NodeGroupState {
    match of_eks_nodegroup(&current.status) {
        Some(Availability::Serving) if current.issues.iter().any(is_persistent) => NodeGroupState::Stuck,
        Some(Availability::Serving) => NodeGroupState::Active,
        Some(Availability::Transient) | None => NodeGroupState::Transitioning,
        Some(Availability::Stuck) => NodeGroupState::Stuck,
    }
}

/// Whether the issue lasts until someone fixes it. Issue codes that this version does not know are treated as
/// temporary.
pub(crate) fn is_persistent(issue: &HealthIssue) -> bool {
    of_eks_issue(&issue.code) == Some(Availability::Stuck)
}

fn format_issues(current: &NodeGroup) -> String {
    let descriptions: Vec<_> =
        current.issues.iter().map(|issue| format!("{}: {}", issue.code, issue.message)).collect();
    descriptions.join(", ")
}

fn pending_transition(current: &NodeGroup) -> ResourceObservation {
    let issues = match current.issues.is_empty() {
        true => String::new(),
        false => format!(", {}", format_issues(current)),
    };
    ResourceObservation::Pending { note: format!("the node group is {}{issues}", current.status) }
}

fn blocked_as_stuck(current: &NodeGroup) -> ResourceObservation {
    let issues = match current.issues.is_empty() {
        true => String::new(),
        false => format!(" ({})", format_issues(current)),
    };
    ResourceObservation::blocked(format!(
        "the node group is {}{issues}, and will not recover automatically",
        current.status
    ))
}

fn ready(current: &NodeGroup, to: ScalingConfig) -> ResourceObservation {
    match serde_json::to_string(&CallParams { sizes: current.sizes, to }) {
        Ok(before) => ResourceObservation::Ready { before },
        Err(error) => ResourceObservation::blocked(format!("the sizes cannot be encoded: {error}")),
    }
}

/// Checks that the node group can be scaled.
fn check(current: &NodeGroup) -> ResourceObservation {
    match node_group_state(current) {
        NodeGroupState::Active => ResourceObservation::Satisfied { read_back: read_back(current).to_string() },
        NodeGroupState::Transitioning => pending_transition(current),
        NodeGroupState::Stuck => blocked_as_stuck(current),
    }
}

fn read_back(current: &NodeGroup) -> serde_json::Value {
    let ScalingConfig { min, max, desired } = current.sizes;
    json!({ "min": min, "max": max, "desired": desired, "status": current.status })
}
