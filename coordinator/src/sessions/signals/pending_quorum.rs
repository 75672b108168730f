//! Detects the report that may complete a quorum. With many observers, evaluation pauses a long time between passes,
//! and this report must not wait. So each pass states how many more observers must see a region fail for the required
//! time, and their reports are counted here as they arrive.
//!
//! The count only triggers a pass. Counting an observer twice, or one whose vote does not count, costs one extra pass.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::health::latest_signal::SignalAge;
use mesh_core::health::required_failure_duration;
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::model::ids::{RegionId, ServiceId};
use tokio::sync::Notify;

/// The regions that are failing but not yet down. Bounded by the number of the services' regions.
#[derive(Default)]
pub struct PendingQuorum {
    waiting: Mutex<BTreeMap<ServiceId, BTreeMap<RegionId, QuorumWait>>>,
    complete: Notify,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumWait {
    pub sustained: Duration,
    /// The number of observers still needed for a quorum.
    pub missing: usize,
}

impl PendingQuorum {
    /// Sets what the newest evaluation waits for. `regions` is empty for a service that is healthy or already decided.
    pub fn set(&self, service: &ServiceId, regions: BTreeMap<RegionId, QuorumWait>) {
        let mut waiting = self.lock();
        if regions.is_empty() {
            waiting.remove(service);
        } else {
            waiting.insert(service.clone(), regions);
        }
    }

    pub fn clear(&self) {
        self.lock().clear();
    }

    /// Resolves once each time that all missing observers have reported.
    pub async fn complete(&self) {
        self.complete.notified().await;
    }

    pub(super) fn record(&self, signal: &Signal, age: SignalAge) {
        let Reading::Failing { .. } = signal.reading else { return };
        let Some(failing) = age.failing else { return };
        let mut waiting = self.lock();
        let Some(wait) = waiting.get_mut(&signal.service).and_then(|regions| regions.get_mut(&signal.region)) else {
            return;
        };
        let failing_for = failing.saturating_sub(age.observed);
        if wait.missing == 0 || failing_for < required_failure_duration(wait.sustained, age.flaps) {
            return;
        }
        wait.missing -= 1;
        if wait.missing == 0 {
            self.complete.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ServiceId, BTreeMap<RegionId, QuorumWait>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
