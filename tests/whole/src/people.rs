//! People at their command lines: `mesh_runtime`'s client, as meshctl has it, and the programs' own API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_proto::v1;
use mesh_proto::v1::operator_client::OperatorClient;
use mesh_runtime::client::{CallError, MeshClient};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tonic::Response;

use crate::harness::{Harness, now};
use crate::service;

const THINK_TIME_MS: std::ops::Range<u64> = 50..900;
const FROZEN_MS: u64 = 1_000;

pub struct Person {
    pub name: String,
    pub harness: Arc<Harness>,
    pub client: MeshClient,
    pub rng: StdRng,
    /// The versions of this person's services, as far as known.
    pub versions: BTreeMap<String, u64>,
}

impl Person {
    pub fn new(harness: &Arc<Harness>, client: MeshClient, name: &str, seed: u64) -> Self {
        let rng = StdRng::seed_from_u64(seed);
        Self { name: name.to_owned(), harness: Arc::clone(harness), client, rng, versions: BTreeMap::new() }
    }

    /// Until the harness is quiesced.
    pub async fn work(mut self) {
        while !self.harness.is_quiesced() {
            let pause = Duration::from_millis(self.rng.random_range(THINK_TIME_MS));
            tokio::time::sleep(pause).await;
            match self.rng.random_range(0..40) {
                0..18 => self.apply_one().await,
                18..36 => self.read().await,
                36 => self.freeze().await,
                _ => self.unfreeze().await,
            }
        }
    }

    async fn apply_one(&mut self) {
        let nth = self.rng.random_range(0..4);
        let service = format!("{}-{nth}", self.name);
        self.apply(&service).await;
    }

    /// A new service, or a new version of one.
    pub async fn apply(&mut self, service: &str) {
        let expected_version = self.versions.get(service).copied().unwrap_or_default();
        let manifest = service::manifest(service, self.harness.automatic);
        let request = v1::ApplyManifestRequest {
            manifest: Some(v1::Manifest::from(&manifest)),
            source: format!("{service} {:.3}", now().as_secs_f64()),
            expected_version,
        };
        let applied = self.client.call(|channel| {
            let request = request.clone();
            async move { OperatorClient::new(channel).apply_manifest(request).await.map(Response::into_inner) }
        });
        match applied.await {
            Ok(applied) => {
                self.harness.checker().record_ack(now(), service, applied.version);
                self.versions.insert(service.to_owned(), applied.version);
            }
            Err(error) => {
                self.record_error("apply", &error);
                self.refresh_version(service).await;
            }
        }
    }

    /// What has become of a service whose version is not known for certain.
    async fn refresh_version(&mut self, service: &str) {
        let request = v1::GetServiceRequest { service: service.to_owned() };
        let response = self.client.call(|channel| {
            let request = request.clone();
            async move { OperatorClient::new(channel).get_service(request).await.map(Response::into_inner) }
        });
        if let Ok(response) = response.await {
            let version = response.entity.map_or(0, |entity| entity.version);
            self.versions.insert(service.to_owned(), version);
            self.harness.checker().record_ack(now(), service, version);
        }
    }

    async fn read(&mut self) {
        let bound = self.harness.checker().begin_read();
        let status = self.client.call(|channel| async move {
            let request = v1::GetStatusRequest { stale: false };
            OperatorClient::new(channel).get_status(request).await.map(Response::into_inner)
        });
        match status.await {
            Ok(status) => {
                let version = |service: v1::ServiceStatus| Some((service.service, service.entity?.version));
                let versions = status.services.into_iter().filter_map(version).collect();
                self.harness.checker().end_read(now(), &bound, status.applied_index, &versions);
            }
            Err(error) => self.record_error("read", &error),
        }
    }

    async fn freeze(&mut self) {
        let reason = "maintenance".to_owned();
        let request = v1::FreezeRequest { service: String::new(), duration_ms: FROZEN_MS, reason };
        let frozen = self.client.call(|channel| {
            let request = request.clone();
            async move { OperatorClient::new(channel).freeze(request).await.map(Response::into_inner) }
        });
        match frozen.await {
            Ok(_) => self.harness.checker().count("frozen"),
            Err(error) => self.record_error("freeze", &error),
        }
    }

    async fn unfreeze(&mut self) {
        let unfrozen = self.client.call(|channel| async move {
            let request = v1::UnfreezeRequest { service: String::new() };
            OperatorClient::new(channel).unfreeze(request).await.map(Response::into_inner)
        });
        if let Err(error) = unfrozen.await {
            self.record_error("unfreeze", &error);
        }
    }

    pub fn record_error(&self, label: &str, error: &CallError) {
        let mut checker = self.harness.checker();
        checker.trace.line(now(), format!("{}: {label}: {:?}", self.name, error.code()));
        checker.count(match error {
            CallError::Refused { .. } => "refused",
            CallError::Unavailable { .. } => "unanswered",
        });
    }
}
