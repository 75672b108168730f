//! Is the table here active, and in one global table with the old region?

use std::collections::BTreeMap;

use mesh_core::model::aws::states::{State, of_dynamodb_replica, of_dynamodb_table};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::Observation;
use serde_json::json;

use super::client::Table;

pub(super) fn observe(found: &Table, table: &str, here: &RegionId, from: &RegionId) -> Observation {
    let blocked = |reason: String| Observation::blocked(reason);
    let status = &found.status;
    match of_dynamodb_table(status) {
        Some(State::Serving) => {}
        Some(State::Passing) => return Observation::Pending { note: format!("table {table} here is {status}") },
        Some(State::Stuck) | None => return blocked(format!("table {table} here is {status}, and does not serve")),
    }
    if let Some(status) = found.replicas.get(here.as_str()) {
        match of_dynamodb_replica(status) {
            Some(State::Serving) => {}
            Some(State::Passing) => {
                return Observation::Pending { note: format!("the replica of {table} here is {status}") };
            }
            Some(State::Stuck) | None => return blocked(format!("the replica of {table} here is {status}")),
        }
    }
    match found.replicas.get(from.as_str()).map(String::as_str) {
        None => {
            let others: Vec<_> =
                found.replicas.keys().map(String::as_str).filter(|region| *region != here.as_str()).collect();
            let others = if others.is_empty() { "no other region".to_owned() } else { others.join(", ") };
            return blocked(format!(
                "table {table} here is not a replica of the one in {from}, it replicates with {others}: what was written there \
                 is not here"
            ));
        }
        Some(status) => match of_dynamodb_replica(status) {
            Some(State::Serving) | None => {}
            Some(State::Passing) => {
                return Observation::Pending { note: format!("the replica of {table} in {from} is {status}") };
            }
            // A lost region is the reason for the failover, so it does not block it.
            Some(State::Stuck) if status == "REGION_DISABLED" => {}
            Some(State::Stuck) => {
                return blocked(format!(
                    "the replica of {table} in {from} is {status}: it has stopped replicating, and what was written there \
                     since is not here"
                ));
            }
        },
    }
    let mut replicas: BTreeMap<&str, &str> =
        found.replicas.iter().map(|(region, status)| (region.as_str(), status.as_str())).collect();
    replicas.entry(here.as_str()).or_insert(found.status.as_str());
    Observation::Satisfied { read_back: json!({ "status": found.status, "replicas": replicas }).to_string() }
}
