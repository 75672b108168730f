//! Which primary a standalone instance replicated from before somebody promoted it. RDS drops that information at the
//! promotion, and its events name no source, so an agent knows it only if it saw the replica before.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mesh_core::model::resource_id::ResourceId;

use super::client::Instance;

/// Replicas are rarely created, so the source is read less often than the loss is measured.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// More than any manifest names.
const INSTANCES_MAX: usize = 256;

struct Known {
    /// Identifies this instance, because a later one may get the same name.
    resource_id: String,
    source: Option<ResourceId>,
    looked_at: Instant,
}

/// By the instance's name in this region.
#[derive(Default)]
pub(super) struct Origins(Mutex<BTreeMap<String, Known>>);

impl Origins {
    pub(super) fn note(&self, found: &Instance) {
        let mut all = self.lock();
        let name = &found.id.name;
        if all.len() >= INSTANCES_MAX && !all.contains_key(name) {
            all.clear();
        }
        let before = all.remove(name).filter(|known| known.resource_id == found.resource_id);
        // An instance that was promoted never replicates again, so the last source stays its only one.
        let source = found.source_id().or_else(|| before.and_then(|known| known.source));
        let known = Known { resource_id: found.resource_id.clone(), source, looked_at: Instant::now() };
        all.insert(name.clone(), known);
    }

    /// The instance's source, or `None` if this agent has never seen it replicate.
    pub(super) fn source_of(&self, found: &Instance) -> Option<ResourceId> {
        let all = self.lock();
        let known = all.get(&found.id.name).filter(|known| known.resource_id == found.resource_id);
        known.and_then(|known| known.source.clone())
    }

    pub(super) fn wants_a_look(&self, instance: &str) -> bool {
        self.lock().get(&instance.to_ascii_lowercase()).is_none_or(|known| known.looked_at.elapsed() >= LOOK_EVERY)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Known>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
