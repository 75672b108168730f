//! The service's databases. A failover fences and promotes them, so a person must decide about each one that may not
//! belong to the service.

use mesh_core::diagnostics::alike::{Claim, claim};
use mesh_core::diagnostics::{Database, Sight};
use mesh_core::model::resource_id::ResourceId;

use super::declared::Found;
use super::{Pair, text};

#[derive(Default)]
pub struct Databases<'a> {
    pub entries: Vec<Entry<'a>>,
    /// Why the writer cannot be determined, one sentence per reason. Empty if it can.
    pub doubts: Vec<String>,
    /// The databases that do not belong to the service.
    pub others: Vec<&'a str>,
}

pub struct Entry<'a> {
    pub primary: &'a Database,
    pub replica: &'a Database,
    /// Why the database is considered the service's.
    pub why: String,
}

impl<'a> Databases<'a> {
    /// `declared`: entries that move DB clusters, so that their instances need no entry.
    pub fn from_pair(pair: &Pair<'a>, declared: &Found<'_>) -> Self {
        let (mut found, mut possible) = (Self::default(), Vec::new());
        for database in pair.here.databases.seen() {
            let in_entry = |cluster: &String| declared.holds(pair.primary, cluster);
            if database.db_cluster.as_ref().is_some_and(in_entry) {
                continue;
            }
            let why = match claim(pair.service, pair.named, &database.instance, &database.tags) {
                Claim::Other => {
                    found.others.push(&database.instance);
                    continue;
                }
                Claim::Possible => {
                    possible.extend((!is_beside_its_source(database)).then_some(database.instance.as_str()));
                    continue;
                }
                Claim::Own(why) => why,
            };
            match replica(pair, database) {
                _ if is_in_cluster(database) => found.doubts.push(format!(
                    "{} ({}) is a member of a DB cluster that is in no Aurora Global Database of {}, so the mesh cannot promote \
                     it: its data would stay behind",
                    database.instance, database.engine, pair.service
                )),
                Some(replica) => found.entries.push(Entry { primary: database, replica, why }),
                None => found.doubts.extend(without_replica(pair, database)),
            }
        }
        // A failover fences and promotes what a manifest names, so nothing doubtful is drafted.
        if !possible.is_empty() {
            found.doubts.push(format!(
                "{} may belong to {} or to another service, so it is left out: import again with `--resource NAME` for each one that belongs to the service",
                text::some(&possible),
                pair.service
            ));
        }
        found.doubts.extend(unread(pair));
        if found.entries.is_empty() && found.doubts.is_empty() && !found.others.is_empty() {
            found.doubts.push(format!(
                "no database is named after {}; one of these may belong to it: {}",
                pair.service,
                text::some(&found.others)
            ));
        }
        found
    }
}

/// RDS itself says which belong together.
fn replica<'a>(pair: &Pair<'a>, primary: &Database) -> Option<&'a Database> {
    let wanted = ResourceId::of_arn(&primary.arn)?;
    pair.there.databases.seen().iter().find(|replica| source(replica).as_ref() == Some(&wanted))
}

pub fn source(database: &Database) -> Option<ResourceId> {
    ResourceId::of_arn(&database.arn)?.names(database.source.as_deref()?)
}

fn is_in_cluster(database: &Database) -> bool {
    database.db_cluster.is_some() || database.engine.starts_with("aurora")
}

fn is_beside_its_source(database: &Database) -> bool {
    let region = ResourceId::of_arn(&database.arn).map(|id| id.region);
    region.is_some() && source(database).map(|source| source.region) == region
}

/// Explains why a database has no replica in the standby region. A replica in its primary's own region is irrelevant to
/// a failover and is skipped.
fn without_replica(pair: &Pair<'_>, database: &Database) -> Option<String> {
    let name = &database.instance;
    match source(database) {
        Some(source) if source.region.as_str() == pair.primary => None,
        Some(source) => {
            Some(format!("{name} is itself a replica, of {source}: is {} the primary region?", pair.primary))
        }
        None => Some(format!(
            "{name} has no replica in {}: create one there (aws rds create-db-instance-read-replica --region {} \
             --db-instance-identifier NAME --source-db-instance-identifier {}), then import again",
            pair.standby, pair.standby, database.arn
        )),
    }
}

fn unread(pair: &Pair<'_>) -> impl Iterator<Item = String> {
    let gap = |sight: &Sight<Vec<Database>>| sight.gap().cloned();
    let gaps = [gap(&pair.here.databases), gap(&pair.there.databases)].into_iter().flatten();
    gaps.map(|gap| format!("not every database could be read: {}: {} ({})", gap.subject, gap.text, gap.mend))
}
