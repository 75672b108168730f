//! Checks, before anything is changed, that the deployments exist, what state they are in, and whether they may have
//! the replicas that a failover needs.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::ResourceObservation;
use mesh_providers::images;

use super::DeploymentBaseline;
use super::objects::{Autoscaler, Deployment, by_deployment};
use super::quota::{Quota, ResourceAmounts};
use super::scale::{MinReplicas, ScaleTarget, check_autoscaler_max};

/// Objects that may prevent more pods, or that need more than a failover does. A field is `None` if it could not be
/// read.
pub(super) struct NamespaceConstraints {
    pub autoscalers: Option<Vec<Autoscaler>>,
    pub quotas: Option<Vec<Quota>>,
    /// Stateful sets without pods.
    pub idle_sets: Option<Vec<String>>,
    /// Argo Rollouts with pods.
    pub rollouts: Option<BTreeSet<String>>,
}

pub(super) fn observe(
    minimum: &MinReplicas<'_>,
    current: &[Deployment],
    constraints: &NamespaceConstraints,
    local_region: &RegionId,
) -> ResourceObservation {
    if let Some(blocked) = check_missing(minimum.namespace, current, minimum.per_deployment.keys()) {
        return blocked;
    }
    let autoscalers = by_deployment(constraints.autoscalers.as_deref().unwrap_or_default());
    let selected = minimum.targets(current, &autoscalers);
    let mut additional = ResourceAmounts::new();
    for target in &selected {
        let pods = i128::from(target.min_replicas.saturating_sub(target.deployment.replicas));
        for (name, amount) in &target.deployment.quota_per_pod {
            let sum = additional.entry(name.clone()).or_default();
            *sum = sum.saturating_add(amount.saturating_mul(pods));
        }
    }
    let quotas = constraints.quotas.as_deref().unwrap_or_default();
    if let Some(blocked) = selected
        .iter()
        .find_map(check_autoscaler_max)
        .or_else(|| quotas.iter().find_map(|quota| quota.check_exceeded(&additional)))
    {
        return blocked;
    }
    let names = |predicate: fn(&Deployment) -> bool| -> BTreeSet<String> {
        selected
            .iter()
            .filter(|target| predicate(target.deployment))
            .map(|target| target.deployment.name.clone())
            .collect()
    };
    let unreadable = [
        ("horizontalpodautoscalers", constraints.autoscalers.is_none()),
        ("resourcequotas", constraints.quotas.is_none()),
        ("statefulsets", constraints.idle_sets.is_none()),
        ("pods", constraints.rollouts.is_none()),
    ];
    let baseline = DeploymentBaseline {
        deployments: selected
            .iter()
            .map(|target| (target.deployment.name.clone(), target.deployment.replicas))
            .collect(),
        paused: names(|deployment| deployment.paused),
        not_ready: names(|deployment| deployment.ready < deployment.replicas),
        warnings: Vec::new(),
    };
    let unreadable = unreadable.into_iter().filter(|(_, unreadable)| *unreadable).map(|(kinds, _)| kinds);
    let mut warnings = warnings(&baseline, minimum, &selected, &unreadable.collect::<Vec<_>>());
    let images = selected.iter().map(|target| (target.deployment.name.as_str(), &target.deployment.image_regions));
    warnings.extend(images::cross_region_warnings(images, local_region));
    let idle = constraints.idle_sets.as_deref().unwrap_or_default().join(", ");
    if !idle.is_empty() {
        warnings.push(Problem::new(
            format!("stateful sets without pods: {idle}"),
            "a failover to this region scales only deployments: scale the stateful sets now, or with a command \
             under `steps` (docs/guides/steps.md)",
        ));
    }
    let rollouts = constraints.rollouts.iter().flatten().map(String::as_str).collect::<Vec<_>>().join(", ");
    if !rollouts.is_empty() {
        warnings.push(Problem::new(
            format!("a failover does not scale Argo Rollouts: {rollouts}"),
            "keep enough of their pods running in each region, or scale them by a command under `steps` \
             (docs/guides/steps.md)",
        ));
    }
    let baseline = DeploymentBaseline { warnings, ..baseline };
    match serde_json::to_string(&baseline) {
        Ok(read_back) => ResourceObservation::Satisfied { read_back },
        Err(error) => ResourceObservation::blocked(format!("cannot serialize the result of the check: {error}")),
    }
}

fn warnings(
    baseline: &DeploymentBaseline,
    minimum: &MinReplicas<'_>,
    selected: &[ScaleTarget<'_>],
    unreadable: &[&str],
) -> Vec<Problem> {
    let mut warnings = Vec::new();
    let (idle, busy): (Vec<_>, Vec<_>) = baseline.deployments.iter().partition(|(_, replicas)| **replicas == 0);
    // Warn only if some deployments are running. If all are idle, the whole standby is meant to be started.
    if minimum.per_deployment.is_empty() && !idle.is_empty() && !busy.is_empty() {
        warnings.push(Problem::new(
            format!(
                "a failover also starts deployments that currently have no pods: {}",
                idle.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
            ),
            "if one is meant to have none (a Rollout's template), name the others under `deployments`",
        ));
    }
    if !baseline.not_ready.is_empty() {
        warnings.push(Problem::new(
            format!(
                "currently not ready: {}",
                baseline.not_ready.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
            ),
            "inspect its pods (kubectl describe), and fix it before it is needed: a failover starts it, and \
             waits for it only if nothing else is ready there",
        ));
    }
    let mut by_tool: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for target in selected.iter().filter(|target| target.deployment.replicas < target.min_replicas) {
        if let Some(tool) = target.deployment.managed_by {
            by_tool.entry(tool).or_default().push(&target.deployment.name);
        }
    }
    warnings.extend(by_tool.into_iter().map(|(tool, names)| {
        Problem::new(
            format!(
                "{tool} resets the replicas of {} to the value in Git: it would terminate the pods that a \
                 failover starts",
                names.join(", ")
            ),
            "take `replicas` out of the manifests in Git, or have the difference ignored (Argo CD: \
             `ignoreDifferences` for /spec/replicas with `RespectIgnoreDifferences=true`)",
        )
    }));
    if !unreadable.is_empty() {
        let kinds = unreadable.join(" and ");
        warnings.push(Problem::new(
            format!("its {kinds} could not be read, and may stop a failover"),
            "allow the agents' Kubernetes role to list them (deploy/kubernetes has the role)",
        ));
    }
    warnings
}

/// Blocks the step if deployments are missing, so that scaling nothing does not count as success.
pub(super) fn check_missing<'a>(
    namespace: &str,
    current: &[Deployment],
    named: impl Iterator<Item = &'a String>,
) -> Option<ResourceObservation> {
    if current.is_empty() {
        let reason = format!(
            "namespace {namespace} has no deployments (or does not exist): deploy the service, or correct the \
             manifest"
        );
        return Some(ResourceObservation::blocked(reason));
    }
    let missing: Vec<_> =
        named.filter(|name| !current.iter().any(|deployment| deployment.name == **name)).map(String::as_str).collect();
    (!missing.is_empty()).then(|| {
        ResourceObservation::blocked(format!(
            "namespace {namespace} has no deployment {}: create it, or correct the manifest",
            missing.join(", ")
        ))
    })
}
