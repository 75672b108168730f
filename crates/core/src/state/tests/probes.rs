//! Health checks and their results, for tests that need real verdicts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::fixtures::{EAST, WEST, at, region};
use crate::health::signal::{Reading, Signal};
use crate::health::{Doubt, Evidence, Observer, Sight};
use crate::manifest::{Check, Probe, Vantage};
use crate::model::ids::{AgentId, RegionId};
use crate::state::Fleet;

/// A critical check of both regions, once a second.
pub fn check(name: &str) -> Check {
    Check {
        name: name.to_owned(),
        probe: Probe::Tcp { addresses: [EAST, WEST].map(|place| (region(place), "192.0.2.1:80".to_owned())).into() },
        interval: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        fail_after: 1,
        pass_after: 1,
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
    pub silent: Option<u64>,
    /// No probe has a result.
    pub unknown: bool,
    pub led_since: u64,
}

impl Probes {
    pub fn evidence(&self, fleet: &Fleet, second: u64) -> Evidence {
        let seen_at = at(self.silent.unwrap_or(second));
        // As real agents do if most regions refuse connections.
        let doubt = (self.failing.len() > 1).then_some(Doubt::PeersLookDead { dead: 2, of: 2 });
        let observer = |place: &RegionId| Observer { region: place.clone(), heard_at: Some(seen_at), doubt };
        let observers: BTreeMap<AgentId, Observer> =
            fleet.agents.iter().map(|(id, agent)| (id.clone(), observer(&agent.region))).collect();
        let mut sights = Vec::new();
        for (id, service) in &fleet.services {
            let subjects = service.manifest.checks.iter().flat_map(|check| [(check, EAST), (check, WEST)]);
            for ((check, place), (agent, record)) in subjects.flat_map(|it| fleet.agents.iter().map(move |by| (it, by)))
            {
                let since = self
                    .failing
                    .get(place)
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
                    region: region(place),
                    subject: check.name.clone(),
                    reading,
                    answered: false,
                    at: seen_at,
                });
                let failing_since = since.filter(|_| doubt.is_none());
                sights.push(Sight { signal, observed_at: seen_at, failing_since, heard_at: seen_at, alternations: 0 });
            }
        }
        Evidence::new(at(second), at(self.led_since), observers, sights)
    }
}
