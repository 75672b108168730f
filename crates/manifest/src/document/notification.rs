use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::manifest::{Channel, Notification, Payload, Receiver, Severity};
use mesh_core::model::ids::{Name, RegionId};
use schemars::JsonSchema;
use serde::Deserialize;

#[derive(Deserialize, JsonSchema)]
pub(super) struct NotificationKeys {
    /// Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.
    #[schemars(with = "Name")]
    name: String,
    #[serde(flatten)]
    receiver: ReceiverKeys,
    /// page: only what needs a person now. info: everything. Default: page for PagerDuty and Opsgenie, info for all
    /// others.
    severity: Option<Severity>,
    /// Repeats what needs a person now at this interval, until `meshctl alert ack SERVICE`.
    repeat: Option<Duration>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case")]
enum ReceiverKeys {
    /// ARN of the SNS topic in each region: the target region's is used.
    Sns(BTreeMap<RegionId, String>),
    /// A request to Slack, Teams, PagerDuty, Opsgenie, or a URL of yours.
    Webhook {
        /// The payload format.
        #[schemars(extend("default" = "json"))]
        payload: Payload,
        /// File in the agents' `credentials_dir` with the webhook's URL; for PagerDuty and Opsgenie with the key and,
        /// on a second line, the URL of the API if it is not the one for the United States.
        secret_file: String,
    },
    /// E-mail by SMTP.
    Email {
        /// The sender's address.
        from: String,
        /// The recipients' addresses.
        to: Vec<String>,
        /// File in the agents' `credentials_dir` with the server's URL, like smtps://USER:PASSWORD@smtp.example.com.
        server_file: String,
    },
}

impl From<NotificationKeys> for Notification {
    fn from(NotificationKeys { name, receiver, severity, repeat }: NotificationKeys) -> Self {
        let channel = match receiver {
            ReceiverKeys::Sns(topics) => Channel::Sns(topics),
            ReceiverKeys::Webhook { payload, secret_file: secret } => {
                Channel::Receiver(Receiver::Webhook { payload, secret })
            }
            ReceiverKeys::Email { from, to, server_file: server } => {
                Channel::Receiver(Receiver::Email { from, to, server })
            }
        };
        let pages = matches!(&channel, Channel::Receiver(target) if target.supports_dedup_key());
        let severity = severity.unwrap_or(if pages { Severity::Page } else { Severity::Info });
        Self { name, severity, repeat, channel }
    }
}
