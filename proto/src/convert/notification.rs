//! What people were notified of.

use mesh_core::alerts::AlertKind;
use mesh_core::alerts::notification::{Alert, Alerts, DeliveryState, RefusedAttempt};

use super::prelude::*;

// The core keeps the kind beside the alert: use `alert` and `decode_alert`.
messages! {
    Alert => Alert { at, subject, to, text: COMPOSED, deliveries, refused, unknown_deliveries, resolved_at, acknowledged_by, pages }
    wire_only(kind);
    RefusedAttempt => RefusedAttempt { round, step, agent, topic };
}

oneofs! {
    DeliveryState => delivery_state::State in DeliveryState.state {
        Due,
        Assigned { agent, seq, topic, at, first_assigned_at } in NotificationAssigned,
        Published { agent, topic, rejected } in NotificationPublished,
        Refused(reason),
        Failed(reason),
    };
}

impl Field<Vec<v1::Alert>> for Alerts {
    fn to_wire(&self) -> Vec<v1::Alert> {
        self.iter().map(|(kind, alert)| encode_alert(*kind, alert)).collect()
    }

    fn from_wire(wire: Vec<v1::Alert>, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        let mut alerts = Self::new();
        for (index, alert) in wire.into_iter().enumerate() {
            let (kind, alert) = decode_alert(alert, at)?;
            if alerts.insert(kind, alert).is_some() {
                return Err(FieldPath::Index(&at, index).refuse(format!("{} is there twice", kind.name())));
            }
        }
        Ok(alerts)
    }
}

pub(super) fn encode_alert(kind: AlertKind, encode_alert: &Alert) -> v1::Alert {
    v1::Alert { kind: kind.to_wire(), ..encode_alert.into() }
}

pub(super) fn decode_alert(wire: v1::Alert, at: FieldPath<'_>) -> Decoded<(AlertKind, Alert)> {
    Ok((PLAIN.decode(wire.kind, at.field("kind"))?, PLAIN.decode(wire, at)?))
}
