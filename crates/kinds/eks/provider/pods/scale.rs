//! Scales each deployment to a minimum number of updated and ready replicas. Nothing is ever scaled down.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::model::ids::Token;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::Observation;
use mesh_providers::aws::error::ReadError;
use serde_json::json;

use super::check::missing;
use super::objects::{Autoscaler, Deployment, WaitingPod, by_deployment};
use super::{change, fenced, ready};

pub(super) struct Floor<'a> {
    pub namespace: &'a str,
    /// The number of replicas for every deployment, if no deployment is named.
    pub replicas: u32,
    pub named: &'a BTreeMap<String, u32>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Seen<'a> {
    Clear(Observation),
    /// The replicas were requested but are not ready yet; the pods show why.
    Unready(Vec<Unready<'a>>),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unready<'a> {
    pub deployment: &'a Deployment,
    pub floor: u32,
    autoscaler: Option<&'a Autoscaler>,
}

impl Floor<'_> {
    /// The deployments that are scaled, each with its own number.
    pub(super) fn meant<'a>(
        &self,
        found: &'a [Deployment],
        autoscalers: &BTreeMap<&str, &'a Autoscaler>,
    ) -> Vec<Unready<'a>> {
        let one = |deployment: &'a Deployment| {
            let floor = match self.named.is_empty() {
                true => self.replicas,
                false => *self.named.get(&deployment.name)?,
            };
            Some(Unready { deployment, floor, autoscaler: autoscalers.get(deployment.name.as_str()).copied() })
        };
        found.iter().filter_map(one).collect()
    }
}

/// `broken` names the deployments that already lacked pods before the run. They are scaled like the rest, but not
/// waited for.
pub(super) fn observe<'a>(
    token: Token,
    floor: &Floor<'_>,
    found: &'a [Deployment],
    autoscalers: &'a [Autoscaler],
    broken: &BTreeSet<String>,
) -> Seen<'a> {
    if let Some(blocked) = missing(floor.namespace, found, floor.named.keys()) {
        return Seen::Clear(blocked);
    }
    let meant = floor.meant(found, &by_deployment(autoscalers));
    let not_ours = meant.iter().find_map(|one| fenced(one.deployment, token));
    if let Some(observation) = not_ours.or_else(|| meant.iter().find_map(capped)) {
        return Seen::Clear(observation);
    }
    let below: BTreeMap<_, _> = meant
        .iter()
        .filter(|one| one.deployment.replicas < one.floor)
        .map(|one| change(one.deployment, one.floor))
        .collect();
    if !below.is_empty() {
        return Seen::Clear(ready(below));
    }
    let is_broken = |one: &Unready<'_>| broken.contains(&one.deployment.name);
    if let Some(paused) = meant.iter().find(|one| is_stopped(one) && !is_broken(one)) {
        return Seen::Clear(Observation::blocked(format!(
            "deployment {} is paused with {} of {} replicas updated: its rollout goes no further until it is resumed",
            paused.deployment.name, paused.deployment.updated, paused.floor
        )));
    }
    let (there, unready): (Vec<_>, Vec<_>) = meant.into_iter().partition(is_there);
    // With nothing ready at all the region serves nobody, whatever was broken before.
    match unready.is_empty() || !there.is_empty() && unready.iter().all(is_broken) {
        true => Seen::Clear(satisfied(&there, &unready)),
        false => Seen::Unready(unready),
    }
}

fn is_there(one: &Unready<'_>) -> bool {
    one.deployment.observed && one.deployment.updated >= one.floor && one.deployment.ready >= one.floor
}

fn is_stopped(one: &Unready<'_>) -> bool {
    one.deployment.paused && one.deployment.observed && one.deployment.updated < one.floor
}

/// Blocks the step if an autoscaler's maximum is below the wanted replicas, because it would scale down again at once.
pub(super) fn capped(one: &Unready<'_>) -> Option<Observation> {
    let autoscaler = one.autoscaler.filter(|autoscaler| autoscaler.max < one.floor)?;
    Some(Observation::blocked(Problem::new(
        format!(
            "autoscaler {} allows deployment {} at most {} replicas, and the manifest wants {}",
            autoscaler.name, one.deployment.name, autoscaler.max, one.floor
        ),
        "raise its maxReplicas",
    )))
}

fn satisfied(there: &[Unready<'_>], broken: &[Unready<'_>]) -> Observation {
    let deployments: BTreeMap<_, _> = there
        .iter()
        .map(|one| {
            let mut seen = json!({ "replicas": one.deployment.replicas, "ready": one.deployment.ready });
            if let (Some(autoscaler), Some(object)) = (one.autoscaler, seen.as_object_mut()) {
                object.insert("autoscaler".to_owned(), json!(range(autoscaler)));
            }
            (&one.deployment.name, seen)
        })
        .collect();
    let mut read_back = json!({ "deployments": deployments });
    let not_waited_for: BTreeMap<_, _> = broken
        .iter()
        .map(|one| (&one.deployment.name, format!("{} of {} ready", one.deployment.ready, one.floor)))
        .collect();
    if let (false, Some(object)) = (not_waited_for.is_empty(), read_back.as_object_mut()) {
        object.insert("not_ready_before_either".to_owned(), json!(not_waited_for));
    }
    Observation::Satisfied { read_back: read_back.to_string() }
}

fn range(autoscaler: &Autoscaler) -> String {
    format!("{} ({} to {})", autoscaler.name, autoscaler.min, autoscaler.max)
}

/// Why the pods are not there, as the scheduler and the kubelets say.
pub(super) fn why(unready: &[Unready<'_>], pods: &Result<Vec<WaitingPod>, ReadError>) -> String {
    let each: Vec<_> = unready.iter().map(|one| why_one(one, pods.as_deref().unwrap_or_default())).collect();
    let mut note = each.join("; ");
    if let Err(error) = pods {
        note.push_str(&format!("; why is not known: {}", error.clone().reason()));
    }
    note
}

fn why_one(one: &Unready<'_>, pods: &[WaitingPod]) -> String {
    let deployment = one.deployment;
    let mut note = format!("{}: {} of {} ready", deployment.name, deployment.ready.min(one.floor), one.floor);
    let mut say = |text: String| {
        note.push_str(", ");
        note.push_str(&text);
    };
    if !deployment.observed {
        say("not yet seen by its controller".to_owned());
    }
    if deployment.updated < one.floor {
        say(format!("{} updated", deployment.updated));
    }
    if deployment.paused {
        say("paused".to_owned());
    }
    if let Some(failure) = &deployment.replica_failure {
        say(format!("no pods can be made: {failure}"));
    }
    let mine = || pods.iter().filter(|pod| pod.deployment.as_deref() == Some(&deployment.name));
    let unscheduled = mine().filter(|pod| pod.unschedulable).count();
    if let Some(pod) = mine().find(|pod| pod.unschedulable) {
        say(format!("{unscheduled} not scheduled, the nodes lack capacity: {}", pod.reason));
    }
    if let Some(pod) = mine().find(|pod| !pod.unschedulable) {
        say(format!("starting: {}", pod.reason));
    }
    if let Some(autoscaler) = one.autoscaler {
        say(format!("autoscaler {} sets its replicas too", range(autoscaler)));
    }
    note
}
