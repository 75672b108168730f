//! A DNS name of the manifest, and its record sets.

use std::collections::BTreeMap;

use mesh_model::ids::RegionId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One DNS name and its records while each region is active.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficRecord {
    pub name: String,
    /// Route 53 hosted zone id, without `/hostedzone/`; with [`Routing::Rfc2136`] and
    /// [`Routing::MeshDns`], the zone's name.
    pub zone_id: String,
    /// Fully qualified name, without the final dot, lower case.
    pub record: String,
    /// All record sets of the name, for each region that can be active.
    pub active: BTreeMap<RegionId, Vec<RecordSet>>,
    /// Other ways to serve in a region, to which traffic can be shifted: Lambda beside ECS. By name.
    pub variants: BTreeMap<String, Variant>,
    pub routing: Routing,
    /// `host:port` at which Route 53's health checkers reach the agents of each region, with [`Routing::Route53Health`]. None
    /// for a region whose record sets name a health check of the operator's own.
    pub health_endpoints: BTreeMap<RegionId, String>,
    /// The record points to the writer itself: it changes with the promotion, and its traffic cannot be split.
    pub tracks_writer: bool,
}

/// A second implementation of the service in one of its regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variant {
    pub region: RegionId,
    /// All record sets of the name while all traffic goes to it.
    pub answers: Vec<RecordSet>,
}

/// How a DNS name is routed to a region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Routing {
    /// Its record sets are changed. That needs the control plane of Route 53, which is in us-east-1.
    #[default]
    Route53Records,
    /// Its record sets are static. Agents answer the health checks of Route 53, which select the records to return.
    Route53Health,
    /// Its records are changed by updates to the zone's own server: BIND, Knot DNS, PowerDNS.
    Rfc2136,
    /// Agents serve it themselves, from the committed state.
    MeshDns,
}

/// One Route 53 resource record set of a [`TrafficRecord`]. Its name is the record's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RecordSet {
    pub kind: RecordKind,
    pub set_identifier: Option<String>,
    pub routing: RoutingPolicy,
    pub health_check_id: Option<String>,
    pub data: RecordData,
}

impl RecordSet {
    /// Route 53 refuses a primary failover set that is no alias and has no health check.
    pub fn lacks_health_check(&self) -> bool {
        let is_alias = matches!(self.data, RecordData::Alias { .. });
        self.routing == RoutingPolicy::FailoverPrimary && !is_alias && self.health_check_id.is_none()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum RecordKind {
    #[serde(rename = "A")]
    A,
    #[serde(rename = "AAAA")]
    Aaaa,
    #[serde(rename = "CNAME")]
    Cname,
}

impl RecordKind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::A => "A",
            Self::Aaaa => "AAAA",
            Self::Cname => "CNAME",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RoutingPolicy {
    Simple,
    /// 0 to 255; the share is weight / sum of weights.
    Weighted(u8),
    FailoverPrimary,
    FailoverSecondary,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordData {
    Values {
        ttl_seconds: u32,
        values: Vec<String>,
    },
    /// An alias has no TTL of its own.
    Alias {
        zone_id: String,
        dns_name: String,
        evaluate_target_health: bool,
    },
}
