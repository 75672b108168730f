//! A log whose syncs are scheduled externally, as in a simulation.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use mesh_coordinator::store::wal::{self, SyncCallback, Wal};

use super::fixture::{TestDisk, entry, position};

/// Holds every sync back.
#[derive(Default)]
pub struct ManualSync {
    pending: Mutex<Vec<Box<dyn FnOnce() + Send>>>,
    opened: AtomicUsize,
}

impl ManualSync {
    pub fn sync(&self) {
        let sync = self.pending.lock().expect("no panic").remove(0);
        sync();
    }

    /// Drops the pending syncs.
    pub fn fail(&self) {
        self.pending.lock().expect("no panic").clear();
    }

    pub fn pending(&self) -> usize {
        self.pending.lock().expect("no panic").len()
    }
}

impl wal::SyncScheduler for ManualSync {
    fn on_open(&self) {
        self.opened.fetch_add(1, Ordering::SeqCst);
    }

    fn on_write(&self, sync: Box<dyn FnOnce() + Send>) {
        self.pending.lock().expect("no panic").push(sync);
    }
}

fn counting_callback(count: &Arc<AtomicUsize>) -> SyncCallback {
    let count = Arc::clone(count);
    Box::new(move || {
        count.fetch_add(1, Ordering::SeqCst);
    })
}

#[test]
fn writes_are_acknowledged_only_after_the_sync_that_covers_them() {
    let (disk, scheduler, acknowledged) =
        (TestDisk::new(), Arc::new(ManualSync::default()), Arc::new(AtomicUsize::new(0)));
    let open = |must_exist| {
        let scheduler = Arc::clone(&scheduler) as Arc<dyn wal::SyncScheduler>;
        Wal::open_on(&disk.path("log"), must_exist, disk.fatal.clone(), Some(scheduler)).expect("it opens")
    };
    let wal = open(false);
    assert_eq!((scheduler.opened.load(Ordering::SeqCst), scheduler.pending()), (1, 0), "what was found is synced");
    for index in 0..3 {
        wal.append(vec![entry(index)], counting_callback(&acknowledged)).expect("written");
    }
    assert_eq!((acknowledged.load(Ordering::SeqCst), scheduler.pending()), (0, 1), "one sync at a time");
    scheduler.sync();
    assert_eq!(
        (acknowledged.load(Ordering::SeqCst), scheduler.pending()),
        (1, 1),
        "the others were written after it was asked for"
    );
    scheduler.sync();
    assert_eq!((acknowledged.load(Ordering::SeqCst), scheduler.pending()), (3, 0));
    drop(wal);
    assert_eq!(open(true).state().last, Some(position(2)));
    disk.assert_no_fatal_error();
}
