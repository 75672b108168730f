//! Who is notified, through which channel, and what is sent there.

use std::collections::BTreeMap;

use mesh_core::manifest::{Channel, Notice, Outlet, Payload, Severity};
use mesh_core::plan::Alert;

use super::prelude::*;

enums! {
    v1::WebhookPayload, "WebhookPayload" => Payload { Json, Slack, Teams, Pagerduty, Opsgenie }
}

flag!(Severity { false => Info, true => Page });

messages! {
    Notice => Notice { name, severity as pages, repeat as repeat_ms, channel as topics & outlet };
    Alert => Alert { service, subject: COMPOSED, message: COMPOSED, key, closes, pages };
}

oneofs! {
    Outlet => outlet::Outlet in Outlet.outlet {
        Webhook { payload, secret },
        Email { from, to, server },
    };
}

type TopicsOrOutlet = (BTreeMap<String, String>, Option<v1::Outlet>);

impl Field<TopicsOrOutlet> for Channel {
    fn to_wire(&self) -> TopicsOrOutlet {
        match self {
            Self::Sns(topics) => (topics.to_wire(), None),
            Self::Outlet(outlet) => (BTreeMap::new(), outlet.to_wire()),
        }
    }

    fn from_wire((topics, outlet): TopicsOrOutlet, at: At<'_>, _: Limits) -> Decoded<Self> {
        match PLAIN.decode(outlet, at.beside("outlet"))? {
            Some(outlet) if topics.is_empty() => Ok(Self::Outlet(outlet)),
            Some(_) => Err(at.refuse("there is an outlet, too")),
            None => PLAIN.decode(topics, at).map(Self::Sns),
        }
    }
}
