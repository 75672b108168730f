//! Scales each deployment to a minimum number of updated and ready replicas. Nothing is ever scaled down.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::model::ids::Token;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::ResourceObservation;
use mesh_providers::aws::error::ReadError;
use serde_json::json;

use super::check::check_missing;
use super::objects::{Autoscaler, Deployment, WaitingPod, by_deployment};
use super::{change, check_token, ready};

pub(super) struct MinReplicas<'a> {
    pub namespace: &'a str,
    /// The number of replicas for every deployment, if no deployment is named.
    pub replicas: u32,
    pub per_deployment: &'a BTreeMap<String, u32>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ScaleProgress<'a> {
    Decided(ResourceObservation),
    /// The replicas were requested but are not ready yet; the pods show why.
    Unready(Vec<ScaleTarget<'a>>),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ScaleTarget<'a> {
    pub deployment: &'a Deployment,
    pub min_replicas: u32,
    autoscaler: Option<&'a Autoscaler>,
}

impl MinReplicas<'_> {
    /// The deployments that are scaled, each with its own number.
    pub(super) fn targets<'a>(
        &self,
        current: &'a [Deployment],
        autoscalers: &BTreeMap<&str, &'a Autoscaler>,
    ) -> Vec<ScaleTarget<'a>> {
        let target = |deployment: &'a Deployment| {
            let min_replicas = match self.per_deployment.is_empty() {
                true => self.replicas,
                false => *self.per_deployment.get(&deployment.name)?,
            };
            Some(ScaleTarget {
                deployment,
                min_replicas,
                autoscaler: autoscalers.get(deployment.name.as_str()).copied(),
            })
        };
        current.iter().filter_map(target).collect()
    }
}

/// `broken` names the deployments that already lacked pods before the run. They are scaled like the rest, but not
/// waited for.
pub(super) fn observe<'a>(
    token: Token,
    minimum: &MinReplicas<'_>,
    current: &'a [Deployment],
    autoscalers: &'a [Autoscaler],
    broken: &BTreeSet<String>,
) -> ScaleProgress<'a> {
    if let Some(blocked) = check_missing(minimum.namespace, current, minimum.per_deployment.keys()) {
        return ScaleProgress::Decided(blocked);
    }
    let targets = minimum.targets(current, &by_deployment(autoscalers));
    let token_conflict = targets.iter().find_map(|target| check_token(target.deployment, token));
    if let Some(observation) = token_conflict.or_else(|| targets.iter().find_map(check_autoscaler_max)) {
        return ScaleProgress::Decided(observation);
    }
    let below: BTreeMap<_, _> = targets
        .iter()
        .filter(|target| target.deployment.replicas < target.min_replicas)
        .map(|target| change(target.deployment, target.min_replicas))
        .collect();
    if !below.is_empty() {
        return ScaleProgress::Decided(ready(below));
    }
    let is_broken = |target: &ScaleTarget<'_>| broken.contains(&target.deployment.name);
    if let Some(paused) = targets.iter().find(|target| is_stalled_by_pause(target) && !is_broken(target)) {
        return ScaleProgress::Decided(ResourceObservation::blocked(format!(
            "deployment {} is paused with {} of {} replicas updated: its rollout goes no further until it is resumed",
            paused.deployment.name, paused.deployment.updated, paused.min_replicas
        )));
    }
    let (available, unready): (Vec<_>, Vec<_>) = targets.into_iter().partition(is_available);
    // With nothing ready at all the region serves nobody, whatever was broken before.
    match unready.is_empty() || !available.is_empty() && unready.iter().all(is_broken) {
        true => ScaleProgress::Decided(satisfied(&available, &unready)),
        false => ScaleProgress::Unready(unready),
    }
}

fn is_available(target: &ScaleTarget<'_>) -> bool {
    target.deployment.observed
        && target.deployment.updated >= target.min_replicas
        && target.deployment.ready >= target.min_replicas
}

