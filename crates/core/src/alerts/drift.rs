//! A fence or a DNS name that differs from the committed state.

use super::{AlertKind, Remediation};
use crate::model::ids::ServiceId;
use crate::state::alert::{Alert, DriftPhase};

pub(super) fn remediations(kind: AlertKind, service: &ServiceId, alert: &Alert) -> Vec<Remediation> {
    if alert.is_in_phase(DriftPhase::Corrected) {
        let lost_writes = Remediation::new("See which writes may be lost", "meshctl run resolve");
        let acknowledge =
            Remediation::new("Resolve this alert when you know the cause", format!("meshctl alert ack {service}"));
        return if kind == AlertKind::SecondWriter { vec![lost_writes, acknowledge] } else { vec![acknowledge] };
    }
    let subject = if kind == AlertKind::DnsDrift { "name" } else { "fence" };
    vec![Remediation::new(format!("See the state of each {subject}"), format!("meshctl status {service}"))]
}
