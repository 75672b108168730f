use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::manifest::{Channel, Notice, Outlet, Payload, Severity};
use mesh_core::model::ids::{Name, RegionId};
use schemars::JsonSchema;
use serde::Deserialize;

#[derive(Deserialize, JsonSchema)]
pub(super) struct NoticeKeys {
    /// Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.
    #[schemars(with = "Name")]
    name: String,
    #[serde(flatten)]
    receiver: Receiver,
    /// page: only what needs a person now. info: everything. Default: page for PagerDuty and Opsgenie, info for all
    /// others.
    severity: Option<Severity>,
    /// Repeats what needs a person now at this interval, until `meshctl alert ack SERVICE`.
    repeat: Option<Duration>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case")]
enum Receiver {
    /// ARN of the SNS topic in each region: the target region's is used.
    Sns(BTreeMap<RegionId, String>),
    /// A request to Slack, Teams, PagerDuty, Opsgenie, or a URL of yours.
    Webhook {
        /// What the receiver understands.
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
        /// The receivers' addresses.
        to: Vec<String>,
        /// File in the agents' `credentials_dir` with the server's URL, like smtps://USER:PASSWORD@smtp.example.com.
        server_file: String,
    },
}

impl From<NoticeKeys> for Notice {
    fn from(NoticeKeys { name, receiver, severity, repeat }: NoticeKeys) -> Self {
        let channel = match receiver {
            Receiver::Sns(topics) => Channel::Sns(topics),
            Receiver::Webhook { payload, secret_file: secret } => Channel::Outlet(Outlet::Webhook { payload, secret }),
            Receiver::Email { from, to, server_file: server } => Channel::Outlet(Outlet::Email { from, to, server }),
        };
        let pages = matches!(&channel, Channel::Outlet(outlet) if outlet.knows_keys());
        let severity = severity.unwrap_or(if pages { Severity::Page } else { Severity::Info });
        Self { name, severity, repeat, channel }
    }
}
