//! EKS clusters: what is observed of a node group, for each step on it. The decisions are functions of plain values. The steps
//! on deployments are in [`pods`].

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::diagnostics::{Examination, Finding, Sight};
use mesh_core::kinds::eks::{Eks, EksCluster, Nodes, Step};
use mesh_core::kinds::{ResourceKind, ResourceStep, StepParams};
use mesh_core::model::aws::states::{State, of_eks_issue, of_eks_nodegroup};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_provider_api::probe::ResourceQuestion;
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::ReadError;
use mesh_providers::kind::{Context, Kind, as_of, blocked, pending, recorded, unnamed};
use mesh_providers::probe::aws_status;
use mesh_providers::survey::{Discovery, Scene, preflight};
use mesh_providers::trouble::Trouble;
use serde_json::json;
use sha2::{Digest, Sha256};

use client::{Eks as Client, Issue, NodeGroup, Sizes, Update};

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
    kubernetes: pods::Api,
}

#[async_trait]
impl Kind for EksProvider {
    type Resource = Eks;
    type Step = StepParams<Eks, Step>;

    async fn new(context: &Context) -> Self {
        Self { aws: Arc::clone(&context.aws), kubernetes: kubernetes(&context.aws) }
    }

    async fn observe(
        &self,
        job: &Job,
        params: &StepParams<Eks, Step>,
        accepted: Option<&str>,
    ) -> Result<Observation, ReadError> {
        let own = params.resource.clusters.get(&params.to).ok_or_else(|| unnamed("cluster", &params.to))?;
        let (look, pods) = (params.as_of.as_ref(), pods::Workloads { api: &self.kubernetes, own });
        match params.step {
            Step::CheckNodes => nodes(&self.aws, own, accepted, |found, _| check(found)).await,
            Step::ScaleNodes => nodes(&self.aws, own, accepted, scale::observe).await,
            Step::RestoreNodes => {
                let (before, left) = (recorded(job, look), recorded(job, Some(&job.step)));
                nodes(&self.aws, own, accepted, |found, _| restore::observe(found, before, left, job.retried_by_person))
                    .await
            }
            Step::CheckPods => pods.check(job).await,
            Step::ScalePods => pods.scale(job, &recorded(job, look).unwrap_or_default()).await,
            Step::RestorePods => match recorded(job, look) {
                Some(before) => pods.restore(job, &before).await,
                None => Ok(blocked(format!(
                    "there is no read-back of {}, so the replicas before are not known",
                    as_of(params)
                ))),
            },
        }
    }

    async fn call(&self, job: &Job, params: &StepParams<Eks, Step>, before: &str) -> CallResult {
        let rejected = |reason: &str| CallResult::Rejected { reason: reason.to_owned() };
        let Some(own) = params.resource.clusters.get(&params.to) else {
            return rejected("the manifest names no cluster here");
        };
        match params.step {
            Step::ScaleNodes | Step::RestoreNodes => {
                let (Some((group, _)), Ok(Before { to, .. })) = (own.group(), serde_json::from_str(before)) else {
                    return rejected("the check left no sizes for the node group");
                };
                Client::new(&self.aws.config).scale(&own.cluster, group, to, &request_token(job, to)).await
            }
            Step::ScalePods | Step::RestorePods => {
                pods::Workloads { api: &self.kubernetes, own }.call(job, before).await
            }
            Step::CheckNodes | Step::CheckPods => rejected("a look calls nothing"),
        }
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        preflight::declared_with_advice(scene, examination, Eks::KEY, advice).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        let mut clusters = discovery.list(Eks::KEY, discover::clusters(&self.aws.config)).await;
        // A separate client, so that the connections to other teams' clusters are not kept.
        let api = kubernetes(&self.aws);
        join_all(
            clusters.seen_mut().iter_mut().map(|cluster| discover::with_namespaces(&self.aws.region, &api, cluster)),
        )
        .await;
        let mut inventory = discovery.inventory();
        inventory.clusters = clusters;
        // A draft needs more than the keys, so clusters have their own list. This entry shows that they were searched for.
        inventory.declared.insert(Eks::KEY.to_owned(), Sight::new(Vec::new(), None));
    }

