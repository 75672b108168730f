//! Linearizable: once an answer reflects an entry, no later request gets an older one, and each answer is the state at
//! the entry that it names. An answer that may be older reports it.
//!
//! Every operation takes effect at one entry of the log, so that a history is linearizable if the entries respect the
//! order in which operations ended and others began.

use crate::people::ReadResult;
use crate::world::World;

impl World {
    /// `before`: the newest entry that any answer had reflected when this was asked.
    pub fn check_linearizable(&mut self, before: usize, read: ReadResult) {
        let ReadResult { index, digest, stale } = read;
        if index > self.checker.committed.len() {
            self.record_violation("Linearizable", format!("answered with entry {index}, which nobody has committed"));
            return;
        }
        if stale {
            if index < before {
                self.record_coverage("a stale answer was stale");
            }
        } else if index < before {
            self.record_violation(
                "Linearizable",
                format!("answered with entry {index} after others were answered with {before}"),
            );
        } else {
            self.record_coverage("a default answer");
        }
        if digest != 0 && self.checker.results.digest(index).is_some_and(|existing| existing != 0 && existing != digest)
        {
            self.record_violation(
                "Linearizable",
                format!("answered with a different state than that of entry {index}"),
            );
        }
    }
}
