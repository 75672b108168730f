//! Runs trials on all cores. Each has its own seed, so scheduling does not affect the results.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::second_fault::SecondFault;
use super::trial::run_trial;
use super::{Scenario, SimulationInput, TrialResult};

/// Runs that a thread takes at a time.
const CHUNK_SIZE: usize = 8;
const REPORT_EVERY: Duration = Duration::from_millis(200);

pub struct Batch<'a> {
    pub input: &'a Arc<SimulationInput>,
    pub scenario: &'a Scenario,
    pub second_fault: Option<&'a SecondFault>,
    /// Of the first run; the others follow.
    pub seed: u64,
    pub runs: usize,
    pub threads: usize,
}

/// In the order of their seeds. `progress` is called periodically with the number of finished runs.
pub fn play_all(batch: &Batch<'_>, progress: &(dyn Fn(usize) + Sync)) -> Vec<TrialResult> {
    let (next, completed, ended) = (AtomicUsize::new(0), AtomicUsize::new(0), AtomicBool::new(false));
    let results: Mutex<BTreeMap<usize, TrialResult>> = Mutex::default();
    let work = || {
        // Each thread gets its own copy of the input, so that threads do not contend on its reference count.
        let input = Arc::new(SimulationInput::clone(batch.input));
        loop {
            let first = next.fetch_add(CHUNK_SIZE, Ordering::Relaxed);
            if first >= batch.runs {
                return;
            }
            let runs: Vec<(usize, TrialResult)> = (first..(first + CHUNK_SIZE).min(batch.runs))
                .map(|index| {
                    (
                        index,
                        run_trial(&input, batch.scenario, batch.second_fault, batch.seed.wrapping_add(index as u64)),
                    )
                })
                .collect();
            completed.fetch_add(runs.len(), Ordering::Relaxed);
            results.lock().unwrap_or_else(PoisonError::into_inner).extend(runs);
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..batch.threads.max(1)).map(|_| scope.spawn(work)).collect();
        scope.spawn(|| {
            while !ended.load(Ordering::Relaxed) {
                progress(completed.load(Ordering::Relaxed));
                std::thread::park_timeout(REPORT_EVERY);
            }
        });
        for worker in workers {
            // A thread that panics has already printed its error.
            let _ = worker.join().map_err(|_| std::process::abort());
        }
        ended.store(true, Ordering::Relaxed);
    });
    results.into_inner().unwrap_or_else(PoisonError::into_inner).into_values().collect()
}
