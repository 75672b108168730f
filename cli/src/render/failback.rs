//! The failback hint of `status`.

use std::collections::BTreeMap;

use mesh_core::model::ids::ServiceId;
use mesh_core::state::Service;

/// A line for each service that runs elsewhere than its manifest's primary region.
pub fn lines(services: &BTreeMap<ServiceId, Service>) -> String {
    services.iter().filter_map(|(id, service)| Some(format!("  {}\n", line(id, service)?))).collect()
}

/// Also `None` during a run, which may move the service.
pub fn line(id: &ServiceId, service: &Service) -> Option<String> {
    let primary = service.manifest.primary().filter(|primary| **primary != service.active)?;
    let idle = service.current_run.is_none();
    let loss = match service.unresolved_lost_writes().next() {
        Some(entry) => format!(", but does not bring back lost writes (`meshctl run resolve {}`)", entry.run),
        None if service.fence_runs.is_empty() => " without loss".to_owned(),
        None => String::new(),
    };
    idle.then(|| {
        format!(
            "{id} is not in {primary}, its primary region: when {primary} is healthy again, `meshctl failback {id}` moves it \
             back{loss}"
        )
    })
}
