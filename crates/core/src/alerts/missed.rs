//! A scheduled switchover that did not start.

use super::{AlertCondition, AlertKind, Remediation};
use crate::model::text::excerpt;
use crate::model::time::Timestamp;
use crate::state::Service;

pub(super) fn condition(service: &Service, now: Timestamp) -> Option<AlertCondition> {
    let scheduled = service.scheduled.as_ref()?;
    let reason = scheduled.missed.as_ref()?;
    let (id, to) = (&service.manifest.service, &scheduled.to);
    // A failback can fail to make its standby long before its time.
    let (verb, remediation) = if now < scheduled.at {
        ("will", Remediation::new("Fix the cause, then retry it", format!("meshctl run retry {}", scheduled.run)))
    } else {
        ("did", Remediation::new("Start it now", format!("meshctl switchover {id} --to {to}")))
    };
    Some(AlertCondition {
        kind: AlertKind::SwitchoverMissed,
        service: id.clone(),
        subject: scheduled.run.to_string(),
        to: to.clone(),
        since: now,
        text: format!(
            "The switchover of {id} to {to}, scheduled for {}, {verb} not start: {}. The service runs in {}, as before.",
            scheduled.at,
            excerpt(reason),
            service.active
        ),
        remediations: vec![
            remediation,
            Remediation::new("Cancel it", format!("meshctl switchover {id} --to {to} --at never")),
        ],
    })
}
