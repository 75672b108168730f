//! The check before deletions are copied: has the source lost more items than it still has?

use super::{Copier, lock};
use crate::aws::streams::Batch;
use crate::error::CopyError;
use crate::plan::budget::{CapacityUnits, Priority};
use crate::plan::deletions::{is_emptied, shrinkage};
use crate::plan::throughput::to_f64;

const PAGE_ITEMS: u64 = 1000;
const UNIT_BYTES: f64 = 4096.0;

impl Copier<'_> {
    /// Call it before the batch is applied.
    pub(super) async fn check_deletions(&self, batch: &Batch) -> Result<(), CopyError> {
        let deleted = shrinkage(self.state().shrinkage, batch.inserted, batch.removed);
        let counted = *lock(&self.counted);
        if self.options.allow_deletions || batch.removed == 0 || !is_emptied(deleted, counted) {
            return Ok(());
        }
        // Count a quarter more than needed, so that the next batches need no scan.
        let remaining = self.count_up_to(deleted.saturating_add(deleted / 4)).await?;
        if is_emptied(deleted, remaining) {
            let source = format!("{} in {}", self.source.name, self.source.region());
            return Err(CopyError::emptied(&source, deleted, remaining));
        }
        *lock(&self.counted) = remaining;
        Ok(())
    }

    /// Call it when the batch is applied. Deletions that a person has allowed do not count against later ones.
    pub(super) fn record_deletions(&self, inserted: u64, removed: u64) {
        let mut state = self.state();
        state.shrinkage = if self.options.allow_deletions { 0 } else { shrinkage(state.shrinkage, inserted, removed) };
    }

    /// DynamoDB's own count is hours old.
    async fn count_up_to(&self, limit: u64) -> Result<u64, CopyError> {
        let (mut items, mut after) = (0, None);
        while items < limit {
            let page_size = (limit - items).min(PAGE_ITEMS);
            let estimate = CapacityUnits::of_table(to_f64(page_size * self.item_bytes) / UNIT_BYTES);
            self.read_limiter.acquire(&estimate, Priority::Change).await;
            let page = self.source.scan((0, 1), after.as_ref(), page_size).await?;
            self.read_limiter.adjust(&estimate, &page.consumed, Priority::Change);
            items += u64::try_from(page.items.len()).unwrap_or_default();
            after = page.last_key;
            if after.is_none() {
                break;
            }
        }
        Ok(items)
    }
}
