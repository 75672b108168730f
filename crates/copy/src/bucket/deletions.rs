//! The check before deletions are copied: has the source lost more objects than it still has?

use super::Run;
use super::notes::Reader;
use crate::error::CopyError;
use crate::plan::deletions::is_emptied;
use crate::plan::merge::{Merge, Step, Which};

impl Run<'_> {
    /// Lists the source beside the copy's own list, until it has found half of its largest size again. Returns how many
    /// objects it found: a pass may delete as many before it checks again.
    pub(super) async fn check_deletions(&self) -> Result<u64, CopyError> {
        let largest = self.state().objects_max;
        let (mut merge, mut after) = (Merge::default(), String::new());
        let mut notes = Reader::open(&self.home.dir, "")?;
        let (mut remaining, mut copied, mut gone) = (0u64, 0u64, 0u64);
        while largest == 0 || copied < largest.div_ceil(2) {
            match merge.step() {
                Step::Needs(Which::Source) => {
                    let (page, is_last) = self.source.list(&self.options.prefix, &after).await?;
                    after = page.last().map_or_else(String::new, |(key, _)| key.clone());
                    merge.source.add(page, is_last);
                }
                Step::Needs(Which::Target) => merge.target.add([], true),
                Step::Needs(Which::Copied) => {
                    let (page, is_last) = notes.page()?;
                    merge.copied.add(page, is_last);
                }
                Step::Key(key, _) if self.is_excluded(&key) => {}
                Step::Key(_, known) => {
                    let is_there = known.source.is_some();
                    remaining += u64::from(is_there);
                    copied += u64::from(is_there && known.copied.is_some());
                    gone += u64::from(!is_there);
                }
                Step::End => {
                    // Earlier passes may have followed a part of the deletions.
                    let gone = gone.max(largest.saturating_sub(remaining));
                    if is_emptied(gone, remaining) {
                        return Err(CopyError::emptied(&self.source.name, gone, remaining));
                    }
                    break;
                }
            }
        }
        Ok(remaining)
    }
}
