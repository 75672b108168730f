//! Moving a name without Route 53's control plane: the agents' answers decide, and the zone's name servers show it.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use hickory_proto::rr::RecordType;
use mesh_core::health::signal::NameDrift;
use mesh_core::manifest::{RecordData, RecordSet, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::Observation;
use mesh_provider_api::records::{normal_name, normal_set};
use mesh_providers::aws::error::ReadError;
use mesh_providers::dns::{self, asked_for, wire_kind};
use serde_json::json;
use tokio::time::timeout;

use super::{Records, health};
use crate::dns::provider::zone::Listing;

/// A delegation set has four.
const SERVERS_MAX: usize = 8;
const DNS_PORT: u16 = 53;
/// Route 53's control plane may be lost with a region, so its answer is used only if it arrives within this time.
const CONTROL_PLANE_WITHIN: Duration = Duration::from_secs(2);

impl Records {
    /// Before anything is fenced: would the name follow the agents of this region?
    pub(crate) async fn look_at_steered(&self, zone_id: &str, record: &str, sets: &[RecordSet]) -> Observation {
        let has_own_check = |set: &RecordSet| set.health_check_id.is_some();
        if !self.answers_checks && !sets.iter().all(has_own_check) {
            return Observation::blocked(format!(
                "this agent answers no health checks, so {record} would not follow: set `[traffic] listen` in the \
                 configuration of every agent"
            ));
        }
        let servers = match self.reachable_authorities(record).await {
            Ok(servers) => servers,
            Err(reason) => return Observation::Unreadable { reason },
        };
        let listed = timeout(CONTROL_PLANE_WITHIN, self.route53().list(zone_id, record)).await.ok();
        match set_up(record, sets, listed) {
            Ok(note) => {
                let read_back = json!({ "note": note, "servers": servers.len() });
                Observation::Satisfied { read_back: read_back.to_string() }
            }
            Err(observation) => observation,
        }
    }

    /// The zone's name servers, if at least one answers this agent. Only they show that the name has moved.
    pub(super) async fn reachable_authorities(&self, record: &str) -> Result<Vec<SocketAddr>, String> {
        let (servers, asked) = (self.authorities(record).await?, asked_for(record));
        let answers = join_all(servers.iter().map(|server| dns::values(*server, &asked, RecordType::A))).await;
        if let Some(Err(trouble)) = answers.iter().find(|_| answers.iter().all(Result::is_err)) {
            return Err(unanswered(record, &String::from(trouble.clone())));
        }
        Ok(servers)
    }

    /// Do the zone's name servers answer these sets by now?
    pub(crate) async fn observe_steered(&self, record: &str, sets: &[RecordSet]) -> Observation {
        match self.compare_answers(record, sets).await {
            Ok(Comparison::Equal { servers }) => {
                Observation::Satisfied { read_back: json!({ "sets": sets, "shown_by": servers }).to_string() }
            }
            Ok(Comparison::Different { server, answer }) => Observation::Pending {
                note: format!(
                    "{server} still answers {answer} for {record}: it follows the health checks within about 30 s"
                ),
            },
            Err(reason) => Observation::Unreadable { reason },
        }
    }

    /// Intact failover sets can still lead to the wrong region: a firewall may block the health checkers, or somebody may
    /// have disabled or inverted a health check.
    pub(crate) async fn answer_drift(
        &self,
        name: &TrafficRecord,
        active: &RegionId,
    ) -> Result<Option<NameDrift>, String> {
        let record = &name.record;
        let sets = name.active.get(active).ok_or_else(|| format!("{record} has no record sets for {active}"))?;
        Ok(match self.compare_answers(record, sets).await? {
            Comparison::Equal { .. } => None,
            // Without the answer, which varies for a load balancer: a new text would be a new commit.
            Comparison::Different { .. } => Some(NameDrift::from(format!(
                "{record} does not lead to {active}, although its failover sets are intact. Check that its health checks are \
                 enabled and reach the agents"
            ))),
        })
    }

    async fn compare_answers(&self, record: &str, sets: &[RecordSet]) -> Result<Comparison, String> {
        let (servers, asked) = (self.authorities(record).await?, asked_for(record));
        let mut equal = BTreeSet::new();
        for set in sets {
            let (wanted, kind) = (self.wanted(set).await?, wire_kind(set.kind));
            let answers = join_all(servers.iter().map(|server| dns::values(*server, &asked, kind))).await;
            let (mut answered, mut last_error) = (0, String::new());
            for (server, answer) in servers.iter().zip(answers) {
                match answer {
                    Ok(values) if wanted.is_shown(&values) => {
                        answered += 1;
                        equal.insert(server.to_string());
                    }
                    Ok(values) => {
                        let answer = if values.is_empty() { "nothing".to_owned() } else { values.join(", ") };
                        return Ok(Comparison::Different { server: *server, answer });
                    }
                    Err(error) => last_error = error.into(),
                }
            }
            // A few name servers may be down without harm, because resolvers ask the others.
            if answered * 2 < servers.len() {
                return Err(unanswered(record, &last_error));
            }
        }
        Ok(Comparison::Equal { servers: equal })
    }

    async fn wanted(&self, set: &RecordSet) -> Result<Wanted, String> {
        match &normal_set(set).data {
            RecordData::Values { values, .. } => Ok(Wanted::Exactly(values.iter().cloned().collect())),
            RecordData::Alias { dns_name, .. } => {
                let addresses: Vec<IpAddr> = self.resolver.addresses(dns_name).await.map_err(String::from)?;
                Ok(Wanted::OneOf(addresses.iter().map(ToString::to_string).collect()))
            }
        }
    }

    /// The name servers of the zone that the name lies in, as DNS has them.
    async fn authorities(&self, record: &str) -> Result<Vec<SocketAddr>, String> {
        if !self.name_servers.is_empty() {
            return Ok(self.name_servers.iter().copied().take(SERVERS_MAX).collect());
        }
        let mut zone = record.strip_prefix("*.").unwrap_or(record);
        loop {
            let names = self.resolver.values(zone, RecordType::NS).await.map_err(String::from)?;
            if !names.is_empty() {
                let found = join_all(names.iter().take(SERVERS_MAX).map(|name| self.resolver.addresses(name))).await;
                let first = found.into_iter().filter_map(|ips| ips.ok()?.first().copied());
                let servers: Vec<SocketAddr> = first.map(|ip| SocketAddr::new(ip, DNS_PORT)).collect();
                return match servers.is_empty() {
                    true => Err(format!("no name server of {zone} resolves: {}", names.join(", "))),
                    false => Ok(servers),
                };
            }
            zone = match zone.split_once('.') {
                Some((_, above)) if above.contains('.') => above,
                _ => return Err(format!("no resolver knows the name servers of {record}")),
            };
        }
    }
}

/// Checks with Route 53's control plane that the name's failover sets exist. `listed` is `None` if it did not answer in
/// time.
fn set_up(
    record: &str,
    sets: &[RecordSet],
    listed: Option<Result<Listing, ReadError>>,
) -> Result<&'static str, Observation> {
    match listed {
        Some(Ok(listing)) => match health::differs(record, &sets.iter().collect::<Vec<_>>(), &listing) {
            Some(reason) => Err(Observation::blocked(format!("{reason}: `meshctl traffic init` creates them"))),
            None => Ok("its failover sets exist"),
        },
        // The control plane answered with an error, so it is unknown whether the name was ever set up.
        Some(Err(error @ (ReadError::Denied { .. } | ReadError::NotFound(_)))) => Err(error.into()),
        Some(Err(ReadError::Unreadable(_))) | None => Ok("Route 53's control plane does not answer, and is not needed"),
    }
}

