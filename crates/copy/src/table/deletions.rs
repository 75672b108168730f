//! The check before deletions are copied: has the source lost more items than it still has?

use super::{Run, lock};
use crate::aws::streams::Batch;
use crate::error::CopyError;
use crate::plan::deletions::{is_emptied, shrinkage};
use crate::plan::pace::{Units, Urgency};
use crate::plan::speed::number;

const PAGE_ITEMS: u64 = 1000;
const UNIT_BYTES: f64 = 4096.0;

impl Run<'_> {
    /// Call it before the batch is applied.
    pub(super) async fn check_deletions(&self, batch: &Batch) -> Result<(), CopyError> {
        let gone = shrinkage(self.state().shrinkage, batch.inserted, batch.removed);
        let counted = *lock(&self.counted);
        if self.options.allow_deletions || batch.removed == 0 || !is_emptied(gone, counted) {
            return Ok(());
        }
        // Count a quarter more than needed, so that the next batches need no scan.
        let remaining = self.count_up_to(gone.saturating_add(gone / 4)).await?;
        if is_emptied(gone, remaining) {
            let source = format!("{} in {}", self.source.name, self.source.region());
            return Err(CopyError::emptied(&source, gone, remaining));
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
    async fn count_up_to(&self, enough: u64) -> Result<u64, CopyError> {
        let (mut items, mut after) = (0, None);
        while items < enough {
            let wanted = (enough - items).min(PAGE_ITEMS);
            let claimed = Units::of_table(number(wanted * self.item_bytes) / UNIT_BYTES);
            self.reads.claim(&claimed, Urgency::Change).await;
            let page = self.source.scan((0, 1), after.as_ref(), wanted).await?;
            self.reads.correct(&claimed, &page.consumed, Urgency::Change);
            items += u64::try_from(page.items.len()).unwrap_or_default();
            after = page.last;
            if after.is_none() {
                break;
            }
        }
        Ok(items)
    }
}
