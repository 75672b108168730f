//! No agent here reads events of AWS Health.

use std::time::Duration;

use async_trait::async_trait;
use mesh_core::state::aws_event::intake::Known;
use mesh_core::state::aws_event::{AwsFacts, SentBy};
use serde::Deserialize;

use crate::config::ProvidersConfig;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwsEventsConfig {
    pub queue: String,
    #[serde(default)]
    pub table: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    pub receipt: String,
    pub event: Result<(String, AwsFacts), String>,
    pub age: Option<Duration>,
}

#[async_trait]
pub trait Inbox: Send + Sync {
    async fn receive(&self) -> Result<Vec<Received>, String>;
    async fn delete(&self, receipt: &str) -> Result<(), String>;
    async fn known(&self, id: &str) -> Result<Known, String>;
    async fn enter(&self, id: &str) -> Result<(), String>;
    async fn claim(&self, id: &str, agent: &str) -> Result<bool, String>;
    async fn confirm(&self, id: &str, sent_by: &SentBy) -> Result<(), String>;
    async fn take_back(&self, id: &str, agent: &str) -> Result<(), String>;
    fn has_table(&self) -> bool;
}

/// There are none.
pub enum AwsInbox {}

impl AwsInbox {
    pub async fn new(_: &AwsEventsConfig, _: &str, _: &ProvidersConfig) -> Result<Self, String> {
        Err("nobody reads events here".to_owned())
    }
}

#[async_trait]
impl Inbox for AwsInbox {
    async fn receive(&self) -> Result<Vec<Received>, String> {
        match *self {}
    }

    async fn delete(&self, _: &str) -> Result<(), String> {
        match *self {}
    }

    async fn known(&self, _: &str) -> Result<Known, String> {
        match *self {}
    }

    async fn enter(&self, _: &str) -> Result<(), String> {
        match *self {}
    }

    async fn claim(&self, _: &str, _: &str) -> Result<bool, String> {
        match *self {}
    }

    async fn confirm(&self, _: &str, _: &SentBy) -> Result<(), String> {
        match *self {}
    }

    async fn take_back(&self, _: &str, _: &str) -> Result<(), String> {
        match *self {}
    }

    fn has_table(&self) -> bool {
        match *self {}
    }
}
