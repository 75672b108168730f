//! Monitoring of this coordinator: its health checks, and its state as metrics.
//!
//! Every value is read on request, so a metric disappears with the thing that it describes. Only the leader reports on
//! services, agents and other coordinators, because a coordinator that is cut off would keep reporting stale values.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_core::alerts;
use mesh_core::model::ids::RegionId;
use mesh_runtime::monitor::Watched;
use opentelemetry::metrics::Meter;
use opentelemetry::{KeyValue, global};

use crate::consensus::Consensus;
use crate::node::Node;

/// Within this time a coordinator has answered a heartbeat, unless it is down or out of reach.
const HEARD_WITHIN_MS: u64 = 5_000;

pub struct Coordinator {
    pub node: Arc<Node>,
    pub consensus: Arc<Consensus>,
}

impl Watched for Coordinator {
    fn touch(&self) {
        self.consensus.with_fleet(|_| ());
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
pub fn expose(coordinator: &Arc<Coordinator>) {
    let meter = global::meter("mesh-coordinator");
    let own =
        |name, description, read: fn(&Coordinator) -> Series| gauge(&meter, coordinator, name, "", description, read);
    own("mesh.coordinator.leader", "1 while this coordinator leads and a majority answers it.", |it| {
        one(u64::from(it.consensus.footing().leads))
    });
    own("mesh.coordinator.ready", "1 while /readyz says that this coordinator is ready.", |it| {
        one(u64::from(it.ready().is_ok()))
    });
    own("mesh.coordinator.term", "Raft term.", |it| one(it.consensus.footing().term));
    own("mesh.coordinator.committed.index", "Last log entry known to be committed.", |it| {
        one(it.consensus.footing().committed)
    });
    own("mesh.coordinator.applied.index", "Last log entry applied to the state.", |it| {
        one(it.consensus.footing().applied)
    });
    let until = "When the certificate expires, in seconds since 1970.";
    gauge(&meter, coordinator, "mesh.certificate.expiry.timestamp", "s", until, |it| {
        let ends = [("own", it.node.peers.certificate_until()), ("authority", it.node.peers.authority_until())];
        ends.map(|(which, at)| (at.as_millis() / 1000, vec![KeyValue::new("certificate", which)])).to_vec()
    });

    let led =
        |name, description, read: fn(&Coordinator) -> Series| of_leader(&meter, coordinator, name, description, read);
    led("mesh.coordinator.reachable", "1 if the coordinator has answered the leader recently.", reachable);
    led("mesh.agents.registered", "Agents that the mesh counts on. Retired ones are left out.", |it| {
        it.node.replica.with_fleet(|fleet| by_region(fleet.agents.values().map(|agent| &agent.region)))
    });
    led("mesh.agents.connected", "Agents that have a session with the leader.", connected);
    led("mesh.agents.passed_on", "Agents that reach the leader via another coordinator.", |it| {
        one(it.node.sessions.passed_on() as u64)
    });
    led("mesh.frozen", "1 while the whole mesh is frozen.", |it| {
        let now = it.node.now();
        one(it
            .node
            .replica
            .with_fleet(|fleet| u64::from(fleet.freeze.as_ref().is_some_and(|freeze| freeze.until > now))))
    });
    of_services(&meter, coordinator);
}

fn of_services(meter: &Meter, coordinator: &Arc<Coordinator>) {
    let led =
        |name, description, read: fn(&Coordinator) -> Series| of_leader(meter, coordinator, name, description, read);
    led("mesh.service.armed", "1 if the mesh may move the service, 0 if it only observes it.", |it| {
        it.node.replica.with_fleet(|fleet| {
            let services = fleet.services.iter();
            services.map(|(id, service)| (u64::from(service.armed), vec![label("service", id)])).collect()
        })
    });
    led("mesh.service.active", "1 for the region that serves.", |it| {
        it.node.replica.with_fleet(|fleet| {
            let services = fleet.services.iter();
            services.map(|(id, service)| (1, vec![label("service", id), label("region", &service.active)])).collect()
        })
    });
    led("mesh.service.frozen", "1 while the service is frozen.", |it| {
        let now = it.node.now();
        it.node.replica.with_fleet(|fleet| {
            let frozen = |freeze: &Option<mesh_core::state::Freeze>| freeze.as_ref().is_some_and(|it| it.until > now);
            let services = fleet.services.iter();
            services.map(|(id, service)| (u64::from(frozen(&service.freeze)), vec![label("service", id)])).collect()
        })
    });
    led("mesh.service.outage", "1 while an alert reports that clients fail in a region that serves.", |it| {
        it.node.replica.with_fleet(|fleet| {
            let services = fleet.services.iter();
            services.map(|(id, service)| (u64::from(service.has_outage()), vec![label("service", id)])).collect()
        })
    });
    led("mesh.service.unclosed", "1 for a region that was left and may still accept writes.", |it| {
        it.node.replica.with_fleet(|fleet| {
            let unclosed = fleet.services.iter().flat_map(|(id, service)| {
                service.unclosed().map(move |(region, _)| (1, vec![label("service", id), label("region", region)]))
            });
            unclosed.collect()
        })
    });
    led("mesh.service.attention", "What needs a person now, by kind, as shown at the top of `meshctl status`.", |it| {
        let now = it.node.now();
        let items = it.node.replica.with_fleet(|fleet| alerts::items(fleet, now));
        let mut counted = BTreeMap::new();
        for item in &items {
            *counted.entry((&item.service, item.kind)).or_insert(0) += 1;
        }
        let labels = |service, kind: alerts::Kind| vec![label("service", service), KeyValue::new("kind", kind.name())];
        counted.into_iter().map(|((service, kind), count)| (count, labels(service, kind))).collect()
    });
    led("mesh.service.verdict", "1 for the verdict that the leader has of a region.", |it| {
        let judged = it.node.judgements.all();
        let verdicts = judged.iter().flat_map(|judgement| {
            judgement.regions.iter().map(|(region, verdict)| {
                let verdict = KeyValue::new("verdict", verdict.verdict.name());
                (1, vec![label("service", &judgement.service), label("region", region), verdict])
            })
        });
        verdicts.collect()
    });
}

fn reachable(it: &Coordinator) -> Series {
    let members = it.node.replica.membership().members;
    let voters = members.into_iter().filter(|member| member.voter);
    let heard = |member: &mesh_proto::v1::Member| member.last_heard_ms_ago.is_some_and(|ago| ago <= HEARD_WITHIN_MS);
    voters
        .map(|member| {
            let labels = vec![label("coordinator", &member.id), label("region", &member.region)];
            (u64::from(member.id == it.node.id || heard(&member)), labels)
        })
        .collect()
}

/// The number of connected agents per region. A region without any is reported as 0.
fn connected(it: &Coordinator) -> Series {
    let live = it.node.sessions.live();
    it.node.replica.with_fleet(|fleet| {
        let mut counted = BTreeMap::new();
        for agent in fleet.agents.values() {
            counted.entry(&agent.region).or_insert(0);
        }
        for session in &live {
            *counted.entry(&session.region).or_insert(0) += 1;
        }
        counted.into_iter().map(|(region, count)| (count, vec![label("region", region)])).collect()
    })
}

fn by_region<'a>(regions: impl Iterator<Item = &'a RegionId>) -> Series {
    let mut counted = BTreeMap::new();
    for region in regions {
        *counted.entry(region).or_insert(0) += 1;
    }
    counted.into_iter().map(|(region, count)| (count, vec![label("region", region)])).collect()
}

fn one(value: u64) -> Series {
    vec![(value, Vec::new())]
}

fn label(name: &'static str, value: &impl ToString) -> KeyValue {
    KeyValue::new(name, value.to_string())
}

fn of_leader(
    meter: &Meter,
    coordinator: &Arc<Coordinator>,
    name: &'static str,
    description: &'static str,
    read: fn(&Coordinator) -> Series,
) {
    let read = move |it: &Coordinator| if it.consensus.footing().leads { read(it) } else { Vec::new() };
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
    let observed = meter.u64_observable_gauge(name).with_unit(unit).with_description(description);
    observed
        .with_callback(move |gauge| {
            for (value, labels) in read(&coordinator) {
                gauge.observe(value, &labels);
            }
        })
        .build();
}
