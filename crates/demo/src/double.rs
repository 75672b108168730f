//! The AWS double, as an observer sees it: its ready file and its control API.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(5);

/// What the double writes once it listens.
#[derive(Clone, Debug, Deserialize)]
pub struct DoubleEndpoints {
    pub aws: String,
    pub dns: String,
    /// host:port of the sample application in each region.
    pub apps: BTreeMap<String, String>,
    /// host:port of each database, by `region/instance`.
    pub databases: BTreeMap<String, String>,
}

impl DoubleEndpoints {
    pub fn read(path: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(path).ok()?).ok()
    }
}

/// A call that arrived at the double.
#[derive(Clone, Debug, Deserialize)]
pub struct Effect {
    pub service: String,
    pub region: String,
    pub operation: String,
    pub resource: String,
    #[serde(default)]
    pub parameters: Value,
    pub outcome: String,
    pub mutating: bool,
}

/// A time in which one database accepted one write after another: Unix milliseconds of the first and the last.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct WriteSpan {
    pub region: String,
    pub from_ms: u64,
    pub to_ms: u64,
    pub writes: u64,
}

/// A message in a queue, and when it was sent: Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Message {
    pub at_ms: u64,
    pub body: String,
}

/// What the provider itself spent time on.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Activity {
    pub resource: String,
    pub operation: String,
    pub started_ms: u64,
    pub ended_ms: Option<u64>,
}

/// The control API.
#[derive(Clone, Debug)]
pub struct DoubleClient {
    base: String,
    http: reqwest::Client,
}

impl DoubleClient {
    pub fn new(aws: &str) -> Result<Self, String> {
        let http = reqwest::Client::builder().timeout(TIMEOUT).build().map_err(|error| error.to_string())?;
        Ok(Self { base: format!("{}/_double", aws.trim_end_matches('/')), http })
    }

    pub async fn effects(&self) -> Result<Vec<Effect>, String> {
        self.get("effects").await
    }

    pub async fn activities(&self) -> Result<Vec<Activity>, String> {
        self.get("activities").await
    }

    /// The double's complete state.
    pub async fn state(&self) -> Result<Value, String> {
        self.get("state").await
    }

    /// Messages that a queue received.
    pub async fn count_run_notifications(&self, name: &str) -> Result<usize, String> {
        // Whether an outage pages before a run handles it depends on timing.
        let is_about_run = |message: &&Message| !message.body.contains("/outage/");
        self.messages(name).await.map(|messages| messages.iter().filter(is_about_run).count())
    }

    /// The same, the oldest first.
    pub async fn messages(&self, queue: &str) -> Result<Vec<Message>, String> {
        self.get(&format!("queues/{queue}")).await
    }

    /// `up`, `down` or `partitioned`.
    pub async fn region(&self, region: &str, state: &str) -> Result<(), String> {
        self.post(&format!("regions/{region}"), &serde_json::json!({ "state": state })).await
    }

    /// Sets how lost regions treat callers: `silent`, as in a real outage, or `reset`.
    pub async fn set_unreachable_mode(&self, mode: &str) -> Result<(), String> {
        self.post("settings", &serde_json::json!({ "unreachable": mode })).await
    }

    /// Nothing passes between the regions of each pair; between all others it does.
    pub async fn cut(&self, pairs: &BTreeSet<(String, String)>) -> Result<(), String> {
        self.post("links", &serde_json::json!({ "cut": pairs })).await
    }

    /// When which database accepted writes.
    pub async fn write_spans(&self) -> Result<Vec<WriteSpan>, String> {
        self.get("writing").await
    }

    async fn post(&self, path: &str, body: &Value) -> Result<(), String> {
        let url = format!("{}/{path}", self.base);
        let sent = self.http.post(&url).json(body).send().await;
        sent.and_then(reqwest::Response::error_for_status).map(drop).map_err(|error| format!("{url}: {error}"))
    }

    async fn get<T: serde::de::DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        let url = format!("{}/{path}", self.base);
        let fail = |error: reqwest::Error| format!("{url}: {error}");
        let response = self.http.get(&url).send().await.map_err(fail)?.error_for_status().map_err(fail)?;
        response.json().await.map_err(fail)
    }
}
