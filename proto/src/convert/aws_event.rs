//! Events of AWS Health.

use std::collections::BTreeMap;

use mesh_core::alerts::AlertKind;
use mesh_core::alerts::notification::Alert;
use mesh_core::model::ids::ServiceId;
use mesh_core::state::aws_event::{
    AwsEvent, AwsEventDetails, DirectDelivery, MISSED_MAX, MissedChannel, NotificationAssignment,
};

use super::notification::{decode_alert, encode_alert};
use super::prelude::*;

const ALERTS: Custom<BTreeMap<ServiceId, Alert>, BTreeMap<String, v1::Alert>> = Custom {
    encode: |alerts| {
        alerts.iter().map(|(service, alert)| (service.to_string(), encode_alert(AlertKind::AwsHealth, alert))).collect()
    },
    decode: |wire, at| {
        PLAIN.check_len(wire.len(), at)?;
        wire.into_iter().map(|(service, alert)| Ok((PLAIN.decode(service, at)?, decode_alert(alert, at)?.1))).collect()
    },
};

messages! {
    AwsEventDetails => AwsEventDetails { region, service, code, category, status, text, arn, possible_repeat };
    MissedChannel => MissedChannel { service, step };
    DirectDelivery => DirectDelivery { agent, missed: PLAIN.entries(MISSED_MAX), missed_all };
    NotificationAssignment => NotificationAssignment { service, step, topic, agent };
    AwsEvent => AwsEventEntity { at, received_in, details, sent_by, alerts: ALERTS };
}
