//! A restart that the mesh orders fails health checks, but is no sign of an unstable region.
//!
//! Observers only count their flaps. The leader attributes a new flap to a step that restarts a server of that region
//! at the time, at most one to each attempt, and subtracts it until the observer forgets it. Every other flap counts, and
//! so do those from before this leader.

use std::collections::{BTreeMap, VecDeque};

use super::hysteresis::FLAPS_MAX;
use super::{Evidence, OBSERVER_TIMEOUT, Observation};
use crate::model::ids::{AgentId, IntentSeq, RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::ClusterState;
use crate::state::run::Intent;

/// The region, the check and its observer.
type CheckKey = (RegionId, String, AgentId);
/// The flaps that an observer counts, oldest first, each with the intent that caused it.
type FlapCauses = VecDeque<Option<IntentSeq>>;

#[derive(Debug, Default)]
pub struct PlannedRestarts {
    services: BTreeMap<ServiceId, BTreeMap<CheckKey, FlapCauses>>,
}

impl PlannedRestarts {
    /// Attributes the service's new flaps. `evidence` must have the counts as the observers reported them.
    pub fn record(&mut self, cluster: &ClusterState, service: &ServiceId, evidence: &Evidence) {
        let mut previous = self.services.remove(service).unwrap_or_default();
        for observation in evidence.for_service(service) {
            // At its maximum, the count no longer shows new flaps.
            let count = usize::try_from(observation.flaps).ok().filter(|count| (1..FLAPS_MAX).contains(count));
            let Some(count) = count else { continue };
            let mut causes = previous.remove(&key(observation)).unwrap_or_default();
            causes.drain(..causes.len().saturating_sub(count));
            while causes.len() < count {
                let cause = restarts(cluster, observation, evidence.now).find(|seq| !causes.contains(&Some(*seq)));
                causes.push_back(cause);
            }
            self.services.entry(service.clone()).or_default().insert(key(observation), causes);
        }
    }

    /// Subtracts the flaps that the mesh has caused.
    pub fn discount(&self, mut evidence: Evidence) -> Evidence {
        for observation in evidence.observations.0.iter_mut().filter(|observation| observation.flaps > 0) {
            let checks = self.services.get(&observation.signal.service);
            let causes = checks.and_then(|checks| checks.get(&key(observation))).into_iter().flatten();
            let planned = causes.map(|cause| u32::from(cause.is_some())).sum();
            observation.flaps = observation.flaps.saturating_sub(planned);
        }
        evidence
    }

    pub fn forget(&mut self, service: &ServiceId) {
        self.services.remove(service);
    }
}

fn key(Observation { signal, .. }: &Observation) -> CheckKey {
    (signal.region.clone(), signal.subject.clone(), signal.observer.clone())
}

/// The intents that restart a server of the observed region, or ended so recently that reports may still arrive.
fn restarts(
    cluster: &ClusterState,
    Observation { signal, .. }: &Observation,
    now: Timestamp,
) -> impl Iterator<Item = IntentSeq> {
    let steps = cluster.runs.values().filter(|run| run.plan.service == signal.service).flat_map(|run| {
        let local = run.plan.steps.iter().filter(|step| step.region == signal.region);
        local.filter(|step| step.action.properties().restarts_server).filter_map(|step| run.steps.get(&step.id))
    });
    let is_current = move |intent: &&Intent| {
        intent.outcome.as_ref().is_none_or(|outcome| outcome.calls > 0)
            && intent.finished_at.is_none_or(|at| now.since(at) <= OBSERVER_TIMEOUT)
    };
    let executions = steps.flat_map(|step| std::iter::once(&step.forward).chain(&step.undo));
    executions.flat_map(|execution| &execution.intents).filter(is_current).map(|intent| intent.seq)
}
