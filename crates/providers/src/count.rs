//! The items of a table at both ends, for safety rules that want them equal.

use std::time::{Duration, Instant};

use mesh_core::kinds::Declared;
use mesh_core::manifest::PostgresInstance;
use mesh_core::model::ids::RegionId;

use crate::Providers;

/// The pause before counting again. Counts may differ only because writes are still being replicated.
const AGAIN_AFTER: Duration = Duration::from_secs(2);
/// A count that took longer than this is not repeated immediately.
const AGAIN_WITHIN: Duration = Duration::from_secs(5);

/// The things to count, in this region and in the active region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Count {
    /// A resource of a kind that has items.
    Items { resource: Box<Declared>, from: RegionId },
    /// A table of a PostgreSQL database, `schema.name` or a name of the schema `public`.
    Rows { table: String, there: Box<PostgresInstance>, here: Box<PostgresInstance> },
}

impl Providers {
    /// Counts the items in the active region and here. If the counts differ, counts once more after replication has had
    /// time to catch up.
    pub async fn count(&self, count: &Count) -> Result<(u64, u64), String> {
        let began = Instant::now();
        let (there, here) = self.count_once(count).await?;
        if there == here || began.elapsed() > AGAIN_WITHIN {
            return Ok((there, here));
        }
        tokio::time::sleep(AGAIN_AFTER).await;
        self.count_once(count).await
    }

    async fn count_once(&self, count: &Count) -> Result<(u64, u64), String> {
        match count {
            Count::Items { resource, from } => {
                self.kinds.count(resource, from).await.map_err(crate::aws::error::ReadError::reason)
            }
            Count::Rows { table, there, here } => {
                let there = self.servers.count(there, table).await?;
                Ok((there, self.servers.count(here, table).await?))
            }
        }
    }
}
