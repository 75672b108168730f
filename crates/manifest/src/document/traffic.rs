use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::manifest::{RecordData, RecordKind, RecordSet, Routing, RoutingPolicy, TrafficRecord, Variant};
use mesh_core::model::ids::{Name, RegionId};
use schemars::JsonSchema;
use serde::Deserialize;

/// The TTL of the names that RDS gives its instances. A longer one would make clients dial a fenced writer for longer.
const WRITER_TTL_SECONDS: u32 = 5;

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(extend("not" = {"required": ["writer", "variants"]}))]
pub(super) struct TrafficKeys {
    /// Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.
    #[schemars(with = "Name")]
    name: String,
    /// Route 53 hosted zone id, without /hostedzone/.
    zone_id: String,
    /// Fully qualified name, lower case, without the final dot.
    record: String,
    #[serde(flatten)]
    answers: Answers,
    /// Other ways to serve in a region, by name, to which traffic can be shifted: Lambda beside ECS.
    variants: Option<BTreeMap<String, VariantKeys>>,
    /// What moves the name. route53-records: its record sets are changed, which needs us-east-1. route53-health: agents
    /// answer the health checks of Route 53; a failover calls no control plane. rfc2136: agents update the zone on its
    /// own server (BIND, Knot DNS, PowerDNS). mesh-dns: agents are its name servers.
    #[serde(default)]
    routing: Routing,
    /// host:port at which Route 53's health checkers reach the agents of each region, with `routing: route53-health`.
    #[serde(default)]
    health_endpoints: BTreeMap<RegionId, String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum Answers {
    /// All record sets of the name while that region is active.
    Active(BTreeMap<RegionId, Vec<RecordSetKeys>>),
    /// In place of `active`, for the name under which applications reach the database: the host name of the instance in
    /// each region. The name is a CNAME with a TTL of 5 s and moves with the promotion.
    Writer(BTreeMap<RegionId, String>),
}

#[derive(Deserialize, JsonSchema)]
struct VariantKeys {
    /// The region in which it serves.
    region: RegionId,
    /// All record sets of the name while all traffic goes to it.
    answers: Vec<RecordSetKeys>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(extend("not" = {"required": ["weight", "failover"]}, "dependentRequired" = {
    "values": ["ttl"], "ttl": ["values"], "weight": ["set-identifier"], "failover": ["set-identifier"]
}))]
struct RecordSetKeys {
    /// Record type.
    #[serde(rename = "type")]
    kind: RecordKind,
    #[serde(flatten)]
    data: RecordDataKeys,
    /// How long resolvers may keep the values.
    #[schemars(extend("x-type" = "seconds"))]
    ttl: Option<Duration>,
    /// Name among the weighted or failover sets of the record.
    set_identifier: Option<String>,
    /// Weighted routing: weight / sum of weights.
    #[schemars(range(min = 0, max = 255))]
    weight: Option<u8>,
    /// Failover routing: its role.
    failover: Option<FailoverRole>,
    /// Route 53 health check.
    health_check_id: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case")]
enum RecordDataKeys {
    /// An alias target. An alias has no TTL of its own.
    Alias {
        /// Hosted zone id of the target, as AWS publishes it.
        zone_id: String,
        /// DNS name of the target.
        dns_name: String,
        /// Whether Route 53 evaluates the target's health.
        evaluate_target_health: bool,
    },
    /// Addresses, or one host name.
    Values(Vec<String>),
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum FailoverRole {
    Primary,
    Secondary,
}

impl From<TrafficKeys> for TrafficRecord {
    fn from(TrafficKeys { name, zone_id, record, answers, variants, routing, health_endpoints }: TrafficKeys) -> Self {
        let sets = |sets: Vec<RecordSetKeys>| sets.into_iter().map(RecordSet::from).collect::<Vec<_>>();
        let tracks_writer = matches!(answers, Answers::Writer(_));
        let active = match answers {
            Answers::Active(active) => active.into_iter().map(|(region, keys)| (region, sets(keys))).collect(),
            Answers::Writer(hosts) => hosts.into_iter().map(|(region, host)| (region, vec![writer(host)])).collect(),
        };
        let variant = |(name, VariantKeys { region, answers })| (name, Variant { region, answers: sets(answers) });
        let variants = variants.into_iter().flatten().map(variant).collect();
        Self { name, zone_id, record, active, variants, routing, health_endpoints, tracks_writer }
    }
}

impl From<RecordSetKeys> for RecordSet {
    fn from(keys: RecordSetKeys) -> Self {
        let RecordSetKeys { kind, data, ttl, set_identifier, weight, failover, health_check_id } = keys;
        let routing = match failover {
            Some(FailoverRole::Primary) => RoutingPolicy::FailoverPrimary,
            Some(FailoverRole::Secondary) => RoutingPolicy::FailoverSecondary,
            None => weight.map_or(RoutingPolicy::Simple, RoutingPolicy::Weighted),
        };
        // The schema requires a TTL beside values, and no duration is longer than 366 days.
        let ttl_seconds = u32::try_from(ttl.unwrap_or_default().as_secs()).unwrap_or(u32::MAX);
        let data = match data {
            RecordDataKeys::Alias { zone_id, dns_name, evaluate_target_health } => {
                RecordData::Alias { zone_id, dns_name, evaluate_target_health }
            }
            RecordDataKeys::Values(values) => RecordData::Values { ttl_seconds, values },
        };
        Self { kind, set_identifier, routing, health_check_id, data }
    }
}

fn writer(host: String) -> RecordSet {
    let data = RecordData::Values { ttl_seconds: WRITER_TTL_SECONDS, values: vec![host] };
    RecordSet {
        kind: RecordKind::Cname,
        set_identifier: None,
        routing: RoutingPolicy::Simple,
        health_check_id: None,
        data,
    }
}
