//! Limits concurrent probes. No region may take all slots: probes of a failed region each run until their timeout, and
//! other regions must be probed meanwhile.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use mesh_core::model::ids::RegionId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Each probe holds a connection to a target that may be dead, and so a file descriptor (the default limit is 1,024).
pub const CONCURRENCY_MAX: usize = 512;
/// The most concurrent probes of one region. By default a probe lasts a second and runs every ten, so this allows 2,560
/// probes of a dead region.
pub const REGION_CONCURRENCY_MAX: usize = 256;
/// Maximum number of regions with their own share, over all services. Further regions share one.
const REGIONS_MAX: usize = 256;

#[derive(Debug)]
pub struct Slots {
    all: Arc<Semaphore>,
    by_region: Mutex<BTreeMap<RegionId, Arc<Semaphore>>>,
    overflow: Arc<Semaphore>,
}

pub struct RegionPermit(#[allow(dead_code, reason = "it is held")] OwnedSemaphorePermit);

/// A probe counts as running while it holds its slot.
pub struct Slot {
    _region_permit: RegionPermit,
    _global_permit: OwnedSemaphorePermit,
}

impl Default for Slots {
    fn default() -> Self {
        let overflow = Arc::new(Semaphore::new(REGION_CONCURRENCY_MAX));
        Self { all: Arc::new(Semaphore::new(CONCURRENCY_MAX)), by_region: Mutex::default(), overflow }
    }
}

impl Slots {
    /// Waits for a place in the region's share. A full share is normal when the region is dead.
    ///
    /// `None` only if the slots were closed, which never happens.
    pub async fn acquire_region_permit(&self, region: &RegionId) -> Option<RegionPermit> {
        self.region_semaphore(region).acquire_owned().await.ok().map(RegionPermit)
    }

    /// Waits for a slot. If none is free although the caller has a share, this agent is overloaded.
    pub async fn acquire(&self, region_permit: RegionPermit) -> Option<Slot> {
        let global_permit = Arc::clone(&self.all).acquire_owned().await.ok()?;
        Some(Slot { _region_permit: region_permit, _global_permit: global_permit })
    }

    fn region_semaphore(&self, region: &RegionId) -> Arc<Semaphore> {
        let mut by_region = self.by_region.lock().unwrap_or_else(PoisonError::into_inner);
        if by_region.len() >= REGIONS_MAX && !by_region.contains_key(region) {
            return Arc::clone(&self.overflow);
        }
        let semaphore =
            by_region.entry(region.clone()).or_insert_with(|| Arc::new(Semaphore::new(REGION_CONCURRENCY_MAX)));
        Arc::clone(semaphore)
    }
}
