//! Could this service fail over, as this region is now?

use std::collections::BTreeMap;

use mesh_core::diagnostics::{Depth, Examination, Finding};
use mesh_core::manifest::Manifest;
use mesh_provider_api::config::HookConfig;

use super::{Scene, agent_itself, bounded, channels, probes, programs, topics};

pub(super) async fn examine(scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
    let mut findings = match bounded(&subject_of_agent(scene), agent_itself::look(scene)).await {
        Ok(found) => found,
        Err(finding) => vec![finding],
    };
    if !scene.needs_aws(examination)
        && let Some(credentials) = findings.first_mut().filter(|finding| finding.level.stands_in_the_way())
    {
        *credentials = without_aws(&credentials.subject, &examination.manifest);
    }
    // Without credentials every further check fails for the same reason.
    let blind = findings.first().is_some_and(|credentials| credentials.level.stands_in_the_way());
    let is_of_service = examination.manifest.regions.contains_key(scene.region);
    let hooks = examination.manifest.fence.hooks().filter(|_| is_of_service);
    findings.extend(hooks.filter_map(|hook| missing_hook(&subject_of_agent(scene), &scene.config.hooks, hook)));
    if examination.depth == Depth::Agent || blind {
        findings.extend(programs::refused(scene, examination));
        return findings;
    }
    let resources = async { if is_of_service { scene.kinds.diagnose(scene, examination).await } else { Vec::new() } };
    let (resources, topics, channels, probes, programs) = tokio::join!(
        resources,
        topics::look(scene, examination),
        channels::look(scene, examination),
        probes::look(scene, examination),
        programs::look(scene, examination),
    );
    findings.extend(resources);
    if is_of_service && examination.names && examination.manifest.traffic.is_empty() {
        findings.push(without_names(examination));
    }
    findings.extend(topics);
    findings.extend(channels);
    findings.extend(probes);
    findings.extend(programs);
    findings
}

pub(super) fn subject_of_agent(scene: &Scene<'_>) -> String {
    format!("{} agent {}", scene.region, scene.agent)
}

fn without_aws(subject: &str, manifest: &Manifest) -> Finding {
    let text = "cannot call AWS, and the manifest names nothing in AWS";
    match manifest.steps.is_empty() && manifest.procedures.is_empty() {
        true => Finding::ok(subject, text),
        false => Finding::warning(subject, text, "if a program of its steps calls AWS, give the agent credentials"),
    }
}

/// Any agent of a region may have to close it, or to open it after the promotion.
fn missing_hook(subject: &str, known: &BTreeMap<String, HookConfig>, hook: &str) -> Option<Finding> {
    (!known.contains_key(hook)).then(|| {
        let text = format!("has no hook {hook} in its configuration, which the manifest's `fence` names");
        Finding::problem(subject, text, format!("add [hooks.{hook}] to the agent's configuration, and restart it"))
    })
}

fn without_names(examination: &Examination) -> Finding {
    let service = &examination.manifest.service;
    Finding::warning(
        format!("{service} traffic"),
        "the manifest names no DNS record: after a failover clients go on to the closed region, unless they find the new one \
         by other means",
        "name its records under `traffic` (docs/manifest.md); if a proxy or a queue leads the clients, nothing has to be done",
    )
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
