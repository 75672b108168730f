//! The check before deletions are copied: has the source lost more objects than it still has?

use super::Copier;
use super::index::Reader;
use crate::error::CopyError;
use crate::plan::deletions::is_emptied;
use crate::plan::merge::{Listing, Merge, MergeStep};

impl Copier<'_> {
    /// Lists the source beside the copy's own list, until it has found half of its largest size again. Returns how many
    /// objects it found: a pass may delete as many before it checks again.
    pub(super) async fn check_deletions(&self) -> Result<u64, CopyError> {
        let largest = self.state().objects_max;
        let (mut merge, mut after) = (Merge::default(), String::new());
        let mut index = Reader::open(&self.state_dir.dir, "")?;
        let (mut remaining, mut copied, mut deleted) = (0u64, 0u64, 0u64);
        while largest == 0 || copied < largest.div_ceil(2) {
            match merge.step() {
                MergeStep::NeedsPage(Listing::Source) => {
                    let (page, is_last) = self.source.list(&self.options.prefix, &after).await?;
                    after = page.last().map_or_else(String::new, |(key, _)| key.clone());
                    merge.source.add(page, is_last);
                }
                MergeStep::NeedsPage(Listing::Target) => merge.target.add([], true),
                MergeStep::NeedsPage(Listing::Copied) => {
                    let (page, is_last) = index.page()?;
                    merge.copied.add(page, is_last);
                }
                MergeStep::Key(key, _) if self.is_excluded(&key) => {}
                MergeStep::Key(_, key_state) => {
                    let exists = key_state.source.is_some();
                    remaining += u64::from(exists);
                    copied += u64::from(exists && key_state.copied.is_some());
                    deleted += u64::from(!exists);
                }
                MergeStep::End => {
                    // Earlier passes may have replicated some of the deletions.
                    let deleted = deleted.max(largest.saturating_sub(remaining));
                    if is_emptied(deleted, remaining) {
                        return Err(CopyError::emptied(&self.source.name, deleted, remaining));
                    }
                    break;
                }
            }
        }
        Ok(remaining)
    }
}
