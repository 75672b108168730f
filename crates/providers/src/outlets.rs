//! Notices by webhook and e-mail, one request each. If it is unknown whether a notice arrived, it is sent again only to
//! a receiver that deduplicates alerts by key. For all others the outcome is "unknown", and the notice is not repeated.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use mesh_core::manifest::{Outlet, Payload};
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_core::plan::{Action, Alert};
use mesh_provider_api::permit;
use serde_json::json;
use tokio::time::Instant;

use crate::exchange::dial;
use crate::probe::{Deadline, Dialer};

mod mail;
mod payload;
mod smtp;
mod target;
mod webhook;

use target::Target;

/// The longest pause that is honoured. A receiver that asks for more is tried again after this time.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Maximum number of paused channels, across all manifests.
const PAUSED_MAX: usize = 1024;

pub(crate) struct Outlets {
    dialer: Dialer,
    timeout: Duration,
    /// Until when each receiver has asked for a pause (HTTP 429 and 503).
    paused: Mutex<BTreeMap<String, Instant>>,
}

/// The result of a request that the receiver answered.
pub(crate) struct Answered {
    pub result: CallResult,
    pub pause: Option<Duration>,
}

/// Why an agent could not send a notice now.
pub(crate) enum Obstacle {
    /// The file with the secret is missing or wrong.
    Secret(String),
    /// The receiver does not answer.
    Way(String),
}

impl Outlets {
    pub(crate) fn new(dialer: Dialer, timeout: Duration) -> Self {
        Self { dialer, timeout, paused: Mutex::default() }
    }

    pub(crate) async fn observe(&self, job: &Job, accepted: Option<&str>) -> Observation {
        let Action::Notify { outlet, .. } = &job.action else {
            return Observation::blocked(format!("{} is not a notice", job.action.name()));
        };
        if let Some(answer) = accepted {
            let read_back = match outlet {
                Outlet::Email { .. } => answer.to_owned(),
                Outlet::Webhook { .. } => json!({ "answer": answer }).to_string(),
            };
            return Observation::Satisfied { read_back };
        }
        if !outlet.knows_keys() && job.maybe_sent_since.is_some() {
            let reason = format!("it may have been sent, and {} would show it twice", outlet.name());
            return Observation::Ambiguous { reason };
        }
        if let Err(reason) = self.target(outlet).await {
            return Observation::blocked(reason);
        }
        match self.pause_left(outlet) {
            Some(left) => Observation::Pending { note: format!("asked to wait for {} s more", left.as_secs() + 1) },
            None => Observation::Ready { before: "{}".to_owned() },
        }
    }

    pub(crate) async fn call(&self, job: &Job) -> CallResult {
        let Action::Notify { outlet, alert } = &job.action else {
            return CallResult::Rejected { reason: format!("{} is not a notice", job.action.name()) };
        };
        let target = match self.target(outlet).await {
            Ok(target) => target,
            Err(reason) => return CallResult::Rejected { reason },
        };
        if !permit::holds() {
            return CallResult::NotApplied { reason: permit::PermissionEnded.to_string() };
        }
        let Answered { result, pause } = match outlet {
            Outlet::Webhook { payload, .. } => self.post(&target, *payload, alert, job).await,
            Outlet::Email { from, to, .. } => {
                let mail = mail::Mail { from, to, alert, key: &job.key };
                let timeout = self.timeout + outlet.more_time();
                Answered { result: mail::send(&self.dialer, &target, &mail, timeout).await, pause: None }
            }
        };
        if let Some(pause) = pause {
            let mut paused = self.paused.lock().unwrap_or_else(PoisonError::into_inner);
            if paused.len() >= PAUSED_MAX {
                paused.clear();
            }
            paused.insert(outlet.secret().to_owned(), Instant::now() + pause.min(PAUSE_MAX));
        }
        result
    }

    /// Checks that this agent has the secret and reaches the receiver. The messages contain no secret.
    pub(crate) async fn check(&self, outlet: &Outlet) -> Result<String, Obstacle> {
        let target = self.target(outlet).await.map_err(Obstacle::Secret)?;
        let deadline = Deadline::after(self.timeout);
        let dialed = dial(&self.dialer, &target.url, target.ca_file.as_deref(), deadline).await;
        let address = dialed.map_err(Obstacle::Way)?.address;
        Ok(format!("{} is reached at {address}", target.shown()))
    }

    async fn post(&self, target: &Target, payload: Payload, alert: &Alert, job: &Job) -> Answered {
        let request = payload::request(payload, target, alert, &job.key);
        webhook::post(&self.dialer, target, &request, self.timeout).await
    }

    async fn target(&self, outlet: &Outlet) -> Result<Target, String> {
        let file = outlet.secret();
        let bytes = self.dialer.trust.files.read(file).await.map_err(|trouble| trouble.to_string())?;
        let text = String::from_utf8(bytes).map_err(|_| format!("{file} holds no text"))?;
        // The error names the file and never what it holds.
        Target::read(outlet, &text).map_err(|why| format!("{file}: {why}"))
    }

    fn pause_left(&self, outlet: &Outlet) -> Option<Duration> {
        let paused = self.paused.lock().unwrap_or_else(PoisonError::into_inner);
        let left = paused.get(outlet.secret())?.saturating_duration_since(Instant::now());
        Some(left).filter(|left| !left.is_zero())
    }
}
