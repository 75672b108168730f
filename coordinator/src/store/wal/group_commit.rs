//! Group commit: one sync at a time, and the next covers everything that was written meanwhile.
//!
//! If no sync is in progress, a write requests one itself, so a single writer never waits for others. The end of a sync
//! is reported on raft-log's own thread. That thread must not wait for the log's lock, because the lock's holder may be
//! waiting for it to make room. So a separate thread requests the next sync.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use super::SyncCallback;

#[derive(Default)]
pub struct GroupCommit {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Writes that no requested sync covers yet.
    waiting: Vec<SyncCallback>,
    in_progress: bool,
    closed: bool,
}

pub enum SyncDecision {
    /// The caller must request a sync now, for these writes.
    Sync(Vec<SyncCallback>),
    /// The next sync covers the write.
    Wait,
}

impl GroupCommit {
    /// Adds a write to the next sync. The caller must hold the log's lock.
    pub fn join(&self, synced: SyncCallback) -> SyncDecision {
        let mut state = self.lock();
        if state.in_progress {
            state.waiting.push(synced);
            return SyncDecision::Wait;
        }
        state.in_progress = true;
        let mut all = std::mem::take(&mut state.waiting);
        all.push(synced);
        SyncDecision::Sync(all)
    }

    /// A sync has ended.
    pub fn finish_sync(&self) {
        let mut state = self.lock();
        state.in_progress = false;
        if !state.waiting.is_empty() {
            self.changed.notify_one();
        }
    }

    pub fn close(&self) {
        self.lock().closed = true;
        self.changed.notify_one();
    }

    /// Waits until a sync is due. Returns false when the group is closed and no write is waiting.
    pub fn wait(&self) -> bool {
        let should_wait = |state: &mut State| match state.closed {
            true => false,
            false => state.in_progress || state.waiting.is_empty(),
        };
        let state = self.changed.wait_while(self.lock(), should_wait).unwrap_or_else(PoisonError::into_inner);
        !(state.closed && state.waiting.is_empty())
    }

    /// Takes all waiting writes for a sync that the caller requests while holding the log's lock. Empty if another
    /// writer has taken them meanwhile.
    pub fn take(&self) -> Vec<SyncCallback> {
        let mut state = self.lock();
        let all = std::mem::take(&mut state.waiting);
        state.in_progress |= !all.is_empty();
        all
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn counting_callback(count: &Arc<AtomicUsize>) -> SyncCallback {
        let count = Arc::clone(count);
        Box::new(move || {
            count.fetch_add(1, Ordering::SeqCst);
        })
    }

    #[test]
    fn writes_during_a_sync_share_the_next_one() {
        let (group, count) = (GroupCommit::default(), Arc::default());
        let SyncDecision::Sync(first) = group.join(counting_callback(&count)) else { panic!("nobody is before it") };
        assert_eq!(first.len(), 1);
        for _ in 0..5 {
            assert!(matches!(group.join(counting_callback(&count)), SyncDecision::Wait));
        }
        group.finish_sync();
        assert!(group.wait(), "a sync is due");
        assert_eq!(group.take().len(), 5);
        assert!(matches!(group.join(counting_callback(&count)), SyncDecision::Wait), "that sync is under way");
    }

    #[test]
    fn a_writer_that_precedes_the_sync_thread_syncs_all_pending_writes() {
        let (group, count) = (GroupCommit::default(), Arc::default());
        drop(group.join(counting_callback(&count)));
        assert!(matches!(group.join(counting_callback(&count)), SyncDecision::Wait));
        group.finish_sync();
        let SyncDecision::Sync(all) = group.join(counting_callback(&count)) else { panic!("no sync is under way") };
        assert_eq!(all.len(), 2);
        assert!(group.take().is_empty());
    }

    #[test]
    fn pending_writes_are_synced_on_close() {
        let (group, count) = (GroupCommit::default(), Arc::default());
        drop(group.join(counting_callback(&count)));
        assert!(matches!(group.join(counting_callback(&count)), SyncDecision::Wait));
        group.close();
        assert!(group.wait(), "somebody waits");
        assert_eq!(group.take().len(), 1);
        assert!(!group.wait(), "nobody waits any more");
    }
}
