//! A scheduled switchover that did not start.

use super::{Item, Kind, Remedy};
use crate::model::text::quoted;
use crate::model::time::Timestamp;
use crate::state::Service;

pub(super) fn item(service: &Service, now: Timestamp) -> Option<Item> {
    let scheduled = service.scheduled.as_ref()?;
    let reason = scheduled.missed.as_ref()?;
    let (id, to) = (&service.manifest.service, &scheduled.to);
    Some(Item {
        kind: Kind::Missed,
        service: id.clone(),
        subject: scheduled.run.to_string(),
        to: to.clone(),
        since: now,
        text: format!(
            "The switchover of {id} to {to}, scheduled for {}, did not start: {}. The service runs in {}, as before.",
            scheduled.at,
            quoted(reason),
            service.active
        ),
        remedies: vec![
            Remedy::new("Start it now", format!("meshctl switchover {id} --to {to}")),
            Remedy::new("Forget it", format!("meshctl switchover {id} --to {to} --at never")),
        ],
    })
}
