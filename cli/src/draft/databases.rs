//! The service's databases. A failover fences and promotes them, so a person must decide about each one that may not
//! belong to the service.

use mesh_core::diagnostics::matching::{Ownership, ownership};
use mesh_core::diagnostics::{DiscoveredDatabase, ResourceListing};
use mesh_core::model::resource_id::ResourceId;

use super::declared::MatchedResources;
use super::{DraftScope, text};

#[derive(Default)]
pub struct Databases<'a> {
    pub entries: Vec<DatabasePair<'a>>,
    /// Why the writer cannot be determined, one sentence per reason. Empty if it can.
    pub ambiguities: Vec<String>,
    /// The databases that do not belong to the service.
    pub unrelated: Vec<&'a str>,
}

pub struct DatabasePair<'a> {
    pub primary: &'a DiscoveredDatabase,
    pub replica: &'a DiscoveredDatabase,
    /// Why the database is considered the service's.
    pub reason: String,
}

impl<'a> Databases<'a> {
    /// `resources`: entries that move DB clusters, so that their instances need no entry.
    pub fn from_scope(scope: &DraftScope<'a>, resources: &MatchedResources<'_>) -> Self {
        let (mut result, mut candidates) = (Self::default(), Vec::new());
        for database in scope.in_primary.databases.items() {
            let in_entry = |cluster: &String| resources.contains_cluster(scope.primary, cluster);
            if database.db_cluster.as_ref().is_some_and(in_entry) {
                continue;
            }
            let reason = match ownership(scope.service, scope.explicit, &database.instance, &database.tags) {
                Ownership::Other => {
                    result.unrelated.push(&database.instance);
                    continue;
                }
                Ownership::Possible => {
                    candidates.extend((!is_same_region_replica(database)).then_some(database.instance.as_str()));
                    continue;
                }
                Ownership::Owned(reason) => reason,
            };
            match find_replica(scope, database) {
                _ if is_in_cluster(database) => result.ambiguities.push(format!(
                    "{} ({}) is a member of a DB cluster that is in no Aurora Global Database of {}, so the mesh cannot promote \
                     it: its data would stay behind",
                    database.instance, database.engine, scope.service
                )),
                Some(replica) => result.entries.push(DatabasePair { primary: database, replica, reason }),
                None => result.ambiguities.extend(explain_missing_replica(scope, database)),
            }
        }
        // A failover fences and promotes what a manifest names, so nothing doubtful is drafted.
        if !candidates.is_empty() {
            result.ambiguities.push(format!(
                "{} may belong to {} or to another service, so it is left out: import again with `--resource NAME` for each one that belongs to the service",
                text::abbreviate(&candidates),
                scope.service
            ));
        }
        result.ambiguities.extend(unreadable(scope));
        if result.entries.is_empty() && result.ambiguities.is_empty() && !result.unrelated.is_empty() {
            result.ambiguities.push(format!(
                "no database is named after {}; one of these may belong to it: {}",
                scope.service,
                text::abbreviate(&result.unrelated)
            ));
        }
        result
    }
}

/// Uses the replication relationship that RDS reports.
fn find_replica<'a>(scope: &DraftScope<'a>, primary: &DiscoveredDatabase) -> Option<&'a DiscoveredDatabase> {
    let primary_id = ResourceId::from_arn(&primary.arn)?;
    scope.in_standby.databases.items().iter().find(|replica| source(replica).as_ref() == Some(&primary_id))
}

pub fn source(database: &DiscoveredDatabase) -> Option<ResourceId> {
    ResourceId::from_arn(&database.arn)?.resolve(database.source.as_deref()?)
}

fn is_in_cluster(database: &DiscoveredDatabase) -> bool {
    database.db_cluster.is_some() || database.engine.starts_with("aurora")
}

fn is_same_region_replica(database: &DiscoveredDatabase) -> bool {
    let region = ResourceId::from_arn(&database.arn).map(|id| id.region);
    region.is_some() && source(database).map(|source| source.region) == region
}

/// Explains why a database has no replica in the standby region. A replica in its primary's own region is irrelevant to
/// a failover and is skipped.
fn explain_missing_replica(scope: &DraftScope<'_>, database: &DiscoveredDatabase) -> Option<String> {
    let name = &database.instance;
    match source(database) {
        Some(source) if source.region.as_str() == scope.primary => None,
        Some(source) => {
            Some(format!("{name} is itself a replica, of {source}: is {} the primary region?", scope.primary))
        }
        None => Some(format!(
            "{name} has no replica in {}: create one there (aws rds create-db-instance-read-replica --region {} \
             --db-instance-identifier NAME --source-db-instance-identifier {}), then import again",
            scope.standby, scope.standby, database.arn
        )),
    }
}

fn unreadable(scope: &DraftScope<'_>) -> impl Iterator<Item = String> {
    let gap = |listing: &ResourceListing<Vec<DiscoveredDatabase>>| listing.gap().cloned();
    let gaps = [gap(&scope.in_primary.databases), gap(&scope.in_standby.databases)].into_iter().flatten();
    gaps.map(|gap| format!("not every database could be read: {}: {} ({})", gap.subject, gap.text, gap.remediation))
}
