//! Predicts what would happen if a step were offered now. It observes once, journals nothing and makes no call.

use mesh_core::kinds::dns::Mechanism;
use mesh_core::plan::job::{Job, Observation};
use mesh_proto::v1::CheckVerdict;

use super::Executor;

impl Executor {
    pub async fn check(&self, job: &Job) -> (CheckVerdict, String) {
        let shared = &self.shared;
        if job.region != shared.settings.region {
            return (CheckVerdict::Blocked, format!("this agent serves {}", shared.settings.region));
        }
        let observation = tokio::select! {
            biased;
            observation = shared.provider.observe(job, None) => observation,
            () = shared.clock.sleep(shared.settings.observe_deadline) => Observation::Unreadable {
                reason: format!("no answer within {:?}", shared.settings.observe_deadline),
            },
        };
        match (observation, &job.action) {
            // No change is in progress: the name would follow the agents' answers.
            (Observation::Pending { note }, action) if action.moves_by(Mechanism::HealthChecks).is_some() => {
                (CheckVerdict::Ready, note)
            }
            (observation, _) => verdict(observation),
        }
    }
}

fn verdict(observation: Observation) -> (CheckVerdict, String) {
    match observation {
        Observation::Satisfied { read_back } => (CheckVerdict::Satisfied, read_back),
        Observation::Ready { before } => (CheckVerdict::Ready, before),
        // The step would wait for that change to finish.
        Observation::Pending { note } => (CheckVerdict::Ready, format!("a change is under way: {note}")),
        Observation::Blocked { reason } | Observation::WritesAlone { reason } => {
            (CheckVerdict::Blocked, reason.to_string())
        }
        Observation::Denied { reason } => (CheckVerdict::Denied, reason.to_string()),
        Observation::Superseded { found } => (CheckVerdict::Blocked, format!("a newer change was found: {found}")),
        Observation::Ambiguous { reason } | Observation::Unreadable { reason } => (CheckVerdict::Unknown, reason),
    }
}
