//! Checks, before anything is changed, that the deployments exist, what state they are in, and whether they may have
//! the replicas that a failover needs.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::Observation;
use mesh_providers::images;

use super::Recorded;
use super::objects::{Autoscaler, Deployment, by_deployment};
use super::quota::{Amounts, Quota};
use super::scale::{Floor, Unready, capped};

/// Objects that may prevent more pods, or that need more than a failover does. A field is `None` if it could not be
/// read.
pub(super) struct Limits {
    pub autoscalers: Option<Vec<Autoscaler>>,
    pub quotas: Option<Vec<Quota>>,
    /// Stateful sets without pods.
    pub idle_sets: Option<Vec<String>>,
    /// Argo Rollouts with pods.
    pub rollouts: Option<BTreeSet<String>>,
}

pub(super) fn observe(floor: &Floor<'_>, found: &[Deployment], limits: &Limits, here: &RegionId) -> Observation {
    if let Some(blocked) = missing(floor.namespace, found, floor.named.keys()) {
        return blocked;
    }
    let autoscalers = by_deployment(limits.autoscalers.as_deref().unwrap_or_default());
    let meant = floor.meant(found, &autoscalers);
    let mut more = Amounts::new();
    for one in &meant {
        let pods = i128::from(one.floor.saturating_sub(one.deployment.replicas));
        for (name, amount) in &one.deployment.each_pod {
            let sum = more.entry(name.clone()).or_default();
            *sum = sum.saturating_add(amount.saturating_mul(pods));
        }
    }
    let quotas = limits.quotas.as_deref().unwrap_or_default();
    if let Some(blocked) =
        meant.iter().find_map(capped).or_else(|| quotas.iter().find_map(|quota| quota.refuses(&more)))
    {
        return blocked;
    }
    let names = |is_so: fn(&Deployment) -> bool| -> BTreeSet<String> {
        meant.iter().filter(|one| is_so(one.deployment)).map(|one| one.deployment.name.clone()).collect()
    };
    let unread = [
        ("horizontalpodautoscalers", limits.autoscalers.is_none()),
        ("resourcequotas", limits.quotas.is_none()),
        ("statefulsets", limits.idle_sets.is_none()),
        ("pods", limits.rollouts.is_none()),
    ];
    let recorded = Recorded {
        deployments: meant.iter().map(|one| (one.deployment.name.clone(), one.deployment.replicas)).collect(),
        paused: names(|deployment| deployment.paused),
        not_ready: names(|deployment| deployment.ready < deployment.replicas),
        warnings: Vec::new(),
    };
    let unread = unread.into_iter().filter(|(_, unread)| *unread).map(|(what, _)| what);
    let mut warnings = warnings(&recorded, floor, &meant, &unread.collect::<Vec<_>>());
    let images = meant.iter().map(|one| (one.deployment.name.as_str(), &one.deployment.images_from));
    warnings.extend(images::from_elsewhere(images, here));
    let idle = limits.idle_sets.as_deref().unwrap_or_default().join(", ");
    if !idle.is_empty() {
        warnings.push(Problem::new(
            format!("stateful sets without pods: {idle}"),
            "a failover to this region starts its deployments alone: give them pods, or start them by a \
             command under `steps` (docs/steps.md)",
        ));
    }
    let rollouts = limits.rollouts.iter().flatten().map(String::as_str).collect::<Vec<_>>().join(", ");
    if !rollouts.is_empty() {
        warnings.push(Problem::new(
            format!("a failover does not scale Argo Rollouts: {rollouts}"),
            "keep enough of their pods running in each region, or scale them by a command under `steps` \
             (docs/steps.md)",
        ));
    }
    let recorded = Recorded { warnings, ..recorded };
    match serde_json::to_string(&recorded) {
        Ok(read_back) => Observation::Satisfied { read_back },
        Err(error) => Observation::blocked(format!("the look cannot be written down: {error}")),
    }
}

fn warnings(recorded: &Recorded, floor: &Floor<'_>, meant: &[Unready<'_>], unread: &[&str]) -> Vec<Problem> {
    let mut warnings = Vec::new();
    let (idle, busy): (Vec<_>, Vec<_>) = recorded.deployments.iter().partition(|(_, replicas)| **replicas == 0);
    // Warn only if some deployments are running. If all are idle, the whole standby is meant to be started.
    if floor.named.is_empty() && !idle.is_empty() && !busy.is_empty() {
        warnings.push(Problem::new(
            format!(
                "a failover also starts deployments that have no pods today: {}",
                idle.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
            ),
            "if one is meant to have none (a Rollout's template), name the others under `deployments`",
        ));
    }
    if !recorded.not_ready.is_empty() {
        warnings.push(Problem::new(
            format!(
                "not ready today: {}",
                recorded.not_ready.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
            ),
            "look at its pods (kubectl describe), and mend it before it is needed: a failover starts it, and \
             waits for it only if nothing else is ready there",
        ));
    }
    let mut kept: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for one in meant.iter().filter(|one| one.deployment.replicas < one.floor) {
        if let Some(keeper) = one.deployment.kept_by {
            kept.entry(keeper).or_default().push(&one.deployment.name);
        }
    }
    warnings.extend(kept.into_iter().map(|(keeper, names)| {
        Problem::new(
            format!(
                "{keeper} puts the replicas of {} back to what Git says: it would end the pods that a failover \
                 starts",
                names.join(", ")
            ),
            "take `replicas` out of the manifests in Git, or have the difference ignored (Argo CD: \
             `ignoreDifferences` for /spec/replicas with `RespectIgnoreDifferences=true`)",
        )
    }));
    if !unread.is_empty() {
        let what = unread.join(" and ");
        warnings.push(Problem::new(
            format!("its {what} could not be read, and may stop a failover"),
            "allow the agents' Kubernetes role to list them (deploy/kubernetes has the role)",
        ));
    }
    warnings
}

/// Blocks the step if deployments are missing, so that scaling nothing does not count as success.
pub(super) fn missing<'a>(
    namespace: &str,
    found: &[Deployment],
    named: impl Iterator<Item = &'a String>,
) -> Option<Observation> {
    if found.is_empty() {
        let reason = format!(
            "namespace {namespace} has no deployments (or is not there): deploy the service, or correct the manifest"
        );
        return Some(Observation::blocked(reason));
    }
    let missing: Vec<_> =
        named.filter(|name| !found.iter().any(|deployment| deployment.name == **name)).map(String::as_str).collect();
    (!missing.is_empty()).then(|| {
        Observation::blocked(format!(
            "namespace {namespace} has no deployment {}: create it, or correct the manifest",
            missing.join(", ")
        ))
    })
}