    async fn probe(
        &self,
        resource: &Self::Resource,
        _: &ResourceQuestion,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, Trouble> {
        let read = async {
            let own = resource.clusters.get(region).ok_or_else(|| unnamed("cluster", region))?;
            let eks = Client::new(&self.aws.probe_config(region));
            Ok(match (eks.cluster_status(&own.cluster).await?.as_str(), &own.node_group) {
                ("ACTIVE" | "UPDATING", Some(group)) => health::judge(&eks.node_group(&own.cluster, group).await?),
                ("ACTIVE" | "UPDATING", None) => Ok(()),
                (status, _) => Err(Trouble::Target(format!("the cluster is {status}"))),
            })
        };
        aws_status::probe(region, timeout, read).await
    }
}

fn kubernetes(aws: &Aws) -> pods::Api {
    pods::Api::new(Client::new(&aws.config), bearer::Bearer::new(&aws.config, &aws.region), aws.call_timeout)
}

/// The plan may raise a node group's maximum; whether AWS has that many instances is known only then.
fn advice(act: &ResourceStep, subject: &str, read_back: &str) -> Option<Finding> {
    let ResourceStep::Eks(params) = act else { return None };
    let own = params.resource.clusters.get(&params.to).filter(|_| params.step == Step::CheckNodes)?;
    let (group, Nodes { max, desired, .. }) = own.group()?;
    let found: Sizes = serde_json::from_str(read_back).ok()?;
    (found.max < *desired).then(|| {
        let text = format!("holds at most {} nodes now, and a failover wants {desired}", found.max);
        let remedy = format!(
            "the failover raises it to {max}; check the instance quota, or raise it now: aws eks update-nodegroup-config \
             --cluster-name {} --nodegroup-name {group} --scaling-config maxSize={max}",
            own.cluster
        );
        Finding::warning(subject, text, remedy)
    })
}

/// `decide` gets the node group as it is, and the sizes that the manifest names.
async fn nodes(
    aws: &Aws,
    own: &EksCluster,
    accepted: Option<&str>,
    decide: impl FnOnce(&NodeGroup, Sizes) -> Observation,
) -> Result<Observation, ReadError> {
    let (group, &Nodes { min, max, desired }) = own.group().ok_or_else(|| unnamed("node group", &aws.region))?;
    let eks = Client::new(&aws.config);
    let observed = decide(&eks.node_group(&own.cluster, group).await?, Sizes { min, max, desired });
    // The change was accepted but is not in effect yet, so check whether it is pending or has failed.
    let (Observation::Ready { .. }, Some(update)) = (&observed, accepted) else { return Ok(observed) };
    Ok(match eks.update(&own.cluster, group, update).await {
        Ok(Update::Failed(reason)) => blocked(format!("EKS gave update {update} up: {reason}")),
        Ok(Update::Passing(status)) => pending(format!("update {update} is {status}")),
        Ok(Update::Successful) => pending(format!("update {update} succeeded, but is not visible yet")),
        Err(error) => pending(format!("accepted as update {update}, but not visible yet ({})", error.reason())),
    })
}

/// Written by an observation, carried by the journal, read by the call.
#[derive(serde::Serialize, serde::Deserialize)]
struct Before {
    #[serde(flatten)]
    sizes: Sizes,
    to: Sizes,
}

/// The idempotency token, in the form of a UUID as the SDKs send it. It depends on the sizes, because EKS refuses the
/// same token with other sizes. A person's retry gets a new token, because EKS answers a repeated token with the first
/// update, even if that failed.
fn request_token(job: &Job, to: Sizes) -> String {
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

enum Readiness {
    Active,
    Passing,
    /// It will not become active without a person.
    Stuck,
}

fn readiness(found: &NodeGroup) -> Readiness {
    match of_eks_nodegroup(&found.status) {
        Some(State::Serving) if found.issues.iter().any(is_lasting) => Readiness::Stuck,
        Some(State::Serving) => Readiness::Active,
        Some(State::Passing) | None => Readiness::Passing,
        Some(State::Stuck) => Readiness::Stuck,
    }
}

/// Whether the issue lasts until someone fixes it. Issue codes that this version does not know are treated as
/// temporary.
pub(crate) fn is_lasting(issue: &Issue) -> bool {
    of_eks_issue(&issue.code) == Some(State::Stuck)
}

fn issues(found: &NodeGroup) -> String {
    let each: Vec<_> = found.issues.iter().map(|issue| format!("{}: {}", issue.code, issue.message)).collect();
    each.join(", ")
}

fn passing(found: &NodeGroup) -> Observation {
    let issues = match found.issues.is_empty() {
        true => String::new(),
        false => format!(", {}", issues(found)),
    };
    Observation::Pending { note: format!("the node group is {}{issues}", found.status) }
}

fn stuck(found: &NodeGroup) -> Observation {
    let issues = match found.issues.is_empty() {
        true => String::new(),
        false => format!(" ({})", issues(found)),
    };
    Observation::blocked(format!("the node group is {}{issues}, and will not recover automatically", found.status))
}

fn ready(found: &NodeGroup, to: Sizes) -> Observation {
    match serde_json::to_string(&Before { sizes: found.sizes, to }) {
        Ok(before) => Observation::Ready { before },
        Err(error) => Observation::blocked(format!("the sizes cannot be encoded: {error}")),
    }
}

/// Can it be scaled?
fn check(found: &NodeGroup) -> Observation {
    match readiness(found) {
        Readiness::Active => Observation::Satisfied { read_back: read_back(found).to_string() },
        Readiness::Passing => passing(found),
        Readiness::Stuck => stuck(found),
    }
}

fn read_back(found: &NodeGroup) -> serde_json::Value {
    let Sizes { min, max, desired } = found.sizes;
    json!({ "min": min, "max": max, "desired": desired, "status": found.status })
}
