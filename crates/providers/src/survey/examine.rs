//! Could this service fail over, as this region is now?

use std::collections::BTreeMap;

use mesh_core::diagnostics::{Depth, Examination, Finding};
use mesh_core::kinds::api_gateway::ApiStage;
use mesh_core::manifest::{Resource, ResourceKind};
use mesh_core::model::ids::RegionId;

use super::{Scene, agent_itself, bounded, channels, databases, looks, names, probes, programs, topics, unlisted};
use crate::hook::HookConfig;

pub(super) async fn examine(scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
    let mut findings = match bounded(&subject_of_agent(scene), agent_itself::look(scene)).await {
        Ok(found) => found,
        Err(finding) => vec![finding],
    };
    // Without credentials every further check fails for the same reason.
    let blind = findings.first().is_some_and(|credentials| credentials.level.stands_in_the_way());
    let is_of_service = examination.manifest.regions.contains_key(scene.region);
    let hooks = examination.manifest.fence.hooks().filter(|_| is_of_service);
    findings.extend(hooks.filter_map(|hook| missing_hook(&subject_of_agent(scene), &scene.config.hooks, hook)));
    if examination.depth == Depth::Agent || blind {
        findings.extend(programs::refused(scene, examination));
        return findings;
    }
    let manifest = &examination.manifest;
    let of_service = manifest.regions.contains_key(scene.region);
    let resources: Vec<&Resource> = if of_service { manifest.resources.iter().collect() } else { Vec::new() };
    let resources =
        futures::future::join_all(resources.into_iter().map(|resource| of_resource(scene, examination, resource)));
    let (resources, unlisted, stages, records, topics, channels, probes, programs) = tokio::join!(
        resources,
        unlisted::look(scene, examination),
        of_stages(scene, examination),
        names::look(scene, examination),
        topics::look(scene, examination),
        channels::look(scene, examination),
        probes::look(scene, examination),
        programs::look(scene, examination),
    );
    findings.extend(resources.into_iter().flatten());
    findings.extend(unlisted);
    findings.extend(stages);
    findings.extend(records);
    findings.extend(topics);
    findings.extend(channels);
    findings.extend(probes);
    findings.extend(programs);
    findings
}

pub(super) fn subject_of_agent(scene: &Scene<'_>) -> String {
    format!("{} agent {}", scene.region, scene.agent)
}

/// Any agent of a region may have to close it, or to open it after the promotion.
fn missing_hook(subject: &str, known: &BTreeMap<String, HookConfig>, hook: &str) -> Option<Finding> {
    (!known.contains_key(hook)).then(|| {
        let text = format!("has no hook {hook} in its configuration, which the manifest's `fence` names");
        Finding::problem(subject, text, format!("add [hooks.{hook}] to the agent's configuration, and restart it"))
    })
}

async fn of_stages(scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
    let here = |(_, stages): (_, &BTreeMap<RegionId, ApiStage>)| stages.get(scene.region).cloned();
    let stages: Vec<ApiStage> = examination.manifest.fence.throttled().filter_map(here).collect();
    let looks = stages.iter().map(|stage| async move {
        let subject = format!("{} api-gateway {}/{}", scene.region, stage.api, stage.stage);
        bounded(&subject.clone(), looks::stage(scene, examination, subject, stage))
            .await
            .unwrap_or_else(|finding| finding)
    });
    futures::future::join_all(looks).await
}

async fn of_resource(scene: &Scene<'_>, examination: &Examination, resource: &Resource) -> Vec<Finding> {
    let part = async {
        match &resource.kind {
            ResourceKind::Rds { instances, .. } => databases::look(scene, examination, instances).await,
            ResourceKind::Postgresql { .. } | ResourceKind::Declared(_) => {
                looks::look(scene, examination, &resource.kind).await
            }
        }
    };
    bounded(&format!("{} {}", scene.region, resource.name), part).await.unwrap_or_else(|finding| vec![finding])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hook_that_an_agent_lacks_is_found_before_it_is_needed() {
        let found = missing_hook("x", &BTreeMap::new(), "stop-writers").expect("it is not there");
        assert!(found.level.stands_in_the_way() && found.mend.contains("[hooks.stop-writers]"), "{found:?}");
    }
}
