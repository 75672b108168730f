//! Who is notified, by which receiver, and of what.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::model::ids::{RegionId, StepId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    pub name: String,
    pub severity: Severity,
    /// The interval at which an urgent notification is repeated, until somebody acknowledges it.
    pub repeat: Option<Duration>,
    pub channel: Channel,
}

/// What a notification is sent for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Everything.
    Info,
    /// What needs a person now.
    Page,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Channel {
    /// SNS topic ARN in each region: the target region's is used, so that a notification never needs the lost one.
    Sns(BTreeMap<RegionId, String>),
    Receiver(Receiver),
}

/// A receiver that an agent of any region can reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "kind")]
pub enum Receiver {
    Webhook {
        payload: Payload,
        /// File in the agents' `credentials_dir` with the URL or the key.
        secret: String,
    },
    Email {
        from: String,
        to: Vec<String>,
        /// File in the agents' `credentials_dir` with the server's URL, which may contain a password.
        server: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Payload {
    Json,
    Slack,
    Teams,
    Pagerduty,
    Opsgenie,
}

impl Notification {
    pub fn topics(&self) -> Option<&BTreeMap<RegionId, String>> {
        match &self.channel {
            Channel::Sns(topics) => Some(topics),
            Channel::Receiver(_) => None,
        }
    }

    #[cfg(test)]
    pub(crate) fn topics_mut(&mut self) -> &mut BTreeMap<RegionId, String> {
        let Channel::Sns(topics) = &mut self.channel else { panic!("{} has no topics", self.name) };
        topics
    }

    pub fn receiver(&self) -> Option<&Receiver> {
        match &self.channel {
            Channel::Sns(_) => None,
            Channel::Receiver(receiver) => Some(receiver),
        }
    }

    /// The step that it is sent as.
    pub fn step(&self) -> Option<StepId> {
        let action = match self.channel {
            Channel::Sns(_) => "sns-notify",
            Channel::Receiver(_) => "notify",
        };
        StepId::new(format!("{action}-{}", self.name)).ok()
    }

    /// The receiver's name for people, shown where a topic would show its ARN: `chat (slack)`.
    pub fn label(&self) -> String {
        let kind = self.receiver().map_or("sns", Receiver::name);
        format!("{} ({kind})", self.name)
    }
}

impl Receiver {
    /// What a delivery may take beyond the time for one call: mail servers let strangers wait before they greet them, and check a
    /// mail before they accept it.
    pub const fn extra_timeout(&self) -> Duration {
        match self {
            Self::Webhook { .. } => Duration::ZERO,
            Self::Email { .. } => Duration::from_secs(25),
        }
    }

    pub const fn name(&self) -> &'static str {
        match self {
            Self::Webhook { payload, .. } => payload.name(),
            Self::Email { .. } => "email",
        }
    }

    /// Whether the receiver detects a repeat by its key, and can resolve an alert.
    pub const fn supports_dedup_key(&self) -> bool {
        match self {
            Self::Webhook { payload: Payload::Pagerduty | Payload::Opsgenie, .. } => true,
            Self::Webhook { payload: Payload::Json | Payload::Slack | Payload::Teams, .. } | Self::Email { .. } => {
                false
            }
        }
    }

    /// The file that every agent needs.
    pub fn secret(&self) -> &str {
        match self {
            Self::Webhook { secret, .. } => secret,
            Self::Email { server, .. } => server,
        }
    }
}

impl Payload {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Slack => "slack",
            Self::Teams => "teams",
            Self::Pagerduty => "pagerduty",
            Self::Opsgenie => "opsgenie",
        }
    }
}
