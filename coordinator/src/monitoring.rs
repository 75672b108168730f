//! Monitoring of this coordinator: its health checks, and its state as metrics.
//!
//! Every value is read on request, so a metric disappears with the thing that it describes. Only the leader reports on
//! services, agents and other coordinators, because a coordinator that is cut off would keep reporting stale values.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_core::alerts;
use mesh_core::model::ids::RegionId;
use mesh_runtime::monitor::HealthSource;
use opentelemetry::metrics::Meter;
use opentelemetry::{KeyValue, global};

use crate::consensus::Consensus;
use crate::node::Node;

/// Within this time a coordinator has answered a heartbeat, unless it is down or out of reach.
const LAST_SEEN_MAX_MS: u64 = 5_000;

pub struct Coordinator {
    pub node: Arc<Node>,
    pub consensus: Arc<Consensus>,
}

impl HealthSource for Coordinator {
    fn check_liveness(&self) {
        self.consensus.with_cluster(|_| ());
    }

    fn ready(&self) -> Result<(), String> {
        if self.node.draining.is_cancelled() {
            return Err("it is stopping".to_owned());
        }
        self.consensus.ready()
    }
}

/// One value for each set of labels.
type Series = Vec<(u64, Vec<KeyValue>)>;

/// Registers the metrics, if they are exported anywhere.
pub fn register_metrics(coordinator: &Arc<Coordinator>) {
    let meter = global::meter("mesh-coordinator");
    let local_gauge =
        |name, description, read: fn(&Coordinator) -> Series| gauge(&meter, coordinator, name, "", description, read);
    local_gauge("mesh.coordinator.leader", "1 while this coordinator leads and a majority answers it.", |source| {
        unlabelled(u64::from(source.consensus.raft_status().is_leader))
    });
    local_gauge("mesh.coordinator.ready", "1 while /readyz reports that this coordinator is ready.", |source| {
        unlabelled(u64::from(source.ready().is_ok()))
    });
    local_gauge("mesh.coordinator.term", "Raft term.", |source| unlabelled(source.consensus.raft_status().term));
    local_gauge("mesh.coordinator.committed.index", "Last log entry known to be committed.", |source| {
        unlabelled(source.consensus.raft_status().committed)
    });
    local_gauge("mesh.coordinator.applied.index", "Last log entry applied to the state.", |source| {
        unlabelled(source.consensus.raft_status().applied)
    });
    let expiry_help = "When the certificate expires, in seconds since 1970.";
    gauge(&meter, coordinator, "mesh.certificate.expiry.timestamp", "s", expiry_help, |source| {
        let expiries =
            [("own", source.node.peers.certificate_expiry()), ("authority", source.node.peers.authority_expiry())];
        expiries.map(|(kind, at)| (at.as_millis() / 1000, vec![KeyValue::new("certificate", kind)])).to_vec()
    });

    let register = |name, description, read: fn(&Coordinator) -> Series| {
        leader_gauge(&meter, coordinator, name, description, read)
    };
    register("mesh.coordinator.reachable", "1 if the coordinator has answered the leader recently.", reachable);
    register("mesh.agents.registered", "Registered agents, excluding retired ones.", |source| {
        source.node.replica.with_cluster(|cluster| by_region(cluster.agents.values().map(|agent| &agent.region)))
    });
    register("mesh.agents.connected", "Agents that have a session with the leader.", connected);
    register("mesh.agents.forwarded", "Agents that reach the leader via another coordinator.", |source| {
        unlabelled(source.node.sessions.forwarded_count() as u64)
    });
    register("mesh.frozen", "1 while the whole mesh is frozen.", |source| {
        let now = source.node.now();
        unlabelled(
            source
                .node
                .replica
                .with_cluster(|cluster| u64::from(cluster.freeze.as_ref().is_some_and(|freeze| freeze.until > now))),
        )
    });
    register_service_metrics(&meter, coordinator);
}

