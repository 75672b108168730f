//! Runs the preflight check of a failover on this region's server.

use std::collections::BTreeMap;

use mesh_core::diagnostics::{Examination, Finding, Level};
use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::{Action, ResourceStep};
use mesh_providers::survey::{Scene, preflight};

pub(super) async fn server(
    scene: &Scene<'_>,
    examination: &Examination,
    instances: &BTreeMap<RegionId, PostgresInstance>,
) -> Vec<Finding> {
    let Some(instance) = instances.get(scene.region) else { return Vec::new() };
    let subject = format!("{} postgresql {}", scene.region, instance.address());
    // A manifest may name any host and any file of credentials.
    if !examination.probe {
        let text = "was not checked: agents connect only to servers in an applied manifest, or in an admin's draft";
        return vec![Finding::warning(subject, text, "apply the manifest, or ask as an admin")];
    }
    // The active region's server need not be a replica.
    let promoted_ok = examination.active == *scene.region;
    let source = instances.get(&examination.active).unwrap_or(instance).clone();
    let check = PostgresStep::CheckReplica { instance: instance.clone(), source, promoted_ok };
    let (mut findings, _) =
        preflight::run(scene, examination, &subject, Action::Resource(ResourceStep::Postgresql(check))).await;
    for finding in findings.iter_mut().filter(|finding| finding.level == Level::Unknown) {
        finding.mend =
            "check that the server runs, and that the agent reaches it and may log in (docs/postgresql.md)".to_owned();
    }
    findings
}
