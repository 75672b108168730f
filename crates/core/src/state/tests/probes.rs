//! Health checks and their results, for tests that need a real health evaluation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::fixtures::{EAST, WEST, at, region};
use crate::health::signal::{Reading, Signal};
use crate::health::{Degradation, Evidence, Observation, Observer};
use crate::manifest::{Check, Probe, Vantage};
use crate::model::ids::{AgentId, RegionId};
use crate::state::ClusterState;

/// A critical check of both regions, once a second.
pub fn check(name: &str) -> Check {
    Check {
        name: name.to_owned(),
        probe: Probe::Tcp {
            addresses: [EAST, WEST].map(|region_name| (region(region_name), "192.0.2.1:80".to_owned())).into(),
        },
        interval: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        failure_threshold: 1,
        success_threshold: 1,
        critical: true,
        observe_only: false,
        from: Vantage::Both,
    }
}

/// What all agents report about every check of every service.
#[derive(Clone, Default)]
pub struct Probes {
    /// The second since which a region fails.
    pub failing: BTreeMap<&'static str, u64>,
    /// The only check that fails there.
    pub only: Option<&'static str>,
    /// The second since which no agent is connected.
    pub disconnected_since: Option<u64>,
    /// No probe has a result.
    pub unknown: bool,
    pub led_since: u64,
}

impl Probes {
    pub fn evidence(&self, cluster: &ClusterState, second: u64) -> Evidence {
        let seen_at = at(self.disconnected_since.unwrap_or(second));
        // As real agents do if most regions refuse connections.
        let degradation =
            (self.failing.len() > 1).then_some(Degradation::PeersUnreachable { unreachable: 2, total: 2 });
        let observer =
            |region_name: &RegionId| Observer { region: region_name.clone(), last_seen_at: Some(seen_at), degradation };
        let observers: BTreeMap<AgentId, Observer> =
            cluster.agents.iter().map(|(id, agent)| (id.clone(), observer(&agent.region))).collect();
        let mut observations = Vec::new();
        for (id, service) in &cluster.services {
            let subjects = service.manifest.checks.iter().flat_map(|check| [(check, EAST), (check, WEST)]);
            for ((check, region_name), (agent, record)) in
                subjects.flat_map(|it| cluster.agents.iter().map(move |by| (it, by)))
            {
                let since = self
                    .failing
                    .get(region_name)
                    .copied()
                    .map(at)
                    .filter(|_| self.only.is_none_or(|only| only == check.name));
                let reading = match since {
                    _ if self.unknown => Reading::Unknown { reason: "access denied".to_owned() },
                    Some(since) => Reading::Failing { reason: "connection refused".to_owned(), since },
                    None => Reading::Passing { latency: Duration::ZERO },
                };
                let signal = Arc::new(Signal {
                    observer: agent.clone(),
                    observer_region: record.region.clone(),
                    service: id.clone(),
                    region: region(region_name),
                    subject: check.name.clone(),
                    reading,
                    answered: false,
                    at: seen_at,
                });
                let failing_since = since.filter(|_| degradation.is_none());
                observations.push(Observation {
                    signal,
                    observed_at: seen_at,
                    failing_since,
                    received_at: seen_at,
                    flaps: 0,
                });
            }
        }
        Evidence::new(at(second), at(self.led_since), observers, observations)
    }
}
