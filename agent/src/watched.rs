//! Monitoring of this agent: its health checks, and its state as metrics, computed on request.

use std::sync::Arc;

use mesh_core::model::time::duration_millis;
use mesh_runtime::monitor::Watched;
use mesh_runtime::tls::Identities;
use opentelemetry::{KeyValue, global};

use crate::executor::Executor;
use crate::gate::Gate;
use crate::lease::Leases;

pub struct Agent {
    pub gate: Arc<Gate>,
    pub leases: Arc<Leases>,
    pub executor: Arc<Executor>,
    pub identities: Arc<Identities>,
}

impl Watched for Agent {
    fn touch(&self) {
        self.gate.hears_leader();
        self.leases.rights();
    }

    fn ready(&self) -> Result<(), String> {
        match self.gate.hears_leader() {
            true => Ok(()),
            false => Err("no session: no leader has answered this agent within 5 s".to_owned()),
        }
    }
}

/// Registers the metrics, if they are exported anywhere.
pub fn expose(agent: &Arc<Agent>) {
    let meter = global::meter("mesh-agent");
    let it = Arc::clone(agent);
    meter
        .u64_observable_gauge("mesh.agent.connected")
        .with_description("1 while the leader answers this agent.")
        .with_callback(move |gauge| gauge.observe(u64::from(it.gate.hears_leader()), &[]))
        .build();
    let it = Arc::clone(agent);
    meter
        .u64_observable_gauge("mesh.agent.intents.unfinished")
        .with_description("Steps that this agent was given and has not finished.")
        .with_callback(move |gauge| gauge.observe(it.executor.unfinished().len() as u64, &[]))
        .build();
    let it = Arc::clone(agent);
    meter
        .f64_observable_gauge("mesh.agent.lease.remaining")
        .with_unit("s")
        .with_description("How long this agent's region may write the service without a renewal; 0 if it may not.")
        .with_callback(move |gauge| {
            for right in it.leases.rights() {
                let left = right.standing.map_or(0, |standing| duration_millis(standing.left));
                let seconds = std::time::Duration::from_millis(left).as_secs_f64();
                gauge.observe(seconds, &[KeyValue::new("service", right.service.to_string())]);
            }
        })
        .build();
    let it = Arc::clone(agent);
    meter
        .u64_observable_gauge("mesh.certificate.expiry.timestamp")
        .with_unit("s")
        .with_description("When the certificate expires, in seconds since 1970.")
        .with_callback(move |gauge| {
            for (which, at) in [("own", it.identities.not_after()), ("authority", it.identities.authority_not_after())]
            {
                gauge.observe(at.as_millis() / 1000, &[KeyValue::new("certificate", which)]);
            }
        })
        .build();
}