fn register_service_metrics(meter: &Meter, coordinator: &Arc<Coordinator>) {
    let register =
        |name, description, read: fn(&Coordinator) -> Series| leader_gauge(meter, coordinator, name, description, read);
    register("mesh.service.enabled", "1 if the mesh may move the service, 0 if it only observes it.", |source| {
        source.node.replica.with_cluster(|cluster| {
            let services = cluster.services.iter();
            services.map(|(id, service)| (u64::from(service.enabled), vec![label("service", id)])).collect()
        })
    });
    register("mesh.service.active", "1 for the active region.", |source| {
        source.node.replica.with_cluster(|cluster| {
            let services = cluster.services.iter();
            services.map(|(id, service)| (1, vec![label("service", id), label("region", &service.active)])).collect()
        })
    });
    register("mesh.service.frozen", "1 while the service is frozen.", |source| {
        let now = source.node.now();
        source.node.replica.with_cluster(|cluster| {
            let frozen =
                |freeze: &Option<mesh_core::state::Freeze>| freeze.as_ref().is_some_and(|active| active.until > now);
            let services = cluster.services.iter();
            services.map(|(id, service)| (u64::from(frozen(&service.freeze)), vec![label("service", id)])).collect()
        })
    });
    register("mesh.service.outage", "1 while an alert reports that clients fail in a region that serves.", |source| {
        source.node.replica.with_cluster(|cluster| {
            let services = cluster.services.iter();
            services.map(|(id, service)| (u64::from(service.has_outage()), vec![label("service", id)])).collect()
        })
    });
    register("mesh.service.unfenced", "1 for a formerly active region that may still accept writes.", |source| {
        source.node.replica.with_cluster(|cluster| {
            let unfenced = cluster.services.iter().flat_map(|(id, service)| {
                service
                    .unfenced_regions()
                    .map(move |(region, _)| (1, vec![label("service", id), label("region", region)]))
            });
            unfenced.collect()
        })
    });
    register(
        "mesh.service.alerts",
        "Conditions that need an operator, by kind, as shown at the top of `meshctl status`.",
        |source| {
            let now = source.node.now();
            let conditions = source.node.replica.with_cluster(|cluster| alerts::conditions(cluster, now));
            let mut counts = BTreeMap::new();
            for condition in &conditions {
                *counts.entry((&condition.service, condition.kind)).or_insert(0) += 1;
            }
            let labels =
                |service, kind: alerts::AlertKind| vec![label("service", service), KeyValue::new("kind", kind.name())];
            counts.into_iter().map(|((service, kind), count)| (count, labels(service, kind))).collect()
        },
    );
    register("mesh.service.health", "1 for a region's health, as evaluated by the leader.", |source| {
        let evaluations = source.node.evaluations.all();
        let series = evaluations.iter().flat_map(|evaluation| {
            evaluation.regions.iter().map(|(region, health)| {
                let health = KeyValue::new("health", health.health.name());
                (1, vec![label("service", &evaluation.service), label("region", region), health])
            })
        });
        series.collect()
    });
}

fn reachable(source: &Coordinator) -> Series {
    let members = source.node.replica.membership().members;
    let voters = members.into_iter().filter(|member| member.voter);
    let is_reachable =
        |member: &mesh_proto::v1::Member| member.last_seen_ms_ago.is_some_and(|ago| ago <= LAST_SEEN_MAX_MS);
    voters
        .map(|member| {
            let labels = vec![label("coordinator", &member.id), label("region", &member.region)];
            (u64::from(member.id == source.node.id || is_reachable(&member)), labels)
        })
        .collect()
}

/// The number of connected agents per region. A region without any is reported as 0.
fn connected(source: &Coordinator) -> Series {
    let live = source.node.sessions.live();
    source.node.replica.with_cluster(|cluster| {
        let mut counts = BTreeMap::new();
        for agent in cluster.agents.values() {
            counts.entry(&agent.region).or_insert(0);
        }
        for session in &live {
            *counts.entry(&session.region).or_insert(0) += 1;
        }
        counts.into_iter().map(|(region, count)| (count, vec![label("region", region)])).collect()
    })
}

fn by_region<'a>(regions: impl Iterator<Item = &'a RegionId>) -> Series {
    let mut counts = BTreeMap::new();
    for region in regions {
        *counts.entry(region).or_insert(0) += 1;
    }
    counts.into_iter().map(|(region, count)| (count, vec![label("region", region)])).collect()
}

fn unlabelled(value: u64) -> Series {
    vec![(value, Vec::new())]
}

fn label(name: &'static str, value: &impl ToString) -> KeyValue {
    KeyValue::new(name, value.to_string())
}

fn leader_gauge(
    meter: &Meter,
    coordinator: &Arc<Coordinator>,
    name: &'static str,
    description: &'static str,
    read: fn(&Coordinator) -> Series,
) {
    let read =
        move |source: &Coordinator| if source.consensus.raft_status().is_leader { read(source) } else { Vec::new() };
    gauge(meter, coordinator, name, "", description, read);
}

fn gauge(
    meter: &Meter,
    coordinator: &Arc<Coordinator>,
    name: &'static str,
    unit: &'static str,
    description: &'static str,
    read: impl Fn(&Coordinator) -> Series + Send + Sync + 'static,
) {
    let coordinator = Arc::clone(coordinator);
    let builder = meter.u64_observable_gauge(name).with_unit(unit).with_description(description);
    builder
        .with_callback(move |gauge| {
            for (value, labels) in read(&coordinator) {
                gauge.observe(value, &labels);
            }
        })
        .build();
}
