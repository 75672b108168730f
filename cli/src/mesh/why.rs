//! Requests that explain why the mesh acted or did not, and that control its automatic actions.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::alerts::Item;
use mesh_core::controller::evaluation::JudgementRecord;
use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::state::run::Run;
use mesh_proto::v1;

use super::{Mesh, SLOW, all, present};
use crate::failure::Failure;

/// The result of a freeze.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frozen {
    pub until: Timestamp,
    /// The active runs that the freeze halted.
    pub halted: Vec<String>,
    /// Agents that have not confirmed that they stopped. They may act until their permission ends.
    pub unacknowledged: Vec<String>,
    pub silent_after: Duration,
}

/// The leader's current judgement of a service.
pub struct WhyNot {
    pub judged: JudgementRecord,
    /// The agents that it hears via another coordinator, and which.
    pub passed_on: BTreeMap<String, String>,
    /// The items of the service that need a person.
    pub attention: Vec<Item>,
}

impl Mesh {
    /// The run with its cause, how much of it was left out, and what it needs of people.
    pub async fn why(&self, run: &RunId) -> Result<(Run, u32, Vec<Item>), Failure> {
        let request = v1::WhyRequest { run: run.to_string() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.why(request).await }
        });
        let answer = answer.await?;
        Ok((present(answer.run, "run")?, answer.left_out, all(answer.attention)?))
    }

    /// The leader's current judgement of a service; with `to`, for a move to that region.
    pub async fn why_not(&self, service: &ServiceId, to: Option<&RegionId>) -> Result<JudgementRecord, Failure> {
        self.why_not_in_full(service, to).await.map(|whole| whole.judged)
    }

    pub async fn why_not_in_full(&self, service: &ServiceId, to: Option<&RegionId>) -> Result<WhyNot, Failure> {
        let to = to.map(RegionId::to_string).unwrap_or_default();
        let request = v1::WhyNotRequest { service: service.to_string(), to };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.why_not(request).await }
        });
        let answer = answer.await?;
        Ok(WhyNot {
            judged: present(answer.judgement, "judgement")?,
            passed_on: answer.passed_on,
            attention: all(answer.attention)?,
        })
    }

    /// Freezes a service, or every service if `service` is `None`.
    pub async fn freeze(
        &self,
        service: Option<&ServiceId>,
        lasting: Duration,
        reason: &str,
    ) -> Result<Frozen, Failure> {
        let request = v1::FreezeRequest {
            service: service.map(ServiceId::to_string).unwrap_or_default(),
            lasting_ms: duration_millis(lasting),
            reason: reason.to_owned(),
        };
        let slow = self.with_limits(SLOW);
        let answer = slow.call(|mut client| {
            let request = request.clone();
            async move { client.freeze(request).await }
        });
        let answer = answer.await?;
        Ok(Frozen {
            until: Timestamp::from_millis(answer.until),
            halted: answer.halted,
            unacknowledged: answer.unacknowledged,
            silent_after: Duration::from_millis(answer.silent_after_ms),
        })
    }

    pub async fn unfreeze(&self, service: Option<&ServiceId>) -> Result<(), Failure> {
        let request = v1::UnfreezeRequest { service: service.map(ServiceId::to_string).unwrap_or_default() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.unfreeze(request).await }
        });
        answer.await.map(drop)
    }

    /// Acknowledges an automatic failover, which ends the service's cool-down.
    pub async fn acknowledge(&self, service: &ServiceId) -> Result<(), Failure> {
        let request = v1::AcknowledgeRequest { service: service.to_string() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.acknowledge(request).await }
        });
        answer.await.map(drop)
    }

    /// Sends a test notice through each channel; the results appear in the service's state.
    pub async fn test_notices(&self, service: &ServiceId) -> Result<(), Failure> {
        let request = v1::TestNoticesRequest { service: service.to_string() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.test_notices(request).await }
        });
        answer.await.map(drop)
    }

    /// Acknowledges the notices, which ends the reminders.
    pub async fn acknowledge_notices(&self, service: &ServiceId) -> Result<(), Failure> {
        let request = v1::AcknowledgeNoticesRequest { service: service.to_string() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.acknowledge_notices(request).await }
        });
        answer.await.map(drop)
    }

    /// A person has dealt with the writes that this failover left behind.
    pub async fn reconcile(&self, run: &RunId, note: &str) -> Result<(), Failure> {
        let request = v1::ReconcileRequest { run: run.to_string(), note: note.to_owned() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.reconcile(request).await }
        });
        answer.await.map(drop)
    }
}
