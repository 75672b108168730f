//! Health checks: what is probed, from where, and what passes.
//!
//! Most kinds probe the service itself. The requester-side kinds query a monitoring system (CloudWatch, Prometheus).
//! That is indirect, but covers real traffic, so it detects failures that probes miss.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Manifest;
use crate::model::ids::{Name, RegionId};

mod decimal;

pub use decimal::{Decimal, DecimalError};

/// A declared health check, run by agents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Check {
    /// Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.
    #[schemars(with = "Name")]
    pub name: String,
    #[serde(flatten)]
    pub probe: Probe,
    /// Time between two probes of one agent, 500ms to 1h.
    #[schemars(extend("default" = "10s"))]
    pub interval: Duration,
    /// Time limit for one probe, not longer than the interval.
    #[schemars(extend("default" = "1s"))]
    pub timeout: Duration,
    /// Failures in a row before the check counts as failing.
    #[schemars(range(min = 1, max = 100), extend("default" = 3))]
    pub failure_threshold: u32,
    /// Passes in a row before it counts as passing again.
    #[schemars(range(min = 1, max = 100), extend("default" = 2))]
    pub success_threshold: u32,
    /// Its failure alone makes the region unhealthy.
    #[schemars(extend("default" = true))]
    pub critical: bool,
    /// The check is run and shown, but does not count.
    #[serde(default)]
    pub observe_only: bool,
    /// Which agents check a region: its own, those of other regions (others), or both.
    #[serde(default)]
    pub from: Vantage,
}

/// Which agents check a region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Vantage {
    /// Those in that region.
    Own,
    /// Those in all other regions.
    Others,
    /// Those in every region.
    #[default]
    Both,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub enum Probe {
    /// GET a URL of each region.
    Http {
        /// The URL for each region.
        urls: BTreeMap<RegionId, String>,
        /// The status that passes.
        #[schemars(range(min = 100, max = 599), extend("default" = 200))]
        expect_status: u16,
        /// Text that the body must contain.
        body_contains: Option<String>,
        /// A slower response fails.
        latency_max: Option<Duration>,
        /// CA certificates (PEM) for the server's certificate: a file in the agents' `credentials_dir`. Default: those
        /// of the system.
        ca_file: Option<String>,
        /// The Host header, if it differs from the URL's host. The certificate must then have this name, unless
        /// `server-name` is set.
        host: Option<String>,
        /// The name in the server's certificate, if it differs from the address, as with a load balancer.
        server_name: Option<String>,
    },
    /// Open a connection to each region.
    Tcp {
        /// host:port of each region.
        addresses: BTreeMap<RegionId, String>,
    },
    /// Query the gRPC health service of each region.
    Grpc {
        /// http:// or https://host:port of each region.
        targets: BTreeMap<RegionId, String>,
        /// The service whose health is checked. Default: the server as a whole.
        #[serde(default)]
        service: String,
        /// A slower response fails.
        latency_max: Option<Duration>,
        /// CA certificates (PEM) for the server's certificate: a file in the agents' `credentials_dir`. Default: those
        /// of the system.
        ca_file: Option<String>,
        /// The name in the server's certificate, if it differs from the address, as with a load balancer.
        server_name: Option<String>,
    },
    /// Resolve a DNS name of each region.
    Dns {
        /// The DNS name to resolve for each region.
        names: BTreeMap<RegionId, String>,
        /// host:port of the name server to check in each region. Default: the agents' own resolvers.
        #[serde(default)]
        servers: BTreeMap<RegionId, String>,
        /// Record type.
        #[schemars(extend("default" = "A"))]
        record: DnsRecord,
        /// A value that must be among the answers.
        answer: Option<String>,
    },
    /// Query the servers of a `postgresql` resource.
    Postgresql {
        /// Name of the resource.
        #[schemars(with = "Name")]
        resource: String,
        /// any: it answers. active: it is the primary where the service is active, and in recovery everywhere else.
        #[schemars(extend("default" = "any"))]
        role: PostgresqlRole,
        /// Longest replay lag of a replica.
        lag_max: Option<Duration>,
        /// Most bytes that a replica has yet to replay.
        #[schemars(range(min = 1, max = u32::MAX))]
        lag_bytes_max: Option<u64>,
    },
    /// Read the status of a resource from AWS.
    AwsStatus {
        /// Name of a resource of the kind rds, eks, ecs or msk.
        #[schemars(with = "Name")]
        resource: String,
    },
    /// Compare a CloudWatch metric with a threshold.
    Cloudwatch {
        /// The metric for each region.
        metrics: BTreeMap<RegionId, Metric>,
        /// Average, Sum, Maximum, Minimum, SampleCount, or a percentile like p99.
        #[schemars(extend("default" = "Average"))]
        statistic: String,
        /// Length of a data point: 1s, 5s, 10s, 20s, 30s, or whole minutes up to 1h.
        #[schemars(extend("x-type" = "seconds", "default" = "1m"))]
        period: Duration,
        /// How many of the newest data points must all be beyond the threshold.
        #[schemars(range(min = 1, max = 10), extend("default" = 1))]
        datapoints: u32,
        #[serde(flatten)]
        threshold: Threshold,
        /// How a missing value counts.
        #[schemars(extend("default" = "unknown"))]
        missing: MissingData,
    },
    /// Read the state of a CloudWatch alarm.
    Alarm {
        /// The metric alarm or composite alarm for each region.
        alarms: BTreeMap<RegionId, Alarm>,
    },
    /// Compare the result of a Prometheus query with a threshold.
    Prometheus {
        /// The server for each region, without /api/v1/query.
        urls: BTreeMap<RegionId, String>,
        /// PromQL. {region} is replaced by the checked region.
        query: String,
        #[serde(flatten)]
        threshold: Threshold,
        /// How a missing value counts.
        #[schemars(extend("default" = "unknown"))]
        missing: MissingData,
        /// CA certificates (PEM) for the server's certificate: a file in the agents' `credentials_dir`. Default: those
        /// of the system.
        ca_file: Option<String>,
        /// File with a bearer token, in the agents' `credentials_dir`.
        token_file: Option<String>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DnsRecord {
    #[serde(rename = "A")]
    A,
    #[serde(rename = "AAAA")]
    Aaaa,
    #[serde(rename = "CNAME")]
    Cname,
    #[serde(rename = "TXT")]
    Txt,
}

impl DnsRecord {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::A => "A",
            Self::Aaaa => "AAAA",
            Self::Cname => "CNAME",
            Self::Txt => "TXT",
        }
    }
}

