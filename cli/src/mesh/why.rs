//! Requests that explain why the mesh acted or did not, and that control its automatic actions.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::alerts::AlertCondition;
use mesh_core::controller::evaluation::EvaluationRecord;
use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::state::run::Run;
use mesh_proto::v1;

use super::{Mesh, SLOW_CALL_LIMITS, decode_all, decode_required};
use crate::failure::Failure;

/// The result of a freeze.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FreezeResult {
    pub until: Timestamp,
    /// The active runs that the freeze halted.
    pub halted: Vec<String>,
    /// Agents that have not confirmed that they stopped. They may act until their permission ends.
    pub unacknowledged: Vec<String>,
    pub silent_after: Duration,
}

/// The leader's current evaluation of a service.
pub struct EvaluationDetails {
    pub evaluation: EvaluationRecord,
    /// The agents whose connection is forwarded, each with the forwarding coordinator.
    pub forwarded: BTreeMap<String, String>,
    /// The alerts of the service.
    pub alert_conditions: Vec<AlertCondition>,
}

impl Mesh {
    /// The run with its cause, the number of omitted entries, and its alerts.
    pub async fn explain_run(&self, run: &RunId) -> Result<(Run, u32, Vec<AlertCondition>), Failure> {
        let request = v1::WhyRequest { run: run.to_string() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.why(request).await }
        });
        let response = response.await?;
        Ok((decode_required(response.run, "run")?, response.omitted, decode_all(response.alert_conditions)?))
    }

    /// The leader's current evaluation of a service; with `to`, for a move to that region.
    pub async fn evaluation(&self, service: &ServiceId, to: Option<&RegionId>) -> Result<EvaluationRecord, Failure> {
        self.evaluation_details(service, to).await.map(|details| details.evaluation)
    }

    pub async fn evaluation_details(
        &self,
        service: &ServiceId,
        to: Option<&RegionId>,
    ) -> Result<EvaluationDetails, Failure> {
        let to = to.map(RegionId::to_string).unwrap_or_default();
        let request = v1::GetEvaluationRequest { service: service.to_string(), to };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.get_evaluation(request).await }
        });
        let response = response.await?;
        Ok(EvaluationDetails {
            evaluation: decode_required(response.evaluation, "evaluation")?,
            forwarded: response.forwarded,
            alert_conditions: decode_all(response.alert_conditions)?,
        })
    }

    /// Freezes a service, or every service if `service` is `None`.
    pub async fn freeze(
        &self,
        service: Option<&ServiceId>,
        duration: Duration,
        reason: &str,
    ) -> Result<FreezeResult, Failure> {
        let request = v1::FreezeRequest {
            service: service.map(ServiceId::to_string).unwrap_or_default(),
            duration_ms: duration_millis(duration),
            reason: reason.to_owned(),
        };
        let slow = self.with_limits(SLOW_CALL_LIMITS);
        let response = slow.call(|mut client| {
            let request = request.clone();
            async move { client.freeze(request).await }
        });
        let response = response.await?;
        Ok(FreezeResult {
            until: Timestamp::from_millis(response.until),
            halted: response.halted,
            unacknowledged: response.unacknowledged,
            silent_after: Duration::from_millis(response.silent_after_ms),
        })
    }

    pub async fn unfreeze(&self, service: Option<&ServiceId>) -> Result<(), Failure> {
        let request = v1::UnfreezeRequest { service: service.map(ServiceId::to_string).unwrap_or_default() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.unfreeze(request).await }
        });
        response.await.map(drop)
    }

    /// Acknowledges an automatic failover, which ends the service's cooldown.
    pub async fn reset_cooldown(&self, service: &ServiceId) -> Result<(), Failure> {
        let request = v1::AcknowledgeRequest { service: service.to_string() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.acknowledge(request).await }
        });
        response.await.map(drop)
    }

    /// Sends a test notification to each receiver; the results appear in the service's state.
    pub async fn test_notifications(&self, service: &ServiceId) -> Result<(), Failure> {
        let request = v1::TestNotificationsRequest { service: service.to_string() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.test_notifications(request).await }
        });
        response.await.map(drop)
    }

    /// Acknowledges the notifications, which ends the reminders.
    pub async fn acknowledge_notifications(&self, service: &ServiceId) -> Result<(), Failure> {
        let request = v1::AcknowledgeNotificationsRequest { service: service.to_string() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.acknowledge_notifications(request).await }
        });
        response.await.map(drop)
    }

    /// Marks the lost writes of this failover as resolved.
    pub async fn resolve_lost_writes(&self, run: &RunId, note: &str) -> Result<(), Failure> {
        let request = v1::ResolveLostWritesRequest { run: run.to_string(), note: note.to_owned() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.resolve_lost_writes(request).await }
        });
        response.await.map(drop)
    }
}
