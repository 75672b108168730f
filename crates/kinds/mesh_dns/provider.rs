//! Names that agents answer themselves. No call is made: the committed intent changes what each agent answers, and the
//! step is done when every reachable name server of the zone shows it.
//!
//! `TXT _mesh.NAME` shows a mark of the records, since weighted answers do not reveal which weights are in force.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::health::signal::NameDrift;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::{Steer, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{Job, Observation, WARNINGS};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::config::validate::NAME_SERVERS_MAX;
use mesh_provider_api::records::{mark, token_name};
use mesh_providers::aws::error::ReadError;
use mesh_providers::dns;
use mesh_providers::kind::{Context, Kind};
use mesh_providers::survey::{Scene, preflight};
use serde_json::json;

/// The answers of a zone's name servers for one name.
struct Shown {
    marks: BTreeMap<String, Option<String>>,
    silent: Vec<String>,
}

/// By the zone's name: its name servers, each with the address at which its agent answers.
pub(crate) struct NameServers(BTreeMap<String, BTreeMap<String, SocketAddr>>);

#[async_trait]
impl Kind for NameServers {
    type Resource = TrafficRecord;
    type Step = DnsStep;

    const CALLS_AWS: bool = false;

    async fn new(context: &Context) -> Self {
        Self(context.config.name_servers.clone())
    }

    async fn observe(&self, job: &Job, _: &Self::Step, _: Option<&str>) -> Result<Observation, ReadError> {
        Ok(self.look(job).await)
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        let mut findings = Vec::new();
        for traffic in &examination.manifest.traffic {
            if traffic.steer == Steer::MeshDns {
                let subject = format!("{} dns {}", scene.region, traffic.record);
                let check = DnsStep::MeshDnsCheck {
                    zone: traffic.zone_id.clone(),
                    record: traffic.record.clone(),
                    sets: Vec::new(),
                };
                findings.extend(
                    preflight::run(scene, examination, &subject, Action::Resource(ResourceStep::Dns(check))).await.0,
                );
            }
        }
        findings
    }

    async fn drift(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<NameDrift>, ReadError> {
        self.astray(traffic, active).await.map_err(ReadError::Unreadable)
    }
}

impl NameServers {
    async fn look(&self, job: &Job) -> Observation {
        let Action::Resource(ResourceStep::Dns(
            DnsStep::MeshDnsCheck { zone, record, sets } | DnsStep::MeshDnsAnswer { zone, record, sets },
        )) = &job.action
        else {
            return Observation::blocked(format!("{} answers no name", job.action.name()));
        };
        let wanted = job.action.mutates().then(|| mark(sets));
        let Shown { marks, silent } = match self.ask(zone, record).await {
            Ok(shown) => shown,
            Err(reason) => return Observation::blocked(reason),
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
        let warnings = silent.iter().map(|why| Problem::new(format!("name server {why}"), harm));
        let answered_by: Vec<&String> = marks.keys().collect();
        let read_back = json!({ "answered_by": answered_by, WARNINGS: warnings.collect::<Vec<_>>() });
        Observation::Satisfied { read_back: read_back.to_string() }
    }

    pub(crate) async fn astray(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<NameDrift>, String> {
        let wanted = traffic.active.get(active).map(|sets| mark(sets));
        let Shown { marks, silent } =
            self.ask(&traffic.zone_id, &traffic.record).await.map_err(|problem| problem.to_string())?;
        if marks.is_empty() {
            return Err(silent.join("; "));
        }
        let other = marks.iter().find(|(_, shown)| **shown != wanted);
        Ok(other
            .map(|(server, _)| format!("{server} does not answer {} as committed for {active}", traffic.record).into()))
    }

    async fn ask(&self, zone: &str, record: &str) -> Result<Shown, Problem> {
        let Some(servers) = self.0.get(zone) else {
            return Err(Problem::new(
                format!("this agent's configuration has no name servers for zone {zone}"),
                format!("add [name_server.zones.\"{zone}\"], and restart it"),
            ));
        };
        let name = &token_name(record);
        let asked = join_all(
            servers
                .iter()
                .take(NAME_SERVERS_MAX)
                .map(|(server, at)| async move { (server, dns::txt(*at, name).await) }),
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
