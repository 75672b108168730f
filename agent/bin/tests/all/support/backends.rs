//! A fake external resource with two states: before and after its call.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use mesh_agent::agent::Backends;
use mesh_core::diagnostics::{Diagnostic, DiagnosticRequest, DiagnosticResponse};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_provider_api::{Diagnostics, Lag, Probes, Provider, Replica, probe};

#[derive(Default)]
pub struct FakeProvider {
    pub calls: AtomicU32,
}

impl FakeProvider {
    pub fn backends(self: &Arc<Self>) -> Backends {
        Backends {
            provider: Arc::clone(self) as Arc<dyn Provider>,
            probes: Arc::clone(self) as Arc<dyn Probes>,
            diagnostics: Arc::clone(self) as Arc<dyn Diagnostics>,
            inbox: None,
        }
    }

    pub fn calls(&self) -> u32 {
        self.calls.load(Ordering::SeqCst)
    }
}

#[async_trait]
impl Provider for FakeProvider {
    async fn observe(&self, _: &Job, _: Option<&str>) -> ResourceObservation {
        match self.calls() {
            0 => ResourceObservation::Ready { before: "{}".to_owned() },
            _ => ResourceObservation::Satisfied { read_back: "{}".to_owned() },
        }
    }

    async fn call(&self, _: &Job, _: &str) -> CallResult {
        self.calls.fetch_add(1, Ordering::SeqCst);
        CallResult::Accepted { reference: "C1".to_owned() }
    }
}

/// Every URL with `up` in it passes.
#[async_trait]
impl Probes for FakeProvider {
    async fn probe(&self, request: &probe::ProbeRequest, _: &RegionId, _: Duration) -> probe::ProbeResult {
        match request {
            probe::ProbeRequest::Http(http) if http.url.contains("up") => {
                probe::ProbeResult::Passed { latency: Duration::from_millis(3) }
            }
            _ => probe::ProbeResult::Failed { reason: "connection refused".to_owned(), answered: false },
        }
    }

    async fn lag(&self, _: &Replica, _: Duration) -> Result<Option<Lag>, String> {
        Ok(Some(Lag::Published(Duration::from_secs(2), Timestamp::from_millis(7))))
    }
}

#[async_trait]
impl Diagnostics for FakeProvider {
    async fn inspect(&self, _: &DiagnosticRequest) -> Result<DiagnosticResponse, String> {
        Ok(DiagnosticResponse::Diagnostics(vec![Diagnostic::ok("us-east-1 agent a", "is there")]))
    }
}
