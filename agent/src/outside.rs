//! The prober's questions, asked by the providers.

use std::time::Duration;

use async_trait::async_trait;
use mesh_core::health::signal::{FenceState, NameDrift};
use mesh_core::kinds::Declared;
use mesh_core::manifest::{PostgresInstance, TrafficRecord};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Step;
use mesh_providers::probe::{Answer, Asks, Question};
use mesh_providers::{Count, Providers};

use crate::prober::Probes;

#[async_trait]
impl Probes for Providers {
    async fn ask(&self, question: &Question, about: &RegionId, timeout: Duration) -> Answer {
        Asks::ask(self, question, about, timeout).await
    }

    async fn rds_lag(&self, instance: &str) -> Result<Option<(Duration, Timestamp)>, String> {
        Self::rds_lag(self, instance).await
    }

    async fn postgres_lag(
        &self,
        instance: &PostgresInstance,
        primary: Option<&PostgresInstance>,
        timeout: Duration,
    ) -> Result<Option<Duration>, String> {
        Self::postgres_lag(self, instance, primary, timeout).await
    }

    async fn declared_lag(
        &self,
        resource: &Declared,
        region: &RegionId,
    ) -> Result<Option<(Duration, Timestamp)>, String> {
        Self::declared_lag(self, resource, region).await
    }

    async fn records_astray(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<NameDrift>, String> {
        Self::records_astray(self, traffic, active).await
    }

    async fn fence_state(&self, service: &ServiceId, fence: &Step) -> Result<FenceState, String> {
        Self::fence_state(self, service, fence).await
    }

    async fn items(&self, count: &Count) -> Result<(u64, u64), String> {
        Self::count(self, count).await
    }
}
