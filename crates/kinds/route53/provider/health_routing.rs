//! Routing without Route 53's control plane: the agents' health responses select the region, and queries to the zone's
//! name servers confirm it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use hickory_proto::rr::RecordType;
use mesh_core::health::signal::DnsDrift;
use mesh_core::manifest::{RecordData, RecordSet, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_provider_api::records::{normalize_name, normalize_set};
use mesh_providers::aws::error::ReadError;
use mesh_providers::dns::{self, query_name, record_type};
use mesh_providers::read_back::with_warnings;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::Route53Provider;
use super::health::{self, CheckerStatus};
use crate::dns::provider::zone::RecordListing;

/// A delegation set has four.
const SERVERS_MAX: usize = 8;
const DNS_PORT: u16 = 53;
/// Route 53's control plane may be lost with a region, so its answer is used only if it arrives within this time.
const CONTROL_PLANE_TIMEOUT: Duration = Duration::from_secs(2);

impl Route53Provider {
    /// The preflight check that this region's agents can route the DNS name.
    pub(crate) async fn check_health_routing(
        &self,
        job: &Job,
        zone_id: &str,
        record: &str,
        sets: &[RecordSet],
    ) -> ResourceObservation {
        let has_own_check = |set: &RecordSet| set.health_check_id.is_some();
        if !self.serves_health_checks && !sets.iter().all(has_own_check) {
            return ResourceObservation::blocked(format!(
                "this agent answers no health checks, so {record} would not be rerouted: set `[traffic] listen` \
                 in the configuration of every agent"
            ));
        }
        let servers = match self.reachable_authorities(record).await {
            Ok(servers) => servers,
            Err(reason) => return ResourceObservation::Unreadable { reason },
        };
        let deadline = Instant::now() + CONTROL_PLANE_TIMEOUT;
        let listed = timeout_at(deadline, self.route53().list(zone_id, record)).await.ok();
        // A failover spends neither time nor Route 53's request quota on the status of health checks.
        let checks = match &listed {
            Some(Ok(listing)) if job.is_dry_run() => health::checks_by_region(listing),
            Some(_) | None => BTreeMap::new(),
        };
        match check_setup(record, sets, listed) {
            Ok(note) => {
                let read_back = json!({ "note": note, "servers": servers.len() });
                let warnings = self.health_check_warnings(&checks, deadline).await;
                with_warnings(ResourceObservation::Satisfied { read_back: read_back.to_string() }, &warnings)
            }
            Err(observation) => observation,
        }
    }

    /// The health checks that reach no agent, or whose status cannot be read before the deadline.
    async fn health_check_warnings(&self, checks: &BTreeMap<String, String>, deadline: Instant) -> Vec<Problem> {
        let mut warnings = Vec::new();
        for (region, check) in checks {
            let unknown = |reason: &str| Problem::from(format!("cannot read the status of {check}: {reason}"));
            let problem = match timeout_at(deadline, self.route53().health_status(check)).await {
                Ok(Ok(reports)) => match health::checker_status(&reports) {
                    CheckerStatus::Fail(reason) => health::unreachable_agents(check, &reason),
                    CheckerStatus::NoData => unknown("it has sent no request yet"),
                    // The step does not name the active region. Drift detection reports traffic that goes elsewhere.
                    CheckerStatus::Pass | CheckerStatus::Refused => continue,
                },
                Ok(Err(error)) => unknown(&error.reason()),
                Err(_) => unknown("the request timed out"),
            };
            warnings.push(problem.context(format!("health check of {region}")));
        }
        warnings
    }

    /// The zone's name servers, if at least one answers this agent. Only they show that the name has moved.
    pub(super) async fn reachable_authorities(&self, record: &str) -> Result<Vec<SocketAddr>, String> {
        let (servers, qname) = (self.authoritative_servers(record).await?, query_name(record));
        let answers = join_all(servers.iter().map(|server| dns::values(*server, &qname, RecordType::A))).await;
        if let Some(Err(error)) = answers.iter().find(|_| answers.iter().all(Result::is_err)) {
            return Err(no_answer_message(record, &String::from(error.clone())));
        }
        Ok(servers)
    }

    /// Observes whether the zone's name servers return these sets.
    pub(crate) async fn observe_health_routing(&self, record: &str, sets: &[RecordSet]) -> ResourceObservation {
        match self.compare_answers(record, sets).await {
            Ok(Comparison::Equal { servers }) => {
                ResourceObservation::Satisfied { read_back: json!({ "sets": sets, "shown_by": servers }).to_string() }
            }
            Ok(Comparison::Different { server, answer }) => ResourceObservation::Pending {
                note: format!(
                    "{server} still answers {answer} for {record}: it follows the health checks within about 30 s"
                ),
            },
            Err(reason) => ResourceObservation::Unreadable { reason },
        }
    }

    /// Intact failover sets can still lead to the wrong region: a firewall may block the health checkers, or somebody may
    /// have disabled or inverted a health check.
    pub(crate) async fn answer_drift(
        &self,
        name: &TrafficRecord,
        active: &RegionId,
    ) -> Result<Option<DnsDrift>, String> {
        let record = &name.record;
        let sets = name.active.get(active).ok_or_else(|| format!("{record} has no record sets for {active}"))?;
        Ok(match self.compare_answers(record, sets).await? {
            Comparison::Equal { .. } => None,
            // Without the answer, which varies for a load balancer: a new text would be a new commit.
            Comparison::Different { .. } => Some(DnsDrift::from(format!(
                "{record} does not resolve to {active}, although its failover sets are intact. Check that its \
                 health checks are enabled and reach the agents"
            ))),
        })
    }

    async fn compare_answers(&self, record: &str, sets: &[RecordSet]) -> Result<Comparison, String> {
        let (servers, qname) = (self.authoritative_servers(record).await?, query_name(record));
        let mut equal = BTreeSet::new();
        for set in sets {
            let (expected, kind) = (self.expected_answer(set).await?, record_type(set.kind));
            let answers = join_all(servers.iter().map(|server| dns::values(*server, &qname, kind))).await;
            let (mut answered, mut last_error) = (0, String::new());
            for (server, answer) in servers.iter().zip(answers) {
                match answer {
                    Ok(values) if expected.matches(&values) => {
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
            // A few name servers may be down without harm, because resolvers query the others.
            if answered * 2 < servers.len() {
                return Err(no_answer_message(record, &last_error));
            }
        }
        Ok(Comparison::Equal { servers: equal })
    }

    async fn expected_answer(&self, set: &RecordSet) -> Result<ExpectedAnswer, String> {
        match &normalize_set(set).data {
            RecordData::Values { values, .. } => Ok(ExpectedAnswer::Exactly(values.iter().cloned().collect())),
            RecordData::Alias { dns_name, .. } => {
                let addresses: Vec<IpAddr> = self.resolver.addresses(dns_name).await.map_err(String::from)?;
                Ok(ExpectedAnswer::OneOf(addresses.iter().map(ToString::to_string).collect()))
            }
        }
    }

    /// The authoritative name servers of the record's zone, resolved through DNS.
    async fn authoritative_servers(&self, record: &str) -> Result<Vec<SocketAddr>, String> {
        if !self.name_servers.is_empty() {
            return Ok(self.name_servers.iter().copied().take(SERVERS_MAX).collect());
        }
        let mut zone = record.strip_prefix("*.").unwrap_or(record);
        loop {
            let names = self.resolver.values(zone, RecordType::NS).await.map_err(String::from)?;
            if !names.is_empty() {
                let resolved = join_all(names.iter().take(SERVERS_MAX).map(|name| self.resolver.addresses(name))).await;
                let first = resolved.into_iter().filter_map(|ips| ips.ok()?.first().copied());
                let servers: Vec<SocketAddr> = first.map(|ip| SocketAddr::new(ip, DNS_PORT)).collect();
                return match servers.is_empty() {
                    true => Err(format!("no name server of {zone} resolves: {}", names.join(", "))),
                    false => Ok(servers),
                };
            }
            zone = match zone.split_once('.') {
                Some((_, parent)) if parent.contains('.') => parent,
                _ => return Err(format!("no resolver returned the name servers of {record}")),
            };
        }
    }
}

/// Checks with Route 53's control plane that the name's failover sets exist. `listed` is `None` if it did not answer in
/// time.
fn check_setup(
    record: &str,
    sets: &[RecordSet],
    listed: Option<Result<RecordListing, ReadError>>,
) -> Result<&'static str, ResourceObservation> {
    match listed {
        Some(Ok(listing)) => match health::failover_set_mismatch(record, &sets.iter().collect::<Vec<_>>(), &listing) {
            Some(reason) => Err(ResourceObservation::blocked(format!("{reason}: `meshctl traffic init` creates them"))),
            None => Ok("its failover sets exist"),
        },
        // The control plane answered with an error, so it is unknown whether the name was ever set up.
        Some(Err(error @ (ReadError::Denied { .. } | ReadError::NotFound(_)))) => Err(error.into()),
        Some(Err(ReadError::Unreadable(_))) | None => Ok("Route 53's control plane does not answer, and is not needed"),
    }
}

fn no_answer_message(record: &str, error: &str) -> String {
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
enum ExpectedAnswer {
    Exactly(BTreeSet<String>),
    /// A load balancer has more addresses than one answer holds, and they change.
    OneOf(BTreeSet<String>),
}

impl ExpectedAnswer {
    fn matches(&self, values: &[String]) -> bool {
        match self {
            Self::Exactly(expected) => {
                values.iter().map(|value| normalize_name(value)).collect::<BTreeSet<_>>() == *expected
            }
            Self::OneOf(expected) => values.iter().any(|value| expected.contains(value)),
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
        let balancer = ExpectedAnswer::OneOf(set(&["192.0.2.1", "192.0.2.2"]));
        assert!(balancer.matches(&values(&["192.0.2.2", "192.0.2.3"])));
        assert!(!balancer.matches(&values(&["192.0.2.4"])) && !balancer.matches(&[]));
        let fixed = ExpectedAnswer::Exactly(set(&["192.0.2.1", "192.0.2.2"]));
        assert!(fixed.matches(&values(&["192.0.2.2", "192.0.2.1"])));
        assert!(!fixed.matches(&values(&["192.0.2.1"])));
    }

    #[test]
    fn a_control_plane_that_does_not_answer_stops_no_failover_and_one_that_refuses_does() {
        let passes = |listed| check_setup("api.example.com", &[], listed).is_ok();
        assert!(passes(None));
        assert!(passes(Some(Err(ReadError::Unreadable("ListResourceRecordSets: status 503".to_owned())))));
        assert!(!passes(Some(Err(ReadError::denied("ListResourceRecordSets", "AccessDenied")))));
        assert!(!passes(Some(Err(ReadError::NotFound("ListResourceRecordSets: NoSuchHostedZone".to_owned())))));
    }

    #[test]
    fn a_wildcard_is_queried_by_a_name_below_it() {
        assert_eq!(query_name("*.example.com"), "mesh-probe.example.com");
        assert_eq!(query_name("api.example.com"), "api.example.com");
    }
}
