//! The steps on a DNS name: their parameters, roles and wording.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use mesh_model::ids::{RegionId, StepId};
use mesh_model::role::StepRole;
use serde::{Deserialize, Serialize};

use super::RecordStep;
use crate::dns::{RecordData, RecordSet, Routing, RoutingPolicy};
use crate::{StepProperties, StepSpec};

/// What one step does to one name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "type")]
pub enum DnsStep {
    /// Checks that Route 53 is reachable and would accept these record sets for the name.
    Route53Check { zone_id: String, record: String, sets: Vec<RecordSet> },
    /// Replaces all record sets of a name in one batch that also moves the fencing token.
    Route53Replace { zone_id: String, record: String, sets: Vec<RecordSet> },
    /// Creates the fencing token of a name if it has none; leaves its records alone.
    Route53CreateToken { zone_id: String, record: String },
    /// Calls CreateHealthCheck for `url`, which the agents of `region` serve, and waits until Route 53 reports their
    /// current response. `passes`: traffic goes to that region.
    Route53HealthCheck { region: RegionId, url: String, passes: bool },
    /// Replaces all record sets of a name by failover sets, and creates its fencing token if there is none. `health_check_steps`: the
    /// step that created the health check of each set, by set identifier.
    Route53SetUp { zone_id: String, record: String, sets: Vec<RecordSet>, health_check_steps: BTreeMap<String, StepId> },
    /// Checks that the agents' answers can move a name: the target's agents answer health checks, the zone's name
    /// servers answer, and the failover sets exist (if Route 53's control plane is reachable).
    HealthRoutingCheck { zone_id: String, record: String, sets: Vec<RecordSet> },
    /// Its committed intent changes what the agents answer to Route 53's health checks. Waits until the zone's name servers
    /// answer `sets`. Calls no control plane.
    HealthRoutingSwitch { zone_id: String, record: String, sets: Vec<RecordSet> },
    /// Checks that the zone's server accepts updates with this agent's key, and would accept these records for the
    /// name.
    DnsCheck { zone: String, record: String, sets: Vec<RecordSet> },
    /// Replaces all records of a name in one update. The server refuses it unless the name has the expected fencing token.
    DnsReplace { zone: String, record: String, sets: Vec<RecordSet> },
    /// Creates the fencing token of a name if it has none; leaves its records alone.
    DnsCreateToken { zone: String, record: String },
    /// Checks that agents answer queries for the name.
    MeshDnsCheck { zone: String, record: String, sets: Vec<RecordSet> },
    /// Its committed intent changes what agents answer. Waits until every responding name server of the zone returns
    /// the new answer.
    MeshDnsAnswer { zone: String, record: String, sets: Vec<RecordSet> },
}

