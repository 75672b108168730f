//! Predicts what would happen if a step were offered now. It observes once, journals nothing and makes no call.

use mesh_core::kinds::dns::RoutingMechanism;
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_proto::v1::CheckResult;

use super::Executor;

impl Executor {
    pub async fn check(&self, job: &Job) -> (CheckResult, String) {
        let shared = &self.shared;
        if job.region != shared.settings.region {
            return (CheckResult::Blocked, format!("this agent serves {}", shared.settings.region));
        }
        let observation = tokio::select! {
            biased;
            observation = shared.provider.observe(job, None) => observation,
            () = shared.clock.sleep(shared.settings.observe_deadline) => ResourceObservation::Unreadable {
                reason: format!("no answer within {:?}", shared.settings.observe_deadline),
            },
        };
        match (observation, &job.action) {
            // No change is in progress: the name would follow the agents' answers.
            (ResourceObservation::Pending { note }, action)
                if action.record_routed_by(RoutingMechanism::HealthChecks).is_some() =>
            {
                (CheckResult::Ready, note)
            }
            (observation, _) => check_result(observation),
        }
    }
}

fn check_result(observation: ResourceObservation) -> (CheckResult, String) {
    match observation {
        ResourceObservation::Satisfied { read_back } => (CheckResult::Satisfied, read_back),
        ResourceObservation::Ready { before } => (CheckResult::Ready, before),
        // The step would wait for that change to finish.
        ResourceObservation::Pending { note } => (CheckResult::Ready, format!("a change is in progress: {note}")),
        ResourceObservation::Blocked { reason } | ResourceObservation::Standalone { reason } => {
            (CheckResult::Blocked, reason.to_string())
        }
        ResourceObservation::Denied { reason } => (CheckResult::Denied, reason.to_string()),
        ResourceObservation::Superseded { current } => {
            (CheckResult::Blocked, format!("a newer change was found: {current}"))
        }
        ResourceObservation::Ambiguous { reason }
        | ResourceObservation::OtherHost { reason }
        | ResourceObservation::Unreadable { reason } => (CheckResult::Unknown, reason),
    }
}
