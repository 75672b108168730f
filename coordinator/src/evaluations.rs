//! This leader's last evaluation of each service: soft state of one term, used for `status` and to decide what is due.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::controller::evaluation::FailoverEvaluation;
use mesh_core::controller::readiness::{ReadinessChecks, ReadinessTracker};
use mesh_core::health::Evidence;
use mesh_core::health::planned_restarts::PlannedRestarts;
use mesh_core::model::ids::{AgentId, IntentSeq, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::ClusterState;

/// The wait when the next evaluation is already due or almost due.
const WAIT_MIN: Duration = Duration::from_millis(10);

/// Holds at most one evaluation for each service in the state.
#[derive(Debug, Default)]
pub struct Evaluations(Mutex<TermState>);

#[derive(Debug, Default)]
struct TermState {
    /// None while this node does not lead.
    leader_since: Option<Timestamp>,
    by_service: BTreeMap<ServiceId, Arc<FailoverEvaluation>>,
    /// Whether a standby could take over, according to the last checks.
    readiness: BTreeMap<ServiceId, ReadinessTracker>,
    /// Kept during a run, because it decides the run's next target if the current one fails.
    readiness_checks: BTreeMap<ServiceId, ReadinessChecks>,
    /// Calls that a run waits for before it goes on to another target.
    blockers: Vec<(ServiceId, AgentId, IntentSeq)>,
    restarts: PlannedRestarts,
}

impl Evaluations {
    pub fn begin(&self, leader_since: Timestamp) {
        *self.lock() = TermState { leader_since: Some(leader_since), ..TermState::default() };
    }

    pub fn end(&self) {
        *self.lock() = TermState::default();
    }

    /// When this node began to evaluate as the leader.
    pub fn leader_since(&self) -> Option<Timestamp> {
        self.lock().leader_since
    }

    pub fn for_service(&self, service: &ServiceId) -> Option<Arc<FailoverEvaluation>> {
        self.lock().by_service.get(service).cloned()
    }

    pub fn all(&self) -> Vec<Arc<FailoverEvaluation>> {
        self.lock().by_service.values().cloned().collect()
    }

    /// Stores an evaluation and returns the service's previous one.
    pub fn insert(&self, evaluation: FailoverEvaluation) -> Option<Arc<FailoverEvaluation>> {
        self.lock().by_service.insert(evaluation.service.clone(), Arc::new(evaluation))
    }

    pub fn remove(&self, service: &ServiceId) {
        let mut state = self.lock();
        state.by_service.remove(service);
        state.readiness.remove(service);
        state.readiness_checks.remove(service);
        state.restarts.forget(service);
    }

    pub fn record_restarts(&self, cluster: &ClusterState, service: &ServiceId, reported: &Evidence) {
        self.lock().restarts.record(cluster, service, reported);
    }

    pub fn discount_restarts(&self, reported: Evidence) -> Evidence {
        self.lock().restarts.discount(reported)
    }

    pub fn readiness_checks(&self, service: &ServiceId) -> Option<ReadinessChecks> {
        self.lock().readiness_checks.get(service).cloned()
    }

    pub fn set_readiness_checks(&self, service: &ServiceId, readiness_checks: ReadinessChecks) {
        self.lock().readiness_checks.insert(service.clone(), readiness_checks);
    }

    pub fn blockers(&self) -> Vec<(ServiceId, AgentId, IntentSeq)> {
        self.lock().blockers.clone()
    }

    pub fn set_blockers(&self, calls: Vec<(ServiceId, AgentId, IntentSeq)>) {
        self.lock().blockers = calls;
    }

    pub fn readiness(&self, service: &ServiceId) -> Option<ReadinessTracker> {
        self.lock().readiness.get(service).cloned()
    }

    pub fn clear_readiness(&self, service: &ServiceId) {
        self.lock().readiness.remove(service);
    }

    pub fn set_readiness(&self, service: &ServiceId, tracker: ReadinessTracker) {
        self.lock().readiness.insert(service.clone(), tracker);
    }

    /// The services whose evaluation may be out of date: its next check is due, or it is older than `age_max`.
    pub fn due(&self, now: Timestamp, age_max: Duration) -> Vec<ServiceId> {
        let state = self.lock();
        let due = state.by_service.values().filter(|evaluation| next_evaluation_at(evaluation, age_max) <= now);
        due.map(|evaluation| evaluation.service.clone()).collect()
    }

    pub fn until_next_evaluation(&self, now: Timestamp, age_max: Duration) -> Duration {
        let state = self.lock();
        let next = state.by_service.values().map(|evaluation| next_evaluation_at(evaluation, age_max)).min();
        next.map_or(age_max, |next| next.since(now)).clamp(WAIT_MIN, age_max)
    }

    fn lock(&self) -> MutexGuard<'_, TermState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn next_evaluation_at(evaluation: &FailoverEvaluation, age_max: Duration) -> Timestamp {
    let oldest = evaluation.at.plus(age_max);
    evaluation.next_evaluation_at.unwrap_or(oldest).min(oldest)
}

#[cfg(test)]
mod tests {
    use mesh_core::controller::evaluation::Conclusion;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(millis: u64) -> Timestamp {
        Timestamp::from_millis(millis)
    }

    fn evaluation(service: &str, evaluated_at: u64, next_evaluation_at: Option<u64>) -> FailoverEvaluation {
        FailoverEvaluation {
            service: service.parse().expect("a name"),
            at: at(evaluated_at),
            regions: BTreeMap::new(),
            readings: Default::default(),
            rules: Vec::new(),
            conclusion: Conclusion::NoAction { text: "healthy".to_owned() },
            next_evaluation_at: next_evaluation_at.map(at),
        }
    }

    #[test]
    fn a_service_is_evaluated_when_due_and_at_least_once_a_second() {
        let evaluations = Evaluations::default();
        evaluations.begin(at(0));
        evaluations.insert(evaluation("soon", 1000, Some(1200)));
        evaluations.insert(evaluation("later", 1000, Some(60_000)));
        let due = |now| evaluations.due(at(now), SECOND).iter().map(ToString::to_string).collect::<Vec<_>>();
        assert!(due(1199).is_empty());
        assert_eq!(due(1200), ["soon"]);
        assert_eq!(due(2000), ["later", "soon"]);
        assert_eq!(evaluations.until_next_evaluation(at(1050), SECOND), Duration::from_millis(150));
        assert_eq!(evaluations.until_next_evaluation(at(9000), SECOND), WAIT_MIN, "never without a pause");
    }

    #[test]
    fn evaluations_of_an_earlier_term_are_discarded() {
        let evaluations = Evaluations::default();
        evaluations.begin(at(0));
        evaluations.insert(evaluation("shop", 1, None));
        evaluations.end();
        assert!(evaluations.all().is_empty());
        assert_eq!(evaluations.leader_since(), None);
    }
}
