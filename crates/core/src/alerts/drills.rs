//! Drills that need a person: one is overdue, or left the service in another region.

use std::time::Duration;

use crate::alerts::{Item, Remedy};
use crate::manifest::drills::Kind;
use crate::model::ids::ServiceId;
use crate::model::text::days;
use crate::model::time::Timestamp;
use crate::state::alert::Kind as Attention;
use crate::state::{Fleet, Service};

/// A window opens at least once a week, and the drill needs time to finish.
const WINDOW_WAIT: Duration = Duration::from_secs(8 * 24 * 3600);

/// The action that a person has to take: bring the service home, or start a drill.
pub(crate) fn item(service: &Service, now: Timestamp) -> Option<Item> {
    left_away(service, now).or_else(|| overdue(service, now))
}

fn left_away(service: &Service, now: Timestamp) -> Option<Item> {
    let drill = service.drills.last()?;
    let ended = drill.ended.as_ref().filter(|ended| ended.left_away && service.active == drill.away)?;
    let (id, home) = (&service.manifest.service, &drill.home);
    let back = match service.manifest.primary() == Some(home) {
        true => format!("meshctl failback {id}"),
        false => format!("meshctl switchover {id} --to {home}"),
    };
    Some(Item {
        kind: Attention::Drill,
        service: id.clone(),
        subject: format!("left-{}", drill.started_at.as_millis()),
        to: home.clone(),
        since: now,
        text: format!(
            "The drill of {id} {} before the service was back in {home}: {}. The service is now in {}.",
            ended.result.name(),
            ended.reason,
            service.active
        ),
        remedies: vec![Remedy::new(format!("Bring it back to {home}"), back)],
    })
}

fn overdue(service: &Service, now: Timestamp) -> Option<Item> {
    let policy = service.manifest.drills.as_ref().filter(|_| service.armed && service.drill().is_none())?;
    let grace = if policy.window.is_some() { WINDOW_WAIT } else { Duration::ZERO };
    let passed = service.drilled_at();
    let since = passed.unwrap_or(service.applied_at);
    if now.since(since) <= policy.every.saturating_add(grace) {
        return None;
    }
    let id = &service.manifest.service;
    let last = match passed {
        Some(at) => format!("The last drill of {id} that passed ended {} ago", days(now.since(at))),
        None => format!("No drill of {id} has passed yet"),
    };
    let failed = service.drills.last().and_then(|drill| drill.ended.as_ref()).filter(|last| !last.reason.is_empty());
    let failed = failed.map(|last| format!(" The last one {}: {}.", last.result.name(), last.reason));
    let rehearse = if policy.kind == Kind::Rehearse { " --rehearse" } else { "" };
    Some(Item {
        kind: Attention::Drill,
        service: id.clone(),
        subject: format!("overdue-{}", since.as_millis()),
        to: service.active.clone(),
        since: now,
        text: format!(
            "{last}, but the manifest requires one every {}. A failover may not work.{}",
            days(policy.every),
            failed.unwrap_or_default()
        ),
        remedies: vec![
            Remedy::new("Start one", format!("meshctl drill {id}{rehearse}")),
            Remedy::new("See the earlier ones", format!("meshctl run list {id} --drills")),
        ],
    })
}

/// The services whose drill needs people who were not notified yet: time alone makes a drill overdue.
pub fn unnoted(fleet: &Fleet, now: Timestamp) -> Vec<ServiceId> {
    let is_new = |service: &Service| {
        let known = service.episodes.get(&Attention::Drill).filter(|known| known.ended.is_none());
        item(service, now).is_some_and(|item| !known.is_some_and(|known| known.is_about(&item.subject)))
    };
    fleet.services.iter().filter(|(_, service)| is_new(service)).map(|(id, _)| id.clone()).collect()
}
