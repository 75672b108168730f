//! Undoes a scaling: restores the former replicas where they are still what this run set. A later change by someone
//! else is kept.

use std::collections::BTreeMap;

use mesh_core::plan::job::{Job, ResourceObservation};
use serde_json::json;

use super::objects::{Autoscaler, Deployment, by_deployment};
use super::{DeploymentBaseline, change, check_token, ready};

pub(super) fn observe(
    job: &Job,
    baseline: &DeploymentBaseline,
    current: &[Deployment],
    autoscalers: &[Autoscaler],
) -> ResourceObservation {
    let autoscalers = by_deployment(autoscalers);
    let differing: Vec<_> = current
        .iter()
        .filter_map(|deployment| Some((deployment, *baseline.deployments.get(&deployment.name)?)))
        .filter(|(deployment, replicas)| deployment.replicas != *replicas)
        .collect();
    if let Some(observation) = differing.iter().find_map(|(deployment, _)| check_token(deployment, job.token)) {
        return observation;
    }
    let mut changes = BTreeMap::new();
    let mut skipped = BTreeMap::new();
    for (deployment, replicas) in differing {
        let autoscaled = autoscalers.contains_key(deployment.name.as_str());
        match last_change(job, deployment, replicas, autoscaled) {
            LastChange::ThisRun => changes.extend([change(deployment, replicas)]),
            LastChange::NeverPatched | LastChange::AfterRestore => {
                skipped.insert(&deployment.name, deployment.replicas);
            }
            LastChange::External if job.retried_by_person => {
                skipped.insert(&deployment.name, deployment.replicas);
            }
            LastChange::External => return changed_externally(deployment, replicas),
        }
    }
    if !changes.is_empty() {
        return ready(changes);
    }
    if let Some(unobserved) =
        current.iter().find(|entry| baseline.deployments.contains_key(&entry.name) && !entry.observed)
    {
        return ResourceObservation::Pending {
            note: format!("{} is not yet observed by its controller", unobserved.name),
        };
    }
    let replicas: BTreeMap<_, _> = current
        .iter()
        .filter(|deployment| baseline.deployments.contains_key(&deployment.name))
        .map(|deployment| (&deployment.name, deployment.replicas))
        .collect();
    let deleted: Vec<_> = baseline.deployments.keys().filter(|name| !replicas.contains_key(name)).collect();
    let mut read_back = json!({ "deployments": replicas });
    if let Some(object) = read_back.as_object_mut() {
        if !skipped.is_empty() {
            object.insert("left_as_others_set_it".to_owned(), json!(skipped));
        }
        if !deleted.is_empty() {
            object.insert("gone".to_owned(), json!(deleted));
        }
    }
    ResourceObservation::Satisfied { read_back: read_back.to_string() }
}

enum LastChange {
    ThisRun,
    /// This run never patched it.
    NeverPatched,
    /// It was restored, and moved again after that.
    AfterRestore,
    External,
}

/// Determines who set the current number of replicas. A change by an autoscaler does not count as a person's decision.
fn last_change(job: &Job, deployment: &Deployment, before: u32, autoscaled: bool) -> LastChange {
    if deployment.token.is_none() || deployment.run.as_deref() != Some(job.run.as_str()) {
        return LastChange::NeverPatched;
    }
    if deployment.set_by_run == Some(before) {
        return LastChange::AfterRestore;
    }
    match deployment.set_by_run == Some(deployment.replicas) || autoscaled {
        true => LastChange::ThisRun,
        false => LastChange::External,
    }
}

fn changed_externally(deployment: &Deployment, before: u32) -> ResourceObservation {
    let set = deployment.set_by_run.map_or_else(|| "another number".to_owned(), |set| set.to_string());
    ResourceObservation::blocked(format!(
        "deployment {} has {} replicas, and this run set {set}: someone changed it since. Set it to {before}, as \
         it was before, or retry to leave it unchanged",
        deployment.name, deployment.replicas
    ))
}
