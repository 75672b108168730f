//! Checks whether this region's resolvers, which its applications also use, point to the new region yet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use futures::future::join_all;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet};
use mesh_core::plan::job::ResourceObservation;
use mesh_provider_api::records::normalize_set;
use serde_json::json;

use crate::dns::{self, Resolver, query_name, record_type};
use crate::probe_error::ProbeError;

/// A resolver that does not answer is only reported, because clients ask the next one.
pub(crate) async fn observe(resolver: &Resolver, names: &BTreeMap<String, Vec<RecordSet>>) -> ResourceObservation {
    let servers = match resolver.servers().await {
        Ok(servers) => servers,
        Err(error) => return unanswered(&[error.into()]),
    };
    let (mut updated, mut unresponsive) = (Vec::new(), Vec::new());
    for (server, result) in
        servers.iter().zip(join_all(servers.iter().map(|server| first_stale_name(*server, names))).await)
    {
        match result {
            Ok(Some(note)) => return ResourceObservation::Pending { note },
            Ok(None) => updated.push(server.to_string()),
            Err(error) => unresponsive.push(String::from(error)),
        }
    }
    if updated.is_empty() {
        return unanswered(&unresponsive);
    }
    let note = format!("resolver {} points to the new region", updated.join(", "));
    ResourceObservation::Satisfied { read_back: json!({ "note": note, "silent": unresponsive }).to_string() }
}

/// Not `Unreadable`: that would count against a failover, which does not need this step.
fn unanswered(reasons: &[String]) -> ResourceObservation {
    ResourceObservation::Pending { note: format!("no resolver answers: {}", reasons.join("; ")) }
}

/// Describes the first DNS name for which `server` still returns stale records.
async fn first_stale_name(
    server: SocketAddr,
    names: &BTreeMap<String, Vec<RecordSet>>,
) -> Result<Option<String>, ProbeError> {
    for (record, sets) in names {
        for kind in sets.iter().map(|set| set.kind).collect::<BTreeSet<RecordKind>>() {
            let actual = dns::values(server, &query_name(record), record_type(kind)).await?;
            let mut expected = Vec::new();
            for set in sets.iter().filter(|set| set.kind == kind) {
                expected.extend(match normalize_set(set).data {
                    RecordData::Values { values, .. } => values,
                    RecordData::Alias { dns_name, .. } => dns::values(server, &dns_name, record_type(kind)).await?,
                });
            }
            // A load balancer has more addresses than one answer holds, and may have none of one type.
            let is_updated =
                actual.iter().any(|value| expected.contains(value)) || actual.is_empty() && expected.is_empty();
            if !is_updated {
                let actual = if actual.is_empty() { "nothing".to_owned() } else { actual.join(", ") };
                return Ok(Some(format!("resolver {server} still answers {actual} for {record}")));
            }
        }
    }
    Ok(None)
}
