//! Splits a manifest's check into one probe for each region.

use mesh_core::manifest::{Check, Manifest, PostgresqlRole, Probe, ResourceKind};
use mesh_core::model::ids::RegionId;

use super::{
    AwsResource, DnsQuestion, GrpcQuestion, HttpQuestion, MetricQuestion, PostgresqlQuestion, PrometheusQuestion,
    Question,
};

impl Question {
    /// The probe that `check` defines for `region`; `None` if it does not cover that region. `active` is the service's
    /// active region.
    pub fn from_check(check: &Check, manifest: &Manifest, region: &RegionId, active: &RegionId) -> Option<Self> {
        Some(match &check.probe {
            Probe::Http { urls, expect_status, body_contains, latency_max, ca_file, host, server_name } => {
                Self::Http(HttpQuestion {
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
            Probe::Grpc { targets, service, latency_max, ca_file, server_name } => Self::Grpc(GrpcQuestion {
                target: targets.get(region)?.clone(),
                service: service.clone(),
                latency_max: *latency_max,
                ca_file: ca_file.clone(),
                server_name: server_name.clone(),
            }),
            Probe::Dns { names, servers, record, answer } => Self::Dns(DnsQuestion {
                name: names.get(region)?.clone(),
                server: servers.get(region).cloned(),
                record: *record,
                answer: answer.clone(),
            }),
            Probe::Postgresql { resource, role, lag_max, lag_bytes_max } => {
                let ResourceKind::Postgresql { instances } = named(manifest, resource)? else { return None };
                Self::Postgresql(PostgresqlQuestion {
                    instance: instances.get(region)?.clone(),
                    is_primary: match role {
                        PostgresqlRole::Any => None,
                        PostgresqlRole::Active => Some(region == active),
                    },
                    lag_max: *lag_max,
                    lag_bytes_max: *lag_bytes_max,
                })
            }
            Probe::AwsStatus { resource } => Self::AwsStatus(status(named(manifest, resource)?, region)?),
            Probe::Cloudwatch { metrics, statistic, period, datapoints, threshold, missing } => {
                Self::Cloudwatch(MetricQuestion {
                    metric: metrics.get(region)?.clone(),
                    statistic: statistic.clone(),
                    period: *period,
                    datapoints: *datapoints,
                    threshold: *threshold,
                    missing: *missing,
                })
            }
            Probe::Alarm { alarms } => {
                let found = alarms.get(region)?;
                let published_in = found.published_in.as_ref().unwrap_or(region).clone();
                Self::Alarm { alarm: found.alarm.clone(), published_in }
            }
            Probe::Prometheus { urls, query, threshold, missing, ca_file, token_file } => {
                Self::Prometheus(PrometheusQuestion {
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
    pub fn place(&self) -> String {
        match self {
            Self::Http(http) => http.url.clone(),
            Self::Tcp { address } => address.clone(),
            Self::Grpc(grpc) => grpc.target.clone(),
            Self::Dns(dns) => match &dns.server {
                Some(server) => format!("{} at {server}", dns.name),
                None => dns.name.clone(),
            },
            Self::Postgresql(postgresql) => postgresql.instance.address(),
            Self::AwsStatus(resource) => match resource {
                AwsResource::Rds { instance } => format!("RDS instance {instance}"),
                AwsResource::Eks { cluster, node_group: Some(group) } => format!("EKS node group {cluster}/{group}"),
                AwsResource::Eks { cluster, node_group: None } => format!("EKS cluster {cluster}"),
                AwsResource::Ecs { cluster, service } => format!("ECS service {cluster}/{service}"),
                AwsResource::Msk { cluster } => format!("MSK cluster {cluster}"),
            },
            Self::Cloudwatch(metric) => format!("metric {} {}", metric.metric.namespace, metric.metric.metric),
            Self::Alarm { alarm, published_in } => format!("alarm {alarm} in {published_in}"),
            Self::Prometheus(prometheus) => prometheus.url.clone(),
        }
    }
}

fn named<'a>(manifest: &'a Manifest, name: &str) -> Option<&'a ResourceKind> {
    manifest.resources.iter().find(|resource| resource.name == name).map(|resource| &resource.kind)
}

fn status(kind: &ResourceKind, region: &RegionId) -> Option<AwsResource> {
    match kind {
        ResourceKind::Rds { instances, .. } => {
            Some(AwsResource::Rds { instance: instances.get(region)?.instance.clone() })
        }
        ResourceKind::Postgresql { .. } => None,
        ResourceKind::Declared(declared) => crate::kinds::status(declared, region),
    }
}
