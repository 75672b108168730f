//! This node's observations of the outside world, in the form in which the core judges them.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::controller::evaluation::{self, Judgement};
use mesh_core::health::{self, Evidence, Observer, Observers, Sight};
use mesh_core::model::ids::{AgentId, RegionId, ServiceId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::state::{Fleet, Service};
use tokio::time::Instant;

use crate::node::Node;

/// A snapshot of all observers, shared by the judging of many services.
pub struct Snapshot {
    now: Timestamp,
    led_since: Timestamp,
    /// The same moment as `now`.
    instant: Instant,
    observers: Observers,
}

impl Snapshot {
    /// Do not call this while reading the replicated state: it reads the mesh's time from that state too.
    pub fn take(node: &Node, led_since: Timestamp) -> Self {
        // Read the instant before the mesh's time, so that ages are rounded up.
        let (instant, now) = (Instant::now(), node.now());
        let observers = node.replica.with_fleet(|fleet| observers(node, fleet, now, instant));
        Self { now, led_since, instant, observers: observers.into() }
    }

    /// The evidence that agents reported about `services`.
    pub fn evidence<'a>(&self, node: &Node, services: impl IntoIterator<Item = &'a ServiceId>) -> Evidence {
        let (mut sights, mut looks) = (Vec::<Sight>::new(), BTreeMap::new());
        for service in services {
            sights.extend(node.signals.sights_of(service, self.now, self.instant));
            looks.extend(node.judgements.looks(service).map(|found| (service.clone(), found)));
        }
        Evidence { looks, ..Evidence::new(self.now, self.led_since, self.observers.clone(), sights) }
    }
}

/// Every registered observer. This runs for every snapshot, so it copies only what it returns.
fn observers(node: &Node, fleet: &Fleet, now: Timestamp, instant: Instant) -> BTreeMap<AgentId, Observer> {
    let (heard, doubts) = (node.sessions.heard_of(fleet.agents.keys()), node.signals.doubts());
    let registered = fleet.agents.iter().zip(heard).map(|((agent, record), heard)| {
        let heard_at = heard.map(|heard| {
            let ago = duration_millis(instant.saturating_duration_since(heard));
            Timestamp::from_millis(now.as_millis().saturating_sub(ago))
        });
        let doubt = doubts.get(agent).copied();
        (agent.clone(), Observer { region: record.region.clone(), heard_at, doubt })
    });
    registered.collect()
}

/// Judges the service, optionally for a target that a person asks about. Returns `None` if there is no such service.
pub fn judge(node: &Node, seen: &Snapshot, service: &ServiceId, to: Option<&RegionId>) -> Option<Judgement> {
    node.replica.with_fleet(|fleet| Some(judge_in(node, seen, fleet, fleet.services.get(service)?, to).0))
}

/// The judgement of a service of `fleet`, and the evidence for it.
pub fn judge_in(
    node: &Node,
    seen: &Snapshot,
    fleet: &Fleet,
    service: &Service,
    to: Option<&RegionId>,
) -> (Judgement, Evidence) {
    let evidence = seen.evidence(node, &with_needed(fleet, service));
    let verdicts = health::assess(service, &evidence);
    (evaluation::judge_to(fleet, &service.manifest.service, to, &verdicts, &evidence), evidence)
}

/// The service, and its direct and indirect dependencies in the same region. One rule checks their health.
pub(crate) fn with_needed(fleet: &Fleet, service: &Service) -> BTreeSet<ServiceId> {
    let mut needed = evaluation::order::dependencies_in(fleet, service, &service.active);
    needed.insert(service.manifest.service.clone());
    needed
}
