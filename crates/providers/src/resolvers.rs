//! Checks whether this region's resolvers, which its applications also use, point to the new region yet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use futures::future::join_all;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet};
use mesh_core::plan::job::Observation;
use mesh_provider_api::records::normal_set;
use serde_json::json;

use crate::dns::{self, Resolver, asked_for, wire_kind};
use crate::trouble::Trouble;

/// A resolver that does not answer is only reported, because clients ask the next one.
pub(crate) async fn observe(resolver: &Resolver, names: &BTreeMap<String, Vec<RecordSet>>) -> Observation {
    let servers = match resolver.servers().await {
        Ok(servers) => servers,
        Err(trouble) => return unanswered(&[trouble.into()]),
    };
    let (mut follow, mut silent) = (Vec::new(), Vec::new());
    for (server, seen) in servers.iter().zip(join_all(servers.iter().map(|server| behind(*server, names))).await) {
        match seen {
            Ok(Some(note)) => return Observation::Pending { note },
            Ok(None) => follow.push(server.to_string()),
            Err(trouble) => silent.push(String::from(trouble)),
        }
    }
    if follow.is_empty() {
        return unanswered(&silent);
    }
    let note = format!("resolver {} leads to the new region", follow.join(", "));
    Observation::Satisfied { read_back: json!({ "note": note, "silent": silent }).to_string() }
}

/// Not `Unreadable`: that would count against a failover, which does not need this step.
fn unanswered(reasons: &[String]) -> Observation {
    Observation::Pending { note: format!("no resolver answers: {}", reasons.join("; ")) }
}

/// The first name that `server` does not answer as wanted yet, in words.
async fn behind(server: SocketAddr, names: &BTreeMap<String, Vec<RecordSet>>) -> Result<Option<String>, Trouble> {
    for (record, sets) in names {
        for kind in sets.iter().map(|set| set.kind).collect::<BTreeSet<RecordKind>>() {
            let shown = dns::values(server, &asked_for(record), wire_kind(kind)).await?;
            let mut wanted = Vec::new();
            for set in sets.iter().filter(|set| set.kind == kind) {
                wanted.extend(match normal_set(set).data {
                    RecordData::Values { values, .. } => values,
                    RecordData::Alias { dns_name, .. } => dns::values(server, &dns_name, wire_kind(kind)).await?,
                });
            }
            // A load balancer has more addresses than one answer holds, and may have none of one type.
            let follows = shown.iter().any(|value| wanted.contains(value)) || shown.is_empty() && wanted.is_empty();
            if !follows {
                let shown = if shown.is_empty() { "nothing".to_owned() } else { shown.join(", ") };
                return Ok(Some(format!("resolver {server} still answers {shown} for {record}")));
            }
        }
    }
    Ok(None)
}
