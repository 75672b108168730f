//! Writes to sled in the background, after the commits.
//!
//! No acknowledged write depends on sled, so commits do not wait for it. Applied changes are collected here and written
//! as one batch shortly afterwards. A crash loses at most those changes, and the log still has them.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use mesh_core::model::ids::Hash32;

use super::super::StoreError;
use super::super::fatal::FatalHandler;
use super::super::history::ChainPoint;
use super::super::machine::{Changes, StateSummary};

/// Changes are collected for this long and then written together. A write costs sled the same few system calls for one
/// command or a hundred.
const LINGER: Duration = Duration::from_millis(20);
/// When more than this is pending, applying waits for the disk.
const PENDING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The estimated size of an audit record without its command.
const RECORD_BYTES: usize = 512;

/// The changes up to a summary.
pub struct Batch {
    pub changes: Changes,
    pub summary: StateSummary,
    pub base: ChainPoint,
    pub digest: Hash32,
}

impl Batch {
    fn bytes(&self) -> usize {
        self.changes.audit.iter().map(|record| record.command.len() + RECORD_BYTES).sum()
    }

    /// Merges two batches into one with the effect of `self` followed by `next`.
    fn merge(mut self, next: Self) -> Self {
        self.changes.entities.extend(next.changes.entities);
        self.changes.audit.extend(next.changes.audit);
        self.changes.retired.extend(next.changes.retired);
        Self { changes: self.changes, ..next }
    }
}

pub struct WriteBehind {
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
}

struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    fatal: FatalHandler,
}

#[derive(Default)]
struct State {
    pending: Option<Batch>,
    bytes: usize,
    /// Batches that were added, and how many of them are written.
    added: u64,
    written: u64,
    /// The number of callers that are waiting for all batches to be written.
    flush_waiters: usize,
    closed: bool,
    ended: bool,
}

impl WriteBehind {
    pub fn start(
        fatal: FatalHandler,
        write: impl Fn(&Batch) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<Self, String> {
        let shared = Arc::new(Shared { state: Mutex::default(), changed: Condvar::new(), fatal });
        let guard = ExitGuard(Arc::clone(&shared));
        let writer = std::thread::Builder::new().name("applied-state".to_owned()).spawn(move || guard.0.run(&write));
        Ok(Self { shared, writer: Some(writer.map_err(|error| error.to_string())?) })
    }

    pub fn add(&self, batch: Batch) -> Result<(), StoreError> {
        let bytes = batch.bytes();
        let full = |state: &mut State| state.bytes > PENDING_BYTES_MAX && !state.ended;
        let mut state = self.shared.wait_while(self.shared.lock(), full);
        if state.ended {
            return Err(StoreError::Failed("the applied state is no longer written".to_owned()));
        }
        state.bytes += bytes;
        state.added += 1;
        state.pending = Some(match state.pending.take() {
            Some(before) => before.merge(batch),
            None => batch,
        });
        self.shared.changed.notify_all();
        Ok(())
    }

    /// Returns when everything that was added before is written.
    pub fn flush(&self) {
        let mut state = self.shared.lock();
        state.flush_waiters += 1;
        let upto = state.added;
        self.shared.changed.notify_all();
        let in_progress = |state: &mut State| state.written < upto && !state.ended;
        self.shared.wait_while(state, in_progress).flush_waiters -= 1;
    }
}

impl Drop for WriteBehind {
    /// Writes the remaining batches before it returns.
    fn drop(&mut self) {
        self.shared.lock().closed = true;
        self.shared.changed.notify_all();
        if let Some(writer) = self.writer.take() {
            // A panic of the writer has already been reported.
            let _ = writer.join();
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait_while<'a>(
        &self,
        state: MutexGuard<'a, State>,
        condition: impl FnMut(&mut State) -> bool,
    ) -> MutexGuard<'a, State> {
        self.changed.wait_while(state, condition).unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, write: &impl Fn(&Batch) -> Result<(), StoreError>) {
        loop {
            let is_idle = |state: &mut State| state.pending.is_none() && !state.closed;
            let state = self.wait_while(self.lock(), is_idle);
            let should_linger =
                |state: &mut State| state.flush_waiters == 0 && !state.closed && state.bytes <= PENDING_BYTES_MAX;
            let waited = self.changed.wait_timeout_while(state, LINGER, should_linger);
            let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
            let Some(batch) = state.pending.take() else { return };
            state.bytes = 0;
            let upto = state.added;
            drop(state);
            // A failed write has already ended the process, or called the test's hook.
            if write(&batch).is_err() {
                return;
            }
            self.lock().written = upto;
            self.changed.notify_all();
        }
    }
}

/// Wakes all waiting callers when the writer ends.
struct ExitGuard(Arc<Shared>);

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.0.lock().ended = true;
        self.0.changed.notify_all();
        if std::thread::panicking() {
            self.0.fatal.storage("write the applied state: sled panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn batch(keys: &[&str]) -> Batch {
        let mut changes = Changes::default();
        for key in keys {
            changes.entities.insert((*key).to_owned(), Some(key.as_bytes().to_vec()));
        }
        Batch { changes, summary: StateSummary::default(), base: ChainPoint::default(), digest: Hash32::default() }
    }

    fn writer(written: &Arc<Mutex<Vec<String>>>, batches: &Arc<AtomicUsize>) -> WriteBehind {
        let (written, batches) = (Arc::clone(written), Arc::clone(batches));
        let write = move |batch: &Batch| {
            batches.fetch_add(1, Ordering::SeqCst);
            let mut written = written.lock().expect("no panic");
            written.extend(batch.changes.entities.keys().cloned());
            Ok(())
        };
        WriteBehind::start(FatalHandler::new(|reason| panic!("{reason}")), write).expect("a thread")
    }

    #[test]
    fn a_flush_waits_for_all_writes() {
        let (written, batches) = (Arc::default(), Arc::default());
        let writer = writer(&written, &batches);
        for round in 0..5 {
            writer.add(batch(&["a"])).expect("added");
            writer.add(batch(&["b"])).expect("added");
            writer.flush();
            assert_eq!(written.lock().expect("no panic").len(), 2 * (round + 1));
        }
    }

    #[test]
    fn pending_writes_are_batched_and_flushed_on_drop() {
        let (written, batches) = (Arc::default(), Arc::default());
        let writer = writer(&written, &batches);
        let keys: Vec<String> = (0..1000).map(|number| format!("{number:04}")).collect();
        for key in &keys {
            writer.add(batch(&[key])).expect("added");
        }
        drop(writer);
        assert_eq!(*written.lock().expect("no panic"), keys);
        assert!(batches.load(Ordering::SeqCst) < 1000, "they share batches");
    }
}
