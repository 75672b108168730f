//! Notifications by webhook and e-mail, one request each. If it is unknown whether a notification arrived, it is sent again only to
//! a receiver that deduplicates alerts by key. For all others the outcome is "unknown", and the notification is not repeated.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use mesh_core::manifest::{Payload, Receiver};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, AlertPayload};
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
/// Maximum number of paused receivers, across all manifests.
const PAUSED_MAX: usize = 1024;

pub(crate) struct Receivers {
    dialer: Dialer,
    timeout: Duration,
    /// Until when each receiver has asked for a pause (HTTP 429 and 503).
    paused: Mutex<BTreeMap<String, Instant>>,
}

/// The result of a request that the receiver answered.
pub(crate) struct DeliveryResult {
    pub result: CallResult,
    pub pause: Option<Duration>,
}

/// Why an agent could not send a notification now.
pub(crate) enum ReceiverError {
    /// The file with the secret is missing or wrong.
    Secret(String),
    /// The receiver does not answer.
    Unreachable(String),
}

impl Receivers {
    pub(crate) fn new(dialer: Dialer, timeout: Duration) -> Self {
        Self { dialer, timeout, paused: Mutex::default() }
    }

    pub(crate) async fn observe(&self, job: &Job, accepted: Option<&str>) -> ResourceObservation {
        let Action::Notify { receiver, .. } = &job.action else {
            return ResourceObservation::blocked(format!("{} is not a notification", job.action.name()));
        };
        if let Some(response) = accepted {
            let read_back = match receiver {
                Receiver::Email { .. } => response.to_owned(),
                Receiver::Webhook { .. } => json!({ "answer": response }).to_string(),
            };
            return ResourceObservation::Satisfied { read_back };
        }
        if !receiver.supports_dedup_key() && job.maybe_sent_since.is_some() {
            let reason = format!("it may have been sent, and {} would show it twice", receiver.name());
            return ResourceObservation::Ambiguous { reason };
        }
        if let Err(reason) = self.target(receiver).await {
            return ResourceObservation::blocked(reason);
        }
        match self.remaining_pause(receiver) {
            Some(remaining) => ResourceObservation::Pending {
                note: format!("the receiver requested a pause: {} s remaining", remaining.as_secs() + 1),
            },
            None => ResourceObservation::Ready { before: "{}".to_owned() },
        }
    }

    pub(crate) async fn call(&self, job: &Job) -> CallResult {
        let Action::Notify { receiver, alert } = &job.action else {
            return CallResult::Rejected { reason: format!("{} is not a notification", job.action.name()) };
        };
        let target = match self.target(receiver).await {
            Ok(target) => target,
            Err(reason) => return CallResult::Rejected { reason },
        };
        if !permit::is_valid() {
            return CallResult::NotApplied { reason: permit::PermitExpired.to_string() };
        }
        let DeliveryResult { result, pause } = match receiver {
            Receiver::Webhook { payload, .. } => self.post(&target, *payload, alert, job).await,
            Receiver::Email { from, to, .. } => {
                let mail = mail::Mail { from, to, alert, key: &job.key };
                let timeout = self.timeout + receiver.extra_timeout();
                DeliveryResult { result: mail::send(&self.dialer, &target, &mail, timeout).await, pause: None }
            }
        };
        if let Some(pause) = pause {
            let mut paused = self.paused.lock().unwrap_or_else(PoisonError::into_inner);
            if paused.len() >= PAUSED_MAX {
                paused.clear();
            }
            paused.insert(receiver.secret().to_owned(), Instant::now() + pause.min(PAUSE_MAX));
        }
        result
    }

    /// Checks that this agent has the secret and reaches the receiver. The messages contain no secret.
    pub(crate) async fn check(&self, receiver: &Receiver) -> Result<String, ReceiverError> {
        let target = self.target(receiver).await.map_err(ReceiverError::Secret)?;
        let deadline = Deadline::after(self.timeout);
        let connection = dial(&self.dialer, &target.url, target.ca_file.as_deref(), deadline).await;
        let address = connection.map_err(ReceiverError::Unreachable)?.address;
        Ok(format!("{} is reached at {address}", target.redacted_url()))
    }

    async fn post(&self, target: &Target, payload: Payload, alert: &AlertPayload, job: &Job) -> DeliveryResult {
        let request = payload::request(payload, target, alert, &job.key);
        webhook::post(&self.dialer, target, &request, self.timeout).await
    }

    async fn target(&self, receiver: &Receiver) -> Result<Target, String> {
        let file = receiver.secret();
        let bytes = self.dialer.trust.files.read(file).await.map_err(|error| error.to_string())?;
        let text = String::from_utf8(bytes).map_err(|_| format!("{file} contains no text"))?;
        // The error names the file and never what it holds.
        Target::parse(receiver, &text).map_err(|reason| format!("{file}: {reason}"))
    }

    fn remaining_pause(&self, receiver: &Receiver) -> Option<Duration> {
        let paused = self.paused.lock().unwrap_or_else(PoisonError::into_inner);
        let remaining = paused.get(receiver.secret())?.saturating_duration_since(Instant::now());
        Some(remaining).filter(|remaining| !remaining.is_zero())
    }
}
