//! Which primary a standalone instance replicated from before somebody promoted it. RDS drops that information at the
//! promotion, and its events name no source, so an agent knows it only if it saw the replica before.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mesh_core::model::resource_id::ResourceId;

use super::client::Instance;

/// Replicas are rarely created, so the source is read less often than the loss is measured.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// More than any manifest names.
const INSTANCES_MAX: usize = 256;

struct CacheEntry {
    /// Identifies this instance, because a later one may get the same name.
    resource_id: String,
    source: Option<ResourceId>,
    observed_at: Instant,
}

/// By the instance's name in this region.
#[derive(Default)]
pub(super) struct SourceCache(Mutex<BTreeMap<String, CacheEntry>>);

impl SourceCache {
    pub(super) fn record(&self, observed: &Instance) {
        let mut entries = self.lock();
        let name = &observed.id.name;
        if entries.len() >= INSTANCES_MAX && !entries.contains_key(name) {
            entries.clear();
        }
        let before = entries.remove(name).filter(|entry| entry.resource_id == observed.resource_id);
        // An instance that was promoted never replicates again, so the last source stays its only one.
        let source = observed.source_id().or_else(|| before.and_then(|entry| entry.source));
        let entry = CacheEntry { resource_id: observed.resource_id.clone(), source, observed_at: Instant::now() };
        entries.insert(name.clone(), entry);
    }

    /// The instance's source, or `None` if this agent has never seen it replicate.
    pub(super) fn source_of(&self, observed: &Instance) -> Option<ResourceId> {
        let entries = self.lock();
        let entry = entries.get(&observed.id.name).filter(|entry| entry.resource_id == observed.resource_id);
        entry.and_then(|entry| entry.source.clone())
    }

    pub(super) fn needs_refresh(&self, instance: &str) -> bool {
        self.lock()
            .get(&instance.to_ascii_lowercase())
            .is_none_or(|entry| entry.observed_at.elapsed() >= REFRESH_INTERVAL)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, CacheEntry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
