//! The command that brings a service home.

use std::collections::BTreeMap;

use mesh_core::model::ids::ServiceId;
use mesh_core::state::Service;

/// A line for each service that runs elsewhere than its manifest's primary region.
pub fn lines(services: &BTreeMap<ServiceId, Service>) -> String {
    services.iter().filter_map(|(id, service)| Some(format!("  {}\n", line(id, service)?))).collect()
}

/// Also `None` during a run, which may move the service.
pub fn line(id: &ServiceId, service: &Service) -> Option<String> {
    let home = service.manifest.primary().filter(|home| **home != service.active)?;
    let idle = service.current_run.is_none();
    let loss = match service.unreconciled().next() {
        Some(left) => format!(", but does not bring back lost writes (`meshctl run resolve {}`)", left.run),
        None if service.closing.is_empty() => " without loss".to_owned(),
        None => String::new(),
    };
    idle.then(|| {
        format!(
            "{id} is not in {home}, its primary region: when {home} is healthy again, `meshctl failback {id}` moves it \
             back{loss}"
        )
    })
}
