//! The journal as async tasks see it: appends wait for the disk on a thread of their own. Records that come while the disk works
//! share the next sync.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use mesh_core::alerts::notification;
use mesh_runtime::blocking;
use tokio::sync::watch;

use super::frame::BODY_MAX;
use super::{Book, Event, Journal, JournalError, Record, record};

/// With this many records unsynced, a notice waits for the disk like any other record.
const UNSYNCED_MAX: usize = 64;

/// Where the executor writes what it is about to do. A test's log can stop between any two records.
#[async_trait]
pub trait Log: Send + Sync {
    /// Returns when the record is on disk. One exception: the acceptance of a notice outside of runs is written with
    /// the next record, at the latest with the start of its call. It promises nothing, and the leader offers the notice
    /// again after a crash.
    async fn append(&self, record: Record) -> Result<(), JournalError>;

    /// Calls `look` with the state that results from the records on disk. `look` must be quick.
    fn read(&self, look: &mut dyn FnMut(&Book));
}

#[derive(Clone)]
pub struct JournalLog {
    inner: Arc<Inner>,
    failed: watch::Sender<bool>,
}

struct Inner {
    /// Locked while the disk works. Tasks get it in the order of their records, so none waits for the sync of a later one.
    disk: Arc<tokio::sync::Mutex<Disk>>,
    waiting: Mutex<Waiting>,
    /// A copy for readers, who must not wait for the disk.
    book: Mutex<Book>,
}

struct Disk {
    journal: Journal,
    /// The number of the last record on disk.
    written: u64,
}

#[derive(Default)]
struct Waiting {
    /// One for each task that waits, and up to [`UNSYNCED_MAX`] for which none does.
    records: Vec<Record>,
    /// Number of the last record that was added.
    added: u64,
}

impl JournalLog {
    pub fn new(journal: Journal) -> Self {
        let book = Mutex::new(journal.book().clone());
        let disk = Arc::new(tokio::sync::Mutex::new(Disk { journal, written: 0 }));
        let inner = Inner { disk, waiting: Mutex::default(), book };
        Self { inner: Arc::new(inner), failed: watch::Sender::new(false) }
    }

    /// Becomes true when a record could not be written: the process must exit, because it can give no more promises.
    pub fn failed(&self) -> watch::Receiver<bool> {
        self.failed.subscribe()
    }
}

impl Inner {
    async fn append(self: Arc<Self>, record: Record) -> Result<(), JournalError> {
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
    fn add(&self, record: Record) -> Option<u64> {
        let mut waiting = lock(&self.waiting);
        let is_notice = matches!(&record.event, Event::Accepted(job) if notification::is_beside_runs(job));
        let may_wait = is_notice && waiting.records.len() < UNSYNCED_MAX;
        if may_wait {
            // It is applied again when it is written, which changes nothing.
            lock(&self.book).apply(record.clone());
        }
        waiting.records.push(record);
        waiting.added = waiting.added.saturating_add(1);
        (!may_wait).then_some(waiting.added)
    }

    /// Writes all queued records. After a failed write all later ones fail, so no task mistakes a lost record for
    /// written.
    fn write(&self, disk: &mut Disk) -> Result<(), JournalError> {
        let (records, last) = {
            let mut waiting = lock(&self.waiting);
            (std::mem::take(&mut waiting.records), waiting.added)
        };
        disk.journal.append_all(records.clone())?;
        disk.written = last;
        let mut book = lock(&self.book);
        for record in records {
            book.apply(record);
        }
        Ok(())
    }
}

#[async_trait]
impl Log for JournalLog {
    async fn append(&self, record: Record) -> Result<(), JournalError> {
        let result = Arc::clone(&self.inner).append(record).await;
        if let Err(error) = &result {
            tracing::error!(error = error as &dyn std::error::Error, "a record could not be written to the journal");
            let refused_only = matches!(error, JournalError::TooLarge { .. });
            self.failed.send_if_modified(|failed| !refused_only && !std::mem::replace(failed, true));
        }
        result
    }

    fn read(&self, look: &mut dyn FnMut(&Book)) {
        look(&lock(&self.inner.book));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
