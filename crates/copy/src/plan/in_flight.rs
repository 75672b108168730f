//! Pages of the scan that were read and are not written yet.
//!
//! A stream record must not be applied while a page that was read before it is in flight: the page would restore an
//! item that the record deletes. So a batch of records waits for the pages that were started before it was received.
//! Later pages already include its changes, as they are read consistently.

use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub struct InFlightPages {
    started: u64,
    pending: BTreeSet<u64>,
}

/// A moment between the beginnings of two pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Barrier(u64);

/// One page.
#[derive(Debug, PartialEq, Eq)]
pub struct PageId(u64);

impl InFlightPages {
    /// Call it before the page is requested.
    pub fn begin(&mut self) -> PageId {
        self.started += 1;
        self.pending.insert(self.started);
        PageId(self.started)
    }

    /// Everything of the page is in the target.
    pub fn complete(&mut self, page: &PageId) {
        self.pending.remove(&page.0);
    }

    pub fn barrier(&self) -> Barrier {
        Barrier(self.started)
    }

    /// Whether every page that was started before the barrier is written.
    pub fn is_complete_before(&self, barrier: Barrier) -> bool {
        self.pending.first().is_none_or(|first| *first > barrier.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_barrier_waits_for_the_pages_before_it_and_for_no_other() {
        let mut in_flight = InFlightPages::default();
        let (first, second) = (in_flight.begin(), in_flight.begin());
        let barrier = in_flight.barrier();
        let later = in_flight.begin();
        assert!(!in_flight.is_complete_before(barrier));
        in_flight.complete(&second);
        assert!(!in_flight.is_complete_before(barrier));
        in_flight.complete(&first);
        assert!(in_flight.is_complete_before(barrier), "the page that was begun later does not count");
        assert!(!in_flight.is_complete_before(in_flight.barrier()));
        in_flight.complete(&later);
        assert!(in_flight.is_complete_before(in_flight.barrier()));
    }
}
