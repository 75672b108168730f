//! Monitoring of this agent: its health checks, and its state as metrics, computed on request.

use std::sync::Arc;

use mesh_core::model::time::duration_millis;
use mesh_runtime::monitor::HealthSource;
use mesh_runtime::tls::Identities;
use opentelemetry::{KeyValue, global};

use crate::executor::Executor;
use crate::gate::CallGate;
use crate::lease::Leases;

pub struct AgentMonitor {
    pub gate: Arc<CallGate>,
    pub leases: Arc<Leases>,
    pub executor: Arc<Executor>,
    pub identities: Arc<Identities>,
}

impl HealthSource for AgentMonitor {
    fn check_liveness(&self) {
        self.gate.has_leader_contact();
        self.leases.write_leases();
    }

    fn ready(&self) -> Result<(), String> {
        match self.gate.has_leader_contact() {
            true => Ok(()),
            false => Err("no session: no leader has answered this agent within 5 s".to_owned()),
        }
    }
}

/// Registers the metrics, if they are exported anywhere.
pub fn register_metrics(agent: &Arc<AgentMonitor>) {
    let meter = global::meter("mesh-agent");
    let monitor = Arc::clone(agent);
    meter
        .u64_observable_gauge("mesh.agent.connected")
        .with_description("1 while the leader answers this agent.")
        .with_callback(move |gauge| gauge.observe(u64::from(monitor.gate.has_leader_contact()), &[]))
        .build();
    let monitor = Arc::clone(agent);
    meter
        .u64_observable_gauge("mesh.agent.intents.unfinished")
        .with_description("Unfinished steps assigned to this agent.")
        .with_callback(move |gauge| gauge.observe(monitor.executor.unfinished().len() as u64, &[]))
        .build();
    let monitor = Arc::clone(agent);
    meter
        .f64_observable_gauge("mesh.agent.lease.remaining")
        .with_unit("s")
        .with_description("Remaining time of this region's write lease for the service; 0 without a lease.")
        .with_callback(move |gauge| {
            for lease in monitor.leases.write_leases() {
                let remaining = lease.active_lease.map_or(0, |active_lease| duration_millis(active_lease.remaining));
                let seconds = std::time::Duration::from_millis(remaining).as_secs_f64();
                gauge.observe(seconds, &[KeyValue::new("service", lease.service.to_string())]);
            }
        })
        .build();
    let monitor = Arc::clone(agent);
    meter
        .u64_observable_gauge("mesh.certificate.expiry.timestamp")
        .with_unit("s")
        .with_description("When the certificate expires, in seconds since 1970.")
        .with_callback(move |gauge| {
            for (certificate, at) in
                [("own", monitor.identities.not_after()), ("authority", monitor.identities.authority_not_after())]
            {
                gauge.observe(at.as_millis() / 1000, &[KeyValue::new("certificate", certificate)]);
            }
        })
        .build();
}
