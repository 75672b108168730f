//! Databases that appear to belong to the service but are not in its manifest: a failover would not move their data.

use std::collections::BTreeSet;

use mesh_core::diagnostics::matching::{Ownership, ownership};
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, DiscoveredDatabase};
use mesh_providers::aws::lists::{Listing, truncation_warning};
use mesh_providers::diagnostics::{DiagnosticContext, read_failure, with_timeout};

use super::discover;

pub(super) async fn diagnose(context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
    if !request.manifest.regions.contains_key(context.region) || !context.needs_aws(request) {
        return Vec::new();
    }
    let subject = format!("{} rds", context.region);
    match with_timeout(&subject, discover::databases(&context.aws)).await {
        Ok(Ok(Listing { items, truncated })) => {
            let warning = evaluate(&subject, request, context.region.as_str(), &items);
            warning.into_iter().chain(truncated.then(|| truncation_warning(&subject, items.len()))).collect()
        }
        Ok(Err(error)) => vec![read_failure(&subject, error)],
        Err(diagnostic) => vec![diagnostic],
    }
}

fn evaluate(
    subject: &str,
    request: &DiagnoseParams,
    region: &str,
    databases: &[DiscoveredDatabase],
) -> Option<Diagnostic> {
    let manifest = &request.manifest;
    // A cluster's instances have their own names, so the cluster is matched instead.
    let promoted = manifest.resources.iter().filter(|resource| resource.kind.is_promoted());
    let listed: BTreeSet<String> =
        promoted.flat_map(|resource| resource.kind.unique_ids()).map(|(_, name)| name).collect();
    let is_unlisted = |database: &&DiscoveredDatabase| {
        let claimed = ownership(manifest.service.as_str(), &BTreeSet::new(), &database.instance, &database.tags);
        // A replica in its primary's region has no data that the primary lacks.
        let is_local_replica = database.source.as_ref().is_some_and(|source| !source.starts_with("arn:"));
        let is_listed = listed.contains(&database.instance)
            || database.db_cluster.as_ref().is_some_and(|name| listed.contains(name));
        matches!(claimed, Ownership::Owned(_)) && !is_listed && !is_local_replica
    };
    let unlisted: Vec<String> = databases
        .iter()
        .filter(is_unlisted)
        .map(|database| format!("{} ({})", database.instance, database.engine))
        .collect();
    if unlisted.is_empty() {
        return None;
    }
    let text = format!(
        "has {}, which matches this service by name or tags but is not in its manifest: a failover from or to \
         {region} does not move its data",
        unlisted.join(", ")
    );
    let hint =
        "name it under `resources` with `writer: single`: as `rds`, or the global cluster that it is in as `aurora`";
    Some(Diagnostic::warning(subject, text, hint))
}
