//! What the agent's code sees of `crates/providers`: the traits, as they are there, and nobody behind them. Whoever runs an
//! agent here gives it a cloud of its own.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::diagnostics;
use mesh_core::health::signal::{FenceState, NameDrift};
use mesh_core::kinds::Declared;
use mesh_core::manifest::{PostgresInstance, TrafficRecord};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Step;
use mesh_core::plan::job::{CallResult, Job, Observation};

#[path = "../../../../crates/providers/src/allow.rs"]
mod allow;
pub mod aws_events;
#[path = "../../../../crates/providers/src/config.rs"]
mod config;
#[allow(dead_code)]
#[path = "../../../../crates/providers/src/hook.rs"]
pub mod hook;
pub mod mesh_dns;
#[path = "../../../../crates/providers/src/permit.rs"]
pub mod permit;
mod postgres;
pub mod probe;
#[allow(dead_code)]
#[path = "../../../../crates/providers/src/process.rs"]
mod process;
#[allow(dead_code)]
#[path = "../../../../crates/providers/src/program.rs"]
pub mod program;
pub mod rfc2136;

pub use aws_events::{AwsEventsConfig, AwsInbox, Inbox};
pub use config::{AwsConfig, ProvidersConfig, SetupError, Supervisor};
pub use postgres::PostgresConfig;

use probe::{Answer, Asks, Question};

#[async_trait]
pub trait Provider: Send + Sync {
    async fn observe(&self, job: &Job, accepted: Option<&str>) -> Observation;

    async fn call(&self, job: &Job, before: &str) -> CallResult;
}

#[async_trait]
pub trait Surveys: Send + Sync {
    async fn survey(&self, question: &diagnostics::Question) -> Result<diagnostics::Answer, String>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Count {
    Items { resource: Box<Declared>, from: RegionId },
    Rows { table: String, there: Box<PostgresInstance>, here: Box<PostgresInstance> },
}

/// There are none.
pub enum Providers {}

impl Providers {
    pub async fn new(config: ProvidersConfig) -> Result<Arc<Self>, SetupError> {
        config.aws.check()?;
        Err(SetupError::Period(0))
    }

    pub async fn rds_lag(&self, _: &str) -> Result<Option<(Duration, Timestamp)>, String> {
        match *self {}
    }

    pub async fn declared_lag(&self, _: &Declared, _: &RegionId) -> Result<Option<(Duration, Timestamp)>, String> {
        match *self {}
    }

    pub async fn records_astray(&self, _: &TrafficRecord, _: &RegionId) -> Result<Option<NameDrift>, String> {
        match *self {}
    }

    pub async fn fence_state(&self, _: &ServiceId, _: &Step) -> Result<FenceState, String> {
        match *self {}
    }

    pub async fn postgres_lag(
        &self,
        _: &PostgresInstance,
        _: Option<&PostgresInstance>,
        _: Duration,
    ) -> Result<Option<Duration>, String> {
        match *self {}
    }

    pub async fn count(&self, _: &Count) -> Result<(u64, u64), String> {
        match *self {}
    }
}

#[async_trait]
impl Provider for Providers {
    async fn observe(&self, _: &Job, _: Option<&str>) -> Observation {
        match *self {}
    }

    async fn call(&self, _: &Job, _: &str) -> CallResult {
        match *self {}
    }
}

#[async_trait]
impl Asks for Providers {
    async fn ask(&self, _: &Question, _: &RegionId, _: Duration) -> Answer {
        match *self {}
    }
}

/// There is none either.
pub struct Surveyor;

impl Surveyor {
    pub fn new(_: String, _: ProvidersConfig, _: Arc<dyn Asks>, _: Arc<dyn Provider>) -> Self {
        Self
    }
}

#[async_trait]
impl Surveys for Surveyor {
    async fn survey(&self, _: &diagnostics::Question) -> Result<diagnostics::Answer, String> {
        Err("nobody surveys here".to_owned())
    }
}
