//! Rate limits requests.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::time::sleep;

use crate::plan::budget::{CapacityBudget, CapacityUnits, Priority};

pub(crate) struct RateLimiter {
    started: Instant,
    share: f64,
    budget: Mutex<CapacityBudget>,
}

impl RateLimiter {
    pub fn new(capacity: &CapacityUnits, share: f64) -> Self {
        Self { started: Instant::now(), share, budget: Mutex::new(CapacityBudget::new(capacity, share)) }
    }

    pub fn set_capacity(&self, capacity: &CapacityUnits) {
        self.lock().set_capacity(capacity, self.share);
    }

    pub fn table_units_per_second(&self) -> f64 {
        self.lock().table_units_per_second()
    }

    pub async fn acquire(&self, cost: &CapacityUnits, priority: Priority) {
        loop {
            let result = self.lock().reserve(self.started.elapsed(), cost, priority);
            match result {
                Ok(wait) if wait.is_zero() => return,
                Ok(wait) => return sleep(wait).await,
                Err(wait) => sleep(wait).await,
            }
        }
    }

    pub fn adjust(&self, estimate: &CapacityUnits, actual: &CapacityUnits, priority: Priority) {
        self.lock().adjust(estimate, actual, priority);
    }

    fn lock(&self) -> MutexGuard<'_, CapacityBudget> {
        self.budget.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
