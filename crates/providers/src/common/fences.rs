//! The state of a fence that records no generation, such as a hook.

use std::collections::BTreeMap;

use mesh_core::controller::drift::READ_TIMEOUT;
use mesh_core::health::signal::FenceState;
use mesh_core::model::ids::{Generation, IntentSeq, RunId, ServiceId, Token};
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_core::plan::{Direction, Step};
use mesh_provider_api::Provider;

/// The run and the key that a hook's check receives.
const WATCH: &str = "fence-watch";

/// Observes the fence step. It changes nothing.
pub async fn observed_state(provider: &dyn Provider, service: &ServiceId, fence: &Step) -> Result<FenceState, String> {
    state_of(provider.observe(&job(service, fence)?, None).await)
}

/// For fences that record no generation: the step is either done or ready for its call.
fn state_of(observation: ResourceObservation) -> Result<FenceState, String> {
    match observation {
        ResourceObservation::Satisfied { .. } => Ok(FenceState::Fenced),
        ResourceObservation::Ready { .. } => Ok(FenceState::Unfenced),
        ResourceObservation::Pending { note: reason }
        | ResourceObservation::Superseded { current: reason }
        | ResourceObservation::Ambiguous { reason }
        | ResourceObservation::OtherHost { reason }
        | ResourceObservation::Unreadable { reason } => Err(reason),
        ResourceObservation::Blocked { reason }
        | ResourceObservation::Denied { reason }
        | ResourceObservation::Standalone { reason } => Err(reason.to_string()),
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