impl StepSpec for DnsStep {
    fn name(&self) -> &'static str {
        match self {
            Self::Route53Check { .. } => "route53-check",
            Self::Route53Replace { .. } => "route53-replace",
            Self::Route53CreateToken { .. } => "route53-create-token",
            Self::Route53HealthCheck { .. } => "route53-health-check",
            Self::Route53SetUp { .. } => "route53-set-up",
            Self::HealthRoutingCheck { .. } => "health-routing-check",
            Self::HealthRoutingSwitch { .. } => "health-routing-switch",
            Self::DnsCheck { .. } => "dns-check",
            Self::DnsReplace { .. } => "dns-replace",
            Self::DnsCreateToken { .. } => "dns-create-token",
            Self::MeshDnsCheck { .. } => "mesh-dns-check",
            Self::MeshDnsAnswer { .. } => "mesh-dns-answer",
        }
    }

    fn resource(&self, _: &RegionId) -> String {
        match self {
            Self::Route53Check { zone_id, record, .. }
            | Self::Route53Replace { zone_id, record, .. }
            | Self::Route53CreateToken { zone_id, record }
            | Self::Route53SetUp { zone_id, record, .. }
            | Self::HealthRoutingCheck { zone_id, record, .. }
            | Self::HealthRoutingSwitch { zone_id, record, .. } => {
                format!("route53/{zone_id}/{record}")
            }
            Self::DnsCheck { zone, record, .. }
            | Self::DnsReplace { zone, record, .. }
            | Self::DnsCreateToken { zone, record }
            | Self::MeshDnsCheck { zone, record, .. }
            | Self::MeshDnsAnswer { zone, record, .. } => format!("dns/{zone}/{record}"),
            Self::Route53HealthCheck { url, .. } => url.clone(),
        }
    }

    fn details(&self, _: fn(Duration) -> String) -> String {
        let format_sets = |sets: &[RecordSet]| sets.iter().map(RecordSet::to_string).collect::<Vec<_>>().join("; ");
        match self {
            Self::Route53Replace { zone_id, record, sets } => {
                format!("{record} in zone {zone_id} becomes {}", format_sets(sets))
            }
            Self::Route53Check { zone_id, record, .. } => {
                format!(
                    "check that Route 53 answers and would accept the change of {record} in zone {zone_id}; changes nothing"
                )
            }
            Self::Route53CreateToken { zone_id, record } => format!("create TXT _mesh.{record} in zone {zone_id}"),
            Self::Route53HealthCheck { region, url, .. } => {
                format!("create a health check that probes the agents of {region} at {url}, unless one exists")
            }
            Self::Route53SetUp { zone_id, record, sets, .. } => {
                format!("{record} in zone {zone_id} becomes {}, each with its region's health check", format_sets(sets))
            }
            Self::DnsCheck { zone, record, .. } => {
                format!("check that the server of zone {zone} would accept the change of {record}; changes nothing")
            }
            Self::MeshDnsCheck { zone, record, .. } => {
                format!("check that the name servers of {zone} serve {record}; changes nothing")
            }
            Self::DnsReplace { zone, record, sets } | Self::MeshDnsAnswer { zone, record, sets } => {
                format!("{record} in zone {zone} becomes {}", format_sets(sets))
            }
            Self::DnsCreateToken { zone, record } => format!("create TXT _mesh.{record} in zone {zone}"),
            Self::HealthRoutingCheck { record, .. } => {
                format!("check that this region's agents answer the health checks of {record}; changes nothing")
            }
            Self::HealthRoutingSwitch { record, .. } => {
                format!(
                    "agents answer the health checks of {record} for this region, until its name servers return \
                     this region's records; no call to an AWS control plane"
                )
            }
        }
    }

    fn precondition(&self) -> &'static str {
        match self {
            Self::Route53Check { .. }
            | Self::Route53HealthCheck { .. }
            | Self::HealthRoutingCheck { .. }
            | Self::DnsCheck { .. }
            | Self::MeshDnsCheck { .. } => "none",
            Self::Route53Replace { .. } | Self::DnsReplace { .. } => {
                "the record's fencing token exists and is not newer than this run's"
            }
            Self::Route53CreateToken { .. } => "the zone exists and the name has records",
            Self::Route53SetUp { .. } => "its health checks exist and reflect the agents' responses",
            Self::HealthRoutingSwitch { .. } => "the failover sets of `meshctl traffic init` exist",
            Self::DnsCreateToken { .. } => "the name has records in the zone",
            Self::MeshDnsAnswer { .. } => "agents serve the zone",
        }
    }

    fn read_back(&self) -> &'static str {
        match self {
            Self::Route53Check { .. } => "the zone and the token exist, and no Route 53 rule prevents the change",
            Self::Route53Replace { .. } | Self::Route53SetUp { .. } => {
                "the change is INSYNC, and the token and every record set match this run's"
            }
            Self::Route53CreateToken { .. } => "the change is INSYNC and the token exists",
            Self::Route53HealthCheck { .. } => "Route 53's health checkers report the agents' responses",
            Self::HealthRoutingCheck { .. } => "the agent's own endpoint, the zone's name servers, and the record sets",
            Self::DnsCheck { .. } => "the token, and an update that changes nothing",
            Self::DnsReplace { .. } => "the zone's server returns these records and the token",
            Self::DnsCreateToken { .. } => "the zone's server returns the token",
            Self::HealthRoutingSwitch { .. } | Self::MeshDnsCheck { .. } | Self::MeshDnsAnswer { .. } => {
                "the answers of the zone's name servers"
            }
        }
    }

    fn role(&self) -> StepRole {
        match self {
            Self::Route53Check { .. }
            | Self::HealthRoutingCheck { .. }
            | Self::DnsCheck { .. }
            | Self::MeshDnsCheck { .. } => StepRole::Preflight,
            Self::Route53Replace { .. }
            | Self::Route53CreateToken { .. }
            | Self::Route53HealthCheck { .. }
            | Self::Route53SetUp { .. }
            | Self::HealthRoutingSwitch { .. }
            | Self::DnsReplace { .. }
            | Self::DnsCreateToken { .. }
            | Self::MeshDnsAnswer { .. } => StepRole::Traffic,
        }
    }

    /// Each change of records carries the fencing token in its batch, no record uses a late health check, and a move by
    /// health checks makes no call.
    fn properties(&self) -> StepProperties {
        StepProperties {
            provider_checked: self.role() == StepRole::Traffic,
            any_region: true,
            ..StepProperties::DEFAULT
        }
    }

    fn record(&self) -> Option<RecordStep<'_>> {
        let (routing, zone, record, sets) = match self {
            Self::Route53Check { zone_id, record, sets } | Self::Route53Replace { zone_id, record, sets } => {
                (Routing::Route53Records, zone_id, record, sets)
            }
            Self::HealthRoutingCheck { zone_id, record, sets }
            | Self::HealthRoutingSwitch { zone_id, record, sets } => (Routing::Route53Health, zone_id, record, sets),
            Self::DnsCheck { zone, record, sets } | Self::DnsReplace { zone, record, sets } => {
                (Routing::Rfc2136, zone, record, sets)
            }
            Self::MeshDnsCheck { zone, record, sets } | Self::MeshDnsAnswer { zone, record, sets } => {
                (Routing::MeshDns, zone, record, sets)
            }
            Self::Route53CreateToken { .. }
            | Self::Route53HealthCheck { .. }
            | Self::Route53SetUp { .. }
            | Self::DnsCreateToken { .. } => return None,
        };
        Some(RecordStep { routing, zone, record, sets })
    }
}

impl fmt::Display for RecordSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.as_str())?;
        match self.routing {
            RoutingPolicy::Simple => {}
            RoutingPolicy::Weighted(weight) => write!(f, " weight {weight}")?,
            RoutingPolicy::FailoverPrimary => f.write_str(" failover primary")?,
            RoutingPolicy::FailoverSecondary => f.write_str(" failover secondary")?,
        }
        match &self.data {
            RecordData::Values { ttl_seconds, values } => write!(f, " {} (TTL {ttl_seconds} s)", values.join(", ")),
            RecordData::Alias { dns_name, .. } => write!(f, " alias {dns_name}"),
        }
    }
}