/// The role that a PostgreSQL server must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PostgresqlRole {
    /// Primary or replica: it answers.
    Any,
    /// Primary where the service is active, in recovery everywhere else.
    Active,
}

/// A CloudWatch metric.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Metric {
    /// Like AWS/ApplicationELB.
    pub namespace: String,
    /// Like TargetResponseTime.
    pub metric: String,
    /// Each as NAME=VALUE.
    #[serde(default, with = "dimensions")]
    #[schemars(with = "Vec<String>")]
    pub dimensions: BTreeMap<String, String>,
    /// A metric of the same namespace and dimensions by which the value is divided: errors by requests.
    pub divided_by: Option<String>,
    /// Region whose CloudWatch is queried. Default: the checked region.
    pub published_in: Option<RegionId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Alarm {
    /// Its name.
    pub alarm: String,
    /// Region whose CloudWatch is queried. Default: the checked region.
    pub published_in: Option<RegionId>,
}

/// A value fails if it is greater than `above` or less than `below`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Threshold {
    /// A greater value fails.
    pub above: Option<Decimal>,
    /// A smaller value fails.
    pub below: Option<Decimal>,
}

impl Threshold {
    /// Why `value` fails, or `None` if it passes.
    pub fn violation(self, value: f64) -> Option<String> {
        if let Some(above) = self.above.filter(|above| value > above.as_f64()) {
            return Some(format!("{value} is above {above}"));
        }
        self.below.filter(|below| value < below.as_f64()).map(|below| format!("{value} is below {below}"))
    }
}

/// How a missing value is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MissingData {
    /// Nothing is known.
    Unknown,
    /// For example, an error count that is published only if there are errors.
    Passing,
}

impl Probe {
    /// The name in a manifest.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Http { .. } => "http",
            Self::Tcp { .. } => "tcp",
            Self::Grpc { .. } => "grpc",
            Self::Dns { .. } => "dns",
            Self::Postgresql { .. } => "postgresql",
            Self::AwsStatus { .. } => "aws-status",
            Self::Cloudwatch { .. } => "cloudwatch",
            Self::Alarm { .. } => "alarm",
            Self::Prometheus { .. } => "prometheus",
        }
    }

    /// The resource of the manifest that it checks.
    pub fn resource(&self) -> Option<&str> {
        match self {
            Self::Postgresql { resource, .. } | Self::AwsStatus { resource } => Some(resource),
            Self::Http { .. }
            | Self::Tcp { .. }
            | Self::Grpc { .. }
            | Self::Dns { .. }
            | Self::Cloudwatch { .. }
            | Self::Alarm { .. }
            | Self::Prometheus { .. } => None,
        }
    }

    /// Whether the check queries a monitoring system that sees the requests, rather than the service.
    pub const fn is_requester_side(&self) -> bool {
        match self {
            Self::Cloudwatch { .. } | Self::Alarm { .. } | Self::Prometheus { .. } => true,
            Self::Http { .. }
            | Self::Tcp { .. }
            | Self::Grpc { .. }
            | Self::Dns { .. }
            | Self::Postgresql { .. }
            | Self::AwsStatus { .. } => false,
        }
    }
}

impl Check {
    /// The regions that it is about.
    pub fn regions<'a>(&'a self, manifest: &'a Manifest) -> Vec<&'a RegionId> {
        match &self.probe {
            Probe::Http { urls: by_region, .. }
            | Probe::Tcp { addresses: by_region }
            | Probe::Grpc { targets: by_region, .. }
            | Probe::Dns { names: by_region, .. }
            | Probe::Prometheus { urls: by_region, .. } => by_region.keys().collect(),
            Probe::Cloudwatch { metrics, .. } => metrics.keys().collect(),
            Probe::Alarm { alarms } => alarms.keys().collect(),
            Probe::Postgresql { resource, .. } | Probe::AwsStatus { resource } => {
                let named = manifest.resources.iter().find(|candidate| candidate.name == *resource);
                named.map(|candidate| candidate.kind.regions()).unwrap_or_default()
            }
        }
    }

    /// Do the agents of `observer` check `region`?
    pub fn runs_from(&self, observer: &RegionId, region: &RegionId) -> bool {
        match self.from {
            Vantage::Own => observer == region,
            Vantage::Others => observer != region,
            Vantage::Both => true,
        }
    }
}

/// A map as a list of `NAME=VALUE`.
mod dimensions {
    use super::{BTreeMap, Deserialize};

    pub fn serialize<S: serde::Serializer>(map: &BTreeMap<String, String>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(map.iter().map(|(name, value)| format!("{name}={value}")))
    }

    /// A text without `=` has an empty value, which validation reports.
    pub fn deserialize<'de, D: serde::Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
        let texts = Vec::<String>::deserialize(from)?;
        let pairs = texts.iter().map(|text| text.split_once('=').unwrap_or((text, "")));
        Ok(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }
}
