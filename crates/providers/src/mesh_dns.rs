//! Names that agents answer themselves. No call is made: the committed intent changes what each agent answers, and the
//! step is done when every reachable name server of the zone shows it.
//!
//! `TXT _mesh.NAME` shows a mark of the records, since weighted answers do not reveal which weights are in force.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use futures::future::join_all;
use mesh_core::health::signal::NameDrift;
use mesh_core::manifest::{RecordSet, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{Job, Observation, WARNINGS};
use mesh_core::plan::{Action, DnsStep};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::dns;
use crate::zone::name::{describe, normal_set, token_name};

/// Name servers of one zone.
const SERVERS_MAX: usize = 16;
const MARK_BYTES: usize = 8;

/// By the zone's name: its name servers, each with the address at which its agent answers.
#[derive(Clone, Debug, Default)]
pub struct Zones(pub BTreeMap<String, BTreeMap<String, SocketAddr>>);

/// Validates the configured zones, and returns the first problem.
pub fn fault(zones: &BTreeMap<String, BTreeMap<String, SocketAddr>>) -> Option<String> {
    let (zone, _) = zones.iter().find(|(_, servers)| !(1..=SERVERS_MAX).contains(&servers.len()))?;
    Some(format!("zone {zone} must name 1 to {SERVERS_MAX} name servers"))
}

/// A hash of the records that does not depend on their order and spelling.
pub fn mark(sets: &[RecordSet]) -> String {
    let mut sets: Vec<String> = sets.iter().map(|set| describe(&normal_set(set))).collect();
    sets.sort_unstable();
    hex::encode(Sha256::digest(sets.join("\n")).split_at(MARK_BYTES).0)
}

/// The answers of a zone's name servers for one name.
struct Shown {
    marks: BTreeMap<String, Option<String>>,
    silent: Vec<String>,
}

impl Zones {
    pub(crate) async fn observe(&self, job: &Job) -> Observation {
        let Action::Dns(DnsStep::MeshDnsCheck { zone, record, sets } | DnsStep::MeshDnsAnswer { zone, record, sets }) =
            &job.action
        else {
            return Observation::Blocked { reason: format!("{} answers no name", job.action.name()) };
        };
        let wanted = job.action.mutates().then(|| mark(sets));
        let Shown { marks, silent } = match self.ask(zone, record).await {
            Ok(shown) => shown,
            Err(reason) => return Observation::Blocked { reason },
        };
        if marks.is_empty() {
            return Observation::Unreadable { reason: silent.join("; ") };
        }
        let differs = |shown: &Option<String>| match &wanted {
            Some(wanted) => shown.as_ref() != Some(wanted),
            None => shown.is_none(),
        };
        if let Some((server, _)) = marks.iter().find(|(_, shown)| differs(shown)) {
            return Observation::Pending {
                note: format!(
                    "name server {server} does not answer {record} as committed yet; if this lasts, its agent hears no leader: \
                     close its port 53, so that resolvers ask the other name servers"
                ),
            };
        }
        let harm = match wanted {
            Some(_) => "if clients still reach it, it may lead them to the old region: close its port 53",
            None => "clients wait for it before they ask another one",
        };
        let warnings = silent.iter().map(|why| format!("name server {why}; {harm}"));
        let answered_by: Vec<&String> = marks.keys().collect();
        let read_back = json!({ "answered_by": answered_by, WARNINGS: warnings.collect::<Vec<_>>() });
        Observation::Satisfied { read_back: read_back.to_string() }
    }

    pub(crate) async fn astray(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<NameDrift>, String> {
        let wanted = traffic.active.get(active).map(|sets| mark(sets));
        let Shown { marks, silent } = self.ask(&traffic.zone_id, &traffic.record).await?;
        if marks.is_empty() {
            return Err(silent.join("; "));
        }
        let other = marks.iter().find(|(_, shown)| **shown != wanted);
        Ok(other
            .map(|(server, _)| format!("{server} does not answer {} as committed for {active}", traffic.record).into()))
    }

    async fn ask(&self, zone: &str, record: &str) -> Result<Shown, String> {
        let Some(servers) = self.0.get(zone) else {
            return Err(format!(
                "this agent's configuration has no name servers for zone {zone}; add [name_server.zones.\"{zone}\"], and restart it"
            ));
        };
        let name = &token_name(record);
        let asked = join_all(
            servers.iter().take(SERVERS_MAX).map(|(server, at)| async move { (server, dns::txt(*at, name).await) }),
        );
        let mut shown = Shown { marks: BTreeMap::new(), silent: Vec::new() };
        for (server, answer) in asked.await {
            match answer {
                Ok(values) => drop(shown.marks.insert(server.clone(), values.into_iter().next())),
                Err(reason) => shown.silent.push(format!("{server} does not answer: {reason}")),
            }
        }
        Ok(shown)
    }
}
