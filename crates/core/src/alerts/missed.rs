//! A scheduled switchover that did not start.

use super::{Item, Kind, Remedy};
use crate::model::text::quoted;
use crate::model::time::Timestamp;
use crate::state::Service;

pub(super) fn item(service: &Service, now: Timestamp) -> Option<Item> {
    let scheduled = service.scheduled.as_ref()?;
    let reason = scheduled.missed.as_ref()?;
    let (id, to) = (&service.manifest.service, &scheduled.to);
    // A failback can fail to make its standby long before its time.
    let (verb, remedy) = if now < scheduled.at {
        ("will", Remedy::new("Fix the cause, then retry it", format!("meshctl run retry {}", scheduled.run)))
    } else {
        ("did", Remedy::new("Start it now", format!("meshctl switchover {id} --to {to}")))
    };
    Some(Item {
        kind: Kind::Missed,
        service: id.clone(),
        subject: scheduled.run.to_string(),
        to: to.clone(),
        since: now,
        text: format!(
            "The switchover of {id} to {to}, scheduled for {}, {verb} not start: {}. The service runs in {}, as before.",
            scheduled.at,
            quoted(reason),
            service.active
        ),
        remedies: vec![remedy, Remedy::new("Forget it", format!("meshctl switchover {id} --to {to} --at never"))],
    })
}
