//! Checks that the local table is active, and in one global table with the old region.

use std::collections::BTreeMap;

use mesh_core::model::aws::states::{Availability, of_dynamodb_replica, of_dynamodb_table};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::ResourceObservation;
use serde_json::json;

use super::client::Table;

pub(super) fn observe(
    description: &Table,
    table: &str,
    local_region: &RegionId,
    from: &RegionId,
) -> ResourceObservation {
    let blocked = |reason: String| ResourceObservation::blocked(reason);
    let status = &description.status;
    match of_dynamodb_table(status) {
        Some(Availability::Serving) => {}
        Some(Availability::Transient) => {
            return ResourceObservation::Pending { note: format!("table {table} here is {status}") };
        }
        Some(Availability::Stuck) | None => {
            return blocked(format!("table {table} here is {status}, and does not serve"));
        }
    }
    if let Some(status) = description.replicas.get(local_region.as_str()) {
        match of_dynamodb_replica(status) {
            Some(Availability::Serving) => {}
            Some(Availability::Transient) => {
                return ResourceObservation::Pending { note: format!("the replica of {table} here is {status}") };
            }
            Some(Availability::Stuck) | None => return blocked(format!("the replica of {table} here is {status}")),
        }
    }
    match description.replicas.get(from.as_str()).map(String::as_str) {
        None => {
            let others: Vec<_> = description
                .replicas
                .keys()
                .map(String::as_str)
                .filter(|region| *region != local_region.as_str())
                .collect();
            let others = if others.is_empty() { "no other region".to_owned() } else { others.join(", ") };
            return blocked(format!(
                "table {table} here is not a replica of the one in {from}, it replicates with {others}: what was written there \
                 is not here"
            ));
        }
        Some(status) => match of_dynamodb_replica(status) {
            Some(Availability::Serving) | None => {}
            Some(Availability::Transient) => {
                return ResourceObservation::Pending { note: format!("the replica of {table} in {from} is {status}") };
            }
            // A lost region is the reason for the failover, so it does not block it.
            Some(Availability::Stuck) if status == "REGION_DISABLED" => {}
            Some(Availability::Stuck) => {
                return blocked(format!(
                    "the replica of {table} in {from} is {status}: it has stopped replicating, and what was written there \
                     since is not here"
                ));
            }
        },
    }
    let mut replicas: BTreeMap<&str, &str> =
        description.replicas.iter().map(|(region, status)| (region.as_str(), status.as_str())).collect();
    replicas.entry(local_region.as_str()).or_insert(description.status.as_str());
    ResourceObservation::Satisfied {
        read_back: json!({ "status": description.status, "replicas": replicas }).to_string(),
    }
}