fn is_stalled_by_pause(target: &ScaleTarget<'_>) -> bool {
    target.deployment.paused && target.deployment.observed && target.deployment.updated < target.min_replicas
}

/// Blocks the step if an autoscaler's maximum is below the desired replicas, because it would scale down again at once.
pub(super) fn check_autoscaler_max(target: &ScaleTarget<'_>) -> Option<ResourceObservation> {
    let autoscaler = target.autoscaler.filter(|autoscaler| autoscaler.max < target.min_replicas)?;
    Some(ResourceObservation::blocked(Problem::new(
        format!(
            "autoscaler {} allows deployment {} at most {} replicas, but the manifest requires {}",
            autoscaler.name, target.deployment.name, autoscaler.max, target.min_replicas
        ),
        "raise its maxReplicas",
    )))
}

fn satisfied(available: &[ScaleTarget<'_>], broken: &[ScaleTarget<'_>]) -> ResourceObservation {
    let deployments: BTreeMap<_, _> = available
        .iter()
        .map(|target| {
            let mut status = json!({ "replicas": target.deployment.replicas, "ready": target.deployment.ready });
            if let (Some(autoscaler), Some(object)) = (target.autoscaler, status.as_object_mut()) {
                object.insert("autoscaler".to_owned(), json!(range(autoscaler)));
            }
            (&target.deployment.name, status)
        })
        .collect();
    let mut read_back = json!({ "deployments": deployments });
    let not_waited_for: BTreeMap<_, _> = broken
        .iter()
        .map(|target| {
            (&target.deployment.name, format!("{} of {} ready", target.deployment.ready, target.min_replicas))
        })
        .collect();
    if let (false, Some(object)) = (not_waited_for.is_empty(), read_back.as_object_mut()) {
        object.insert("not_ready_before_either".to_owned(), json!(not_waited_for));
    }
    ResourceObservation::Satisfied { read_back: read_back.to_string() }
}

fn range(autoscaler: &Autoscaler) -> String {
    format!("{} ({} to {})", autoscaler.name, autoscaler.min, autoscaler.max)
}

/// Why the pods are not ready, as reported by the scheduler and the kubelets.
pub(super) fn pending_reason(unready: &[ScaleTarget<'_>], pods: &Result<Vec<WaitingPod>, ReadError>) -> String {
    let reasons: Vec<_> =
        unready.iter().map(|target| describe_unready(target, pods.as_deref().unwrap_or_default())).collect();
    let mut note = reasons.join("; ");
    if let Err(error) = pods {
        note.push_str(&format!("; the cause is unknown: {}", error.clone().reason()));
    }
    note
}

fn describe_unready(target: &ScaleTarget<'_>, pods: &[WaitingPod]) -> String {
    let deployment = target.deployment;
    let mut note =
        format!("{}: {} of {} ready", deployment.name, deployment.ready.min(target.min_replicas), target.min_replicas);
    let mut append = |text: String| {
        note.push_str(", ");
        note.push_str(&text);
    };
    if !deployment.observed {
        append("not yet observed by its controller".to_owned());
    }
    if deployment.updated < target.min_replicas {
        append(format!("{} updated", deployment.updated));
    }
    if deployment.paused {
        append("paused".to_owned());
    }
    if let Some(failure) = &deployment.replica_failure {
        append(format!("cannot create pods: {failure}"));
    }
    let own_pods = || pods.iter().filter(|pod| pod.deployment.as_deref() == Some(&deployment.name));
    let unscheduled = own_pods().filter(|pod| pod.unschedulable).count();
    if let Some(pod) = own_pods().find(|pod| pod.unschedulable) {
        append(format!("{unscheduled} not scheduled, the nodes lack capacity: {}", pod.reason));
    }
    if let Some(pod) = own_pods().find(|pod| !pod.unschedulable) {
        append(format!("starting: {}", pod.reason));
    }
    if let Some(autoscaler) = target.autoscaler {
        append(format!("autoscaler {} sets its replicas too", range(autoscaler)));
    }
    note
}
