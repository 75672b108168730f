//! Reads whether a fence is closed, whoever closed it and at whichever generation.

use std::collections::BTreeMap;

use mesh_core::controller::drift::READ_TIMEOUT;
use mesh_core::health::signal::FenceState;
use mesh_core::kinds::Act;
use mesh_core::model::ids::{Generation, IntentSeq, RunId, ServiceId, Token};
use mesh_core::plan::job::{Job, Observation};
use mesh_core::plan::{Action, Direction, PostgresStep, RdsStep, Step};

use super::Providers;
use crate::aws::error::ReadError;
use crate::{Provider, kinds};

/// The run and the key that a hook's check receives.
const WATCH: &str = "fence-watch";

impl Providers {
    /// The state of the fence that this step closes, in the agent's own region. It changes nothing.
    pub async fn fence_state(&self, service: &ServiceId, fence: &Step) -> Result<FenceState, String> {
        if let Action::Postgres(PostgresStep::Fence { instance, .. }) = &fence.action {
            return self.servers.fence_state(instance, READ_TIMEOUT).await;
        }
        let read = if let (
            Action::Rds(RdsStep::SetSecurityGroups { instance, security_groups: closed, .. }),
            Some(Action::Rds(RdsStep::SetSecurityGroups { security_groups: open, .. })),
        ) = (&fence.action, &fence.undo)
        {
            self.databases.fence_state(instance, closed, open).await
        } else if let Action::ApiGateway(step) = &fence.action {
            self.stages.fence_state(step).await
        } else if let Action::Kind { act: Act::Aurora(deed) } = &fence.action {
            kinds::aurora::fence_state(&self.kinds, deed).await
        } else {
            return state_of(self.observe(&job(service, fence)?, None).await);
        };
        read.map_err(ReadError::reason)
    }
}

/// For fences that record no generation: the step is either done or ready for its call.
fn state_of(observation: Observation) -> Result<FenceState, String> {
    match observation {
        Observation::Satisfied { .. } => Ok(FenceState::Closed),
        Observation::Ready { .. } => Ok(FenceState::Open),
        Observation::Pending { note: reason }
        | Observation::Superseded { found: reason }
        | Observation::Blocked { reason }
        | Observation::Denied { reason }
        | Observation::WritesAlone { reason }
        | Observation::Ambiguous { reason }
        | Observation::Unreadable { reason } => Err(reason),
    }
}

fn job(service: &ServiceId, fence: &Step) -> Result<Job, String> {
    Ok(Job {
        service: service.clone(),
        run: RunId::new(WATCH).map_err(|error| error.to_string())?,
        step: fence.id.clone(),
        direction: Direction::Forward,
        token: Token { generation: Generation(0), intent: IntentSeq(0) },
        key: WATCH.to_owned(),
        region: fence.region.clone(),
        action: fence.action.clone(),
        time_left: READ_TIMEOUT,
        retry: fence.retry,
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    })
}
