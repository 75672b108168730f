//! Which services changed in the state since they were evaluated last: a run that ended, a freeze, a new manifest.

use std::collections::BTreeMap;

use mesh_core::model::ids::{Generation, RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{ClusterState, Freeze, Service};

/// Everything that an evaluation reads from a service, except signals.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Fingerprint {
    version: u64,
    generation: Generation,
    active: RegionId,
    current_run: Option<RunId>,
    enabled: bool,
    automatic_at: Option<Timestamp>,
    acknowledged_at: Option<Timestamp>,
    freeze: Option<Freeze>,
}

#[derive(Debug, Default)]
pub struct ChangedServices {
    fingerprints: BTreeMap<ServiceId, Fingerprint>,
    freeze: Option<Freeze>,
    /// The number of active runs, which limits how many other services may move.
    active_runs: usize,
}

impl ChangedServices {
    /// The services that are to be evaluated again, those that are gone included.
    pub fn take_changed(&mut self, cluster: &ClusterState) -> Vec<ServiceId> {
        let active_runs = cluster.services.values().filter(|service| service.current_run.is_some()).count();
        let all = self.freeze != cluster.freeze || self.active_runs != active_runs;
        (self.freeze, self.active_runs) = (cluster.freeze.clone(), active_runs);
        let mut changed: Vec<ServiceId> = Vec::new();
        for (id, service) in &cluster.services {
            let same = self.fingerprints.get(id).is_some_and(|previous| is_unchanged(previous, service));
            if !same {
                self.fingerprints.insert(id.clone(), fingerprint(service));
            }
            if all || !same {
                changed.push(id.clone());
            }
        }
        self.fingerprints.retain(|id, _| {
            let exists = cluster.services.contains_key(id);
            if !exists {
                changed.push(id.clone());
            }
            exists
        });
        changed
    }
}

fn fingerprint(service: &Service) -> Fingerprint {
    Fingerprint {
        version: service.version,
        generation: service.generation,
        active: service.active.clone(),
        current_run: service.current_run.clone(),
        enabled: service.enabled,
        automatic_at: service.last_automatic_at,
        acknowledged_at: service.acknowledged_at,
        freeze: service.freeze.clone(),
    }
}

/// Compares without copying, because this runs for every service on every commit.
fn is_unchanged(previous: &Fingerprint, service: &Service) -> bool {
    let Fingerprint { version, generation, active, current_run, enabled, automatic_at, acknowledged_at, freeze } =
        previous;
    *version == service.version
        && *generation == service.generation
        && *active == service.active
        && *current_run == service.current_run
        && *enabled == service.enabled
        && *automatic_at == service.last_automatic_at
        && *acknowledged_at == service.acknowledged_at
        && *freeze == service.freeze
}
