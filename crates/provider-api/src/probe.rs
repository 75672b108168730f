//! Health probes and their results. A check of a manifest is one probe for each region.

use std::time::Duration;

use mesh_core::kinds::ResourceSpec;
use mesh_core::manifest::{Check, DnsRecord, Manifest, Metric, MissingData, PostgresqlRole, Probe, Threshold};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;

/// A probe of one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeRequest {
    Http(HttpProbe),
    Tcp { address: String },
    Grpc(GrpcProbe),
    Dns(DnsProbe),
    Resource(ResourceProbe),
    Cloudwatch(MetricProbe),
    Alarm { alarm: String, published_in: RegionId },
    Prometheus(PrometheusProbe),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpProbe {
    pub url: String,
    pub expect_status: u16,
    pub body_contains: Option<String>,
    pub latency_max: Option<Duration>,
    pub ca_file: Option<String>,
    /// The `Host` header; without one, the URL's host.
    pub host: Option<String>,
    /// The name in the certificate; without one, `host`, or the URL's.
    pub server_name: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrpcProbe {
    pub target: String,
    pub service: String,
    pub latency_max: Option<Duration>,
    pub ca_file: Option<String>,
    pub server_name: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsProbe {
    pub name: String,
    /// `host:port` of the server to probe. With `None` the agent's resolvers are used, and their silence is not
    /// evidence.
    pub server: Option<String>,
    pub record: DnsRecord,
    pub answer: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricProbe {
    pub metric: Metric,
    pub statistic: String,
    pub period: Duration,
    pub datapoints: u32,
    pub threshold: Threshold,
    pub missing: MissingData,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrometheusProbe {
    pub url: String,
    pub query: String,
    pub threshold: Threshold,
    pub missing: MissingData,
    pub ca_file: Option<String>,
    pub token_file: Option<String>,
}

/// A probe of a resource, which the provider of its kind runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceProbe {
    /// Its name in the manifest.
    pub name: String,
    pub resource: ResourceSpec,
    /// The role that a database must have; `None` accepts either.
    pub is_primary: Option<bool>,
    pub lag_max: Option<Duration>,
    pub lag_bytes_max: Option<u64>,
}

/// The result of one probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    Passed {
        latency: Duration,
    },
    Failed {
        reason: String,
        /// The target answered, so it is reachable.
        answered: bool,
    },
    /// The probe could not determine the target's health.
    Unknown {
        reason: Problem,
    },
}

impl ResourceProbe {
    /// A probe of the status alone.
    pub fn new(name: &str, resource: ResourceSpec) -> Self {
        Self { name: name.to_owned(), resource, is_primary: None, lag_max: None, lag_bytes_max: None }
    }
}

impl ProbeRequest {
    /// The probe that `check` defines for `region`; `None` if it does not cover that region. `active` is the service's
    /// active region.
    pub fn from_check(check: &Check, manifest: &Manifest, region: &RegionId, active: &RegionId) -> Option<Self> {
        Some(match &check.probe {
            Probe::Http { urls, expect_status, body_contains, latency_max, ca_file, host, server_name } => {
                Self::Http(HttpProbe {
                    url: urls.get(region)?.clone(),
                    expect_status: *expect_status,
                    body_contains: body_contains.clone(),
                    latency_max: *latency_max,
                    ca_file: ca_file.clone(),
                    host: host.clone(),
                    server_name: server_name.clone(),
                })
            }
            Probe::Tcp { addresses } => Self::Tcp { address: addresses.get(region)?.clone() },
            Probe::Grpc { targets, service, latency_max, ca_file, server_name } => Self::Grpc(GrpcProbe {
                target: targets.get(region)?.clone(),
                service: service.clone(),
                latency_max: *latency_max,
                ca_file: ca_file.clone(),
                server_name: server_name.clone(),
            }),
            Probe::Dns { names, servers, record, answer } => Self::Dns(DnsProbe {
                name: names.get(region)?.clone(),
                server: servers.get(region).cloned(),
                record: *record,
                answer: answer.clone(),
            }),
            Probe::Postgresql { resource, role, lag_max, lag_bytes_max } => Self::Resource(ResourceProbe {
                is_primary: match role {
                    PostgresqlRole::Any => None,
                    PostgresqlRole::Active => Some(region == active),
                },
                lag_max: *lag_max,
                lag_bytes_max: *lag_bytes_max,
                ..status_probe(manifest, resource, region)?
            }),
            Probe::AwsStatus { resource } => Self::Resource(status_probe(manifest, resource, region)?),
            Probe::Cloudwatch { metrics, statistic, period, datapoints, threshold, missing } => {
                Self::Cloudwatch(MetricProbe {
                    metric: metrics.get(region)?.clone(),
                    statistic: statistic.clone(),
                    period: *period,
                    datapoints: *datapoints,
                    threshold: *threshold,
                    missing: *missing,
                })
            }
            Probe::Alarm { alarms } => {
                let alarm = alarms.get(region)?;
                let published_in = alarm.published_in.as_ref().unwrap_or(region).clone();
                Self::Alarm { alarm: alarm.alarm.clone(), published_in }
            }
            Probe::Prometheus { urls, query, threshold, missing, ca_file, token_file } => {
                Self::Prometheus(PrometheusProbe {
                    url: urls.get(region)?.clone(),
                    query: query.clone(),
                    threshold: *threshold,
                    missing: *missing,
                    ca_file: ca_file.clone(),
                    token_file: token_file.clone(),
                })
            }
        })
    }

    /// The probe's target, for messages.
    pub fn target(&self) -> String {
        match self {
            Self::Http(http) => http.url.clone(),
            Self::Tcp { address } => address.clone(),
            Self::Grpc(grpc) => grpc.target.clone(),
            Self::Dns(dns) => match &dns.server {
                Some(server) => format!("{} at {server}", dns.name),
                None => dns.name.clone(),
            },
            Self::Resource(probe) => format!("resource {}", probe.name),
            Self::Cloudwatch(metric) => format!("metric {} {}", metric.metric.namespace, metric.metric.metric),
            Self::Alarm { alarm, published_in } => format!("alarm {alarm} in {published_in}"),
            Self::Prometheus(prometheus) => prometheus.url.clone(),
        }
    }
}

fn status_probe(manifest: &Manifest, name: &str, region: &RegionId) -> Option<ResourceProbe> {
    let kind = &manifest.resources.iter().find(|resource| resource.name == name)?.kind;
    kind.regions().contains(&region).then(|| ResourceProbe::new(name, kind.clone()))
}
