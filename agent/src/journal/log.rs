//! The journal as async tasks see it: appends wait for the disk on a thread of their own. Records that come while the disk works
//! share the next sync.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use mesh_core::alerts::notification;
use mesh_runtime::blocking;
use tokio::sync::watch;

use super::frame::BODY_MAX;
use super::{Journal, JournalError, JournalEvent, JournalRecord, JournalState, record};

/// With this many records unsynced, a notification waits for the disk like any other record.
const UNSYNCED_MAX: usize = 64;

/// Where the executor writes what it is about to do. A test's log can stop between any two records.
#[async_trait]
pub trait Log: Send + Sync {
    /// Returns when the record is on disk. One exception: the acceptance of a notification outside of runs is written with
    /// the next record, at the latest with the start of its call. It promises nothing, and the leader offers the notification
    /// again after a crash.
    async fn append(&self, record: JournalRecord) -> Result<(), JournalError>;

    /// Calls `reader` with the state that results from the records on disk. `reader` must be quick.
    fn read(&self, reader: &mut dyn FnMut(&JournalState));
}

#[derive(Clone)]
pub struct JournalLog {
    inner: Arc<Inner>,
    failed: watch::Sender<bool>,
}

struct Inner {
    /// Locked while the disk works. Tasks get it in the order of their records, so none waits for the sync of a later one.
    disk: Arc<tokio::sync::Mutex<Disk>>,
    pending: Mutex<PendingRecords>,
    /// A copy for readers, who must not wait for the disk.
    state: Mutex<JournalState>,
}

struct Disk {
    journal: Journal,
    /// The number of the last record on disk.
    written: u64,
}

#[derive(Default)]
struct PendingRecords {
    /// One for each task that waits, and up to [`UNSYNCED_MAX`] for which none does.
    records: Vec<JournalRecord>,
    /// Number of the last record that was added.
    added: u64,
}

impl JournalLog {
    pub fn new(journal: Journal) -> Self {
        let state = Mutex::new(journal.state().clone());
        let disk = Arc::new(tokio::sync::Mutex::new(Disk { journal, written: 0 }));
        let inner = Inner { disk, pending: Mutex::default(), state };
        Self { inner: Arc::new(inner), failed: watch::Sender::new(false) }
    }

    /// Becomes true when a record could not be written: the process must exit, because it can give no more promises.
    pub fn failed(&self) -> watch::Receiver<bool> {
        self.failed.subscribe()
    }
}

impl Inner {
    async fn append(self: Arc<Self>, record: JournalRecord) -> Result<(), JournalError> {
        // Refuse it here, so that it does not fail the other records of its batch.
        let bytes = record::encode(&record).len();
        if bytes > BODY_MAX {
            return Err(JournalError::TooLarge { bytes });
        }
        let Some(number) = self.add(record) else { return Ok(()) };
        let mut disk = Arc::clone(&self.disk).lock_owned().await;
        if disk.written >= number {
            return Ok(());
        }
        blocking::run(move || self.write(&mut disk)).await.unwrap_or(Err(JournalError::Failed))
    }

    /// Queues the record and returns its number, or `None` if the caller need not wait for the write.
    fn add(&self, record: JournalRecord) -> Option<u64> {
        let mut pending = lock(&self.pending);
        let is_notification = matches!(&record.event, JournalEvent::Accepted(job) if notification::is_standalone(job));
        let may_defer = is_notification && pending.records.len() < UNSYNCED_MAX;
        if may_defer {
            // It is applied again when it is written, which changes nothing.
            lock(&self.state).apply(record.clone());
        }
        pending.records.push(record);
        pending.added = pending.added.saturating_add(1);
        (!may_defer).then_some(pending.added)
    }

    /// Writes all queued records. After a failed write all later ones fail, so no task mistakes a lost record for
    /// written.
    fn write(&self, disk: &mut Disk) -> Result<(), JournalError> {
        let (records, last) = {
            let mut pending = lock(&self.pending);
            (std::mem::take(&mut pending.records), pending.added)
        };
        disk.journal.append_all(records.clone())?;
        disk.written = last;
        let mut state = lock(&self.state);
        for record in records {
            state.apply(record);
        }
        Ok(())
    }
}

#[async_trait]
impl Log for JournalLog {
    async fn append(&self, record: JournalRecord) -> Result<(), JournalError> {
        let result = Arc::clone(&self.inner).append(record).await;
        if let Err(error) = &result {
            tracing::error!(error = error as &dyn std::error::Error, "a record could not be written to the journal");
            let refused_only = matches!(error, JournalError::TooLarge { .. });
            self.failed.send_if_modified(|failed| !refused_only && !std::mem::replace(failed, true));
        }
        result
    }

    fn read(&self, reader: &mut dyn FnMut(&JournalState)) {
        reader(&lock(&self.inner.state));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
