//! When a copy stops replicating deletions. A source that was emptied, as by the cleanup of its region, must not empty
//! the target, which may be the only copy by then.

/// `deleted`: how much the source has lost, in this step and earlier ones together. `remaining`: how much it still has.
pub const fn is_emptied(deleted: u64, remaining: u64) -> bool {
    // Deleting the only item or object is ordinary use.
    deleted > remaining && deleted > 1
}

/// How many items a table has fewer than at its largest, after some more insertions and deletions.
pub const fn shrinkage(before: u64, inserted: u64, removed: u64) -> u64 {
    before.saturating_add(removed).saturating_sub(inserted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_is_emptied_slowly_is_detected_and_one_that_is_refilled_is_not() {
        let drained = (1..=100).fold(0, |deleted, _| shrinkage(deleted, 0, 1));
        let queue = (1..=100).fold(0, |deleted, _| shrinkage(deleted, 50, 50));
        assert!(is_emptied(drained, 99) && !is_emptied(drained, 100));
        assert!(!is_emptied(queue, 0) && !is_emptied(1, 0));
    }
}
