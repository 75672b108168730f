//! The table scan: several segments are read concurrently, a page at a time.

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::insert::cost;
use super::{Copier, lock};
use crate::error::CopyError;
use crate::plan::budget::{CapacityUnits, Priority};
use crate::plan::item::Item;
use crate::plan::throughput::to_f64;

/// Parts that are read concurrently. Each holds one page in memory.
const READ_CONCURRENCY: usize = 8;
const PAGE_BYTES: u64 = 256 * 1024;
const PAGE_ITEMS_MAX: u64 = 2000;
/// Bytes per read capacity unit, for consistent reads.
const UNIT_BYTES: f64 = 4096.0;

impl Copier<'_> {
    pub(super) async fn scan(&self) -> Result<(), CopyError> {
        let segments = self.state().segments.len();
        let parts =
            stream::iter(0..segments).map(|index| self.segment(index, segments)).buffer_unordered(READ_CONCURRENCY);
        parts.try_collect::<Vec<()>>().await?;
        // Writes made during the scan must be copied, too.
        *lock(&self.sync_target_ms) = Some(self.clock.latest_ms());
        Ok(())
    }

    async fn segment(&self, index: usize, segments: usize) -> Result<(), CopyError> {
        let part = (u32::try_from(index).unwrap_or(u32::MAX), u32::try_from(segments).unwrap_or(u32::MAX));
        let mut item_bytes = self.item_bytes;
        loop {
            let saved = self.state().segments.get(index).cloned().unwrap_or_default();
            if saved.has_ended {
                return Ok(());
            }
            let items = self.page_items(item_bytes);
            let estimate = CapacityUnits::of_table(to_f64(items * item_bytes) / UNIT_BYTES);
            self.read_limiter.acquire(&estimate, Priority::Scan).await;
            let in_flight = lock(&self.in_flight).begin();
            let page = self.source.scan(part, saved.after.as_ref(), items).await?;
            self.read_limiter.adjust(&estimate, &page.consumed, Priority::Scan);
            let copied = self.insert(&page.items).await?;
            lock(&self.in_flight).complete(&in_flight);
            self.page_written.notify_waiters();
            let count = u64::try_from(page.items.len()).unwrap_or(u64::MAX);
            let bytes: usize = page.items.iter().map(Item::bytes).sum();
            item_bytes = u64::try_from(bytes).unwrap_or(u64::MAX).checked_div(count).unwrap_or(item_bytes).max(1);
            let mut state = self.state();
            state.copied += copied;
            if let Some(segment) = state.segments.get_mut(index) {
                segment.items += count;
                segment.has_ended = page.last_key.is_none();
                segment.after = page.last_key;
            }
        }
    }

    /// As many items as fit into memory and into one second of the capacity share, so that a small table is not
    /// throttled and no page delays changes for long.
    fn page_items(&self, item_bytes: u64) -> u64 {
        let reads = self.read_limiter.table_units_per_second() * UNIT_BYTES / to_f64(item_bytes.max(1));
        let writes =
            self.write_limiter.table_units_per_second() / cost(usize::try_from(item_bytes).unwrap_or(usize::MAX));
        let per_second = reads.min(writes).clamp(1.0, to_f64(PAGE_ITEMS_MAX));
        let per_second = format!("{per_second:.0}").parse().unwrap_or(1);
        (PAGE_BYTES / item_bytes.max(1)).clamp(1, PAGE_ITEMS_MAX).min(per_second)
    }
}