fn unanswered(record: &str, error: &str) -> String {
    format!(
        "no name server answered the query for {record}: {error}. Open UDP and TCP port 53 from the agents. If their VPC has a \
         private zone of the same name, set `[dns] route53_nameservers` to the name servers of the public one"
    )
}

/// The answers of a zone's name servers, compared with record sets.
enum Comparison {
    Equal { servers: BTreeSet<String> },
    Different { server: SocketAddr, answer: String },
}

/// What a name server has to answer.
enum Wanted {
    Exactly(BTreeSet<String>),
    /// A load balancer has more addresses than one answer holds, and they change.
    OneOf(BTreeSet<String>),
}

impl Wanted {
    fn is_shown(&self, values: &[String]) -> bool {
        match self {
            Self::Exactly(wanted) => values.iter().map(|value| normal_name(value)).collect::<BTreeSet<_>>() == *wanted,
            Self::OneOf(wanted) => values.iter().any(|value| wanted.contains(value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_balancer_is_recognised_by_any_address_and_fixed_values_by_all() {
        let set = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect::<BTreeSet<_>>();
        let values = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect::<Vec<_>>();
        let balancer = Wanted::OneOf(set(&["192.0.2.1", "192.0.2.2"]));
        assert!(balancer.is_shown(&values(&["192.0.2.2", "192.0.2.3"])));
        assert!(!balancer.is_shown(&values(&["192.0.2.4"])) && !balancer.is_shown(&[]));
        let fixed = Wanted::Exactly(set(&["192.0.2.1", "192.0.2.2"]));
        assert!(fixed.is_shown(&values(&["192.0.2.2", "192.0.2.1"])));
        assert!(!fixed.is_shown(&values(&["192.0.2.1"])));
    }

    #[test]
    fn a_control_plane_that_does_not_answer_stops_no_failover_and_one_that_refuses_does() {
        let looked = |listed| set_up("api.example.com", &[], listed).is_ok();
        assert!(looked(None));
        assert!(looked(Some(Err(ReadError::Unreadable("ListResourceRecordSets: status 503".to_owned())))));
        assert!(!looked(Some(Err(ReadError::denied("ListResourceRecordSets", "AccessDenied")))));
        assert!(!looked(Some(Err(ReadError::NotFound("ListResourceRecordSets: NoSuchHostedZone".to_owned())))));
    }

    #[test]
    fn a_wildcard_is_asked_for_by_a_name_below_it() {
        assert_eq!(asked_for("*.example.com"), "mesh-probe.example.com");
        assert_eq!(asked_for("api.example.com"), "api.example.com");
    }
}
