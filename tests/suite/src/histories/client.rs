//! A client: asks one thing after another, at one coordinator or another, and has each recorded.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use mesh_history::{Op, Outcome, Recorder};
use mesh_proto::v1;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tonic::Code;

use super::IdGenerator;
use super::connection::{CallResult, Connections, call_once};
use super::objects::{freeze_of, manifest, manifest_of, read_outcomes, reason};
use crate::harness::LONG_TIMEOUT;

const THINK_MS: std::ops::Range<u64> = 5..60;
const THINK_AFTER_FAILURE_MS: std::ops::Range<u64> = 50..250;
/// A checker's bound: what one client asks in one history.
const OPERATIONS_MAX: usize = 4_000;
const FREEZE: Duration = Duration::from_secs(3600);

/// What all clients of a history have in common.
pub struct SharedState {
    pub recorder: Recorder,
    services: Vec<String>,
    processes: IdGenerator,
    values: IdGenerator,
    unexpected: Mutex<Vec<String>>,
}

impl SharedState {
    pub fn new(services: Vec<String>) -> Self {
        let (recorder, unexpected) = (Recorder::default(), Mutex::default());
        Self { recorder, services, processes: IdGenerator::default(), values: IdGenerator::default(), unexpected }
    }

    pub fn unexpected(&self) -> Vec<String> {
        self.unexpected.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn record_unexpected(&self, description: String) {
        self.recorder.note(&description);
        self.unexpected.lock().unwrap_or_else(PoisonError::into_inner).push(description);
    }
}

pub struct HistoryClient {
    shared: Arc<SharedState>,
    connections: Connections,
    rng: StdRng,
    process: u64,
    coordinator: usize,
    /// The newest version of each service that it met.
    known_versions: BTreeMap<String, u64>,
    /// What it has no answer to: service, expected version and value.
    unanswered: Option<(String, u64, u64)>,
}

impl HistoryClient {
    pub fn new(shared: &Arc<SharedState>, connections: Connections, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let (process, coordinator) = (shared.processes.take(), rng.random_range(0..connections.len()));
        Self {
            shared: Arc::clone(shared),
            connections,
            rng,
            process,
            coordinator,
            known_versions: BTreeMap::new(),
            unanswered: None,
        }
    }

    /// Stores every service for the first time.
    pub async fn create_services(mut self) {
        let deadline = Instant::now() + LONG_TIMEOUT;
        for service in self.shared.services.clone() {
            let value = self.shared.values.take();
            while !self.apply(&service, 0, value).await {
                assert!(Instant::now() < deadline, "{service} was never stored");
                self.think(false).await;
            }
        }
    }

    pub async fn run_until(mut self, stop: Arc<AtomicBool>) {
        for _ in 0..OPERATIONS_MAX {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            let succeeded = self.random_operation().await;
            self.think(succeeded).await;
        }
    }

    /// At each coordinator.
    pub async fn read_everything(mut self) {
        let deadline = Instant::now() + LONG_TIMEOUT;
        for coordinator in 0..self.connections.len() {
            self.coordinator = coordinator;
            while !self.read_all().await {
                assert!(Instant::now() < deadline, "coordinator {coordinator} never answered");
                self.coordinator = coordinator;
                self.think(false).await;
            }
        }
    }

    async fn think(&mut self, succeeded: bool) {
        let pause = self.rng.random_range(if succeeded { THINK_MS } else { THINK_AFTER_FAILURE_MS });
        tokio::time::sleep(Duration::from_millis(pause)).await;
        // Most stay where they were answered; some stay where they were not.
        if self.rng.random_bool(if succeeded { 0.1 } else { 0.7 }) {
            self.coordinator = self.rng.random_range(0..self.connections.len());
        }
    }

    /// Was it answered?
    async fn random_operation(&mut self) -> bool {
        if self.rng.random_bool(0.5)
            && let Some((service, expected, value)) = self.unanswered.take()
        {
            return self.apply(&service, expected, value).await;
        }
        let services = &self.shared.services;
        let service = services[self.rng.random_range(0..services.len())].clone();
        match self.rng.random_range(0..100) {
            0..30 => self.read(&service).await,
            30..42 => self.read_all().await,
            42..75 => {
                let known_version = self.known_versions.get(&service).copied().unwrap_or(1);
                let expected = if self.rng.random_bool(0.9) { known_version } else { known_version.saturating_sub(1) };
                let value = self.shared.values.take();
                self.apply(&service, expected, value).await
            }
            _ => self.freeze(&service).await,
        }
    }

