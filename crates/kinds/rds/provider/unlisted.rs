//! Databases that look like the service's and are not in its manifest: a failover would leave their data behind.

use std::collections::BTreeSet;

use mesh_core::diagnostics::alike::{Claim, claim};
use mesh_core::diagnostics::{Database, Examination, Finding};
use mesh_providers::aws::lists::{Listed, cut};
use mesh_providers::survey::{Scene, bounded, failed};

use super::discover;

pub(super) async fn look(scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
    if !examination.manifest.regions.contains_key(scene.region) {
        return Vec::new();
    }
    let subject = format!("{} rds", scene.region);
    match bounded(&subject, discover::databases(&scene.aws)).await {
        Ok(Ok(Listed { items, more })) => {
            let found = judge(&subject, examination, scene.region.as_str(), &items);
            found.into_iter().chain(more.then(|| cut(&subject, items.len()))).collect()
        }
        Ok(Err(_)) | Err(_) if !scene.needs_aws(examination) => Vec::new(),
        Ok(Err(error)) => vec![failed(&subject, error)],
        Err(finding) => vec![finding],
    }
}

fn judge(subject: &str, examination: &Examination, region: &str, databases: &[Database]) -> Option<Finding> {
    let manifest = &examination.manifest;
    // A cluster's instances have their own names, so the cluster is matched instead.
    let promoted = manifest.resources.iter().filter(|resource| resource.kind.is_promoted());
    let listed: BTreeSet<String> =
        promoted.flat_map(|resource| resource.kind.identities()).map(|(_, name)| name).collect();
    let is_own = |database: &&Database| {
        let claimed = claim(manifest.service.as_str(), &BTreeSet::new(), &database.instance, &database.tags);
        // A replica in its primary's region has no data that the primary lacks.
        let is_local_replica = database.source.as_ref().is_some_and(|source| !source.starts_with("arn:"));
        let is_listed = listed.contains(&database.instance)
            || database.db_cluster.as_ref().is_some_and(|name| listed.contains(name));
        matches!(claimed, Claim::Own(_)) && !is_listed && !is_local_replica
    };
    let own: Vec<String> = databases
        .iter()
        .filter(is_own)
        .map(|database| format!("{} ({})", database.instance, database.engine))
        .collect();
    if own.is_empty() {
        return None;
    }
    let text = format!(
        "has {}, by name or tags of this service and not in its manifest: a failover from or to {region} leaves its data as it is",
        own.join(", ")
    );
    let remedy =
        "name it under `resources` with `writer: single`: as `rds`, or the global cluster that it is in as `aurora`";
    Some(Finding::warning(subject, text, remedy))
}
