//! Receivers, and the notifications that are sent to them.

use std::collections::BTreeMap;

use mesh_core::manifest::{Channel, Notification, Payload, Receiver, Severity};
use mesh_core::plan::AlertPayload;

use super::prelude::*;

enums! {
    v1::WebhookPayload, "WebhookPayload" => Payload { Json, Slack, Teams, Pagerduty, Opsgenie }
}

flag!(Severity { false => Info, true => Page });

messages! {
    Notification => Notification { name, severity as pages, repeat as repeat_ms, channel as topics & receiver };
    AlertPayload => AlertPayload { service, subject: COMPOSED, message: COMPOSED, key, resolves, pages };
}

oneofs! {
    Receiver => receiver::Receiver in Receiver.receiver {
        Webhook { payload, secret },
        Email { from, to, server },
    };
}

type TopicsOrReceiver = (BTreeMap<String, String>, Option<v1::Receiver>);

impl Field<TopicsOrReceiver> for Channel {
    fn to_wire(&self) -> TopicsOrReceiver {
        match self {
            Self::Sns(topics) => (topics.to_wire(), None),
            Self::Receiver(receiver) => (BTreeMap::new(), receiver.to_wire()),
        }
    }

    fn from_wire((topics, receiver): TopicsOrReceiver, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        match PLAIN.decode(receiver, at.sibling("receiver"))? {
            Some(receiver) if topics.is_empty() => Ok(Self::Receiver(receiver)),
            Some(_) => Err(at.refuse("there is a receiver, too")),
            None => PLAIN.decode(topics, at).map(Self::Sns),
        }
    }
}