    async fn apply(&mut self, service: &str, expected: u64, value: u64) -> bool {
        let (stored, source) = manifest(service, value);
        let request = v1::ApplyManifestRequest { manifest: Some(stored), source, expected_version: expected };
        let object = manifest_of(service);
        self.shared.recorder.invoke(self.process, &object, Op::Apply { expected, value });
        let mut connection = self.connections.at(self.coordinator);
        let outcome = match call_once(connection.apply_manifest(request)).await {
            CallResult::Ok(response) => {
                self.record_version(service, response.version);
                Some(Outcome::Applied { version: response.version })
            }
            CallResult::Rejected(status) if status.code() == Code::Aborted => Some(Outcome::Refused),
            other => self.error_outcome(other, &object),
        };
        if outcome.is_none() {
            self.unanswered = Some((service.to_owned(), expected, value));
        }
        if outcome == Some(Outcome::Refused) {
            // Read the version again.
            self.known_versions.remove(service);
        }
        self.end(&[(object, outcome)])
    }

    async fn freeze(&mut self, service: &str) -> bool {
        let value = self.shared.values.take();
        let duration_ms = u64::try_from(FREEZE.as_millis()).expect("an hour");
        let request = v1::FreezeRequest { service: service.to_owned(), duration_ms, reason: reason(value) };
        let object = freeze_of(service);
        self.shared.recorder.invoke(self.process, &object, Op::Write { value });
        let mut connection = self.connections.at(self.coordinator);
        let outcome = match call_once(connection.freeze(request)).await {
            CallResult::Ok(_) => Some(Outcome::Written),
            other => self.error_outcome(other, &object),
        };
        self.end(&[(object, outcome)])
    }

    async fn read(&mut self, service: &str) -> bool {
        self.invoke_reads(std::slice::from_ref(&service.to_owned()));
        let mut connection = self.connections.at(self.coordinator);
        let response =
            match call_once(connection.get_service(v1::GetServiceRequest { service: service.to_owned() })).await {
                CallResult::Rejected(status) if status.code() == Code::NotFound => {
                    CallResult::Ok(v1::GetServiceResponse::default())
                }
                response => response,
            };
        let response = match response {
            CallResult::Ok(response) => vec![(service.to_owned(), response.entity)],
            other => {
                self.error_outcome(other, service);
                Vec::new()
            }
        };
        self.end_reads(response)
    }

    async fn read_all(&mut self) -> bool {
        let services = self.shared.services.clone();
        self.invoke_reads(&services);
        let mut connection = self.connections.at(self.coordinator);
        let response = match call_once(connection.get_status(v1::GetStatusRequest { stale: false })).await {
            CallResult::Ok(response) => {
                let mut all: BTreeMap<String, Option<v1::ServiceEntity>> =
                    response.services.into_iter().map(|entry| (entry.service, entry.entity)).collect();
                services.iter().map(|service| (service.clone(), all.remove(service).flatten())).collect()
            }
            other => {
                self.error_outcome(other, "the status");
                Vec::new()
            }
        };
        self.end_reads(response)
    }

    fn invoke_reads(&self, services: &[String]) {
        for object in services.iter().flat_map(|service| [manifest_of(service), freeze_of(service)]) {
            self.shared.recorder.invoke(self.process, &object, Op::Read);
        }
    }

    fn end_reads(&mut self, response: Vec<(String, Option<v1::ServiceEntity>)>) -> bool {
        let mut ends = Vec::new();
        for (service, entity) in response {
            if let Some(entity) = &entity {
                self.record_version(&service, entity.version);
            }
            match read_outcomes(&service, entity.as_ref()) {
                Ok(objects) => ends.extend(objects.map(|(object, outcome)| (object, Some(outcome)))),
                Err(problem) => {
                    self.shared.record_unexpected(problem);
                    ends.push((service, None));
                }
            }
        }
        if ends.is_empty() {
            ends.push((String::new(), None));
        }
        self.end(&ends)
    }

    /// What is left when the answers that belong to the operation are taken away.
    fn error_outcome<T>(&self, response: CallResult<T>, object: &str) -> Option<Outcome> {
        match response {
            CallResult::NotSent => Some(Outcome::NotSent),
            CallResult::Unknown | CallResult::Ok(_) => None,
            CallResult::Rejected(status) => {
                self.shared.record_unexpected(format!("{object}: {:?}: {}", status.code(), status.message()));
                None
            }
        }
    }

    fn record_version(&mut self, service: &str, version: u64) {
        let known_version = self.known_versions.entry(service.to_owned()).or_default();
        *known_version = version.max(*known_version);
    }

    /// Records the outcomes. A client without a response continues under a new id.
    fn end(&mut self, ends: &[(String, Option<Outcome>)]) -> bool {
        let mut answered = true;
        for (object, outcome) in ends {
            match outcome {
                Some(outcome) => self.shared.recorder.complete(self.process, object, *outcome),
                None => answered = false,
            }
            answered &= *outcome != Some(Outcome::NotSent);
        }
        if ends.iter().any(|(_, outcome)| outcome.is_none()) {
            self.process = self.shared.processes.take();
        }
        answered
    }
}
